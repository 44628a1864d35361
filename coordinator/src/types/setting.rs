//! The names and ranges of group settings.

use super::{
    config::{ASSIGNOR_NAMES, GroupConfig},
    encoding::{FeatureLevel, current_level},
};
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{EnumAccess, Error, Unexpected, VariantAccess, Visitor},
};
use std::{fmt, ops::RangeInclusive};

/// One setting of a group. Settings are stored one by one, so that concurrent changes of different
/// settings do not overwrite each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Setting {
    SessionTimeout,
    HeartbeatInterval,
    PendingInterval,
    AssignmentInterval,
    OffsetsRetention,
    MovesMax,
    StreamsSessionTimeout,
    StreamsHeartbeatInterval,
    StreamsInitialDelay,
    StreamsAssignmentInterval,
    StreamsStandbys,
    StreamsOffsetInterval,
    StreamsRecoveryLag,
    DisconnectTimeout,
    HeartbeatHold,
    PrepareTimeout,
    StandbyReplicas,
    TakeoverTimeout,
    Assignor,
    MovePrice,
    ColdMoves,
    SuspendAfter,
}

/// The names of the variants, in their order.
const VARIANTS: &[&str] = &[
    "SessionTimeout",
    "HeartbeatInterval",
    "PendingInterval",
    "AssignmentInterval",
    "OffsetsRetention",
    "MovesMax",
    "StreamsSessionTimeout",
    "StreamsHeartbeatInterval",
    "StreamsInitialDelay",
    "StreamsAssignmentInterval",
    "StreamsStandbys",
    "StreamsOffsetInterval",
    "StreamsRecoveryLag",
    "DisconnectTimeout",
    "HeartbeatHold",
    "PrepareTimeout",
    "StandbyReplicas",
    "TakeoverTimeout",
    "Assignor",
    "MovePrice",
    "ColdMoves",
    "SuspendAfter",
];

impl Setting {
    /// The settings of consumer groups that every feature level has.
    pub const CONSUMER: [Setting; 6] = [
        Setting::SessionTimeout,
        Setting::HeartbeatInterval,
        Setting::PendingInterval,
        Setting::AssignmentInterval,
        Setting::OffsetsRetention,
        Setting::MovesMax,
    ];
    /// The settings of streams groups. Feature levels before 4 do not have them.
    pub const STREAMS: [Setting; 7] = [
        Setting::StreamsSessionTimeout,
        Setting::StreamsHeartbeatInterval,
        Setting::StreamsInitialDelay,
        Setting::StreamsAssignmentInterval,
        Setting::StreamsStandbys,
        Setting::StreamsOffsetInterval,
        Setting::StreamsRecoveryLag,
    ];
    /// The settings that feature level 5 adds.
    const SINCE_V0_3: [Setting; 6] = [
        Setting::HeartbeatHold,
        Setting::PrepareTimeout,
        Setting::StandbyReplicas,
        Setting::TakeoverTimeout,
        Setting::Assignor,
        Setting::MovePrice,
    ];
    const SINCE_V0_4: [Setting; 2] = [Setting::ColdMoves, Setting::SuspendAfter];
    /// All settings, in the order of the variants.
    pub fn all() -> impl Iterator<Item = Setting> {
        let earlier = Setting::CONSUMER.into_iter().chain(Setting::STREAMS);
        earlier
            .chain([Setting::DisconnectTimeout])
            .chain(Setting::SINCE_V0_3)
            .chain(Setting::SINCE_V0_4)
    }
    /// Whether every node of a cluster with this feature level can read the setting.
    pub fn is_known_at(self, level: FeatureLevel) -> bool {
        match Setting::SINCE_V0_3.contains(&self) {
            _ if Setting::SINCE_V0_4.contains(&self) => level >= FeatureLevel::V0_4,
            true => level >= FeatureLevel::V0_3,
            false => level >= FeatureLevel::V0_2 || Setting::CONSUMER.contains(&self),
        }
    }
    /// The name in configuration files and the API.
    pub fn name(self) -> &'static str {
        match self {
            Setting::SessionTimeout => "consumer.session.timeout.ms",
            Setting::HeartbeatInterval => "consumer.heartbeat.interval.ms",
            Setting::PendingInterval => "consumer.heartbeat.interval.pending.ms",
            Setting::AssignmentInterval => "consumer.assignment.interval.ms",
            Setting::OffsetsRetention => "offsets.retention.minutes",
            Setting::MovesMax => "consumer.assignment.moves.max",
            Setting::StreamsSessionTimeout => "streams.session.timeout.ms",
            Setting::StreamsHeartbeatInterval => "streams.heartbeat.interval.ms",
            Setting::StreamsInitialDelay => "streams.initial.rebalance.delay.ms",
            Setting::StreamsAssignmentInterval => "streams.assignment.interval.ms",
            Setting::StreamsStandbys => "streams.num.standby.replicas",
            Setting::StreamsOffsetInterval => "streams.task.offset.interval.ms",
            Setting::StreamsRecoveryLag => "streams.acceptable.recovery.lag",
            Setting::DisconnectTimeout => "consumer.disconnect.timeout.ms",
            Setting::HeartbeatHold => "consumer.heartbeat.hold",
            Setting::PrepareTimeout => "consumer.prepare.timeout.ms",
            Setting::StandbyReplicas => "consumer.standby.replicas",
            Setting::TakeoverTimeout => "consumer.takeover.timeout.ms",
            Setting::Assignor => "consumer.assignor",
            Setting::MovePrice => "consumer.load.move.price",
            Setting::ColdMoves => "consumer.prepare.cold.moves",
            Setting::SuspendAfter => "consumer.suspend.after.crashes",
        }
    }
    /// The setting with this name.
    pub fn named(name: &str) -> Option<Setting> {
        Setting::all().find(|s| s.name() == name)
    }
    /// The names that the values from 1 on stand for. Empty if the setting is a number.
    pub fn choices(self) -> &'static [&'static str] {
        if self == Setting::Assignor { &ASSIGNOR_NAMES } else { &[] }
    }
    /// The name that a value stands for.
    pub fn choice(self, value: u64) -> Option<&'static str> {
        self.choices().get(usize::try_from(value.checked_sub(1)?).ok()?).copied()
    }
    /// The value that a user has written. The error says what is expected.
    pub fn parse(self, text: &str) -> Result<u64, String> {
        match self.choices() {
            [] => text.trim().parse().map_err(|_| format!("{text} is not a number")),
            names => (1..)
                .zip(names)
                .find(|(_, name)| **name == text.trim())
                .map(|(n, _)| n)
                .ok_or_else(|| format!("{text} is not one of {}", names.join(", "))),
        }
    }
    /// The allowed values.
    pub fn range(self) -> RangeInclusive<u64> {
        const INT_MAX: u64 = i32::MAX as u64;
        match self {
            Setting::SessionTimeout => 3_000..=1_800_000,
            Setting::HeartbeatInterval => 100..=15_000,
            Setting::PendingInterval | Setting::AssignmentInterval => 0..=15_000,
            Setting::OffsetsRetention => 1..=5_256_000,
            Setting::MovesMax => 0..=1_000_000_000,
            Setting::StreamsSessionTimeout => 45_000..=60_000,
            Setting::StreamsHeartbeatInterval => 5_000..=15_000,
            Setting::StreamsInitialDelay | Setting::StreamsRecoveryLag => 0..=INT_MAX,
            Setting::StreamsAssignmentInterval => 0..=15_000,
            Setting::StreamsStandbys => 0..=2,
            Setting::StreamsOffsetInterval => 15_000..=INT_MAX,
            Setting::DisconnectTimeout | Setting::TakeoverTimeout => 0..=1_800_000,
            Setting::HeartbeatHold | Setting::StandbyReplicas | Setting::ColdMoves => 0..=1,
            Setting::SuspendAfter => 0..=100,
            Setting::PrepareTimeout => 1_000..=86_400_000,
            Setting::Assignor => 0..=ASSIGNOR_NAMES.len() as u64,
            Setting::MovePrice => 25..=1_000,
        }
    }
    pub(super) fn of(self, config: &mut GroupConfig) -> &mut u64 {
        match self {
            Setting::SessionTimeout => &mut config.session_timeout_ms,
            Setting::HeartbeatInterval => &mut config.heartbeat_interval_ms,
            Setting::PendingInterval => &mut config.pending_interval_ms,
            Setting::AssignmentInterval => &mut config.assignment_interval_ms,
            Setting::OffsetsRetention => &mut config.offsets_retention_minutes,
            Setting::MovesMax => &mut config.moves_max,
            Setting::StreamsSessionTimeout => &mut config.streams.session_timeout_ms,
            Setting::StreamsHeartbeatInterval => &mut config.streams.heartbeat_interval_ms,
            Setting::StreamsInitialDelay => &mut config.streams.initial_delay_ms,
            Setting::StreamsAssignmentInterval => &mut config.streams.assignment_interval_ms,
            Setting::StreamsStandbys => &mut config.streams.standbys,
            Setting::StreamsOffsetInterval => &mut config.streams.offset_interval_ms,
            Setting::StreamsRecoveryLag => &mut config.streams.recovery_lag,
            Setting::DisconnectTimeout => &mut config.disconnect_timeout.0,
            Setting::HeartbeatHold => &mut config.heartbeat_hold.0,
            Setting::PrepareTimeout => &mut config.prepare_timeout.0,
            Setting::StandbyReplicas => &mut config.standby_replicas,
            Setting::TakeoverTimeout => &mut config.takeover_timeout_ms,
            Setting::Assignor => &mut config.assignor,
            Setting::MovePrice => &mut config.move_price.0,
            Setting::ColdMoves => &mut config.cold_moves,
            Setting::SuspendAfter => &mut config.suspend_after,
        }
    }
}

/// The format of a feature level lists only its own settings. A newer setting is still read: logs can
/// hold one in a command of an older level, which must be refused and not stop the meta group.
impl<'de> Deserialize<'de> for Setting {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let known = &VARIANTS[..Setting::all().filter(|s| s.is_known_at(current_level())).count()];
        d.deserialize_enum("Setting", known, SettingVisitor)
    }
}

struct SettingVisitor;

impl<'de> Visitor<'de> for SettingVisitor {
    type Value = Setting;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a setting of a group")
    }
    fn visit_enum<A: EnumAccess<'de>>(self, data: A) -> Result<Setting, A::Error> {
        let (VariantIndex(index), content) = data.variant()?;
        content.unit_variant()?;
        Setting::all().nth(index).ok_or_else(|| {
            A::Error::invalid_value(Unexpected::Unsigned(index as u64), &"a known setting")
        })
    }
}

/// A variant by its number (bincode) or by its name (MessagePack).
struct VariantIndex(usize);

impl<'de> Deserialize<'de> for VariantIndex {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        struct Identifier;
        impl Visitor<'_> for Identifier {
            type Value = VariantIndex;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("the name of a setting")
            }
            fn visit_u64<E: Error>(self, index: u64) -> Result<VariantIndex, E> {
                Ok(VariantIndex(index as usize))
            }
            fn visit_str<E: Error>(self, name: &str) -> Result<VariantIndex, E> {
                let index = VARIANTS.iter().position(|v| *v == name);
                index.map(VariantIndex).ok_or_else(|| E::unknown_variant(name, VARIANTS))
            }
        }
        d.deserialize_identifier(Identifier)
    }
}
