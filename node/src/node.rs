//! The public handle of a running node.

use crate::{
    cluster::{bootstrap, leaders},
    errors::{MetaRequestError, RequestError},
    health::quorum::Replicas,
    locks::lock,
    messages::{
        peer::{NodeChange, NodeChangeStatus, PeerRequest},
        queries::{FoundKeys, GroupInfo, GroupPage, GroupRead, KeySearch, RoutesQuery},
        status::{ClusterProblem, ClusterStatus, NodeProfile, ProblemSource},
    },
    metrics::NodeMetrics,
    raft_group::{META, RaftGroup},
    read_budget::ReadBudget,
    reads::events::EventReader,
    replica::queue::{Outcome, ShardMessage},
    requests::{admission::is_from_stranger, leader::LongPoll},
    state::{inner::Node, outages::Outage, upstream_history::UpstreamHistory},
};
use baton_coordinator::{
    command::{Command, HistoryRecord, Request, Response},
    reconcile::owned_is_needless,
    routes::Routes,
    shard::{Shard, shard_of},
    types::{
        ids::{GroupId, MemberId, Millis, Term},
        state::{Group, ShardState},
        topics::{CounterFloors, Metadata},
    },
};
use baton_raft::{BoxFuture, GroupHandle};
use prometheus_client::registry::Registry;
use std::{
    io,
    ops::Range,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::time::Instant;

/// Below this count, keeping a heartbeat's partitions is cheaper than locking the shard.
const MANY_OWNED: usize = 8;

impl Node {
    /// Executes a request on the node that leads the group.
    ///
    /// `deadline` is how long the caller waits, including the wait of a long poll.
    pub fn request(
        &self,
        request: Request,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Response, RequestError>> {
        let mut request = Box::new(request);
        Box::pin(async move {
            let shard = shard_of(&request.group, self.0.config.shards);
            self.omit_needless_owned(&mut request);
            let (mut deadline, mut _permit) = (deadline, None);
            // The slow paths are boxed to keep the future of the fast path small.
            if let Some(work) = self.0.work_of_client(shard, &request) {
                let (began, raft_group) = (self.0.now(), RaftGroup::of(shard));
                let turn = Box::pin(self.0.admit(work, &mut request)).await;
                _permit = Some(turn.map_err(|e| self.0.overloaded(Some(raft_group), e))?);
                deadline = deadline.saturating_sub(Duration::from_millis(self.0.now() - began));
            }
            if let Some(decided) = self.0.try_fast_path(shard, &request)
                && let Outcome::Done(Ok(response)) =
                    self.0.respond_under_lease(shard, decided).await
            {
                return Ok(response);
            }
            let is_heartbeat = matches!(request.command, Command::Heartbeat(_));
            let result = Box::pin(self.0.route_to_leader(shard, request, deadline, None)).await;
            if is_heartbeat && matches!(&result, Err(RequestError::Group(e)) if is_from_stranger(e))
            {
                Box::pin(self.0.slow_down_stranger()).await;
            }
            result
        })
    }

    /// The protocol lets a member name all its partitions in every heartbeat. Without them, the
    /// request is cheap to copy, to forward and to keep as a long poll.
    fn omit_needless_owned(&self, request: &mut Request) {
        if let Command::Heartbeat(h) = &mut request.command
            && h.owned.as_ref().is_some_and(|owned| owned.len() >= MANY_OWNED)
            && self.read_group(&request.group, |g| owned_is_needless(g, h)) == Some(true)
        {
            h.owned = None;
        }
    }

    /// Reports that a Kafka member's connection to this node has closed. `silent_for`: the time
    /// since the member was last heard from on it. If this node leads the group and the member does
    /// not return, the member counts as dead before its session expires.
    pub fn connection_ended(&self, group: GroupId, member: MemberId, silent_for: Duration) {
        let shard = shard_of(&group, self.0.config.shards);
        let heard_at = self.0.now().saturating_sub(silent_for.as_millis() as Millis);
        // If the queue is full, the session expires at the usual time.
        let queue = &self.0.shards[usize::from(shard)].queue;
        queue.send(ShardMessage::ConnectionEnded { group, member, heard_at });
    }

    /// Reports that a Kafka member's heartbeats wait behind its commits. If this node leads the
    /// group, it renews the member's session.
    pub fn heartbeat_delayed(&self, group: GroupId, member: MemberId) {
        let shard = shard_of(&group, self.0.config.shards);
        let message = ShardMessage::HeartbeatDelayed { group, member, heard_at: self.0.now() };
        // If the queue is full, a later commit renews the session.
        self.0.shards[usize::from(shard)].queue.send(message);
    }

    /// Executes the heartbeat of a Kafka member. If this node leads the group, it delays the
    /// response until there is news for the member. The `deadline` does not include that time.
    pub fn request_long_poll(
        &self,
        request: Request,
        deadline: Duration,
        long_poll: LongPoll,
    ) -> BoxFuture<'_, Result<Response, RequestError>> {
        Box::pin(async move {
            let shard = shard_of(&request.group, self.0.config.shards);
            let deadline = deadline + Duration::from_millis(long_poll.for_ms);
            self.0.route_to_leader(shard, Box::new(request), deadline, Some(long_poll)).await
        })
    }

    /// Whether the topics follow those of a Kafka cluster.
    pub fn topics_from_upstream(&self) -> bool {
        self.0.config.topics_from_upstream
    }

    /// The metadata, at least as new as the last change that was committed before this call.
    pub fn fresh_metadata(&self) -> BoxFuture<'_, Result<Arc<Metadata>, MetaRequestError>> {
        Box::pin(async move {
            let revision = self.0.call_meta_leader(PeerRequest::MetaRevision).await?;
            self.0.metadata_at(revision).await
        })
    }

    /// Creates the cluster after the restore of a backup. Returns when it exists.
    pub fn create_cluster(&self, floors: CounterFloors) -> BoxFuture<'_, ()> {
        Box::pin(async move { bootstrap::create_cluster(self.0.clone(), floors).await })
    }

    /// The state of a shard that this node leads, with every change that was acknowledged before
    /// this call. Cheap, because the groups are shared.
    pub fn shard_state(&self, shard: u16) -> BoxFuture<'_, Result<ShardState, RequestError>> {
        Box::pin(async move {
            let unavailable = |reason, leader_http| {
                Err(RequestError::Unavailable { reason, leader_http, retry_after_ms: 200 })
            };
            let Some(shared) = self.0.shards.get(usize::from(shard)) else {
                return unavailable(format!("shard {shard} does not exist"), None);
            };
            let term = self.lease(shard).await;
            let applied = shared.shard();
            if term.is_some() && applied.leading_term() == term {
                return Ok(applied.state().clone());
            }
            let reason = format!("this node does not lead shard {shard}");
            unavailable(reason, self.0.leader_http(RaftGroup::of(shard)))
        })
    }

    /// All groups, ordered by id, as applied on this node or on another one with their data.
    pub fn list_groups(&self) -> BoxFuture<'_, Result<Vec<GroupInfo>, RequestError>> {
        Box::pin(async move { self.0.list_groups().await })
    }

    /// Like [`list_groups`](Node::list_groups), for one page.
    pub fn list_page(
        &self,
        page: GroupPage,
    ) -> BoxFuture<'_, Result<Vec<GroupInfo>, RequestError>> {
        Box::pin(self.0.list_page(page))
    }

    /// The budget that the reads of all client ports share.
    pub fn read_budget(&self) -> &ReadBudget {
        &self.0.reads
    }

    /// The estimated size of a read of one group, in bytes.
    pub fn read_size(&self, group: GroupId, read: GroupRead) -> BoxFuture<'_, usize> {
        Box::pin(async move { self.0.read_size(&group, read).await })
    }

    /// The estimated number of groups in the cluster.
    pub fn estimated_groups(&self) -> usize {
        self.0.estimated_groups()
    }

    /// The estimated size of the state on this node, in bytes.
    pub fn state_bytes(&self) -> usize {
        self.0.budget.used() as usize
    }

    /// Finds keys in all groups.
    pub fn search_keys(&self, search: KeySearch) -> BoxFuture<'_, FoundKeys> {
        Box::pin(self.0.search_keys(search))
    }

    /// The groups that this node leads.
    pub fn led_groups(&self) -> Vec<GroupInfo> {
        let all = (0..self.0.config.shards).flat_map(|shard| self.0.describe_groups(shard, None));
        all.filter(|group| group.led).collect()
    }

    /// Reads what changes in the groups and in the cluster from the first event on, or after the
    /// `cursor` of a reader on any node. With `group`, only what changes in this group.
    pub fn events(&self, group: Option<GroupId>, cursor: Option<&str>) -> EventReader {
        EventReader::new(self.0.clone(), group, cursor)
    }

    /// Which members work on the keys or partitions of a group, as applied on this node or on
    /// another one with its data. None: the query asks only for a small response.
    pub fn routes(
        &self,
        query: RoutesQuery,
    ) -> BoxFuture<'_, Result<Option<Routes>, RequestError>> {
        Box::pin(async move { self.0.routes(query).await })
    }

    /// The cluster as this node sees it.
    pub fn cluster(&self) -> ClusterStatus {
        self.0.cluster()
    }

    /// Sets the problems outside Baton that keep groups from working, as seen by this node. All
    /// nodes show them in the cluster view. They replace the earlier ones from the same source.
    pub fn set_problems(&self, source: ProblemSource, problems: Vec<ClusterProblem>) {
        lock(&self.0.problems).insert(source, problems);
    }

    /// Notes that a broker of the upstream has just answered a request in this time.
    pub fn note_upstream_answer(&self, took: Duration) {
        self.change_upstream_history(|history| history.record_answer(took, Instant::now()));
    }

    /// Notes that no broker has answered within this time.
    pub fn note_upstream_silence(&self, waited: Duration) {
        self.change_upstream_history(|history| history.record_silence(waited, Instant::now()));
    }

    fn change_upstream_history(&self, change: impl FnOnce(&mut UpstreamHistory)) {
        let new = || UpstreamHistory::new(self.0.config.steady_ms);
        change(lock(&self.0.work).upstream.get_or_insert_with(new));
    }

    /// The periods in which the group's shard had no quorum, since this node started.
    pub fn outages(&self, group: &GroupId) -> Vec<Outage> {
        self.0.outages(self.0.raft_group_of(group))
    }

    /// Whether any of these replicas is cut off from its quorum, and so may have missed changes.
    pub fn lacks_quorum(&self, replicas: &Replicas) -> bool {
        self.0.lacks_quorum(replicas)
    }

    /// Whether another node leads the group. False while there is no leader.
    pub fn is_led_elsewhere(&self, group: &GroupId) -> bool {
        self.leader(group).is_some_and(|node| node != self.0.config.node)
    }

    /// Whether the group has members that use one of Kafka's protocols, as applied on this node.
    /// False if this node does not have the data of the group.
    pub fn has_kafka_members(&self, group: &GroupId) -> bool {
        self.read_group(group, Group::has_kafka_members).unwrap_or(false)
    }

    /// The term in which this node leads the group, at a moment after this call. `None`: it does
    /// not lead it.
    pub async fn leading_term(&self, group: &GroupId) -> Option<Term> {
        self.lease(shard_of(group, self.0.config.shards)).await
    }

    /// How long this node has led the group, rounded up. `None`: it does not lead it.
    pub fn led_for(&self, group: &GroupId) -> Option<Duration> {
        let shared = &self.0.shards[usize::from(shard_of(group, self.0.config.shards))];
        let since = shared.shard().leading_since()?;
        Some(Duration::from_millis(self.0.now().saturating_sub(since) + 1))
    }

    /// Executes a request only if this node leads the group. Returns the term in which it led the
    /// group when the request was decided, at a moment after this call.
    pub fn request_as_leader(
        &self,
        request: Request,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<(Term, Response), RequestError>> {
        Box::pin(async move { self.0.request_as_leader(request, deadline).await })
    }

    /// Continues a cluster membership change. The inner error says why it is refused.
    /// Repeat the call until the change is done.
    pub fn change_nodes(
        &self,
        change: NodeChange,
    ) -> BoxFuture<'_, Result<Result<NodeChangeStatus, String>, MetaRequestError>> {
        Box::pin(async move { self.0.request_node_change(change).await })
    }

    /// Starts to transfer the leaderships of a node to others, or with `draining` false lets it
    /// accept leaderships again. The inner error says why it is refused.
    pub fn set_draining(
        &self,
        node: u64,
        draining: bool,
    ) -> BoxFuture<'_, Result<Result<(), String>, MetaRequestError>> {
        Box::pin(async move { self.0.set_draining(node, draining).await })
    }

    /// The Unix time in µs on which the nodes agree. After a start it waits for the clocks of the
    /// peers, at most for 3 s.
    pub async fn wall_us(&self) -> u64 {
        self.0.agreed_wall_us().await
    }

    /// The HTTP address of the node that leads the group, unless clients should not move there now.
    pub fn leader_http(&self, group: &GroupId) -> Option<String> {
        self.0.leader_to_move_to(self.0.raft_group_of(group))
    }

    /// The HTTP address of the node that leads the meta group. None while that has no quorum.
    pub fn meta_leader_http(&self) -> Option<String> {
        self.0.leader_http(META).filter(|_| self.0.has_quorum(META))
    }

    /// Whether the node can serve requests. The error states why not.
    pub fn ready(&self) -> Result<(), String> {
        self.0.ready()
    }

    /// Adds the metrics of this node to a registry. Each scrape collects them.
    pub fn register_metrics(&self, registry: &mut Registry) {
        registry.register_collector(Box::new(NodeMetrics(self.0.clone())));
    }

    /// Asks the leader of `shard` (from 0) to transfer its leadership to node `to`.
    ///
    /// Returns before the transfer is complete; [`cluster`](Node::cluster) shows the new leader.
    pub fn transfer(&self, shard: u16, to: u64) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move { self.0.transfer(shard, to).await })
    }

    /// Transfers all leaderships to other nodes, within 8 s. Call it before
    /// [`shutdown`](Node::shutdown), so that clients do not wait for elections.
    pub fn drain(&self) -> BoxFuture<'_, ()> {
        self.0.stopping.store(true, Ordering::Release);
        self.0.draining.store(true, Ordering::Release);
        Box::pin(async move { leaders::drain(&self.0).await })
    }

    /// Stops all tasks and closes the connections.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            for t in lock(&self.0.tasks).drain(..) {
                t.abort();
            }
            self.0.shards.iter().for_each(|shard| shard.queue.close());
            if let Some(raft) = self.0.raft.get() {
                raft.shutdown().await;
            }
        })
    }

    /// Waits until the node has failed, and returns the reason. An operator must repair the node.
    pub async fn wait_for_failure(&self) -> String {
        loop {
            let failed = self.0.failed.notified();
            tokio::pin!(failed);
            failed.as_mut().enable();
            if let Some(f) = lock(&self.0.failure).clone() {
                return f;
            }
            failed.await;
        }
    }

    /// Waits until the id of the cluster is known, and returns it.
    pub async fn cluster_id(&self) -> u128 {
        self.0.meta.wait(|m| m.cluster_id != 0).await.cluster_id
    }

    /// Waits until the feature level of the cluster is above `level`, and returns it. From then on
    /// a version that does not support this level cannot read the data directory.
    pub async fn feature_level_above(&self, level: u16) -> u16 {
        self.0.meta.wait(|m| m.feature_level.0 > level).await.feature_level.0
    }

    /// 128 random bits, never 0.
    pub fn random_id() -> u128 {
        crate::random::random_id()
    }

    /// Replaces this node's profile. All nodes show it in the cluster view.
    pub fn set_profile(&self, profile: NodeProfile) {
        *lock(&self.0.profile) = profile;
    }
}

/// Access to the state of a node, for the checkers of tests.
#[doc(hidden)]
impl Node {
    /// Reads the applied state of a shard. Returns the applied log index with it.
    pub fn inspect<T>(&self, shard: u16, read: impl FnOnce(&Shard) -> T) -> Option<(u64, T)> {
        let shared = self.0.shards.get(usize::from(shard))?;
        let shard = shared.shard();
        Some((shared.applied(), read(&shard)))
    }

    /// The numbers of the history records that the state of the group names, and the records that
    /// this node has for them.
    pub fn history(&self, group: &GroupId) -> Option<(Range<u64>, io::Result<Vec<HistoryRecord>>)> {
        let shared = self.0.shards.get(usize::from(shard_of(group, self.0.config.shards)))?;
        let shard = shared.shard();
        let numbers = &shard.group(group)?.history;
        let read = lock(&shared.history).begin_read(group, numbers.first, numbers.next);
        Some((numbers.first..numbers.next, read.read(0)))
    }

    /// Whether this node has log entries or state of a shard, and is a voter of it.
    pub fn data_and_vote(&self, shard: u16) -> (bool, bool) {
        let has_data = self.raft_group(shard).is_some_and(|group| group.has_data());
        (has_data, self.0.hosts(RaftGroup::of(shard)))
    }

    /// The Raft group of a shard.
    pub fn raft_group(&self, shard: u16) -> Option<GroupHandle> {
        self.0.group(RaftGroup::of(shard))
    }

    /// The leader and the term of a shard as this node knows them, and why the shard has stopped
    /// here.
    pub fn shard_leadership(&self, shard: u16) -> Option<(Option<u64>, u64, Option<String>)> {
        let status = self.0.group(RaftGroup::of(shard))?.status();
        let shared = self.0.shards.get(usize::from(shard))?;
        Some((status.leader, status.term, shared.stopped()))
    }

    /// The term in which this node has the leader lease of a shard, at a moment after this call.
    pub fn lease(&self, shard: u16) -> BoxFuture<'_, Option<u64>> {
        Box::pin(async move { self.0.group(RaftGroup::of(shard))?.check_lease().await.ok() })
    }
}

#[cfg(all(test, not(madsim)))]
mod outvoted_tests;
