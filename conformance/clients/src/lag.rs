//! Compares the lag that Baton shows with that of `kafka-consumer-groups`. `lag.py` has the steps.

use crate::{
    baton::Baton,
    kafka::{self, DEFAULT_VERSION, Kafka, target_dir},
    languages,
};
use anyhow::{Result, ensure};
use serde_json::json;

/// The brokers log each request, so that Baton's can be counted.
const JVM: &[&str] = &[
    "-Xmx256m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-Dorg.slf4j.simpleLogger.log.kafka.request.logger=debug",
];
/// Everything is allowed until an ACL denies it.
const SETTINGS: [&str; 4] = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found=true",
    "auto.create.topics.enable=false",
    "group.initial.rebalance.delay.ms=0",
];

pub fn run(version: &str, port: u16) -> Result<()> {
    let brokers = Kafka::start_cluster(version, port, 2, JVM, &SETTINGS.map(String::from))?;
    let baton = Baton::start_at(brokers[0].address, port + 8, &[]);
    let log = |n: u16| target_dir().join(format!("kafka/data-{}/server.log", port + n));
    let setup = json!({
        "kafka": brokers[0].address,
        "pids": [brokers[0].pid(), brokers[1].pid()],
        "logs": [log(0), log(1)],
        "baton": baton.addresses,
        "http": baton.http(),
        "program": baton_process_tests::launcher::baton_path(),
        "tools": kafka::jars(DEFAULT_VERSION)?.join("*"),
        "streams": [kafka::streams_jars()?.join("*"), languages::java_classes()?],
    });
    let status = languages::run_series(languages::lag()?.arg(setup.to_string()))?;
    ensure!(status.success(), "a step has failed");
    baton.delete_files();
    Ok(())
}
