//! Runs `kafka-consumer-groups` beside groups of HTTP workers.

use super::{PATIENCE, Servers, ask, run_tool};
use crate::{admin::Admin, languages::output};
use anyhow::{Result, ensure};
use baton_process_tests::launcher::baton;
use baton_testkit::try_eventually;
use serde_json::json;

impl Servers {
    fn run_baton(&self, arguments: &str) -> Result<String> {
        output(baton(&[]).args(arguments.split(' ')).env("BATON_SERVERS", &self.http))
    }

    /// Adds a member whose session outlasts the test.
    fn join_over_http(&self, group: &str, topics: &[&str]) -> Result<()> {
        self.run_baton(&format!("group config {group} --set consumer.session.timeout.ms=1800000"))?;
        let mut join = json!({"incarnation": "1".repeat(32), "member_epoch": 0, "owned": []});
        match topics {
            ["@keys"] => join["keys"] = json!(true),
            _ => join["subscribed_topics"] = json!(topics),
        }
        let path = format!("/v1/groups/{group}/members/worker/heartbeat");
        ask(&self.http, "POST", &path, &join.to_string()).map(drop)
    }
}

pub fn run_tools(servers: &Servers) -> Result<()> {
    Admin::start(&servers.kafka)?.execute("create in-kafka 1")?;
    try_eventually("the topic is mirrored", PATIENCE, || {
        servers.run_baton("topic describe in-kafka")
    })?;
    servers.run_baton("topic declare in-baton --partitions 1")?;
    servers.run_baton("keys add keyed acme")?;
    servers.run_baton("keys add idle-keyed acme")?;
    servers.run_baton("offsets reset idle --topic in-kafka --to 7 --yes")?;
    servers.join_over_http("keyed", &["@keys"])?;
    servers.join_over_http("own", &["in-baton"])?;
    servers.join_over_http("both", &["in-baton", "in-kafka"])?;

    let tool = |arguments: &str| {
        let printed = run_tool(&format!("--bootstrap-server {} {arguments}", servers.baton))?;
        println!("kafka-consumer-groups {arguments}\n{}\n", printed.trim());
        anyhow::Ok(printed)
    };
    let listed = tool("--list")?;
    let mut groups: Vec<&str> = listed.split_whitespace().collect();
    groups.sort_unstable();
    ensure!(groups == ["both", "idle"], "the tool lists other groups");
    for view in ["--offsets", "--members --verbose"] {
        let shown = tool(&format!("--describe --all-groups {view}"))?;
        ensure!(shown.contains("in-kafka"), "the tool does not show Kafka's topic");
        for text in ["in-baton", "@keys", "Error"] {
            ensure!(!shown.contains(text), "the tool shows {text}");
        }
    }
    for group in ["idle", "idle-keyed", "own"] {
        for change in ["--reset-offsets --to-earliest --execute", "--delete-offsets"] {
            let printed = tool(&format!("{change} --topic in-kafka --group {group}"))?;
            ensure!(printed.contains("Error"), "the tool reports no error");
        }
    }
    ensure!(tool("--delete --group idle-keyed")?.contains("Error"), "the tool reports no error");
    ensure!(servers.run_baton("keys list idle-keyed")?.contains("acme"), "the key is gone");
    ensure!(servers.run_baton("offsets list idle")?.contains(" 7 "), "the offset has changed");
    Ok(())
}
