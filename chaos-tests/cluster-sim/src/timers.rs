//! Checks session timers across failovers. After a time without a leader lease, every member has
//! its full session again, counted from the first lease (`safety.md` 19). A member never expires
//! while its lease runs (`safety.md` 10, 11).

use super::plan::Ms;
use baton_checkers::{CheckResult, timers, violation};
use baton_coordinator::{
    shard::Shard,
    types::ids::{GroupId, MemberId},
};
use std::collections::BTreeMap;

/// A time without a lease of at least this length: every leader notices it.
const MIN_GAP_MS: Ms = 2_200;
/// The part of the session that is checked. The rest covers clock drift and the interval between
/// checks.
const CHECKED_PART: (u64, u64) = (85, 100);

/// Batches that were proposed before the time without a lease may arrive within this time after it.
const IN_FLIGHT_MS: Ms = 500;

/// The last time without a lease was from `before` to `since`. `in_flight` means that no entry was
/// applied since, so the next one may have been decided earlier.
#[derive(Default)]
struct Lease {
    last: Ms,
    before: Ms,
    since: Ms,
    in_flight: bool,
}
/// Facts about a member that is no longer in the group.
pub struct Departure {
    /// The member may have left for another reason than its session.
    pub other_reason: bool,
    /// The end of its last lease.
    pub deadline: Ms,
}
/// The enforced session of each member, or `None` if a pending revocation could also remove it.
#[derive(Default)]
struct Known {
    sequence: u64,
    members: BTreeMap<(GroupId, MemberId), Option<u64>>,
}

#[derive(Default)]
pub struct Timers {
    leases: BTreeMap<u16, Lease>,
    known: BTreeMap<u16, Known>,
}

impl Timers {
    /// Records that a node holds the lease of a shard.
    pub fn record_lease(&mut self, shard: u16, now: Ms) {
        let l = self.leases.entry(shard).or_default();
        if now > l.last + MIN_GAP_MS {
            (l.before, l.since, l.in_flight) = (l.last, now, true);
        }
        l.last = now;
    }
    /// When a node last held the lease of a shard.
    pub fn last_lease(&self, shard: u16) -> Ms {
        self.leases.get(&shard).map_or(0, |lease| lease.last)
    }
    /// Checks the applied state of a shard. `departure` returns the facts about a member that is no
    /// longer in it.
    pub fn check(
        &mut self,
        shard_id: u16,
        shard: &Shard,
        now: Ms,
        departure: impl Fn(&GroupId, &MemberId) -> Departure,
    ) -> CheckResult {
        let known = self.known.entry(shard_id).or_default();
        let sequence = shard.state().sequence;
        if sequence <= known.sequence {
            return Ok(());
        }
        let members = shard
            .state()
            .groups
            .iter()
            .flat_map(|(id, g)| {
                g.members.iter().map(move |(m, x)| {
                    ((id.clone(), m.clone()), x.pending.is_empty().then_some(x.session_enforced_ms))
                })
            })
            .collect();
        let before = std::mem::replace(known, Known { sequence, members });
        let (gap_from, since, in_flight) = self
            .leases
            .get_mut(&shard_id)
            .map_or((0, 0, false), |l| (l.before, l.since, std::mem::take(&mut l.in_flight)));
        if in_flight && sequence == before.sequence + 1 {
            return Ok(());
        }
        for ((group, member), session) in before.members {
            let Some(session) = session else { continue };
            if known.members.contains_key(&(group.clone(), member.clone())) {
                continue;
            }
            let departure = departure(&group, &member);
            if !departure.other_reason {
                timers::check_lease_before_expiry(
                    &group,
                    &member,
                    departure.deadline.saturating_sub(now),
                )?;
            }
            // The member's lease had already expired before the time without a leader, and its
            // removal was in flight.
            let was_in_flight = departure.deadline <= gap_from && now < since + IN_FLIGHT_MS;
            if !departure.other_reason
                && !was_in_flight
                && now < since + session * CHECKED_PART.0 / CHECKED_PART.1
            {
                return violation(
                    "timers",
                    format!(
                        "{group}: {member} expired {} ms after a time without a leader, but its \
                         session is {session} ms",
                        now - since
                    ),
                );
            }
        }
        Ok(())
    }
}
