//! The settings of groups.

use crate::null_is_a_value;
use serde::{Deserialize, Serialize};

/// The name of [`GroupConfig::session_timeout_ms`].
pub const SESSION_TIMEOUT_SETTING: &str = "consumer.session.timeout.ms";

/// Response of `GET /v1/groups/{group}/config`. A group has settings even before it exists.
// The response of an older server lacks the settings that are `Option`s.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroupConfig {
    /// A member that sends no heartbeat for this long is removed. Must be at least three heartbeat
    /// intervals. If unset, members that use Kafka's consumer protocol get 45000.
    #[serde(rename = "consumer.session.timeout.ms")]
    pub session_timeout_ms: u64,
    /// Time between a member's heartbeats.
    #[serde(rename = "consumer.heartbeat.interval.ms")]
    pub heartbeat_interval_ms: u64,
    /// Shorter heartbeat interval for members with a pending change; 0 disables it.
    #[serde(rename = "consumer.heartbeat.interval.pending.ms")]
    pub pending_interval_ms: u64,
    /// Minimum time between target assignments. Unless it is 0, a burst of joins delays the next
    /// target by up to 10 s.
    #[serde(rename = "consumer.assignment.interval.ms")]
    pub assignment_interval_ms: u64,
    /// If set, offsets that no member uses expire once the group has not changed for this long,
    /// and so does an empty group. If not, offsets never expire, and a group without members, keys
    /// and offsets is deleted after 7 days.
    #[serde(rename = "offsets.retention.minutes")]
    pub offsets_retention_minutes: u64,
    /// Maximum number of partitions that one run of the `weighted` or `load` assignor moves away
    /// from an owner that could keep them; 0 for no limit.
    #[serde(rename = "consumer.assignment.moves.max", default)]
    pub moves_max: u64,
    /// A Kafka client whose connection has closed is removed if it does not return within this
    /// time; 0 disables it. A consumer that is only cut off or slow may then keep reading partitions
    /// that have a new owner. Static members are never removed early.
    #[serde(
        rename = "consumer.disconnect.timeout.ms",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub disconnect_timeout_ms: Option<u64>,
    /// 1: the response to a Kafka client's heartbeat may wait until the assignment changes, which
    /// speeds up rebalances. 0: it is sent at once.
    #[serde(rename = "consumer.heartbeat.hold", default, skip_serializing_if = "Option::is_none")]
    pub heartbeat_hold: Option<u64>,
    /// A preparation that takes longer is overdue. A group also needs attention if an owner loads a
    /// partition for longer.
    #[serde(
        rename = "consumer.prepare.timeout.ms",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub prepare_timeout_ms: Option<u64>,
    /// 1: for each partition, another member with `prepare` keeps its state loaded and takes over if
    /// the owner dies. 0: no standbys.
    #[serde(
        rename = "consumer.standby.replicas",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub standby_replicas: Option<u64>,
    /// A worker whose connection closes is removed if it sends no heartbeat within this time; 0
    /// disables it, otherwise 100 up to the session timeout. A worker that is only cut off may then
    /// keep working until its lease expires, so set it only if all side effects are fenced. Static
    /// members are never removed early.
    #[serde(
        rename = "consumer.takeover.timeout.ms",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub takeover_timeout_ms: Option<u64>,
    /// The group's assignor; absent if its members vote. Members that request `range` override it.
    #[serde(rename = "consumer.assignor", default, skip_serializing_if = "Option::is_none")]
    pub assignor: Option<String>,
    /// What a move of the `load` assignor has to gain, as a percentage of the default price. A
    /// higher value means fewer moves and a less even group.
    #[serde(rename = "consumer.load.move.price", default, skip_serializing_if = "Option::is_none")]
    pub move_price: Option<u64>,
    /// 1: a partition moves even if its next owner has failed to prepare it. 0: the move is
    /// postponed, unless the current owner is shutting down.
    #[serde(
        rename = "consumer.prepare.cold.moves",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub cold_moves: Option<u64>,
    /// Baton suspends a key for 1 to 16 minutes after this many members have crashed while they had
    /// it; 0 disables it, otherwise at least 3. It can suspend innocent keys too.
    #[serde(
        rename = "consumer.suspend.after.crashes",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub suspend_after_crashes: Option<u64>,
    /// A Kafka Streams member that sends no heartbeat for this long is removed.
    #[serde(
        rename = "streams.session.timeout.ms",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub streams_session_timeout_ms: Option<u64>,
    /// Time between a Kafka Streams member's heartbeats.
    #[serde(
        rename = "streams.heartbeat.interval.ms",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub streams_heartbeat_interval_ms: Option<u64>,
    /// How long an empty Kafka Streams group waits for more members before it assigns tasks.
    #[serde(
        rename = "streams.initial.rebalance.delay.ms",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub streams_initial_delay_ms: Option<u64>,
    /// Minimum time between task assignments in a Kafka Streams application.
    #[serde(
        rename = "streams.assignment.interval.ms",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub streams_assignment_interval_ms: Option<u64>,
    /// Number of standby tasks for each task with state. The application's own setting is ignored.
    #[serde(
        rename = "streams.num.standby.replicas",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub streams_standbys: Option<u64>,
    /// How often Kafka Streams members report how far the state of their tasks is.
    #[serde(
        rename = "streams.task.offset.interval.ms",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub streams_offset_interval_ms: Option<u64>,
    /// Number of records that a standby task may lag by and still count as up to date.
    #[serde(
        rename = "streams.acceptable.recovery.lag",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub streams_recovery_lag: Option<u64>,
}

/// Body of `PATCH /v1/groups/{group}/config`. An absent field leaves the setting unchanged, null
/// resets it to the default.
// Absent is `None`, null is `Some(None)`. The fields have the descriptions of `GroupConfig`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GroupConfigPatch {
    #[serde(
        rename = "consumer.session.timeout.ms",
        default,
        deserialize_with = "null_is_a_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub session_timeout_ms: Option<Option<u64>>,
    #[serde(
        rename = "consumer.heartbeat.interval.ms",
        default,
        deserialize_with = "null_is_a_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub heartbeat_interval_ms: Option<Option<u64>>,
    #[serde(
        rename = "consumer.heartbeat.interval.pending.ms",
        default,
        deserialize_with = "null_is_a_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub pending_interval_ms: Option<Option<u64>>,
    #[serde(
        rename = "consumer.assignment.interval.ms",
        default,
        deserialize_with = "null_is_a_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub assignment_interval_ms: Option<Option<u64>>,
    #[serde(
        rename = "offsets.retention.minutes",
        default,
        deserialize_with = "null_is_a_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub offsets_retention_minutes: Option<Option<u64>>,
    #[serde(
        rename = "consumer.assignment.moves.max",
        default,
        deserialize_with = "null_is_a_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub moves_max: Option<Option<u64>>,
    #[serde(
        rename = "consumer.disconnect.timeout.ms",
        default,
        deserialize_with = "null_is_a_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub disconnect_timeout_ms: Option<Option<u64>>,
    #[serde(
        rename = "consumer.heartbeat.hold",
        default,
        deserialize_with = "null_is_a_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub heartbeat_hold: Option<Option<u64>>,
    #[serde(
        rename = "consumer.prepare.timeout.ms",
        default,
        deserialize_with = "null_is_a_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub prepare_timeout_ms: Option<Option<u64>>,
    #[serde(
        rename = "consumer.standby.replicas",
        default,
        deserialize_with = "null_is_a_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub standby_replicas: Option<Option<u64>>,
    #[serde(
        rename = "consumer.takeover.timeout.ms",
        default,
        deserialize_with = "null_is_a_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub takeover_timeout_ms: Option<Option<u64>>,
    #[serde(
        rename = "consumer.assignor",
        default,
        deserialize_with = "null_is_a_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub assignor: Option<Option<String>>,
    #[serde(
        rename = "consumer.load.move.price",
        default,
        deserialize_with = "null_is_a_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub move_price: Option<Option<u64>>,
    #[serde(
        rename = "consumer.prepare.cold.moves",
        default,
        deserialize_with = "null_is_a_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub cold_moves: Option<Option<u64>>,
    #[serde(
        rename = "consumer.suspend.after.crashes",
        default,
        deserialize_with = "null_is_a_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub suspend_after_crashes: Option<Option<u64>>,
    #[serde(
        rename = "streams.session.timeout.ms",
        default,
        deserialize_with = "null_is_a_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub streams_session_timeout_ms: Option<Option<u64>>,
    #[serde(
        rename = "streams.heartbeat.interval.ms",
        default,
        deserialize_with = "null_is_a_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub streams_heartbeat_interval_ms: Option<Option<u64>>,
    #[serde(
        rename = "streams.initial.rebalance.delay.ms",
        default,
        deserialize_with = "null_is_a_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub streams_initial_delay_ms: Option<Option<u64>>,
    #[serde(
        rename = "streams.assignment.interval.ms",
        default,
        deserialize_with = "null_is_a_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub streams_assignment_interval_ms: Option<Option<u64>>,
    #[serde(
        rename = "streams.num.standby.replicas",
        default,
        deserialize_with = "null_is_a_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub streams_standbys: Option<Option<u64>>,
    #[serde(
        rename = "streams.task.offset.interval.ms",
        default,
        deserialize_with = "null_is_a_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub streams_offset_interval_ms: Option<Option<u64>>,
    #[serde(
        rename = "streams.acceptable.recovery.lag",
        default,
        deserialize_with = "null_is_a_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub streams_recovery_lag: Option<Option<u64>>,
}

/// Response of `GET /v1/groups/{group}/settings`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SettingList {
    /// All settings. `GroupConfig` describes them.
    pub settings: Vec<SettingView>,
}

/// One setting of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SettingView {
    /// Name of the setting.
    pub name: String,
    /// The group's own value; null if the default applies.
    pub value: Option<u64>,
    /// The value for groups that do not set it.
    pub default: u64,
    /// The default for members of Kafka's consumer protocol; null if it is the same.
    pub kafka_default: Option<u64>,
    /// The lowest allowed value.
    pub min: u64,
    /// The highest allowed value.
    pub max: u64,
    /// Set if `GroupConfig` has a name for the setting. The values from 1 on stand for these names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub choices: Vec<String>,
}
