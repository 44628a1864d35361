//! Kafka's command-line tool for groups.

use crate::{kafka, languages::output};
use anyhow::{Result, ensure};
use baton_process_tests::launcher::TempDir;
use std::{env, fs};

/// Lists and describes a group without members, then resets and deletes its offsets and the group.
pub fn administrate(addresses: &str, group: &str) -> Result<()> {
    let jars = kafka::jars(kafka::DEFAULT_VERSION)?.join("*");
    let dir = TempDir::new("kafka-tools");
    let config = dir.join("tools.properties");
    let ca = env::var("KAFKA_CA").map(|ca| {
        format!("security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location={ca}\n")
    });
    fs::write(&config, ca.unwrap_or_default())?;
    let run = |args: &[&str]| {
        let class = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand";
        let mut command = kafka::java(&[&jars], class);
        command.args(["--bootstrap-server", addresses]).arg("--command-config").arg(&config);
        output(command.args(args))
    };
    let is_listed = || anyhow::Ok(run(&["--list"])?.lines().any(|line| line == group));
    ensure!(is_listed()?, "the group is not listed");

    // The columns are group, topic, partition, committed offset, end offset and lag.
    let offsets = |column: usize| {
        let text = run(&["--describe", "--group", group])?;
        let rows = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let rows = rows.filter(|row| row.get(1) == Some(&group));
        anyhow::Ok(rows.map(|row| row[column].to_owned()).collect::<Vec<_>>())
    };
    let lags = offsets(5)?;
    ensure!(!lags.is_empty() && lags.iter().all(|lag| lag == "0"), "the lags are {lags:?}");

    run(&["--reset-offsets", "--to-earliest", "--all-topics", "--execute", "--group", group])?;
    let committed = offsets(3)?;
    ensure!(committed.iter().all(|offset| offset == "0"), "the offsets are {committed:?}");

    let answer = run(&["--delete-offsets", "--group", group, "--topic", group])?;
    ensure!(offsets(3)?.is_empty(), "the offsets were not deleted: {answer}");

    run(&["--delete", "--group", group])?;
    ensure!(!is_listed()?, "the group was not deleted");
    Ok(())
}
