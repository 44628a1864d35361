//! The work that waits, in one line for each group, and what each group has spent lately.

use super::{
    Work,
    rooms::Place,
    work::{Kind, Line},
};
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};
use tokio::{sync::oneshot, time::Instant};

/// What a group has spent is forgotten over about this time.
const MEMORY: Duration = Duration::from_secs(2);

/// Resolves when the work is admitted.
pub type Turn = oneshot::Receiver<Option<Place>>;

/// A cost that fades with time, in thousandths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Spent(u64);

impl Spent {
    pub fn add(&mut self, cost: usize) {
        self.0 += 1_000 * cost as u64;
    }

    pub fn fade(&mut self, time: Duration) {
        self.0 = (self.0 as f64 * (1.0 - time.div_duration_f64(MEMORY))) as u64;
    }
}

/// The lowest goes first: the line that has spent least, and then the one with the oldest work.
pub type Rank = (Spent, u64);

/// Every wait has a limit, so only the work that has arrived within that limit is kept.
#[derive(Debug, Default)]
pub struct Queue {
    lines: BTreeMap<Line, Waiting>,
    arrivals: u64,
}

/// The state of one line.
#[derive(Debug, Default)]
pub struct Waiting {
    pub spent: Spent,
    /// When the last of its refused clients returns.
    pub booked_until: Option<Instant>,
    /// The kinds that have waiting work, the next one first.
    kinds: VecDeque<(Kind, VecDeque<Waiter>)>,
}

#[derive(Debug)]
pub struct Waiter {
    pub work: Work,
    pub turn: oneshot::Sender<Option<Place>>,
    arrival: u64,
}

impl Queue {
    pub fn push(&mut self, work: Work, name: &Line) -> Turn {
        let (turn, receiver) = oneshot::channel();
        self.arrivals += 1;
        let waiter = Waiter { work, turn, arrival: self.arrivals };
        let kinds = &mut self.line(name).kinds;
        match kinds.iter_mut().find(|(kind, _)| *kind == work.kind()) {
            Some((_, waiters)) => waiters.push_back(waiter),
            None => kinds.push_back((work.kind(), [waiter].into())),
        }
        receiver
    }

    pub fn line(&mut self, name: &Line) -> &mut Waiting {
        self.lines.entry(name.clone()).or_default()
    }

    /// The lines in which work waits.
    pub fn ranks(&self) -> impl Iterator<Item = (Rank, &Line)> {
        self.lines.iter().filter_map(|(name, line)| Some((line.rank()?, name)))
    }

    pub fn has_joins(&self) -> bool {
        let mut kinds = self.lines.values().flat_map(|line| &line.kinds);
        kinds.any(|(kind, waiters)| *kind == Kind::Join && !waiters.is_empty())
    }

    /// The number of groups that have had to wait lately.
    pub fn count_lines(&self) -> usize {
        self.lines.len()
    }

    /// Lets `time` pass. Forgets the work whose clients have gone, and the lines without a past.
    pub fn age(&mut self, time: Duration, now: Instant) {
        self.lines.retain(|_, line| {
            line.spent.fade(time);
            line.drop_gone();
            let is_booked = line.booked_until.is_some_and(|until| now < until);
            !line.kinds.is_empty() || line.spent >= Spent(500) || is_booked
        });
    }

    #[cfg(test)]
    pub fn kept(&self) -> usize {
        self.lines.values().flat_map(|line| &line.kinds).map(|(_, waiters)| waiters.len()).sum()
    }
}

impl Waiting {
    /// None if nothing waits.
    pub fn rank(&self) -> Option<Rank> {
        let oldest = self.kinds.iter().filter_map(|(_, waiters)| waiters.front());
        Some((self.spent, oldest.map(|waiter| waiter.arrival).min()?))
    }

    /// Removes the next work that may begin. Work of one kind keeps its order.
    pub fn pop(&mut self, mut may_begin: impl FnMut(Work) -> bool) -> Option<Waiter> {
        self.drop_gone();
        for _ in 0..self.kinds.len() {
            self.kinds.rotate_left(1);
            let (kind, waiters) = self.kinds.back_mut()?;
            let waiter = match kind {
                // A connection is wasted unless its client also has time for a request. In order of
                // arrival, a long line would serve only clients that are about to give up.
                Kind::Connection => waiters.pop_back_if(|waiter| may_begin(waiter.work)),
                _ => waiters.pop_front_if(|waiter| may_begin(waiter.work)),
            };
            if waiter.is_some() {
                return waiter;
            }
        }
        None
    }

    fn drop_gone(&mut self) {
        self.kinds.retain_mut(|(_, waiters)| {
            while waiters.pop_front_if(|waiter| waiter.turn.is_closed()).is_some() {}
            while waiters.pop_back_if(|waiter| waiter.turn.is_closed()).is_some() {}
            !waiters.is_empty()
        });
    }
}
