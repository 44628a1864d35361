//! The clients of this node that wait for a shard, and when others may come back.
//!
//! A client that waits too long gives up and tries again, so a shard that falls behind would only
//! get more work. Therefore a node lets a limited number of joins and commits wait, and asks the
//! other clients to return later: the more of them there are, the later. Heartbeats of current
//! members are always passed on, because their leases depend on them.

use crate::{pacer::Deferrable, random::random_id};
use baton_coordinator::{command::Command, shard::retry_after_ms, types::ids::Millis};
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::Instant,
};

/// For each join, a shard has room for this many small commits.
const COMMITS_PER_JOIN: usize = 8;
/// Refused joins return at about this rate. A slower one leaves the shard idle while they wait.
const JOINS_PER_MS: usize = 2;
/// The longest time for which clients are asked to wait before they repeat a join.
const JOIN_RETRY_AFTER_MS: Millis = 10_000;
/// The same for other requests. A member must reach its leader before its lease ends.
const RETRY_AFTER_MS: Millis = 1_000;
/// This node repeats a request sooner than it would ask a client to, by this factor. Without load
/// that is every 25 ms.
const RETRIES_PER_CLIENT_RETRY: Millis = 8;

/// Clients of one shard on this node, without long polls.
pub struct ClientLoad {
    joins: Semaphore,
    commits: Semaphore,
    commits_max: usize,
    /// They wait for a response.
    waiting: AtomicUsize,
    /// They were asked to return, and that time has not come.
    returning: AtomicUsize,
}

/// Counts a client while it waits for a response.
pub struct WaitingClient<'a> {
    load: Option<&'a ClientLoad>,
    room: Option<SemaphorePermit<'a>>,
}

impl WaitingClient<'_> {
    /// Waits until the shard has room for the work. Returns false if it has none by `until`.
    pub async fn take_room(&mut self, work: Deferrable, until: Instant) -> bool {
        let Some(load) = self.load else { return true };
        let room = match work {
            Deferrable::Join => load.joins.acquire_many(1),
            _ => load.commits.acquire_many(work.cost().min(load.commits_max) as u32),
        };
        let patience = until.saturating_duration_since(Instant::now());
        self.room = tokio::time::timeout(patience, room).await.ok().and_then(Result::ok);
        self.room.is_some()
    }
}

impl Drop for WaitingClient<'_> {
    fn drop(&mut self) {
        if let Some(load) = self.load {
            load.waiting.fetch_sub(1, Relaxed);
        }
    }
}

impl ClientLoad {
    pub fn new(joins_max: usize) -> Self {
        let commits_max = COMMITS_PER_JOIN * joins_max;
        ClientLoad {
            joins: Semaphore::new(joins_max),
            commits: Semaphore::new(commits_max),
            commits_max,
            waiting: 0.into(),
            returning: 0.into(),
        }
    }

    /// Counts the sender of a request. A long poll is no load, and needs no room.
    pub fn count(&self, is_long_poll: bool) -> WaitingClient<'_> {
        if !is_long_poll {
            self.waiting.fetch_add(1, Relaxed);
        }
        WaitingClient { load: (!is_long_poll).then_some(self), room: None }
    }

    fn retry_after_ms(&self, command: &Command) -> Millis {
        let clients = self.waiting.load(Relaxed) + self.returning.load(Relaxed);
        if command.is_joining_heartbeat() {
            retry_after_ms(clients / JOINS_PER_MS, JOIN_RETRY_AFTER_MS, random())
        } else {
            retry_after_ms(clients, RETRY_AFTER_MS, random())
        }
    }

    /// When a client may repeat a request that has failed. Counts the client until then.
    pub fn ask_to_return(self: &Arc<Self>, command: &Command) -> Millis {
        let after_ms = self.retry_after_ms(command);
        let load = self.clone();
        load.returning.fetch_add(1, Relaxed);
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(after_ms)).await;
            load.returning.fetch_sub(1, Relaxed);
        });
        after_ms
    }

    /// Waits before this node repeats a request that was not executed.
    pub async fn pause(&self, command: &Command) {
        pause(self.retry_after_ms(command)).await
    }
}

/// When a client may repeat a change of the metadata.
pub fn meta_retry_after_ms() -> Millis {
    retry_after_ms(0, RETRY_AFTER_MS, random())
}

/// Waits before this node repeats a request to the leader of the meta group.
pub async fn meta_pause() {
    pause(meta_retry_after_ms()).await
}

async fn pause(retry_after_ms: Millis) {
    tokio::time::sleep(Duration::from_millis(retry_after_ms / RETRIES_PER_CLIENT_RETRY)).await
}

fn random() -> u64 {
    random_id() as u64
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use baton_coordinator::command::Heartbeat;

    async fn admit(load: &ClientLoad, work: Deferrable) -> Option<WaitingClient<'_>> {
        let mut client = load.count(false);
        client.take_room(work, Instant::now()).await.then_some(client)
    }

    #[tokio::test]
    async fn joins_are_refused_while_many_clients_wait() {
        const JOINS_MAX: usize = 512;
        let load = Arc::new(ClientLoad::new(JOINS_MAX));
        let join = Command::Heartbeat(Heartbeat::default());
        let heartbeat = Command::Heartbeat(Heartbeat { epoch: 1, ..Heartbeat::default() });
        let _polls: Vec<_> = (0..2 * JOINS_MAX).map(|_| load.count(true)).collect();
        assert!(load.ask_to_return(&join) <= 300, "long polls are no load");
        let mut waiting = Vec::new();
        while let Some(client) = admit(&load, Deferrable::Join).await {
            waiting.push(client);
        }
        assert_eq!(waiting.len(), JOINS_MAX);
        let pauses: Vec<Millis> = (0..7_000).map(|_| load.ask_to_return(&join)).collect();
        let mean = |pauses: &[Millis]| pauses.iter().sum::<Millis>() / pauses.len() as Millis;
        let (first, last) = (mean(&pauses[..500]), mean(&pauses[6_500..]));
        assert!(last > first + 1_000, "{first} ms, then {last} ms");
        assert!(last < 4_500, "7,000 joins return while the shard is still busy: {last} ms");
        assert!(load.ask_to_return(&heartbeat) <= 1_500, "a member has a lease");
        let mut next = load.count(false);
        let room = next.take_room(Deferrable::Join, Instant::now() + baton_testkit::PATIENCE);
        let (has_room, ()) = tokio::join!(room, async { drop(waiting.pop()) });
        assert!(has_room, "a join gets the room that becomes free while it waits");
    }

    #[tokio::test]
    async fn commits_take_room_by_their_size_and_leave_that_of_joins() {
        let load = ClientLoad::new(1);
        let large = admit(&load, Deferrable::Commit { offsets: 100_000 }).await;
        assert!(large.is_some(), "any commit fits into an idle shard");
        assert!(admit(&load, Deferrable::Commit { offsets: 1 }).await.is_none());
        assert!(admit(&load, Deferrable::Join).await.is_some());
        drop(large);
        let mut small = Vec::new();
        while let Some(client) = admit(&load, Deferrable::Commit { offsets: 1 }).await {
            small.push(client);
        }
        assert_eq!(small.len(), COMMITS_PER_JOIN);
    }
}
