//! The status of this node, its groups and the cluster.

use crate::{
    errors::RequestError,
    forward::{NodeDetails, NodeStatus, Phase},
    inner::{Inner, META, PeerStatus},
    profile::NodeProfile,
    shard_reads::{ShardAnswer, ShardQuery},
    state_machine::{SharedShard, lock},
    upgrade,
};
use baton_coordinator::{
    command::GroupState,
    decide::{GroupProblem, OverviewTimes, Silence, group_overview},
    shard::shard_of,
    types::{
        encoding::{FeatureLevel, since_v0_3},
        ids::{GroupId, Millis, TopicName},
        state::Group,
        state::GroupKind,
        streams::STREAMS_PROTOCOL_TYPE,
    },
};
use baton_raft::NodeId;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
};

/// Maximum number of silent groups in a status.
const REPORTED_GROUPS_MAX: usize = 1_000;
/// A peer counts as alive for this long after it has last answered this node.
pub const ALIVE_MS: Millis = 3_000;
/// A peer that has answered within this time answers now.
const ANSWERS_MS: Millis = 1_000;

/// One group in a list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupInfo {
    pub group: GroupId,
    /// The group uses the classic protocol.
    pub classic: bool,
    /// `streams` for the group of a Kafka Streams application, or what the members of a classic group
    /// say, for example `consumer` or `connect`.
    pub protocol_type: Option<String>,
    pub state: GroupState,
    pub members: usize,
    pub revision: u64,
    /// From 0.
    pub shard: u16,
    /// This node leads the shard and serves requests. Not part of an answer to another node.
    #[serde(skip)]
    pub led: bool,
    /// The group has members that use one of Kafka's protocols.
    pub has_kafka_members: bool,
    /// The group includes at least the log entries of its shard up to this index.
    pub as_of_index: u64,
    /// Partitions of the subscribed topics. None: the subscriptions have an unknown format.
    pub partitions: Option<u64>,
    /// How many of them no member has.
    pub unowned: Option<u64>,
    /// Why the group needs attention, and for how many ms, if that is known.
    pub problem: Option<(String, Option<Millis>)>,
    /// The problem is that the group's shard has no quorum.
    #[serde(default, with = "since_v0_3", skip_serializing_if = "std::ops::Not::not")]
    pub lacks_quorum: bool,
}

/// What keeps groups from working outside Baton, for example at the upstream Kafka cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClusterProblem {
    /// None: it concerns several groups.
    pub group: Option<GroupId>,
    /// What happened and what to do.
    pub text: String,
    /// Subscribed topics that the text explains: they exist, but the group gets nothing of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<TopicName>,
}

/// The cluster as one node sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterStatus {
    /// 0 until the cluster has been formed.
    pub cluster_id: u128,
    /// The same on every node, see [`NodeProfile::cluster_name`].
    pub name: Option<String>,
    /// The node that reports this status.
    pub node: u64,
    /// The id for the next new node. Ids of removed nodes are never used again.
    pub next_node: u64,
    pub meta_revision: u64,
    /// See [`NodeConfig`](crate::NodeConfig::new_node_options).
    pub new_node_options: Vec<String>,
    pub feature_level: FeatureLevel,
    /// The next feature level, and the Unix time in ms at which it begins. None unless every node
    /// supports one.
    pub next_feature_level: Option<(FeatureLevel, u64)>,
    /// How many more nodes can fail while every shard keeps a quorum. None: some shard has none.
    pub spare_nodes: Option<u64>,
    pub nodes: Vec<ClusterNode>,
    /// The meta group. Its `shard` has no meaning.
    pub meta: ShardStatus,
    /// Ordered by shard.
    pub shards: Vec<ShardStatus>,
    /// What the live nodes have reported with [`Node::set_problems`](crate::Node::set_problems).
    pub problems: Vec<ClusterProblem>,
}

/// One node of the cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterNode {
    pub id: u64,
    /// Its HTTP address. None until the node has reported it.
    pub http: Option<String>,
    /// Its address for peers.
    pub peer: String,
    /// False while the node joins the cluster.
    pub voter: bool,
    /// The node has answered the reporting one within the last 3 s.
    pub alive: bool,
    pub draining: bool,
    /// None until the node has reported it.
    pub version: Option<String>,
    /// Why the node makes no progress.
    pub stall: Option<String>,
    /// How far its wall clock is ahead of that of the cluster, in ms. None if that is unknown.
    pub clock_offset_ms: Option<i64>,
    pub profile: NodeProfile,
}

/// The Raft group of a shard as one node sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct ShardStatus {
    /// From 0.
    pub shard: u16,
    /// A quorum of the voters answers the leader now. Without it, nothing can be decided.
    pub quorum: bool,
    /// None without a quorum.
    pub leader: Option<u64>,
    pub term: u64,
    /// The last log index that is applied on this node, or on the leader if this node does not have
    /// the data of the shard.
    pub applied: u64,
    /// The last log index on the same node.
    pub last_log: u64,
    pub voters: Vec<u64>,
    /// This node leads the shard and serves requests.
    pub serving: bool,
    /// Why this node has stopped applying entries.
    pub stopped: Option<String>,
}

impl Inner {
    pub fn phase(&self) -> Phase {
        match self.raft.get() {
            Some(raft) if raft.is_initialized(META) => Phase::Member,
            _ if self.formed.load(Ordering::Acquire) => Phase::Forming,
            _ => Phase::Asking,
        }
    }

    /// The status that this node sends to its peers.
    pub fn own_status(&self) -> NodeStatus {
        let mut status = self.brief_status();
        if status.details.stall.is_none() {
            status.details.silent_groups = self.own_silent_groups();
        }
        status
    }

    /// The status without what needs the lock of a shard.
    pub fn brief_status(&self) -> NodeStatus {
        NodeStatus {
            http: self.config.http_advertise.clone(),
            phase: self.phase(),
            draining: self.refuses_leaderships(),
            shards: self.config.shards,
            peers: self.voters(),
            newest_level: upgrade::newest_level(),
            hosted_shards: self.hosted_shards(),
            details: NodeDetails {
                peer_address: self.config.peers.get(&self.config.node).cloned().unwrap_or_default(),
                disk_full: self.is_disk_full(),
                silent_groups: BTreeMap::new(),
                newest_level_since_ms: upgrade::newest_level_since_ms(self),
                version: Some(upgrade::version()),
                problems: lock(&self.problems).clone(),
                stall: self.stall(),
                wall_us: Some(self.config.clock.own().wall_us),
                free_bytes: Some(self.budget.own_free()),
                profile: self.profile_of(self.config.node),
            },
        }
    }

    /// The voters of the meta group, or the configured nodes while the cluster forms.
    fn voters(&self) -> Vec<NodeId> {
        match self.group(META).map(|g| g.status().voters) {
            Some(voters) if !voters.is_empty() => voters,
            _ => self.config.peers.keys().copied().collect(),
        }
    }

    pub fn receive_status(&self, from: NodeId, status: NodeStatus) {
        // The status may have come over a connection that the peer has opened. That does not show
        // that this node can reach it.
        let silence = self.raft.get().and_then(|raft| raft.time_since_answer(from));
        let silence = silence.map(|time| time.as_millis() as Millis);
        let at = silence.map_or(0, |ms| self.now().saturating_sub(ms).max(1));
        let peer = PeerStatus { status, at, answers: silence.is_some_and(|ms| ms <= ANSWERS_MS) };
        self.follow_moves(from, &peer);
        lock(&self.peers).insert(from, peer);
        self.follow_peer_budgets();
        if !self.config.clock.peers.are_compared(self.now()) {
            self.status_wanted.notify_one();
        }
    }

    /// A peer has not answered the status of this node.
    pub fn note_silence(&self, peer: NodeId) {
        if let Some(p) = lock(&self.peers).get_mut(&peer) {
            p.answers = false;
        }
    }

    /// Whether a peer has answered the last status. Sooner than `is_alive`, but not reliable.
    pub fn answers(&self, peer: NodeId) -> bool {
        let now = self.now();
        lock(&self.peers).get(&peer).is_some_and(|p| p.answers && p.is_alive(now))
    }

    /// Whether a node is alive and accepts leaderships.
    pub fn is_available(&self, node: NodeId) -> bool {
        if node == self.config.node {
            return !self.draining.load(Ordering::Acquire) && !self.is_stalled();
        }
        let now = self.now();
        lock(&self.peers).get(&node).is_some_and(|p| p.is_alive(now) && !p.status.draining)
    }

    /// All groups, ordered by id. Fails if no node with the data of a shard answers.
    pub async fn list_groups(&self) -> Result<Vec<GroupInfo>, RequestError> {
        let query = ShardQuery::Groups { group: None, only_problems: false };
        let shards = 0..self.config.shards;
        let found = self.read_shards(shards.clone().map(|s| (s, query.clone())).collect()).await;
        if let Some(shard) = shards.into_iter().find(|shard| !found.contains_key(shard)) {
            return Err(self.unreadable(shard));
        }
        let groups = |answer| match answer {
            ShardAnswer::Groups(groups) => groups,
            ShardAnswer::Events(_) => Vec::new(),
        };
        let mut all: Vec<GroupInfo> = found.into_values().flat_map(groups).collect();
        all.sort_by(|a, b| a.group.cmp(&b.group));
        Ok(all)
    }

    /// One group, if it exists. Fails if no node with the data of its shard answers.
    pub async fn find_group(&self, id: &GroupId) -> Result<Option<GroupInfo>, RequestError> {
        let shard = shard_of(id, self.config.shards);
        let query = ShardQuery::Groups { group: Some(id.clone()), only_problems: false };
        match self.read_shards([(shard, query)].into()).await.remove(&shard) {
            Some(ShardAnswer::Groups(mut groups)) => Ok(groups.pop()),
            _ => Err(self.unreadable(shard)),
        }
    }

    fn unreadable(&self, shard: u16) -> RequestError {
        RequestError::Unavailable {
            reason: format!("no node with the data of shard {shard} answers"),
            leader_http: None,
            retry_after_ms: 500,
        }
    }

    /// Describes the groups of a shard (from 0) as applied on this node, or only one of them. Under
    /// the lock of the shard it copies only references.
    pub fn describe_groups(&self, shard: u16, only: Option<&GroupId>) -> Vec<GroupInfo> {
        let shared = &self.shards[usize::from(shard)];
        // Read before the groups, so that they include at least the entries up to this index.
        let as_of_index = shared.applied();
        let shard = shared.shard();
        let all = &shard.state().groups;
        let groups: Vec<(GroupId, Arc<Group>)> = match only {
            Some(id) => all.get(id).map(|g| (id.clone(), g.clone())).into_iter().collect(),
            None => all.iter().map(|(id, g)| (id.clone(), g.clone())).collect(),
        };
        let led = shard.leading_term().is_some();
        let own_silent = shard.silent_groups(only, self.config.clock.now());
        drop(shard);
        let silent = if led { own_silent } else { self.reported_silent_groups(shared.id) };
        let has_quorum = self.has_quorum(shared.id + 1);
        let (image, times) = (self.meta.image(), self.overview_times(shared));
        let describe = |(id, g): (GroupId, Arc<Group>)| {
            let mut overview = group_overview(&g, &image, times).with_silence(silent.get(&id));
            if !has_quorum {
                // `baton group why` of Baton 0.2 takes its exit code from "has no quorum".
                let text = format!("shard {} has no quorum: the group cannot change", shared.id);
                overview.problem = Some(GroupProblem { text, for_ms: None });
            }
            GroupInfo {
                group: id,
                classic: g.is_classic(),
                protocol_type: match g.kind() {
                    GroupKind::Consumer => None,
                    GroupKind::Classic(c) => c.protocol_type.clone(),
                    GroupKind::Streams(_) => Some(STREAMS_PROTOCOL_TYPE.into()),
                },
                state: g.state(),
                members: g.members_count(),
                revision: g.revision,
                shard: shared.id,
                led,
                has_kafka_members: g.has_kafka_members(),
                as_of_index,
                partitions: overview.partitions,
                unowned: overview.unowned,
                problem: overview.problem.map(|p| (p.text, p.for_ms)),
                lacks_quorum: !has_quorum,
            }
        };
        groups.into_iter().map(describe).collect()
    }

    /// The silent groups of the shards that this node leads, at most 1,000.
    fn own_silent_groups(&self) -> BTreeMap<GroupId, Silence> {
        let now = self.config.clock.now();
        let shards = self.shards.iter().flat_map(|s| s.shard().silent_groups(None, now));
        shards.take(REPORTED_GROUPS_MAX).collect()
    }

    /// The silent groups of a shard (from 0), as its leader has last reported them.
    fn reported_silent_groups(&self, shard: u16) -> BTreeMap<GroupId, Silence> {
        let Some(leader) = self.report(shard + 1).leader else { return BTreeMap::new() };
        let (now, peers) = (self.now(), lock(&self.peers));
        let leader = peers.get(&leader).filter(|p| p.is_alive(now));
        let groups = leader.into_iter().flat_map(|p| &p.status.details.silent_groups);
        groups
            .filter(|(id, _)| shard_of(id, self.config.shards) == shard)
            .map(|(id, silence)| (id.clone(), silence.clone()))
            .collect()
    }

    pub fn overview_times(&self, shared: &SharedShard) -> OverviewTimes {
        let wall_ms = self.config.clock.now().wall_us / 1_000;
        OverviewTimes { wall_ms, shard_ms: shared.time_at(wall_ms) }
    }

    pub fn cluster(&self) -> ClusterStatus {
        let image = self.meta.image();
        let peers = lock(&self.peers).clone();
        let this = self.config.node;
        let (mut members, voters) = (self.nodes(), self.voters());
        let known = members.keys().chain(image.directories.keys());
        let next_node = known.max().map_or(1, |id| id + 1);
        if self.was_removed() {
            members.remove(&this);
        }
        let nodes = members.iter().map(|(id, address)| ClusterNode {
            id: *id,
            http: self.http(*id),
            peer: address.clone(),
            voter: voters.contains(id),
            alive: *id == this || peers.get(id).is_some_and(|p| p.is_alive(self.now())),
            draining: if *id == this {
                self.draining.load(Ordering::Acquire)
            } else {
                peers.get(id).is_some_and(|p| p.status.draining)
            },
            version: if *id == this {
                Some(upgrade::version())
            } else {
                peers.get(id).and_then(|p| p.status.details.version.clone())
            },
            stall: if *id == this {
                self.stall()
            } else {
                let alive = peers.get(id).filter(|p| p.is_alive(self.now()));
                alive.and_then(|p| p.status.details.stall.clone())
            },
            clock_offset_ms: self.clock_offset_ms(*id),
            profile: self.profile_of(*id),
        });
        let shards = (0..).zip(&self.shards).map(|(s, shared)| {
            let raft = self.raft_status(s + 1);
            ShardStatus {
                shard: s,
                // The lock of a stalled shard may never become free.
                serving: raft.quorum
                    && !self.is_stalled()
                    && shared.shard().leading_term().is_some(),
                stopped: shared.stopped(),
                // Raft reports an entry somewhat later than the shard.
                applied: raft.applied.max(shared.applied()),
                ..raft
            }
        });
        ClusterStatus {
            cluster_id: image.cluster_id,
            name: self.cluster_name(),
            node: this,
            next_node,
            meta_revision: image.revision,
            new_node_options: self.config.new_node_options.clone(),
            feature_level: image.feature_level,
            next_feature_level: upgrade::next_level(self),
            spare_nodes: self.spare_nodes(),
            nodes: nodes.collect(),
            meta: ShardStatus { stopped: self.meta.stopped(), ..self.raft_status(META) },
            shards: shards.collect(),
            problems: self.known_problems(&peers),
        }
    }

    /// The problems that this node and the live peers have reported, each of them once.
    fn known_problems(&self, peers: &BTreeMap<NodeId, PeerStatus>) -> Vec<ClusterProblem> {
        let now = self.now();
        let peers = peers.values().filter(|p| p.is_alive(now));
        let theirs = peers.flat_map(|p| p.status.details.problems.clone());
        let all: BTreeSet<_> = lock(&self.problems).iter().cloned().chain(theirs).collect();
        all.into_iter().collect()
    }

    /// The part of the status that a node with the data of Raft group `no` knows.
    fn raft_status(&self, no: u16) -> ShardStatus {
        let s = self.report(no);
        ShardStatus {
            shard: 0,
            quorum: s.quorum,
            leader: s.leader.filter(|_| s.quorum),
            term: s.term,
            applied: s.applied,
            last_log: s.last_log,
            voters: s.voters.into_iter().collect(),
            serving: false,
            stopped: None,
        }
    }
}

impl PeerStatus {
    pub fn is_alive(&self, now: Millis) -> bool {
        self.at > 0 && now < self.at + ALIVE_MS
    }
}
