//! How much work a period admits. Like TCP's congestion window, the amount doubles until the node
//! has a standing backlog, is then cut, and grows slowly for a while.

use super::{
    backlog::{Backlog, DELAY_MAX},
    work::SMALL_COST,
};
use std::time::Duration;
use tokio::time::Instant;

const PERIOD: Duration = Duration::from_millis(10);
/// While the node is strained, longer periods let more joins and commits share a log entry.
const STRAINED_PERIOD: Duration = Duration::from_millis(100);
/// The allowance of an idle node, and about what one core does in a period.
const INITIAL: usize = 64;
/// Work continues even if every period is late: at least this much after the longest rest. It must
/// fit into the CPU time that heartbeats leave on the smallest node, or the backlog keeps growing
/// until they time out.
const MIN: usize = 4;
/// The longest rest for one late period. It is shorter than a request's patience.
const REST_STEP_MAX: Duration = Duration::from_millis(200);
/// Periods that end late during a rest prolong it, up to this length.
const REST_MAX: Duration = Duration::from_secs(1);
/// How long a node is strained after a cut.
const STRAINED_FOR: Duration = Duration::from_secs(2);
/// For this long after a cut, the overload may well go on, and a smaller backlog causes the next.
const WARY_FOR: Duration = Duration::from_secs(10);
/// A debt is repaid in steps, between which the groups get their turns: so many in a period.
const REPAYMENTS: usize = 16;

#[derive(Debug)]
pub struct Allowance {
    limit: usize,
    /// Small work and a batch of joins can exceed the limit. The next periods pay for that first.
    spent: usize,
    /// By how much large work has exceeded the limit.
    debt: usize,
    period: Duration,
    backlog: Backlog,
    cut_at: Option<Instant>,
    /// After a delay, nothing is admitted for as long again. Raft catches up in that time.
    rest: Option<Rest>,
    pace: Pace,
}

#[derive(Clone, Copy, Debug)]
struct Rest {
    since: Instant,
    until: Instant,
}

/// What the periods of about the last second have admitted, and how long they took.
#[derive(Debug, Default)]
struct Pace {
    cost: f64,
    seconds: f64,
}

impl Pace {
    fn record(&mut self, cost: usize, took: Duration) {
        let kept = (1.0 - took.as_secs_f64()).max(0.0);
        self.cost = self.cost * kept + cost as f64;
        self.seconds = self.seconds * kept + took.as_secs_f64();
    }

    fn cost_in(&self, time: Duration) -> f64 {
        self.cost / self.seconds * time.as_secs_f64()
    }
}

impl Default for Allowance {
    fn default() -> Allowance {
        let (spent, debt, backlog, cut_at, rest, pace) = Default::default();
        Allowance { limit: INITIAL, spent, debt, period: PERIOD, backlog, cut_at, rest, pace }
    }
}

impl Allowance {
    /// The planned length of the current period.
    pub fn period(&self) -> Duration {
        self.period
    }

    pub fn has_room(&self) -> bool {
        self.rest.is_none() && self.spent < self.limit
    }

    pub fn is_in_first_third(&self) -> bool {
        self.has_room() && 3 * self.spent < self.limit
    }

    pub fn has_room_for_batch(&self) -> bool {
        self.spent < INITIAL
    }

    /// Whether work of this cost may begin. It runs on credit if it is large and nothing is owed.
    pub fn allows(&self, cost: usize) -> bool {
        self.has_room() && (self.debt == 0 || cost <= self.left().max(SMALL_COST))
    }

    /// Whether work may soon have to wait for the next period.
    pub fn is_scarce(&self) -> bool {
        self.rest.is_some() || self.debt > 0 || 2 * self.spent >= self.limit
    }

    pub fn spend(&mut self, cost: usize) {
        let paid = cost.min(self.left().max(SMALL_COST));
        self.spent += paid;
        // Only a lone request begins despite a debt. Its client's earlier work is done by then.
        self.debt = self.debt.max(cost - paid);
    }

    pub fn has_debt(&self) -> bool {
        self.debt > 0
    }

    pub fn may_repay(&self) -> bool {
        self.has_debt() && self.has_room()
    }

    /// Repays a part of the debt, and returns its cost.
    pub fn repay(&mut self) -> usize {
        let cost = self.limit.div_ceil(REPAYMENTS).min(self.left()).min(self.debt);
        self.debt -= cost;
        self.spent += cost;
        cost
    }

    fn left(&self) -> usize {
        self.limit.saturating_sub(self.spent)
    }

    pub fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    pub fn is_strained(&self, now: Instant) -> bool {
        self.cut_at.is_some_and(|at| now < at + STRAINED_FOR)
    }

    /// Whether the node admits less than a tenth of what one core does.
    pub fn is_starved(&self, now: Instant) -> bool {
        self.is_strained(now) && self.limit < INITIAL
    }

    /// How long work of this cost takes at the current pace.
    pub fn time_for(&self, cost: usize) -> Duration {
        Duration::from_secs_f64(cost as f64 * self.pace.seconds / self.pace.cost.max(1.0))
    }

    /// Starts the next period. Returns false if none is needed until the allowance is scarce.
    pub fn end_period(&mut self, took: Duration, now: Instant) -> bool {
        let (spent, was_scarce) = (self.spent, self.is_scarce());
        let paid = if self.rest.is_some() { 0 } else { spent.min(self.limit) };
        self.spent -= paid;
        self.pace.record(paid, took);
        let delay = took.saturating_sub(self.period);
        let was_overloaded = self.cut_at.is_some_and(|at| now < at + WARY_FOR);
        if self.backlog.note(took, delay, was_overloaded) {
            self.cut(delay, now);
        } else if self.rest.is_none() && self.backlog.is_empty() {
            self.grow(spent, now);
        }
        self.rest = self.rest.filter(|rest| now < rest.until);
        let is_unusual = self.limit > INITIAL || self.period != PERIOD || !self.backlog.is_empty();
        let is_needed = was_scarce || is_unusual;
        if !is_needed {
            self.pace = Pace::default();
        }
        is_needed
    }

    fn cut(&mut self, delay: Duration, now: Instant) {
        let before = match self.period {
            PERIOD => self.pace.cost_in(STRAINED_PERIOD),
            _ => self.limit as f64,
        };
        let share = DELAY_MAX.div_duration_f64(delay).min(0.75);
        self.limit = MIN.max((before * share) as usize);
        self.period = STRAINED_PERIOD;
        self.cut_at = Some(now);
        let since = self.rest.map_or(now, |rest| rest.since);
        let until = now + delay.min(REST_STEP_MAX);
        self.rest = Some(Rest { since, until: until.min(since + REST_MAX) });
    }

    fn grow(&mut self, spent: usize, now: Instant) {
        let is_strained = self.is_strained(now);
        let step = if is_strained { 1 + self.limit / 16 } else { self.limit };
        // An unused allowance decays, or a sudden flood would be admitted all at once.
        let wanted = INITIAL.max(2 * spent).max(self.limit / 8 * 7);
        self.limit = wanted.min(self.limit + step);
        if !is_strained && self.period == STRAINED_PERIOD {
            let shorter = PERIOD.div_duration_f64(STRAINED_PERIOD);
            self.limit = MIN.max((self.limit as f64 * shorter) as usize);
            self.period = PERIOD;
        }
    }
}
