//! Which partitions nobody works on: what members report, and what operators see.

use super::keys::NamedKeys;
use crate::types::{ids::*, keys::Suspension};
use serde::{Deserialize, Serialize};

const REPORTS_MAX: usize = 100;
const REPORTED_MAX: usize = 10_000;
const ERROR_BYTES_MAX: usize = 256;

/// Partitions that a member has, but is not working on.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct StallReport {
    pub topic: TopicName,
    pub partitions: Vec<i32>,
    /// None: they are loading.
    pub error: Option<String>,
}

impl StallReport {
    /// Truncates the reports of a heartbeat. Refusing them would cost the member its lease.
    pub fn limit(reports: impl Iterator<Item = StallReport>) -> Vec<StallReport> {
        let mut room = REPORTED_MAX;
        let limit = |mut report: StallReport| {
            report.partitions.truncate(room);
            room -= report.partitions.len();
            StallReport { error: report.error.as_deref().map(error_line), ..report }
        };
        reports.take(REPORTS_MAX).map(limit).collect()
    }
}

/// The start of an error, as one line.
pub fn error_line(error: &str) -> String {
    error[..error.floor_char_boundary(ERROR_BYTES_MAX)].replace(char::is_control, " ")
}

/// A partition that is loading or failing.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct StallView {
    pub partition: Partition,
    /// The member that reported it last.
    pub member: MemberId,
    /// None: it is loading.
    pub error: Option<String>,
    /// A new leader counts from zero.
    pub for_ms: u64,
}

/// The stalled partitions of a group, for lists and metrics.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct Stalls {
    pub failing: u64,
    pub loading: u64,
    /// Set once a stall has lasted long enough to need attention: a sentence, and its age in ms.
    /// If nothing is failing or loading, it is about postponed moves.
    pub problem: Option<(String, u64)>,
}

/// What keeps a group from working or from evening out. Each list has at most 1,000 entries.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct HealthView {
    /// Why the group needs attention, as in the list of groups.
    pub problem: Option<String>,
    pub failing: u64,
    pub loading: u64,
    /// Failing partitions first, and the oldest first.
    pub stalls: Vec<StallView>,
    pub suspended_count: u64,
    pub suspended: Vec<(KeyName, Suspension)>,
    pub postponed: Vec<PostponedView>,
    /// Members that get no working partition for now.
    pub failing_members: Vec<MemberId>,
    pub on_probation: Vec<MemberId>,
    pub suspects: Option<Suspects>,
}

impl HealthView {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Moves that wait because their next owner has failed to prepare them.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct PostponedView {
    pub member: MemberId,
    pub partitions: u64,
    pub reason: String,
    /// 0 while the member is trying again.
    pub retry_in_ms: u64,
}

/// The keys that were on the most members that crashed.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct Suspects {
    /// The crashes of the group within the last `within_ms`.
    pub crashes: u64,
    pub within_ms: u64,
    /// Several if they are tied.
    pub keys: NamedKeys,
    /// How many of the crashed members had each of `keys`, and any other key at most.
    pub strikes: u64,
    pub other_strikes: u64,
}
