//! Shares each period's allowance among the groups: the one that has spent least goes first.
//!
//! Work that is larger than the rest of a period runs on credit. Its debt is repaid like the work of
//! one more group, so it delays no quiet group. Other large work waits until then.
//!
//! A starved node admits so few joins in a period that each would need its own log entry and cause
//! its own rebalance. It therefore gathers them for as long as they can wait, and admits a batch.

use super::{
    Work,
    allowance::Allowance,
    queue::{Queue, Rank, Spent, Turn},
    rooms::{Place, Rooms},
    work::{Kind, Line},
};
use std::{cmp::Reverse, collections::BinaryHeap, sync::Arc, time::Duration};
use tokio::time::Instant;

pub const CONNECTIONS: Line = Line::Named("connections");

#[derive(Debug)]
pub enum Entry {
    Admitted(Option<Place>),
    Waiting(Turn),
}

/// Which of the waiting work may begin.
#[derive(Clone, Copy, PartialEq)]
enum Round {
    All,
    WithoutJoins,
    /// Only joins, even beyond the allowance.
    JoinBatch,
}

#[derive(Debug)]
pub struct Turns {
    pub allowance: Allowance,
    queue: Queue,
    rooms: Rooms,
    /// What the repayment of debts has taken.
    repaid: Spent,
    /// Each request that waits or has a permit holds a clone.
    requests: Arc<()>,
    /// Work has begun in this period.
    is_used: bool,
    /// When the most impatient of the waiting joins needs its turn.
    joins_due_at: Option<Instant>,
}

impl Turns {
    pub fn new(rooms: Rooms) -> Turns {
        let (allowance, queue, repaid, requests) = Default::default();
        Turns { allowance, queue, rooms, repaid, requests, is_used: false, joins_due_at: None }
    }

    /// Counts a request for as long as the result exists.
    pub fn count(&self) -> Arc<()> {
        self.requests.clone()
    }

    /// Work waits only if waiting work of its kind and size could not begin either, so none is
    /// overtaken.
    pub fn enter(
        &mut self,
        work: Work,
        name: &Line,
        patience: Duration,
        is_shedding: bool,
        now: Instant,
    ) -> Entry {
        let (round, is_lone) = (self.usual_round(is_shedding, now), self.has_lone_request());
        if is_lone || may_begin(work, name, round, &self.allowance, &mut self.rooms) {
            return Entry::Admitted(self.begin(work, name, work.cost()));
        }
        if work.kind() == Kind::Join {
            // The period that admits the batch can end late.
            let due_at = now + patience.min(Work::Join.patience()) * 3 / 4;
            self.joins_due_at = Some(self.joins_due_at.map_or(due_at, |at| at.min(due_at)));
        }
        Entry::Waiting(self.queue.push(work, name))
    }

    /// Ends a period, and admits the work of the next one. Returns false if no further period is
    /// needed until the allowance is scarce.
    pub fn next_period(&mut self, took: Duration, is_shedding: bool, now: Instant) -> bool {
        let was_needed = self.allowance.end_period(took, now);
        self.queue.age(took, now);
        self.repaid.fade(took);
        self.rooms.begin_period();
        self.is_used = false;
        let round = self.usual_round(is_shedding, now);
        let is_batch_due = self.joins_due_at.take_if(|at| *at <= now).is_some();
        if round == Round::WithoutJoins && is_batch_due {
            self.admit_lines(Round::JoinBatch);
        }
        // A member's lease can depend on its connection, however many groups are busy.
        while self.allowance.is_in_first_third() && self.admit_from(&CONNECTIONS, round) {}
        self.admit_lines(round);
        // What a batch has left behind forms the next one.
        if self.joins_due_at.is_none() && self.queue.has_joins() {
            self.joins_due_at = Some(now + Work::Join.patience() * 3 / 4);
        }
        let is_needed =
            was_needed || self.allowance.is_scarce() || self.queue.ranks().next().is_some();
        if !is_needed {
            self.queue = Queue::default();
        }
        is_needed
    }

    /// How long a refused client should pause. A refusal costs nearly as much as a commit, so a
    /// group's clients return no faster than its share of the work is admitted.
    pub fn book_retry(&mut self, work: Work, name: &Line, longest: Duration) -> Duration {
        let (now, groups) = (Instant::now(), self.queue.count_lines().max(1));
        let line = self.queue.line(name);
        let booked = line.booked_until.map_or(Duration::ZERO, |until| until.duration_since(now));
        let pause = longest.min(booked + self.allowance.time_for(groups * work.cost()));
        line.booked_until = Some(now + pause);
        pause
    }

    fn usual_round(&self, is_shedding: bool, now: Instant) -> Round {
        if is_shedding && self.allowance.is_starved(now) { Round::WithoutJoins } else { Round::All }
    }

    /// Whether the node has a single request. One such request begins in each period, even in a rest.
    fn has_lone_request(&self) -> bool {
        !self.is_used && Arc::strong_count(&self.requests) == 2
    }

    fn admit_lines(&mut self, round: Round) {
        // None stands for the debt.
        let entry = |(rank, name): (Rank, &Line)| Reverse((rank, Some(name.clone())));
        let mut lines: BinaryHeap<_> = self.queue.ranks().map(entry).collect();
        let (mut passed_over, mut lists_debt) = (Vec::new(), false);
        while self.has_lone_request() || round.has_room(&self.allowance) {
            if !lists_debt && round != Round::JoinBatch && self.allowance.may_repay() {
                lines.push(Reverse(((self.repaid, u64::MAX), None)));
                lists_debt = true;
            }
            let Some(Reverse((rank, line))) = lines.pop() else { break };
            match line {
                Some(name) if self.admit_from(&name, round) => {
                    lines.extend(self.queue.line(&name).rank().map(|rank| entry((rank, &name))));
                }
                Some(name) => passed_over.push(entry((rank, &name))),
                None => {
                    self.repaid.add(self.allowance.repay());
                    lists_debt = false;
                    if !self.allowance.has_debt() {
                        lines.extend(passed_over.drain(..));
                    }
                }
            }
        }
    }

    /// Returns false if no work in this line may begin.
    fn admit_from(&mut self, name: &Line, round: Round) -> bool {
        let (is_lone, allowance, rooms) =
            (self.has_lone_request(), &self.allowance, &mut self.rooms);
        let line = self.queue.line(name);
        let Some(waiter) = line.pop(|w| is_lone || may_begin(w, name, round, allowance, rooms))
        else {
            return false;
        };
        // In a batch, a join costs no more than a commit.
        let cost = if round == Round::JoinBatch { 1 } else { waiter.work.cost() };
        line.spent.add(cost);
        // An error means that the client has just gone.
        let _ = waiter.turn.send(self.begin(waiter.work, name, cost));
        true
    }

    fn begin(&mut self, work: Work, name: &Line, cost: usize) -> Option<Place> {
        self.is_used = true;
        self.allowance.spend(cost);
        self.rooms.take_place(work, name)
    }

    #[cfg(test)]
    pub fn kept(&self) -> usize {
        self.queue.kept()
    }
}

impl Round {
    fn has_room(self, allowance: &Allowance) -> bool {
        match self {
            Round::All | Round::WithoutJoins => allowance.has_room(),
            Round::JoinBatch => allowance.has_room_for_batch(),
        }
    }
}

fn may_begin(
    work: Work,
    name: &Line,
    round: Round,
    allowance: &Allowance,
    rooms: &mut Rooms,
) -> bool {
    let is_join = work.kind() == Kind::Join;
    let is_allowed = match round {
        Round::All => allowance.allows(work.cost()),
        Round::WithoutJoins => !is_join && allowance.allows(work.cost()),
        Round::JoinBatch => is_join,
    };
    is_allowed && rooms.has_place(work, name)
}
