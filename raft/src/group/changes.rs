//! Reports changes of a group's vote, role, leader and membership.
//!
//! openraft's server metrics also change with every message from the leader. A task on the Raft
//! thread filters those out, so that a heartbeat wakes no other thread.

use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::{Mutex, watch};

use super::ServerWatch;
use crate::runtime::Executor;

pub(super) struct ChangeWatch {
    /// Never read, so that a clone misses no change that precedes its first call.
    unread: watch::Receiver<()>,
    /// None once the stop of the group has been reported.
    receiver: Mutex<Option<watch::Receiver<()>>>,
}

impl ChangeWatch {
    pub fn start(metrics: ServerWatch, raft_thread: &Executor) -> ChangeWatch {
        let (changes, unread) = watch::channel(());
        raft_thread.spawn(filter_changes(metrics, changes));
        ChangeWatch::new(unread)
    }

    fn new(unread: watch::Receiver<()>) -> ChangeWatch {
        ChangeWatch { receiver: Mutex::new(Some(unread.clone())), unread }
    }

    pub async fn changed(&self) {
        let mut receiver = self.receiver.lock().await;
        let Some(changes) = receiver.as_mut() else { return std::future::pending().await };
        if changes.changed().await.is_err() {
            *receiver = None;
        }
    }
}

impl Clone for ChangeWatch {
    fn clone(&self) -> ChangeWatch {
        ChangeWatch::new(self.unread.clone())
    }
}

/// Runs until the group stops.
async fn filter_changes(mut metrics: ServerWatch, changes: watch::Sender<()>) {
    let mut known = None;
    loop {
        let current = {
            let m = metrics.borrow_and_update();
            let members = (*m.membership_config.log_id(), *m.committed_membership_config.log_id());
            Some((m.vote, m.state, m.current_leader, members))
        };
        if current != known {
            known = current;
            changes.send_replace(());
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}
