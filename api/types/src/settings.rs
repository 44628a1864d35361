//! The settings of groups.

use crate::null_is_a_value;
use serde::{Deserialize, Serialize};

/// Response of `GET /v1/groups/{group}/config`. A group has settings even before it exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupConfig {
    #[serde(rename = "consumer.session.timeout.ms")]
    pub session_timeout_ms: u64,
    #[serde(rename = "consumer.heartbeat.interval.ms")]
    pub heartbeat_interval_ms: u64,
    #[serde(rename = "consumer.heartbeat.interval.pending.ms")]
    pub pending_interval_ms: u64,
    #[serde(rename = "consumer.assignment.interval.ms")]
    pub assignment_interval_ms: u64,
    #[serde(rename = "offsets.retention.minutes")]
    pub offsets_retention_minutes: u64,
    /// Maximum number of partitions that one run of the assignor `weighted` moves away from an
    /// owner that could keep them; 0 for no limit.
    #[serde(rename = "consumer.assignment.moves.max", default)]
    pub moves_max: u64,
    /// None in a response of an older server, as the next ones.
    #[serde(
        rename = "consumer.disconnect.timeout.ms",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub disconnect_timeout_ms: Option<u64>,
    #[serde(rename = "consumer.heartbeat.hold", default, skip_serializing_if = "Option::is_none")]
    pub heartbeat_hold: Option<u64>,
    // Those of Kafka Streams applications.
    #[serde(
        rename = "streams.session.timeout.ms",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub streams_session_timeout_ms: Option<u64>,
    #[serde(
        rename = "streams.heartbeat.interval.ms",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub streams_heartbeat_interval_ms: Option<u64>,
    #[serde(
        rename = "streams.initial.rebalance.delay.ms",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub streams_initial_delay_ms: Option<u64>,
    #[serde(
        rename = "streams.assignment.interval.ms",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub streams_assignment_interval_ms: Option<u64>,
    #[serde(
        rename = "streams.num.standby.replicas",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub streams_standbys: Option<u64>,
    #[serde(
        rename = "streams.task.offset.interval.ms",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub streams_offset_interval_ms: Option<u64>,
    #[serde(
        rename = "streams.acceptable.recovery.lag",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub streams_recovery_lag: Option<u64>,
}

/// Body of `PATCH /v1/groups/{group}/config`. An absent field (`None`) leaves the setting
/// unchanged, null (`Some(None)`) resets it to the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
