//! Paces the work that no lease depends on, so that Raft and heartbeats always find CPU time.
//!
//! New connections, joins, commits and reads are admitted in periods, each with an allowance. A
//! period ends when its timer has fired and its task has passed through the run queue. If that
//! happens late, the node is short of CPU time, whether its own threads are busy, a cgroup
//! throttles it or a neighbor crowds it out. The node then rests, and the next allowance is smaller.
//!
//! Waiting costs no CPU time, and slows down every client that awaits its responses. A request is
//! refused only if no turn comes while its client still has time to receive the refusal.
//!
//! A starved node admits so few joins in a period that each would need its own log entry and cause
//! its own rebalance. It therefore gathers them for as long as they can wait, and admits a batch.

mod allowance;
mod queue;
#[cfg(all(test, not(madsim)))]
mod tests;

use crate::{locks::lock, random::random_id};
use allowance::Allowance;
use baton_coordinator::{
    shard::retry_after_ms,
    types::ids::{GroupId, Millis},
};
use queue::{Queues, Turn};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{net::TcpStream, time::Instant};

/// The longest wait of a request: a third of the time for which the libraries await a response.
pub const TURN_WAIT: Duration = Duration::from_millis(500);
/// The same for a join, which gains from waiting for others.
pub(crate) const JOIN_WAIT: Duration = Duration::from_millis(1_150);
/// The longest wait for the node's status: less than Prometheus's default scrape timeout.
pub(crate) const STATUS_WAIT: Duration = Duration::from_secs(6);
/// The longest wait of a new connection. Only closing it can refuse it.
const CONNECTION_WAIT: Duration = Duration::from_secs(12);
/// The longest pause that a refused client is asked to make, before jitter.
const RETRY_AFTER: Duration = Duration::from_secs(3);
/// A node reports that it sheds load for this long after its last refusal.
const SHEDDING_FOR: Duration = Duration::from_secs(10);

/// Work that can wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deferrable {
    /// A new connection, with its first request.
    Connection {
        has_tls: bool,
    },
    Join,
    Commit {
        offsets: usize,
    },
    Read,
    /// A read that shows an operator the overload. It does not wait behind the clients' reads.
    Status,
}

impl Deferrable {
    /// The names of the kinds, in the order of [`kind`](Self::kind).
    const KINDS: [&str; 5] = ["connection", "join", "commit", "read", "status"];

    fn kind(self) -> usize {
        match self {
            Deferrable::Connection { .. } => 0,
            Deferrable::Join => 1,
            Deferrable::Commit { .. } => 2,
            Deferrable::Read => 3,
            Deferrable::Status => 4,
        }
    }

    /// The approximate CPU time, in commits of one offset. The periods make up for errors.
    pub(crate) fn cost(self) -> usize {
        match self {
            Deferrable::Join | Deferrable::Status => 4,
            Deferrable::Connection { has_tls: true } => 2,
            Deferrable::Commit { offsets } => (1 + offsets / 16).min(64),
            Deferrable::Connection { has_tls: false } | Deferrable::Read => 1,
        }
    }
}

/// The work was refused before it began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overloaded {
    pub retry_after_ms: Millis,
}

/// The pacer of one node. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Pacer(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    allowance: Allowance,
    queues: Queues,
    /// The task that ends the periods is running. An idle node needs none.
    has_periods: bool,
    shed: [u64; Deferrable::KINDS.len()],
    shed_at: Option<Instant>,
    /// When a connection or a join last had to wait on a strained node.
    member_waited_at: Option<Instant>,
    /// When the last refused client returns.
    booked_until: Option<Instant>,
    /// When the most impatient of the waiting joins needs its turn.
    joins_due_at: Option<Instant>,
}

impl State {
    fn is_shedding(&self, now: Instant) -> bool {
        self.shed_at.is_some_and(|at| now < at + SHEDDING_FOR)
    }

    fn gathers_joins(&self, now: Instant) -> bool {
        self.is_shedding(now) && self.allowance.is_starved(now)
    }

    /// Returns None if the work may begin at once. Work waits only while the allowance is used up,
    /// or as part of a batch, so none overtakes it.
    fn enqueue(
        &mut self,
        work: Deferrable,
        group: &GroupId,
        patience: Duration,
        now: Instant,
    ) -> Option<Turn> {
        let is_join = work == Deferrable::Join;
        if self.allowance.has_room() && !(is_join && self.gathers_joins(now)) {
            self.allowance.spend(work.cost());
            return None;
        }
        let may_be_member = is_join || matches!(work, Deferrable::Connection { .. });
        if may_be_member && self.allowance.is_strained(now) {
            self.member_waited_at = Some(now);
        }
        if is_join {
            // The period that admits the batch can end late.
            let due_at = now + patience * 3 / 4;
            self.joins_due_at = Some(self.joins_due_at.map_or(due_at, |at| at.min(due_at)));
        }
        Some(self.queues.push(work, group))
    }

    /// Admits the work of a period that begins now.
    fn admit_waiting(&mut self, now: Instant) {
        let gathers_joins = self.gathers_joins(now);
        let is_batch_due = self.joins_due_at.take_if(|at| *at <= now).is_some();
        if gathers_joins && is_batch_due {
            // In a batch, a join costs no more than a commit.
            while self.allowance.has_credit() && self.queues.admit_join() {
                self.allowance.spend(1);
            }
        }
        while self.allowance.has_room()
            && let Some(cost) = self.queues.admit_next(gathers_joins)
        {
            self.allowance.spend(cost);
        }
    }

    /// When a refused client should return. A refusal costs nearly as much as a commit, so refused
    /// clients return no faster than work is admitted.
    fn book_retry(&mut self, work: Deferrable) -> Millis {
        let now = Instant::now();
        let booked = self.booked_until.map_or(Duration::ZERO, |until| until.duration_since(now));
        let pause = RETRY_AFTER.min(booked + self.allowance.time_for(work.cost()));
        self.booked_until = Some(now + pause);
        let longest_ms = RETRY_AFTER.as_millis() as Millis;
        retry_after_ms(pause.as_millis() as usize, longest_ms, random_id() as u64)
    }
}

impl Pacer {
    /// Waits for a turn, at most for `patience`. Kinds of work take turns, and so do the groups
    /// within a kind.
    pub async fn admit(
        &self,
        work: Deferrable,
        group: &GroupId,
        patience: Duration,
    ) -> Result<(), Overloaded> {
        let Some(turn) = self.enqueue(work, group, patience) else { return Ok(()) };
        if tokio::time::timeout(patience, turn).await.is_ok() {
            return Ok(());
        }
        self.note_shed(work);
        Err(Overloaded { retry_after_ms: lock(&self.0).book_retry(work) })
    }

    /// Waits for the turn of a new connection. Returns false if it should be closed instead.
    pub async fn admit_connection(&self, stream: &mut TcpStream, has_tls: bool) -> bool {
        let (work, no_group) = (Deferrable::Connection { has_tls }, GroupId::from(""));
        let Some(turn) = self.enqueue(work, &no_group, CONNECTION_WAIT) else { return true };
        let began = Instant::now();
        let is_admitted = tokio::select! { biased;
            () = crate::client_socket::closed(stream) => false,
            turn = tokio::time::timeout(CONNECTION_WAIT, turn) => turn.is_ok(),
        };
        // A client that has asked several nodes at once leaves sooner.
        if !is_admitted && began.elapsed() >= TURN_WAIT {
            self.note_shed(work);
        }
        is_admitted
    }

    /// Counts a refusal.
    pub(crate) fn note_shed(&self, work: Deferrable) {
        let was_shedding = self.is_shedding();
        {
            let mut state = lock(&self.0);
            state.shed[work.kind()] += 1;
            state.shed_at = Some(Instant::now());
        }
        if !was_shedding {
            tracing::warn!(
                "this node is shedding load to keep its leases: add CPU, or commit less"
            );
        }
    }

    /// Whether the node has refused work lately.
    pub fn is_shedding(&self) -> bool {
        lock(&self.0).is_shedding(Instant::now())
    }

    /// Whether the node sheds load, and members that are returning still have to wait.
    pub(crate) fn turns_members_away(&self) -> bool {
        let waited_at = lock(&self.0).member_waited_at;
        self.is_shedding() && waited_at.is_some_and(|at| at.elapsed() < RETRY_AFTER)
    }

    /// Whether a period has ended late recently. Otherwise a turn comes within a few periods.
    pub fn is_strained(&self) -> bool {
        lock(&self.0).allowance.is_strained(Instant::now())
    }

    /// The number of refusals, by kind of work.
    pub(crate) fn shed(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Deferrable::KINDS.into_iter().zip(lock(&self.0).shed)
    }

    fn enqueue(&self, work: Deferrable, group: &GroupId, patience: Duration) -> Option<Turn> {
        let mut state = lock(&self.0);
        let turn = state.enqueue(work, group, patience, Instant::now());
        if !state.has_periods && state.allowance.is_scarce() {
            state.has_periods = true;
            tokio::spawn(self.clone().run_periods());
        }
        turn
    }

    async fn run_periods(self) {
        let mut began = Instant::now();
        loop {
            let period = lock(&self.0).allowance.period();
            tokio::time::sleep_until(began + period).await;
            // A timer's task can overtake the run queue.
            tokio::task::yield_now().await;
            let now = Instant::now();
            let state = &mut *lock(&self.0);
            let was_needed = state.allowance.end_period(now - began, now);
            began = now;
            state.admit_waiting(now);
            // Work waits only if the allowance is scarce or the node is strained.
            if !was_needed && !state.allowance.is_scarce() {
                state.has_periods = false;
                return;
            }
        }
    }
}
