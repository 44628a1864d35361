//! The nodes of the cluster with their hosts and links, and everything that a run observes: events,
//! log lines, violations.

mod process;

pub use process::{node_config, wait_for_mismatch};

use super::{
    DRIFT_PPM, InvariantViolation, Plan, PlannedStep, Report, Work, checkers::Checker,
    disks::Disks, history::ClientHistory, members::Process, plan::Ms, timers::Timers,
};
use baton_checkers::state::Waiver;
use baton_core_sim::{plan::EventCounts, timeline::Timeline};
use baton_node::Node;
use baton_raft::faults;
use baton_storage::Crash;
use madsim::{
    net::NetSim,
    rand::{Rng, seq::IteratorRandom, thread_rng},
    runtime::Handle,
    task::NodeId,
    time::Instant,
};
use process::run_node;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

/// The observations of a run. The caller owns them, so they outlive a panic in the simulation.
#[derive(Default)]
pub struct Observed {
    pub digest: u64,
    pub events: u64,
    pub now_ms: Ms,
    pub log: Vec<String>,
    pub event_counts: EventCounts,
    /// The steps that have taken effect, with their actual start times.
    pub effective_steps: Vec<PlannedStep>,
    pub broken: Option<(Ms, InvariantViolation)>,
    pub checker: Checker,
    pub timers: Timers,
    pub work: Work,
    /// The requests and responses of all clients.
    pub history: ClientHistory,
    /// The extent of the linearizability check.
    pub linearizability: Report,
    pub timeline: Timeline,
    /// Running nodes.
    pub nodes: BTreeMap<u64, Node>,
    /// All member processes by name, including stopped ones.
    pub processes: BTreeMap<String, Process>,
    /// The number of deletions. A commit acknowledged before one may be lost.
    pub deletions: u64,
    /// The number of deletions in progress. Commits acknowledged in the meantime may be lost.
    pub deleting: u64,
    /// The grants that a member has used beside their next owner, and why that is waived.
    pub waived_grants: BTreeMap<(String, u64), Waiver>,
    pub sick_node: Option<(u64, super::sickness::Sickness)>,
    pub warm: super::warm::WarmGroup,
}
impl Observed {
    /// Whether no deletion has started or been in progress since there were `deletions` of them.
    pub fn no_deletion_since(&self, deletions: u64) -> bool {
        self.deleting == 0 && self.deletions == deletions
    }
    /// Records that a deletion of all partitions with this prefix starts (1) or has ended (-1).
    pub fn deletion(&mut self, prefix: &str, step: i64) {
        self.deletions += 1;
        self.deleting = self.deleting.saturating_add_signed(step);
        self.checker.commits.forget(prefix);
    }
}

/// How a node starts, and which failures are expected.
#[derive(Default)]
pub struct NodeControl {
    /// A fault may stop the node.
    pub may_end: bool,
    /// Why the process stopped by itself or did not start.
    pub ended: Option<String>,
    /// The node stays out of the cluster for the rest of the run.
    pub out: bool,
    /// The node runs an earlier version, which may stop a shard.
    pub old_version: bool,
    /// A step that excludes other steps is running on the node.
    pub busy: bool,
    /// The number of starts, and of addresses that the node has left.
    pub starts: u64,
    pub moves: u64,
    pub snapshot_every: Option<u64>,
    pub checkpoint_ms: Option<Ms>,
    /// A data directory id other than its own.
    pub directory: Option<u128>,
    /// What happens at the node's failpoint.
    pub action: super::scenarios::failpoints::FailpointAction,
}

/// A simulated cluster and its users.
pub struct Cluster {
    pub plan: Plan,
    pub sim: Handle,
    start: Instant,
    observed: Arc<Mutex<Observed>>,
    pub disks: Mutex<BTreeMap<u64, Disks>>,
    /// The simulator's ids of the nodes.
    hosts: Mutex<BTreeMap<u64, NodeId>>,
    pub admin: NodeId,
    next_address: AtomicU64,
    /// Running steps that must complete.
    pub running_steps: AtomicU64,
    controls: Mutex<BTreeMap<u64, NodeControl>>,
    /// Hosts whose heartbeat responses are delayed: (until, delay).
    pub response_delays: Mutex<BTreeMap<NodeId, (Ms, Ms)>>,
    /// Only one change of topics runs at a time.
    pub topics_change: tokio::sync::Mutex<()>,
    /// Only one operator changes the nodes at a time.
    pub nodes_change: tokio::sync::Mutex<()>,
    /// The run has ended, so delayed copies of requests are dropped.
    pub finished: std::sync::atomic::AtomicBool,
    /// The time since when there are no faults.
    pub healthy_since: AtomicU64,
    /// When a node last accepted the copy of a dead process's heartbeat.
    pub dead_member_heard_at: AtomicU64,
}

/// The first three nodes. [`Cluster::nodes`] includes all others.
pub const NODES: std::ops::RangeInclusive<u64> = 1..=3;
pub fn http(id: u64) -> String {
    format!("10.0.0.{id}:7600")
}
fn lock<T>(m: &Mutex<T>) -> MutexGuard<'_, T> {
    m.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Cluster {
    pub fn new(plan: Plan, observed: Arc<Mutex<Observed>>) -> Arc<Cluster> {
        let sim = Handle::current();
        let admin = sim.create_node().name("admin").ip([10, 0, 1, 1].into()).build().id();
        let cluster = Arc::new(Cluster {
            plan,
            sim,
            start: Instant::now(),
            observed,
            disks: Mutex::default(),
            hosts: Mutex::default(),
            admin,
            next_address: AtomicU64::new(1),
            running_steps: AtomicU64::new(0),
            controls: Mutex::default(),
            response_delays: Mutex::default(),
            topics_change: tokio::sync::Mutex::default(),
            nodes_change: tokio::sync::Mutex::default(),
            finished: false.into(),
            healthy_since: AtomicU64::new(0),
            dead_member_heard_at: AtomicU64::new(0),
        });
        cluster.plan.founders().for_each(|id| cluster.start_host(id));
        cluster
    }
    /// Creates the host of a node with empty disks and starts the node.
    fn start_host(self: &Arc<Cluster>, id: u64) {
        lock(&self.disks).insert(id, Disks::default());
        let w = self.clone();
        let host = self
            .sim
            .create_node()
            .name(format!("n{id}"))
            .ip([10, 0, 0, id as u8].into())
            .init(move || run_node(id, w.clone()))
            .build()
            .id();
        lock(&self.hosts).insert(id, host);
        self.drift(host, DRIFT_PPM);
        faults::change(host, |h| {
            (h.late, h.copies) = (self.plan.late_timers, self.plan.peer_copies)
        });
    }
    /// Starts another node, which joins the cluster. Returns its id.
    pub fn start_new_node(self: &Arc<Cluster>) -> u64 {
        let id = self.nodes().len() as u64 + 1;
        self.event(format!("node {id} starts for the first time"));
        self.start_host(id);
        id
    }
    /// All nodes that have ever run.
    pub fn nodes(&self) -> Vec<u64> {
        lock(&self.hosts).keys().copied().collect()
    }
    pub fn observed(&self) -> MutexGuard<'_, Observed> {
        lock(&self.observed)
    }
    pub fn now_ns(&self) -> u64 {
        self.start.elapsed().as_nanos() as u64
    }
    pub fn now(&self) -> Ms {
        self.start.elapsed().as_millis() as Ms
    }
    pub fn host(&self, id: u64) -> NodeId {
        lock(&self.hosts)[&id]
    }
    pub fn node_at(&self, host: NodeId) -> Option<u64> {
        lock(&self.hosts).iter().find(|(_, h)| **h == host).map(|(id, _)| *id)
    }
    pub fn with_control<T>(&self, id: u64, f: impl FnOnce(&mut NodeControl) -> T) -> T {
        f(lock(&self.controls).entry(id).or_default())
    }
    /// Nodes that belong to the cluster until the end.
    pub fn members(&self) -> BTreeSet<u64> {
        self.nodes().into_iter().filter(|n| !self.with_control(*n, |c| c.out)).collect()
    }
    /// Reserves nodes for one step. Returns false if another step has reserved one of them.
    pub fn reserve(&self, nodes: &[u64]) -> bool {
        let free = nodes.iter().all(|n| self.with_control(*n, |c| !c.busy && !c.out));
        if free {
            nodes.iter().for_each(|n| self.with_control(*n, |c| c.busy = true));
        }
        free
    }
    /// Reserves all nodes if all are up.
    pub fn reserve_all(&self) -> Option<Vec<u64>> {
        let all = Vec::from_iter(self.members());
        (all.iter().all(|n| self.is_up(*n)) && self.reserve(&all)).then_some(all)
    }
    pub fn release(&self, nodes: &[u64]) {
        nodes.iter().for_each(|n| self.with_control(*n, |c| c.busy = false));
    }
    /// Whether any step may stop and start the node.
    pub fn is_free(&self, id: u64) -> bool {
        self.with_control(id, |c| !c.busy && !c.out)
    }
    /// The present peer address of a node.
    pub fn peer(&self, id: u64) -> String {
        format!("10.0.0.{id}:{}", 7_700 + self.with_control(id, |c| c.moves))
    }
    /// Creates a host for a process, with the clock drift of the plan.
    pub fn computer(&self, name: &str) -> madsim::runtime::NodeHandle {
        let n = self.next_address.fetch_add(1, Ordering::Relaxed);
        let computer = self
            .sim
            .create_node()
            .name(name)
            .ip([10, 0, 2 + (n / 250) as u8, (n % 250) as u8 + 1].into())
            .build();
        self.drift(computer.id(), -DRIFT_PPM);
        computer
    }
    /// Sets the clock drift of a host according to the plan.
    fn drift(&self, host: NodeId, at_bound: i64) {
        let most = self.plan.drift_ppm;
        if self.plan.at_bound {
            faults::drift(host, at_bound);
        } else if most > 0 {
            faults::drift(host, thread_rng().gen_range(-most..=most));
        }
        if most > 0 {
            self.count_event("clocks drift");
        }
    }
    pub fn response_delays(&self) -> MutexGuard<'_, BTreeMap<NodeId, (Ms, Ms)>> {
        lock(&self.response_delays)
    }
    /// Runs a task on a host without faults.
    pub fn spawn_on_admin(&self, work: impl Future<Output = ()> + Send + 'static) {
        if let Some(h) = self.sim.get_node(self.admin) {
            h.spawn(work);
        }
    }

    /// Adds an event to the digest and to the log.
    pub fn event(&self, what: String) {
        let ns = self.start.elapsed().as_nanos() as u64;
        let mut observed = self.observed();
        observed.digest = what.bytes().chain(ns.to_be_bytes()).fold(observed.digest, |h, b| {
            (h ^ u64::from(b)).wrapping_mul(0x0100_0000_01b3).rotate_left(1)
        });
        observed.events += 1;
        // Frequent events of members and offsets are not in the timeline.
        if ["step:", "node ", "VIOLATION", "all faults end"].iter().any(|w| what.starts_with(w))
            || what.ends_with("is killed")
            || what.contains(" starts in ")
        {
            observed.timeline.record_event(ns / 1_000_000, what.clone());
        }
        observed.log.push(format!("{:>9.3} s  {what}", ns as f64 / 1e9));
    }
    pub fn count_event(&self, what: &'static str) {
        self.observed().event_counts.hit(what);
    }
    /// Records a violation. Only the first one counts.
    pub fn record_violation(&self, invariant: &'static str, what: String) {
        self.record_violation_at(self.now(), invariant, what)
    }
    /// Records a violation that is detected later than it happened.
    pub fn record_violation_at(&self, at: Ms, invariant: &'static str, what: String) {
        self.event(format!("VIOLATION {invariant}: {what}"));
        self.observed().broken.get_or_insert((at, InvariantViolation { invariant, details: what }));
    }
    pub fn record_result(&self, v: Result<(), InvariantViolation>) {
        if let Err(b) = v {
            self.record_violation(b.invariant, b.details);
        }
    }
    pub fn has_violation(&self) -> bool {
        self.observed().broken.is_some()
    }

    /// The node that states that it leads a shard. Of two such nodes, the one with the higher term.
    pub fn leader(&self, shard: u16) -> Option<u64> {
        let observed = self.observed();
        let claims = observed.nodes.iter().filter_map(|(id, n)| {
            let (leader, term, _) = n.shard_leadership(shard)?;
            (leader == Some(*id)).then_some((term, *id))
        });
        claims.max().map(|(_, id)| id)
    }
    /// Two other voters of a shard, as its leader knows them.
    pub fn followers(&self, shard: u16, leader: u64) -> Option<[u64; 2]> {
        let node = self.observed().nodes.get(&leader).cloned()?;
        let voters = node.raft_group(shard)?.status().voters;
        let mut others = self.others(leader).into_iter().filter(|id| voters.contains(id));
        Some([others.next()?, others.next()?])
    }
    /// The cluster's other nodes, starting with the next higher id.
    pub fn others(&self, id: u64) -> Vec<u64> {
        let members = self.members();
        members.range(id + 1..).chain(members.range(..id)).copied().collect()
    }
    /// The addresses that a new client is given: those of the current nodes, because half of them
    /// must respond. A sick node comes first.
    pub fn client_addresses(&self) -> Vec<String> {
        let mut addresses: Vec<String> = self.members().into_iter().map(http).collect();
        addresses.rotate_left(self.observed().sick_node.map_or(0, |(node, _)| node as usize - 1));
        addresses
    }
    /// One of the cluster's current nodes.
    pub fn random_node(&self) -> u64 {
        self.members().into_iter().choose(&mut thread_rng()).expect("a cluster has nodes")
    }
    /// Whether a node is running.
    pub fn is_up(&self, id: u64) -> bool {
        self.observed().nodes.contains_key(&id)
    }

    /// Cuts the power of a node, so that unsynced writes survive only in part. With `gently` only
    /// the process dies.
    pub fn kill(&self, id: u64, gently: bool) {
        let kinds = [
            Crash::LoseUnsynced,
            Crash::LoseUnsynced,
            Crash::KeepAll,
            Crash::KeepPrefix,
            Crash::KeepSuffix,
            Crash::KeepSome,
            Crash::KillProcess,
        ];
        self.kill_as(
            id,
            if gently { Crash::KillProcess } else { kinds[thread_rng().gen_range(0..kinds.len())] },
        );
    }
    pub fn kill_as(&self, id: u64, kind: Crash) {
        let may_end = self.with_control(id, |c| std::mem::take(&mut c.may_end));
        if self.observed().nodes.remove(&id).is_none()
            && self.sim.is_exit(self.host(id))
            && !may_end
        {
            return;
        }
        self.sim.kill(self.host(id));
        lock(&self.disks)[&id].crash(kind);
        self.event(format!("node {id} crashes ({kind:?})"));
    }
    pub fn restart(&self, id: u64) {
        if self.with_control(id, |c| c.out) {
            return;
        }
        self.event(format!("node {id} starts"));
        self.with_control(id, |c| {
            c.ended = None;
            c.starts += 1;
        });
        faults::set_failpoint(self.host(id), None);
        self.sim.restart(self.host(id));
    }
    /// Why a node stopped by itself or did not start.
    pub fn ended(&self, id: u64) -> Option<String> {
        self.with_control(id, |c| c.ended.clone())
    }

    /// Connects or disconnects two nodes in both directions.
    pub fn set_link(&self, a: u64, b: u64, up: bool) {
        self.set_one_way(a, b, up);
        self.set_one_way(b, a, up);
    }
    pub fn set_one_way(&self, from: u64, to: u64, up: bool) {
        let net = NetSim::current();
        let (from, to) = (self.host(from), self.host(to));
        if up { net.unclog_link(from, to) } else { net.clog_link(from, to) }
    }
    pub fn set_connected(&self, id: u64, up: bool) {
        self.nodes().into_iter().filter(|o| *o != id).for_each(|o| self.set_link(id, o, up));
    }
}
