//! Answers heartbeats without waiting for the disk.
//!
//! openraft 0.10.0-alpha.37 answers a heartbeat only when all entries are durable that have arrived
//! before it. On a slow disk this takes longer than the leader lease, and the leader loses it. The
//! answer needs less: this node has accepted the vote of the leader, and what the answer claims,
//! the vote and the log up to the entry that the heartbeat names, is durable.

use std::time::Duration;

use openraft::errors::RaftError;
use openraft::raft::{AppendEntriesRequest, AppendResult};

use crate::runtime::Rt;
use crate::types::{LogId, Raft, TypeConfig, Vote};

/// Normally openraft answers sooner than this.
const PATIENCE: Duration = Duration::from_millis(10);

/// Passes a message without entries to openraft, and returns the answer.
pub async fn answer(
    raft: &Raft,
    request: AppendEntriesRequest<TypeConfig>,
) -> Result<AppendResult<TypeConfig>, RaftError<TypeConfig>> {
    let (vote, previous) = (request.vote, request.prev_log_id);
    let answer = raft.append_entries(request);
    tokio::pin!(answer);
    tokio::select! { biased;
        answer = &mut answer => answer,
        () = accepted(raft, vote, previous) => Ok(Ok(previous)),
    }
}

/// Returns when openraft has accepted a heartbeat that it was given before, and everything that the
/// answer claims is durable. Never returns if the heartbeat is refused.
async fn accepted(raft: &Raft, vote: Vote, previous: Option<LogId>) {
    <Rt as openraft::AsyncRuntime>::sleep(PATIENCE).await;
    // The core handles messages in order, so it has renewed its promise to the leader.
    let follows = raft.with_raft_state(move |state| {
        let known = |id: LogId| {
            Some(&id) <= state.local_committed() || state.log_ids.get(id.index) == Some(id)
        };
        *state.vote_ref() == vote && previous.is_none_or(known)
    });
    let durable = async {
        let mut progress = raft.watch_log_progress();
        let until = |at: &Option<openraft::raft::FlushPoint<TypeConfig>>| {
            at.as_ref().is_some_and(|at| at.vote == vote && at.last_log_id >= previous)
        };
        progress.wait_until(until).await.is_ok()
    };
    if !matches!(follows.await, Ok(true)) || !durable.await {
        std::future::pending().await
    }
}
