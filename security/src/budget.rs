//! Bounds the bytes of the requests in progress on all client ports of a node.
//!
//! - Each size class has its own share, so a request never waits for a much larger request.
//! - A request is charged for the bytes that have arrived. Announcing a length costs nothing.
//! - One request per class may exceed the share. So a request of any size succeeds, and partly
//!   received requests cannot deadlock.
//! - While requests wait, a client that sends too slowly loses its claim.

use std::{
    convert::Infallible,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep, timeout},
};

/// Requests up to this size are not counted and never wait. The connection limit bounds them.
pub const UNCOUNTED_MAX: usize = 4 << 10;
const SMALL_MAX: usize = 64 << 10;
const MEDIUM_MAX: usize = 512 << 10;
const LARGE_MAX: usize = 8 << 20;
/// A class gets the node's memory divided by this. A decoded request takes several times its size.
const SHARE_DIVISOR: u64 = 128;
/// The buffers of a waiting request. A class's queue may take as much memory as its share.
const WAITER_BYTES: usize = 32 << 10;
/// A request that waits longer is refused.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// A client is slow if it is [`LAG_MAX`] behind the pace that completes its request in this time.
const ARRIVAL_TIME: Duration = Duration::from_secs(10);
const LAG_MAX: Duration = Duration::from_secs(1);
const LAG_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A large long poll that has no response after this time counts as parked.
const PARKED_AFTER: Duration = Duration::from_millis(500);

/// Why a request is not read to its end. It has had no effect, so the client can retry it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BudgetError {
    #[error("the node has too many requests of this size in progress")]
    Full,
    #[error("the request arrived too slowly while other requests were waiting")]
    Slow,
}

/// The memory for a node's requests in progress. Clones share it.
#[derive(Clone, Debug)]
pub struct RequestBudget(Arc<Classes>);

#[derive(Debug)]
struct Classes {
    by_size: [Arc<Class>; 4],
    unknown: Arc<Class>,
}

#[derive(Debug)]
struct Class {
    bytes: Arc<Semaphore>,
    /// The permission to exceed `bytes`.
    overdraft: Arc<Semaphore>,
    queue: Semaphore,
    queue_max: usize,
    refusals: AtomicU64,
}

impl Default for RequestBudget {
    /// The budget of a node with 1 GiB.
    fn default() -> Self {
        Self::for_memory(1 << 30)
    }
}

impl RequestBudget {
    /// The budget of a node that has `memory` bytes in total.
    pub fn for_memory(memory: u64) -> Self {
        let share = (memory / SHARE_DIVISOR).min(Semaphore::MAX_PERMITS as u64) as usize;
        let queue_max = (share / WAITER_BYTES).max(1);
        let class = || {
            Arc::new(Class {
                bytes: Arc::new(Semaphore::new(share)),
                overdraft: Arc::new(Semaphore::new(1)),
                queue: Semaphore::new(queue_max),
                queue_max,
                refusals: AtomicU64::new(0),
            })
        };
        Self(Arc::new(Classes { by_size: std::array::from_fn(|_| class()), unknown: class() }))
    }

    /// An empty claim for a request of `length` bytes.
    pub fn open_claim(&self, length: usize) -> Claim {
        let class = [SMALL_MAX, MEDIUM_MAX, LARGE_MAX].partition_point(|max| *max < length);
        Claim::new(&self.0.by_size[class], length)
    }

    /// An empty claim for at most `max` bytes, if the request's length or its sender is unknown.
    pub fn open_unknown_claim(&self, max: usize) -> Claim {
        Claim::new(&self.0.unknown, max)
    }

    /// Whether a request exceeds the share of its class, so that further requests may have to wait.
    pub fn is_overdrawn(&self) -> bool {
        let mut classes = self.0.by_size.iter().chain([&self.0.unknown]);
        classes.any(|class| class.overdraft.available_permits() == 0)
    }
}

/// One request's part of the budget, until it is dropped.
#[derive(Debug)]
pub struct Claim {
    class: Arc<Class>,
    length: usize,
    received: usize,
    /// How far the client is behind its pace. Sending faster earns no credit.
    lag: Duration,
    bytes: Option<OwnedSemaphorePermit>,
    /// Covers the rest of the request: either its bytes or the overdraft.
    rest: Option<OwnedSemaphorePermit>,
}

impl Claim {
    fn new(class: &Arc<Class>, length: usize) -> Self {
        let (received, lag, bytes, rest) = Default::default();
        Self { class: class.clone(), length, received, lag, bytes, rest }
    }

    /// Charges for the first `received` bytes of the request. Waits if the class is full.
    pub async fn grow_to(&mut self, received: usize) -> Result<(), BudgetError> {
        let received = received.min(self.length);
        if received <= self.received.max(UNCOUNTED_MAX) {
            return Ok(());
        }
        let added = received - self.received;
        self.lag = self.lag.saturating_sub(ARRIVAL_TIME.mul_f64(added as f64 / self.length as f64));
        if self.rest.is_none() {
            match (self.class.bytes.clone().try_acquire_many_owned(added as u32), &mut self.bytes) {
                (Ok(permit), Some(bytes)) => bytes.merge(permit),
                (Ok(permit), None) => self.bytes = Some(permit),
                (Err(_), _) => {
                    // Boxed to keep each request's future small.
                    let rest = Box::pin(self.wait_for_rest()).await;
                    self.rest = Some(rest.ok_or_else(|| self.refuse(BudgetError::Full))?);
                }
            }
        }
        self.received = received;
        Ok(())
    }

    /// Waits for all missing bytes at once, so that the bytes that become free complete a request.
    async fn wait_for_rest(&self) -> Option<OwnedSemaphorePermit> {
        let (class, missing) = (&self.class, (self.length - self.received) as u32);
        let _waiting = class.queue.try_acquire().ok()?;
        tokio::select! { biased;
            bytes = class.bytes.clone().acquire_many_owned(missing) => bytes.ok(),
            overdraft = class.overdraft.clone().acquire_owned() => overdraft.ok(),
            () = sleep(WAIT_MAX) => None,
        }
    }

    /// Awaits `read`, unless the client is slow and other requests wait for its bytes.
    pub async fn read_from_client<F: Future>(&mut self, read: F) -> Result<F::Output, BudgetError> {
        let mut read = pin!(read);
        if self.received == 0 {
            return Ok(read.await);
        }
        while self.lag < LAG_MAX || self.class.queue.available_permits() == self.class.queue_max {
            let began = Instant::now();
            let output = timeout(LAG_CHECK_INTERVAL, read.as_mut()).await;
            // A late timer means that the node has stalled, which is not the client's fault.
            self.lag += began.elapsed().min(LAG_CHECK_INTERVAL);
            if let Ok(output) = output {
                return Ok(output);
            }
        }
        Err(self.refuse(BudgetError::Slow))
    }

    /// Releases the claim of a request that may be parked, such as a long poll. Never returns.
    ///
    /// Large requests keep their claim briefly, so that they cannot pile up in front of a shard.
    /// No member parks a request of the largest class, so these keep their claim.
    pub async fn release_when_parked(claim: &mut Option<Claim>) -> Infallible {
        let received = claim.as_ref().map_or(0, |claim| claim.received);
        if received <= LARGE_MAX {
            if received > MEDIUM_MAX {
                Box::pin(sleep(PARKED_AFTER)).await;
            }
            *claim = None;
        }
        std::future::pending().await
    }

    fn refuse(&self, reason: BudgetError) -> BudgetError {
        let refusals = self.class.refusals.fetch_add(1, Relaxed) + 1;
        if refusals.is_power_of_two() {
            tracing::warn!(
                bytes = self.length,
                refusals,
                %reason,
                "refusing a request: send fewer large requests at once, or add memory"
            );
        }
        reason
    }
}

/// Makes room for `added` more bytes of a request of `length` bytes. The buffer grows with the
/// bytes that arrive. After 1 MiB it grows one last time, because each step copies it.
pub fn grow_buffer(buffer: &mut Vec<u8>, added: usize, length: usize) {
    let needed = buffer.len() + added;
    if needed > buffer.capacity() {
        let capacity = if needed > 1 << 20 { length } else { length.min(2 * buffer.len()) };
        buffer.reserve_exact(capacity.max(needed) - buffer.len());
    }
}

#[cfg(all(test, not(madsim)))]
mod tests;
