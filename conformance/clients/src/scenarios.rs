//! What every client must be able to do in a group.

use crate::{
    admin::Admin,
    languages::{Client, Lack},
    member::{
        Member, Owners, QUICK, TIMEOUT, read_records, static_member, wait_for_partitions,
        wait_for_partitions_within,
    },
    tools,
};
use anyhow::{Context, Result, ensure};
use baton_testkit::try_eventually;
use std::{
    ops::Range,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

/// Each member has the same number of them, in groups of up to four, and of six members.
pub const PARTITIONS: u64 = 12;

/// Time limit for a session of 45 s to expire. Sessions restart whenever a busy machine makes the
/// leader's lease lapse (`safety.md` 19).
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(300);

pub const STATIC_RESTART: &str = "static restart";
pub const NEW_TOPIC: &str = "new topic";
pub const EXACTLY_ONCE: &str = "exactly-once";
pub const OTHER_PROTOCOL: &str = "other protocol";
pub const FROM_KAFKA: &str = "from Kafka";

/// A scenario and the names of its steps.
pub struct Scenario {
    pub steps: &'static [&'static str],
    pub run: fn(&mut Case<'_>) -> Result<()>,
}

impl Scenario {
    /// Whether it needs both protocols.
    pub fn changes_protocol(&self) -> bool {
        self.steps.contains(&OTHER_PROTOCOL)
    }

    /// Whether the client has all that it needs.
    pub fn is_possible(&self, client: &Client, protocol: &str) -> bool {
        let lacks = |(protocols, step, _): &Lack| {
            protocols.contains(&protocol) && self.steps.contains(step)
        };
        !client.lacks.iter().any(lacks) && (!self.changes_protocol() || client.protocols.len() == 2)
    }
}

pub static SCENARIOS: [Scenario; 6] = [
    Scenario {
        steps: &["alone", "three members", "one leaves", "one is killed", "restart", "admin"],
        run: join_and_leave,
    },
    Scenario { steps: &[STATIC_RESTART], run: restart_static_member },
    Scenario { steps: &[NEW_TOPIC], run: subscribe_to_new_topic },
    Scenario { steps: &[EXACTLY_ONCE], run: copy_exactly_once },
    Scenario { steps: &[OTHER_PROTOCOL], run: change_protocol },
    Scenario { steps: &[FROM_KAFKA], run: move_from_kafka },
];

/// What the clients connect to.
pub struct Target {
    pub addresses: String,
    /// The protocols that it supports.
    pub protocols: &'static [&'static str],
    /// Kafka itself, if Baton is in front of it.
    pub upstream: Option<Upstream>,
}

/// Kafka behind Baton.
pub struct Upstream {
    pub address: String,
    pub admin: Admin,
    pub protocols: &'static [&'static str],
}

/// A group, and a topic of the same name.
pub struct Case<'a> {
    pub client: &'static Client,
    pub protocol: &'static str,
    pub target: &'a Target,
    pub admin: &'a Admin,
    pub group: String,
    pub owners: Owners,
    /// Variables for the members' hosts.
    pub env: Vec<(String, String)>,
    sent: u64,
    /// The times of the steps that have ended.
    pub steps: Vec<Duration>,
    /// The names of the running scenario's steps.
    names: &'static [&'static str],
    began: Instant,
}

impl<'a> Case<'a> {
    pub fn new(
        client: &'static Client,
        protocol: &'static str,
        target: &'a Target,
        admin: &'a Admin,
    ) -> Result<Self> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_nanos();
        let group = format!("{now}-{}-{protocol}", client.name);
        admin.execute(&format!("create {group} {PARTITIONS}"))?;
        let (owners, steps, began) = (Owners::default(), Vec::new(), Instant::now());
        Ok(Self {
            client,
            protocol,
            target,
            admin,
            group,
            owners,
            env: Vec::new(),
            sent: 0,
            steps,
            names: &[],
            began,
        })
    }

    pub fn run(&mut self, scenario: &Scenario) -> Result<()> {
        self.names = scenario.steps;
        self.announce_step();
        (scenario.run)(self)?;
        self.owners.check()?;
        self.finish_step();
        Ok(())
    }

    pub fn finish_step(&mut self) {
        self.steps.push(self.began.elapsed());
        self.began = Instant::now();
        self.announce_step();
    }

    fn announce_step(&self) {
        if let Some(step) = self.names.get(self.steps.len()) {
            println!("{} {}: {step} ...", self.client.name, self.protocol);
        }
    }

    /// Produces the next numbers to the topic.
    pub fn produce(&mut self, count: u64) -> Result<Range<u64>> {
        let first = self.sent;
        self.admin.execute(&format!("produce {} {PARTITIONS} {first} {count}", self.group))?;
        self.sent += count;
        Ok(first..self.sent)
    }

    pub fn join(&self) -> Result<Member> {
        self.join_with(QUICK)
    }

    /// `README.md` lists the options.
    pub fn join_with(&self, options: &str) -> Result<Member> {
        self.join_at(&self.target.addresses, options)
    }

    pub fn join_at(&self, addresses: &str, options: &str) -> Result<Member> {
        let Self { protocol, group, .. } = self;
        self.start(&format!("{protocol} {addresses} {group} {group} {options}"), &self.owners)
    }

    pub fn join_as(&self, protocol: &str, topic: &str) -> Result<Member> {
        let (addresses, group) = (&self.target.addresses, &self.group);
        self.start(&format!("{protocol} {addresses} {group} {topic} {QUICK}"), &self.owners)
    }

    fn start(&self, arguments: &str, owners: &Owners) -> Result<Member> {
        let mut host = self.client.host()?;
        Member::start(self.client.name, host.envs(self.env.iter().cloned()), arguments, owners)
    }

    /// Lets the members read and commit new records, each of them once.
    pub fn process_records(&mut self, members: &mut [Member], count: u64) -> Result<()> {
        let records = self.produce(count)?;
        read_records(members, records)?;
        self.commit(members)
    }

    /// Lets the members commit, and compares the offsets with all records that were produced.
    pub fn commit(&self, members: &mut [Member]) -> Result<()> {
        members.iter_mut().try_for_each(|m| m.execute("commit"))?;
        self.check(members.len())
    }

    pub fn check(&self, members: usize) -> Result<()> {
        self.admin.execute(&format!("check {} {members} {}", self.group, self.sent))
    }

    /// Commits to Kafka itself, and starts a member there. Kafka must refuse both.
    fn bypass_baton(&self) -> Result<Option<Member>> {
        let Some(Upstream { address, admin, .. }) = &self.target.upstream else { return Ok(None) };
        let group = &self.group;
        let commit = admin.execute(&format!("reset {group} {group} {PARTITIONS}"));
        let error = commit.err().context("Kafka has accepted a commit that bypasses Baton")?;
        ensure!(error.to_string().contains("UNKNOWN_MEMBER_ID"), "unexpected: {error}");
        let arguments = format!("{} {address} {group} {group} {QUICK}", self.protocol);
        self.start(&arguments, &Owners::default()).map(Some)
    }
}

fn join_and_leave(case: &mut Case<'_>) -> Result<()> {
    let mut members = vec![case.join()?];
    case.process_records(&mut members, 600)?;
    case.finish_step();

    for _ in 0..2 {
        members.push(case.join()?);
        wait_for_partitions(&mut members, PARTITIONS)?;
    }
    case.process_records(&mut members, 60)?;
    case.finish_step();

    members.remove(0).close()?;
    wait_for_partitions(&mut members, PARTITIONS)?;
    case.finish_step();

    let bypassing = case.bypass_baton()?;
    drop(members.remove(0)); // without leaving the group
    wait_for_partitions_within(&mut members, PARTITIONS, EXPIRY_TIMEOUT)?;
    case.process_records(&mut members, 60)?;
    if let Some(member) = bypassing {
        ensure!(!member.has_been_assigned(), "Kafka has accepted a member that bypasses Baton");
    }
    case.finish_step();

    members.remove(0).close()?;
    members.push(case.join()?);
    case.process_records(&mut members, 12)?;
    case.finish_step();

    members.remove(0).close()?;
    let (admin, group) = (case.admin, &case.group);
    if case.client.name == "java" {
        return tools::administrate(&case.target.addresses, group);
    }
    admin.execute(&format!("find {group}"))?;
    admin.execute(&format!("reset {group} {group} {PARTITIONS}"))?;
    admin.execute(&format!("check {group} 0 0"))?;
    admin.execute(&format!("delete {group}"))
}

/// A static member that returns within its session finds its partitions, and no other member
/// notices.
fn restart_static_member(case: &mut Case<'_>) -> Result<()> {
    let join = |case: &Case<'_>, id| case.join_with(&static_member(id));
    let mut members = vec![join(case, "a")?];
    wait_for_partitions(&mut members, PARTITIONS)?;
    members.push(join(case, "b")?);
    wait_for_partitions(&mut members, PARTITIONS)?;
    case.process_records(&mut members, 60)?;
    let before = members[1].assignments;
    let partitions = members[0].partitions();
    members.remove(0).close()?;
    members.insert(0, join(case, "a")?);
    wait_for_partitions(&mut members, PARTITIONS)?;
    case.process_records(&mut members, 60)?;
    ensure!(members[0].partitions() == partitions, "the restarted member has other partitions");
    ensure!(members[1].assignments == before, "the restart has changed the other member");
    Ok(())
}

fn subscribe_to_new_topic(case: &mut Case<'_>) -> Result<()> {
    let mut members = vec![case.join_as(case.protocol, &format!("^{}.*", case.group))?];
    case.process_records(&mut members, 60)?;
    let topic = format!("{}-2", case.group);
    case.admin.execute(&format!("create {topic} 1"))?;
    case.admin.execute(&format!("produce {topic} 1 0 10"))?;
    read_records(&mut members, 0..10)
}

/// Copies records to another topic in transactions. An aborted one leaves no trace.
fn copy_exactly_once(case: &mut Case<'_>) -> Result<()> {
    let join = |case: &Case<'_>| case.join_with(&format!("{QUICK} transactional=yes"));
    case.admin.execute(&format!("create {}-copy 1", case.group))?;
    let mut members = vec![join(case)?];
    for is_aborted in [false, true, false] {
        let records = case.produce(30)?;
        read_records(&mut members, records.clone())?;
        if is_aborted {
            members[0].execute("abort")?;
            members.remove(0).close()?;
            members.push(join(case)?);
            read_records(&mut members, records)?;
        }
        members[0].execute("copy")?;
    }
    case.check(1)?;
    case.admin.execute(&format!("check_copy {}-copy {}", case.group, case.sent))
}

/// Replaces the members one by one with members of the other protocol, then back.
fn change_protocol(case: &mut Case<'_>) -> Result<()> {
    let other = if case.protocol == "classic" { "consumer" } else { "classic" };
    let mut members = vec![case.join()?, case.join()?];
    wait_for_partitions(&mut members, PARTITIONS)?;
    case.process_records(&mut members, 60)?;
    for protocol in [other, other, case.protocol, case.protocol] {
        members.push(case.join_as(protocol, &case.group)?);
        wait_for_partitions(&mut members, PARTITIONS)?;
        members.remove(0).close()?;
        wait_for_partitions(&mut members, PARTITIONS)?;
        case.process_records(&mut members, 60)?;
    }
    Ok(())
}

/// Replaces members at Kafka's address one by one. When the last one has gone, Baton takes the group
/// over.
fn move_from_kafka(case: &mut Case<'_>) -> Result<()> {
    let upstream = case.target.upstream.as_ref().context("Kafka is not behind Baton")?;
    let join_kafka = |case: &Case<'_>| case.join_at(&upstream.address, QUICK);
    let mut members = vec![join_kafka(case)?, join_kafka(case)?];
    wait_for_partitions(&mut members, PARTITIONS)?;
    case.process_records(&mut members, 60)?;
    for _ in 0..2 {
        wait_for_partitions(&mut members, PARTITIONS)?;
        members.push(case.join()?);
        wait_for_partitions(&mut members, PARTITIONS)?;
        case.process_records(&mut members, 60)?;
        members.remove(0).close()?;
    }
    // After the takeover, Kafka's only member is Baton's lock.
    let is_locked = || upstream.admin.execute(&format!("check {} 1 {}", case.group, case.sent));
    try_eventually("the group is taken over", TIMEOUT, is_locked)?;
    wait_for_partitions(&mut members, PARTITIONS)?;
    case.process_records(&mut members, 60)?;
    let bypassing = case.bypass_baton()?;
    case.process_records(&mut members, 60)?;
    let has_joined = bypassing.is_some_and(Member::has_been_assigned);
    ensure!(!has_joined, "Kafka has accepted a member after Baton has taken the group over");
    Ok(())
}
