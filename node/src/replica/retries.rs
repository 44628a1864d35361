//! When a shard's clients should retry a request that found no leader, or whose outcome is unknown.
//!
//! They would otherwise all return at once. So the more of them there are, the later they return.

use crate::random::random_id;
use baton_coordinator::{command::Command, shard::retry_after_ms, types::ids::Millis};
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

/// Failed joins return at about this rate. A slower one leaves the shard idle while they wait.
const JOINS_PER_MS: usize = 2;
/// The longest time for which clients are asked to wait before they repeat a join.
const JOIN_RETRY_AFTER_MS: Millis = 10_000;
/// The longest pause before any other retry. A member must reach its leader before its lease ends.
const RETRY_AFTER_MS: Millis = 1_000;
/// This node repeats a request sooner than it would ask a client to, by this factor. Without load
/// that is every 25 ms.
const RETRIES_PER_CLIENT_RETRY: Millis = 8;

/// Clients of one shard on this node, without long polls.
#[derive(Default)]
pub struct Retries {
    /// They wait for a response.
    waiting: AtomicUsize,
    /// They were asked to return, and that time has not come.
    returning: AtomicUsize,
}

/// Counts a client while it waits for a response.
pub struct WaitingClient<'a>(&'a Retries);

impl Drop for WaitingClient<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Relaxed);
    }
}

impl Retries {
    pub fn count(&self) -> WaitingClient<'_> {
        self.waiting.fetch_add(1, Relaxed);
        WaitingClient(self)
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
        let retries = self.clone();
        retries.returning.fetch_add(1, Relaxed);
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(after_ms)).await;
            retries.returning.fetch_sub(1, Relaxed);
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
    async fn the_more_clients_there_are_the_later_they_return() {
        let retries = Arc::new(Retries::default());
        let join = Command::Heartbeat(Heartbeat::default());
        let heartbeat = Command::Heartbeat(Heartbeat { epoch: 1, ..Heartbeat::default() });
        assert!(retries.ask_to_return(&join) <= 300);
        let _waiting: Vec<_> = (0..512).map(|_| retries.count()).collect();
        let pauses: Vec<Millis> = (0..7_000).map(|_| retries.ask_to_return(&join)).collect();
        let mean = |pauses: &[Millis]| pauses.iter().sum::<Millis>() / pauses.len() as Millis;
        let (first, last) = (mean(&pauses[..500]), mean(&pauses[6_500..]));
        assert!(last > first + 1_000, "{first} ms, then {last} ms");
        assert!(last < 4_500, "7,000 joins return while the shard is still busy: {last} ms");
        assert!(retries.ask_to_return(&heartbeat) <= 1_500, "a member has a lease");
    }
}
