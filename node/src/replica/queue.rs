//! What the driver of a shard receives, and what it returns.

use baton_coordinator::{
    command::{AbortedPoll, GroupError, Request, Response},
    types::ids::{GroupId, MemberId, Millis, Term},
};
use tokio::sync::oneshot;

/// The outcome of a request to a shard.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "nearly all are responses: a box costs more")]
pub enum Outcome {
    /// The shard has decided the request. With `GroupError::Unavailable` the outcome is unknown.
    Done(Result<Response, GroupError>),
    /// The request was not and will not be executed, so it may be sent again.
    NotExecuted(String),
}

impl Outcome {
    pub fn unknown(reason: impl Into<String>) -> Outcome {
        Outcome::Done(Err(GroupError::Unavailable { reason: reason.into() }))
    }
}

/// An outcome and the lease check that covers it.
pub struct DecidedOutcome {
    pub outcome: Outcome,
    /// The term of the lease, and when the check began. None if the outcome needs no lease.
    pub lease_check: Option<(Term, Millis)>,
}

impl From<Outcome> for DecidedOutcome {
    fn from(outcome: Outcome) -> Self {
        Self { outcome, lease_check: None }
    }
}

/// What the queue of a shard contains.
pub enum ShardMessage {
    Request(ShardRequest),
    /// The client of a Kafka member waits for another response too: that to the member's heartbeat
    /// waits no longer. Follows the heartbeat in the queue.
    Release {
        group: GroupId,
        member: MemberId,
    },
    /// The connection of a Kafka member has ended, on which it was heard last at `heard_at`.
    ConnectionEnded {
        group: GroupId,
        member: MemberId,
        heard_at: Millis,
    },
    PollAborted(AbortedPoll),
}

/// A request in the queue of a shard.
pub struct ShardRequest {
    /// Boxed to keep the futures that pass it along small.
    pub request: Box<Request>,
    pub arrived: Millis,
    /// How long the response to a heartbeat may wait.
    pub wait_ms: Millis,
    pub reply: oneshot::Sender<DecidedOutcome>,
}
