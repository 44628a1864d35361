//! Lease checks: they release responses, fire timers and detect a lapse (`safety.md` 3, 19).

use super::{RETRY_MS, ShardDriver, lease_lost};
use crate::{locks::lock, replica::state_machine::LeaseCheck};
use baton_coordinator::{
    shard::{Now, SHORT_LAPSE_MS},
    types::ids::{Millis, Term},
};
use baton_raft::tick::TICK_MS;
use std::time::Duration;

const CHECK_TIMEOUT: Duration = Duration::from_millis(1_000);

impl ShardDriver {
    /// Starts a lease check if a response or a due timer needs one, or if the interval is over.
    pub(super) fn start_lease_check(&mut self, now: Now) {
        let (leading, timers_due) = {
            let shard = self.shared.shard();
            (shard.leading_term().is_some(), shard.poll_timeout().is_some_and(|d| d <= now.mono_ms))
        };
        let lapsed = self.lapsed_at.is_some();
        // An idle leader checks its lease at every tick, so that it notices a lapse.
        let interval = if lapsed { RETRY_MS } else { TICK_MS - self.check_began % TICK_MS };
        let needed = !self.decided.is_empty()
            || (timers_due && !lapsed)
            || now.mono_ms >= self.check_began + interval;
        if !leading || self.lease_check.is_some() || !needed {
            return;
        }
        self.check_began = now.mono_ms;
        self.checked_responses = self.decided.take_batch(now.mono_ms);
        self.check_timers = timers_due;
        let group = self.group.clone();
        // Use a separate task, or each await would last until the shard's current step ends.
        let check = tokio::spawn(async move {
            match tokio::time::timeout(CHECK_TIMEOUT, group.check_lease()).await {
                Ok(Ok(term)) => Ok(term),
                Ok(Err(e)) => Err(e.to_string()),
                Err(_) => Err("the lease check timed out".into()),
            }
        });
        self.lease_check = Some(Box::pin(async { check.await.map_err(|e| e.to_string())? }));
    }

    /// Releases or replaces the responses that waited for the lease check. Fires the due timers, or
    /// moves all timers after a lapse.
    pub(super) fn finish_lease_check(&mut self, result: Result<Term, String>, now: Now) {
        let leading = self.shared.shard().leading_term();
        let term = result.ok().filter(|t| leading == Some(*t));
        for r in std::mem::take(&mut self.checked_responses) {
            match term {
                Some(t) if t == r.term => {
                    self.respond(r.ticket, r.result, Some((t, self.check_began)), now.mono_ms)
                }
                _ => self.respond(r.ticket, lease_lost(), None, now.mono_ms),
            }
        }
        *lock(&self.shared.lease) = term.map(|term| LeaseCheck {
            term,
            began: self.check_began,
            transfers: self.transfers_before,
        });
        let Some(term) = term else {
            self.proposal_check = None;
            // If the process was suspended, the check was due before it began.
            let due = self.check_began.min(self.check_succeeded + TICK_MS);
            self.lapsed_at = leading.and(self.lapsed_at.or(Some(due)));
            return;
        };
        // A long time without any check is a lapse too.
        let last_success = std::mem::replace(&mut self.check_succeeded, now.mono_ms);
        let unchecked = Some(last_success).filter(|at| now.mono_ms > at + SHORT_LAPSE_MS);
        let mut shard = self.shared.shard();
        if let Some(lapsed_at) = self.lapsed_at.take().or(unchecked) {
            let ms = now.mono_ms.saturating_sub(lapsed_at);
            if ms > SHORT_LAPSE_MS {
                tracing::info!(shard = shard.id(), term, "lease expired, restarting all timers");
                self.reconnection.begin();
            } else {
                tracing::debug!(shard = shard.id(), term, ms, "lease expired, postponing timers");
            }
            shard.resume(ms, now);
        } else if self.check_timers {
            shard.handle_timeout(now);
        }
        let served_ms = shard.served_ms(now).unwrap_or(0);
        if self.reconnection.needs_restart(served_ms, || self.admission.turns_members_away()) {
            tracing::info!(
                shard = shard.id(),
                "members are still reconnecting, restarting all timers"
            );
            shard.resume(Millis::MAX, now);
        }
    }
}
