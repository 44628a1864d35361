//! Sessions that Kafka restarts although their members have sent nothing.

use baton_coordinator::{
    records::{ClassicRecord, LogEntry, Record},
    shard::Timer,
    types::ids::*,
};
use std::collections::BTreeSet;

/// Kafka restarts every session when it converts a group, and when a classic group starts a
/// generation. Baton keeps them running, so a dead member expires sooner (rule 53 in
/// `docs/internals/safety.md`).
pub const KEPT_SESSION: &str = "kept-session";

#[derive(Clone, Default)]
pub struct KeptSessions {
    /// The deadlines that Kafka has replaced. A member's next request replaces Baton's too.
    deadlines: BTreeSet<(MemberId, Millis)>,
    /// A member has expired at one of them, while it is still a member in Kafka.
    pub has_expired: bool,
}

impl KeptSessions {
    /// `before` are the shard's timers before it decided the entry.
    pub fn note_entry(&mut self, entry: &LogEntry, before: &[(Millis, GroupId, Timer)]) {
        use ClassicRecord::{Downgraded, Generation, Upgraded};
        let restarts_sessions = |record: &Record| match record {
            Record::Classic(c) => {
                matches!(**c, Upgraded { .. } | Downgraded(_) | Generation { .. })
            }
            _ => false,
        };
        if entry.batches.iter().flat_map(|batch| &batch.records).any(restarts_sessions) {
            self.deadlines.extend(before.iter().filter_map(|(at, _, timer)| session(timer, *at)));
        }
    }

    /// Notes a timer that has had an effect.
    pub fn note_expiry(&mut self, timer: &Timer, at: Millis) {
        self.has_expired |= session(timer, at).is_some_and(|kept| self.deadlines.contains(&kept));
    }
}

/// The member and the deadline, if the timer is a session.
fn session(timer: &Timer, at: Millis) -> Option<(MemberId, Millis)> {
    match timer {
        Timer::ExpireSession { member } | Timer::ExpireClassicSession { member } => {
            Some((member.clone(), at))
        }
        _ => None,
    }
}
