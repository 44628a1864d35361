//! Outvoted replicas (`safety.md` 26), in three nodes whose checksums are made to differ.

use crate::{
    config::NodeConfig,
    locks::lock,
    messages::queries::RoutesQuery,
    raft_group::{META, RaftGroup},
    reads::stopped::StoppedNodes,
    replica::checksums::Standing,
    state::inner::Node,
};
use baton_coordinator::{
    command::{Command, KeysChange, KeysCommand, Request},
    routes::Selection,
    shard::shard_of,
    types::{encoding::FeatureLevel, ids::GroupId, keys::keys_topic, topics::MetaCommand},
};
use baton_raft::{GroupNo, NodeId, RaftConfig, RefusalStore, RefusedPeer};
use baton_storage::SimDisk;
use baton_testkit::{PATIENCE, eventually_async, reserve_address};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{Arc, Mutex},
};

const SHARDS: u16 = 2;
const SEGMENT_BYTES: u64 = 1 << 20;
/// Enough entries for the leader to purge its log, so that it sends a snapshot.
const MANY: usize = 30;

#[derive(Debug, Default)]
struct Verdicts(Mutex<BTreeSet<GroupNo>>);

impl RefusalStore for Verdicts {
    fn refused_peers(&self) -> Vec<RefusedPeer> {
        Vec::new()
    }
    fn store_refused_peers(&self, _: &[RefusedPeer]) -> io::Result<()> {
        Ok(())
    }
    fn mark_refused(&self, _: &str) -> io::Result<()> {
        Ok(())
    }
    fn was_outvoted(&self, group: GroupNo) -> bool {
        lock(&self.0).contains(&group)
    }
    fn mark_outvoted(&self, group: GroupNo) -> io::Result<()> {
        lock(&self.0).insert(group);
        Ok(())
    }
}

/// A node with its disks.
struct Host {
    node: Node,
    config: NodeConfig,
    wal: SimDisk,
    snapshots: SimDisk,
}

impl Host {
    async fn start(config: NodeConfig, wal: SimDisk, snapshots: SimDisk) -> Host {
        let node = Node::start(config.clone(), wal.clone(), snapshots.clone()).await.unwrap();
        Host { node, config, wal, snapshots }
    }

    async fn restart(&mut self) {
        self.node.shutdown().await;
        *self = Host::start(self.config.clone(), self.wal.mount(), self.snapshots.mount()).await;
    }

    /// From its next entry on, the replica differs from all others.
    fn diverge(&self, group: RaftGroup) {
        self.node.0.checksums(group).add((0, 0, b"another entry"), FeatureLevel::NEWEST, &[]);
    }

    async fn wait_for_verdict(&self, group: RaftGroup) {
        let store = &self.config.raft.refusal_store;
        eventually_async("the verdict is stored", async || store.was_outvoted(group.0)).await;
    }

    async fn add_key(&self, shard: u16, key: &str) {
        let change = KeysChange { add: [(key.into(), None)].into(), ..KeysChange::default() };
        let request = Request::new(group_in(shard), Command::Keys(KeysCommand::Change(change)));
        let add = async || self.node.request(request.clone(), PATIENCE / 3).await;
        eventually_async("the key is added", add).await;
    }

    async fn declare(&self, topic: &str) {
        let declare = MetaCommand::DeclareTopic {
            name: topic.into(),
            partitions: 1,
            id_if_new: Node::random_id(),
        };
        let change = async || self.node.change_metadata(declare.clone()).await;
        eventually_async("the topic is declared", change).await;
    }

    async fn wait_for_routes(&self, shard: u16, count: usize) {
        let query = RoutesQuery {
            group: group_in(shard),
            selection: Selection::Topic(keys_topic().clone()),
            since: None,
            wait_ms: 0,
            only_if_small: false,
        };
        eventually_async("the node serves all routes", async || {
            let found = self.node.routes(query.clone()).await.ok().flatten();
            found.is_some_and(|found| found.routes.len() == count)
        })
        .await;
    }
}

fn group_in(shard: u16) -> GroupId {
    let mut names = (0..).map(|n| GroupId::from(format!("g{n}").as_str()));
    names.find(|name| shard_of(name, SHARDS) == shard).unwrap()
}

async fn start_cluster() -> [Host; 3] {
    let peers: BTreeMap<NodeId, String> = (1..=3).map(|id| (id, reserve_address())).collect();
    let start = |node: NodeId| {
        let raft = RaftConfig {
            listen: peers[&node].clone(),
            secret: "secret".into(),
            refusal_store: Arc::new(Verdicts::default()),
            snapshot_every: 10,
            ..RaftConfig::default().with_timers_scaled(3)
        };
        let config = NodeConfig {
            node,
            http_advertise: format!("http-{node}"),
            peers: peers.clone(),
            shards: SHARDS,
            directory: Node::random_id(),
            segment_bytes: SEGMENT_BYTES,
            raft,
            ..NodeConfig::default()
        };
        Host::start(config, SimDisk::new(), SimDisk::new())
    };
    let hosts: [Host; 3] = tokio::join!(start(1), start(2), start(3)).into();
    for host in &hosts {
        host.node.feature_level_above(FeatureLevel::NEWEST.0 - 1).await;
    }
    for shard in 0..SHARDS {
        hosts[2].add_key(shard, "first").await;
        for host in &hosts {
            host.wait_for_routes(shard, 1).await;
        }
    }
    hosts
}

async fn stop(hosts: &[Host]) {
    for host in hosts {
        host.node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outvoted_replicas_stay_out_of_use_and_the_cluster_continues() {
    let mut hosts = start_cluster().await;
    // Node 1 is outvoted in shard 0, and node 2 in shard 1.
    for shard in 0..SHARDS {
        let (host, group) = (&hosts[usize::from(shard)], RaftGroup::of(shard));
        host.diverge(group);
        hosts[2].add_key(shard, "second").await;
        host.wait_for_verdict(group).await;
    }
    for (round, restarts) in [(1, false), (2, true)] {
        for shard in 0..SHARDS {
            let (at, group) = (usize::from(shard), RaftGroup::of(shard));
            if restarts {
                hosts[at].restart().await;
                assert_eq!(hosts[at].node.cluster().nodes[at].divergence, Some(group.to_string()));
            }
            let (host, sound) = (&hosts[at], &hosts[2].node.0);
            for n in 0..MANY {
                host.add_key(shard, &format!("key-{round}-{n}")).await;
            }
            host.wait_for_routes(shard, 2 + round * MANY).await;
            let is_reported =
                async || sound.peer(host.config.node).standing(group) == Standing::Outvoted;
            eventually_async("the sound node knows the verdict", is_reported).await;
            let is_unready = async || host.node.ready().is_err_and(|why| why.contains("diverged"));
            eventually_async("the node is not ready", is_unready).await;
        }
    }
    eventually_async("the sound node is ready", async || hosts[2].node.ready()).await;
    stop(&hosts).await;

    for (shard, host) in (0..SHARDS).zip(&hosts) {
        let (mut stopped, id) =
            (StoppedNodes::default(), (host.config.node, host.config.directory));
        stopped.add(id, SEGMENT_BYTES, &host.wal.mount(), &host.snapshots.mount()).unwrap();
        let state = stopped.take_shard(shard).unwrap();
        let keys = state.groups[&group_in(shard)].keys.as_ref().unwrap();
        assert!(keys.count() <= 2, "a backup reads shard {shard} as it was at the verdict");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_outvoted_metadata_serves_none_and_still_follows_the_shards() {
    let mut hosts = start_cluster().await;
    hosts[0].diverge(META);
    hosts[2].declare("before").await;
    hosts[0].wait_for_verdict(META).await;
    hosts[0].restart().await;
    hosts[2].declare("after").await;

    hosts[2].add_key(0, "second").await;
    let node = &hosts[0].node;
    let has_key = async || node.read_group(&group_in(0), |g| g.keys_count()) == Some(2);
    eventually_async("the node's own replica has the key", has_key).await;
    assert!(node.ready().unwrap_err().contains("topics and settings has diverged"));
    assert!(node.served_metadata().is_err());
    assert!(node.fresh_metadata().await.unwrap_err().to_string().contains("diverged"));
    assert!(!node.metadata().topics.contains_key(&"after".into()));
    stop(&hosts).await;
}
