//! Admits the work that no lease depends on, so that Raft and heartbeats always find CPU time.
//!
//! Work is admitted in periods, each with an allowance. A period ends when its timer has fired and
//! its task has passed through the run queue. If periods keep ending late, the node is short of CPU
//! time, whether its own threads are busy, a cgroup throttles it or a neighbor crowds it out. The
//! node then rests, and the next allowance is smaller.
//!
//! Waiting costs no CPU time, and slows down every client that awaits its responses. A request is
//! refused only if no turn comes while its client still has time to receive the refusal.
//!
//! | module | decides |
//! |---|---|
//! | `work` | what each kind of work costs, how long it waits, and whether it can be refused |
//! | `allowance`, `backlog` | how much a period admits |
//! | `rooms` | how much a shard has in progress |
//! | `queue`, `turns` | whose turn it is |
//! | `repetitions` | which heartbeats no lease depends on |

mod allowance;
mod backlog;
mod queue;
mod repetitions;
mod rooms;
#[cfg(all(test, not(madsim)))]
mod tests;
mod turns;
mod work;

pub(crate) use repetitions::Repetitions;
pub use work::{Line, Work};

use crate::{locks::lock, random::random_id};
use baton_coordinator::{
    shard::retry_after_ms,
    types::{config::Limits, ids::Millis},
};
use rooms::{Place, Rooms};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    net::TcpStream,
    time::{Instant, timeout},
};
use turns::{CONNECTIONS, Entry, Turns};

/// The longest pause that a refused client is asked to make, before jitter.
const RETRY_AFTER: Duration = Duration::from_secs(3);
/// A node reports that it sheds load for this long after its last refusal.
const SHEDDING_FOR: Duration = Duration::from_secs(10);
/// If a pause of the process has used up a request's patience, the next periods admit it.
const GRACE: Duration = Duration::from_millis(100);
/// The values of the label `kind` in the metric of refusals.
const REFUSALS: [&str; 7] = ["connection", "join", "commit", "read", "status", "change", "memory"];

/// The work was refused before it began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overloaded {
    pub retry_after_ms: Millis,
}

/// Admitted work keeps this until it is done, or begins to wait for something other than the node.
#[derive(Debug, Default)]
pub struct Permit {
    _counted: Option<Arc<()>>,
    _place: Option<Place>,
}

/// The admission of one node. Clones share it.
#[derive(Clone, Debug)]
pub struct Admission(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    turns: Turns,
    /// The task that ends the periods is running. An idle node needs none.
    has_periods: bool,
    refusals: BTreeMap<&'static str, u64>,
    refused_at: Option<Instant>,
    /// When a connection or a join last had to wait on a strained node.
    member_waited_at: Option<Instant>,
}

impl State {
    fn is_shedding(&self, now: Instant) -> bool {
        self.refused_at.is_some_and(|at| now < at + SHEDDING_FOR)
    }
}

impl Default for Admission {
    fn default() -> Admission {
        Admission::new(1, &Limits::default())
    }
}

impl Admission {
    pub(crate) fn new(shards: u16, limits: &Limits) -> Admission {
        Admission(Arc::new(Mutex::new(State {
            turns: Turns::new(Rooms::new(shards, limits.joins_max)),
            has_periods: false,
            refusals: REFUSALS.map(|kind| (kind, 0)).into(),
            refused_at: None,
            member_waited_at: None,
        })))
    }

    /// Waits for a turn in the line. After `patience`, the work is refused if it can be, and
    /// begins otherwise.
    pub async fn admit(
        &self,
        work: Work,
        line: &Line,
        patience: Duration,
    ) -> Result<Permit, Overloaded> {
        let (counted, entry) = self.enter(work, line, patience);
        let permit = |place| Permit { _counted: Some(counted), _place: place };
        let mut turn = match entry {
            Entry::Admitted(place) => return Ok(permit(place)),
            Entry::Waiting(turn) => turn,
        };
        let mut admitted = timeout(patience, &mut turn).await;
        if admitted.is_err() && !self.is_strained() {
            admitted = timeout(GRACE, turn).await;
        }
        match (admitted, work.refusal()) {
            (Ok(place), _) => Ok(permit(place.ok().flatten())),
            (Err(_), None) => Ok(permit(None)),
            (Err(_), Some(kind)) => {
                let pause = lock(&self.0).turns.book_retry(work, line, RETRY_AFTER);
                Err(self.refuse(kind, pause))
            }
        }
    }

    /// Waits for the turn of a new connection. Returns false if it should be closed instead.
    pub async fn admit_connection(&self, stream: &mut TcpStream, has_tls: bool) -> bool {
        let (work, line, began) = (Work::Connection { has_tls }, CONNECTIONS, Instant::now());
        tokio::select! { biased;
            turn = self.admit(work, &line, work.patience()) => return turn.is_ok(),
            () = crate::client_socket::closed(stream) => {}
        }
        // A client that has asked several nodes at once leaves sooner.
        if began.elapsed() >= Work::Read.patience() && self.is_strained() {
            self.refuse("connection", Duration::ZERO);
        }
        false
    }

    /// Refuses work for which the request budget or the read budget has no room.
    pub fn refuse_for_memory(&self) -> Overloaded {
        self.refuse("memory", Duration::ZERO)
    }

    fn refuse(&self, kind: &'static str, pause: Duration) -> Overloaded {
        let was_shedding = self.is_shedding();
        {
            let mut state = lock(&self.0);
            *state.refusals.entry(kind).or_default() += 1;
            state.refused_at = Some(Instant::now());
        }
        if !was_shedding {
            tracing::warn!(kind, "this node is shedding load: add capacity, or send less");
        }
        let (pause_ms, longest_ms) =
            (pause.as_millis() as usize, RETRY_AFTER.as_millis() as Millis);
        Overloaded { retry_after_ms: retry_after_ms(pause_ms, longest_ms, random_id() as u64) }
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

    /// Whether the allowance was cut recently. Otherwise a turn comes within a few periods.
    pub fn is_strained(&self) -> bool {
        lock(&self.0).turns.allowance.is_strained(Instant::now())
    }

    /// Whether load explains a delay: the node is strained, sheds load or has a backlog.
    pub fn is_overloaded(&self) -> bool {
        let (state, now) = (lock(&self.0), Instant::now());
        let allowance = &state.turns.allowance;
        allowance.is_strained(now) || allowance.has_backlog() || state.is_shedding(now)
    }

    /// The number of refusals, by kind.
    pub(crate) fn refusals(&self) -> impl Iterator<Item = (&'static str, u64)> {
        lock(&self.0).refusals.clone().into_iter()
    }

    fn enter(&self, work: Work, line: &Line, patience: Duration) -> (Arc<()>, Entry) {
        let (state, now) = (&mut *lock(&self.0), Instant::now());
        let (counted, is_shedding) = (state.turns.count(), state.is_shedding(now));
        let entry = state.turns.enter(work, line, patience, is_shedding, now);
        let waits = matches!(entry, Entry::Waiting(_));
        if waits && work.may_add_member() && state.turns.allowance.is_strained(now) {
            state.member_waited_at = Some(now);
        }
        if !state.has_periods && (waits || state.turns.allowance.is_scarce()) {
            state.has_periods = true;
            tokio::spawn(self.clone().run_periods());
        }
        (counted, entry)
    }

    async fn run_periods(self) {
        let mut began = Instant::now();
        loop {
            let period = lock(&self.0).turns.allowance.period();
            tokio::time::sleep_until(began + period).await;
            // A timer's task can overtake the run queue.
            tokio::task::yield_now().await;
            let (state, now) = (&mut *lock(&self.0), Instant::now());
            let is_shedding = state.is_shedding(now);
            state.has_periods = state.turns.next_period(now - began, is_shedding, now);
            if !state.has_periods {
                return;
            }
            began = now;
        }
    }
}
