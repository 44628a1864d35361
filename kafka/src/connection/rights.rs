//! The rights of a client on groups, and on the topics whose offsets it commits.
//!
//! The principals file of Baton has the role of the client, as for HTTP. The upstream has its access
//! rules: Baton asks for them with requests that change nothing, on the connection that the client
//! has authenticated. Both must allow a request, as far as they are configured.

use super::{Requests, Session};
use crate::{
    codec::{
        DecodeError, Message, Reader, Value, api,
        messages::{
            AlterConfigsRequest, AlterShareGroupOffsetsRequest, ConsumerGroupHeartbeatRequest,
            DeleteShareGroupOffsetsRequest, DescribeConfigsRequest, DescribeGroupsRequest,
            DescribeShareGroupOffsetsRequest, EndTxnRequest, FindCoordinatorRequest,
            HeartbeatRequest, IncrementalAlterConfigsRequest, MetadataRequest,
            MetadataRequestTopic, OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest,
            ShareGroupHeartbeatRequest, StreamsGroupHeartbeatRequest, TxnOffsetCommitRequest,
            first_flexible,
        },
    },
    error_codes::*,
    frames::ConnectionError,
    groups::{Denied, topic_key, topology_topics},
};
use baton_security::Role;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};
use tokio::io::AsyncRead;

/// The bit of READ in the authorized operations of a topic.
const READ_BIT: i32 = 1 << 3;
/// How long an answer of the upstream is used.
const REMEMBERED: Duration = Duration::from_secs(60);

/// The retriable error for a right on a topic that the upstream cannot confirm now.
pub const UNCONFIRMED: i16 = COORDINATOR_LOAD_IN_PROGRESS;

/// An operation on a group, a transactional id or a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Right {
    Read,
    Describe,
    Delete,
    WriteTransaction,
    /// For topics by [`topic_key`], as `DescribeTopic`.
    ReadTopic,
    DescribeTopic,
}

/// A right, and the name of what it is for.
type Needed = (Right, String);

/// The answers of the upstream: when they came, and Kafka's error code.
pub type Rights = BTreeMap<Needed, (Instant, i16)>;

/// The rights that a request needs.
fn needed(key: i16, version: i16, body: &[u8]) -> Result<Vec<Needed>, DecodeError> {
    let mut r = Reader::new(body, version, version >= first_flexible(key));
    let (right, groups) = match key {
        api::DESCRIBE_GROUPS
        | api::CONSUMER_GROUP_DESCRIBE
        | api::SHARE_GROUP_DESCRIBE
        | api::STREAMS_GROUP_DESCRIBE => (Right::Describe, Vec::<String>::read(&mut r)?),
        api::STREAMS_GROUP_HEARTBEAT => {
            let r = StreamsGroupHeartbeatRequest::decode(body, version)?;
            let topics = topology_topics(&r).map(|name| (Right::DescribeTopic, name.clone()));
            return Ok(topics.chain([(Right::Read, r.group_id.clone())]).collect());
        }
        api::SHARE_GROUP_HEARTBEAT..=api::DELETE_SHARE_GROUP_OFFSETS => {
            return needed_for_share_group(key, version, body);
        }
        api::DELETE_GROUPS => (Right::Delete, Vec::<String>::read(&mut r)?),
        api::OFFSET_DELETE => {
            let r = OffsetDeleteRequest::decode(body, version)?;
            let topics = r.topics.iter().map(|t| read_topic(0, &t.name));
            return Ok(topics.chain([(Right::Delete, r.group_id)]).collect());
        }
        api::FIND_COORDINATOR => {
            let r = FindCoordinatorRequest::decode(body, version)?;
            let keys = if version >= 4 { r.coordinator_keys } else { vec![r.key] };
            (Right::Describe, keys)
        }
        api::CONSUMER_GROUP_HEARTBEAT => {
            let r = ConsumerGroupHeartbeatRequest::decode(body, version)?;
            let topics = r.subscribed_topic_names.unwrap_or_default();
            let topics = topics.into_iter().map(|name| (Right::DescribeTopic, name));
            return Ok(topics.chain([(Right::Read, r.group_id)]).collect());
        }
        api::OFFSET_FETCH if version >= 8 => {
            let groups = OffsetFetchRequest::decode(body, version)?.groups;
            (Right::Describe, groups.into_iter().map(|g| g.group_id).collect())
        }
        api::OFFSET_FETCH => (Right::Describe, vec![String::read(&mut r)?]),
        // The rights to see and to change settings cannot be asked for.
        api::DESCRIBE_CONFIGS => {
            let resources = DescribeConfigsRequest::decode(body, version)?.resources;
            (Right::Describe, resources.into_iter().map(|r| r.resource_name).collect())
        }
        api::ALTER_CONFIGS => {
            let resources = AlterConfigsRequest::decode(body, version)?.resources;
            (Right::Delete, resources.into_iter().map(|r| r.resource_name).collect())
        }
        api::INCREMENTAL_ALTER_CONFIGS => {
            let resources = IncrementalAlterConfigsRequest::decode(body, version)?.resources;
            (Right::Delete, resources.into_iter().map(|r| r.resource_name).collect())
        }
        api::OFFSET_COMMIT => {
            let r = OffsetCommitRequest::decode(body, version)?;
            let topics = r.topics.iter().map(|t| read_topic(t.topic_id, &t.name));
            return Ok(topics.chain([(Right::Read, r.group_id)]).collect());
        }
        api::TXN_OFFSET_COMMIT => {
            let r = TxnOffsetCommitRequest::decode(body, version)?;
            let topics = r.topics.iter().map(|t| read_topic(t.topic_id, &t.name));
            let names = [(Right::WriteTransaction, r.transactional_id), (Right::Read, r.group_id)];
            return Ok(topics.chain(names).collect());
        }
        api::JOIN_GROUP | api::SYNC_GROUP | api::HEARTBEAT | api::LEAVE_GROUP => {
            (Right::Read, vec![String::read(&mut r)?])
        }
        _ => return Ok(Vec::new()),
    };
    Ok(groups.into_iter().map(|group| (right, group)).collect())
}

fn needed_for_share_group(key: i16, version: i16, body: &[u8]) -> Result<Vec<Needed>, DecodeError> {
    let (topics, group): (Vec<Needed>, _) = match key {
        api::SHARE_GROUP_HEARTBEAT => {
            let r = ShareGroupHeartbeatRequest::decode(body, version)?;
            let topics = r.subscribed_topic_names.unwrap_or_default().into_iter();
            let topics = topics.map(|name| (Right::DescribeTopic, name));
            (topics.collect(), (Right::Read, r.group_id))
        }
        api::ALTER_SHARE_GROUP_OFFSETS => {
            let r = AlterShareGroupOffsetsRequest::decode(body, version)?;
            let topics = r.topics.iter().map(|t| read_topic(0, &t.topic_name));
            (topics.collect(), (Right::Read, r.group_id))
        }
        api::DELETE_SHARE_GROUP_OFFSETS => {
            let r = DeleteShareGroupOffsetsRequest::decode(body, version)?;
            let topics = r.topics.iter().map(|t| read_topic(0, &t.topic_name));
            (topics.collect(), (Right::Delete, r.group_id))
        }
        api::DESCRIBE_SHARE_GROUP_OFFSETS => {
            let groups = DescribeShareGroupOffsetsRequest::decode(body, version)?.groups;
            return Ok(groups.into_iter().map(|g| (Right::Describe, g.group_id)).collect());
        }
        _ => return Ok(Vec::new()),
    };
    Ok(topics.into_iter().chain([group]).collect())
}

fn read_topic(id: u128, name: &str) -> Needed {
    (Right::ReadTopic, topic_key(id, name))
}

impl Session<'_> {
    /// Logs a request that changes or deletes a group.
    fn audit(&self, key: i16, group: &str, result: &str) {
        let action = match key {
            api::DELETE_GROUPS => "delete group",
            api::OFFSET_DELETE | api::DELETE_SHARE_GROUP_OFFSETS => "delete offsets of group",
            api::ALTER_SHARE_GROUP_OFFSETS => "change offsets of group",
            _ => "change settings of group",
        };
        let (action, client) = (format!("{action} {group}"), self.client_host.to_string());
        let principal = self.authentication().principal.clone();
        let principal = principal.as_deref().unwrap_or("anonymous");
        tracing::info!(target: "baton::audit", principal, client, action, result, "administration");
    }

    /// Whether the role of the client includes a right.
    pub(super) fn role_includes(&self, right: Right, group: &str) -> bool {
        let Some(authenticator) = &self.gateway.config.authenticator else { return true };
        let role = match right {
            Right::Describe => Role::Read,
            Right::Read => Role::Member,
            Right::Delete => Role::Admin,
            Right::WriteTransaction | Right::ReadTopic | Right::DescribeTopic => return true,
        };
        let principal = authenticator.kafka_client(self.authentication().principal.as_deref());
        principal.is_some_and(|p| p.check(role, Some(group)).is_ok())
    }

    /// Whether the upstream or the principals file restricts clients.
    pub(super) fn restricts_clients(&self) -> bool {
        let config = &self.gateway.config;
        config.upstream.credentials.is_some() || config.authenticator.is_some()
    }
}

impl<R: AsyncRead + Unpin> Requests<'_, R> {
    /// Groups, transactional ids and topics of the request that the client may not use.
    pub(super) async fn denied(
        &mut self,
        key: i16,
        version: i16,
        body: &[u8],
    ) -> Result<Denied, ConnectionError> {
        let mut denied = Denied::default();
        let is_change = matches!(
            key,
            api::DELETE_GROUPS
                | api::OFFSET_DELETE
                | api::ALTER_SHARE_GROUP_OFFSETS
                | api::DELETE_SHARE_GROUP_OFFSETS
                | api::ALTER_CONFIGS
                | api::INCREMENTAL_ALTER_CONFIGS
        );
        if !is_change && !self.session.restricts_clients() {
            return Ok(denied);
        }
        let needed = needed(key, version, body)?;
        let refused = self.refused(needed.clone()).await?;
        for right in needed.iter().filter(|n| is_change && n.0 != Right::ReadTopic) {
            let result = if refused.contains_key(right) { "refused" } else { "allowed" };
            self.session.audit(key, &right.1, result);
        }
        for ((right, name), code) in refused {
            match right {
                // Only heartbeats need this right. They pass, so that members keep their partitions.
                Right::DescribeTopic if code == UNCONFIRMED => continue,
                Right::ReadTopic | Right::DescribeTopic => denied.topics.insert(name, code),
                _ => denied.names.insert(name, code),
            };
        }
        if !denied.names.is_empty() {
            // As in Kafka, the client learns first that it may not use the group.
            denied.topics.clear();
        }
        Ok(denied)
    }

    /// Returns the rights that the client does not have, with Kafka's error codes.
    pub(super) async fn refused(
        &mut self,
        needed: Vec<Needed>,
    ) -> Result<BTreeMap<Needed, i16>, ConnectionError> {
        let (mut asked, excluded): (Vec<_>, Vec<_>) =
            needed.into_iter().partition(|(right, name)| self.session.role_includes(*right, name));
        let excluded = excluded.into_iter().map(|needed| (needed, GROUP_AUTHORIZATION_FAILED));
        let mut refused: BTreeMap<Needed, i16> = excluded.collect();
        // An upstream without authentication does not know the client.
        if self.session.gateway.config.upstream.credentials.is_none() {
            asked.clear();
        }
        // While the upstream is away, its last answers apply.
        let is_reachable = self.session.gateway.upstream().is_reachable();
        self.rights.retain(|_, (at, _)| !is_reachable || at.elapsed() < REMEMBERED);
        self.ask_for_rights(&asked).await?;
        for needed in asked {
            let unknown = match needed.0 {
                Right::ReadTopic | Right::DescribeTopic => UNCONFIRMED,
                _ => GROUP_AUTHORIZATION_FAILED,
            };
            let code = self.rights.get(&needed).map_or(unknown, |r| r.1);
            let is_refused = match needed.0 {
                Right::ReadTopic | Right::DescribeTopic => code != NONE,
                Right::WriteTransaction => code == TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
                _ => code == GROUP_AUTHORIZATION_FAILED,
            };
            if is_refused {
                refused.insert(needed, code);
            }
        }
        // A topic that does not exist yet may exist at the next request.
        self.rights.retain(|(right, _), (_, code)| {
            *right != Right::ReadTopic || matches!(*code, NONE | TOPIC_AUTHORIZATION_FAILED)
        });
        Ok(refused)
    }

    /// Asks the upstream for the rights that are not known.
    async fn ask_for_rights(&mut self, needed: &[Needed]) -> Result<(), ConnectionError> {
        let unknown: Vec<_> =
            needed.iter().filter(|n| !self.rights.contains_key(*n)).cloned().collect();
        let names = |right| -> Vec<String> {
            let needed = unknown.iter().filter(|(r, _)| *r == right);
            needed.map(|(_, name)| name.clone()).collect()
        };
        let groups = names(Right::Describe);
        let topics: BTreeSet<_> =
            [Right::ReadTopic, Right::DescribeTopic].into_iter().flat_map(names).collect();
        if !groups.is_empty() {
            let describe = DescribeGroupsRequest { groups, ..Default::default() };
            for group in self.ask(&describe, 5).await?.groups {
                let answer = (Instant::now(), group.error_code);
                self.rights.insert((Right::Describe, group.group_id), answer);
            }
        }
        // The client keeps its connection, and with it its members, while the upstream is away.
        if !topics.is_empty() && self.session.gateway.upstream().is_reachable() {
            self.ask_for_topics(topics).await?;
        }
        for right in [Right::Read, Right::Delete, Right::WriteTransaction] {
            let names = names(right);
            let codes = self.ask_for(right, names.clone()).await?;
            for (name, code) in names.into_iter().zip(codes) {
                self.rights.insert((right, name), (Instant::now(), code));
            }
        }
        Ok(())
    }

    async fn ask_for_topics(&mut self, keys: BTreeSet<String>) -> Result<(), ConnectionError> {
        let upstream = self.session.gateway.upstream();
        let name = |key: &String| {
            let mut topics = upstream.metadata.topics.iter();
            match key.starts_with('/') {
                true => topics.find(|t| topic_key(t.topic_id, "") == *key)?.name.clone(),
                false => Some(key.clone()),
            }
        };
        let names: Vec<Option<String>> = keys.iter().map(name).collect();
        let topics = names.iter().filter(|name| name.is_some());
        let topics = topics.map(|n| MetadataRequestTopic { name: n.clone(), ..Default::default() });
        let request = MetadataRequest {
            topics: Some(topics.collect()),
            allow_auto_topic_creation: false,
            include_topic_authorized_operations: true,
            ..Default::default()
        };
        let topics = self.ask(&request, 10).await?.topics;
        for (key, name) in keys.into_iter().zip(names) {
            let topic = topics.iter().find(|t| name.is_some() && t.name == name);
            let is_visible = topic.is_some_and(|t| t.error_code == NONE);
            let code = match topic.map(|t| (t.error_code, t.topic_authorized_operations)) {
                None => UNKNOWN_TOPIC_ID,
                Some((NONE, operations)) if operations & READ_BIT != 0 => NONE,
                Some((NONE | TOPIC_AUTHORIZATION_FAILED, _)) => TOPIC_AUTHORIZATION_FAILED,
                Some((UNKNOWN_TOPIC_OR_PARTITION, _)) => UNKNOWN_TOPIC_OR_PARTITION,
                Some(_) => COORDINATOR_LOAD_IN_PROGRESS,
            };
            let may_describe =
                if code == TOPIC_AUTHORIZATION_FAILED && !is_visible { code } else { NONE };
            self.rights.insert((Right::DescribeTopic, key.clone()), (Instant::now(), may_describe));
            self.rights.insert((Right::ReadTopic, key), (Instant::now(), code));
        }
        Ok(())
    }

    /// For each name, the error code of a request that needs the right, but has no effect.
    async fn ask_for(
        &mut self,
        right: Right,
        names: Vec<String>,
    ) -> Result<Vec<i16>, ConnectionError> {
        macro_rules! codes {
            ($build:expr, $version:expr) => {{
                let requests: Vec<_> = names.into_iter().map($build).collect();
                self.ask_all(&requests, $version).await?.iter().map(|r| r.error_code).collect()
            }};
        }
        let delete_nothing = |group_id| OffsetDeleteRequest { group_id, ..Default::default() };
        let end_nothing = |transactional_id| EndTxnRequest {
            transactional_id,
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        };
        let heartbeat =
            |group_id| HeartbeatRequest { group_id, generation_id: -1, ..Default::default() };
        Ok(match right {
            Right::Delete => codes!(delete_nothing, 0),
            Right::WriteTransaction => codes!(end_nothing, 3),
            _ => codes!(heartbeat, 3),
        })
    }
}
