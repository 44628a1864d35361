//! Tells a key's own failure from its member's, by the member's other partitions.
//!
//! For example, a worker is connected to 150 devices, and one of them goes offline. The other 149
//! show that the worker is healthy, so the failure is *excused*: it casts no doubt on the worker,
//! and does not count as a failed start.

use super::{Evidence, Health, START_MS, Stall, age_ms};
use crate::types::{ids::*, state::*};

/// Whether these failures are at most a tenth of a member's partitions. With fewer than ten
/// partitions, every failure counts.
pub(super) fn are_few(failures: usize, working: usize) -> bool {
    9 * failures.max(1) <= working
}

/// How well a member works at one moment.
pub struct Standing {
    pub(super) working: usize,
    failing: usize,
    /// When the newest of the working partitions was granted.
    newest_start: AssignmentRevision,
}

impl Health {
    pub fn standing(&self, group: &Group, member: &Member) -> Standing {
        let mut standing = Standing { working: 0, failing: 0, newest_start: AssignmentRevision(0) };
        for (partition, grant) in member.assigned.iter() {
            match self.stall(group, partition) {
                Some(stall) => {
                    let is_failing = stall.error.is_some() && stall.evidence == Evidence::Reported;
                    standing.failing += usize::from(is_failing);
                }
                None => {
                    standing.working += 1;
                    standing.newest_start = standing.newest_start.max(grant.granted_at);
                }
            }
        }
        standing
    }
}

impl Standing {
    /// Whether the member's failure under this grant is excused.
    ///
    /// Old handlers do not show that new ones can start. A healthy key that fails soon after its
    /// grant is therefore excused only if a grant that is at least as new works.
    pub fn excuses(&self, grant: &Grant, stall: Option<&Stall>, wall_ms: u64) -> bool {
        let had_started = age_ms(grant.granted_at, wall_ms).is_some_and(|ms| ms >= START_MS);
        let was_failing = stall.is_some_and(|stall| stall.predates_grant);
        are_few(self.failing, self.working)
            && (had_started || was_failing || self.newest_start >= grant.granted_at)
    }
}
