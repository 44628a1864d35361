//! Records worker crashes, and suspends the keys that seem to cause them.
//!
//! A crash gives a *strike* to every key that the worker owned or was asked to prepare. For
//! example, with `consumer.suspend.after.crashes=4`, a key that kills four workers in a row is
//! suspended before a fifth worker gets it. If several keys are tied, half of them are suspended
//! *on trial*, so that the next crash tells them apart.

use super::suspension;
use crate::{
    draft::{Draft, Effect},
    health::{HealthChange, POLL_MS},
    records::Record,
    timer::Timer,
    types::{ids::*, state::*},
};
use std::sync::Arc;

/// The maximum number of automatically suspended keys per group, not counting keys on trial. It
/// limits the damage if the real cause is a bad release, for example.
const SUSPENDED_MAX: usize = 3;

/// A crashed member, and the keys that may have caused the crash.
pub struct Crash {
    joined_at: AssignmentRevision,
    /// The sorted numbers of the keys that the member was granted or asked to prepare.
    numbers: Vec<i32>,
}

impl Crash {
    /// Returns `None` if the removal does not count as a crash: the member has announced its exit,
    /// or is a Kafka client.
    pub fn of(draft: &Draft, id: &MemberId) -> Option<Crash> {
        let (g, m) = (draft.group()?, draft.member(id)?);
        if m.is_kafka() || !m.stays() || m.epoch == STATIC_LEAVE_EPOCH {
            return None;
        }
        let earlier = draft.context.health.and_then(|health| health.preparing.get(id));
        let asked = m.upcoming.iter().chain(earlier.into_iter().flat_map(|x| x.iter()));
        let had = m.grants().map(|(p, ..)| p).chain(asked.map(|(p, ..)| p));
        let keys = had.filter(|p| p.topic.is_keys() && g.is_assignable(p));
        let mut numbers: Vec<i32> = keys.map(|p| p.partition).collect();
        numbers.sort();
        numbers.dedup();
        if precedes_suspension(draft, g, id, m) {
            numbers.clear();
        }
        Some(Crash { joined_at: m.joined_at, numbers })
    }
}

/// Whether the member went silent before an automatic suspension began. The suspended key may then
/// have caused this crash too, so the member's other keys get no strikes.
///
/// For example, `acme` kills both its owner and its standby. The owner's session expires first, and
/// `acme` is suspended. The standby's expiry must not cast suspicion on other keys.
///
/// For a trial, the last heartbeat must precede the suspension by more than [`POLL_MS`]. A member
/// that was heard later may have been alive when the trial began, and then have been killed by a
/// key that was not suspended. That crash must count.
fn precedes_suspension(draft: &Draft, group: &Group, id: &MemberId, member: &Member) -> bool {
    let remaining = draft.context.timing.remaining(&Timer::ExpireSession { member: id.clone() });
    let silent_ms = member.session_enforced_ms.saturating_sub(remaining.unwrap_or(0));
    let heard_at_ms = (draft.context.wall_us / 1_000).saturating_sub(silent_ms);
    let mut automatic = group.suspensions().filter(|(_, s)| s.until_ms.is_some());
    automatic.any(|(_, s)| heard_at_ms + POLL_MS * u64::from(s.is_trial) < s.at_ms)
}

/// Counts the strikes, and suspends keys that have reached the group's threshold. Nothing is
/// suspended during a pause, or in a group with only one key.
///
/// Call this after removing the member and before computing the next target, which would otherwise
/// pass the suspect to another member.
pub fn record_crash(draft: &mut Draft, crash: Option<Crash>) {
    let (Some(Crash { joined_at, numbers }), Some(g)) = (crash, draft.group()) else { return };
    let checkup = draft.checkup();
    let (mut crashes, at_ms) =
        (Arc::unwrap_or_clone(checkup.health.crashes), draft.context.wall_us / 1_000);
    crashes.add(joined_at, &numbers, checkup.now);
    let (threshold, is_abandoned) = (g.config.suspend_after, g.members.is_empty());
    if threshold > 0 && !numbers.is_empty() && g.keys_count() > 1 && g.pause.is_none() {
        let suspended =
            g.suspensions().filter(|(_, s)| s.until_ms.is_some() && !s.is_trial).count();
        let blame =
            crashes.blame(&numbers, threshold, suspended < SUSPENDED_MAX, checkup.now, at_ms);
        suspension::end_automatic(draft, "another member has crashed", |s| s.is_trial);
        if let Some((numbers, suspension)) = blame {
            suspension::suspend(draft, numbers, suspension);
        }
    }
    if is_abandoned {
        draft.add_record(Record::Abandoned { at_ms });
    }
    draft.effects.push(Effect::NoteHealth(HealthChange::Crashes(crashes.into())));
}
