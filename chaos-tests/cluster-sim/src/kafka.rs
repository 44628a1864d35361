//! Kafka members whose offsets are stored in an upstream cluster: no commit of a former owner takes
//! effect after the next owner has read the offset (`safety.md`, rule 31). Commits that
//! wait are merged, and none is acknowledged before the upstream has stored it.
//!
//! At first one client uses the address of the upstream, which then coordinates the group. Baton takes
//! it over when this client has gone (rule 32).
//!
//! The heartbeats of one member are held. No leader answers one after its successor was elected
//! (rule 36).
//!
//! Three nodes lose leaderships, their connections and their processes, while members pause for
//! longer than their sessions. The upstream carries out some commits long after they were sent.

mod consumers;
mod member;
mod upstream;

use super::disks::Disks;
use baton_coordinator::{
    command::kafka_errors::NOT_COORDINATOR,
    types::{config::Limits, topics::MetaCommand},
};
use baton_kafka::{
    codec::{Message, Request, RequestHeader, api, messages::ConsumerGroupHeartbeatResponse},
    groups::{GroupRequest, GroupService, Heartbeats, NodeGroups},
    upstream::UpstreamConfig,
};
use baton_node::{Node, NodeConfig};
use baton_raft::{RaftConfig, faults};
use baton_storage::Crash;
use madsim::{
    net::NetSim,
    rand::{Rng, thread_rng},
    runtime::{Handle, Runtime},
    task::NodeId,
    time::{Instant, sleep},
};
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::Ordering::Relaxed},
    time::Duration,
};
use upstream::Upstream;

const TOPIC: &str = "orders";
const TOPIC_ID: u128 = 7;
const GROUP: &str = "billing";
const PARTITIONS: i32 = 4;
const MEMBERS: usize = 3;
const NODES: std::ops::RangeInclusive<u64> = 1..=3;
const FAULTS: Duration = Duration::from_secs(180);
/// Longer than the session of a member and the session of a lock.
const RECOVERY: Duration = Duration::from_secs(120);

/// A lease check fails in less time.
const HELD_MIN: Duration = Duration::from_secs(1);
const OUTDATED_HEARTBEAT: &str = "outdated heartbeat";

/// What happened in one run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KafkaRun {
    /// The broken rule, if any.
    pub violation: Option<String>,
    /// Commits that the upstream has carried out.
    pub commits: u64,
    /// Commits that it has refused because of a later lock.
    pub refused: u64,
    /// Requests with the commits of several members that it has carried out.
    pub merged: u64,
    pub crashes: u64,
    /// Heartbeats that were held when their leader lost its lease.
    pub outdated_heartbeats: u64,
}

struct KafkaCluster {
    upstream: Upstream,
    hosts: BTreeMap<u64, NodeId>,
    disks: BTreeMap<u64, Disks>,
    nodes: Mutex<BTreeMap<u64, (Node, Arc<NodeGroups>)>>,
    /// When each partition was last committed.
    progress: Mutex<BTreeMap<i32, Instant>>,
    faults_end: Instant,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs a seed with a seeded bug (0 for none).
pub fn run_kafka_seed(seed: u64, bug: u8) -> KafkaRun {
    let run = std::thread::spawn(move || {
        baton_seeded_bugs::set(bug);
        faults::reset();
        let mut runtime = Runtime::with_seed_and_config(seed, madsim::Config::default());
        runtime.set_time_limit(Duration::from_secs(600));
        runtime.block_on(run())
    });
    run.join().unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        KafkaRun { violation: Some(text.unwrap_or("panic".into())), ..Default::default() }
    })
}

async fn run() -> KafkaRun {
    let sim = Handle::current();
    let upstream = Upstream::default();
    let direct_for = Duration::from_secs(thread_rng().gen_range(0..90));
    upstream.group().consumers.start(direct_for);
    let broker = sim.create_node().name("upstream").ip([10, 0, 3, 1].into()).build();
    broker.spawn(upstream.clone().run());
    let cluster = Arc::new_cyclic(|cluster: &std::sync::Weak<KafkaCluster>| {
        let host = |id: u64| {
            let cluster = cluster.clone();
            let node = sim.create_node().name(format!("n{id}")).ip([10, 0, 0, id as u8].into());
            let start = move || {
                let cluster = cluster.clone();
                async move {
                    if let Some(cluster) = cluster.upgrade() {
                        cluster.run_node(id).await;
                    }
                }
            };
            (id, node.init(start).build().id())
        };
        KafkaCluster {
            upstream,
            hosts: NODES.map(host).collect(),
            disks: NODES.map(|id| (id, Disks::default())).collect(),
            nodes: Mutex::default(),
            progress: Mutex::default(),
            faults_end: Instant::now() + FAULTS,
        }
    });
    cluster.add_topic().await;
    let clients = sim.create_node().name("clients").ip([10, 0, 4, 1].into()).build();
    for number in 0..MEMBERS {
        clients.spawn(member::Member::new(cluster.clone(), number).run());
    }
    let crashes = cluster.inject_faults().await;
    cluster.upstream.is_healthy.store(true, Relaxed);
    sleep(RECOVERY).await;
    let mut group = cluster.upstream.group();
    let violation = group.violation.take().or_else(|| cluster.stuck_partition());
    let is_locked = group.is_locked();
    let violation =
        violation.or_else(|| (!is_locked).then(|| "Baton has not taken the group over".to_owned()));
    let outdated_heartbeats = faults::counted(OUTDATED_HEARTBEAT);
    KafkaRun {
        violation,
        commits: group.commits,
        refused: group.refused,
        merged: group.merged,
        crashes,
        outdated_heartbeats,
    }
}

impl KafkaCluster {
    async fn run_node(&self, id: u64) {
        // The simulator releases the addresses of the previous process first.
        sleep(Duration::from_millis(5)).await;
        let peer = |id: u64| format!("10.0.0.{id}:7700");
        let disks = &self.disks[&id];
        let config = NodeConfig {
            node: id,
            http_advertise: format!("10.0.0.{id}:7600"),
            peers: NODES.map(|n| (n, peer(n))).collect(),
            shards: 1,
            limits: Limits { external_offsets: true, ..crate::plan::limits_of(id) },
            raft: RaftConfig { listen: peer(id), secret: "secret".into(), ..RaftConfig::default() },
            directory: u128::from(id),
            segment_bytes: 1 << 16,
            ..NodeConfig::default()
        };
        let (wal, snapshots, state) =
            (disks.wal.mount(), disks.snapshots.mount(), disks.state.mount());
        let node = Node::start_with_state(config, wal, snapshots, &state).await;
        let node = node.unwrap_or_else(|e| panic!("node {id} does not start: {e}"));
        let (host, port) = upstream::ADDRESS;
        let bootstrap = vec![format!("{host}:{port}")];
        let upstream = UpstreamConfig { bootstrap, ..Default::default() };
        let groups = NodeGroups::new(node.clone(), 1, upstream);
        lock(&self.nodes).insert(id, (node.clone(), Arc::new(groups)));
        let failure = tokio::select! { biased;
            failure = node.wait_for_failure() => failure,
            () = crate::harness::wait_for_mismatch(&node) => "its checksums differ".into(),
        };
        panic!("node {id} fails: {failure}");
    }

    async fn add_topic(&self) {
        loop {
            sleep(Duration::from_millis(100)).await;
            let nodes: Vec<(u64, Node)> =
                lock(&self.nodes).iter().map(|(id, (node, _))| (*id, node.clone())).collect();
            for (id, node) in nodes {
                let name = TOPIC.into();
                let follow = MetaCommand::FollowTopic {
                    name,
                    partitions: PARTITIONS,
                    id: TOPIC_ID,
                    others: Vec::new(),
                };
                let Some(host) = Handle::current().get_node(self.hosts[&id]) else { continue };
                let added = host.spawn(async move { node.change_metadata(follow).await });
                if matches!(added.await, Ok(Ok(_))) {
                    return;
                }
            }
        }
    }

    /// Sends a request to the node that leads the group.
    async fn call<R>(
        self: &Arc<Self>,
        heartbeats: Arc<Heartbeats>,
        version: i16,
        request: R,
    ) -> Option<R::Response>
    where
        R: Request + Send + Sync + 'static,
        R::Response: Send + 'static,
    {
        let leader = self.leader()?;
        let groups = lock(&self.nodes).get(&leader)?.1.clone();
        let cluster = self.clone();
        let answer = async move {
            let client_id = Some("member".into());
            let header = RequestHeader { key: R::KEY, version, correlation_id: 1, client_id };
            let mut body = Vec::new();
            request.encode(version, &mut body);
            let client_host = IpAddr::V4(Ipv4Addr::LOCALHOST);
            let request = GroupRequest {
                header,
                body,
                client_host,
                principal: None,
                broker: None,
                upstream_groups: Vec::new(),
                denied: Default::default(),
                heartbeats,
            };
            let (began, is_ours) = (Instant::now(), cluster.upstream.group().is_locked());
            let response = groups.respond(request).await.ok()?;
            if R::KEY == api::CONSUMER_GROUP_HEARTBEAT && is_ours {
                let code =
                    ConsumerGroupHeartbeatResponse::decode(&response, version).ok()?.error_code;
                cluster.check_heartbeat(leader, code, began.elapsed());
            }
            R::Response::decode(&response, version).ok()
        };
        // A task, because the node goes on if the client has no time left.
        Handle::current().get_node(self.hosts[&leader])?.spawn(answer).await.ok().flatten()
    }

    /// Checks the response to a heartbeat when it leaves the node.
    fn check_heartbeat(&self, node: u64, code: i16, held_for: Duration) {
        let leaders = self.leaders();
        let Some(term) = leaders.get(&node) else { return };
        if code == 0 && leaders.values().any(|other| other > term) {
            let text = format!("node {node} accepts a heartbeat, the leaders are {leaders:?}");
            self.upstream.group().violation.get_or_insert(text);
        }
        if code == NOT_COORDINATOR.code && (HELD_MIN..member::HELD_MAX).contains(&held_for) {
            faults::count(OUTDATED_HEARTBEAT);
        }
    }

    /// The nodes that state that they lead the group, with their terms.
    fn leaders(&self) -> BTreeMap<u64, u64> {
        let nodes = lock(&self.nodes);
        let terms = nodes.iter().filter_map(|(id, (node, _))| {
            let (leader, term, _) = node.shard_leadership(0)?;
            (leader == Some(*id)).then_some((*id, term))
        });
        terms.collect()
    }
    fn leader(&self) -> Option<u64> {
        let leaders: Vec<u64> = self.leaders().into_keys().collect();
        (!leaders.is_empty()).then(|| leaders[thread_rng().gen_range(0..leaders.len())])
    }

    fn has_faults(&self) -> bool {
        Instant::now() < self.faults_end
    }
    fn has_ended(&self) -> bool {
        Instant::now() > self.faults_end + RECOVERY
    }
    fn record_progress(&self, partitions: impl Iterator<Item = i32>) {
        lock(&self.progress).extend(partitions.map(|p| (p, Instant::now())));
    }
    fn stuck_partition(&self) -> Option<String> {
        let progress = lock(&self.progress);
        let is_stuck = |p: &i32| progress.get(p).is_none_or(|at| at.elapsed() > RECOVERY / 2);
        let partition = (0..PARTITIONS).find(is_stuck)?;
        Some(format!("no member commits to partition {partition} after the faults"))
    }

    /// Returns the number of crashes.
    async fn inject_faults(&self) -> u64 {
        let mut crashes = 0;
        while self.has_faults() {
            sleep(Duration::from_millis(thread_rng().gen_range(500..8_000))).await;
            let Some(leader) = self.leader() else { continue };
            let length = Duration::from_millis(thread_rng().gen_range(100..8_000));
            match thread_rng().gen_range(0..3) {
                0 => {
                    self.crash(leader, length).await;
                    crashes += 1;
                }
                // The old leader still reaches the upstream.
                1 => self.disconnect_from_peers(leader, length).await,
                _ => self.disconnect_from_upstream(leader, length).await,
            }
        }
        crashes
    }

    async fn crash(&self, id: u64, length: Duration) {
        lock(&self.nodes).remove(&id);
        Handle::current().kill(self.hosts[&id]);
        self.disks[&id].crash(Crash::KillProcess);
        sleep(length).await;
        Handle::current().restart(self.hosts[&id]);
    }
    async fn disconnect_from_peers(&self, id: u64, length: Duration) {
        let others: Vec<NodeId> =
            self.hosts.iter().filter(|(other, _)| **other != id).map(|(_, host)| *host).collect();
        let net = NetSim::current();
        for other in &others {
            net.clog_link(self.hosts[&id], *other);
            net.clog_link(*other, self.hosts[&id]);
        }
        sleep(length).await;
        for other in &others {
            net.unclog_link(self.hosts[&id], *other);
            net.unclog_link(*other, self.hosts[&id]);
        }
    }
    async fn disconnect_from_upstream(&self, id: u64, length: Duration) {
        let net = NetSim::current();
        let Some(upstream) = Handle::current().get_node("upstream") else { return };
        net.clog_link(self.hosts[&id], upstream.id());
        sleep(length).await;
        net.unclog_link(self.hosts[&id], upstream.id());
    }
}
