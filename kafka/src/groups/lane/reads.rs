//! Reads of committed offsets.
//!
//! A read must follow all earlier commits, but it changes nothing, so later requests need not wait
//! for its response. Otherwise the delays of a slow upstream would add up over a group's members.

use super::{
    Answers, Coordinator, Lane, LaneError, LaneState, OffsetRequest, RETRY_TIMEOUT, Waiting,
};
use crate::{error_codes::NONE, groups::offsets::Completed};
use std::sync::{Arc, atomic::Ordering::Relaxed};
use tokio::sync::OwnedMutexGuard;

impl Lane {
    /// Reads offsets. If the caller gives up before its turn, nothing is sent.
    pub async fn read<R: OffsetRequest>(
        self: &Arc<Self>,
        read: R,
    ) -> Result<Answers<R>, LaneError> {
        let _waiting = Waiting::enter(&self.waiting)?;
        let (lane, state, first) = (self.clone(), self.state().await, read.clone());
        if let Some(answers) =
            Completed::new(async move { lane.try_read(state, &first).await }).await
        {
            return Ok(answers);
        }
        let (lane, mut state) = (self.clone(), self.state().await);
        Completed::new(async move { lane.run(&mut state, &read, Some(RETRY_TIMEOUT)).await }).await
    }

    /// Gives up the turn once the read is accepted. `None`: it has to take the path that handles
    /// locks and errors.
    async fn try_read<R: OffsetRequest>(
        &self,
        mut state: OwnedMutexGuard<LaneState>,
        read: &R,
    ) -> Option<Answers<R>> {
        let address = state.coordinator.clone()?;
        let (accepted, sent) = if self.members.coordinator() == Coordinator::Baton {
            state.lock.as_ref()?;
            let (term, accepted) = self.accept(read.command()).await.ok()?;
            state.check_term(term).ok()?;
            let sent = read.build(accepted.as_ref(), None)?;
            (accepted, sent)
        } else {
            (None, read.pass()?)
        };
        drop(state);
        let response = self.upstream.connections.request(&address, &sent, read.version()).await;
        self.is_stalled.store(response.is_err(), Relaxed);
        Some((accepted, Some(response.ok().filter(|r| R::error(r) == NONE)?)))
    }
}
