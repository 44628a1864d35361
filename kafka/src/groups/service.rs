//! Answers group requests through a node of Baton.

use super::{
    CommitsFuture, Denied, GroupFuture, GroupRequest, GroupService, ListFuture, SizeFuture,
    TopicsFuture,
    admin::listed,
    lane::{LaneError, stays_upstream},
    lanes::Lanes,
    lock::UpstreamGroup,
    long_polls::{Heartbeats, ImpatientMembers},
    member_ids::PrincipalTag,
    report_order::ReportOrder,
    topic_key,
    topic_names::{CachedNames, TopicNames},
};
use crate::{
    codec::{DecodeError, Message, api, encode, messages::*},
    error_codes::{COORDINATOR_LOAD_IN_PROGRESS, INVALID_REQUEST, NOT_COORDINATOR},
    upstream::{Connections, UpstreamConfig},
};
use baton_coordinator::{
    command::{Command, GroupError, Request, Response},
    types::{ids::GroupId, names::NAME_MAX},
};
use baton_node::{Line, Node, Permit, ReadBudget, RequestError, Work};
use std::{
    ops::RangeInclusive,
    sync::Arc,
    time::{Duration, Instant},
};

/// The time limit of requests that do not wait for other members.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than every rebalance.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The groups of Kafka clients. Their members are in the groups of `node`, their offsets at the
/// upstream.
pub struct NodeGroups {
    pub(super) node: Node,
    pub(super) lanes: Lanes,
    pub(super) impatient_members: ImpatientMembers,
    pub(super) report_order: ReportOrder,
    names: CachedNames,
}

/// The sender of a request.
#[derive(Default)]
pub(super) struct Caller {
    /// The version of the request.
    pub version: i16,
    pub client_id: String,
    /// In Kafka's form, for example `/127.0.0.1`.
    pub host: String,
    /// It uses the listener of an upstream broker.
    pub is_at_broker: bool,
    /// What it may not use.
    pub denied: Denied,
    /// Part of the ids of its members. `None` without authentication.
    pub principal: Option<PrincipalTag>,
    /// The members that join with this one, after Baton has taken their group over.
    pub expected_joins: Option<usize>,
    /// The heartbeats of its connection.
    pub heartbeats: Arc<Heartbeats>,
}

impl Caller {
    /// Takes the denied rights out of the request.
    pub fn of(request: &mut GroupRequest) -> Caller {
        Caller {
            version: request.header.version,
            client_id: shortened(request.header.client_id.as_deref().unwrap_or_default()),
            host: format!("/{}", request.client_host),
            is_at_broker: request.broker.is_some(),
            denied: std::mem::take(&mut request.denied),
            principal: request.principal.as_deref().map(PrincipalTag::new),
            expected_joins: None,
            heartbeats: request.heartbeats.clone(),
        }
    }

    /// Fails if the client may not use this group or transactional id.
    pub fn check(&self, name: &str) -> Result<(), LaneError> {
        match self.denied.names.get(name) {
            Some(code) => Err(LaneError::Rejected {
                code: *code,
                message: format!("the client is not authorized to use {name}"),
            }),
            None => Ok(()),
        }
    }

    /// Kafka's error code if the client may not commit offsets of this topic. `id` is 0 if the
    /// request has names.
    pub fn topic_error(&self, id: u128, name: &str) -> Option<i16> {
        match self.denied.topics.is_empty() {
            true => None,
            false => self.denied.topics.get(&topic_key(id, name)).copied(),
        }
    }
}

impl NodeGroups {
    /// `cluster_id` is that of Baton. The node must run with `Limits::external_offsets`.
    pub fn new(node: Node, cluster_id: u128, config: UpstreamConfig) -> Self {
        let lock_name = format!("baton-{cluster_id:032x}");
        let connections = Arc::new(Connections::new(config));
        let upstream = UpstreamGroup { connections, lock_name, session: Arc::default() };
        let lanes = Lanes::new(node.clone(), upstream);
        Self {
            node,
            lanes,
            impatient_members: ImpatientMembers::default(),
            report_order: ReportOrder::default(),
            names: CachedNames::default(),
        }
    }

    /// The names of all topics by id.
    pub(super) fn topic_names(&self) -> Arc<TopicNames> {
        self.names.get(self.node.metadata())
    }

    /// Waits for the turn of a read.
    pub(super) async fn admit_read(&self, group: &str) -> Result<Permit, RequestError> {
        self.node.admit(Work::Read, Line::Group(group.into())).await
    }

    /// Sends a command to the leader of the group.
    pub(super) async fn request(
        &self,
        group: &str,
        command: Command,
    ) -> Result<Response, RequestError> {
        if stays_upstream(group) {
            return Err(RequestError::Group(GroupError::UnknownGroup { group: group.into() }));
        }
        self.node.request(request(group.into(), command), REQUEST_TIMEOUT).await
    }

    /// Sends a command whose response waits for other members. The group's timers limit the time.
    pub(super) async fn wait_for_members(
        &self,
        group: &str,
        command: Command,
    ) -> Result<Response, RequestError> {
        self.node.request(request(group.into(), command), REBALANCE_TIMEOUT).await
    }

    pub(super) async fn answer(&self, mut request: GroupRequest) -> Result<Vec<u8>, DecodeError> {
        let caller = Caller::of(&mut request);
        let GroupRequest { header, body, broker, upstream_groups, .. } = request;
        let version = header.version;
        // These would be answered from this node's metadata, which may be outvoted (`safety.md` 26).
        if matches!(
            header.key,
            api::DESCRIBE_CONFIGS | api::LIST_CONFIG_RESOURCES | api::CONSUMER_GROUP_DESCRIBE
        ) {
            self.node.served_metadata().map_err(|_| DecodeError::Unanswered)?;
        }
        macro_rules! answer {
            ($handler:ident) => {{
                let response = self.$handler(&caller, Message::decode(&body, version)?).await;
                encode(&response, version)
            }};
        }
        Ok(match header.key {
            api::CONSUMER_GROUP_HEARTBEAT => {
                self.answer_member::<ConsumerGroupHeartbeatRequest>(caller, &body).await?
            }
            api::CONSUMER_GROUP_DESCRIBE => answer!(consumer_group_describe),
            api::JOIN_GROUP => self.answer_member::<JoinGroupRequest>(caller, &body).await?,
            api::SYNC_GROUP => self.answer_member::<SyncGroupRequest>(caller, &body).await?,
            api::HEARTBEAT => self.answer_member::<HeartbeatRequest>(caller, &body).await?,
            api::LEAVE_GROUP => self.answer_member::<LeaveGroupRequest>(caller, &body).await?,
            api::DESCRIBE_GROUPS => answer!(describe_groups),
            api::LIST_GROUPS => {
                let request = Message::decode(&body, version)?;
                encode(&self.list_groups(broker, upstream_groups, request).await, version)
            }
            api::DELETE_GROUPS => answer!(delete_groups),
            api::OFFSET_COMMIT => {
                let commit = (caller, Message::decode(&body, version)?);
                encode(&self.offset_commits(vec![commit]).await[0], version)
            }
            api::OFFSET_FETCH => answer!(offset_fetch),
            api::TXN_OFFSET_COMMIT => answer!(txn_offset_commit),
            api::OFFSET_DELETE => answer!(offset_delete),
            api::SHARE_GROUP_HEARTBEAT => answer!(share_group_heartbeat),
            api::SHARE_GROUP_DESCRIBE => answer!(share_group_describe),
            api::DESCRIBE_SHARE_GROUP_OFFSETS => answer!(describe_share_group_offsets),
            api::ALTER_SHARE_GROUP_OFFSETS => answer!(alter_share_group_offsets),
            api::DELETE_SHARE_GROUP_OFFSETS => answer!(delete_share_group_offsets),
            api::DESCRIBE_CONFIGS => answer!(describe_configs),
            api::ALTER_CONFIGS => answer!(alter_configs),
            api::INCREMENTAL_ALTER_CONFIGS => answer!(incremental_alter_configs),
            api::LIST_CONFIG_RESOURCES => answer!(list_config_resources),
            api::STREAMS_GROUP_HEARTBEAT => answer!(streams_group_heartbeat),
            api::STREAMS_GROUP_DESCRIBE => answer!(streams_group_describe),
            _ => return Err(DecodeError::Version(version)),
        })
    }
}

impl GroupService for NodeGroups {
    fn versions(&self) -> Vec<(i16, RangeInclusive<i16>)> {
        vec![
            (api::OFFSET_COMMIT, 2..=10),
            (api::OFFSET_FETCH, 1..=10),
            (api::TXN_OFFSET_COMMIT, 0..=6),
            (api::JOIN_GROUP, 0..=9),
            (api::SYNC_GROUP, 0..=5),
            (api::HEARTBEAT, 0..=4),
            (api::LEAVE_GROUP, 0..=5),
            (api::DESCRIBE_GROUPS, 0..=6),
            (api::LIST_GROUPS, 0..=5),
            (api::DELETE_GROUPS, 0..=3),
            (api::OFFSET_DELETE, 0..=0),
            (api::CONSUMER_GROUP_HEARTBEAT, 0..=1),
            (api::CONSUMER_GROUP_DESCRIBE, 0..=1),
            (api::DESCRIBE_CONFIGS, 1..=4),
            (api::ALTER_CONFIGS, 0..=2),
            (api::INCREMENTAL_ALTER_CONFIGS, 0..=1),
            (api::LIST_CONFIG_RESOURCES, 0..=1),
            (api::SHARE_GROUP_HEARTBEAT, ShareGroupHeartbeatRequest::VERSIONS),
            (api::SHARE_GROUP_DESCRIBE, ShareGroupDescribeRequest::VERSIONS),
            (api::DESCRIBE_SHARE_GROUP_OFFSETS, DescribeShareGroupOffsetsRequest::VERSIONS),
            (api::ALTER_SHARE_GROUP_OFFSETS, AlterShareGroupOffsetsRequest::VERSIONS),
            (api::DELETE_SHARE_GROUP_OFFSETS, DeleteShareGroupOffsetsRequest::VERSIONS),
            (api::STREAMS_GROUP_HEARTBEAT, StreamsGroupHeartbeatRequest::VERSIONS),
            (api::STREAMS_GROUP_DESCRIBE, StreamsGroupDescribeRequest::VERSIONS),
        ]
    }

    fn coordinator(&self, group: &str) -> Option<u64> {
        self.node.leader(&group.into())
    }

    fn connection_ended(&self, heartbeats: &Heartbeats, broker: Option<i32>) {
        for (group, member, silent_for) in heartbeats.members() {
            if heartbeats.was_held() {
                self.impatient_members.add(&member, Instant::now());
            }
            if broker.is_some() {
                self.forward_end(&group, &member, silent_for);
            }
            self.node.connection_ended(group, member, silent_for);
        }
    }

    fn respond(&self, request: GroupRequest) -> GroupFuture<'_> {
        match request.broker {
            Some(_) => Box::pin(self.answer_at_broker(request)),
            None => Box::pin(self.answer(request)),
        }
    }

    fn respond_to_commits(&self, requests: Vec<GroupRequest>) -> CommitsFuture<'_> {
        Box::pin(async move {
            let decode = |mut request: GroupRequest| {
                let caller = Caller::of(&mut request);
                let commit = Message::decode(&request.body, caller.version)?;
                Ok((caller.version, (caller, commit)))
            };
            let (versions, commits): (Vec<i16>, Vec<_>) =
                requests.into_iter().map(decode).collect::<Result<_, DecodeError>>()?;
            let responses = self.offset_commits(commits).await;
            Ok(responses.iter().zip(versions).map(|(r, version)| encode(r, version)).collect())
        })
    }

    fn read_budget(&self) -> Option<&ReadBudget> {
        Some(self.node.read_budget())
    }

    fn read_size<'a>(&'a self, request: &'a GroupRequest) -> SizeFuture<'a> {
        Box::pin(self.estimate_read(request))
    }

    fn forwards(&self) -> bool {
        true
    }

    fn all_groups(&self) -> ListFuture<'_> {
        Box::pin(async {
            let groups = self.without_hidden(self.node.list_groups().await.ok()?);
            Some(groups.into_iter().map(listed).collect())
        })
    }

    fn missing_topics(&self, group: String) -> TopicsFuture<'_> {
        Box::pin(async move { self.missing_streams_topics(&group).await })
    }
}

/// The beginning of a client id or a rack, as long as Baton stores it. Kafka allows 32 KiB.
pub(super) fn shortened(name: &str) -> String {
    let fits = |(start, c): &(usize, char)| start + c.len_utf8() <= NAME_MAX;
    name.char_indices().take_while(fits).map(|(_, c)| c).collect()
}

pub(super) fn request(group: GroupId, command: Command) -> Request {
    Request::new(group, command)
}

/// Kafka's code for a failed request. If no leader has answered, clients look for the coordinator
/// again.
pub(super) fn error_code(error: &RequestError) -> i16 {
    match error {
        RequestError::Group(e) => e.to_kafka_code().code,
        RequestError::Unavailable { .. } => NOT_COORDINATOR,
        RequestError::Overloaded { .. } => COORDINATOR_LOAD_IN_PROGRESS,
    }
}

/// The code for a response that does not fit the command.
pub(super) const UNEXPECTED: i16 = INVALID_REQUEST;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_client_ids_are_shortened_between_characters() {
        assert_eq!(shortened("app"), "app");
        assert_eq!(shortened(&"ä".repeat(300)), "ä".repeat(NAME_MAX / 2));
    }
}
