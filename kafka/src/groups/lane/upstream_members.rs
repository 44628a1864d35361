//! Groups that the upstream still coordinates, because some of their clients use its address.
//!
//! Baton passes the requests of its own clients to the upstream, so that all of them are in one
//! group. When every member uses Baton, it takes the group over with one last rebalance:
//!
//! 1. It tells the members to join again. Their commits still go to the upstream in their names.
//! 2. It delays each join until every member waits in one, or has left. No member gets partitions
//!    meanwhile. Members of the consumer protocol get an empty assignment instead, until they have
//!    confirmed it.
//! 3. It removes the members at the upstream. They join Baton as new members, and the first join
//!    locks the group.

use super::{Answers, Attempt, Lane, LaneError, LaneState, OffsetRequest, RETRY_INTERVAL};
use crate::{
    codec::api,
    error_codes::*,
    groups::{lock::MemberAtUpstream, member_requests::MemberRequest},
};
use baton_coordinator::types::names::check_id;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{sync::watch, time::sleep};

/// The upstream answers joins when all members have joined, and limits this time.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(3_600);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The first version of OffsetCommit that members of the consumer protocol may use.
pub const CONSUMER_COMMIT: i16 = 9;

/// Whether a code of Kafka means that the group does not have the member.
pub fn is_unknown(code: i16) -> bool {
    [ILLEGAL_GENERATION, UNKNOWN_MEMBER_ID, GROUP_ID_NOT_FOUND].contains(&code)
}

/// Whether the upstream always coordinates this group. Kafka accepts ids that Baton cannot store:
/// empty or very long ones, and those with control characters.
pub fn stays_upstream(group: &str) -> bool {
    check_id(group).is_err()
}

/// Who coordinates the members of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Coordinator {
    #[default]
    Baton,
    Upstream,
    /// Baton takes the group over.
    Changing,
}

/// The members at the upstream.
#[derive(Default)]
pub struct UpstreamMembers {
    coordinator: watch::Sender<Coordinator>,
    /// Those that use Baton, and whether they have stopped using partitions.
    known: Mutex<BTreeMap<String, bool>>,
    /// Classic members that were removed at the upstream.
    removed: AtomicUsize,
}

impl UpstreamMembers {
    pub fn new(group: &str) -> Self {
        let coordinator =
            if stays_upstream(group) { Coordinator::Upstream } else { Coordinator::Baton };
        Self { coordinator: watch::Sender::new(coordinator), ..Self::default() }
    }
    fn known(&self) -> MutexGuard<'_, BTreeMap<String, bool>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
    pub fn coordinator(&self) -> Coordinator {
        *self.coordinator.borrow()
    }
    /// The number of classic members that join Baton when it has taken the group over.
    pub fn expected_joins(&self) -> Option<usize> {
        Some(self.removed.load(Relaxed)).filter(|n| *n > 0)
    }
    /// Whether Baton has taken the group over from this member, which has not joined again yet.
    pub fn has_stopped(&self, member: &str) -> bool {
        self.known().get(member) == Some(&true)
    }
}

impl Lane {
    /// Asks the upstream whether it coordinates members of the group.
    pub async fn find_upstream_members(&self) -> Result<bool, LaneError> {
        self.node.leading_term(&self.group).await.ok_or(LaneError::NotLeader)?;
        let members = &self.members;
        if members.coordinator() == Coordinator::Baton
            && !self.upstream.describe(self.group.as_str()).await?.members.is_empty()
        {
            members.known().clear();
            members.coordinator.send_replace(Coordinator::Upstream);
            let group = self.group.as_str();
            tracing::info!(
                group,
                "the upstream coordinates this group until all clients use Baton"
            );
        }
        Ok(members.coordinator() != Coordinator::Baton)
    }

    /// Whether Baton does not know the member because the upstream coordinates it.
    pub(super) async fn is_for_upstream(&self, error: &LaneError) -> bool {
        matches!(error, LaneError::Rejected { code, .. } if is_unknown(*code))
            && !self.node.has_kafka_members(&self.group)
            && self.find_upstream_members().await.is_ok_and(|found| found)
    }

    /// Passes a request to the upstream. `None`: Baton coordinates the group.
    pub async fn pass<R: MemberRequest>(
        &self,
        request: &R,
        version: i16,
        client_id: &str,
    ) -> Result<Option<R::Response>, LaneError> {
        // A member that was just removed at the upstream must not join there again.
        let joins = request.joins();
        // The upstream answers such a join only when all members have joined.
        let can_repeat = R::KEY == api::JOIN_GROUP;
        let mut coordinator = self.members.coordinator.subscribe();
        let mut response = loop {
            if joins && *coordinator.borrow_and_update() == Coordinator::Changing {
                if let Some(stopped) = self.members.known().get_mut(request.member()) {
                    *stopped = true;
                }
                let _ = coordinator.wait_for(|c| *c != Coordinator::Changing).await;
            }
            if self.members.coordinator() == Coordinator::Baton {
                return Ok(None);
            }
            tokio::select! { biased;
                response = self.send_to_upstream(request, version, client_id) => break response?,
                Ok(_) = coordinator.wait_for(|c| *c == Coordinator::Changing), if can_repeat => {}
            }
        };
        if R::error(&response) != NONE {
            // The next leader may have taken the group over.
            self.node.leading_term(&self.group).await.ok_or(LaneError::NotLeader)?;
        }
        let member = R::given_member(&response).unwrap_or(request.member());
        let mut known = self.members.known();
        let stopped = known.entry(member.into()).or_default();
        match self.members.coordinator() {
            Coordinator::Upstream => Ok(Some(response)),
            Coordinator::Changing => {
                *stopped |= request.stop(&mut response);
                Ok(Some(response))
            }
            Coordinator::Baton => Ok(None),
        }
    }

    async fn send_to_upstream<R: MemberRequest>(
        &self,
        request: &R,
        version: i16,
        client_id: &str,
    ) -> Result<R::Response, LaneError> {
        self.node.leading_term(&self.group).await.ok_or(LaneError::NotLeader)?;
        let limit = match R::KEY {
            api::JOIN_GROUP | api::SYNC_GROUP => REBALANCE_TIMEOUT,
            _ => REQUEST_TIMEOUT,
        };
        let coordinator = self.upstream.coordinator(self.group.as_str()).await?;
        let version = version.min(R::UPSTREAM_VERSION);
        let connections = &self.upstream.connections;
        let sent = connections.pass(&coordinator, limit, client_id, request, version).await;
        sent.map_err(|e| LaneError::Rejected {
            code: COORDINATOR_NOT_AVAILABLE,
            message: e.to_string(),
        })
    }

    /// Passes an offset request in the name of the member.
    pub(super) async fn pass_offsets<R: OffsetRequest>(
        &self,
        state: &mut LaneState,
        offsets: &R,
        is_wanted: impl Fn() -> bool,
    ) -> Result<Answers<R>, Attempt> {
        let Some(sent) = offsets.pass() else { return Ok((None, None)) };
        let mut response = self.send_if(state, &sent, offsets.version(), &is_wanted).await?;
        if R::error(&response) == UNSUPPORTED_VERSION {
            response = self.send_if(state, &sent, CONSUMER_COMMIT, &is_wanted).await?;
        }
        if RETRIABLE.contains(&R::error(&response)) {
            state.coordinator = None;
            return Err(Attempt::Retry("the upstream's coordinator is not ready".into()));
        }
        self.is_stalled.store(false, Relaxed);
        Ok((None, Some(response)))
    }

    /// Looks whether Baton can take the group over.
    pub(super) async fn maintain_upstream_members(self: &Arc<Self>) -> Result<(), LaneError> {
        let members = &self.members;
        if stays_upstream(self.group.as_str()) {
            return Ok(());
        }
        if self.node.leading_term(&self.group).await.is_none() {
            members.coordinator.send_replace(Coordinator::Baton);
            return Err(LaneError::NotLeader);
        }
        if members.coordinator() != Coordinator::Upstream {
            return Ok(());
        }
        let described = self.upstream.describe(self.group.as_str()).await?;
        let mut known = members.known();
        known.retain(|id, _| described.members.iter().any(|m| m.id == *id));
        if described.members.is_empty() {
            members.coordinator.send_replace(Coordinator::Baton);
        } else if described.is_stable
            && known.len() == described.members.len()
            && !self.node.has_kafka_members(&self.group)
        {
            for m in described.members {
                known.insert(m.id, !m.is_classic && !m.has_partitions);
            }
            members.coordinator.send_replace(Coordinator::Changing);
            let group = self.group.as_str();
            tracing::info!(group, "all members use Baton, which takes the group over");
            tokio::spawn(self.clone().take_over());
        }
        Ok(())
    }

    async fn take_over(self: Arc<Self>) {
        let end = loop {
            match self.remove_upstream_members().await {
                Ok(true) => break Coordinator::Baton,
                Ok(false) => {}
                Err(LaneError::Unavailable(error)) => {
                    tracing::debug!(group = self.group.as_str(), error, "not taken over, retrying");
                }
                Err(error) => {
                    tracing::info!(group = self.group.as_str(), %error, "not taken over");
                    break Coordinator::Upstream;
                }
            }
            sleep(RETRY_INTERVAL).await;
        };
        self.members.coordinator.send_replace(end);
    }

    /// Removes the members at the upstream if all of them have stopped.
    async fn remove_upstream_members(&self) -> Result<bool, LaneError> {
        // No offset request is under way.
        let mut state = self.state().await;
        self.node.leading_term(&self.group).await.ok_or(LaneError::NotLeader)?;
        let described = self.upstream.describe(self.group.as_str()).await?;
        let has_stopped = |m: &MemberAtUpstream| self.members.known().get(&m.id).copied();
        let stopped: Option<Vec<bool>> = described.members.iter().map(has_stopped).collect();
        let stopped = stopped.ok_or_else(|| LaneError::Rejected {
            code: UNKNOWN_MEMBER_ID,
            message: "a client has joined through the upstream's address".into(),
        })?;
        let all = stopped.into_iter().all(|s| s);
        if all {
            self.upstream.remove(self.group.as_str(), &described.members).await?;
            state.must_lock = true;
            let classic = described.members.iter().filter(|m| m.is_classic).count();
            self.members.removed.store(classic, Relaxed);
        }
        Ok(all)
    }
}
