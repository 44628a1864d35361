//! Connections that end although their clients live: the coordinator may remove no member.
//!
//! All clients run at the same time, each one in a group of its own. Nodes are killed, and then a
//! proxy in between fails. At the end members are killed, and have to be removed.

use crate::{
    admin::Admin,
    baton::Baton,
    kafka::Kafka,
    languages::{BOTH, CLIENTS},
    scenarios::{Case, Target},
    steady::{Group, keep_partitions},
};
use anyhow::{Result, ensure};
use std::{thread::sleep, time::Duration};

/// The consumer protocol groups opt in to removing members without a connection after this time.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// Clients connect again within this time.
const PAUSE: Duration = Duration::from_secs(5);
/// Shorter than the session of the consumer protocol. For Baton the members are frozen meanwhile.
const BROKEN_PATH: Duration = Duration::from_secs(25);

/// What the nodes log when they remove a member for this reason.
const REMOVED: &str = "did not return within";

pub fn run(version: &str, port: u16) -> Result<()> {
    let kafka = Kafka::start(version, port, &[])?;
    kill_nodes(&kafka)?;
    fail_proxy(&kafka)
}

fn kill_nodes(kafka: &Kafka) -> Result<()> {
    let mut baton = Baton::start(kafka.address);
    let mut groups = start_groups(&baton)?;
    // Some classic clients join again of their own accord.
    let classic: Vec<_> = groups.extract_if(.., |group| group.protocol == "classic").collect();
    keep_partitions(&mut groups, "each node is killed", || {
        baton.kill_each_node(|| sleep(PAUSE));
        sleep(DISCONNECT_TIMEOUT + PAUSE);
    })?;
    ensure!(!baton.logs().contains(REMOVED), "a member was removed: see the logs of the nodes");
    drop((groups, classic));
    baton.delete_files();
    Ok(())
}

fn fail_proxy(kafka: &Kafka) -> Result<()> {
    let (baton, proxy) = Baton::start_behind_proxy(kafka.address)?;
    let mut groups = start_groups(&baton)?;
    // kafka-go rejoins whenever a heartbeat fails.
    groups.retain(|group| !group.name.contains("kafka-go"));
    keep_partitions(&mut groups, "the proxy closes all connections three times", || {
        for _ in 0..3 {
            proxy.close_connections();
            sleep(PAUSE);
        }
        sleep(DISCONNECT_TIMEOUT);
    })?;

    // The session of the classic members is 10 s, so the disconnect timeout does not concern them.
    groups.retain(|group| group.protocol == "consumer");
    // Clients wait longer after each attempt that fails.
    keep_partitions(&mut groups, "the proxy is down for 5 s", || {
        proxy.restart(PAUSE);
        sleep(DISCONNECT_TIMEOUT + PAUSE);
    })?;
    keep_partitions(&mut groups, "the network passes nothing for 25 s", || {
        proxy.break_path(BROKEN_PATH);
        sleep(DISCONNECT_TIMEOUT + PAUSE);
    })?;
    ensure!(!baton.logs().contains(REMOVED), "a member was removed: see the logs of the nodes");

    groups.iter_mut().for_each(|group| drop(group.members.remove(0)));
    sleep(DISCONNECT_TIMEOUT + PAUSE);
    let (removed, killed) = (baton.logs().matches(REMOVED).count(), groups.len());
    ensure!(removed >= killed, "{removed} of {killed} killed members were removed");
    println!("{killed} members are killed: all were removed");
    drop(groups);
    baton.delete_files();
    Ok(())
}

fn start_groups(baton: &Baton) -> Result<Vec<Group>> {
    let admin = Admin::start(&baton.addresses)?;
    let addresses = baton.addresses.clone();
    let target = Target { addresses, protocols: BOTH, upstream: None };
    let mut groups = Vec::new();
    for client in &CLIENTS {
        if let Err(e) = client.install() {
            baton_testkit::skip(&format!("{} is not tested: {e:#}", client.name))
                .map_err(anyhow::Error::msg)?;
            continue;
        }
        for protocol in client.protocols {
            let case = Case::new(client, protocol, &target, &admin)?;
            if *protocol == "consumer" {
                baton.set_disconnect_timeout(&case.group, DISCONNECT_TIMEOUT);
            }
            groups.push(Group::start(&case)?);
        }
    }
    Ok(groups)
}
