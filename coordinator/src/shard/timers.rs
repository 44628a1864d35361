//! The timers of a leader, ordered by deadline. They are derived from the replicated state and
//! never stored; an expired timer queues a command.

use crate::{decide::TimerCommand, types::ids::*};
use std::collections::{BTreeMap, BTreeSet};

/// One timer of one group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// Queues a command when it expires.
    Command(GroupId, TimerCommand),
    /// Ends a long poll when it expires.
    Wait(GroupId, MemberId),
}

/// All timers of a shard.
///
/// Sessions are renewed by every heartbeat and rarely expire. So a timer that moves to a later
/// deadline keeps its place in the queue, and moves only when that place is reached. Whether a
/// timer has expired depends on its deadline alone.
#[derive(Clone, Debug, Default)]
pub struct Timers {
    deadlines: BTreeMap<Timer, Armed>,
    queue: BTreeSet<(Millis, Timer)>,
}
#[derive(Clone, Copy, Debug)]
struct Armed {
    at: Millis,
    /// The place in the queue. Never later than `at`.
    queued: Millis,
    /// How often it was armed again while it ran.
    renewals: u64,
}

impl Timers {
    /// Starts or moves a timer.
    pub fn arm(&mut self, timer: Timer, at: Millis) {
        match self.deadlines.get_mut(&timer) {
            Some(old) if old.queued <= at => {
                return *old = Armed { at, queued: old.queued, renewals: old.renewals + 1 };
            }
            Some(old) => {
                self.queue.remove(&(old.queued, timer.clone()));
                *old = Armed { at, queued: at, renewals: old.renewals + 1 };
            }
            None => {
                self.deadlines.insert(timer.clone(), Armed { at, queued: at, renewals: 0 });
            }
        }
        self.queue.insert((at, timer));
    }
    /// Stops a timer.
    pub fn cancel(&mut self, timer: &Timer) {
        if let Some(old) = self.deadlines.remove(timer) {
            self.queue.remove(&(old.queued, timer.clone()));
        }
    }
    /// Stops all timers from `from` to `to`, both included.
    pub fn cancel_between(&mut self, from: Timer, to: Timer) {
        let cancelled: Vec<Timer> =
            self.deadlines.range(from..=to).map(|(t, _)| t.clone()).collect();
        cancelled.iter().for_each(|t| self.cancel(t));
    }
    /// The deadline of the last timer from `from` to `to`, both included, in the order of `Timer`.
    pub fn last_between(&self, from: &Timer, to: &Timer) -> Option<Millis> {
        self.deadlines.range(from..=to).next_back().map(|(_, x)| x.at)
    }
    /// The deadline of a timer.
    pub fn deadline(&self, timer: &Timer) -> Option<Millis> {
        self.deadlines.get(timer).map(|x| x.at)
    }
    /// The deadline of a timer, and how often it was renewed. A renewal can keep the deadline.
    pub fn deadline_and_renewals(&self, timer: &Timer) -> Option<(Millis, u64)> {
        self.deadlines.get(timer).map(|x| (x.at, x.renewals))
    }
    /// When to look for expired timers again: at the next deadline or earlier.
    pub fn next(&self) -> Option<Millis> {
        self.queue.first().map(|(at, _)| *at)
    }
    /// The timers from `from` on with their deadlines, in the order of `Timer`.
    pub fn iter_from(&self, from: Timer) -> impl Iterator<Item = (&Timer, Millis)> {
        self.deadlines.range(from..).map(|(t, x)| (t, x.at))
    }
    /// All expired timers, in the order in which they fire.
    pub fn due(&self, now: Millis) -> impl Iterator<Item = (Millis, &Timer)> {
        let mut due: Vec<(Millis, &Timer)> = self
            .queue
            .iter()
            .take_while(|(queued, _)| *queued <= now)
            .filter_map(|(_, t)| self.deadline(t).filter(|at| *at <= now).map(|at| (at, t)))
            .collect();
        due.sort_unstable();
        due.into_iter()
    }
    /// Removes and returns the next expired timer.
    pub fn pop_due(&mut self, now: Millis) -> Option<Timer> {
        while self.next()? <= now {
            let (queued, timer) = self.queue.pop_first()?;
            match self.deadlines.get_mut(&timer) {
                Some(x) if x.at > queued => {
                    x.queued = x.at;
                    self.queue.insert((x.at, timer));
                }
                _ => {
                    self.deadlines.remove(&timer);
                    return Some(timer);
                }
            }
        }
        None
    }
    /// Moves every deadline by `by` ms, because the driver was late.
    pub fn postpone(&mut self, by: Millis) {
        for x in self.deadlines.values_mut() {
            *x = Armed { at: x.at + by, queued: x.at + by, ..*x };
        }
        self.queue = self.deadlines.iter().map(|(t, x)| (x.at, t.clone())).collect();
    }
    /// The timers of one group.
    pub fn of_group<'a>(&'a self, group: &'a GroupId) -> impl Iterator<Item = &'a Timer> {
        self.deadlines.keys().filter(move |t| match t {
            Timer::Command(g, _) | Timer::Wait(g, _) => g == group,
        })
    }
    /// Stops all timers.
    pub fn clear(&mut self) {
        self.deadlines.clear();
        self.queue.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(m: &str) -> Timer {
        Timer::Command("g".into(), TimerCommand::ExpireSession { member: m.into() })
    }

    #[test]
    fn a_timer_that_moved_fires_once_and_at_its_last_deadline() {
        let mut t = Timers::default();
        t.arm(session("a"), 10);
        t.arm(session("b"), 12);
        for at in [15, 40, 30] {
            t.arm(session("a"), at);
        } // later twice, then earlier than that
        assert_eq!(t.deadline(&session("a")), Some(30));
        assert_eq!(t.pop_due(11), None, "its old place in the queue is not its deadline");
        assert_eq!(t.due(12).collect::<Vec<_>>(), [(12, &session("b"))]);
        assert_eq!((t.pop_due(29), t.pop_due(29), t.next()), (Some(session("b")), None, Some(30)));
        t.arm(session("a"), 20);
        assert_eq!(
            (t.pop_due(19), t.pop_due(20), t.pop_due(99), t.next()),
            (None, Some(session("a")), None, None)
        );
    }

    #[test]
    fn a_timer_that_moved_is_cancelled_and_postponed_whole() {
        let mut t = Timers::default();
        t.arm(session("a"), 10);
        t.arm(session("a"), 20);
        t.postpone(5);
        assert_eq!((t.pop_due(24), t.deadline(&session("a"))), (None, Some(25)));
        t.arm(session("a"), 50);
        t.cancel(&session("a"));
        assert_eq!((t.pop_due(99), t.next()), (None, None));
    }

    #[test]
    fn all_that_are_due_are_named_in_the_order_in_which_they_fire() {
        let mut t = Timers::default();
        for (m, at) in [("a", 5), ("b", 4), ("c", 1)] {
            t.arm(session(m), at);
        }
        t.arm(session("b"), 9);
        let named: Vec<Timer> = t.due(9).map(|(_, x)| x.clone()).collect();
        assert_eq!(named, [session("c"), session("a"), session("b")]);
        assert_eq!(named, std::iter::from_fn(|| t.pop_due(9)).collect::<Vec<_>>());
    }
}
