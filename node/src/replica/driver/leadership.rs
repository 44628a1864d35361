//! Changes of leadership: when the shard starts and stops serving requests on this node.

use super::{Proposals, RETRY_MS, ShardDriver, lease_lost};
use crate::{
    locks::lock,
    replica::{latency::between, state_machine::SharedShard},
};
use baton_coordinator::{
    shard::Now,
    types::{encoding::FeatureLevel, ids::Term},
};
use baton_raft::{GroupHandle, GroupStatus};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

const BARRIER_TIMEOUT: Duration = Duration::from_millis(2_000);

impl ShardDriver {
    /// Steps down if the leadership or its term has ended. Starts the catch-up of a new term.
    pub(super) fn follow_leadership(&mut self, now: Now) {
        let (term, is_leader) = self.group.term_and_leadership();
        let may_lead = is_leader && self.shared.stopped().is_none();
        let served = self.shared.shard().leading_term();
        if let Some(served) = served
            && (!may_lead
                || term != served
                || self.proposals.failed_term.load(Ordering::Acquire) == served)
        {
            self.step_down(now);
        }
        if !may_lead {
            self.catch_up = None;
            return;
        }
        let serving = self.shared.shard().leading_term() == Some(term);
        let catching_up = self.catch_up.is_some() && self.catch_up_term == term;
        if serving || catching_up || now.mono_ms < self.catch_up_retry {
            return;
        }
        let status = self.group.status();
        if self.catch_up_term != status.term {
            self.catch_up_began = now.mono_ms;
        }
        self.catch_up_term = status.term;
        self.catch_up = Some(Box::pin(wait_until_applied(
            self.group.clone(),
            self.shared.clone(),
            self.proposals.clone(),
            status,
            self.last_led,
        )));
    }

    fn step_down(&mut self, now: Now) {
        self.shared.shard().step_down();
        *lock(&self.shared.lease) = None;
        self.proposal_check = None;
        self.end_long_polls();
        while self.run_actions(now) {}
        self.lease_check = None;
        self.lapsed_at = None;
        let unchecked: Vec<_> =
            self.checked_responses.drain(..).chain(self.decided.take_all()).collect();
        for r in unchecked {
            self.respond(r.ticket, lease_lost(), None, now.mono_ms);
        }
    }

    /// Starts to serve the shard after a catch-up (`safety.md` 19). Tries again later if the
    /// catch-up failed, the leadership has changed, or the feature level is too old (`safety.md` 27).
    pub(super) fn start_leading(&mut self, catch_up: Result<(), String>, now: Now) {
        let (term, is_leader) = self.group.term_and_leadership();
        if catch_up.is_err()
            || !is_leader
            || term != self.catch_up_term
            || !self.clock.peers.are_compared(now.mono_ms)
            || self.shared.stopped().is_some()
            || self.meta.image().feature_level < FeatureLevel::OLDEST_SERVED
        {
            self.catch_up_retry = now.mono_ms + RETRY_MS;
            return;
        }
        self.proposals.failed_term.store(0, Ordering::Release);
        // A second catch-up in one term follows a failed proposal, not an election.
        if self.last_led != term {
            self.shared.latency.takeover.record(between(self.catch_up_began, now.mono_ms));
        }
        self.last_led = term;
        self.reconnection.begin();
        self.transfers_before = self.group.transfer_count();
        (self.lapsed_at, self.check_succeeded, self.check_began) = (None, now.mono_ms, now.mono_ms);
        self.update_metadata(self.meta.image(), now);
        let mut shard = self.shared.shard();
        shard.lead(self.node, term, now);
        tracing::debug!(shard = shard.id(), term, "leading the shard");
        baton_raft::failpoint_sync!("shard about to be served", self.group.number());
    }
}

/// Waits until this node has applied everything that was committed before its term.
///
/// After a second catch-up in one term the shard could mistake an entry that it proposed before the
/// first one for a new entry. The catch-up therefore waits for all of these entries too.
async fn wait_until_applied(
    group: GroupHandle,
    shared: Arc<SharedShard>,
    proposals: Arc<Proposals>,
    status: GroupStatus,
    last_led: Term,
) -> Result<(), String> {
    let again = last_led == status.term;
    while again && proposals.pending.load(Ordering::Acquire) > 0 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let last_log = group.status().last_log.max(status.last_log);
    let term = tokio::time::timeout(BARRIER_TIMEOUT, group.barrier())
        .await
        .map_err(|_| "the barrier timed out".to_string())?
        .map_err(|e| e.to_string())?;
    while again && shared.applied() < last_log {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    if term == status.term { Ok(()) } else { Err(format!("the term has changed to {term}")) }
}
