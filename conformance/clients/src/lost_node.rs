//! Kills each node in turn, and leaves it down until every client commits again.

use crate::{
    admin::Admin,
    baton::Baton,
    clients::{Options, page},
    kafka::{DEFAULT_VERSION, Kafka, SMALL_JVM},
    languages::{CLIENTS, Client},
    member::{Member, Owners, TIMEOUT},
    one_port::{self, CA},
};
use anyhow::{Context, Result, ensure};
use std::{
    collections::BTreeMap,
    env,
    fmt::Write as _,
    fs,
    path::Path,
    thread,
    time::{Duration, Instant},
};

/// What a lost node may cost a client beyond its own timeouts.
const LIMIT: Duration = Duration::from_secs(15);
/// The interval between records, and between a client's commits.
const PACE: Duration = Duration::from_millis(500);

const TRANSACTIONS: &str = "transactions";
const SHARE: &str = "share";
/// The columns of the table. A proxy runs with `--upstream-groups`.
const SETUPS: [&str; 4] = ["ports", "ports, proxy", "one port", "one port, proxy"];
const TABLE_START: &str = "| client | commits |";

/// How long a client waits of its own accord. `docs/kafka/clients.md` gives the reasons.
fn own_timeouts(client: &str, work: &str) -> Duration {
    Duration::from_secs(match (client, work) {
        ("kafkajs", "classic") => 40,
        ("kafka-go", "classic") => 30,
        ("kafka-python", TRANSACTIONS) => 10,
        _ => 0,
    })
}

/// A client that commits continuously.
struct Committer {
    client: &'static str,
    /// [`TRANSACTIONS`], [`SHARE`] or a group protocol.
    work: &'static str,
    member: Member,
    /// The round of the commit in progress, and of the last successful commit.
    attempted: Option<u64>,
    completed: Option<u64>,
    committed_at: Instant,
    /// The longest time without a commit in this round.
    pause: Duration,
}

impl Committer {
    fn start(client: &Client, work: &'static str, setup: &str, baton: &Baton) -> Result<Self> {
        let name = format!("{}-{work}", client.name);
        let (group, topic) = match work {
            TRANSACTIONS => (name, "output"),
            SHARE => (name, "shared"),
            // Kafka coordinates a group with such a long id, as it does during a migration.
            _ => (format!("{name:x<250}"), "input"),
        };
        let arguments = format!("{work} {} {group} {topic}", baton.addresses);
        let mut host = client.host()?;
        if setup.starts_with("ports") {
            host.env_remove(CA);
        }
        Ok(Self {
            client: client.name,
            work,
            member: Member::start(client.name, &mut host, &arguments, &Owners::default())?,
            attempted: None,
            completed: None,
            committed_at: Instant::now(),
            pause: Duration::ZERO,
        })
    }

    /// Starts the next commit. A consumer first has to read a record of this round.
    fn advance(&mut self, round: u64) -> Result<()> {
        self.pause = self.pause.max(self.committed_at.elapsed());
        self.member.update()?;
        if let Some(has_succeeded) = self.member.has_succeeded.take() {
            if has_succeeded && self.attempted == Some(round) {
                self.completed = self.attempted;
                self.committed_at = Instant::now();
            }
            self.attempted = None;
            self.member.records.clear();
        }
        let has_work = self.work == TRANSACTIONS || self.member.records.contains(&round);
        if self.attempted.is_none() && has_work {
            self.member.send("commit")?;
            self.attempted = Some(round);
        }
        Ok(())
    }
}

/// Runs for at least `minimum`, and until every client has committed after that. Returns the clients
/// that have exited or stalled.
///
/// Each round has a new partition for the share groups, which only their coordinator can assign.
fn run_round(
    committers: &mut Vec<Committer>,
    admin: &Admin,
    round: u64,
    minimum: Duration,
) -> Result<Vec<Committer>> {
    let began = Instant::now();
    for c in committers.iter_mut() {
        c.committed_at = began;
        c.pause = Duration::ZERO;
    }
    admin.execute(&format!("grow shared {}", round + 1))?;
    let is_done = |c: &Committer| c.completed == Some(round) && c.committed_at > began + minimum;
    let mut failed = Vec::new();
    while !committers.iter().all(is_done) && began.elapsed() < TIMEOUT {
        admin.execute(&format!("append input 0 {round}"))?;
        admin.execute(&format!("append shared {round} {round}"))?;
        failed.extend(committers.extract_if(.., |c| c.advance(round).is_err()));
        thread::sleep(PACE);
    }
    failed.extend(committers.extract_if(.., |c| !is_done(c)));
    Ok(failed)
}

/// Waits for a client's first commit. If all clients started at once, some could time out.
fn wait_until_started(committers: &mut [Committer], client: &Client, admin: &Admin) -> Result<()> {
    let first = committers.iter_mut().find(|c| c.client == client.name).context("it has work")?;
    let began = Instant::now();
    while first.completed.is_none() {
        ensure!(began.elapsed() < 2 * TIMEOUT, "no first commit: {}", first.member.describe());
        admin.execute("append input 0 0")?;
        first.advance(0)?;
        thread::sleep(PACE);
    }
    Ok(())
}

fn kinds_of_work(client: &Client) -> impl Iterator<Item = &'static str> {
    let further: &[&str] = match client.name {
        "librdkafka" | "java" => &[TRANSACTIONS, SHARE],
        "kafka-go" => &[],
        _ => &[TRANSACTIONS],
    };
    further.iter().chain(client.protocols).copied()
}

/// The longest pause of each kind of work and client. `None`: it has exited or stalled.
type Pauses = BTreeMap<(&'static str, &'static str), Option<Duration>>;

fn run_setup(setup: &str, options: &Options) -> Result<Pauses> {
    // On a busy machine, a broker must not be fenced while the clients start.
    let settings = ["broker.session.timeout.ms=120000".into()];
    let brokers = Kafka::start_cluster(DEFAULT_VERSION, options.port, 3, SMALL_JVM, &settings)?;
    let kafka = &brokers[0];
    let admin = Admin::start(&kafka.address.to_string())?;
    // Node 1 serves broker 3. Its loss takes the clients' coordinators but not their partitions, so
    // no failed read or write makes them refresh their Metadata.
    for topic in ["__consumer_offsets", "__transaction_state"] {
        admin.execute(&format!("create_on 3 {topic} 5"))?;
    }
    for topic in ["input", "output", "shared"] {
        admin.execute(&format!("create_on 1 {topic} 1"))?;
    }
    let env = [("BATON_UPSTREAM_GROUPS", if setup.ends_with("proxy") { "true" } else { "false" })];
    let mut baton = if setup.starts_with("ports") {
        Baton::start_at(kafka.address, options.port + 8, &env)
    } else {
        one_port::start_baton(kafka, options.port + 8, Path::new(&env::var(CA)?), &env)
    };
    let mut committers = Vec::new();
    for client in CLIENTS.iter().filter(|c| c.name.contains(&options.client)) {
        for work in kinds_of_work(client) {
            committers.push(Committer::start(client, work, setup, &baton)?);
        }
        wait_until_started(&mut committers, client, &admin)?;
    }
    let mut pauses = Pauses::new();
    for node in 1..=3 {
        let round = 2 * node as u64;
        let mut failed = run_round(&mut committers, &admin, round - 1, Duration::ZERO)?;
        baton.kill_node(node);
        // Brokers move a few seconds later, which also affects the clients of other nodes.
        failed.extend(run_round(&mut committers, &admin, round, LIMIT)?);
        for c in &committers {
            println!("{setup}, node {node}: {} {} {:.1?}", c.client, c.work, c.pause);
            let longest = pauses.entry((c.work, c.client)).or_default();
            *longest = Some(c.pause).max(*longest);
        }
        for c in failed {
            println!("{setup}, node {node}: {} FAILED: {}", c.work, c.member.describe());
            pauses.insert((c.work, c.client), None);
        }
        baton.start_node(node);
    }
    if pauses.values().all(Option::is_some) {
        baton.delete_files();
    }
    Ok(pauses)
}

/// Runs the setup in `options.step`, or all setups. A full run updates `docs/kafka/clients.md`.
pub fn run(options: &Options) -> Result<()> {
    if !options.step.starts_with("ports") && env::var_os(CA).is_none() {
        return one_port::run_again_with_names();
    }
    CLIENTS.iter().filter(|c| c.name.contains(&options.client)).try_for_each(Client::install)?;
    let mut rows = BTreeMap::<_, String>::new();
    let mut failures = Vec::new();
    for setup in SETUPS.iter().filter(|s| options.step.is_empty() || **s == options.step) {
        for ((work, client), pause) in run_setup(setup, options)? {
            let cell = pause.map_or("**no**".into(), |p| format!("{:.0}", p.as_secs_f32().ceil()));
            write!(rows.entry((work, client)).or_default(), " {cell} |")?;
            if pause.is_none_or(|pause| pause > LIMIT + own_timeouts(client, work)) {
                failures.push(format!("{setup}: {client} {work}: {cell}"));
            }
        }
    }
    ensure!(!rows.is_empty(), "no such client or setup; the setups are {SETUPS:?}");
    let mut table = format!("{TABLE_START} {} |\n|{}", SETUPS.join(" | "), "---|".repeat(6));
    for ((work, client), cells) in rows {
        let noun = if work == TRANSACTIONS { "" } else { " group" };
        write!(table, "\n| {client} | {work}{noun} |{cells}")?;
    }
    if options.step.is_empty() && options.client.is_empty() {
        fs::write(page(), fs::read_to_string(page())?.replace(&read_table()?, &table))?;
    }
    ensure!(failures.is_empty(), "failed:\n{}", failures.join("\n"));
    Ok(())
}

/// The table of the last full run.
pub(crate) fn read_table() -> Result<String> {
    let text = fs::read_to_string(page())?;
    let table = text.split("\n\n").find(|block| block.starts_with(TABLE_START));
    Ok(table.context("clients.md has no table for a lost node")?.into())
}
