//! Raft messages whose layout Baton defines itself, because openraft's differs between versions.
//! `stored_formats.txt` pins their bytes, and those of the messages that use openraft's types.

use std::io;

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use serde::{Deserialize, Serialize};

use crate::types::{LogId, TypeConfig, Vote};

/// Asks for a vote or a pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteRequest {
    pub vote: Vote,
    pub last_log_id: Option<LogId>,
    /// The leader of the previous term has asked the candidate to take over.
    pub leadership_transfer: bool,
}

impl From<openraft::raft::VoteRequest<TypeConfig>> for VoteRequest {
    fn from(request: openraft::raft::VoteRequest<TypeConfig>) -> VoteRequest {
        let openraft::raft::VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        VoteRequest { vote, last_log_id, leadership_transfer: leadership_transfer_from.is_some() }
    }
}

impl VoteRequest {
    /// Converts the request for a voter whose vote is `own`.
    ///
    /// A transfer ends only the promise to the leader that asked for it (`safety.md` 20). The
    /// message does not name that leader, but a term has only one, and its successor campaigns in
    /// the next term. openraft ignores the transfer if the voter's vote is no longer `own`.
    pub fn into_openraft(self, own: Vote) -> openraft::raft::VoteRequest<TypeConfig> {
        let VoteRequest { vote, last_log_id, leadership_transfer } = self;
        let follows_source =
            own.committed && vote.leader_id.term.checked_sub(1) == Some(own.leader_id.term);
        let leadership_transfer_from = (leadership_transfer && follows_source).then_some(own);
        openraft::raft::VoteRequest { vote, last_log_id, leadership_transfer_from }
    }
}

/// Reply to log entries or a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendResponse {
    /// The log is durable up to the end of the request.
    Success,
    /// The log is durable up to this entry. No version sends this.
    PartialSuccess(Option<LogId>),
    /// The log lacks the entry that precedes those of the request.
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for AppendResponse {
    fn from(result: AppendResult<TypeConfig>) -> AppendResponse {
        match result {
            // openraft accepts all entries of a request or none.
            Ok(_) => AppendResponse::Success,
            // Without the hint, the leader finds the last common entry by binary search.
            Err(AppendError::Conflict { log_id: _, hint: _ }) => AppendResponse::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendResponse::HigherVote(vote),
        }
    }
}

impl AppendResponse {
    /// Converts the reply to `request`.
    pub fn into_openraft(
        self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> io::Result<AppendResult<TypeConfig>> {
        let previous = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(previous);
        let result = match self {
            AppendResponse::Success => Some(Ok(last)),
            AppendResponse::PartialSuccess(at) => (previous..=last).contains(&at).then_some(Ok(at)),
            AppendResponse::Conflict => {
                previous.map(|log_id| Err(AppendError::Conflict { log_id, hint: None }))
            }
            AppendResponse::HigherVote(vote) => Some(Err(AppendError::HigherVote(vote))),
        };
        result.ok_or_else(|| io::Error::other("the reply does not match the request"))
    }
}
