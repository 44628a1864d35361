//! Groups with members in several languages, while nodes of Baton and Kafka fail.

use crate::{
    admin::Admin,
    baton::Baton,
    kafka::Kafka,
    languages::CLIENTS,
    member::{Member, commit_until, read_all_records, read_records, wait_for_partitions},
    scenarios::{Case, PARTITIONS, Target},
};
use anyhow::Result;
use std::time::{Duration, Instant};

/// The protocol and the members of each group. In a classic group all members support one assignor,
/// so kafkajs and @platformatic/kafka have groups of their own.
const GROUPS: [(&str, &[&str]); 4] = [
    ("consumer", &["librdkafka", "java", "franz-go", "platformatic-kafka"]),
    ("classic", &["librdkafka", "java", "franz-go", "sarama", "kafka-python", "aiokafka"]),
    ("classic", &["kafkajs"]),
    ("classic", &["platformatic-kafka"]),
];
const KAFKA_PAUSE: Duration = Duration::from_secs(30);
pub const STEPS: [&str; 3] = ["reads all", "nodes killed", "Kafka away for 30 s"];

/// One of the groups and its results.
pub struct Group<'a> {
    case: Case<'a>,
    members: Vec<Member>,
    pub names: &'static [&'static str],
    pub result: Result<()>,
}

impl Group<'_> {
    pub fn protocol(&self) -> &'static str {
        self.case.protocol
    }
    pub fn steps(&self) -> &[Duration] {
        &self.case.steps
    }

    /// Does nothing after the first error.
    fn attempt(&mut self, step: impl FnOnce(&mut Case<'_>, &mut Vec<Member>) -> Result<()>) {
        if self.result.is_ok() {
            self.result = step(&mut self.case, &mut self.members);
        }
    }

    fn join(&mut self) {
        let names = self.names;
        self.attempt(|case, members| {
            for client in CLIENTS.iter().filter(|c| names.contains(&c.name)) {
                case.client = client;
                members.push(case.join()?);
            }
            wait_for_partitions(members, PARTITIONS)?;
            let records = case.produce(60)?;
            read_records(members, records)?;
            case.commit(members)
        });
    }

    /// Members may read records twice that they could not commit. Some classic clients join again
    /// when their coordinator is gone, and the rebalance can make any commit fail.
    fn process_records(&mut self) {
        self.attempt(|case, members| {
            let records = case.produce(60)?;
            read_all_records(members, records)?;
            let count = members.len();
            match case.protocol {
                "classic" => commit_until(members, || case.check(count)),
                _ => case.commit(members),
            }
        });
    }

    fn finish_step(&mut self, began: Instant) {
        if self.result.is_ok() {
            self.case.steps.push(began.elapsed());
        }
    }
}

/// Runs all groups at the same time. Without Baton, only Kafka fails.
pub fn run<'a>(
    kafka: &mut Kafka,
    baton: Option<&mut Baton>,
    target: &'a Target,
    admin: &'a Admin,
) -> Result<Vec<Group<'a>>> {
    let mut groups = Vec::new();
    for (protocol, names) in GROUPS.iter().filter(|g| target.protocols.contains(&g.0)) {
        println!("{} {protocol}: {} ...", names.join(", "), STEPS[0]);
        let case = Case::new(&CLIENTS[0], protocol, target, admin)?;
        let mut group = Group { case, members: Vec::new(), names, result: Ok(()) };
        let began = Instant::now();
        group.join();
        group.finish_step(began);
        groups.push(group);
    }
    let began = Instant::now();
    if let Some(baton) = baton {
        println!("all groups: {} ...", STEPS[1]);
        baton.kill_each_node(|| groups.iter_mut().for_each(Group::process_records));
    }
    groups.iter_mut().for_each(|g| g.finish_step(began));
    let began = Instant::now();
    println!("all groups: {} ...", STEPS[2]);
    kafka.interrupt(KAFKA_PAUSE)?;
    for group in &mut groups {
        group.process_records();
        group.attempt(|case, members| {
            members.clear();
            case.owners.check()
        });
        group.finish_step(began);
    }
    Ok(groups)
}
