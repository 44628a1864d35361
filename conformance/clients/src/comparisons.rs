//! Ordinary situations in which Baton must be no worse than Kafka. The scripts in `comparisons/` have
//! the steps.

use crate::{
    baton::Baton,
    kafka::{self, DEFAULT_VERSION, Kafka},
    languages::{self, CLIENTS},
};
use anyhow::{Result, ensure};
use std::collections::BTreeMap;

const HELD_CLIENTS: [&str; 5] = ["librdkafka", "java", "franz-go", "kafka-python", "aiokafka"];

/// Stops consumers together. Runs only the cases whose name contains `filter`.
pub fn shutdowns(filter: &str, port: u16) -> Result<()> {
    let mut hosts = BTreeMap::new();
    for client in CLIENTS.iter().filter(|client| HELD_CLIENTS.contains(&client.name)) {
        hosts.insert(client.name, client.host_words()?);
    }
    compare("shutdowns.py", &[filter, &serde_json::to_string(&hosts)?], port)
}

/// Sends 1,000 groups in every request that takes a list of groups.
pub fn many_groups(port: u16) -> Result<()> {
    let jar = kafka::jars(DEFAULT_VERSION)?.join(format!("kafka-clients-{DEFAULT_VERSION}.jar"));
    compare("many_groups.py", &[&jar.to_string_lossy()], port)
}

fn compare(script: &str, arguments: &[&str], port: u16) -> Result<()> {
    let mut command = languages::comparison(script)?;
    let kafka = Kafka::start(DEFAULT_VERSION, port, &[])?;
    let baton = Baton::start_at(kafka.address, port + 8, &[]);
    command.args([&kafka.address.to_string(), &baton.addresses]).args(arguments);
    ensure!(languages::run_series(&mut command)?.success(), "Baton is worse than Kafka");
    baton.delete_files();
    Ok(())
}
