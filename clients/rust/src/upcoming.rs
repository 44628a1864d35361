//! A partition that the member prepares. It gives no permission to use the partition.

use crate::{machine::Preparation, partition::Partition};
use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::{select, sync::Notify, time::sleep};

/// The partition or key passed to a [`prepare`](crate::Builder::prepare) function. Another member
/// may be working on the partition, so there is no fencing token: read, but do not write.
#[derive(Clone, Debug)]
pub struct Upcoming(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    group: String,
    partition: Partition,
    key: Option<String>,
    value: Option<String>,
    source: Option<String>,
    is_standby: AtomicBool,
    has_ended: AtomicBool,
    end: Notify,
}

impl Upcoming {
    pub fn group(&self) -> &str {
        &self.0.group
    }
    pub fn partition(&self) -> &Partition {
        &self.0.partition
    }
    /// The name of the key. None for a partition of a topic.
    pub fn key(&self) -> Option<&str> {
        self.0.key.as_deref()
    }
    /// The key's value, if it has one. The state is discarded if the value changes.
    pub fn value(&self) -> Option<&str> {
        self.0.value.as_deref()
    }
    /// Whether the member is only a standby: no move waits for it.
    pub fn is_standby(&self) -> bool {
        self.0.is_standby.load(SeqCst)
    }
    /// The [`address`](crate::Builder::address) of the current owner, to copy state from.
    pub fn source(&self) -> Option<&str> {
        self.0.source.as_deref()
    }
    /// False when the state was discarded, or the work that used it has ended.
    pub fn is_active(&self) -> bool {
        !self.0.has_ended.load(SeqCst)
    }
    /// Returns when [`is_active`](Self::is_active) becomes false. A task that keeps the state up to
    /// date should end then.
    pub async fn ended(&self) {
        // It receives `notify_waiters` from its creation on.
        let notified = self.0.end.notified();
        if self.is_active() {
            notified.await;
        }
    }
    /// Sleeps, but wakes early if this becomes inactive. Returns [`is_active`](Self::is_active).
    pub async fn sleep(&self, time: Duration) -> bool {
        select! { biased;
            () = self.ended() => {}
            () = sleep(time) => {}
        }
        self.is_active()
    }
}

impl fmt::Display for Upcoming {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.key() {
            Some(key) => f.pad(key),
            None => self.0.partition.fmt(f),
        }
    }
}

/// Its `Upcoming` ends when this is dropped.
pub(crate) struct UpcomingScope(pub Upcoming);

impl UpcomingScope {
    pub fn new(group: &str, preparation: Preparation) -> UpcomingScope {
        UpcomingScope(Upcoming(Arc::new(Shared {
            group: group.into(),
            partition: preparation.partition,
            key: preparation.key,
            value: preparation.value,
            source: preparation.from,
            is_standby: AtomicBool::new(preparation.is_standby),
            has_ended: AtomicBool::new(false),
            end: Notify::new(),
        })))
    }
    /// A move waits for the preparation from now on.
    pub fn promote(&self) {
        self.0.0.is_standby.store(false, SeqCst);
    }
}

impl Drop for UpcomingScope {
    fn drop(&mut self) {
        self.0.0.has_ended.store(true, SeqCst);
        self.0.0.end.notify_waiters();
    }
}
