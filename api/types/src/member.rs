//! Requests and responses of group members: heartbeat and leave.

use crate::{LoadReport, Prepared, TopicPartitions, UpcomingTopic, null_as_default};
use serde::{Deserialize, Serialize};

/// Body of `POST /v1/groups/{group}/members/{member}/heartbeat`. It joins the group, renews the
/// session or confirms a revocation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct HeartbeatRequest {
    /// 0 to join or rejoin, otherwise the epoch of the last response.
    pub member_epoch: i32,
    /// 32 random hexadecimal digits, new at every process start.
    pub incarnation: String,
    /// Asserts that every earlier process with this member id is dead, so that the join need not
    /// wait for its session to expire.
    #[serde(default, deserialize_with = "null_as_default")]
    pub predecessor_dead: bool,
    /// Makes the member static: it can leave and return with `static`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance_id: Option<String>,
    /// The member's zone; used by the `rack-aware` assignor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    /// Share of the load relative to the other members, 0 to 1,000,000; 1 if never set. Used by the
    /// `weighted` and `load` assignors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity: Option<u64>,
    /// Maximum time to confirm a revocation, 1,000 to 3,600,000; 60,000 if not set at the join.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebalance_timeout_ms: Option<u64>,
    /// At most 100,000 topics; null leaves them unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscribed_topics: Option<Vec<String>>,
    /// Subscribes to the keys of the group, which are the partitions of the topic `@keys`. It is part
    /// of `subscribed_topics`: a request with either field replaces both.
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub keys: bool,
    /// Join only: the member runs a singleton job. The group's name becomes its only key, and the
    /// member subscribes to it.
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub singleton: bool,
    /// Join only: where the member accepts requests, for example `10.0.3.4:8080`. Routes contain
    /// this text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// RE2 expression that subscribes to topics by their whole name, in addition to
    /// subscribed_topics. An empty string removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscribed_regex: Option<String>,
    /// uniform, range, rack-aware, weighted or load. The group uses the assignor that most members
    /// request, unless `consumer.assignor` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub assignor: Option<String>,
    /// The partitions that the member still uses. Those that are in its assignment, and that it
    /// does not give up, may be left out. If absent, the heartbeat confirms no revocation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<Vec<TopicPartitions>>"))]
    pub owned: Option<Vec<Owned>>,
    /// Revision of the last assignment that the member has fully applied; absent or 0 before the
    /// first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub assignment_revision: Option<u64>,
    /// Long poll: the server delays the response until something changes for this member, at most
    /// this long. 0 disables it. The server limits it to 10,000 and to a third of `lease_ms`, and
    /// may respond up to a twelfth earlier.
    #[serde(default, deserialize_with = "null_as_default")]
    pub wait_ms: u64,
    /// How long the client waits for the response in addition to wait_ms; 5,000 if not set, at most
    /// 30,000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// Declares that the member stops partitions in `taken` at their last deadline (safety rule 14)
    /// and confirms each partition individually. Send this field, `leaving_ms` and `give_up` only
    /// if `accepts` in the last response names them.
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub obeys_taken: bool,
    /// The process is shutting down and can keep working for this long, 0 to 3,600,000. The member
    /// is assigned nothing new, and each of its partitions is freed as soon as its release is
    /// confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaving_ms: Option<u64>,
    /// Partitions that the member cannot work on, at most 1,000. They are reassigned, and this
    /// member does not get them back for ten minutes.
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub give_up: Vec<GiveUp>,
    /// Join only: the member loads the partitions in `upcoming` and reports them in `prepared`.
    /// Their current owners keep working until then.
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub prepares: bool,
    /// Join only: the member gets at most this many partitions. Partitions that no member has room
    /// for stay unowned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_partitions: Option<u32>,
    /// Join only: the member gets keys of these 1 to 100 pools, instead of the pool `default`.
    /// Requires `keys`. If the join is refused, do not retry without this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pools: Option<Vec<String>>,
    /// The preparations that have finished since the last accepted heartbeat, at most 1,000.
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub prepared: Vec<Prepared>,
    /// The process is shutting down. It is assigned nothing new, and each of its partitions is
    /// revoked when the next owner is prepared. Send `leaving_ms` to stop waiting. Requires
    /// `obeys_taken`.
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub handing_over: bool,
    /// The member's load. Send it every 10 s while `accepts` names `load`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<LoadReport>,
    /// The member's partitions that it is not working on. While `accepts` names `stalled`, every
    /// heartbeat lists them all. The server reads 100 entries and 10,000 partitions.
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub stalled: Vec<StallReport>,
    /// The response may have `granted` instead of `assignment`. Requires `obeys_taken`. Send it only
    /// if `accepts` in the last response names it.
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub differences: bool,
}

/// Partitions of one topic that are loading, or that are failing with the same error.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct StallReport {
    /// Topic name.
    pub topic: String,
    /// Partition numbers.
    pub partitions: Vec<i32>,
    /// The last error, of which 256 bytes are kept. Absent while the partitions are loading.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A partition that a member gives up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GiveUp {
    /// Topic name.
    pub topic: String,
    /// Partition number, starting at 0.
    pub partition: i32,
    /// Recorded in the group's history, for operators.
    pub reason: String,
}

/// Query of requests that depend on topics or settings. The leader responds only when it knows this
/// meta revision, which the header `x-baton-meta-revision` of an earlier change contains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MetaQuery {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_meta_revision: Option<u64>,
}

/// Partitions of one topic, in a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Owned {
    /// Topic name.
    pub topic: String,
    /// Partition numbers.
    pub partitions: Vec<i32>,
}

/// Response to a heartbeat.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HeartbeatResponse {
    /// Member id.
    pub member_id: String,
    /// Send it with the next heartbeat.
    pub member_epoch: i32,
    /// Increases whenever membership or subscriptions change.
    pub group_epoch: i32,
    /// Whether the member has reached its target, or what it is waiting for.
    pub member_state: MemberState,
    /// Time until the next heartbeat.
    pub heartbeat_interval_ms: u64,
    /// The member is removed after this time without a heartbeat.
    pub session_timeout_ms: u64,
    /// How long the member may use its partitions, counted from the time it *sent* the request.
    pub lease_ms: u64,
    /// Send it once the assignment is fully applied.
    pub assignment_revision: u64,
    /// All partitions of the member; null if the `assignment_revision` of the request is current,
    /// or if the response has `granted`.
    pub assignment: Option<Vec<AssignedTopic>>,
    /// The grants since the request's `assignment_revision`, if it asked for `differences`. The new
    /// assignment is the old one without `pending_revocation` and `taken`, and with these.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub granted: Option<Vec<AssignedTopic>>,
    /// With `granted`, the number of partitions in the new assignment. A member that arrives at
    /// another number discards the response, and retries without `differences`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub assignment_count: Option<u64>,
    /// The member stops these partitions, then confirms with this `assignment_revision`.
    pub pending_revocation: Vec<TopicPartitions>,
    /// The member stops using these partitions at their previous deadline: this response does not
    /// renew their lease (safety rule 14).
    pub taken: Vec<TopicPartitions>,
    /// The limit of the long poll that the server applied.
    pub waited_at_most_ms: u64,
    /// Warnings about an accepted request that did not have its full effect, and what to do.
    #[serde(default)]
    pub notices: Vec<Notice>,
    /// The newer fields that the next heartbeat may contain: `obeys_taken`, `leaving_ms`,
    /// `give_up`, `load`, `stalled`, `differences`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<String>"))]
    pub accepts: Vec<RequestField>,
    /// All partitions that the member is asked to prepare; absent if there are none, or if the
    /// request's revision is current. The member must not use them until they are granted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub upcoming: Vec<UpcomingTopic>,
}

/// An optional field of [`HeartbeatRequest`]. A member sends it only if `accepts` lists it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RequestField {
    ObeysTaken,
    LeavingMs,
    GiveUp,
    Load,
    Stalled,
    Differences,
    /// A field that this version does not know.
    #[serde(other)]
    Other,
}

/// A warning about an accepted heartbeat that did not have its full effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Notice {
    /// Machine-readable notice code.
    pub code: NoticeCode,
    /// What happened and what to do, in human-readable form.
    pub detail: String,
}

/// The kind of a [`Notice`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum NoticeCode {
    /// The subscription or other metadata was ignored: the request was treated as a retry.
    MetadataIgnored,
    /// The request does not confirm a revocation that the group waits for.
    RevocationUnconfirmed,
    /// The member subscribes to topics that do not exist.
    MissingTopics,
    /// The member's regular expression matches no topic.
    RegexMatchesNothing,
    /// The member subscribes to keys, and the group has none.
    NoKeys,
    /// The load report has invalid values, and was ignored.
    LoadIgnored,
    /// Some of the group's partitions are not assigned, because they exceed the state budget or the
    /// limit on a group's partitions.
    PartitionsWithheld,
    /// A kind that this version does not know.
    #[serde(other)]
    #[cfg_attr(feature = "schema", schemars(skip))]
    Other,
}

/// The state of a member's reconciliation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MemberState {
    Stable,
    UnrevokedPartitions,
    UnreleasedPartitions,
}

/// Granted partitions of one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AssignedTopic {
    /// Topic name.
    pub topic: String,
    /// 32 hexadecimal digits; a topic that is deleted and recreated gets a new id.
    pub topic_id: String,
    /// The granted partitions with their fencing tokens.
    pub partitions: Vec<AssignedPartition>,
}

/// One granted partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AssignedPartition {
    /// Partition number, starting at 0.
    pub partition: i32,
    /// The key's name, if the partition is a key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Fencing token; increases with every grant, below 2^53.
    pub token: u64,
    /// The key's value, which is fixed for this token. Absent if the key has none, or if the
    /// assignment of the request's `assignment_revision` already had this token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
}

/// Query of `DELETE /v1/groups/{group}/members/{member}`; the response has status 204.
///
/// A member that leaves sets `incarnation` and `assignment_revision`. An administrator who removes
/// a member sets only `force`, or `dead` and `incarnation`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LeaveQuery {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub assignment_revision: Option<u64>,
    /// True if a static member leaves temporarily: it keeps its place and its partitions for one
    /// session.
    #[serde(default, skip_serializing_if = "Option::is_none", rename = "static")]
    pub static_member: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub force: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead: Option<bool>,
}
