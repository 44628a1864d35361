//! Member processes: the real client library on a host of its own. A member checks its lease before
//! every write to the sink, fetches offsets when it starts a partition, and commits regularly. The
//! events of the library are recorded.

use super::{
    harness::Cluster,
    keys::has_keys,
    plan::Ms,
    writes::{write, write_as_zombie},
};
use baton_checkers::{
    CheckResult, belief,
    worker_log::{WorkerLog, WorkerRecord},
};
use baton_client::{Event, Guard, Listener, Member, StopReason};
use baton_raft::faults;
use madsim::{
    net::NetSim,
    rand::{Rng, thread_rng},
    task::NodeId,
    time::sleep,
};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

/// A member process, running or not.
#[derive(Clone)]
pub struct Process {
    pub group: String,
    pub member_id: String,
    pub host: NodeId,
    pub started: Ms,
    pub state: State,
    pub records: Vec<WorkerRecord>,
    pub killed_at: Option<u64>,
    /// The token of each owned partition, from the member's own events.
    pub owned: BTreeMap<String, u64>,
    pub deadline: u64,
    /// The time of the last successful commit.
    pub committed: Ms,
    /// An administrator removed the member, or another process uses its id, so it may leave the
    /// group before its session ends.
    pub removed: bool,
    /// The clock of the process has stopped, so it does not notice when its lease expires.
    /// `deadline` stays that of the last lease before the stop.
    pub clock_stopped: bool,
    pub is_checkpointed: bool,
    leave: Arc<AtomicBool>,
}
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Working,
    Leaving,
    Left,
    Dead,
}

impl Process {
    /// The partitions that the member may use at `now` (ns).
    pub fn beliefs(&self, now: u64) -> impl Iterator<Item = (&str, u64)> {
        let may = now < self.deadline && self.state != State::Dead;
        self.owned.iter().filter(move |_| may).map(|(p, t)| (p.as_str(), *t))
    }
    /// Whether only the sink can stop the member. Until its lease expires, it has every guarantee.
    pub fn is_exempt(&self) -> bool {
        self.clock_stopped && faults::true_now_ns() >= self.deadline
    }
    pub fn record(&mut self, record: WorkerRecord) {
        if !self.is_exempt() {
            self.records.push(record);
        }
    }
    pub fn is_running(&self) -> bool {
        matches!(self.state, State::Working | State::Leaving)
    }
    /// Whether the member may have sent its leave, which it does once it has stopped all partitions.
    /// The leave still counts if the process is killed afterwards.
    pub fn may_have_left(&self) -> bool {
        self.leave.load(SeqCst) && (self.state != State::Dead || self.owned.is_empty())
    }
    /// The records for the checkers. All times are of the clock without drift.
    pub fn worker_log(&self) -> WorkerLog {
        WorkerLog { records: self.records.clone(), killed_at: self.killed_at }
    }
}

pub fn group(n: u64) -> String {
    format!("g{n}")
}
pub fn topic(n: u64) -> String {
    format!("t{n}")
}

/// Starts a process in group `g` under a new name.
pub fn start(cluster: &Arc<Cluster>, g: u64) -> String {
    let name = format!("w{}", cluster.observed().processes.len());
    start_as(cluster, name.clone(), name, g)
}
/// Starts a static member. With `dead` its operator declares earlier processes dead.
pub fn start_instance(cluster: &Arc<Cluster>, g: u64, instance: &str, dead: bool) -> String {
    let name = format!("w{}", cluster.observed().processes.len());
    start_with(cluster, name.clone(), name, g, Some((instance.to_string(), dead)))
}
/// Starts a second process under the member id of another.
pub fn start_duplicate(cluster: &Arc<Cluster>, first: &str) -> Option<String> {
    let (g, member_id) = {
        let mut observed = cluster.observed();
        let p = observed.processes.get_mut(first)?;
        p.removed = true;
        (p.group.trim_start_matches('g').parse().ok()?, p.member_id.clone())
    };
    let name = format!("w{}", cluster.observed().processes.len());
    let name = start_as(cluster, name, member_id, g);
    if let Some(p) = cluster.observed().processes.get_mut(&name) {
        p.removed = true;
    }
    Some(name)
}
fn start_as(cluster: &Arc<Cluster>, name: String, member_id: String, g: u64) -> String {
    start_with(cluster, name, member_id, g, None)
}
fn start_with(
    cluster: &Arc<Cluster>,
    name: String,
    member_id: String,
    g: u64,
    instance: Option<(String, bool)>,
) -> String {
    let computer = cluster.computer(&name);
    let leave = Arc::new(AtomicBool::new(false));
    let process = Process {
        group: group(g),
        member_id: member_id.clone(),
        removed: false,
        clock_stopped: false,
        is_checkpointed: false,
        host: computer.id(),
        started: cluster.now(),
        state: State::Working,
        records: Vec::new(),
        killed_at: None,
        owned: BTreeMap::new(),
        deadline: 0,
        committed: 0,
        leave: leave.clone(),
    };
    cluster.observed().processes.insert(name.clone(), process);
    cluster.event(format!(
        "{name} starts in {}{}",
        group(g),
        if name == member_id { String::new() } else { format!(" as {member_id}") }
    ));
    if let Some((i, _)) = &instance {
        cluster.event(format!("{name} uses the instance id {i}"));
    }
    computer.spawn(run_member(cluster.clone(), name.clone(), member_id, g, instance, leave));
    name
}

pub fn leave(cluster: &Cluster, name: &str) {
    let mut observed = cluster.observed();
    if let Some(p) = observed.processes.get_mut(name).filter(|p| p.state == State::Working) {
        p.state = State::Leaving;
        p.leave.store(true, SeqCst);
    }
}

pub fn kill(cluster: &Cluster, name: &str) {
    let Some(host) =
        cluster.observed().processes.get_mut(name).filter(|p| p.state != State::Dead).map(|p| {
            (p.state, p.killed_at) = (State::Dead, Some(faults::true_now_ns()));
            p.host
        })
    else {
        return;
    };
    cluster.event(format!("{name} is killed"));
    cluster.sim.kill(host);
}

/// Checkpoints a process for `ms`. Returns false if it is checkpointed already.
pub async fn checkpoint(cluster: &Cluster, name: &str, ms: Ms) -> bool {
    let set_checkpointed = |on: bool| {
        let mut observed = cluster.observed();
        let process = observed.processes.get_mut(name).filter(|p| p.is_checkpointed != on)?;
        process.is_checkpointed = on;
        (process.state != State::Dead).then_some(process.host)
    };
    let Some(host) = set_checkpointed(true) else { return false };
    let (net, restore) = (NetSim::current(), faults::checkpoint(host));
    cluster.sim.pause(host);
    net.clog_node(host);
    sleep(Duration::from_millis(ms)).await;
    if set_checkpointed(false).is_some() {
        restore();
        cluster.sim.resume(host);
    }
    sleep(Duration::from_millis(ms / 4)).await;
    net.unclog_node(host);
    true
}

/// Records an event of the client library.
fn record_event(cluster: &Arc<Cluster>, name: &str, event: &Event) {
    let mut result = Ok(());
    let mut zombie = None;
    let line = {
        let mut observed = cluster.observed();
        let observed = &mut *observed;
        let Some(p) = observed.processes.get_mut(name) else { return };
        if p.state == State::Dead {
            return;
        }
        // Events have the time of the member's own clock. The checkers need the time without drift.
        let host = p.host;
        let true_ns = |at: u64| faults::to_true_ns(host, at);
        match event {
            Event::Granted { partition, token, .. } => {
                let partition = format!("{}/{partition}", p.group);
                let at = faults::true_now_ns();
                let (member, token) = (name.to_string(), *token);
                p.record(WorkerRecord::Grant { at, member, partition: partition.clone(), token });
                p.owned.insert(partition.clone(), token);
                observed.work.grants += 1;
                if !p.is_exempt() {
                    result = check_grant(&observed.processes, name, &partition, token, at);
                }
                Some(format!("{name} receives {partition} (token {token})"))
            }
            Event::Stopped { partition, token, at, reason } => {
                let partition = format!("{}/{partition}", p.group);
                let (member, token) = (name.to_string(), *token);
                let at = if p.clock_stopped { faults::true_now_ns() } else { true_ns(*at) };
                p.record(WorkerRecord::Stop { at, member, partition: partition.clone(), token });
                if p.owned.get(&partition) == Some(&token) {
                    p.owned.remove(&partition);
                }
                let line = format!("{name} stops {partition}: {reason:?}");
                if [StopReason::Lapsed, StopReason::Fenced].contains(reason)
                    && thread_rng().gen_range(0..100) < cluster.plan.zombie_pct
                {
                    zombie = Some((partition, token));
                }
                Some(line)
            }
            Event::Lease { .. } if p.clock_stopped => None,
            Event::Lease { deadline, .. } => {
                let (at, deadline) = (faults::true_now_ns(), true_ns(*deadline));
                p.record(WorkerRecord::Lease { at, member: name.into(), deadline });
                p.deadline = p.deadline.max(deadline);
                None
            }
            Event::Joined { member_id, .. } => {
                if p.clock_stopped {
                    // That lease belonged to the earlier membership.
                    p.deadline = 0;
                }
                Some(format!("{name} joins as {member_id}"))
            }
            Event::Refused { code, .. } => Some(format!("{name} is refused: {code}")),
            Event::Notice { text, .. } => Some(format!("{name} gets a notice: {text}")),
        }
    };
    if let Some(line) = line {
        cluster.event(line);
    }
    if let Some((partition, token)) = zombie {
        let task = write_as_zombie(cluster.clone(), name.to_string(), partition, token);
        madsim::task::spawn(task);
    }
    cluster.record_result(result);
}

/// No member loses its lease to a fault that the cluster must mask.
fn check_lease_kept(cluster: &Cluster, name: &str, event: &Event) {
    if let Event::Stopped { reason: StopReason::Lapsed | StopReason::Fenced, .. } = event
        && cluster.plan.must_mask
        && cluster.observed().processes.get(name).is_some_and(Process::is_running)
    {
        cluster.record_violation("live", format!("{name} has lost its lease"));
    }
}

/// No other member believes that it owns the partition.
fn check_grant(
    processes: &BTreeMap<String, Process>,
    name: &str,
    partition: &str,
    token: u64,
    at: u64,
) -> CheckResult {
    let others = processes.iter().filter(|(n, _)| *n != name);
    let beliefs = others
        .flat_map(|(n, o)| o.beliefs(at).map(|(q, t)| (q, t, n.as_str())))
        .filter(|(q, ..)| *q == partition)
        .chain([(partition, token, name)]);
    belief::check_single_believer(faults::true_ms(at), beliefs)
}

/// Registers new tokens at the sink before any write, and is sometimes slow to stop.
struct Worker {
    cluster: Arc<Cluster>,
    name: String,
    group: String,
}
impl Listener for Worker {
    async fn on_assigned(&self, granted: &[Guard]) {
        for g in granted {
            write(&self.cluster, &self.name, &self.group, g);
        }
    }
    async fn on_revoked(&self, _revoked: &[Guard]) {
        let plan = &self.cluster.plan;
        let slow = thread_rng().gen_range(0..100) < plan.slow_pct;
        sleep(Duration::from_millis(if slow { plan.slow_ms } else { 1 })).await;
    }
}

async fn run_member(
    cluster: Arc<Cluster>,
    name: String,
    member_id: String,
    g: u64,
    instance: Option<(String, bool)>,
    leave: Arc<AtomicBool>,
) {
    let (w, n) = (cluster.clone(), name.clone());
    let listener = Worker { cluster: cluster.clone(), name: name.clone(), group: group(g) };
    let mut builder = Member::builder(cluster.client_addresses(), group(g));
    if let Some((instance, dead)) = instance {
        builder = builder.instance_id(instance).predecessor_dead(dead);
    }
    if !cluster.plan.strict && !cluster.plan.must_mask {
        builder = builder.rebalance_timeout(Duration::from_secs(8));
    }
    let has_keys = has_keys(&cluster, &group(g));
    let member = if has_keys { builder.keys() } else { builder.topics([topic(g)]) }
        .member_id(&member_id)
        .long_poll(Duration::from_millis(cluster.plan.long_poll_ms))
        .listener(listener)
        .on_event(move |event| {
            record_event(&w, &n, event);
            check_lease_kept(&w, &n, event);
        })
        .spawn()
        .await;
    let member = match member {
        Ok(m) => m,
        Err(e) => return cluster.record_violation("live", format!("{name} does not start: {e}")),
    };
    let mut fetched: BTreeMap<String, u64> = BTreeMap::new();
    while !leave.load(SeqCst) {
        // The total rate of writes does not depend on the number of members.
        let many_members = (cluster.plan.members * cluster.plan.groups).div_ceil(6).max(1);
        sleep(Duration::from_millis(thread_rng().gen_range(30..150) * many_members)).await;
        let guards = member.assignment();
        for guard in &guards {
            write(&cluster, &name, &group(g), guard);
        }
        // The checkers of offsets know partitions by number; the core simulation has those of keys.
        let guard = guards.get(thread_rng().gen_range(0..guards.len().max(1)));
        let Some(guard) = guard.filter(|_| !has_keys) else { continue };
        let place = format!("{}/{}", group(g), guard.partition());
        if fetched.insert(place.clone(), guard.token()) != Some(guard.token()) {
            fetch(&cluster, &name, &member, guard, &place).await;
        } else if thread_rng().gen_range(0..100) < cluster.plan.commit_pct {
            commit(&cluster, &name, &member, guard, &place).await;
        }
    }
    cluster.event(format!("{name} leaves"));
    let result = member.leave().await;
    cluster.event(format!("{name} left: {result:?}"));
    if let Some(p) = cluster.observed().processes.get_mut(&name) {
        p.state = State::Left;
    }
}

/// Fetches the committed offset. `ClientHistory` checks the response.
async fn fetch(cluster: &Cluster, name: &str, member: &Member, guard: &Guard, place: &str) {
    let p = guard.partition();
    if let Ok(found) = member.fetch(Some(&p.topic), Some(p.partition), Duration::from_secs(2)).await
    {
        cluster.event(format!("{name} fetches {place}: {:?}", found.first().map(|o| o.offset)));
        cluster.observed().work.fetches += 1;
    }
}

async fn commit(cluster: &Cluster, name: &str, member: &Member, guard: &Guard, place: &str) {
    let (offset, deletions) = {
        let mut observed = cluster.observed();
        (observed.checker.commits.next_offset(place), observed.deletions)
    };
    match member.commit(&[guard.offset(offset)], Duration::from_millis(1_500)).await {
        Ok(results) if results.first().is_some_and(|r| r.code.is_none()) => {
            cluster.event(format!("{name} committed offset {offset} of {place}"));
            let mut observed = cluster.observed();
            observed.work.commits += 1;
            if let Some(p) = observed.processes.get_mut(name) {
                p.committed = cluster.now();
            }
            if observed.no_deletion_since(deletions) {
                observed.checker.commits.acked(place, offset);
            }
        }
        Ok(results) => cluster.event(format!(
            "a commit of {name} for {place} is refused: {:?}",
            results.first().and_then(|r| r.code.clone())
        )),
        // The outcome is unknown.
        Err(e) => cluster.event(format!(
            "outcome of a commit of {name} unknown: offset {offset} of {place}: {e}"
        )),
    }
}
