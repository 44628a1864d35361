//! The clients of this node that wait for a shard, and when others may come back.
//!
//! A client that waits too long gives up and tries again, so a shard that falls behind would only
//! get more work. Therefore a node lets a limited number of joins wait, and asks the other clients
//! to return later: the more of them there are, the later. Heartbeats of current members are always
//! passed on, because their leases depend on them.

use crate::random::random_id;
use baton_coordinator::{command::Command, shard::retry_after_ms, types::ids::Millis};
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::sync::{Semaphore, SemaphorePermit};

/// A join above the limit waits this long for its turn before it is refused.
const JOIN_WAIT: Duration = Duration::from_millis(300);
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
    /// They wait for a response.
    waiting: AtomicUsize,
    /// They were asked to return, and that time has not come.
    returning: AtomicUsize,
}

/// Counts a client while it waits for a response.
pub struct WaitingClient<'a> {
    load: Option<&'a ClientLoad>,
    _turn: Option<SemaphorePermit<'a>>,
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
        ClientLoad { joins: Semaphore::new(joins_max), waiting: 0.into(), returning: 0.into() }
    }

    /// Counts the sender of a request. A join waits for its turn, and gets None if that takes too
    /// long. `is_long_poll`: the response to a Kafka member may wait.
    pub async fn admit(&self, command: &Command, is_long_poll: bool) -> Option<WaitingClient<'_>> {
        if is_long_poll || command.wait_ms() > 0 {
            return Some(WaitingClient { load: None, _turn: None });
        }
        self.waiting.fetch_add(1, Relaxed);
        let mut client = WaitingClient { load: Some(self), _turn: None };
        if command.is_joining_heartbeat() {
            let turn = tokio::time::timeout(JOIN_WAIT, self.joins.acquire());
            client._turn = Some(turn.await.ok()?.ok()?);
        }
        Some(client)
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

    #[tokio::test]
    async fn joins_are_refused_while_many_clients_wait() {
        const JOINS_MAX: usize = 512;
        let load = Arc::new(ClientLoad::new(JOINS_MAX));
        let join = Command::Heartbeat(Heartbeat::default());
        let heartbeat = Command::Heartbeat(Heartbeat { epoch: 1, ..Heartbeat::default() });
        let long_poll = Command::Heartbeat(Heartbeat { wait_ms: 9, ..Heartbeat::default() });
        let admit = async |count, command, is_long_poll| {
            let mut clients = Vec::new();
            for _ in 0..count {
                clients.push(load.admit(command, is_long_poll).await.expect("admitted"));
            }
            clients
        };
        let polls = admit(2 * JOINS_MAX, &long_poll, false).await;
        let kafka_polls = admit(2 * JOINS_MAX, &heartbeat, true).await;
        assert!(load.ask_to_return(&join) <= 300, "long polls are no load");
        let mut waiting = admit(JOINS_MAX, &join, false).await;
        assert!(load.admit(&join, false).await.is_none());
        assert!(load.admit(&heartbeat, false).await.is_some());
        let pauses: Vec<Millis> = (0..7_000).map(|_| load.ask_to_return(&join)).collect();
        let mean = |pauses: &[Millis]| pauses.iter().sum::<Millis>() / pauses.len() as Millis;
        let (first, last) = (mean(&pauses[..500]), mean(&pauses[6_500..]));
        assert!(last > first + 1_000, "{first} ms, then {last} ms");
        assert!(last < 4_500, "7,000 joins return while the shard is still busy: {last} ms");
        assert!(load.ask_to_return(&heartbeat) <= 1_500, "a member has a lease");
        let (queued, _) = tokio::join!(load.admit(&join, false), async { drop(waiting.pop()) });
        assert!(queued.is_some(), "a join gets the turn that ends while it waits");
        drop((polls, kafka_polls));
    }
}
