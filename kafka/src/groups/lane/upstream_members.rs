//! Groups that the upstream still coordinates, because some of their clients use its address.
//!
//! Baton passes the requests of its own clients to the upstream, so that all of them are in one
//! group, until it can [take the group over](super::takeover).

use super::{Answers, Attempt, Lane, LaneError, LaneState, OffsetRequest};
use crate::{
    codec::api,
    error_codes::*,
    groups::{
        member_requests::MemberRequest,
        migration::{MigratingMember, Route, Situation},
        service::Caller,
    },
};
use baton_coordinator::types::names::check_id;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::{sync::watch, time::timeout};

/// How long the report that a member has stopped waits for the takeover to end, if the next heartbeat
/// is a whole interval away.
const LAST_REPORT_WAIT: Duration = Duration::from_secs(1);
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
    pub(super) coordinator: watch::Sender<Coordinator>,
    /// Those that have used Baton in this term.
    known: Mutex<BTreeMap<String, MigratingMember>>,
    term: AtomicU64,
    /// The instance ids under which a new process has joined during this takeover.
    replaced: Mutex<BTreeSet<String>>,
    /// Classic members that were removed at the upstream.
    pub(super) removed: AtomicUsize,
}

impl UpstreamMembers {
    pub fn new(group: &str) -> Self {
        let coordinator =
            if stays_upstream(group) { Coordinator::Upstream } else { Coordinator::Baton };
        Self { coordinator: watch::Sender::new(coordinator), ..Self::default() }
    }
    pub(super) fn known(&self) -> MutexGuard<'_, BTreeMap<String, MigratingMember>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
    pub(super) fn replaced(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.replaced.lock().unwrap_or_else(PoisonError::into_inner)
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
        self.known().get(member).is_some_and(MigratingMember::has_stopped)
    }
}

impl Lane {
    /// Asks the upstream whether it coordinates members of the group.
    pub async fn find_upstream_members(&self) -> Result<bool, LaneError> {
        self.node.leading_term(&self.group).await.ok_or(LaneError::NotLeader)?;
        let members = &self.members;
        if members.coordinator() == Coordinator::Baton
            && !self.upstream.describe(self.group.as_str()).await?.members.is_empty()
            && members.coordinator() == Coordinator::Baton
        {
            self.show_wait("all members to use its address");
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

    /// Fails unless this node leads the group. Forgets the members if another one may have led it.
    pub(super) async fn follow_term(&self) -> Result<(), LaneError> {
        let term = self.node.leading_term(&self.group).await.ok_or(LaneError::NotLeader)?;
        let mut known = self.members.known();
        if self.members.term.fetch_max(term, Relaxed) < term {
            known.clear();
        }
        Ok(())
    }

    /// Updates what is known of a member. `None`: Baton coordinates the group.
    fn with_member<T>(
        &self,
        id: &str,
        caller: &Caller,
        update: impl FnOnce(&mut MigratingMember, Situation) -> T,
    ) -> Option<T> {
        let mut known = self.members.known();
        let coordinator = self.members.coordinator();
        let situation = Situation {
            now: Instant::now(),
            is_takeover: coordinator == Coordinator::Changing,
            is_after_loss: caller.heartbeats.is_after_loss(),
            times_out: caller.heartbeats.may_time_out(),
        };
        (coordinator != Coordinator::Baton)
            .then(|| update(known.entry(id.into()).or_default(), situation))
    }

    /// Passes a request to the upstream. `None`: Baton coordinates the group. `check_order` fails
    /// once a later report of the member has overtaken this one.
    pub(in crate::groups) async fn pass<R: MemberRequest>(
        &self,
        request: &R,
        version: i16,
        caller: &Caller,
        check_order: impl Fn() -> Result<(), LaneError>,
    ) -> Result<Option<R::Response>, LaneError> {
        let send = || self.send_to_upstream(request, version, &caller.client_id);
        // The upstream answers such a join only when all members have joined.
        let can_repeat = R::KEY == api::JOIN_GROUP;
        let mut coordinator = self.members.coordinator.subscribe();
        let sent = loop {
            self.follow_term().await?;
            if stays_upstream(self.group.as_str()) {
                return send().await.map(Some);
            }
            check_order()?;
            match self.with_member(request.member(), caller, |m, s| request.route(m, s)) {
                None => return Ok(None),
                Some(Route::Respond(response)) => return Ok(Some(response)),
                // A member that was just removed at the upstream must not join there again.
                Some(Route::Hold) => self.hold(request, caller).await?,
                Some(Route::Upstream) => tokio::select! { biased;
                    sent = send() => break sent,
                    Ok(_) = coordinator.wait_for(|c| *c == Coordinator::Changing), if can_repeat => {}
                },
            }
        };
        let mut response = check_order().and(sent).inspect_err(|_| {
            self.with_member(request.member(), caller, |m, _| m.forget_assignment());
        })?;
        // The next leader may have begun to take the group over.
        self.follow_term().await?;
        let member = R::given_member(&response).unwrap_or(request.member()).to_owned();
        let waits = self.with_member(&member, caller, |m, s| {
            let had_stopped = m.has_stopped();
            if R::error(&response) == NONE {
                request.follow(&mut response, m, s);
            }
            s.times_out && m.has_stopped() && !had_stopped
        });
        if waits == Some(true) && request.report_epoch().is_none_or(|epoch| epoch > 0) {
            let _ = timeout(LAST_REPORT_WAIT, self.end_of_takeover()).await;
        }
        let is_upstream = waits.is_some() && self.members.coordinator() != Coordinator::Baton;
        Ok(is_upstream.then_some(response))
    }

    /// Holds a join until the takeover ends. One that its client abandons would become a member that
    /// reads nothing, or would fence the client's next process.
    async fn hold(&self, join: &impl MemberRequest, caller: &Caller) -> Result<(), LaneError> {
        self.members.replaced().extend(join.replaced_instance().map(String::from));
        tokio::select! { biased;
            () = caller.heartbeats.abandoned() => Err(LaneError::Unavailable("the client has left".into())),
            () = self.end_of_takeover() => Ok(()),
        }
    }

    async fn end_of_takeover(&self) {
        // The sender lives as long as the lane.
        let _ =
            self.members.coordinator.subscribe().wait_for(|c| *c != Coordinator::Changing).await;
    }

    async fn send_to_upstream<R: MemberRequest>(
        &self,
        request: &R,
        version: i16,
        client_id: &str,
    ) -> Result<R::Response, LaneError> {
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
}
