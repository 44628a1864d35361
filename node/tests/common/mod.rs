//! Test clusters of nodes in one process, connected over loopback, and members of their groups.
#![allow(dead_code)]

use baton_coordinator::{
    command::*,
    shard::{Timer, shard_of},
    types::config::Setting,
    types::ids::*,
    types::topics::MetaCommand,
};
use baton_node::{MetaRequestError, Node, NodeConfig, RequestError, StartError};
use baton_raft::RaftConfig;
use baton_storage::SimDisk;
use baton_testkit::{PATIENCE, eventually_async, reserve_address};
use prometheus_client::{encoding::prometheus_text, registry::Registry};
use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    time::Duration,
};
use tokio::runtime::Handle;

/// The usual deadline of a request.
pub const WAIT: Duration = Duration::from_secs(3);

pub struct Disks {
    pub wal: SimDisk,
    pub snapshots: SimDisk,
    pub directory: u128,
}

impl Disks {
    pub fn new() -> Disks {
        Disks { wal: SimDisk::new(), snapshots: SimDisk::new(), directory: Node::random_id() }
    }
}

pub struct NodeHarness {
    /// See [`NodeConfig::place_shards`].
    pub place_shards: bool,
    /// How much longer the Raft timers are than in production. A test of timing sets this to 1.
    pub timer_scale: u64,
    /// Changes the configuration of each node.
    pub configure: Box<dyn Fn(&mut NodeConfig) + Send + Sync>,
    pub peers: BTreeMap<u64, String>,
    pub disks: BTreeMap<u64, Disks>,
    pub nodes: BTreeMap<u64, Node>,
}

impl NodeHarness {
    /// The disks and addresses of `n` nodes that are not running yet.
    pub fn stopped(n: u64) -> NodeHarness {
        NodeHarness {
            place_shards: true,
            timer_scale: 3,
            configure: Box::new(|_| {}),
            peers: reserve_peers(n),
            disks: (1..=n).map(|id| (id, Disks::new())).collect(),
            nodes: BTreeMap::new(),
        }
    }

    pub async fn start(n: usize) -> NodeHarness {
        NodeHarness::start_on(&vec![Handle::current(); n]).await
    }

    /// Starts one node on each runtime.
    pub async fn start_on(runtimes: &[Handle]) -> NodeHarness {
        NodeHarness::stopped(runtimes.len() as u64).start_stopped(runtimes).await
    }

    /// Starts the first nodes, one on each runtime.
    pub async fn start_stopped(mut self, runtimes: &[Handle]) -> NodeHarness {
        // All at the same time, because each node waits for the others.
        let starts: Vec<_> = (1..)
            .zip(runtimes)
            .map(|(id, runtime)| (id, runtime.spawn(self.start_node(id))))
            .collect();
        for (id, start) in starts {
            self.nodes.insert(id, start.await.unwrap().unwrap());
        }
        self.wait_until_ready().await;
        self
    }

    pub fn config(&self, id: u64) -> NodeConfig {
        let mut config = NodeConfig {
            node: id,
            http_advertise: format!("http-{id}"),
            peers: self.peers.clone(),
            place_shards: self.place_shards,
            shards: 4,
            directory: self.disks[&id].directory,
            segment_bytes: 1 << 20,
            raft: RaftConfig {
                listen: self.peers[&id].clone(),
                secret: "secret".into(),
                ..RaftConfig::default().with_timers_scaled(self.timer_scale)
            },
            ..NodeConfig::default()
        };
        (self.configure)(&mut config);
        config
    }

    /// Starts a node on its disks. The node is not part of `nodes` yet.
    pub fn start_node(
        &self,
        id: u64,
    ) -> impl Future<Output = Result<Node, StartError>> + Send + use<> {
        let disks = &self.disks[&id];
        Node::start(self.config(id), disks.wal.clone(), disks.snapshots.clone())
    }

    pub async fn wait_until_ready(&self) {
        for node in self.nodes.values() {
            eventually_async("every node is ready", async || node.ready()).await;
        }
    }

    /// Waits until each shard has three voters, and no other node has its data.
    pub async fn wait_until_on_three_nodes(&self) {
        eventually_async("each shard is on three nodes", async || {
            for shard in 0..4 {
                let found = self.nodes.iter().map(|(id, node)| (id, node.data_and_vote(shard)));
                let found: Vec<_> = found.filter(|(_, found)| *found != (false, false)).collect();
                if found.len() != 3 || found.iter().any(|(_, found)| *found != (true, true)) {
                    return Err(format!("shard {shard}: {found:?}"));
                }
            }
            Ok(())
        })
        .await
    }

    pub async fn stop(&mut self, id: u64) {
        self.nodes.remove(&id).unwrap().shutdown().await;
    }

    pub async fn stop_all(&self) {
        for node in self.nodes.values() {
            node.shutdown().await;
        }
    }

    pub async fn restart(&mut self, id: u64) -> Result<(), StartError> {
        let disks = self.disks.get_mut(&id).unwrap();
        (disks.wal, disks.snapshots) = (disks.wal.mount(), disks.snapshots.mount());
        let node = self.start_node(id).await?;
        self.nodes.insert(id, node);
        Ok(())
    }

    /// The running node at position `i`, modulo their number.
    pub fn any(&self, i: usize) -> &Node {
        self.nodes.values().nth(i % self.nodes.len()).unwrap()
    }

    /// Waits until the group has a leader that is running.
    pub async fn leader_of(&self, group: &str) -> u64 {
        let shard = usize::from(shard_of(&group.into(), 4));
        eventually_async("the group has a leader", async || {
            let leader = self.any(0).cluster().shards[shard].leader;
            leader.filter(|l| self.nodes.contains_key(l)).ok_or("no leader")
        })
        .await
    }
}

/// Reserves the addresses of nodes 1 to `n`.
pub fn reserve_peers(n: u64) -> BTreeMap<u64, String> {
    (1..=n).map(|id| (id, reserve_address())).collect()
}

pub fn request(group: &str, command: Command) -> Request {
    Request::new(group.into(), command)
}

/// Sends one request to the group "g".
pub async fn ask(node: &Node, command: Command) -> Result<Response, RequestError> {
    node.request(request("g", command), WAIT).await
}

/// Sends a request until the group is available. Panics if the group refuses it.
pub async fn ask_until_available(node: &Node, group: &str, command: Command) -> Response {
    // A request that needs more time than each attempt has would never succeed.
    let deadline = PATIENCE / 3;
    // The future is `Send` only if the closure borrows nothing.
    let (node, request) = (node.clone(), request(group, command));
    eventually_async(group, async move || match node.request(request.clone(), deadline).await {
        Err(RequestError::Group(e)) => panic!("{}: {e}", request.group),
        result => result,
    })
    .await
}

/// The number of long polls that wait in the shard of the group "g".
pub fn count_long_polls(node: &Node) -> usize {
    let timers = node.inspect(shard_of(&"g".into(), 4), |shard| shard.due_timers(u64::MAX));
    timers.unwrap().1.iter().filter(|(.., t)| matches!(t, Timer::EndLongPoll { .. })).count()
}

/// Declares the topic "orders".
pub async fn declare(node: &Node, partitions: i32) {
    let declare = MetaCommand::DeclareTopic {
        name: "orders".into(),
        partitions,
        id_if_new: Node::random_id(),
    };
    let revision = eventually_async("the topic is declared", async || {
        match node.change_metadata(declare.clone()).await {
            Err(MetaRequestError::Meta(e)) => panic!("{e}"),
            result => result,
        }
    })
    .await;
    assert!(node.metadata().revision >= revision);
}

/// Keeps the members of a group from expiring while a slow test sends no heartbeats.
pub async fn extend_sessions(node: &Node, group: &str) {
    let settings = [(Setting::SessionTimeout, Some(300_000))].into();
    let change = MetaCommand::SetGroupConfig { group: group.into(), settings };
    eventually_async("the timeout is set", async || node.change_metadata(change.clone()).await)
        .await;
}

/// The metrics of a node in the format of Prometheus.
pub fn scrape(node: &Node) -> String {
    let (mut registry, mut text) = (Registry::default(), String::new());
    node.register_metrics(&mut registry);
    prometheus_text::encode(&mut text, &registry).unwrap();
    text
}

/// The value of a metric, summed over its labels. With a label, only the samples that have it.
pub fn metric(node: &Node, name: &str, label: &str) -> f64 {
    let text = scrape(node);
    let samples = text.lines().filter_map(|line| {
        let (series, value) = line.rsplit_once(' ')?;
        let (found, labels) = series.split_once('{').unwrap_or((series, ""));
        let is_wanted = label.is_empty() || labels.contains(&format!("=\"{label}\""));
        (found == name && is_wanted).then(|| value.parse::<f64>().unwrap())
    });
    samples.reduce(|a, b| a + b).unwrap_or_else(|| panic!("there is no metric {name} {label}"))
}

/// A member of a group that consumes "orders".
#[derive(Clone)]
pub struct Member {
    pub id: String,
    pub incarnation: Incarnation,
    pub epoch: Epoch,
    pub revision: AssignmentRevision,
    pub owned: BTreeMap<Partition, FencingToken>,
}

impl Member {
    pub fn new(id: &str) -> Member {
        Member {
            id: id.into(),
            incarnation: Incarnation(Node::random_id()),
            epoch: 0,
            revision: AssignmentRevision(0),
            owned: BTreeMap::new(),
        }
    }

    /// The next heartbeat. The first one joins the group.
    pub fn next_heartbeat(&self) -> Heartbeat {
        let joins = self.epoch == 0;
        Heartbeat {
            member: self.id.as_str().into(),
            incarnation: self.incarnation,
            epoch: self.epoch,
            assignment_revision: self.revision,
            subscribed_topics: joins.then(|| BTreeSet::from(["orders".into()])),
            rebalance_timeout_ms: joins.then_some(60_000),
            owned: Some(self.owned.keys().cloned().collect()),
            ..Heartbeat::default()
        }
    }

    pub fn receive(&mut self, response: Response) {
        let Response::Heartbeat(view) = response else {
            panic!("unexpected response to a heartbeat: {response:?}")
        };
        self.epoch = view.member_epoch;
        self.revision = view.assignment_revision;
        if let Some(assignment) = view.assignment {
            self.owned = assignment;
        }
    }

    /// Sends one heartbeat to the group "g".
    pub async fn heartbeat(&mut self, node: &Node) -> Result<(), RequestError> {
        self.receive(ask(node, Command::Heartbeat(self.next_heartbeat())).await?);
        Ok(())
    }

    /// Commits `offset` for `partitions`.
    pub fn commit(
        &self,
        commit_seq: u64,
        partitions: impl IntoIterator<Item = (Partition, FencingToken)>,
        offset: i64,
        metadata: &str,
    ) -> Command {
        let offsets = partitions.into_iter().map(|(partition, token)| CommitOffset {
            partition,
            token,
            offset,
            metadata: metadata.into(),
            leader_epoch: None,
        });
        let (member, incarnation) = (self.id.as_str().into(), self.incarnation);
        Command::Commit(Commit {
            member: Some(CommitMember { member, incarnation, commit_seq }),
            offsets: offsets.collect(),
        })
    }
}

/// An administrator's commit of `offset` for the first `partitions` partitions of "orders".
pub fn admin_commit(partitions: i32, offset: i64, metadata: &str) -> Command {
    let offsets = (0..partitions).map(|p| CommitOffset {
        partition: Partition::new("orders", p),
        token: FencingToken(0),
        offset,
        metadata: metadata.into(),
        leader_epoch: None,
    });
    Command::Commit(Commit { member: None, offsets: offsets.collect() })
}

pub fn fetch_offsets() -> Command {
    Command::FetchOffsets { topic: None, partition: None }
}

/// Sends heartbeats through changing nodes until the members share the 6 partitions evenly. Fails if
/// two members own the same partition.
pub async fn rebalance(w: &NodeHarness, members: &mut [Member]) {
    let mut i = 0;
    eventually_async("an even assignment", async || {
        for (k, m) in members.iter_mut().enumerate() {
            match m.heartbeat(w.any(i + k)).await {
                Ok(()) | Err(RequestError::Unavailable { .. }) => {}
                Err(e) => panic!("{}: {e}", m.id),
            }
        }
        let owned: Vec<&Partition> = members.iter().flat_map(|m| m.owned.keys()).collect();
        let distinct: BTreeSet<&&Partition> = owned.iter().collect();
        assert_eq!(owned.len(), distinct.len(), "two owners of one partition: {owned:?}");
        let even = members.iter().all(|m| m.owned.len() == 6 / members.len());
        i += 1;
        if owned.len() == 6 && even { Ok(()) } else { Err(format!("{owned:?}")) }
    })
    .await
}
