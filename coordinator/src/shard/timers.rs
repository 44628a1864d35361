//! The running timers of a leader, ordered by deadline.

use crate::{timer::Timer, types::ids::*};
use std::collections::{BTreeMap, BTreeSet};

/// All timers of a shard.
///
/// Sessions are renewed by every heartbeat and rarely expire. So a timer that moves to a later
/// deadline keeps its place in the queue, and moves only when that place is reached. Whether a
/// timer has expired depends on its deadline alone.
#[derive(Clone, Debug, Default)]
pub struct Timers {
    /// Only groups that have a timer.
    groups: BTreeMap<GroupId, BTreeMap<Timer, Armed>>,
    queue: BTreeSet<Place>,
}

#[derive(Clone, Copy, Debug)]
struct Armed {
    at: Millis,
    /// The place in the queue. Never later than `at`.
    queued: Millis,
    /// How often it was armed again while it ran.
    renewals: u64,
    /// The latest start that [`Timers::renew`] was given.
    renewed_at: Millis,
}

/// A place in the queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    at: Millis,
    /// Long polls end after all other timers with the same deadline, of all groups.
    is_long_poll: bool,
    group: GroupId,
    timer: Timer,
}

impl Place {
    fn new(at: Millis, group: &GroupId, timer: &Timer) -> Place {
        let is_long_poll = matches!(timer, Timer::EndLongPoll { .. });
        Place { at, is_long_poll, group: group.clone(), timer: timer.clone() }
    }
}

impl Timers {
    /// Starts or moves a timer.
    pub fn arm(&mut self, group: &GroupId, timer: Timer, at: Millis) {
        match self.get_mut(group, &timer) {
            Some(old) if old.queued <= at => {
                return *old = Armed { at, renewals: old.renewals + 1, ..*old };
            }
            Some(old) => {
                let queued = old.queued;
                *old = Armed { at, queued: at, renewals: old.renewals + 1, ..*old };
                self.queue.remove(&Place::new(queued, group, &timer));
            }
            None => {
                let timers = self.groups.entry(group.clone()).or_default();
                timers.insert(timer.clone(), Armed { at, queued: at, renewals: 0, renewed_at: 0 });
            }
        }
        self.queue.insert(Place::new(at, group, &timer));
    }
    /// Restarts a timer at `from`, or at its last renewal if that was later. Keeping the later
    /// deadline instead would delay a lowered session timeout by another old session.
    pub fn renew(&mut self, group: &GroupId, timer: Timer, from: Millis, length: Millis) {
        let from = self.get(group, &timer).map_or(from, |armed| from.max(armed.renewed_at));
        self.arm(group, timer.clone(), from + length);
        if let Some(armed) = self.get_mut(group, &timer) {
            armed.renewed_at = from;
        }
    }
    /// Starts a timer unless it is running.
    pub fn arm_if_absent(&mut self, group: &GroupId, timer: Timer, at: Millis) {
        if self.get(group, &timer).is_none() {
            self.arm(group, timer, at);
        }
    }
    /// Stops a timer.
    pub fn cancel(&mut self, group: &GroupId, timer: &Timer) {
        let Some(timers) = self.groups.get_mut(group) else { return };
        if let Some(old) = timers.remove(timer) {
            self.queue.remove(&Place::new(old.queued, group, timer));
        }
        if timers.is_empty() {
            self.groups.remove(group);
        }
    }
    /// Stops the group's timers from `from` to `to`, both included.
    pub fn cancel_between(&mut self, group: &GroupId, from: Timer, to: Timer) {
        let between = self.iter_from(group, from).map(|(t, _)| t).take_while(|t| **t <= to);
        let cancelled: Vec<Timer> = between.cloned().collect();
        cancelled.iter().for_each(|t| self.cancel(group, t));
    }
    /// Stops the group's timers for which `is_cancelled` is true.
    pub fn cancel_if(&mut self, group: &GroupId, is_cancelled: impl Fn(&Timer) -> bool) {
        let all = self.groups.get(group).into_iter().flat_map(BTreeMap::keys);
        let cancelled: Vec<Timer> = all.filter(|t| is_cancelled(t)).cloned().collect();
        cancelled.iter().for_each(|t| self.cancel(group, t));
    }
    /// The deadline of the group's last timer from `from` to `to`, both included.
    pub fn last_between(&self, group: &GroupId, from: &Timer, to: &Timer) -> Option<Millis> {
        self.groups.get(group)?.range(from..=to).next_back().map(|(_, x)| x.at)
    }
    /// The deadline of a timer.
    pub fn deadline(&self, group: &GroupId, timer: &Timer) -> Option<Millis> {
        self.get(group, timer).map(|x| x.at)
    }
    /// When the session of a member expires, and how often it was renewed. The deadline alone does
    /// not show a heartbeat: after the timeout was lowered, a renewal can result in the same
    /// deadline.
    pub fn session(&self, group: &GroupId, member: &MemberId) -> Option<(Millis, u64)> {
        let session = self
            .get(group, &Timer::ExpireSession { member: member.clone() })
            .or_else(|| self.get(group, &Timer::ExpireClassicSession { member: member.clone() }));
        session.map(|x| (x.at, x.renewals))
    }
    /// When to look for expired timers again: at the next deadline or earlier.
    pub fn next(&self) -> Option<Millis> {
        self.queue.first().map(|place| place.at)
    }
    /// The group's timers from `from` on with their deadlines, in the order of `Timer`.
    pub fn iter_from(
        &self,
        group: &GroupId,
        from: Timer,
    ) -> impl Iterator<Item = (&Timer, Millis)> + use<'_> {
        let timers = self.groups.get(group).map(|timers| timers.range(from..));
        timers.into_iter().flatten().map(|(t, x)| (t, x.at))
    }
    /// All expired timers, in the order in which they fire.
    pub fn due(&self, now: Millis) -> Vec<(Millis, GroupId, Timer)> {
        let reached = self.queue.iter().take_while(|place| place.at <= now);
        let mut due: Vec<Place> = reached
            .filter_map(|p| Some(Place { at: self.deadline(&p.group, &p.timer)?, ..p.clone() }))
            .filter(|place| place.at <= now)
            .collect();
        due.sort_unstable();
        due.into_iter().map(|place| (place.at, place.group, place.timer)).collect()
    }
    /// Removes and returns the next expired timer.
    pub fn pop_due(&mut self, now: Millis) -> Option<(GroupId, Timer)> {
        while self.next()? <= now {
            let place = self.queue.pop_first()?;
            match self.get_mut(&place.group, &place.timer) {
                Some(x) if x.at > place.at => {
                    x.queued = x.at;
                    let at = x.at;
                    self.queue.insert(Place { at, ..place });
                }
                _ => {
                    self.cancel(&place.group, &place.timer);
                    return Some((place.group, place.timer));
                }
            }
        }
        None
    }
    /// Moves every deadline by `by` ms, because the driver was late or the lease had lapsed.
    pub fn postpone(&mut self, by: Millis) {
        self.queue.clear();
        for (group, timers) in &mut self.groups {
            for (timer, x) in timers {
                *x = Armed { at: x.at + by, queued: x.at + by, ..*x };
                self.queue.insert(Place::new(x.at, group, timer));
            }
        }
    }

    fn get(&self, group: &GroupId, timer: &Timer) -> Option<&Armed> {
        self.groups.get(group)?.get(timer)
    }
    fn get_mut(&mut self, group: &GroupId, timer: &Timer) -> Option<&mut Armed> {
        self.groups.get_mut(group)?.get_mut(timer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(member: &str) -> Timer {
        Timer::ExpireSession { member: member.into() }
    }

    fn pop(timers: &mut Timers, now: Millis) -> Option<Timer> {
        timers.pop_due(now).map(|(_, timer)| timer)
    }

    #[test]
    fn a_timer_that_moved_fires_once_and_at_its_last_deadline() {
        let (mut t, g) = (Timers::default(), GroupId::from("g"));
        t.arm(&g, session("a"), 10);
        t.arm(&g, session("b"), 12);
        for at in [15, 40, 30] {
            t.arm(&g, session("a"), at);
        } // later twice, then earlier than that
        assert_eq!(t.deadline(&g, &session("a")), Some(30));
        assert_eq!(t.pop_due(11), None, "its old place in the queue is not its deadline");
        assert_eq!(t.due(12), [(12, g.clone(), session("b"))]);
        assert_eq!((pop(&mut t, 29), pop(&mut t, 29)), (Some(session("b")), None));
        assert_eq!(t.next(), Some(30));
        t.arm(&g, session("a"), 20);
        assert_eq!((pop(&mut t, 19), pop(&mut t, 20)), (None, Some(session("a"))));
        assert_eq!((t.pop_due(99), t.next(), t.groups.len()), (None, None, 0));
    }

    #[test]
    fn a_timer_that_moved_is_cancelled_and_postponed_whole() {
        let (mut t, g) = (Timers::default(), GroupId::from("g"));
        t.arm(&g, session("a"), 10);
        t.arm(&g, session("a"), 20);
        t.postpone(5);
        assert_eq!((t.pop_due(24), t.deadline(&g, &session("a"))), (None, Some(25)));
        t.arm(&g, session("a"), 50);
        t.cancel(&g, &session("a"));
        assert_eq!((t.pop_due(99), t.next()), (None, None));
    }

    #[test]
    fn all_that_are_due_are_named_in_the_order_in_which_they_fire() {
        let (mut t, g) = (Timers::default(), GroupId::from("g"));
        let long_poll = Timer::EndLongPoll { member: "a".into() };
        t.arm(&"earlier group".into(), long_poll.clone(), 9);
        for (m, at) in [("a", 5), ("b", 4), ("c", 1)] {
            t.arm(&g, session(m), at);
        }
        t.arm(&g, session("b"), 9);
        let named: Vec<Timer> = t.due(9).into_iter().map(|(.., timer)| timer).collect();
        assert_eq!(named, [session("c"), session("a"), session("b"), long_poll]);
        assert_eq!(named, std::iter::from_fn(|| pop(&mut t, 9)).collect::<Vec<_>>());
    }
}
