//! Workers that vanish without notice: strikes for their keys, and automatic suspensions.

use super::suspension;
use crate::{
    draft::{Draft, Effect},
    health::{HealthChange, POLL_MS},
    records::Record,
    timer::Timer,
    types::{ids::*, state::*},
};
use std::sync::Arc;

/// The most keys of a group that are suspended automatically at a time, apart from a trial.
const SUSPENDED_MAX: usize = 3;

/// What a member had when it crashed.
pub struct Crash {
    joined_at: AssignmentRevision,
    /// The keys that it was granted or asked to prepare, in order.
    numbers: Vec<i32>,
}

impl Crash {
    /// None if the member has announced its exit, or is a Kafka client.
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

/// Whether the member died before a key was suspended, and so possibly of that key: as its standby,
/// for example. The other half of a trial can kill a member before its next heartbeat.
fn precedes_suspension(draft: &Draft, g: &Group, id: &MemberId, m: &Member) -> bool {
    let remaining = draft.context.timing.remaining(&Timer::ExpireSession { member: id.clone() });
    let silent_ms = m.session_enforced_ms.saturating_sub(remaining.unwrap_or(0));
    let heard_at_ms = (draft.context.wall_us / 1_000).saturating_sub(silent_ms);
    let mut automatic = g.suspensions().filter(|(_, s)| s.until_ms.is_some());
    automatic.any(|(_, s)| heard_at_ms + POLL_MS * u64::from(s.is_trial) < s.at_ms)
}

/// Follows the removal, and precedes the target that would give the keys to the next member.
pub fn record_crash(draft: &mut Draft, crash: Option<Crash>) {
    let (Some(Crash { joined_at, numbers }), Some(checkup), Some(g)) =
        (crash, draft.checkup(), draft.group())
    else {
        return;
    };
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
