//! What the clients of a node share, connections or event streams, counted by client.
//!
//! When all are in use, a new client gets an idle one of the client that has the most. So a client
//! that leaks connections loses its own, and a load balancer keeps those with an open request.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

/// Time for the task of an evicted slot to give it up.
const EVICTION_TIMEOUT: Duration = Duration::from_millis(200);
/// In place of the time since which a slot is idle.
const BUSY: u64 = u64::MAX;

/// What tells clients apart: an address or a name.
pub trait Client: Clone + Ord + ToString {}
impl<C: Clone + Ord + ToString> Client for C {}

/// The slots of each client by id. None: the client is not known.
type Uses<C> = BTreeMap<Option<C>, BTreeMap<u64, Arc<Use>>>;

#[derive(Debug)]
pub struct Pool<C: Client = IpAddr> {
    pub max: usize,
    pub free: Arc<Semaphore>,
    /// A slot that was used more recently is never evicted.
    idle_after: Duration,
    began: Instant,
    clients: Mutex<Uses<C>>,
    last_id: AtomicU64,
    evictions: AtomicU64,
    refusals: AtomicU64,
}

#[derive(Debug)]
struct Use {
    /// In ms since the pool began.
    idle_since: AtomicU64,
    /// The number of [`Busy`] values.
    requests: AtomicU64,
    evicted: Notify,
}

/// One of the slots of a pool, until it is dropped.
#[derive(Debug)]
pub struct Slot<C: Client = IpAddr> {
    pub pool: Arc<Pool<C>>,
    key: (Option<C>, u64),
    used: Arc<Use>,
    _permit: OwnedSemaphorePermit,
}

/// Keeps a slot from being evicted.
pub struct Busy(Arc<Slot>);

impl<C: Client> Pool<C> {
    pub fn new(max: usize, idle_after: Duration) -> Arc<Self> {
        let (clients, last_id, evictions, refusals) = Default::default();
        let (free, began) = (Arc::new(Semaphore::new(max)), Instant::now());
        Arc::new(Pool { max, free, idle_after, began, clients, last_id, evictions, refusals })
    }

    /// A free slot, or an idle one of a client that has at least `at_least`.
    pub async fn take(
        self: &Arc<Self>,
        client: Option<C>,
        at_least: usize,
    ) -> Option<Arc<Slot<C>>> {
        let permit = match self.free.clone().try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => {
                self.evict(at_least)?;
                let freed = self.free.clone().acquire_owned();
                tokio::time::timeout(EVICTION_TIMEOUT, freed).await.ok()?.ok()?
            }
        };
        let id = self.last_id.fetch_add(1, Relaxed);
        let used = Arc::new(Use {
            idle_since: self.now().into(),
            requests: 0.into(),
            evicted: Notify::new(),
        });
        self.clients().entry(client.clone()).or_default().insert(id, used.clone());
        Some(Arc::new(Slot { pool: self.clone(), key: (client, id), used, _permit: permit }))
    }

    fn evict(&self, at_least: usize) -> Option<()> {
        let idle_before = self.now().checked_sub(self.idle_after.as_millis() as u64)?;
        let clients = self.clients();
        let idle = clients.iter().filter(|(_, uses)| uses.len() >= at_least);
        let idle = idle.filter_map(|(client, uses)| {
            let oldest = uses.values().find(|u| u.idle_since.load(Relaxed) <= idle_before)?;
            Some((uses.len(), client, oldest))
        });
        let (open, client, oldest) = idle.max_by_key(|(open, ..)| *open)?;
        oldest.idle_since.store(BUSY, Relaxed);
        oldest.evicted.notify_one();
        let evictions = self.evictions.fetch_add(1, Relaxed) + 1;
        // A client that keeps leaking must not fill the log.
        if evictions.is_power_of_two() {
            let client = client.as_ref().map(C::to_string);
            let max = self.max;
            tracing::warn!(
                client,
                open,
                max,
                evictions,
                "at the limit, closing an idle connection"
            );
        }
        Some(())
    }

    /// Notes that a client is turned away for lack of a slot. Returns the number of refusals.
    pub fn refuse(&self) -> u64 {
        let refusals = self.refusals.fetch_add(1, Relaxed) + 1;
        if refusals.is_power_of_two() {
            tracing::warn!(max = self.max, refusals, "at the connection limit, refusing a client");
        }
        refusals
    }

    /// The number of slots that a client has.
    pub fn count(&self, client: Option<C>) -> usize {
        self.clients().get(&client).map_or(0, BTreeMap::len)
    }

    /// The client with the most slots, and their number.
    pub fn largest_user(&self) -> Option<(C, usize)> {
        let clients = self.clients();
        let counts =
            clients.iter().filter_map(|(client, uses)| Some((client.clone()?, uses.len())));
        counts.max_by_key(|(_, count)| *count)
    }

    pub fn evictions(&self) -> u64 {
        self.evictions.load(Relaxed)
    }

    pub fn refusals(&self) -> u64 {
        self.refusals.load(Relaxed)
    }

    fn now(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    // The map is consistent after every statement, so a panic elsewhere does not corrupt it.
    fn clients(&self) -> MutexGuard<'_, Uses<C>> {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Slot {
    pub fn busy(self: &Arc<Self>) -> Busy {
        self.used.requests.fetch_add(1, Relaxed);
        self.used.idle_since.store(BUSY, Relaxed);
        Busy(self.clone())
    }
}

impl<C: Client> Slot<C> {
    /// Returns when another client needs the slot, and it is not busy.
    pub async fn evicted(&self) {
        // A request may have arrived since the pool chose this slot.
        loop {
            self.used.evicted.notified().await;
            if self.used.requests.load(Relaxed) == 0 {
                return;
            }
        }
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        if self.0.used.requests.fetch_sub(1, Relaxed) == 1 {
            self.0.used.idle_since.store(self.0.pool.now(), Relaxed);
        }
    }
}

impl<C: Client> Drop for Slot<C> {
    fn drop(&mut self) {
        let ((client, id), mut clients) = (self.key.clone(), self.pool.clients());
        let uses = clients.entry(client.clone()).or_default();
        uses.remove(&id);
        if uses.is_empty() {
            clients.remove(&client);
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    fn client(n: u8) -> Option<IpAddr> {
        Some([127, 0, 0, n].into())
    }

    #[tokio::test]
    async fn idle_slots_of_the_largest_client_go_first_and_busy_ones_never() {
        let (pool, mut polls) = (Pool::new(9, Duration::ZERO), Vec::new());
        for _ in 0..5 {
            polls.push(pool.take(client(1), 0).await.unwrap().busy());
        }
        for n in [2, 3, 3, 3] {
            let slot = pool.take(client(n), 0).await.unwrap();
            tokio::spawn(async move { slot.evicted().await });
        }
        assert!(pool.take(client(4), 4).await.is_none(), "no idle client has four");
        polls.push(pool.take(client(4), 0).await.unwrap().busy());
        assert_eq!([1, 2, 3, 4].map(|n| pool.count(client(n))), [5, 1, 2, 1]);
        while let Some(slot) = pool.take(client(4), 0).await {
            polls.push(slot.busy());
        }
        assert_eq!([1, 2, 3, 4].map(|n| pool.count(client(n))), [5, 0, 0, 4]);
        assert_eq!((pool.largest_user(), pool.evictions()), (client(1).map(|c| (c, 5)), 4));
    }
}
