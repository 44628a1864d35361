//! The timers of one group, as decisions and descriptions read them.

use super::{leader_group::LeaderGroup, timers::Timers};
use crate::{
    timer::{Timer, Timing},
    types::{ids::*, state::GroupKind},
};

pub(super) struct GroupTimers<'a> {
    pub(super) id: &'a GroupId,
    pub(super) group: &'a LeaderGroup,
    pub(super) timers: &'a Timers,
    pub(super) now_ms: Millis,
    /// The same moment on the clock that omits short lapses.
    pub(super) lease_time: Millis,
    pub(super) serving_since: Millis,
}

impl Timing for GroupTimers<'_> {
    fn remaining(&self, timer: &Timer) -> Option<u64> {
        self.timers.deadline(self.id, timer).map(|at| at.saturating_sub(self.now_ms))
    }
    fn sessions(&self, kind: GroupKind) -> Box<dyn Iterator<Item = (&MemberId, u64)> + '_> {
        let first = Timer::session(kind, MemberId::default());
        let variant = std::mem::discriminant(&first);
        Box::new(self.timers.iter_from(self.id, first).map_while(move |(timer, at)| match timer {
            Timer::ExpireSession { member } | Timer::ExpireClassicSession { member }
                if std::mem::discriminant(timer) == variant =>
            {
                Some((member, at.saturating_sub(self.now_ms)))
            }
            _ => None,
        }))
    }
    fn session_remaining(&self, member: &MemberId) -> u64 {
        let session = self.timers.session(self.id, member);
        session.map_or(0, |(at, _)| at.saturating_sub(self.now_ms))
    }
    fn since_long_poll(&self, member: &MemberId) -> Option<u64> {
        if self.group.long_polls.contains_key(member) {
            return Some(0);
        }
        self.group.answered_polls.get(member).map(|at| self.now_ms.saturating_sub(*at))
    }
    fn since_heard(&self, member: &MemberId, incarnation: Incarnation) -> Option<u64> {
        self.group.last_heard.get(member, incarnation).map(|at| self.lease_time.saturating_sub(at))
    }
    fn since_leading(&self) -> u64 {
        self.lease_time.saturating_sub(self.serving_since)
    }
    fn hold_remaining(&self, member: &MemberId, incarnation: Incarnation) -> u64 {
        let hold = |token| {
            let (member, newest) = (member.clone(), FencingToken(token));
            Timer::ReleaseHolds { member, incarnation, newest }
        };
        // The newest removal counts. The timer of an earlier one may still run.
        let deadline = self.timers.last_between(self.id, &hold(0), &hold(u64::MAX));
        deadline.map_or(0, |at| at.saturating_sub(self.now_ms))
    }
}
