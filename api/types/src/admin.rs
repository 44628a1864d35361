//! Requests and responses for topics, groups, settings and the cluster.

pub use crate::{
    history::*,
    settings::{GroupConfig, GroupConfigPatch, SettingList, SettingView},
};

use crate::{GroupHealth, PreparationView, StreamsView, TopicPartitions, member::MemberState};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Body of `PUT /v1/topics/{topic}`, which creates a topic or adds partitions to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TopicRequest {
    /// 1 to 100,000. A topic cannot lose partitions.
    pub partitions: i32,
}

/// Body and response of `/v1/topics/{topic}/layout`: properties of partitions that the `rack-aware`
/// and `weighted` assignors use. The lists may be shorter than the topic; the other partitions have
/// no zones and weight 1.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TopicLayout {
    /// For each partition, the zones close to it, at most 16. Used by the `rack-aware` assignor.
    #[serde(default, deserialize_with = "crate::limited::zones")]
    pub zones: Vec<Vec<String>>,
    /// The weight of each partition. Used by the `weighted` assignor.
    #[serde(default, deserialize_with = "crate::limited::list_or_null")]
    pub weights: Vec<u32>,
}

/// Query of `GET /v1/groups/{group}` and its `/assignment`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DescribeQuery {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_meta_revision: Option<u64>,
}

/// A topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TopicView {
    /// Topic name.
    pub topic: String,
    /// 32 hexadecimal digits; a topic that is deleted and recreated gets a new id.
    pub topic_id: String,
    /// Number of partitions.
    pub partitions: i32,
    /// Whether the topic belongs to the upstream Kafka cluster.
    #[serde(default)]
    pub upstream: bool,
}

/// One page of a list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Page<T> {
    /// The items on this page, ordered by name.
    pub items: Vec<T>,
    /// Value of `page` for the next page; null on the last page.
    pub next: Option<String>,
    /// Set if the response is the local state of one node: the revision or log index that the node
    /// has applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of_index: Option<u64>,
}

/// Query of `GET /v1/groups` and `GET /v1/topics`. Topics have no `state` and no `type`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ListQuery {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<GroupState>,
    #[serde(default, skip_serializing_if = "Option::is_none", rename = "type")]
    pub kind: Option<GroupType>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// The `next` of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page: Option<String>,
}

/// The state of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum GroupState {
    Empty,
    Assigning,
    Reconciling,
    Stable,
    PreparingRebalance,
    CompletingRebalance,
    Dead,
}

/// The protocol of a group. Kafka Streams groups are `consumer`, and their `protocol_type` is
/// `streams`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum GroupType {
    Consumer,
    Classic,
}

/// What the members of a group are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum GroupClients {
    /// All members use Baton's own protocol.
    Workers,
    /// Some members are Kafka clients.
    Kafka,
}

/// A group in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroupSummary {
    /// Group id.
    pub group: String,
    /// Whether the members are workers or Kafka clients; absent if an empty group does not tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clients: Option<GroupClients>,
    /// Whether the coordinator (`consumer`) or a member (`classic`) computes the assignment.
    #[serde(rename = "type")]
    pub kind: GroupType,
    /// Whether the group is empty, rebalancing or stable.
    pub state: GroupState,
    /// Number of members.
    pub members: u64,
    /// Increases with every change to the group.
    pub revision: u64,
    /// Number of partitions of the subscribed topics; null if the members are Kafka clients other
    /// than consumers.
    #[serde(default)]
    pub partitions: Option<u64>,
    /// Number of stalled partitions: they have no owner, or their owner has stopped sending
    /// heartbeats. Null if unknown.
    #[serde(default)]
    pub unowned_partitions: Option<u64>,
    /// Why the group needs attention; null if it does not.
    #[serde(default)]
    pub problem: Option<String>,
    /// Machine-readable problem code; absent if it has no code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem_code: Option<GroupProblemCode>,
    /// How long the problem has lasted; null if unknown.
    #[serde(default)]
    pub problem_since_ms: Option<u64>,
    /// The protocol type that the members of a classic group send, for example `consumer`. It is
    /// `streams` for a Kafka Streams application, whose `type` is `consumer` and whose partitions
    /// are tasks.
    #[serde(default)]
    pub protocol_type: Option<String>,
    /// How many bytes of the state budget the group uses; absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_bytes: Option<u64>,
}

/// Why a group needs attention. Later versions may add codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum GroupProblemCode {
    /// The group's shard has no quorum, so the group cannot change.
    NoQuorum,
    /// A code that this version does not know.
    #[serde(other)]
    #[cfg_attr(feature = "schema", schemars(skip))]
    Other,
}

/// Response of `GET /v1/groups/{group}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroupView {
    /// Group id.
    pub group: String,
    /// Whether the coordinator (`consumer`) or a member (`classic`) computes the assignment.
    #[serde(rename = "type")]
    pub kind: GroupType,
    /// Whether the group is empty, rebalancing or stable.
    pub state: GroupState,
    /// Increases whenever membership or subscriptions change.
    pub group_epoch: i32,
    /// The group epoch that the target assignment was computed for.
    pub target_epoch: i32,
    /// The assignor that computes the target assignment.
    pub assignor: String,
    /// The current members.
    pub members: Vec<MemberView>,
    /// Subscribed topics that do not exist.
    #[serde(default)]
    pub missing_topics: Vec<String>,
    /// Number of keys, including removed ones that still have an owner; absent without keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<u64>,
    /// Number of partitions that are unowned because every member is at its `max_partitions`; absent
    /// if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unplaced: Option<u64>,
    /// The number of keys in each pool that no member serves; absent if there are none, or if no
    /// member subscribes to keys.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unserved_pools: BTreeMap<String, u64>,
    /// Partitions that removed members may still use.
    pub holds: Vec<HoldView>,
    /// Members that are delaying the rebalance or have stopped sending heartbeats.
    pub stuck_because: Vec<StuckView>,
    /// Why the group is quarantined; null if it is not.
    #[serde(default)]
    pub quarantined: Option<String>,
    /// Time until rebalancing resumes; null if it is not paused.
    #[serde(default)]
    pub paused_for_ms: Option<u64>,
    /// Generation of a classic group; null in a consumer group.
    #[serde(default)]
    pub generation: Option<i32>,
    /// The protocol type that the members of a classic group send, for example `consumer`. It is
    /// `streams` for a Kafka Streams application, whose `type` is `consumer` and whose partitions
    /// are tasks.
    #[serde(default)]
    pub protocol_type: Option<String>,
    /// The assignment strategy that the members of a classic group share.
    #[serde(default)]
    pub protocol: Option<String>,
    /// The topology of a Kafka Streams application; null in other groups.
    #[serde(default)]
    pub streams: Option<StreamsView>,
    /// Stalls, suspensions, postponed moves and crashes; absent if there is nothing to report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<GroupHealth>,
}

/// A member of a described group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemberView {
    /// Member id.
    pub member_id: String,
    /// Id of a static member; null for other members.
    pub instance_id: Option<String>,
    /// Identifies the process, in 32 hexadecimal digits. With authentication it differs from the
    /// incarnation that the member sends.
    pub incarnation: String,
    /// The epoch that the member has reached; in a classic group, the generation.
    pub member_epoch: i32,
    /// Whether the member has reached its target, or what it is waiting for.
    pub member_state: MemberState,
    /// Partitions that the member owns and may keep using.
    pub assigned: Vec<TopicPartitions>,
    /// Partitions that the member has not released yet.
    pub pending_revocation: Vec<TopicPartitions>,
    /// Partitions that the member owns after the rebalance.
    pub target: Vec<TopicPartitions>,
    /// The topics that the member subscribes to by name; `@keys` stands for the group's keys.
    #[serde(default)]
    pub subscribed_topics: Vec<String>,
    /// Also subscribes to topics whose whole name matches.
    #[serde(default)]
    pub subscribed_regex: Option<String>,
    /// The member's zone.
    #[serde(default)]
    pub rack: Option<String>,
    /// The member is handing over its partitions. The drain lasts until its process exits.
    #[serde(default)]
    pub draining: bool,
    /// The member is removed after this time without a heartbeat.
    pub session_remaining_ms: u64,
    /// The member's protocol: Baton's, or one of Kafka's.
    #[serde(rename = "type", default)]
    pub kind: MemberType,
    /// The name that a Kafka client gives itself.
    #[serde(default)]
    pub client_id: Option<String>,
    /// The address that the member joined from; null if unknown.
    #[serde(default)]
    pub host: Option<String>,
    /// Where the member accepts requests; absent if it has not advertised an address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Unix time of the last join in milliseconds; null if unknown.
    #[serde(default)]
    pub joined_at_ms: Option<u64>,
    /// Time since the last heartbeat, or since the leader took over if that was later.
    #[serde(default)]
    pub since_heartbeat_ms: u64,
    /// Kafka Streams standby tasks: the member replicates their state so that it can take them
    /// over.
    #[serde(default)]
    pub standby: Vec<TopicPartitions>,
    /// The member prepares partitions before they move to it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub prepares: bool,
    /// The maximum number of partitions the member accepts; absent if there is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_partitions: Option<u32>,
    /// The pools that the member serves; absent if it has named none, and so serves `default`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pools: Vec<String>,
    /// The process is shutting down and keeps working until its partitions' next owners are
    /// prepared.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub handing_over: bool,
    /// Partitions that are planned to move to the member, and partitions for which it is the
    /// standby.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub upcoming: Vec<PreparationView>,
}

/// The protocol of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
#[serde(rename_all = "snake_case")]
pub enum MemberType {
    /// Baton's protocol over HTTP.
    #[default]
    Http,
    /// Kafka's consumer protocol (KIP-848).
    Consumer,
    /// Kafka's classic protocol.
    Classic,
}

/// A partition that a removed member may still use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HoldView {
    /// Topic name.
    pub topic: String,
    /// Partition number, starting at 0.
    pub partition: i32,
    /// The key's name, if the partition is a key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The removed member that may still use the partition.
    pub member_id: String,
    /// Identifies that member's process, in 32 hexadecimal digits. It can be absent until the
    /// upgrade to 0.6 has finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<String>,
    /// The partition is free after this time.
    pub remaining_ms: u64,
}

/// A member that is delaying the rebalance because it has not released a partition, or that owns
/// the partition and has stopped sending heartbeats.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StuckView {
    /// The member that has not released the partition or has stopped sending heartbeats.
    pub member_id: String,
    /// Topic name.
    pub topic: String,
    /// Partition number, starting at 0.
    pub partition: i32,
    /// The key's name, if the partition is a key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Time since this member last changed, or since its last heartbeat if it is silent.
    pub since_ms: u64,
    /// Upper limit for the delay.
    pub at_most_ms: u64,
    /// What the group is waiting for, in human-readable form.
    #[serde(default)]
    pub reason: String,
}

/// Response of `POST /v1/groups/{group}/rebalance`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RebalanceResponse {
    /// The rebalance is complete when `target_epoch` of the group is at least this epoch and its
    /// state is `stable`. In a classic group: the generation that the rebalance replaces.
    pub group_epoch: i32,
}

/// Query of `DELETE /v1/groups/{group}`; the response has status 204.
///
/// `force` deletes the group although partitions are held. A removed member and a new owner may
/// then use the same partition. It also deletes a group with keys, or one whose members have all
/// left temporarily.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeleteGroupQuery {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub force: Option<bool>,
    /// Deletes a group with keys, but not one with held partitions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<bool>,
}

/// Response of `GET /v1/groups/{group}/assignment`: all partitions of all subscribed topics.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AssignmentResponse {
    /// Each partition with its owner.
    pub partitions: Vec<OwnerView>,
}

/// A partition and its owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OwnerView {
    /// Topic name.
    pub topic: String,
    /// Partition number, starting at 0.
    pub partition: i32,
    /// The key's name, if the partition is a key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Member id; null if the partition has no owner.
    pub owner: Option<String>,
    /// The owner's fencing token.
    pub token: Option<u64>,
    /// Whether the partition is in use, being revoked, held for a removed member, or free.
    pub state: OwnerState,
}

/// The state of a partition in the owner map.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum OwnerState {
    Assigned,
    PendingRevocation,
    Held,
    Free,
}

/// Response of `GET /v1/whoami`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Whoami {
    /// `anonymous` without authentication.
    pub principal: String,
    /// `read`, `member` or `admin`.
    pub role: String,
    /// The prefixes of the groups that the caller can read; absent if it can read all groups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// The prefixes of the groups that the caller's role applies to; absent if it applies to all.
    /// A member's token may read more groups than it can change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub role_groups: Vec<String>,
}
