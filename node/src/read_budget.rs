//! Bounds the memory and the CPU time that reads take, on all client ports of a node.
//!
//! - A read states its estimated size before it starts. Small reads are not counted and never wait.
//!   The others belong to one of two classes, so a read never waits for a much larger one.
//! - Routes and backups have classes of their own, so no other read can starve them.
//! - A class admits a read whenever its share is not used up. So a response of any size succeeds,
//!   and the bound is the share plus one response.
//! - A read is charged generously while its response is built, and exactly while it is sent.
//! - Responses are built beside the threads that serve heartbeats, only a few at a time.
//! - The oldest and the newest waiting reader take turns. The oldest has waited patiently. The newest
//!   is the one most likely to be still there when its response is ready. A read in many parts keeps its
//!   age, so readers that come and go do not delay each of them.
//! - A client that has stalled is disconnected only if a waiting reader needs its memory.

use crate::{locks::lock, panics::catch};
use baton_coordinator::panics::Panicked;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex},
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};
use tokio::{
    sync::{Notify, Semaphore, oneshot},
    time::{Instant, timeout},
};

/// Reads up to this size are not counted. The connection limit bounds them.
pub const SMALL_READ_MAX: usize = 64 << 10;
/// Larger reads are built one at a time, so their estimates need not be exact beyond this size.
pub const MEDIUM_READ_MAX: usize = 2 << 20;
/// How many times its size a response takes while it is built.
const BUILD_FACTOR: usize = 4;
/// A reader that waits longer is refused.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// A client has stalled if it accepts less than [`PROGRESS_MIN`] bytes in this time.
const STALL_TIME: Duration = Duration::from_secs(2);
const PROGRESS_MIN: usize = 256 << 10;
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

tokio::task_local! {
    static IS_LARGE_READ: bool;
}

/// Whether the current task builds the response to a large read.
pub fn is_in_large_read() -> bool {
    IS_LARGE_READ.try_with(|is_large| *is_large).unwrap_or(false)
}

/// The reader has waited too long for its turn, and should retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node has too many reads of this size in progress")]
pub struct TooManyReads;

/// Decides which part of the budget a read uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadPurpose {
    Routes,
    Backup,
    Other,
}

/// The memory for a node's responses to reads. Clones share it.
#[derive(Clone)]
pub struct ReadBudget {
    medium: Arc<Class>,
    large: Arc<Class>,
    medium_routes: Arc<Class>,
    large_routes: Arc<Class>,
    backups: Arc<Class>,
}

struct Class {
    share: usize,
    is_large: bool,
    /// The responses that may use the CPU at the same moment.
    threads: Semaphore,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    used: usize,
    /// The oldest first.
    waiting: VecDeque<Waiter>,
    is_turn_of_newest: bool,
    receivers: BTreeMap<u64, Receiver>,
    last_id: u64,
    checked_at: Option<Instant>,
    refusals: u64,
    disconnections: u64,
}

struct Waiter {
    began: Instant,
    bytes: usize,
    admit: oneshot::Sender<Charge>,
}

/// A client to which a response is being sent.
struct Receiver {
    disconnect: Arc<Notify>,
    /// The memory that its response takes.
    bytes: usize,
    /// The bytes that it has accepted since `counted_from`.
    accepted: usize,
    counted_from: Instant,
}

impl Default for ReadBudget {
    /// The budget of a node with 1 GiB.
    fn default() -> Self {
        Self::with_share(64 << 20)
    }
}

impl ReadBudget {
    /// Large reads get `share` bytes, and medium ones half as much. Routes get half of each on top
    /// of that, and backups half of `share`.
    pub fn with_share(share: usize) -> Self {
        let class = |share: usize, is_large, threads| {
            let threads = Semaphore::new(threads);
            Arc::new(Class { share: share.max(1), is_large, threads, state: Mutex::default() })
        };
        Self {
            medium: class(share / 2, false, 2),
            large: class(share, true, 1),
            medium_routes: class(share / 4, false, 2),
            large_routes: class(share / 2, true, 1),
            // A backup is written while it is sent, so building its response costs little.
            backups: class(share / 2, false, 1),
        }
    }

    /// [`admit_for`](Self::admit_for) a read that has no reserved room.
    pub async fn admit(&self, size: usize) -> Result<ReadClaim, TooManyReads> {
        self.admit_for(ReadPurpose::Other, size).await
    }

    /// Waits until a response of about `size` bytes may be built. A reader that is dropped meanwhile
    /// causes no work.
    pub async fn admit_for(
        &self,
        purpose: ReadPurpose,
        size: usize,
    ) -> Result<ReadClaim, TooManyReads> {
        self.admit_part(purpose, size, Instant::now()).await
    }

    /// The same for the next part of a read that began earlier.
    pub async fn admit_part(
        &self,
        purpose: ReadPurpose,
        size: usize,
        began: Instant,
    ) -> Result<ReadClaim, TooManyReads> {
        if size <= SMALL_READ_MAX {
            return Ok(ReadClaim(None));
        }
        let class = match purpose {
            ReadPurpose::Backup => &self.backups,
            ReadPurpose::Routes if size <= MEDIUM_READ_MAX => &self.medium_routes,
            ReadPurpose::Routes => &self.large_routes,
            ReadPurpose::Other if size <= MEDIUM_READ_MAX => &self.medium,
            ReadPurpose::Other => &self.large,
        };
        let bytes = if class.is_large { class.share } else { BUILD_FACTOR * size };
        let (admit, mut admitted) = oneshot::channel();
        class.enqueue(Waiter { began, bytes, admit });
        class.admit_waiting();
        let end = Instant::now() + WAIT_MAX;
        while Instant::now() < end {
            match timeout(CHECK_INTERVAL, &mut admitted).await {
                Ok(charge) => return charge.map(|c| ReadClaim(Some(c))).map_err(|_| TooManyReads),
                Err(_) => class.disconnect_stalled(),
            }
        }
        let mut state = lock(&class.state);
        state.refusals += 1;
        if state.refusals.is_power_of_two() {
            let refusals = state.refusals;
            tracing::warn!(
                refusals,
                "refusing a read: send fewer large reads at once, or add memory"
            );
        }
        // Before `admitted`, which may hold a charge by now.
        drop(state);
        Err(TooManyReads)
    }
}

impl Class {
    fn enqueue(&self, waiter: Waiter) {
        let waiting = &mut lock(&self.state).waiting;
        waiting.insert(waiting.partition_point(|other| other.began <= waiter.began), waiter);
    }

    fn admit_waiting(self: &Arc<Self>) {
        while let Some((waiter, id)) = self.next_waiter() {
            // Outside the lock, because the charge is dropped if the reader has just gone.
            let _ = waiter.admit.send(Charge { class: self.clone(), id, bytes: waiter.bytes });
        }
    }

    /// Charges for the reader whose turn it is, if there is room.
    fn next_waiter(&self) -> Option<(Waiter, u64)> {
        let state = &mut *lock(&self.state);
        while state.used < self.share {
            let waiting = &mut state.waiting;
            let waiter =
                if state.is_turn_of_newest { waiting.pop_back()? } else { waiting.pop_front()? };
            if !waiter.admit.is_closed() {
                state.is_turn_of_newest = !state.is_turn_of_newest;
                state.used += waiter.bytes;
                state.last_id += 1;
                return Some((waiter, state.last_id));
            }
        }
        None
    }

    /// Makes room for the waiting readers, starting with the client that has stalled longest.
    /// Responses that are being built do not count, because their charge ends by itself.
    fn disconnect_stalled(&self) {
        let (state, now) = (&mut *lock(&self.state), Instant::now());
        if state.checked_at.is_some_and(|at| now < at + CHECK_INTERVAL) {
            return;
        }
        state.checked_at = Some(now);
        state.waiting.retain(|waiter| !waiter.admit.is_closed());
        // The last waiter is admitted as soon as any of the share is free.
        let wanted: usize = state.waiting.iter().skip(1).map(|waiter| waiter.bytes).sum();
        let mut sending: usize = state.receivers.values().map(|receiver| receiver.bytes).sum();
        if sending < self.share {
            return;
        }
        while sending + wanted >= self.share
            && let Some((&id, slowest)) = state.receivers.iter().min_by_key(|(_, r)| r.counted_from)
            && now >= slowest.counted_from + STALL_TIME
            && let Some(receiver) = state.receivers.remove(&id)
        {
            sending -= receiver.bytes;
            receiver.disconnect.notify_one();
            state.disconnections += 1;
            if state.disconnections.is_power_of_two() {
                let disconnections = state.disconnections;
                tracing::warn!(
                    disconnections,
                    "disconnecting a stalled reader because others are waiting"
                );
            }
        }
    }
}

/// One read's part of the budget, until it is dropped.
pub struct ReadClaim(Option<Charge>);

struct Charge {
    class: Arc<Class>,
    id: u64,
    bytes: usize,
}

impl ReadClaim {
    /// Builds a response. Counted work runs to its end even if the caller is dropped, because the
    /// memory that it has asked a job or another node for is in use until then.
    pub async fn build<T: Send + 'static>(
        self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<(T, ReadClaim), Panicked> {
        let Some(class) = self.0.as_ref().map(|charge| charge.class.clone()) else {
            return Ok((work.await, self));
        };
        let work = IS_LARGE_READ.scope(class.is_large, work);
        let built =
            tokio::spawn(async move { Ok((run_in_turns(work, &class.threads).await?, self)) });
        built.await.unwrap_or(Err(Panicked))
    }

    /// From now on the read takes `bytes`. `disconnect` is notified if its client must make room.
    pub fn start_sending(&mut self, bytes: usize, disconnect: Arc<Notify>) {
        let Some(charge) = &mut self.0 else { return };
        let mut state = lock(&charge.class.state);
        state.used = state.used - charge.bytes + bytes;
        charge.bytes = bytes;
        let receiver = Receiver { disconnect, bytes, accepted: 0, counted_from: Instant::now() };
        state.receivers.insert(charge.id, receiver);
        drop(state);
        charge.class.admit_waiting();
    }

    /// Notes that the client has accepted more bytes.
    pub fn note_sent(&self, bytes: usize) {
        let Some(charge) = &self.0 else { return };
        if let Some(receiver) = lock(&charge.class.state).receivers.get_mut(&charge.id) {
            receiver.accepted += bytes;
            if receiver.accepted >= PROGRESS_MIN {
                receiver.accepted = 0;
                receiver.counted_from = Instant::now();
            }
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let mut state = lock(&self.class.state);
        state.used -= self.bytes;
        state.receivers.remove(&self.id);
        drop(state);
        self.class.admit_waiting();
    }
}

/// Polls `work` on the blocking pool. It has one of the `threads` while it computes, but not while
/// it waits for a leader or for Kafka.
///
/// [`run_aside`] would move the runtime's worker to another thread at every poll, and the allocator
/// keeps memory for each thread that a worker has used.
async fn run_in_turns<F>(work: F, threads: &Semaphore) -> Result<F::Output, Panicked>
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    let wake_up = Arc::new(WakeUp(Notify::new()));
    let mut work = Box::pin(work);
    loop {
        let turn = threads.acquire().await;
        let waker = Waker::from(wake_up.clone());
        let step = baton_raft::blocking(move || {
            let progress = catch(|| work.as_mut().poll(&mut Context::from_waker(&waker)));
            (progress, work)
        });
        let (progress, rest) = step.await.map_err(|_| Panicked)?;
        if let Poll::Ready(output) = progress? {
            return Ok(output);
        }
        work = rest;
        drop(turn);
        wake_up.0.notified().await;
    }
}

struct WakeUp(Notify);

impl Wake for WakeUp {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Runs a long computation, while another thread takes over this thread's other tasks.
pub fn run_aside<T>(work: impl FnOnce() -> T) -> T {
    #[cfg(not(madsim))]
    if tokio::runtime::Handle::current().runtime_flavor()
        == tokio::runtime::RuntimeFlavor::MultiThread
    {
        return tokio::task::block_in_place(work);
    }
    work()
}

#[cfg(all(test, not(madsim)))]
mod tests;
