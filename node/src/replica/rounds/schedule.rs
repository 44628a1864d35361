//! When a round starts, and what it waits for.
//!
//! The next round starts when the running one is answered. If writers are committing in a loop, it
//! first lingers until they are back. Otherwise they would split into two halves that take turns.
//!
//! A shard that takes much longer than the others is late. Its commits still leave with the rounds,
//! but no round waits for it until it has answered.

use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// The longest time that a commit waits for a round.
const WAIT_MAX: Duration = Duration::from_millis(20);
/// The longest wait for writers to return, however long the last round took.
const LINGER_MAX: Duration = Duration::from_millis(5);
/// The longest time that a proposal waits for the other drivers of its round.
const GATHER_MAX: Duration = Duration::from_millis(2);

/// A hash of what all commits of one loop have in common.
pub type Writer = u64;

/// One caller of a commit.
pub struct Place {
    shard: usize,
    round: u64,
    writer: Writer,
    /// The commit followed the writer's last response so soon that the next one probably will too.
    is_prompt: bool,
}

/// The shards whose held commits leave now.
#[derive(Debug, Default, PartialEq)]
pub struct Round {
    pub number: u64,
    /// The round waits for the steps of their drivers, and for their responses.
    pub awaited: Vec<usize>,
    pub others: Vec<usize>,
}

#[derive(Clone, Default)]
struct ShardCallers {
    /// A commit stays in the queue even if its caller has stopped waiting.
    has_held: bool,
    /// The callers for the next round.
    waiting: usize,
    /// The last round that has awaited the shard, and its callers that have no response yet.
    awaited_in: u64,
    unanswered: usize,
}

pub struct Schedule {
    few: usize,
    shards: Vec<ShardCallers>,
    callers: usize,
    /// The most callers at one time since the last round began.
    peak: usize,
    /// When the oldest commit for the next round arrived.
    first_arrival: Option<Instant>,

    /// The last round that has started.
    round: u64,
    began: Instant,
    /// The drivers that have not finished their step for it.
    missing_steps: usize,
    /// Its proposals are waiting for each other.
    is_gathering: bool,
    /// Its awaited shards that have not answered all their callers.
    running_shards: usize,
    /// When the next round stops waiting for those shards, or for the expected commits.
    patience_ends: Instant,

    /// The responses to prompt writers that no new commit has followed yet.
    expected: usize,
    linger: Duration,
    /// When the recent writers got their responses.
    answered: BTreeMap<Writer, Instant>,
}

impl Schedule {
    pub fn new(shards: usize, few: usize, now: Instant) -> Schedule {
        Schedule {
            few,
            shards: vec![ShardCallers::default(); shards],
            callers: 0,
            peak: 0,
            first_arrival: None,
            round: 0,
            began: now,
            missing_steps: 0,
            is_gathering: false,
            running_shards: 0,
            patience_ends: now,
            expected: 0,
            linger: Duration::ZERO,
            answered: BTreeMap::new(),
        }
    }

    /// Adds a commit to the next round.
    pub fn join(&mut self, shard: usize, writer: Writer, now: Instant) -> Place {
        self.shards[shard].has_held = true;
        self.shards[shard].waiting += 1;
        self.callers += 1;
        self.peak = self.peak.max(self.callers);
        self.first_arrival.get_or_insert(now);
        self.expected = self.expected.saturating_sub(1);
        let is_prompt = self.answered.remove(&writer).is_some_and(|at| now < at + self.linger);
        Place { shard, round: self.round + 1, writer, is_prompt }
    }

    /// A caller has its response.
    pub fn answer(&mut self, place: Place, now: Instant) {
        self.answered.insert(place.writer, now);
        self.expected += usize::from(place.is_prompt);
        let running_before = self.running_shards;
        self.cancel(place);
        if self.running_shards == running_before {
            return;
        }
        let took = now - self.began;
        if self.running_shards == 0 {
            self.linger = LINGER_MAX.min(2 * took);
            self.patience_ends = now + self.linger;
        } else {
            // The other shards get twice the time of the first.
            self.patience_ends = self.patience_ends.min(now + took);
        }
    }

    /// A caller has stopped waiting.
    pub fn cancel(&mut self, place: Place) {
        self.callers -= 1;
        let shard = &mut self.shards[place.shard];
        if place.round > self.round {
            shard.waiting -= 1;
        } else if place.round == shard.awaited_in {
            shard.unanswered -= 1;
            self.running_shards -= usize::from(shard.unanswered == 0 && place.round == self.round);
        }
    }

    /// A driver has finished its step for `round`. Returns whether its proposal waits for others.
    pub fn end_step(&mut self, round: u64) -> bool {
        if round != self.round {
            return false;
        }
        self.missing_steps -= 1;
        self.is_gathering &= self.missing_steps > 0;
        self.is_gathering
    }

    /// Returns whether the proposals of the last round must leave without the missing ones.
    pub fn stop_gathering_if_due(&mut self, now: Instant) -> bool {
        let is_due = self.is_gathering && self.deadline().is_some_and(|due| due <= now);
        self.is_gathering &= !is_due;
        is_due
    }

    pub fn start_round_if_due(&mut self, now: Instant) -> Option<Round> {
        self.next_round_at().filter(|due| *due <= now)?;
        self.round += 1;
        let mut round = Round { number: self.round, ..Round::default() };
        for (id, shard) in self.shards.iter_mut().enumerate().filter(|(_, s)| s.has_held) {
            if shard.waiting > 0 && shard.unanswered == 0 {
                (shard.awaited_in, shard.unanswered) = (self.round, shard.waiting);
                round.awaited.push(id);
            } else {
                round.others.push(id);
            }
            (shard.has_held, shard.waiting) = (false, 0);
        }
        self.running_shards = round.awaited.len();
        (self.missing_steps, self.is_gathering) = (self.running_shards, self.running_shards > 1);
        self.began = now;
        self.patience_ends = if self.running_shards > 0 { now + WAIT_MAX } else { now };
        (self.first_arrival, self.peak, self.expected) = (None, self.callers, 0);
        self.answered.retain(|_, at| now < *at + self.linger);
        Some(round)
    }

    /// When something is due, unless callers or drivers act before.
    pub fn deadline(&self) -> Option<Instant> {
        let gathered = self.is_gathering.then(|| self.began + GATHER_MAX);
        gathered.into_iter().chain(self.next_round_at()).min()
    }

    fn next_round_at(&self) -> Option<Instant> {
        let first = self.first_arrival?;
        let is_ready = self.peak <= self.few || (self.running_shards == 0 && self.expected == 0);
        Some(if is_ready { first } else { self.patience_ends.min(first + WAIT_MAX) })
    }
}

#[cfg(all(test, not(madsim)))]
mod tests;
