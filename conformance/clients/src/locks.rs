//! Baton's locks lose no offset, and cause no stack trace in the broker's log. The broker expires
//! offsets after a minute, and members commit only once.

use crate::{
    admin::Admin,
    baton::Baton,
    kafka::Kafka,
    languages::{BOTH, CLASSIC, CLIENTS, Client},
    member::{Member, wait_for_partitions},
    scenarios::{Case, PARTITIONS, Target},
};
use anyhow::{Context, Result, ensure};
use std::{thread::sleep, time::Duration};

const SETTINGS: &str = "offsets.retention.minutes=1\noffsets.retention.check.interval.ms=1000";
const PAST_RETENTION: Duration = Duration::from_secs(65);
/// Shows the warnings of the old and the new group coordinator.
const JVM: &[&str] = &[
    "-Xmx256m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-Dorg.slf4j.simpleLogger.log.kafka.coordinator=warn",
    "-Dorg.slf4j.simpleLogger.log.org.apache.kafka.coordinator=warn",
];

/// A group with one member, which has committed 60 records.
struct Group<'a> {
    what: &'static str,
    case: Case<'a>,
    members: Vec<Member>,
}

impl<'a> Group<'a> {
    fn start(what: &'static str, mut case: Case<'a>) -> Result<Self> {
        let mut members = vec![case.join()?];
        case.process_records(&mut members, 60)?;
        Ok(Self { what, case, members })
    }

    /// Replaces the member with one that subscribes to another topic.
    fn change_topic(mut self) -> Result<Self> {
        let topic = format!("{}-other", self.case.group);
        self.case.admin.execute(&format!("create {topic} {PARTITIONS}"))?;
        self.members.remove(0).close()?;
        self.members.push(self.case.join_as(self.case.protocol, &topic)?);
        wait_for_partitions(&mut self.members, PARTITIONS)?;
        Ok(self)
    }

    /// Replaces the member at Kafka's address with one that uses Baton.
    fn move_to(&mut self, baton: &'a Target) -> Result<()> {
        self.case.target = baton;
        self.members.push(self.case.join()?);
        wait_for_partitions(&mut self.members, PARTITIONS)?;
        self.members.remove(0).close()?;
        wait_for_partitions(&mut self.members, PARTITIONS)
    }
}

pub fn run(version: &str, port: u16) -> Result<()> {
    let mut kafka = Kafka::start_cluster(version, port, 1, JVM, &[SETTINGS.into()])?.remove(0);
    let mut baton = Baton::start_at(kafka.address, port + 8, &[]);
    let protocols = if version.starts_with('3') { CLASSIC } else { BOTH };
    let direct = Target { addresses: kafka.address.to_string(), protocols, upstream: None };
    let through = Target { addresses: baton.addresses.clone(), protocols: BOTH, upstream: None };
    // It asks Kafka, where each group has one member: the lock, or else the client.
    let admin = Admin::start(&direct.addresses)?;
    let client: &Client = CLIENTS.iter().find(|c| c.name == "librdkafka").context("is listed")?;
    client.install()?;
    let start =
        |what, protocol, target| Group::start(what, Case::new(client, protocol, target, &admin)?);

    let control = start("without Baton", "classic", &direct)?.change_topic()?;
    let mut groups = Vec::new();
    for protocol in protocols {
        groups.push(start("moved to Baton with old offsets", protocol, &direct)?);
    }
    for protocol in BOTH {
        groups.push(start("committed after the lock", protocol, &through)?);
        groups.push(start("reads another topic", protocol, &through)?.change_topic()?);
    }
    sleep(PAST_RETENTION);
    let expired = admin.execute(&format!("check {} 1 0", control.case.group));
    expired.context("Kafka must expire the offsets of a topic that no member reads")?;
    check(&groups, version, "past the retention")?;

    groups[..protocols.len()].iter_mut().try_for_each(|group| group.move_to(&through))?;
    groups.push(start("committed just before the leader changed", "consumer", &through)?);
    baton.kill_each_node(|| sleep(Duration::from_secs(3)));
    sleep(PAST_RETENTION);
    check(&groups, version, "after each node was killed")?;
    check_log(&kafka)?;

    // The broker parses the subscriptions again when it loads the groups.
    kafka.interrupt(Duration::ZERO)?;
    sleep(PAST_RETENTION / 2);
    check(&groups, version, "after a restart of Kafka")?;
    check_log(&kafka)?;
    baton.delete_files();
    Ok(())
}

fn check(groups: &[Group<'_>], version: &str, when: &str) -> Result<()> {
    for Group { what, case, .. } in groups {
        case.check(1)
            .with_context(|| format!("{when}: the {} group that {what}", case.protocol))?;
    }
    println!("| {version} | {when}: {} groups have their offsets", groups.len());
    Ok(())
}

fn check_log(kafka: &Kafka) -> Result<()> {
    let log = kafka.log()?;
    ensure!(!log.contains("\n\tat "), "the broker has logged a stack trace:\n{log}");
    Ok(())
}
