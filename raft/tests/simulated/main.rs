//! Simulated clusters with crashing disks, lost connections and membership changes. `cargo xtask
//! test` builds and runs them. `BATON_SEEDS` sets the number of seeds (default: 8).
#![cfg(madsim)]

#[path = "../common/mod.rs"]
mod common;
mod nemesis;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use baton_raft::{CommitNotice, GroupHandle, RaftConfig, RaftNode};
use baton_storage::wal::GroupLog;
use baton_storage::{SimDisk, SimKv};
use common::{Machine, State};
use madsim::rand::Rng;
use madsim::runtime::Runtime;
use madsim::time::{Instant, sleep};
use nemesis::Nemesis;

#[derive(Clone, Copy, PartialEq)]
enum Plan {
    /// Crashes of the leader, of a follower, or of all nodes.
    Crashes,
    /// Disconnects the leader from one follower until that promise has expired, then disconnects
    /// and restarts the other one. Without the restart guard that node breaks its promise.
    RestartedVoter { guard: bool },
    /// Adds, removes and replaces voters under load, with a fourth node. The removed node may be
    /// the leader, the new one may lag, and nodes crash or are disconnected during the change.
    Membership { guard: bool },
}

impl Plan {
    fn nodes(self) -> u64 {
        if matches!(self, Plan::Membership { .. }) { 4 } else { 3 }
    }
    fn rounds(self) -> u64 {
        if matches!(self, Plan::Membership { .. }) { 12 } else { 8 }
    }
    fn has_guard(self) -> bool {
        !matches!(self, Plan::RestartedVoter { guard: false } | Plan::Membership { guard: false })
    }
}

struct Outcome {
    digest: u64,
    events: u64,
    overlaps: u64,
    changes: BTreeMap<&'static str, u64>,
}

/// What the test observes of all nodes.
#[derive(Default)]
struct Observed {
    digest: u64,
    events: u64,
    /// Number of proposals so far.
    proposals: u64,
    acknowledged: Vec<Vec<u8>>,
    /// Chain hash by log index. It must be equal on all nodes and after every restart.
    chains: BTreeMap<u64, u64>,
    /// Leader of each term.
    leaders: BTreeMap<u64, u64>,
    leases: u64,
    /// Leases that were valid while a higher term had a leader. They would allow stale reads.
    overlaps: u64,
    machines: BTreeMap<u64, Machine>,
    groups: BTreeMap<u64, GroupHandle>,
    /// Successful membership changes by kind.
    changes: BTreeMap<&'static str, u64>,
    crashes: u64,
    stop: bool,
}

impl Observed {
    fn last_leader(&self) -> u64 {
        self.leaders.last_key_value().map_or(1, |(_, id)| *id)
    }
}

struct SimulatedCluster {
    plan: Plan,
    start: Instant,
    observed: Mutex<Observed>,
    disks: BTreeMap<u64, (SimDisk, SimDisk, SimKv)>,
}

fn random(from: u64, to: u64) -> u64 {
    madsim::rand::thread_rng().gen_range(from..to)
}

fn address(id: u64) -> String {
    format!("10.0.0.{id}:7400")
}

fn addresses(nodes: u64) -> BTreeMap<u64, String> {
    (1..=nodes).map(|id| (id, address(id))).collect()
}

/// Marks the recovered vote as not committed, so that openraft does not renew its promise.
fn forget_promise(log: &mut GroupLog) {
    const SLOT_VOTE: u8 = 1;
    if let Some(committed) = log.meta.get_mut(&SLOT_VOTE).and_then(|vote| vote.last_mut()) {
        *committed = 0;
    }
}

impl SimulatedCluster {
    fn observed(&self) -> MutexGuard<'_, Observed> {
        self.observed.lock().unwrap()
    }

    /// Adds an event to the digest of the run.
    fn event(&self, kind: &str, numbers: &[u64]) {
        let now = self.start.elapsed().as_nanos() as u64;
        let mut observed = self.observed();
        let words = [now].into_iter().chain(numbers.iter().copied());
        let bytes = kind.bytes().chain(words.flat_map(u64::to_be_bytes));
        observed.digest = bytes.fold(observed.digest, |h, b| {
            (h ^ u64::from(b)).wrapping_mul(0x0100_0000_01b3).rotate_left(1)
        });
        observed.events += 1;
    }

    async fn start_node(self: &Arc<Self>, id: u64) -> RaftNode {
        let cluster = self.clone();
        let machine = Machine {
            state: Arc::new(Mutex::new(State::default())),
            hook: Some(Arc::new(move |index, chain| {
                cluster.event("applied", &[id, index, chain]);
                let before = *cluster.observed().chains.entry(index).or_insert(chain);
                assert_eq!(before, chain, "node {id} differs at entry {index}");
            })),
        };
        let default = RaftConfig::default();
        let config = RaftConfig {
            node: id,
            listen: address(id),
            secret: "s".into(),
            snapshot_every: 50,
            checkpoint_ms: 300,
            guard_ms: if self.plan.has_guard() { default.guard_ms } else { 0 },
            ..default
        };
        let (wal, snapshots, state) = &self.disks[&id];
        let mut log = common::open(wal.mount());
        if !self.plan.has_guard() {
            log.1.values_mut().for_each(forget_promise);
        }
        let node = common::start_with_log(
            config,
            log,
            (snapshots.mount(), state.mount()),
            &addresses(self.plan.nodes()),
            [Machine::default(), machine.clone()],
        )
        .await;
        self.observed().machines.insert(id, machine);
        self.event("up", &[id]);
        if id == 1 && !node.is_initialized(1) {
            node.initialize(1, addresses(3)).await.unwrap();
        }
        self.observed().groups.insert(id, node.group(1).unwrap());
        node
    }

    async fn check_leases(self: Arc<Self>, group: GroupHandle) {
        loop {
            if let Ok(term) = group.check_lease().await {
                let mut observed = self.observed();
                observed.leases += 1;
                let newest = observed.leaders.last_key_value().map_or(0, |(t, _)| *t);
                observed.overlaps += u64::from(term < newest);
            }
            sleep(Duration::from_millis(random(2, 12))).await;
        }
    }

    async fn watch_leadership(self: Arc<Self>, id: u64, group: GroupHandle) {
        loop {
            let status = group.status();
            if status.is_leader {
                self.event("leads", &[id, status.term]);
                let other = *self.observed().leaders.entry(status.term).or_insert(id);
                assert_eq!(other, id, "two leaders in term {}", status.term);
            }
            group.changed().await;
        }
    }

    async fn propose(&self, id: u64, group: GroupHandle) {
        loop {
            sleep(Duration::from_millis(random(5, 30))).await;
            if !group.status().is_leader || self.observed().stop {
                continue;
            }
            let payload = {
                let mut observed = self.observed();
                observed.proposals += 1;
                format!("{id} {}", observed.proposals).into_bytes()
            };
            let notice =
                if random(0, 4) == 0 { CommitNotice::Immediate } else { CommitNotice::Deferred };
            if let Ok((index, _)) = group.propose_with(payload.clone(), notice).await {
                self.event("acked", &[id, index]);
                self.observed().acknowledged.push(payload);
            }
        }
    }

    fn leader(&self) -> Option<GroupHandle> {
        self.observed()
            .groups
            .values()
            .filter(|g| g.status().is_leader)
            .max_by_key(|g| g.status().term)
            .cloned()
    }

    /// Changes the voters if there is a leader. Runs `caught_up` for each new node once it is a
    /// learner that has caught up. The outcome may stay unknown.
    async fn set_voters(
        &self,
        kind: &'static str,
        change: impl Fn(&BTreeSet<u64>) -> BTreeSet<u64>,
        caught_up: impl AsyncFn(u64),
    ) {
        let Some(group) = self.leader() else { return };
        let before = group.status().voters.into_iter().collect();
        let after = change(&before);
        let done = madsim::time::timeout(Duration::from_secs(3), async {
            for new in after.difference(&before) {
                group.add_learner(*new, address(*new)).await?;
                caught_up(*new).await;
            }
            group.set_voters(after.clone()).await
        });
        let outcome = done.await;
        self.event(kind, &[u64::from(matches!(outcome, Ok(Ok(()))))]);
        if let Ok(Ok(())) = outcome {
            *self.observed().changes.entry(kind).or_default() += 1;
        }
    }

    /// Compares the replicas of all voters with the acknowledged proposals.
    fn verify(&self) -> Outcome {
        let leader = self.leader().expect("the group has a leader at the end");
        let voters: BTreeSet<u64> = leader.status().voters.into_iter().collect();
        let observed = self.observed();
        let machines = observed.machines.iter().filter(|(id, _)| voters.contains(id));
        let states: Vec<State> = machines.map(|(_, m)| m.state.lock().unwrap().clone()).collect();
        assert_eq!(states.len(), voters.len(), "voters {voters:?}");
        for state in &states {
            assert_eq!(
                (state.index, state.chain),
                (states[0].index, states[0].chain),
                "replicas differ"
            );
            for payload in &observed.acknowledged {
                let times = state.payloads.iter().filter(|p| *p == payload).count();
                let payload = String::from_utf8_lossy(payload);
                assert_eq!(times, 1, "acknowledged entry {payload} was applied {times} times");
            }
        }
        let (acknowledged, leases) = (observed.acknowledged.len(), observed.leases);
        assert!(acknowledged > 100, "only {acknowledged} acknowledged entries");
        assert!(leases > 100, "only {leases} leases");
        Outcome {
            digest: observed.digest,
            events: observed.events,
            overlaps: observed.overlaps,
            changes: observed.changes.clone(),
        }
    }
}

/// Runs a node from its start until it is killed.
async fn run_node(id: u64, cluster: Arc<SimulatedCluster>) {
    let node = cluster.start_node(id).await; // Must live as long as the node serves its peers.
    let group = node.group(1).unwrap();
    tokio::spawn(cluster.clone().check_leases(group.clone()));
    tokio::spawn(cluster.clone().watch_leadership(id, group.clone()));
    cluster.propose(id, group).await;
}

async fn simulate(plan: Plan) -> Outcome {
    let disks = (1..=plan.nodes())
        .map(|id| (id, (SimDisk::new(), SimDisk::new(), SimKv::default())))
        .collect();
    let (start, observed) = (Instant::now(), Mutex::default());
    let cluster = Arc::new(SimulatedCluster { plan, start, observed, disks });
    let nemesis = Nemesis::start(cluster.clone());
    for round in 0..plan.rounds() {
        sleep(Duration::from_millis(random(300, 2500))).await;
        let leader = cluster.observed().last_leader();
        match plan {
            Plan::Crashes => nemesis.crash_nodes(round, leader).await,
            Plan::RestartedVoter { .. } => nemesis.restart_voter(leader).await,
            Plan::Membership { .. } => nemesis.change_members(round).await,
        }
    }
    // Lets the cluster recover, then stops the proposals so that the replicas converge.
    sleep(Duration::from_secs(4)).await;
    cluster.observed().stop = true;
    sleep(Duration::from_secs(4)).await;
    if plan.has_guard() {
        baton_testkit::Count::SimulatedFaults.report(cluster.observed().crashes);
    }
    cluster.verify()
}

/// Runs on a thread of its own, because the simulator seeds hash maps for each thread.
fn run(seed: u64, plan: Plan) -> Outcome {
    let run = std::thread::spawn(move || {
        let mut runtime = Runtime::with_seed_and_config(seed, madsim::Config::default());
        runtime.set_time_limit(Duration::from_secs(300));
        runtime.block_on(simulate(plan))
    });
    run.join().unwrap_or_else(|_| panic!("seed {seed} failed"))
}

fn seeds() -> u64 {
    std::env::var("BATON_SEEDS").ok().and_then(|n| n.parse().ok()).unwrap_or(8)
}

#[test]
fn acknowledged_entries_survive_crashes_and_runs_are_reproducible() {
    let mut digests = BTreeSet::new();
    for seed in 1..=seeds() {
        let (first, second) = (run(seed, Plan::Crashes), run(seed, Plan::Crashes));
        assert_eq!(
            (first.digest, first.events),
            (second.digest, second.events),
            "seed {seed} is not reproducible"
        );
        assert_eq!(first.overlaps, 0, "seed {seed}: a lease overlaps with a newer leader");
        println!("seed {seed}: digest {:016x}, {} events", first.digest, first.events);
        digests.insert(first.digest);
    }
    assert_eq!(digests.len() as u64, seeds(), "two seeds caused the same run");
}

#[test]
fn acknowledged_entries_survive_membership_changes() {
    let mut changes = BTreeMap::new();
    for seed in 1..=seeds() {
        let o = run(seed, Plan::Membership { guard: true });
        assert_eq!(o.overlaps, 0, "seed {seed}: a lease overlaps with a newer leader");
        o.changes.into_iter().for_each(|(kind, n)| *changes.entry(kind).or_insert(0) += n);
    }
    println!("{changes:?}");
    assert!(
        changes.len() >= 3 && changes.values().sum::<u64>() >= 4 * seeds(),
        "too few successful changes: {changes:?}"
    );
}

#[test]
fn lease_never_overlaps_with_a_newer_leader() {
    for seed in 1..=seeds() {
        assert_eq!(run(seed, Plan::RestartedVoter { guard: true }).overlaps, 0, "seed {seed}");
    }
}

/// Shows that the tests above can detect a restarted node that breaks its promise.
#[test]
fn leases_overlap_without_the_restart_guard() {
    for plan in [Plan::RestartedVoter { guard: false }, Plan::Membership { guard: false }] {
        let found = (1..=50).find(|seed| run(*seed, plan).overlaps > 0);
        println!("without the guard: seed {found:?}");
        assert!(found.is_some(), "no overlap found: the restart guard is not tested");
    }
}
