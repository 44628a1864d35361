//! Simulated clusters with crashing disks, lost connections and membership changes. Build with
//! `RUSTFLAGS="--cfg madsim"` and a separate target directory. `BATON_SEEDS` sets the number of
//! seeds (default: 8).
#![cfg(madsim)]

mod common;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use baton_raft::{GroupHandle, RaftConfig, RaftNode};
use baton_storage::{SimDisk, SimKv};
use common::{Machine, State};
use madsim::net::NetSim;
use madsim::rand::Rng;
use madsim::runtime::{Handle, Runtime};
use madsim::task::NodeId;
use madsim::time::{Instant, sleep};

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
        let node = common::start(
            config,
            (wal.mount(), snapshots.mount(), state.mount()),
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
            if let Ok((index, _)) = group.propose(payload.clone()).await {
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

fn random_member(of: &BTreeSet<u64>) -> u64 {
    *of.iter().nth(madsim::rand::thread_rng().gen_range(0..of.len())).unwrap()
}
fn without(of: &BTreeSet<u64>, one: u64) -> BTreeSet<u64> {
    of.iter().copied().filter(|id| *id != one).collect()
}
/// The nodes of `all` that are no voters, and all voters except a random one.
fn replace_random(all: &BTreeSet<u64>, voters: &BTreeSet<u64>) -> BTreeSet<u64> {
    all.difference(voters).copied().chain(without(voters, random_member(voters))).collect()
}

/// Injects the faults of a plan.
struct Nemesis {
    cluster: Arc<SimulatedCluster>,
    sim: Handle,
    hosts: BTreeMap<u64, NodeId>,
}

impl Nemesis {
    fn start(cluster: Arc<SimulatedCluster>) -> Nemesis {
        let sim = Handle::current();
        let hosts = (1..=cluster.plan.nodes())
            .map(|id| {
                let cluster = cluster.clone();
                let host = sim
                    .create_node()
                    .name(format!("n{id}"))
                    .ip(format!("10.0.0.{id}").parse().unwrap())
                    .init(move || run_node(id, cluster.clone()))
                    .build();
                (id, host.id())
            })
            .collect();
        Nemesis { cluster, sim, hosts }
    }

    fn kill(&self, id: u64) {
        self.sim.kill(self.hosts[&id]);
        let (wal, snapshots, state) = &self.cluster.disks[&id];
        common::crash(wal);
        common::crash(snapshots);
        state.crash(madsim::rand::thread_rng().gen_range(0..=state.unsynced()));
        self.cluster.observed().machines.remove(&id);
        self.cluster.observed().groups.remove(&id);
        self.cluster.event("killed", &[id]);
    }

    fn restart(&self, id: u64) {
        self.sim.restart(self.hosts[&id]);
    }

    fn set_link(&self, a: u64, b: u64, up: bool) {
        let (net, a, b) = (NetSim::current(), self.hosts[&a], self.hosts[&b]);
        for (x, y) in [(a, b), (b, a)] {
            if up { net.unclog_link(x, y) } else { net.clog_link(x, y) }
        }
    }

    /// Disconnects a node from all others for a random time in ms.
    async fn isolate(&self, id: u64, from: u64, to: u64) {
        let others = || self.hosts.keys().copied().filter(|other| *other != id);
        others().for_each(|other| self.set_link(id, other, false));
        sleep(Duration::from_millis(random(from, to))).await;
        others().for_each(|other| self.set_link(id, other, true));
    }

    async fn crash_nodes(&self, round: u64, leader: u64) {
        let victims = match round % 4 {
            0 => vec![leader],
            1 => vec![leader % 3 + 1],
            2 => vec![1, 2, 3],
            _ => vec![random(1, 4)],
        };
        // In half of the rounds the disk fails first, during a write.
        if random(0, 2) == 0 {
            for id in &victims {
                self.cluster.disks[id].0.crash_at(random(1, 8));
                self.cluster.disks[id].1.crash_at(random(1, 8));
            }
            sleep(Duration::from_millis(random(20, 1000))).await;
        }
        victims.iter().for_each(|id| self.kill(*id));
        sleep(Duration::from_millis(random(5, 2500))).await;
        victims.iter().for_each(|id| self.restart(*id));
    }

    async fn restart_voter(&self, leader: u64) {
        let (first, second) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        self.set_link(leader, first, false);
        sleep(Duration::from_millis(random(600, 1500))).await;
        self.set_link(leader, second, false);
        self.kill(second);
        self.restart(second);
        sleep(Duration::from_millis(random(800, 3000))).await;
        self.set_link(leader, first, true);
        self.set_link(leader, second, true);
    }

    async fn change_members(&self, round: u64) {
        let cluster = &self.cluster;
        let all: BTreeSet<u64> = self.hosts.keys().copied().collect();
        match round % 4 {
            0 => cluster.set_voters("added", |_| all.clone(), async |_| {}).await,
            // May remove the leader.
            1 => {
                let change = |now: &BTreeSet<u64>| {
                    if now.len() > 3 { without(now, random_member(now)) } else { now.clone() }
                };
                cluster.set_voters("removed", change, async |_| {}).await
            }
            2 => self.replace_by_lagging_node(&all).await,
            _ => self.kill_leader_during_replacement(all).await,
        }
    }

    /// The new voter misses entries after it has caught up, and crashes once it has a vote. Then
    /// the leader is disconnected.
    async fn replace_by_lagging_node(&self, all: &BTreeSet<u64>) {
        let cluster = &self.cluster;
        let replace = |now: &BTreeSet<u64>| replace_random(all, now);
        let lag = async |new| self.isolate(new, 300, 2000).await;
        cluster.set_voters("replaced by a lagging node", replace, lag).await;
        let new = cluster.leader().and_then(|g| g.status().voters.last().copied()).unwrap_or(4);
        self.kill(new);
        self.restart(new);
        let leader = cluster.observed().last_leader();
        self.isolate(leader, 800, 3000).await;
    }

    /// The next leader may know the old voters, the new ones, or both.
    async fn kill_leader_during_replacement(&self, all: BTreeSet<u64>) {
        let cluster = self.cluster.clone();
        let change = madsim::task::spawn(async move {
            let replace =
                |now: &BTreeSet<u64>| replace_random(&all, now).into_iter().take(3).collect();
            cluster.set_voters("replaced while the leader fails", replace, async |_| {}).await;
        });
        sleep(Duration::from_millis(random(0, 600))).await;
        let leader = self.cluster.observed().last_leader();
        self.kill(leader);
        sleep(Duration::from_millis(random(5, 2500))).await;
        self.restart(leader);
        change.await.unwrap();
    }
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

/// Shows that the tests above can detect a missing restart guard.
#[test]
fn leases_overlap_without_the_restart_guard() {
    for plan in [Plan::RestartedVoter { guard: false }, Plan::Membership { guard: false }] {
        let found = (1..=50).find(|seed| run(*seed, plan).overlaps > 0);
        println!("without the guard: seed {found:?}");
        assert!(found.is_some(), "no overlap found: the restart guard is not tested");
    }
}
