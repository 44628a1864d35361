//! The interface between the HTTP server and a node. `node.rs` implements it; tests use a fake.

use baton_api_types::{ClusterView, GroupClients, Outage};
use baton_coordinator::{
    command::{GroupError, GroupState, HistoryRecord, Request, Response},
    routes::Routes,
    types::change_tickets::{ChangeTicket, TicketOrder},
    types::ids::{GroupId, MemberId, PollId, TopicName},
    types::state::ShardState,
    types::topics::{MetaCommand, MetaError, Metadata},
};
use baton_node::{
    FoundKeys, GroupLag, GroupPage, GroupRead, GroupTotals, KeySearch, Line, NodeChange,
    NodeChangeStatus, OnAbort, Permit, ReadBudget, Replicas, RoutesQuery, TopicOffsets, Work,
};
use futures_util::Stream;
use prometheus_client::registry::Registry;
use std::{future::Future, sync::Arc, time::Duration};

/// A node, or a fake node in tests.
pub trait Backend: Clone + Send + Sync + 'static {
    /// Sends a request to the leader of its group and returns the response.
    fn request(
        &self,
        request: Request,
        deadline: Duration,
    ) -> impl Future<Output = Result<Response, BackendError>> + Send;
    /// Gives a long poll an id, and returns what to call if its client aborts it. None if the group
    /// has no quick takeover.
    fn watch_poll(&self, group: &GroupId, member: &MemberId) -> Option<(PollId, OnAbort)>;
    /// Changes topics or settings. Returns the revision that contains the change.
    fn change_metadata(
        &self,
        command: MetaCommand,
        ticket: Option<ChangeTicket>,
    ) -> impl Future<Output = Result<u64, BackendError>> + Send;
    /// Issues a ticket for one change of topics or settings.
    fn metadata_ticket(
        &self,
        order: TicketOrder,
    ) -> impl Future<Output = Result<ChangeTicket, BackendError>> + Send;
    /// The committed topics and settings as this node has applied them.
    fn metadata(&self) -> Arc<Metadata>;
    /// As `metadata`, for a response. Fails if this node's copy has diverged.
    fn served_metadata(&self) -> Result<Arc<Metadata>, BackendError> {
        Ok(self.metadata())
    }
    /// As `metadata`, but includes every change that was acknowledged before this call.
    fn fresh_metadata(&self) -> impl Future<Output = Result<Arc<Metadata>, BackendError>> + Send;
    /// The state of a shard that this node leads, with all acknowledged changes.
    fn shard_state(
        &self,
        shard: u16,
    ) -> impl Future<Output = Result<ShardState, BackendError>> + Send;
    /// Waits for the turn of work that `request` does not admit.
    fn admit(
        &self,
        work: Work,
        line: Line,
    ) -> impl Future<Output = Result<Permit, BackendError>> + Send;
    /// The budget that all reads share.
    fn read_budget(&self) -> ReadBudget;
    /// The estimated size of a read of one group, in bytes.
    fn read_size(&self, group: &str, read: GroupRead) -> impl Future<Output = usize> + Send;
    /// The estimated number of groups.
    fn estimated_groups(&self) -> usize;
    /// The estimated size of the state on this node, in bytes.
    fn state_bytes(&self) -> usize;
    /// The groups of a page, ordered by id.
    fn list_groups(
        &self,
        page: GroupPage,
    ) -> impl Future<Output = Result<GroupList, BackendError>> + Send;
    /// Finds keys in all groups.
    fn search_keys(&self, search: KeySearch) -> impl Future<Output = FoundKeys> + Send;
    /// The offsets of a Kafka group, read now. None: Baton stores the group's offsets.
    fn group_lag(
        &self,
        group: GroupId,
    ) -> impl Future<Output = Result<Option<GroupLag>, BackendError>> + Send;
    /// Which members work on the keys or partitions of a group. None: the query asks only for a
    /// small response.
    fn routes(
        &self,
        query: RoutesQuery,
    ) -> impl Future<Output = Result<Option<Routes>, BackendError>> + Send;
    /// The cached lag of all Kafka groups. With a topic: the groups of any kind that use it.
    fn lag_totals(&self, topic: Option<TopicName>) -> impl Future<Output = GroupTotals> + Send;
    /// Whether the upstream has committed offsets of a group.
    fn upstream_has_group(&self, group: GroupId) -> impl Future<Output = bool> + Send;
    /// The end offsets of a topic. None: it is no topic of the upstream.
    fn end_offsets(&self, topic: TopicName) -> impl Future<Output = Option<TopicOffsets>> + Send;
    /// What changes from now on, or after the position `since`. With `group`, only what changes in
    /// this group. Endless.
    fn events(
        &self,
        group: Option<GroupId>,
        since: Option<String>,
    ) -> impl Stream<Item = (Event, String)> + Send + use<Self>;
    /// Continues a change of the nodes of the cluster. The inner error says why it is refused.
    fn change_nodes(
        &self,
        change: NodeChange,
    ) -> impl Future<Output = Result<Result<NodeChangeStatus, String>, BackendError>> + Send;
    /// Starts or cancels the drain of a node. The inner error says why it is refused.
    fn set_draining(
        &self,
        node: u64,
        draining: bool,
    ) -> impl Future<Output = Result<Result<(), String>, BackendError>> + Send;
    /// Whether any of these replicas is cut off from its quorum.
    fn lacks_quorum(&self, replicas: &Replicas) -> bool;
    /// The cluster as this node sees it.
    fn cluster(&self) -> ClusterView;
    /// When no quorum answered for the group since the start of this node.
    fn outages(&self, group: &GroupId) -> Vec<Outage>;
    /// Address (`host:port`) of the leader of a group, or with None of the leader for topics and
    /// settings.
    fn leader_http(&self, group: Option<&GroupId>) -> Option<String>;
    /// Checks whether this node can serve requests. The error is the reason.
    fn ready(&self) -> Result<(), String>;
    /// Adds the metrics of the node to a registry.
    fn register_metrics(&self, registry: &mut Registry);
}

/// Why a request failed.
#[derive(Clone, Debug, PartialEq)]
pub enum BackendError {
    /// The group rejected the request.
    Group(GroupError),
    /// The change of topics or settings was rejected.
    Meta(MetaError),
    /// No leader responded in time. The outcome is unknown.
    Unavailable { reason: String, leader_http: Option<String>, retry_after_ms: u64 },
    /// As `Unavailable`, but the cause is load.
    Overloaded { reason: String, leader_http: Option<String>, retry_after_ms: u64 },
}

/// A page of the groups of all shards.
#[derive(Clone, Debug, Default)]
pub struct GroupList {
    pub groups: Vec<GroupItem>,
    /// Log index of the local state, if a part of the list is the local state of this node.
    pub as_of_index: Option<u64>,
}

/// An event with the position after it, at which a stream of any node can continue.
#[derive(Clone, Debug)]
pub enum Event {
    Change(GroupId, HistoryRecord),
    Group(GroupItem),
    GroupDeleted(GroupId),
    Cluster(Box<ClusterView>),
    /// Events were missed.
    Reset,
    /// Keeps the connection open.
    Idle,
}

/// A group in a list.
#[derive(Clone, Debug)]
pub struct GroupItem {
    pub group: GroupId,
    /// Whether the group uses the classic protocol.
    pub classic: bool,
    /// What the members of a classic group say; `streams` for a Kafka Streams application.
    pub protocol_type: Option<String>,
    pub clients: Option<GroupClients>,
    pub state: GroupState,
    pub members: u64,
    pub revision: u64,
    /// Partitions of the subscribed topics, if their subscriptions have a known format.
    pub partitions: Option<u64>,
    /// How many of them no member has.
    pub unowned: Option<u64>,
    /// Why the group needs attention, and for how many ms, if that is known.
    pub problem: Option<(String, Option<u64>)>,
    /// The problem is that the group's shard has no quorum.
    pub lacks_quorum: bool,
    /// The group's part of the state budget, if that is known.
    pub state_bytes: Option<u64>,
}
