//! Raft messages whose layout Baton defines itself, because openraft's differs between versions.
//! `stored_formats.txt` pins their bytes, and those of the messages that use openraft's types.

use openraft::raft::AppendEntriesResponse;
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
        let openraft::raft::VoteRequest { vote, last_log_id, leadership_transfer } = request;
        VoteRequest { vote, last_log_id, leadership_transfer }
    }
}

impl VoteRequest {
    pub fn into_openraft(self) -> openraft::raft::VoteRequest<TypeConfig> {
        let VoteRequest { vote, last_log_id, leadership_transfer } = self;
        openraft::raft::VoteRequest { vote, last_log_id, leadership_transfer }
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

impl From<AppendEntriesResponse<TypeConfig>> for AppendResponse {
    fn from(response: AppendEntriesResponse<TypeConfig>) -> AppendResponse {
        match response {
            AppendEntriesResponse::Success => AppendResponse::Success,
            AppendEntriesResponse::PartialSuccess(last) => AppendResponse::PartialSuccess(last),
            AppendEntriesResponse::Conflict => AppendResponse::Conflict,
            AppendEntriesResponse::HigherVote(vote) => AppendResponse::HigherVote(vote),
        }
    }
}

impl AppendResponse {
    pub fn into_openraft(self) -> AppendEntriesResponse<TypeConfig> {
        match self {
            AppendResponse::Success => AppendEntriesResponse::Success,
            AppendResponse::PartialSuccess(last) => AppendEntriesResponse::PartialSuccess(last),
            AppendResponse::Conflict => AppendEntriesResponse::Conflict,
            AppendResponse::HigherVote(vote) => AppendEntriesResponse::HigherVote(vote),
        }
    }
}
