//! Reports changes of a group's vote, role, leader and membership.
//!
//! openraft's server metrics also change with every message from the leader. A task on the Raft
//! thread filters those out, so that a heartbeat wakes no other thread.

use openraft::alias::WatchSenderOf;
use openraft::async_runtime::watch::{WatchReceiver, WatchSender};
use openraft::type_config::TypeConfigExt;
use tokio::sync::Mutex;

use super::{ServerWatch, Watch};
use crate::runtime::Executor;
use crate::types::TypeConfig;

pub(super) struct ChangeWatch {
    /// Never read, so that a clone misses no change that precedes its first call.
    unread: Watch<()>,
    /// None once the stop of the group has been reported.
    receiver: Mutex<Option<Watch<()>>>,
}

impl ChangeWatch {
    pub fn start(metrics: ServerWatch, raft_thread: &Executor) -> ChangeWatch {
        // tokio's channel wakes its receivers in an order that a simulation's seed does not fix.
        let (changes, unread) = TypeConfig::watch_channel(());
        raft_thread.spawn(filter_changes(metrics, changes));
        ChangeWatch::new(unread)
    }

    fn new(unread: Watch<()>) -> ChangeWatch {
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
async fn filter_changes(mut metrics: ServerWatch, changes: WatchSenderOf<TypeConfig, ()>) {
    let mut known = None;
    loop {
        let current = {
            let m = metrics.borrow_and_update();
            let members = (*m.membership_config.log_id(), *m.committed_membership_config.log_id());
            Some((m.vote, m.state, m.current_leader, members))
        };
        if current != known {
            known = current;
            changes.send_if_modified(|()| true);
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}
