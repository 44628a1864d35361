//! The periodic check of a group's lock, and its release.

use super::{Attempt, Coordinator, Lane, LaneError, LaneState, LockError, UNLOCK_AFTER};
use crate::{codec::Request, error_codes::NON_EMPTY_GROUP, upstream::account};
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};
use tokio::time::timeout;

/// How long maintenance waits for its turn between the commits of a busy group.
const TURN_TIMEOUT: Duration = Duration::from_millis(250);

impl Lane {
    /// Carries out a request that the upstream refuses while the group is locked.
    pub async fn run_unlocked<R: Request>(
        &self,
        request: &R,
        version: i16,
        error: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, LaneError> {
        // Other nodes may not know the members.
        if self.node.leading_term(&self.group).await.is_none() {
            return Err(LaneError::NotLeader);
        }
        let mut state = self.state().await;
        for is_last in [false, true] {
            if self.node.has_kafka_members(&self.group) {
                let (code, message) = (NON_EMPTY_GROUP, "the group has members".into());
                return Err(LaneError::Rejected { code, message });
            }
            self.unlock(&mut state).await?;
            let response = match self.send_if(&mut state, request, version, || true).await {
                Ok(response) => response,
                Err(Attempt::Retry(reason) | Attempt::Unknown(reason)) => {
                    return Err(LaneError::Unavailable(reason));
                }
                Err(Attempt::Failed(error)) => return Err(error),
            };
            if account::missing_right(error(&response)) == Some(account::READ_GROUPS) {
                account::warn_of_missing(account::DELETE_GROUPS, self.group.as_str());
            }
            if is_last || error(&response) != NON_EMPTY_GROUP {
                return Ok(response);
            }
            // The lock of an earlier leader, or members of the upstream.
            match self.ensure_locked(&mut state).await {
                Err(LaneError::Refused(_)) => return Ok(response),
                locked => locked?,
            }
        }
        Err(LaneError::NotLeader)
    }

    async fn unlock(&self, state: &mut LaneState) -> Result<(), LaneError> {
        let Some(lock) = state.lock.take() else { return Ok(()) };
        let coordinator = self.coordinator(state).await?;
        let left = self.upstream.leave(&coordinator, self.group.as_str(), &lock).await;
        left.map_err(LockError::from)?;
        state.must_lock = false;
        Ok(())
    }

    pub async fn maintain(self: &Arc<Self>) {
        if self.members.coordinator() != Coordinator::Baton {
            if let Err(error) = self.maintain_upstream_members().await {
                tracing::debug!(group = self.group.as_str(), %error, "members not read, retrying");
            }
            return;
        }
        // A request that occupies the lane for long maintains its lock. Other groups must not wait.
        let is_slow = self.is_stalled.load(Relaxed) || self.awaits_first_lock();
        let limit = if is_slow { Duration::ZERO } else { TURN_TIMEOUT };
        let Ok(mut state) = timeout(limit, self.state()).await else { return };
        let term = self.node.leading_term(&self.group).await;
        if state.lock.as_ref().is_some_and(|lock| Some(lock.term) != term) {
            // The lock is left to the next leader.
            state.lock = None;
        }
        if term.is_none() {
            return;
        }
        let has_members = self.node.has_kafka_members(&self.group);
        if has_members {
            state.used = Instant::now();
        }
        let result = match &state.lock {
            None if has_members => self.ensure_locked(&mut state).await,
            Some(_) if state.used.elapsed() > UNLOCK_AFTER => self.unlock(&mut state).await,
            Some(_) => self.keep_locked(&mut state).await,
            None => Ok(()),
        };
        if let Err(error) = result {
            tracing::debug!(group = self.group.as_str(), %error, "lock not maintained, retrying");
        } else if state.lock.is_some()
            && !state.has_settings
            && let Err(error) = self.take_settings(&mut state).await
        {
            tracing::debug!(group = self.group.as_str(), %error, "settings not read, retrying");
        }
    }
}
