//! What members can do before the upstream grants the first lock of a group, which takes it
//! `group.initial.rebalance.delay.ms`.

use super::{Answers, Lane, LaneError, LockError, OffsetRequest, RETRY_INTERVAL};
use crate::error_codes::NONE;
use baton_coordinator::types::ids::Term;
use std::{convert::Infallible, future::pending, sync::atomic::Ordering::Relaxed};
use tokio::{sync::watch, time::sleep};

impl Lane {
    /// Sets `first_lock` while the upstream delays the first lock of the group.
    pub(super) async fn show_first_lock(&self, term: Term) -> Infallible {
        struct Reset<'a>(&'a watch::Sender<Option<Term>>);
        impl Drop for Reset<'_> {
            fn drop(&mut self) {
                self.0.send_replace(None);
            }
        }
        let _reset = Reset(&self.first_lock);
        while let Err(error) = self.upstream.wait_for_first_lock(self.group.as_str()).await {
            tracing::debug!(
                group = self.group.as_str(),
                ?error,
                "cannot read the lock at the upstream, retrying"
            );
            sleep(RETRY_INTERVAL).await;
        }
        self.is_stalled.store(false, Relaxed);
        self.first_lock.send_replace(Some(term));
        pending().await
    }

    /// Whether the upstream delays the first lock of the group.
    pub fn awaits_first_lock(&self) -> bool {
        self.first_lock.borrow().is_some()
    }

    /// Returns while the upstream delays the first lock of the group.
    pub async fn first_lock_shown(&self) {
        // The sender lives as long as the lane.
        let _ = self.first_lock.subscribe().wait_for(Option::is_some).await;
    }

    /// Reads offsets before the first lock is granted. No earlier leader can commit then, and this
    /// one has not committed yet. `None`: the request has to wait for its turn.
    pub async fn read_early<R: OffsetRequest>(
        &self,
        read: &R,
    ) -> Result<Option<Answers<R>>, LaneError> {
        if !self.awaits_first_lock() {
            return Ok(None);
        }
        let (term, accepted) = self.accept(read.command()).await?;
        let Some(sent) = read.build(accepted.as_ref(), None) else { return Ok(None) };
        if *self.first_lock.borrow() != Some(term) {
            return Ok(None);
        }
        let coordinator = self.upstream.coordinator(self.group.as_str()).await?;
        let response = self.upstream.connections.request(&coordinator, &sent, read.version()).await;
        let response = response.map_err(LockError::from)?;
        let is_read = R::error(&response) == NONE;
        Ok(is_read.then_some((accepted, Some(response))))
    }
}
