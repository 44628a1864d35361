//! Tells a key's own failure from its member's, by the member's other partitions.
//!
//! For example, a worker is connected to 150 devices, and one of them goes offline. The other 149
//! show that the worker is healthy, so the failure is *excused*: it casts no doubt on the worker,
//! and does not count as a failed start.

use super::{Health, START_MS, Stall, age_ms};
use crate::types::{ids::*, state::*};

/// Whether these failures are few: the first needs nine working partitions, and each further one
/// three more. So in a small group every failure counts, and in a large one up to a quarter of the
/// partitions may fail. The margin is wide because a failure counts for some time after its end.
pub(super) fn are_few(failures: usize, working: usize) -> bool {
    3 * failures.max(1) + 6 <= working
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
                Some(stall) if stall.last_grant == Some(grant.token) => {
                    standing.failing += usize::from(stall.error.is_some());
                }
                // It failed under an earlier grant, and may fail again, so it proves no start.
                Some(_) => standing.working += 1,
                None => {
                    standing.working += 1;
                    standing.newest_start = standing.newest_start.max(grant.granted_at);
                }
            }
        }
        standing
    }

    /// The average standing of the members that share a pool with this one, whose own is `own`.
    ///
    /// It tells whether a failure means that handlers cannot start. For example, a member that has
    /// just joined has too few partitions to excuse a key that was failing before it arrived.
    /// Starts on other members count only if this member works, because a bad release does not.
    pub(super) fn pool_standing(&self, group: &Group, member: &Member, own: &Standing) -> Standing {
        let shares_pool =
            |other: &Member| member.profile.served_pools().any(|pool| other.profile.serves(pool));
        let peers = group.members.values().filter(|other| shares_pool(other));
        let all: Vec<Standing> = peers.map(|other| self.standing(group, other)).collect();
        let newest_start = match are_few(own.failing, own.working) {
            true => all.iter().map(|x| x.newest_start).fold(own.newest_start, Ord::max),
            false => own.newest_start,
        };
        Standing {
            working: all.iter().map(|x| x.working).sum::<usize>() / all.len(),
            failing: all.iter().map(|x| x.failing).sum::<usize>().div_ceil(all.len()),
            newest_start,
        }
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
