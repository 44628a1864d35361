//! The lane of one group: see [`lanes`](super::lanes).

mod commits;
mod first_lock;
mod locking;
mod maintenance;
mod patience;
mod reads;
mod settings;
mod takeover;
mod upstream_members;

pub use commits::Committed;
pub use patience::ANSWER_TIMEOUT;
pub use upstream_members::{CONSUMER_COMMIT, Coordinator, is_unknown, stays_upstream};

use super::{
    lock::{Lock, LockError, UpstreamGroup},
    service::{error_code, request},
};
use crate::{
    codec::Request,
    error_codes::*,
    upstream::{RequestFailure, account},
};
use baton_coordinator::{
    command::{Command, Response},
    types::ids::{GroupId, Term},
};
use baton_node::{Node, RequestError};
use commits::CommitQueue;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};
use thiserror::Error;
use tokio::{
    sync::{Mutex, OwnedMutexGuard, watch},
    time::sleep,
};
use upstream_members::UpstreamMembers;

/// How long a lane repeats a request that the upstream cannot serve yet.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Reads and transactional commits of one group that can wait.
const WAITING_MAX: usize = 10_000;
/// How long a group without members stays locked.
const UNLOCK_AFTER: Duration = Duration::from_secs(60);

/// Kafka's codes for a member that is not, or no longer, in the group.
const LOCK_LOST: [i16; 5] = [
    ILLEGAL_GENERATION,
    UNKNOWN_MEMBER_ID,
    REBALANCE_IN_PROGRESS,
    GROUP_ID_NOT_FOUND,
    FENCED_INSTANCE_ID,
];

/// Why an offset request was not carried out.
#[derive(Clone, Debug, Error)]
pub enum LaneError {
    #[error("this node does not lead the group")]
    NotLeader,
    #[error("the upstream coordinates members of this group (code {0})")]
    Refused(i16),
    #[error("the upstream cannot be used at the moment: {0}")]
    Unavailable(String),
    #[error("the node is shedding load")]
    Overloaded,
    #[error("{message}")]
    Rejected { code: i16, message: String },
}
impl LaneError {
    /// Kafka's error code. Only a rejection is final.
    pub fn code(&self) -> i16 {
        match self {
            Self::NotLeader => NOT_COORDINATOR,
            Self::Refused(_) | Self::Unavailable(_) | Self::Overloaded => {
                COORDINATOR_LOAD_IN_PROGRESS
            }
            Self::Rejected { code, .. } => *code,
        }
    }
}
impl From<LockError> for LaneError {
    fn from(e: LockError) -> Self {
        match e {
            LockError::Refused(code) => Self::Refused(code),
            LockError::Unavailable(reason) => Self::Unavailable(reason),
        }
    }
}
impl From<RequestError> for LaneError {
    fn from(e: RequestError) -> Self {
        match e {
            RequestError::Unavailable { .. } => Self::NotLeader,
            RequestError::Overloaded { .. } => Self::Overloaded,
            e => Self::Rejected { code: error_code(&e), message: e.to_string() },
        }
    }
}

/// An offset request for the upstream, made from what the coordinator has accepted.
pub trait OffsetRequest: Clone + Send + Sync + 'static {
    type Sent: Request<Response: Send> + Send + Sync;
    /// The version at the upstream.
    fn version(&self) -> i16;
    /// What the coordinator must accept first. `None`: nothing.
    fn command(&self) -> Option<Command>;
    /// The request in the name of the lock, or without a member id while the group has no members.
    /// `None`: nothing is left to send.
    fn build(&self, accepted: Option<&Response>, lock: Option<(&Lock, &str)>)
    -> Option<Self::Sent>;
    /// The request in the name of the member, for a group that the upstream coordinates.
    fn pass(&self) -> Option<Self::Sent>;
    /// The error code that concerns the whole request.
    fn error(response: &<Self::Sent as Request>::Response) -> i16;
}

/// What the coordinator and the upstream have answered.
pub type Answers<R> = (Option<Response>, Option<<<R as OffsetRequest>::Sent as Request>::Response>);

/// The offset requests of one group, and its lock.
pub struct Lane {
    node: Node,
    upstream: UpstreamGroup,
    group: GroupId,
    /// Requests get their turns in the order in which they ask for this.
    state: Arc<Mutex<LaneState>>,
    waiting: AtomicUsize,
    commits: CommitQueue,
    /// The upstream has failed or timed out since it last carried out a request of the group.
    is_stalled: AtomicBool,
    pub members: UpstreamMembers,
    /// The term in which this node takes the first lock of the group, while the upstream shows the
    /// lock but has not granted it yet.
    first_lock: watch::Sender<Option<Term>>,
}

struct LaneState {
    /// The address of the upstream's coordinator of the group.
    coordinator: Option<String>,
    lock: Option<Lock>,
    renewed: Instant,
    /// When the group last had members, or one that wanted to join.
    used: Instant,
    /// Since when the lock cannot be taken.
    delayed: Option<Instant>,
    /// The upstream has refused a request without a lock, because an earlier one still exists.
    must_lock: bool,
    /// A request is under way. Still set afterwards if its sender has given up.
    is_sending: bool,
    /// The settings that the group has at the upstream were taken over, as far as there are any.
    has_settings: bool,
}

impl LaneState {
    fn new() -> Self {
        Self {
            coordinator: None,
            lock: None,
            renewed: Instant::now(),
            used: Instant::now(),
            delayed: None,
            must_lock: false,
            is_sending: false,
            has_settings: false,
        }
    }

    /// Fails unless the lock was taken in the term in which the coordinator accepted a request.
    fn check_term(&mut self, term: Term) -> Result<(), Attempt> {
        match self.lock.take_if(|lock| lock.term != term) {
            Some(_) => Err(Attempt::Retry("the group has a new leader".into())),
            None => Ok(()),
        }
    }

    /// The outcome of a request is unknown. What is still under way is refused once the lock is
    /// taken again.
    fn forget(&mut self) {
        (self.coordinator, self.lock, self.is_sending) = (None, None, false);
    }
}

/// Why an attempt to carry out an offset request has not succeeded.
enum Attempt {
    /// The upstream has not carried it out, and another attempt has no prospect.
    Failed(LaneError),
    /// The upstream has not carried it out.
    Retry(String),
    /// The upstream may still carry it out.
    Unknown(String),
}

/// Counts the requests that wait for a lane.
struct Waiting<'a>(&'a AtomicUsize);
impl<'a> Waiting<'a> {
    fn enter(count: &'a AtomicUsize) -> Result<Self, LaneError> {
        let waiting = Self(count);
        match count.fetch_add(1, Ordering::AcqRel) {
            ..WAITING_MAX => Ok(waiting),
            _ => Err(LaneError::Unavailable(
                "too many offset requests are queued for the group".into(),
            )),
        }
    }
}
impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Lane {
    pub fn new(node: Node, upstream: UpstreamGroup, group: GroupId) -> Self {
        Self {
            node,
            upstream,
            members: UpstreamMembers::new(group.as_str()),
            group,
            state: Arc::new(Mutex::new(LaneState::new())),
            waiting: AtomicUsize::new(0),
            commits: CommitQueue::default(),
            is_stalled: AtomicBool::new(false),
            first_lock: watch::Sender::new(None),
        }
    }

    /// Whether the group has a lock, which means that it has, or had, members of Kafka's protocols.
    pub fn is_locked(&self) -> bool {
        self.state.try_lock().is_ok_and(|s| s.lock.is_some())
    }

    /// Whether nothing is lost with this lane.
    pub fn is_idle(&self) -> bool {
        (self.members.coordinator() == Coordinator::Baton || stays_upstream(self.group.as_str()))
            && self.state.try_lock().is_ok_and(|s| s.lock.is_none() && !s.is_sending)
    }

    /// Returns when no consumer can join at the upstream any more.
    pub async fn lock_for_member(self: Arc<Self>) -> Result<(), LaneError> {
        if let Ok(mut state) = self.state.try_lock()
            && state.lock.is_some()
        {
            state.used = Instant::now();
            return Ok(());
        }
        let mut first_lock = self.first_lock.subscribe();
        let locked = tokio::spawn(async move {
            let mut state = self.state().await;
            state.used = Instant::now();
            self.ensure_locked(&mut state).await
        });
        tokio::select! { biased;
            locked = locked => match locked {
                Ok(result) => result,
                Err(e) => Err(LaneError::Unavailable(e.to_string())),
            },
            Ok(_) = first_lock.wait_for(Option::is_some) => Ok(()),
        }
    }

    /// Waits for the turn. If the last request was given up, its outcome is unknown.
    async fn state(&self) -> OwnedMutexGuard<LaneState> {
        let mut state = self.state.clone().lock_owned().await;
        if state.is_sending {
            state.forget();
        }
        state
    }

    /// The address of the upstream's coordinator.
    async fn coordinator(&self, state: &mut LaneState) -> Result<String, LaneError> {
        match &state.coordinator {
            Some(address) => Ok(address.clone()),
            None => {
                let address = self.upstream.coordinator(self.group.as_str()).await?;
                Ok(state.coordinator.insert(address).clone())
            }
        }
    }

    /// Reads offsets, or commits them in a transaction, when it is the turn of the request.
    /// `retry_for`: `None` retries until the outcome is certain.
    async fn run<R: OffsetRequest>(
        &self,
        state: &mut LaneState,
        offsets: &R,
        retry_for: Option<Duration>,
    ) -> Result<Answers<R>, LaneError> {
        let start = Instant::now();
        let mut is_uncertain = false;
        loop {
            let reason = match self.attempt(state, offsets).await {
                Ok(answers) => return Ok(answers),
                Err(Attempt::Failed(LaneError::NotLeader)) if self.regains_lease(start).await => {
                    continue;
                }
                // A client may end its transaction after an error, so the upstream must not carry
                // out the request later.
                Err(Attempt::Failed(e)) if is_uncertain && retry_for.is_none() => {
                    if self.fence(state).await {
                        return Err(e);
                    }
                    e.to_string()
                }
                Err(Attempt::Failed(e)) => return Err(e),
                Err(Attempt::Retry(reason)) => reason,
                Err(Attempt::Unknown(reason)) => {
                    is_uncertain = true;
                    reason
                }
            };
            self.note_retry(start, &reason);
            if retry_for.is_some_and(|limit| start.elapsed() > limit) {
                return Err(LaneError::Unavailable(reason));
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Commits offsets in a transaction. Returns when the outcome is certain: the client may end
    /// the transaction then. Sends nothing after the caller has given up.
    pub async fn commit_in_transaction<R: OffsetRequest>(
        &self,
        commit: &R,
    ) -> Result<Answers<R>, LaneError> {
        let _waiting = Waiting::enter(&self.waiting)?;
        self.run(&mut *self.state().await, commit, None).await
    }

    /// Makes the upstream refuse what this node has sent, even if another node leads the group now.
    /// That node then takes the lock again.
    async fn fence(&self, state: &mut LaneState) -> bool {
        let taken = self.take_lock(state, 0).await;
        state.forget();
        matches!(taken, Ok(()) | Err(LaneError::Refused(_)))
    }

    async fn attempt<R: OffsetRequest>(
        &self,
        state: &mut LaneState,
        offsets: &R,
    ) -> Result<Answers<R>, Attempt> {
        if self.members.coordinator() != Coordinator::Baton {
            return self.pass_offsets(state, offsets, || true).await;
        }
        self.lock_if_needed(state).await?;
        let (term, accepted) = match self.accept(offsets.command()).await {
            Ok(accepted) => accepted,
            Err(e) if self.is_for_upstream(&e).await => return Err(Attempt::Retry(e.to_string())),
            Err(e) => return Err(Attempt::Failed(e)),
        };
        state.check_term(term)?;
        let lock = state.lock.as_ref().map(|l| (l, self.upstream.lock_name.as_str()));
        let Some(sent) = offsets.build(accepted.as_ref(), lock) else {
            return Ok((accepted, None));
        };
        let response = self.send_if(state, &sent, offsets.version(), || true).await?;
        self.check_code(state, R::error(&response))?;
        Ok((accepted, Some(response)))
    }

    /// Without members there is no commit to fence, and every client may commit.
    async fn lock_if_needed(&self, state: &mut LaneState) -> Result<(), Attempt> {
        if !state.must_lock && !self.node.has_kafka_members(&self.group) {
            return Ok(());
        }
        self.keep_locked(state).await.map_err(|e| match e {
            LaneError::Unavailable(_) | LaneError::Refused(_) => Attempt::Retry(e.to_string()),
            e => Attempt::Failed(e),
        })
    }

    /// Fails if the upstream's code concerns Baton's account, lock or coordinator, not the client.
    fn check_code(&self, state: &mut LaneState, code: i16) -> Result<(), Attempt> {
        if let Some(right) = account::missing_right(code) {
            // Clients have their rights, and succeed once the account has this one.
            account::warn_of_missing(right, self.group.as_str());
            return Err(Attempt::Failed(LaneError::Unavailable(format!("Baton needs {right}"))));
        }
        if LOCK_LOST.contains(&code) {
            (state.lock, state.must_lock) = (None, true);
            return Err(Attempt::Retry(format!("the upstream refuses the lock with code {code}")));
        }
        if RETRIABLE.contains(&code) {
            state.coordinator = None;
            return Err(Attempt::Retry(format!(
                "the upstream's coordinator returned error code {code}"
            )));
        }
        self.is_stalled.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Lets the coordinator decide. Returns the term of the lease check that began after this call.
    async fn accept(
        &self,
        command: Option<Command>,
    ) -> Result<(Term, Option<Response>), LaneError> {
        let Some(command) = command else {
            let term = self.node.leading_term(&self.group).await.ok_or(LaneError::NotLeader)?;
            return Ok((term, None));
        };
        let command = request(self.group.clone(), command);
        let (term, response) = self.node.request_as_leader(command, RETRY_TIMEOUT).await?;
        Ok((term, Some(response)))
    }

    /// Sends a request, if it `is_wanted` when a connection is ready for it.
    async fn send_if<R: Request>(
        &self,
        state: &mut LaneState,
        request: &R,
        version: i16,
        is_wanted: impl Fn() -> bool,
    ) -> Result<R::Response, Attempt> {
        let address = self.coordinator(state).await.map_err(|e| Attempt::Retry(e.to_string()))?;
        state.is_sending = true;
        let connections = &self.upstream.connections;
        let result = connections.request_if(&address, request, version, is_wanted).await;
        match result {
            Ok(response) => {
                state.is_sending = false;
                Ok(response)
            }
            Err(RequestFailure::NotSent(reason)) => {
                (state.coordinator, state.is_sending) = (None, false);
                Err(Attempt::Retry(reason))
            }
            Err(RequestFailure::Unanswered(reason)) => {
                state.forget();
                Err(Attempt::Unknown(reason))
            }
        }
    }
}
