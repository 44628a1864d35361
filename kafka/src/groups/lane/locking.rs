//! Takes the lock of a group, and renews it.

use super::{Lane, LaneError, LaneState, RETRY_TIMEOUT};
use crate::{
    error_codes::INCONSISTENT_GROUP_PROTOCOL, groups::lock::LockError, upstream::warnings,
};
use baton_coordinator::types::ids::Term;
use std::time::Instant;

impl Lane {
    /// Takes the lock, or renews it if that is due. Commits keep a lock alive too, so without this
    /// a busy group would never extend its subscription.
    pub(super) async fn keep_locked(&self, state: &mut LaneState) -> Result<(), LaneError> {
        let is_due = state.renewed.elapsed() >= self.upstream.renew_interval();
        if let Some(lock) = state.lock.take_if(|_| is_due) {
            let (began, coordinator) = (Instant::now(), self.coordinator(state).await?);
            let renewed = self.upstream.renew(&coordinator, self.group.as_str(), lock).await;
            if !matches!(renewed, Ok(Some(_))) {
                state.coordinator = None;
            }
            (state.lock, state.renewed) = (renewed?, began);
        }
        self.ensure_locked(state).await
    }

    pub(super) async fn ensure_locked(&self, state: &mut LaneState) -> Result<(), LaneError> {
        if state.lock.is_some() {
            return Ok(());
        }
        let term = self.node.leading_term(&self.group).await.ok_or(LaneError::NotLeader)?;
        let taken = self.take_lock_unless_in_use(state, term).await;
        let Err(error @ (LaneError::Unavailable(_) | LaneError::Refused(_))) = &taken else {
            state.delayed = None;
            return taken;
        };
        let since = *state.delayed.get_or_insert_with(Instant::now);
        if since.elapsed() > RETRY_TIMEOUT {
            let text = "members cannot join or commit, because Baton cannot lock the group at the \
                        upstream";
            warnings::show("lock", Some(self.group.as_str()), format!("{text}: {error}"));
        }
        if since.elapsed() > RETRY_TIMEOUT && warnings::is_due("lock") {
            tracing::warn!(
                group = self.group.as_str(),
                %error,
                "the group cannot be locked at the upstream: members cannot join or commit"
            );
        }
        taken
    }

    /// Kafka refuses a lock beside members of the consumer protocol with a stack trace in its log,
    /// so Baton looks for members before it locks a group that is new to it.
    async fn take_lock_unless_in_use(
        &self,
        state: &mut LaneState,
        term: Term,
    ) -> Result<(), LaneError> {
        let is_new = !state.must_lock && !self.node.has_kafka_members(&self.group);
        if is_new && self.find_upstream_members().await? {
            return Err(LaneError::Refused(INCONSISTENT_GROUP_PROTOCOL));
        }
        self.take_lock(state, term).await
    }

    pub(super) async fn take_lock(
        &self,
        state: &mut LaneState,
        term: Term,
    ) -> Result<(), LaneError> {
        let group = self.group.as_str();
        let (began, coordinator) = (Instant::now(), self.coordinator(state).await?);
        let take = async {
            let subscription = self.upstream.first_subscription(&coordinator, group).await?;
            self.upstream.take(&coordinator, group, term, subscription).await
        };
        let result = tokio::select! { biased;
            result = take => result,
            never = self.show_first_lock(term) => match never {},
        };
        if matches!(result, Err(LockError::Refused(_))) {
            self.find_upstream_members().await?;
        }
        let lock = result.inspect_err(|_| state.coordinator = None)?;
        tracing::debug!(group, term, "group locked at the upstream");
        (state.lock, state.renewed) = (Some(lock), began);
        Ok(())
    }
}
