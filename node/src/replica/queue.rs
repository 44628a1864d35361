//! The queue of a shard's driver: what the driver receives, and what it returns.

use crate::locks::lock;
use baton_coordinator::{
    command::{AbortedPoll, GroupError, Request, Response},
    types::ids::{GroupId, MemberId, Millis, Term},
};
use std::sync::Mutex;
use tokio::sync::{
    mpsc::{self, error::TrySendError},
    oneshot,
};

/// Messages that can wait for the driver of one shard.
pub const QUEUE_CAPACITY: usize = 4_096;
/// This many commits for one shard gain nothing from waiting for a round.
const HELD_MAX: usize = 256;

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
    /// A Kafka member was heard at `heard_at`, but its heartbeats wait behind another request.
    HeartbeatDelayed {
        group: GroupId,
        member: MemberId,
        heard_at: Millis,
    },
    PollAborted(AbortedPoll),
    /// The commits of this round follow, and the round waits for their proposal.
    Round(u64),
}

impl ShardMessage {
    fn group(&self) -> Option<&GroupId> {
        match self {
            ShardMessage::Request(queued) => Some(&queued.request.group),
            ShardMessage::Release { group, .. }
            | ShardMessage::ConnectionEnded { group, .. }
            | ShardMessage::HeartbeatDelayed { group, .. } => Some(group),
            ShardMessage::PollAborted(aborted) => Some(&aborted.group),
            ShardMessage::Round(_) => None,
        }
    }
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

/// Passes messages to the driver, each group's in their order of arrival.
///
/// Commits can be held back for a round. They are either here or in the driver's channel, so no
/// later message can overtake them.
#[derive(Default)]
pub struct ShardQueue(Mutex<Entrance>);

#[derive(Default)]
struct Entrance {
    /// None while no driver runs.
    sender: Option<mpsc::Sender<ShardMessage>>,
    held: Vec<ShardRequest>,
}

impl Entrance {
    /// Returns false if the driver has no room for the message. A request is refused then.
    fn send(&self, message: ShardMessage) -> bool {
        let sent = match &self.sender {
            Some(sender) => sender.try_send(message),
            None => Err(TrySendError::Closed(message)),
        };
        let (message, reason) = match sent {
            Ok(()) => return true,
            Err(TrySendError::Full(message)) => (message, "the shard's request queue is full"),
            Err(TrySendError::Closed(message)) => (message, "this node is starting or stopping"),
        };
        if let ShardMessage::Request(refused) = message {
            // The caller may have stopped waiting.
            let _ = refused.reply.send(Outcome::NotExecuted(reason.into()).into());
        }
        false
    }

    fn release(&mut self) {
        for commit in std::mem::take(&mut self.held) {
            self.send(ShardMessage::Request(commit));
        }
    }
}

impl ShardQueue {
    /// Returns the channel for a new driver, and closes that of an earlier one.
    pub fn open(&self) -> mpsc::Receiver<ShardMessage> {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        lock(&self.0).sender = Some(sender);
        receiver
    }

    /// Refuses the held commits and all later requests.
    pub fn close(&self) {
        let mut entrance = lock(&self.0);
        entrance.sender = None;
        entrance.release();
    }

    /// Sends a message after the held commits of its group. If the queue is full or closed, a
    /// request is refused and any other message is dropped.
    pub fn send(&self, message: ShardMessage) {
        let mut entrance = lock(&self.0);
        if entrance.held.iter().any(|held| Some(&held.request.group) == message.group()) {
            entrance.release();
        }
        entrance.send(message);
    }

    /// Sends a message that must not be dropped, and whose order relative to commits is irrelevant.
    pub async fn send_when_free(&self, message: ShardMessage) {
        let Some(sender) = lock(&self.0).sender.clone() else { return };
        // An error means that the driver has ended.
        let _ = sender.send(message).await;
    }

    /// Holds a commit back, at the latest until [`release`](Self::release).
    pub fn hold(&self, commit: ShardRequest) {
        let mut entrance = lock(&self.0);
        entrance.held.push(commit);
        if entrance.held.len() >= HELD_MAX || entrance.sender.is_none() {
            entrance.release();
        }
    }

    /// Sends the held commits. Returns whether the driver was told that `round` waits for them.
    pub fn release(&self, round: Option<u64>) -> bool {
        let mut entrance = lock(&self.0);
        let is_told = !entrance.held.is_empty()
            && round.is_some_and(|round| entrance.send(ShardMessage::Round(round)));
        entrance.release();
        is_told
    }

    /// The number of messages that the driver has not received yet.
    pub fn count_waiting(&self) -> usize {
        let Entrance { sender, held } = &*lock(&self.0);
        held.len() + sender.as_ref().map_or(0, |sender| QUEUE_CAPACITY - sender.capacity())
    }
}

#[cfg(all(test, not(madsim)))]
mod tests;
