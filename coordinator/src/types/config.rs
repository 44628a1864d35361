//! Group settings and limits. Values are checked where they enter the system.

use super::encoding::{is_zero, since_v0_2, since_v0_3, since_v0_4};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub use super::{setting::Setting, streams::StreamsConfig};

/// The settings of a group that can be changed at run time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupConfig {
    /// `consumer.session.timeout.ms`, 3,000–1,800,000.
    pub session_timeout_ms: u64,
    /// `consumer.heartbeat.interval.ms`, 100–15,000.
    pub heartbeat_interval_ms: u64,
    /// `consumer.heartbeat.interval.pending.ms`: the interval for members that are not at the
    /// target. 0 disables it.
    pub pending_interval_ms: u64,
    /// `consumer.assignment.interval.ms`: the minimum time between two computations of the target.
    pub assignment_interval_ms: u64,
    /// `offsets.retention.minutes`: how long after its last change a group keeps offsets that no
    /// member uses, and an empty group is kept. The default applies only to empty groups.
    pub offsets_retention_minutes: u64,
    /// `consumer.assignment.moves.max`: how many partitions the assignors `weighted` and `load` may
    /// move at once although their owner could keep them. 0 means no limit.
    pub moves_max: u64,
    /// Those of groups of Kafka Streams applications.
    #[serde(default, with = "since_v0_2", skip_serializing_if = "StreamsConfig::is_default")]
    pub streams: StreamsConfig,
    #[serde(default, with = "since_v0_2", skip_serializing_if = "DisconnectTimeout::is_default")]
    pub disconnect_timeout: DisconnectTimeout,
    #[serde(default, with = "since_v0_3", skip_serializing_if = "HeartbeatHold::is_on")]
    pub heartbeat_hold: HeartbeatHold,
    #[serde(default, with = "since_v0_3", skip_serializing_if = "PrepareTimeout::is_default")]
    pub prepare_timeout: PrepareTimeout,
    /// `consumer.standby.replicas`: 1 if another member keeps each partition prepared.
    #[serde(default, with = "since_v0_3", skip_serializing_if = "is_zero")]
    pub standby_replicas: u64,
    /// `consumer.takeover.timeout.ms`: an HTTP member whose long poll was aborted is removed if it
    /// sends no heartbeat within this time (`safety.md` 44). 0 disables it.
    #[serde(default, with = "since_v0_3", skip_serializing_if = "is_zero")]
    pub takeover_timeout_ms: u64,
    /// `consumer.assignor`: the position of a name in [`ASSIGNOR_NAMES`], from 1. 0: members vote.
    #[serde(default, with = "since_v0_3", skip_serializing_if = "is_zero")]
    pub assignor: u64,
    #[serde(default, with = "since_v0_3", skip_serializing_if = "MovePrice::is_default")]
    pub move_price: MovePrice,
    /// `consumer.prepare.cold.moves`: 1 if a partition moves although its preparation has failed.
    #[serde(default, with = "since_v0_4", skip_serializing_if = "is_zero")]
    pub cold_moves: u64,
    /// `consumer.suspend.after.crashes`: the strikes from which a key is suspended. 0 disables it.
    #[serde(default, with = "since_v0_4", skip_serializing_if = "is_zero")]
    pub suspend_after: u64,
}

/// `consumer.load.move.price`: what a move by load has to gain, in percent of the usual price.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct MovePrice(pub u64);

impl MovePrice {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
impl Default for MovePrice {
    fn default() -> Self {
        Self(100)
    }
}

/// The shortest `consumer.takeover.timeout.ms`. A live member needs this long to retry.
const TAKEOVER_MIN_MS: u64 = 100;

/// `consumer.prepare.timeout.ms`: a preparation that takes longer is overdue.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct PrepareTimeout(pub u64);

impl PrepareTimeout {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
impl Default for PrepareTimeout {
    fn default() -> Self {
        Self(600_000)
    }
}

/// `consumer.heartbeat.hold`: 1 if a Kafka member's heartbeat may become a long poll, 0 if its
/// response is sent at once.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct HeartbeatHold(pub u64);

impl HeartbeatHold {
    pub fn is_on(&self) -> bool {
        self.0 != 0
    }
}
impl Default for HeartbeatHold {
    fn default() -> Self {
        Self(1)
    }
}

/// `consumer.disconnect.timeout.ms`: a dynamic Kafka member whose connection has ended counts as dead
/// if it does not return within this time. 0: when its session ends.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct DisconnectTimeout(pub u64);

impl DisconnectTimeout {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
impl Default for DisconnectTimeout {
    /// The value that stored formats omit. It applies only if an operator has set it.
    fn default() -> Self {
        Self(15_000)
    }
}
impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            session_timeout_ms: 15_000,
            heartbeat_interval_ms: 1_000,
            pending_interval_ms: 100,
            assignment_interval_ms: 100,
            offsets_retention_minutes: 10_080,
            moves_max: 0,
            streams: StreamsConfig::default(),
            disconnect_timeout: DisconnectTimeout::default(),
            heartbeat_hold: HeartbeatHold::default(),
            prepare_timeout: PrepareTimeout::default(),
            standby_replicas: 0,
            takeover_timeout_ms: 0,
            assignor: 0,
            move_price: MovePrice::default(),
            cold_moves: 0,
            suspend_after: 0,
        }
    }
}

/// The settings of a group that differ from the defaults.
pub type Overrides = BTreeMap<Setting, u64>;

impl GroupConfig {
    /// The heartbeat interval of Kafka clients that cannot use a short one, unless the group sets
    /// its own. It is Kafka's default if the session allows it (`safety.md` 37).
    pub fn kafka_interval_ms(&self) -> u64 {
        (self.session_timeout_ms / 3).min(5_000)
    }

    /// The defaults with these overrides.
    pub fn with(overrides: &Overrides) -> GroupConfig {
        let mut c = GroupConfig::default();
        for (s, v) in overrides {
            *s.of(&mut c) = *v;
        }
        c
    }
    /// The value of a setting.
    pub fn get(&self, setting: Setting) -> u64 {
        *setting.of(&mut self.clone())
    }
    /// The assignor that an operator has chosen.
    pub fn chosen_assignor(&self) -> Option<&'static str> {
        Setting::Assignor.choice(self.assignor)
    }
    /// Checks all ranges. The error contains the name of the setting and what is allowed.
    pub fn validate(&self) -> Result<(), (String, String)> {
        let mut c = self.clone();
        for s in Setting::all() {
            let (v, range) = (*s.of(&mut c), s.range());
            if !range.contains(&v) {
                return Err((
                    s.name().into(),
                    format!("{v} is not in {} to {}", range.start(), range.end()),
                ));
            }
        }
        if self.session_timeout_ms < 3 * self.heartbeat_interval_ms {
            let detail = format!(
                "{} is less than three heartbeat intervals of {} ms",
                self.session_timeout_ms, self.heartbeat_interval_ms
            );
            return Err((Setting::SessionTimeout.name().into(), detail));
        }
        if (1..3).contains(&self.suspend_after) {
            let detail = format!("{} is neither 0 nor in 3 to 100", self.suspend_after);
            return Err((Setting::SuspendAfter.name().into(), detail));
        }
        let (takeover, session) = (self.takeover_timeout_ms, self.session_timeout_ms);
        if takeover > 0 && !(TAKEOVER_MIN_MS..=session).contains(&takeover) {
            let detail = format!(
                "{takeover} is neither 0 nor in {TAKEOVER_MIN_MS} to {session}, the session timeout"
            );
            return Err((Setting::TakeoverTimeout.name().into(), detail));
        }
        Ok(())
    }
}

/// The limits of a shard.
#[derive(Clone, Debug)]
pub struct Limits {
    pub members_max: usize,
    pub groups_max: usize,
    pub subscription_max: usize,
    pub history_max: usize,
    /// How long a leader knows a tombstone before it may expire.
    pub tombstone_ms: u64,
    /// How long a process must be silent before an administrator can declare it dead.
    pub dead_silence_ms: u64,
    /// The assignors that members may request. The first is the default.
    pub assignors: Vec<String>,
    /// If a group has at least this number of members and partitions together, a job computes its
    /// target outside the shard.
    pub offload_from: usize,
    /// The approximate maximum size of an entry, bytes.
    pub entry_bytes: usize,
    /// Another system stores the offsets of Kafka's protocols. The coordinator then only checks
    /// whether a member may commit or read them.
    pub external_offsets: bool,
    /// The maximum number of partitions that one step of a member grants, revokes or releases. A
    /// larger change continues in the next entry, so that other groups do not wait for it.
    pub step_partitions: usize,
    /// The long polls of one group that a step decides again. A group with more members is large.
    pub step_heartbeats: usize,
    /// The responses of one group that a lease check releases, unless more are overdue.
    pub step_responses: usize,
    /// The joins that a node passes to a shard at a time. More would only lengthen the shard's
    /// queue, in which the heartbeats of current members wait too.
    pub joins_max: usize,
    /// This many joins since the last target are a burst, which delays the next one.
    pub burst_joins: u64,
    pub classic: ClassicConfig,
}
impl Default for Limits {
    fn default() -> Self {
        Self {
            members_max: 100_000,
            groups_max: 100_000,
            subscription_max: 100_000,
            history_max: 1_000,
            tombstone_ms: 3_600_000,
            dead_silence_ms: 15_000,
            assignors: ASSIGNOR_NAMES.map(String::from).to_vec(),
            offload_from: 5_000,
            entry_bytes: 256 << 10,
            external_offsets: false,
            step_partitions: 4_000,
            step_heartbeats: 200,
            step_responses: 256,
            joins_max: 512,
            burst_joins: 50,
            classic: ClassicConfig::default(),
        }
    }
}

impl Limits {
    /// Whether a response to every member would take longer than a step may.
    pub fn is_large(&self, members: usize) -> bool {
        members > self.step_heartbeats
    }

    /// The assignor for groups whose members request none.
    pub fn default_assignor(&self) -> &str {
        self.assignors.first().map_or(ASSIGNOR_NAMES[0], String::as_str)
    }
}

/// The assumed maximum clock drift ρ in percent (`safety.md` 10).
pub const DRIFT_PERCENT: u64 = 5;
/// The lease of a member with this session timeout: 85 % of it. With drift ρ, (1−ρ)/(1+ρ) = 90.4 %
/// would be safe; the rest is the time in which the member stops.
pub fn lease_ms(session_ms: u64) -> u64 {
    session_ms * 85 / 100
}

/// The settings of classic groups, with Kafka's names and defaults.
#[derive(Clone, Debug, PartialEq)]
pub struct ClassicConfig {
    /// `group.initial.rebalance.delay.ms`: how long the first join phase of an empty group waits
    /// for more members. Each new member extends it.
    pub initial_rebalance_delay_ms: u64,
    /// `group.max.size`.
    pub members_max: usize,
    /// `group.min.session.timeout.ms`.
    pub session_timeout_min_ms: u64,
    /// `group.max.session.timeout.ms`.
    pub session_timeout_max_ms: u64,
    /// How long a member may wait for the response to its first join. It cannot send heartbeats
    /// during that time, and a client that gives up returns under another id.
    pub first_join_timeout_ms: u64,
    /// `group.consumer.migration.policy`.
    pub migration: MigrationPolicy,
}

impl ClassicConfig {
    /// Whether a member may choose this session timeout.
    pub fn allows_session(&self, timeout_ms: u64) -> bool {
        (self.session_timeout_min_ms..=self.session_timeout_max_ms).contains(&timeout_ms)
    }
}

/// Which groups with members may be converted. Empty groups can always be converted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationPolicy {
    Bidirectional,
    /// Only classic groups to consumer groups.
    Upgrade,
    /// Only consumer groups to classic groups.
    Downgrade,
    Disabled,
}

impl MigrationPolicy {
    pub fn upgrades(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Upgrade)
    }
    pub fn downgrades(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Downgrade)
    }
}

impl std::str::FromStr for MigrationPolicy {
    type Err = String;
    fn from_str(s: &str) -> Result<Self, String> {
        match s.to_ascii_lowercase().as_str() {
            "bidirectional" => Ok(Self::Bidirectional),
            "upgrade" => Ok(Self::Upgrade),
            "downgrade" => Ok(Self::Downgrade),
            "disabled" => Ok(Self::Disabled),
            _ => Err(format!(
                "unknown migration policy {s:?}: use bidirectional, upgrade, downgrade or disabled"
            )),
        }
    }
}

impl Default for ClassicConfig {
    fn default() -> Self {
        Self {
            initial_rebalance_delay_ms: 3_000,
            members_max: 100_000,
            session_timeout_min_ms: 6_000,
            session_timeout_max_ms: 1_800_000,
            first_join_timeout_ms: 300_000,
            migration: MigrationPolicy::Bidirectional,
        }
    }
}

/// The names of the assignors in [`assign`](crate::assign). The first is the default. Settings store
/// their positions, so a new one goes to the end.
pub const ASSIGNOR_NAMES: [&str; 5] = ["uniform", "range", "rack-aware", "weighted", "load"];
