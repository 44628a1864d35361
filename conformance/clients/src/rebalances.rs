//! Measures how long a steady group is without its final owners after a member joins or leaves: at
//! Kafka, and at Baton in front of it.

use crate::{
    admin::Admin,
    baton::Baton,
    kafka::Kafka,
    languages::{BOTH, CLIENTS, KAFKA_STREAMS},
    member::{Member, QUICK, wait_for_partitions},
    scenarios::{Case, PARTITIONS, Target},
};
use anyhow::{Context, Result};
use std::{
    path::PathBuf,
    thread::sleep,
    time::{Duration, Instant},
};

/// The options of a measurement.
pub struct Options {
    pub kafka: String,
    /// Only clients whose name contains this text.
    pub client: String,
    /// Only this protocol. Empty: both.
    pub protocol: String,
    /// Only systems whose name in the table contains this text.
    pub system: String,
    pub rounds: usize,
    /// Kafka uses this port, Baton the ports from 8 more on.
    pub port: u16,
    /// A folder with another build of `baton`, to compare both.
    pub other: Option<PathBuf>,
    /// The members commit their offsets at this interval.
    pub commit_ms: Option<u64>,
    /// The group stays as it is for this time before each change.
    pub pause: Duration,
}

/// The members of the steady group. One more joins and leaves.
const MEMBERS: usize = 3;
/// The pause is this much longer in each round, so that the changes do not follow the heartbeats.
const PAUSE_STEP: Duration = Duration::from_millis(370);

/// Prints a line for each client, protocol and system: the medians in seconds, then all times.
pub fn run(options: &Options) -> Result<()> {
    let kafka = Kafka::start(&options.kafka, options.port, &[])?;
    let admin = Admin::start(&kafka.address.to_string())?;
    let target = |addresses| Target { addresses, protocols: BOTH, upstream: None };
    let name = format!("Apache Kafka {}", options.kafka);
    let (mut systems, mut batons) = (vec![(&*name, target(kafka.address.to_string()))], Vec::new());
    let own = Baton::start_at(kafka.address, options.port + 8, &[]);
    let other =
        options.other.as_ref().map(|dir| ("other build", Baton::start_build(kafka.address, dir)));
    for (name, baton) in [("Baton", own)].into_iter().chain(other) {
        systems.push((name, target(baton.addresses.clone())));
        batons.push(baton);
    }
    systems.retain(|(name, _)| name.contains(&options.system));
    println!("| client | protocol | system | joins, s | leaves, s | CPU time of a member, s |");
    println!("|---|---|---|---|---|---|");
    let clients = CLIENTS.iter().chain([&KAFKA_STREAMS]);
    for client in clients.filter(|c| c.name.contains(&options.client)) {
        client.install()?;
        for protocol in client.protocols.iter().filter(|p| p.contains(&options.protocol)) {
            let mut groups = Vec::new();
            for (system, target) in &systems {
                groups.push(Group::new(system, Case::new(client, protocol, target, &admin)?));
            }
            measure(options, &mut groups);
            groups.into_iter().for_each(Group::print);
        }
    }
    batons.into_iter().for_each(Baton::delete_files);
    Ok(())
}

/// Changes the groups in turn, so that all systems see the same machine.
fn measure(options: &Options, groups: &mut [Group<'_>]) {
    let commits = options.commit_ms.map(|ms| format!("commit_ms={ms}")).unwrap_or_default();
    // Otherwise loading the library would be measured too.
    let member = format!("{QUICK} connect_first=yes {commits}");
    let mut each = |step: &dyn Fn(&mut Group<'_>) -> Result<()>| {
        for group in groups.iter_mut().filter(|group| group.result.is_ok()) {
            group.result = step(group);
        }
    };
    for _ in 0..MEMBERS {
        each(&|group| group.add_member(&member));
        each(&|group| group.settle());
    }
    for round in 0..options.rounds {
        let pause = options.pause + PAUSE_STEP * round as u32;
        each(&|group| group.measure_join(pause, &member));
        each(&|group| group.measure_leave(pause));
    }
}

/// The group at one system.
struct Group<'a> {
    system: &'a str,
    case: Case<'a>,
    members: Vec<Member>,
    settled: Instant,
    /// Times in ms.
    joins: Vec<u64>,
    leaves: Vec<u64>,
    result: Result<()>,
}

impl<'a> Group<'a> {
    fn new(system: &'a str, case: Case<'a>) -> Self {
        let (members, joins, leaves) = Default::default();
        Self { system, case, members, settled: Instant::now(), joins, leaves, result: Ok(()) }
    }

    fn add_member(&mut self, options: &str) -> Result<()> {
        self.members.push(self.case.join_with(options)?);
        Ok(())
    }

    fn settle(&mut self) -> Result<()> {
        wait_for_partitions(&mut self.members, PARTITIONS)?;
        self.settled = Instant::now();
        Ok(())
    }

    fn measure_join(&mut self, pause: Duration, options: &str) -> Result<()> {
        sleep(pause.saturating_sub(self.settled.elapsed()));
        self.add_member(options)?;
        self.settle()?;
        let began = self.members[MEMBERS].subscribed_at.context("the member has not subscribed")?;
        self.joins.push(last_change(&self.members).saturating_sub(began));
        Ok(())
    }

    fn measure_leave(&mut self, pause: Duration) -> Result<()> {
        sleep(pause.saturating_sub(self.settled.elapsed()));
        let began = self.members.remove(MEMBERS).close()?;
        self.settle()?;
        self.leaves.push(last_change(&self.members).saturating_sub(began));
        Ok(())
    }

    fn print(mut self) {
        let cpu = self.members.first().map_or(0.0, Member::cpu_ms) / 1_000.0;
        self.members.clear();
        let times = match self.result.and_then(|()| self.case.owners.check()) {
            Ok(()) => [self.joins, self.leaves].map(describe).join(" | "),
            Err(error) => format!("FAILED: {error:#} |"),
        };
        let Case { client, protocol, .. } = self.case;
        println!("| {} | {protocol} | {} | {times} | {cpu:.1} |", client.name, self.system);
    }
}

fn last_change(members: &[Member]) -> u64 {
    members.iter().map(|m| m.changed_at).max().unwrap_or_default()
}

fn describe(mut times: Vec<u64>) -> String {
    times.sort_unstable();
    let seconds = |ms: u64| format!("{:.2}", ms as f64 / 1_000.0);
    let median = times.get(times.len() / 2).copied().map(seconds).unwrap_or_default();
    let all: Vec<String> = times.into_iter().map(seconds).collect();
    format!("**{median}** ({})", all.join(" "))
}
