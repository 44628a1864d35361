//! Implements `Backend` for a node.

use crate::backend::{Backend, BackendError, Event, GroupItem, GroupList};
use baton_api_types as api;
use baton_coordinator::{
    command::{Request, Response},
    routes::Routes,
    types::change_tickets::{ChangeTicket, TicketOrder},
    types::ids::{GroupId, MemberId, PollId, TopicName},
    types::state::ShardState,
    types::topics::{MetaCommand, MetaError, Metadata},
};
use baton_node::{
    ClusterStatus, FoundKeys, GroupLag, GroupPage, GroupRead, GroupTotals, KeySearch, Line,
    MetaRequestError, Node, NodeChange, NodeChangeStatus, OnAbort, Permit, ReadBudget, Replicas,
    RequestError, RoutesQuery, ShardStatus, TopicOffsets, Work,
};
use futures_util::{Stream, stream};
use prometheus_client::registry::Registry;
use std::{sync::Arc, time::Duration};

impl From<RequestError> for BackendError {
    fn from(r: RequestError) -> BackendError {
        match r {
            RequestError::Group(e) => BackendError::Group(e),
            RequestError::Unavailable { reason, leader_http, retry_after_ms } => {
                BackendError::Unavailable { reason, leader_http, retry_after_ms }
            }
            RequestError::Overloaded { reason, leader_http, retry_after_ms } => {
                BackendError::Overloaded { reason, leader_http, retry_after_ms }
            }
        }
    }
}
impl From<MetaRequestError> for BackendError {
    fn from(r: MetaRequestError) -> BackendError {
        match r {
            MetaRequestError::Meta(e) => BackendError::Meta(e),
            MetaRequestError::Unavailable { reason, leader_http, retry_after_ms } => {
                BackendError::Unavailable { reason, leader_http, retry_after_ms }
            }
        }
    }
}

impl Backend for Node {
    async fn request(
        &self,
        request: Request,
        deadline: Duration,
    ) -> Result<Response, BackendError> {
        Ok(Node::request(self, request, deadline).await?)
    }
    fn watch_poll(&self, group: &GroupId, member: &MemberId) -> Option<(PollId, OnAbort)> {
        Node::watch_poll(self, group, member)
    }
    async fn change_metadata(
        &self,
        command: MetaCommand,
        ticket: Option<ChangeTicket>,
    ) -> Result<u64, BackendError> {
        let topic = match &command {
            MetaCommand::DeclareTopic { name, .. }
            | MetaCommand::DeleteTopic { name }
            | MetaCommand::SetLayout { name, .. } => Some(name),
            _ => None,
        };
        let image = Node::metadata(self);
        if self.topics_from_upstream() && topic.is_some_and(|t| image.upstream_topics.contains(t)) {
            return Err(BackendError::Meta(MetaError::Invalid {
                field: "topic".into(),
                detail: "the topic belongs to the upstream Kafka cluster: change it there".into(),
            }));
        }
        Ok(Node::change_metadata_with(self, command, ticket).await?)
    }
    async fn metadata_ticket(&self, order: TicketOrder) -> Result<ChangeTicket, BackendError> {
        Ok(Node::metadata_ticket(self, order).await?)
    }
    fn metadata(&self) -> Arc<Metadata> {
        Node::metadata(self)
    }
    fn served_metadata(&self) -> Result<Arc<Metadata>, BackendError> {
        Ok(Node::served_metadata(self)?)
    }
    async fn fresh_metadata(&self) -> Result<Arc<Metadata>, BackendError> {
        Ok(Node::fresh_metadata(self).await?)
    }
    async fn routes(&self, query: RoutesQuery) -> Result<Option<Routes>, BackendError> {
        Ok(Node::routes(self, query).await?)
    }
    async fn shard_state(&self, shard: u16) -> Result<ShardState, BackendError> {
        Ok(Node::shard_state(self, shard).await?)
    }

    fn lacks_quorum(&self, replicas: &Replicas) -> bool {
        Node::lacks_quorum(self, replicas)
    }
    async fn admit(&self, work: Work, line: Line) -> Result<Permit, BackendError> {
        Ok(Node::admit(self, work, line).await?)
    }
    fn read_budget(&self) -> ReadBudget {
        Node::read_budget(self).clone()
    }
    async fn read_size(&self, group: &str, read: GroupRead) -> usize {
        Node::read_size(self, group.into(), read).await
    }
    fn estimated_groups(&self) -> usize {
        Node::estimated_groups(self)
    }
    fn state_bytes(&self) -> usize {
        Node::state_bytes(self)
    }
    async fn list_groups(&self, page: GroupPage) -> Result<GroupList, BackendError> {
        let all = Node::list_page(self, page).await?;
        // Each shard has its own log. The whole page is at least as new as the lowest index.
        let as_of_index = all.iter().map(|g| g.as_of_index).min();
        Ok(GroupList { groups: all.into_iter().map(item).collect(), as_of_index })
    }
    async fn search_keys(&self, search: KeySearch) -> FoundKeys {
        Node::search_keys(self, search).await
    }
    async fn group_lag(&self, group: GroupId) -> Result<Option<GroupLag>, BackendError> {
        Ok(Node::group_lag(self, group).await?)
    }
    async fn lag_totals(&self, topic: Option<TopicName>) -> GroupTotals {
        Node::lag_totals(self, topic).await
    }
    async fn upstream_has_group(&self, group: GroupId) -> bool {
        Node::upstream_has_group(self, group).await
    }
    async fn end_offsets(&self, topic: TopicName) -> Option<TopicOffsets> {
        Node::end_offsets(self, topic).await
    }
    fn events(
        &self,
        group: Option<GroupId>,
        since: Option<String>,
    ) -> impl Stream<Item = (Event, String)> + Send + use<> {
        stream::unfold(Node::events(self, group, since.as_deref()), async |mut reader| {
            let event = match reader.next().await {
                baton_node::Event::Recorded { group, record } => Event::Change(group, record),
                baton_node::Event::Group(info) => Event::Group(item(*info)),
                baton_node::Event::GroupDeleted(group) => Event::GroupDeleted(group),
                baton_node::Event::Cluster(status) => Event::Cluster(Box::new(cluster(*status))),
                baton_node::Event::Reset => Event::Reset,
                baton_node::Event::Idle => Event::Idle,
            };
            Some(((event, reader.cursor()), reader))
        })
    }

    async fn change_nodes(
        &self,
        change: NodeChange,
    ) -> Result<Result<NodeChangeStatus, String>, BackendError> {
        Ok(Node::change_nodes(self, change).await?)
    }
    async fn set_draining(
        &self,
        node: u64,
        draining: bool,
    ) -> Result<Result<(), String>, BackendError> {
        Ok(Node::set_draining(self, node, draining).await?)
    }

    fn cluster(&self) -> api::ClusterView {
        cluster(Node::cluster(self))
    }

    fn outages(&self, group: &GroupId) -> Vec<api::Outage> {
        let outages = Node::outages(self, group).into_iter();
        outages.map(|o| api::Outage { from_ms: o.from_ms, until_ms: o.until_ms }).collect()
    }

    fn leader_http(&self, group: Option<&GroupId>) -> Option<String> {
        match group {
            Some(group) => Node::leader_http(self, group),
            None => Node::meta_leader_http(self),
        }
    }

    fn ready(&self) -> Result<(), String> {
        Node::ready(self)
    }

    fn register_metrics(&self, registry: &mut Registry) {
        Node::register_metrics(self, registry)
    }
}

fn item(g: baton_node::GroupInfo) -> GroupItem {
    let is_kafka = g.has_kafka_members || g.protocol_type.is_some();
    let workers = (g.has_keys || g.members > 0).then_some(api::GroupClients::Workers);
    GroupItem {
        clients: if is_kafka { Some(api::GroupClients::Kafka) } else { workers },
        group: g.group,
        classic: g.classic,
        protocol_type: g.protocol_type,
        state: g.state,
        members: g.members as u64,
        revision: g.revision,
        partitions: g.partitions,
        unowned: g.unowned,
        problem: g.problem,
        lacks_quorum: g.lacks_quorum,
        state_bytes: g.state_bytes,
    }
}

fn cluster(v: ClusterStatus) -> api::ClusterView {
    let differing = v.nodes_with_other_principals();
    let node = |n: baton_node::ClusterNode| api::NodeView {
        node_id: n.id,
        http: n.http,
        peer: n.peer,
        zone: n.zone,
        voter: n.voter,
        alive: n.alive,
        draining: n.draining,
        version: n.version,
        stall: n.stall,
        sickness_code: n.sickness.as_ref().map(|sickness| sickness.code.into()),
        sickness: n.sickness.map(|sickness| sickness.text),
        divergence: n.divergence,
        shedding_load: n.is_shedding,
        principals_differ: differing.contains(&n.id),
        clock_offset_ms: n.clock_offset_ms,
        cluster_name: n.profile.cluster_name,
        uptime_ms: n.profile.uptime_ms.filter(|_| n.alive),
        disk: n.profile.disk.filter(|_| n.alive).map(usage),
        memory: n.profile.memory.filter(|_| n.alive).map(usage),
        state_budget: n.state_budget.filter(|_| n.alive).map(usage),
    };
    let waiting = |(node_id, peer)| api::WaitingNode { node_id, peer };
    api::ClusterView {
        cluster_id: if v.cluster_id == 0 { None } else { Some(api::hex128(v.cluster_id)) },
        name: v.name,
        node_id: v.node,
        waiting_nodes: v.waiting_nodes.into_iter().map(waiting).collect(),
        next_node_id: v.next_node,
        meta_revision: v.meta_revision,
        new_node_options: v.new_node_options,
        feature_level: v.feature_level.0,
        next_feature_level: v
            .next_feature_level
            .map(|(level, begins_at_ms)| api::NextFeatureLevel { level: level.0, begins_at_ms }),
        spare_nodes: v.spare_nodes,
        zone_can_fail: v.zone_tolerance.can_fail,
        zone_advice: v.zone_tolerance.advice,
        state_budget: Some(usage(v.state_budget)),
        nodes: v.nodes.into_iter().map(node).collect(),
        meta: shard(v.meta),
        shards: v.shards.into_iter().map(shard).collect(),
        problems: v.problems.into_iter().map(problem).collect(),
    }
}

fn usage(u: baton_node::Usage) -> api::Usage {
    api::Usage { used_bytes: u.used_bytes, total_bytes: u.total_bytes }
}

fn problem(p: baton_node::ClusterProblem) -> api::ClusterProblem {
    let topics = p.topics.into_iter().map(String::from).collect();
    api::ClusterProblem { group: p.group.map(String::from), text: p.text, topics }
}

fn shard(s: ShardStatus) -> api::ShardView {
    api::ShardView {
        shard: s.shard,
        quorum: s.quorum,
        leader: s.leader,
        term: s.term,
        applied: s.applied,
        last_log: s.last_log,
        voters: s.voters,
        state_bytes: s.state_bytes,
        stuck_targets: s.stuck_targets,
        serving: s.serving,
        stopped: s.stopped,
    }
}
