//! A host with one member of a group. `README.md` describes what it reads and prints.

use anyhow::{Context, Result, bail, ensure};
use baton_process_tests::{http::monotonic_ns, launcher::Process};
use baton_testkit::try_eventually;
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    io::{BufRead, BufReader, Read, Write},
    ops::Range,
    process::{Command, Stdio},
    rc::Rc,
    slice,
    sync::mpsc::{Receiver, Sender, channel},
    thread,
    time::{Duration, Instant},
};

/// Time limit for each step of a scenario.
pub const TIMEOUT: Duration = Duration::from_secs(90);
/// The options of a member that notices changes soon, so that a scenario waits less.
pub const QUICK: &str = "quick=yes session_ms=10000";
/// The member's name in its host.
const NAME: &str = "member";
/// This client also delivers the records of a fetch that began before a rebalance.
const LATE_FETCH: (&str, Duration) = ("platformatic-kafka", Duration::from_millis(400));

/// The options of a static member, whose session outlasts a restart.
pub fn static_member(instance: &str) -> String {
    format!("quick=yes session_ms=45000 instance={instance}")
}

/// When a member had a partition, in milliseconds on the monotonic clock.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Ownership {
    partition: u64,
    from: u64,
    until: u64,
}

/// What the members of a group have owned, for [`Owners::check`], and how long their calls took.
#[derive(Clone, Default)]
pub struct Owners {
    owned: Rc<RefCell<Vec<Ownership>>>,
    calls: Rc<RefCell<Vec<(String, Duration)>>>,
}

impl Owners {
    /// The commands that the members have executed, in order.
    pub fn calls(&self) -> Vec<(String, Duration)> {
        self.calls.borrow().clone()
    }

    /// Fails if two members had the same partition at the same time. All members must be dropped.
    pub fn check(&self) -> Result<()> {
        let mut owners = self.owned.borrow_mut();
        owners.sort_unstable();
        for pair in owners.windows(2) {
            if pair[0].partition == pair[1].partition && pair[1].from < pair[0].until {
                bail!("two members had a partition at the same time: {pair:?}");
            }
        }
        Ok(())
    }
}

/// Marks lines that were printed as errors.
const ERROR: &str = "error: ";

pub fn forward_lines(
    output: impl Read + Send + 'static,
    sender: Sender<String>,
    prefix: &'static str,
) {
    thread::spawn(move || {
        for line in BufReader::new(output).lines().map_while(Result::ok) {
            if sender.send(format!("{prefix}{line}")).is_err() {
                return;
            }
        }
    });
}

fn now_ms() -> u64 {
    monotonic_ns() / 1_000_000
}

/// A running member. Dropping it kills the process.
pub struct Member {
    /// The name of its client.
    name: &'static str,
    process: Process,
    lines: Receiver<String>,
    owners: Owners,
    /// The partitions, and when the member got them.
    assigned: BTreeMap<u64, u64>,
    /// How often `assigned` has changed.
    pub assignments: u64,
    /// When that was the last time, and when the member subscribed, in milliseconds.
    pub changed_at: u64,
    pub subscribed_at: Option<u64>,
    /// The records since the last call of [`read_all_records`].
    pub records: Vec<u64>,
    /// Whether the last command has succeeded. `None`: it still runs.
    pub has_succeeded: Option<bool>,
    is_closed: bool,
    /// What the process has printed as errors.
    errors: Vec<String>,
}

impl Member {
    /// `arguments` are those of the command `start`, from the protocol on. The member commits only
    /// when it is told to.
    pub fn start(
        name: &'static str,
        host: &mut Command,
        arguments: &str,
        owners: &Owners,
    ) -> Result<Self> {
        host.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = Process::spawn(host)?;
        let input = process.child.stdin.as_mut().context("the process has an input")?;
        writeln!(input, "start {NAME} {} commits=manual", arguments.trim_end())?;
        let (sender, lines) = channel();
        let output = process.child.stdout.take().context("the process has an output")?;
        forward_lines(output, sender.clone(), "");
        let errors = process.child.stderr.take().context("the process has an output for errors")?;
        forward_lines(errors, sender, ERROR);
        Ok(Self {
            name,
            process,
            lines,
            owners: owners.clone(),
            assigned: BTreeMap::new(),
            assignments: 0,
            changed_at: 0,
            subscribed_at: None,
            records: Vec::new(),
            has_succeeded: None,
            is_closed: false,
            errors: Vec::new(),
        })
    }

    /// Reads what the process has printed. Fails if the member has stopped.
    pub fn update(&mut self) -> Result<()> {
        self.read_events();
        ensure!(!self.is_closed, "the client has ended: {}", self.describe());
        Ok(())
    }

    fn read_events(&mut self) {
        while let Ok(line) = self.lines.try_recv() {
            self.handle_event(&line);
        }
        if self.process.status().is_some() {
            self.read_to_end();
            self.is_closed = true;
            self.has_succeeded = Some(false);
        }
    }

    fn handle_event(&mut self, line: &str) {
        if let Some(error) = line.strip_prefix(ERROR) {
            self.errors.push(error.to_owned());
            return;
        }
        let words: Vec<&str> = line.split_whitespace().collect();
        let [nanoseconds, NAME, event, details @ ..] = &words[..] else { return };
        let time = nanoseconds.parse::<u64>().expect("an event starts with its time") / 1_000_000;
        let numbers = details.iter().filter_map(|word| word.parse::<u64>().ok());
        match *event {
            "assigned" => self.add_partitions(time, numbers),
            "revoked" | "lost" => self.remove_partitions(time, numbers),
            "subscribes" => self.subscribed_at = Some(time),
            "record" => self.records.extend(numbers.skip(2)),
            "done" => self.has_succeeded = Some(true),
            "failed" => self.has_succeeded = Some(false),
            "closed" => self.is_closed = true,
            _ => {}
        }
        if matches!(*event, "failed" | "error") {
            self.errors.push(details.join(" "));
        }
    }

    fn add_partitions(&mut self, time: u64, partitions: impl Iterator<Item = u64>) {
        for partition in partitions {
            self.assigned.entry(partition).or_insert(time);
        }
        self.assignments += 1;
        self.changed_at = time;
    }

    fn remove_partitions(&mut self, until: u64, partitions: impl IntoIterator<Item = u64>) {
        for partition in partitions {
            if let Some(from) = self.assigned.remove(&partition) {
                self.owners.owned.borrow_mut().push(Ownership { partition, from, until });
                self.assignments += 1;
                self.changed_at = until;
            }
        }
    }

    pub fn cpu_ms(&self) -> f64 {
        baton_process_tests::cpu_ms(self.process.id())
    }

    pub fn partitions(&self) -> BTreeSet<u64> {
        self.assigned.keys().copied().collect()
    }

    /// Reads the remaining output. The process must have ended.
    fn read_to_end(&mut self) {
        while let Ok(line) = self.lines.recv_timeout(TIMEOUT) {
            self.handle_event(&line);
        }
    }

    /// The client, its partitions and its last errors.
    pub fn describe(&self) -> String {
        let says_something = |line: &&String| line.chars().any(char::is_alphabetic);
        let mut last: Vec<&str> =
            self.errors.iter().filter(says_something).rev().take(12).map(|e| e.trim()).collect();
        last.reverse();
        format!("{} has {:?} and has printed [{}]", self.name, self.partitions(), last.join(" | "))
    }

    /// Starts a command.
    pub fn send(&mut self, command: &str) -> Result<()> {
        self.has_succeeded = None;
        let input = self.process.child.stdin.as_mut().context("the process has an input")?;
        Ok(writeln!(input, "{command} {NAME}")?)
    }

    /// Executes a command and waits until it is done.
    pub fn execute(&mut self, command: &str) -> Result<()> {
        let began = Instant::now();
        ensure!(self.attempt(command)?, "{command} has failed: {}", self.describe());
        self.owners.calls.borrow_mut().push((command.into(), began.elapsed()));
        Ok(())
    }

    /// Executes a command that may fail. Returns whether it has succeeded.
    fn attempt(&mut self, command: &str) -> Result<bool> {
        self.send(command)?;
        let is_done = |members: &mut [Member]| members[0].has_succeeded.is_some();
        wait_until(slice::from_mut(self), &format!("{command} is done"), TIMEOUT, is_done)?;
        Ok(self.has_succeeded == Some(true))
    }

    /// Whether the member has received partitions at any time. It may have ended.
    pub fn has_been_assigned(mut self) -> bool {
        let _ = self.update();
        self.assignments > 0
    }

    /// Leaves the group and ends the process. Returns when it gave up its partitions.
    pub fn close(mut self) -> Result<u64> {
        self.send("stop")?;
        let began = Instant::now();
        let closed = try_eventually("the client closes", TIMEOUT, || {
            self.read_events();
            self.is_closed
        });
        closed.with_context(|| self.describe())?;
        self.owners.calls.borrow_mut().push(("close".into(), began.elapsed()));
        ensure!(self.has_succeeded.is_none(), "the client has failed: {}", self.describe());
        Ok(self.changed_at)
    }
}
impl Drop for Member {
    fn drop(&mut self) {
        self.process.kill();
        self.read_to_end();
        self.remove_partitions(now_ms(), self.partitions());
    }
}

fn describe_all(members: &[Member]) -> String {
    members.iter().map(Member::describe).collect::<Vec<_>>().join("; ")
}

/// Reads the members' output until `condition` holds. Fails immediately if a member exits.
fn wait_until(
    members: &mut [Member],
    what: &str,
    timeout: Duration,
    mut condition: impl FnMut(&mut [Member]) -> bool,
) -> Result<()> {
    let waited = try_eventually(what, timeout, || {
        let updated = members.iter_mut().try_for_each(Member::update);
        (updated.is_err() || condition(members)).then_some(updated)
    });
    waited.with_context(|| describe_all(members))?
}

/// Waits until the members together have all partitions, each of them the same number. Before that
/// a partition may still move, and its new owner reads records again that were not committed.
pub fn wait_for_partitions(members: &mut [Member], partitions: u64) -> Result<()> {
    wait_for_partitions_within(members, partitions, TIMEOUT)
}

pub fn wait_for_partitions_within(
    members: &mut [Member],
    partitions: u64,
    timeout: Duration,
) -> Result<()> {
    wait_until(members, "the partitions are divided evenly", timeout, |members| {
        let count: usize = members.iter().map(|m| m.assigned.len()).sum();
        let all: BTreeSet<u64> = members.iter().flat_map(|m| m.assigned.keys()).copied().collect();
        let is_balanced = members.iter().all(|m| m.assigned.len() == count / members.len());
        count == partitions as usize && all.len() == count && is_balanced
    })?;
    if members.iter().any(|member| member.name == LATE_FETCH.0) {
        thread::sleep(LATE_FETCH.1);
    }
    Ok(())
}

/// Waits until the members have read the numbers of a range, each of them once, and nothing else.
pub fn read_records(members: &mut [Member], expected: Range<u64>) -> Result<()> {
    let mut read = read_all_records(members, expected.clone())?;
    // More would be duplicates.
    thread::sleep(Duration::from_millis(300));
    members.iter_mut().try_for_each(Member::update)?;
    read.extend(members.iter_mut().flat_map(|m| m.records.drain(..)));
    read.sort_unstable();
    if !read.iter().copied().eq(expected.clone()) {
        let twice: BTreeSet<u64> =
            read.windows(2).filter(|pair| pair[0] == pair[1]).map(|pair| pair[0]).collect();
        let others: Vec<&u64> = read.iter().filter(|r| !expected.contains(r)).collect();
        bail!("records {expected:?} were expected; read twice: {twice:?}, also read: {others:?}");
    }
    Ok(())
}

/// Waits until the members have read the numbers of a range at least once.
pub fn read_all_records(members: &mut [Member], expected: Range<u64>) -> Result<Vec<u64>> {
    let (mut read, mut missing) = (Vec::new(), BTreeSet::from_iter(expected.clone()));
    let waited = wait_until(members, "all records are read", TIMEOUT, |members| {
        for record in members.iter_mut().flat_map(|m| m.records.drain(..)) {
            missing.remove(&record);
            read.push(record);
        }
        missing.is_empty()
    });
    waited.with_context(|| format!("{} records of {expected:?} are missing", missing.len()))?;
    Ok(read)
}

/// Lets the members commit again and again, until `check` succeeds.
pub fn commit_until(members: &mut [Member], check: impl Fn() -> Result<()>) -> Result<()> {
    let waited = try_eventually("the offsets are committed", TIMEOUT, || {
        match members.iter_mut().try_for_each(|member| member.attempt("commit").map(drop)) {
            Ok(()) => check().map(Ok),
            // A member has exited or hangs, so waiting does not help.
            failed => Ok(failed),
        }
    });
    waited.with_context(|| describe_all(members))?
}
