//! Handle of one Raft group on this node: proposals, status, elections and leadership transfer. The
//! leader lease is in `lease`.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use openraft::Instant as _;
use openraft::LinearizerOption;
use openraft::alias::CommittedLeaderIdOf;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal};
use openraft::impls::ProgressResponder;
use tokio::time::Instant;

use crate::api::{GroupStatus, ProposeError};
use crate::election::{ElectionContext, LeaderContact};
use crate::ids::{GroupNo, NodeId};
use crate::log_store::GroupLogStore;
use crate::runtime::Executor;
use crate::state_machine::Raft;
use crate::types::{CommitNotice, Payload, TypeConfig};

mod changes;
mod compaction;
mod disks;
mod members;

use changes::ChangeWatch;
use compaction::{Compaction, LogFacts};

type Watch<T> = openraft::alias::WatchReceiverOf<TypeConfig, T>;
type ServerMetrics = openraft::metrics::RaftServerMetrics<TypeConfig>;
type ServerWatch = Watch<ServerMetrics>;

/// The group on whose data all others depend.
const META: GroupNo = 0;
/// Maximum time for the requests that a leader has taken before it transfers its leadership.
const FINISH_TIMEOUT: Duration = Duration::from_millis(50);
/// Time to decide a request, and time to check the lease for its response.
const DECISION_TIME: Duration = Duration::from_millis(4);

pub(crate) struct Shared {
    group: GroupNo,
    node: NodeId,
    pub(crate) raft: Raft,
    store: GroupLogStore,
    /// Cached watches, because openraft creates a new receiver for each call.
    server: ServerWatch,
    all: Watch<openraft::RaftMetrics<TypeConfig>>,
    /// Parameters of a lease check.
    pub(crate) lease: LinearizerOption,
    compaction: Mutex<Compaction>,
    leader_contact: Arc<LeaderContact>,
    elections_allowed: AtomicBool,
    /// This replica or the meta group's is outvoted. See [`GroupHandle::follow_verdicts`].
    outvoted: AtomicBool,
    /// This replica itself is outvoted, and its data must not change.
    frozen: AtomicBool,
    /// See [`GroupHandle::transfer_count`].
    pub(crate) transfers: AtomicU64,
    /// See [`GroupHandle::prefer_successors`].
    successors: Mutex<Vec<NodeId>>,
    /// Held for reading by each proposal until it is applied.
    proposals: tokio::sync::RwLock<()>,
}

/// One Raft group on this node. Clones share the group. Each clone observes
/// [`changed`](GroupHandle::changed) independently.
#[derive(Clone)]
pub struct GroupHandle {
    pub(crate) shared: Arc<Shared>,
    changes: ChangeWatch,
}

/// Converts an openraft index, which starts at 0, to a position of this crate, which starts at 1.
fn position(index: Option<u64>) -> u64 {
    index.map_or(0, |i| i + 1)
}

impl GroupHandle {
    pub(crate) fn new(
        group: GroupNo,
        node: NodeId,
        raft: Raft,
        store: GroupLogStore,
        lease_age: Duration,
        leader_contact: Arc<LeaderContact>,
        raft_thread: &Executor,
    ) -> GroupHandle {
        leader_contact.quorum.set_metrics(raft.metrics());
        let lease = LinearizerOption::new(Some(lease_age), false).with_wait_timeout(Duration::ZERO);
        let server = raft.server_metrics();
        let all = raft.metrics();
        let changes = ChangeWatch::start(raft.server_metrics(), raft_thread);
        GroupHandle {
            shared: Arc::new(Shared {
                group,
                node,
                raft,
                store,
                server,
                all,
                lease,
                compaction: Mutex::default(),
                leader_contact,
                elections_allowed: AtomicBool::new(true),
                outvoted: AtomicBool::new(false),
                frozen: AtomicBool::new(false),
                transfers: AtomicU64::new(0),
                successors: Mutex::default(),
                proposals: tokio::sync::RwLock::new(()),
            }),
            changes,
        }
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.shared.raft
    }

    pub(crate) fn is_used(&self) -> bool {
        self.shared.store.is_used()
    }

    pub(crate) fn store(&self) -> &GroupLogStore {
        &self.shared.store
    }

    /// Whether this node has log entries or state of the group.
    pub fn has_data(&self) -> bool {
        self.shared.store.has_entries()
    }

    /// Number of the group.
    pub fn number(&self) -> GroupNo {
        self.shared.group
    }

    /// Appends a payload if this node leads. Returns its index and the reply of the state machine
    /// once the entry is applied on this node.
    ///
    /// # Errors
    ///
    /// [`ProposeError::outcome_unknown`] states whether the entry may still be committed.
    pub async fn propose(&self, payload: Vec<u8>) -> Result<(u64, Vec<u8>), ProposeError> {
        self.propose_with(payload, CommitNotice::Immediate).await
    }

    /// Like [`propose`](GroupHandle::propose), but chooses when followers learn of the commit.
    pub async fn propose_with(
        &self,
        payload: Vec<u8>,
        notice: CommitNotice,
    ) -> Result<(u64, Vec<u8>), ProposeError> {
        self.write(Payload { bytes: payload.into(), notice }, None, || ()).await
    }

    /// Like [`propose`](GroupHandle::propose), but calls `on_queued` once no later proposal can
    /// overtake this one. With a `term`, the proposal is refused in every other term.
    pub async fn propose_in_order(
        &self,
        payload: Vec<u8>,
        term: Option<u64>,
        on_queued: impl FnOnce(),
    ) -> Result<(u64, Vec<u8>), ProposeError> {
        self.write(Payload::new(payload.into()), term, on_queued).await
    }

    async fn write(
        &self,
        payload: Payload,
        term: Option<u64>,
        on_queued: impl FnOnce(),
    ) -> Result<(u64, Vec<u8>), ProposeError> {
        let failure = |reason: &str, outcome_unknown| ProposeError {
            leader: None,
            reason: reason.into(),
            outcome_unknown,
        };
        let Some(_admission) = self.shared.store.admit(payload.bytes.len()) else {
            return Err(failure("the leader's disk is full: free space, then retry", false));
        };
        if self.is_outvoted() {
            let reason = "the leader's data differs from that of the other nodes: retry";
            return Err(failure(reason, false));
        }
        self.shared.store.wait_for_log_space().await;
        let _proposing = self.shared.proposals.read().await;
        let (responder, result) = ProgressResponder::complete_only();
        let mut write = self.shared.raft.write(payload).responder(responder);
        if let Some(term) = term {
            write = write.with_leader(CommittedLeaderIdOf::<TypeConfig>::new(term));
        }
        write.await.map_err(|e| failure(&e.to_string(), true))?;
        on_queued();
        match result.await.map_err(|_| failure("the Raft group has stopped", true))? {
            Ok(done) => Ok((done.log_id.index + 1, done.data.bytes.to_vec())),
            Err(ClientWriteError::ForwardToLeader(e)) => {
                Err(ProposeError { leader: e.leader_id, ..failure(&e.to_string(), false) })
            }
            Err(e) => Err(failure(&e.to_string(), true)),
        }
    }

    /// Returns the leader that this node knows of. Cheaper than [`status`](GroupHandle::status).
    pub fn leader(&self) -> Option<NodeId> {
        self.shared.server.borrow_watched().current_leader
    }

    /// Returns the newest known term, and whether this node believes that it leads in it. An
    /// outvoted node never does.
    pub fn term_and_leadership(&self) -> (u64, bool) {
        let failed = self.shared.all.borrow_watched().running_state.is_err();
        let server = self.shared.server.borrow_watched();
        (server.vote.leader_id.term, !failed && !self.is_outvoted() && self.leads(&server))
    }
    fn leads(&self, server: &ServerMetrics) -> bool {
        server.state.is_leader() && server.current_leader == Some(self.shared.node)
    }

    pub fn status(&self) -> GroupStatus {
        let running = self.shared.all.borrow_watched().running_state.clone();
        let server = self.shared.server.borrow_watched();
        let data = self.shared.raft.data_metrics();
        let data = data.borrow_watched();
        GroupStatus {
            term: server.vote.leader_id.term,
            leader: server.current_leader,
            is_leader: running.is_ok() && self.leads(&server),
            committed: position(data.local_committed.as_ref().map(|l| l.index)),
            last_applied: position(data.last_applied.as_ref().map(|l| l.index)),
            last_log: position(data.last_log.as_ref().map(|l| l.index)),
            voters: server.membership_config.membership().voter_ids().collect(),
            // A group also stops when its data is removed.
            failed: running.err().filter(|e| *e != Fatal::Stopped).map(|e| e.to_string()),
        }
    }

    /// Time since a quorum of the voters has last answered the leader. `None` if this node does not
    /// know of any since it started.
    pub fn quorum_age(&self) -> Option<Duration> {
        self.shared.leader_contact.quorum.age()
    }

    /// How long until some follower has the large entry that this leader is sending. `None` unless
    /// its parts are getting through.
    pub fn time_to_deliver(&self) -> Option<Duration> {
        self.shared.leader_contact.deliveries.shortest_remaining(Instant::now())
    }

    /// Requests a snapshot if more than `limit` bytes were appended since the last one, or if the
    /// group pins old segments. Purges the entries before a finished snapshot. Returns whether a
    /// requested snapshot is pending.
    pub(crate) async fn compact_log(&self, pinning: bool, limit: u64) -> bool {
        let s = &*self.shared;
        let (is_leader, appended_bytes) = (self.term_and_leadership().1, s.store.appended());
        let log = {
            let data = s.raft.data_metrics();
            let data = data.borrow_watched();
            LogFacts {
                applied: position(data.last_applied.as_ref().map(|l| l.index)),
                snapshot: position(data.snapshot.as_ref().map(|l| l.index)),
                purged: position(data.purged.as_ref().map(|l| l.index)),
                appended_bytes,
                is_pinning: pinning,
                is_leader,
            }
        };
        let (actions, waits) = {
            let mut compaction = s.compaction.lock().unwrap_or_else(PoisonError::into_inner);
            (compaction.next(log, limit, Instant::now()), compaction.awaits_snapshot())
        };
        // An error means that the group has stopped, which `log_retention` reports.
        if actions.purge {
            let _ = s.raft.trigger().purge_log(log.snapshot - 1).await;
        }
        if actions.snapshot {
            let _ = s.raft.trigger().snapshot().await;
        }
        waits
    }

    pub(crate) fn written(&self) -> u64 {
        self.shared.store.written()
    }

    /// Whether this node may start elections. It votes either way, and keeps a leadership that it
    /// has.
    pub fn allow_elections(&self, may: bool) {
        self.shared.elections_allowed.store(may, Ordering::SeqCst);
        self.may_elect();
    }

    /// Whether this node may start elections. Passes the result to openraft, which has a timer of
    /// its own.
    fn may_elect(&self) -> bool {
        let may = self.shared.elections_allowed.load(Ordering::SeqCst)
            && !self.is_outvoted()
            && !self.shared.store.lacks_removed_entries();
        self.shared.raft.runtime_config().elect(may);
        may
    }

    /// Shared with the network code, which records every contact with the leader.
    pub(crate) fn leader_contact(&self) -> Arc<LeaderContact> {
        self.shared.leader_contact.clone()
    }

    /// Notes that this node has caught up with its leader at least once since it started.
    pub fn note_caught_up(&self) {
        self.leader_contact().caught_up.get_or_init(Instant::now);
    }

    /// Time since [`note_caught_up`](GroupHandle::note_caught_up).
    pub fn caught_up_for(&self) -> Option<Duration> {
        self.leader_contact().caught_up.get().map(Instant::elapsed)
    }

    /// Starts an election if the leader is silent and it is this node's turn. Returns the time
    /// until the next call.
    pub(crate) async fn start_election_if_due(&self) -> Duration {
        let s = &*self.shared;
        let (status, config) = (self.status(), s.raft.config());
        if !self.may_elect() || status.is_leader || status.failed.is_some() {
            s.leader_contact.record_contact(Instant::now());
        }
        let context = ElectionContext {
            node: s.node,
            voters: status.voters,
            leader: status.leader,
            group: s.group,
            election_min: Duration::from_millis(config.election_timeout_min),
            promise: Duration::from_millis(config.election_timeout_max),
        };
        let (turn, pause) = s.leader_contact.election_turn(&context, Instant::now());
        // An error means that the group has stopped, which `log_retention` reports.
        if turn && s.raft.trigger().elect(true).await.is_ok() {
            tracing::debug!(group = s.group, "leader is silent, starting an election");
        }
        pause
    }

    /// Takes this replica out of use if its data differs from a quorum's (`safety.md` 26).
    /// `is_outvoted` says in which groups that is the case. Nothing undoes a verdict.
    ///
    /// An outvoted replica has no lease, proposes nothing and starts no election. It still
    /// votes, but accepts neither entries nor snapshots. If only the meta group's replica is
    /// outvoted, this one follows its leader as usual, but does not lead either.
    pub fn follow_verdicts(&self, is_outvoted: impl Fn(GroupNo) -> bool) {
        let is_frozen = is_outvoted(self.shared.group);
        self.shared.frozen.fetch_or(is_frozen, Ordering::SeqCst);
        if (is_frozen || is_outvoted(META)) && !self.shared.outvoted.swap(true, Ordering::SeqCst) {
            self.may_elect();
        }
    }

    pub(crate) fn is_frozen(&self) -> bool {
        self.shared.frozen.load(Ordering::SeqCst)
    }

    pub(crate) fn is_outvoted(&self) -> bool {
        self.shared.outvoted.load(Ordering::SeqCst)
    }

    /// Names the nodes that should lead once this leader has lost its vote, the best one first.
    pub fn prefer_successors(&self, nodes: Vec<NodeId>) {
        *self.shared.successors.lock().unwrap_or_else(PoisonError::into_inner) = nodes;
    }

    /// Transfers the leadership to the first preferred successor that can take it, or else to the
    /// voter that has replied most recently.
    async fn transfer_leadership(&self) {
        let voters = self.voters();
        let replies = voters.iter().filter_map(|node| Some((self.time_since_reply(*node)?, *node)));
        let latest = replies.min().map(|(_, node)| node);
        let preferred =
            self.shared.successors.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for to in preferred.into_iter().filter(|node| voters.contains(node)).chain(latest) {
            let Err(error) = self.transfer_leadership_to(to).await else { return };
            tracing::debug!(group = self.shared.group, to, error, "leadership transfer failed");
        }
    }

    /// Steps down if this node is no longer a voter. It must lead until the membership change is
    /// committed, because the others may not know of it yet.
    pub(crate) async fn step_down_if_removed(&self) {
        let (removed, vote, at) = {
            let server = self.shared.server.borrow_watched();
            let (now, committed) = (&server.membership_config, &server.committed_membership_config);
            (
                self.leads(&server)
                    && now == committed
                    && !now.membership().voter_ids().any(|v| v == self.shared.node),
                server.vote,
                *now.log_id(),
            )
        };
        if !removed {
            return;
        }
        self.transfer_leadership().await;
        tokio::time::sleep(Duration::from_millis(self.shared.raft.config().heartbeat_interval))
            .await;
        // The next leader no longer sends messages to this node, so it has to leave the leader
        // state itself. An error means that the group has stopped.
        let _ = self.shared.raft.trigger().refresh_server_state(Some(vote), at).await;
    }

    /// Time since the last reply of a follower. `None` if it has not replied yet or this node does
    /// not lead.
    fn time_since_reply(&self, node: NodeId) -> Option<Duration> {
        let metrics = self.shared.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.heartbeat.as_ref()?.get(&node)?.as_ref().map(|at| at.elapsed())
    }

    /// Waits until leader, term, role or membership changes. Changes since the last call on this
    /// handle count too. Returns one last time when the group has stopped, and never after that.
    pub async fn changed(&self) {
        self.changes.changed().await
    }

    /// Waits until the entry in flight is applied, and the next one with the commands that have
    /// waited for it.
    async fn finish_proposals(&self) {
        for _ in 0..2 {
            tokio::time::sleep(DECISION_TIME).await;
            drop(self.shared.proposals.write().await);
        }
        tokio::time::sleep(DECISION_TIME).await;
    }

    /// Asks a voter to take over. Returns when the request is sent;
    /// [`changed`](GroupHandle::changed) reports the result.
    ///
    /// # Errors
    ///
    /// The voter has been silent for three heartbeats longer than the quorum. After the request a
    /// leader serves nothing more, so if the voter is down the group has no leader for an election
    /// timeout.
    pub async fn transfer_leadership_to(&self, to: NodeId) -> Result<(), String> {
        let config = self.shared.raft.config();
        // Replies are dated by their requests, so on a slow link even the newest one is old.
        let delay_max = Duration::from_millis(config.election_timeout_max);
        let delay = self.quorum_age().unwrap_or_default().min(delay_max);
        let recent = delay + Duration::from_millis(3 * config.heartbeat_interval);
        match self.time_since_reply(to) {
            Some(silent) if silent <= recent => {}
            Some(silent) => {
                return Err(format!(
                    "node {to} has not answered for {} ms: retry when it is reachable",
                    silent.as_millis()
                ));
            }
            None => return Err(format!("node {to} has not answered this leader yet: retry")),
        }
        self.shared.transfers.fetch_add(1, Ordering::SeqCst);
        // New requests wait for the next leader from now on. Those that this leader has taken
        // finish under its lease, if that does not take long.
        let _ = tokio::time::timeout(FINISH_TIMEOUT, self.finish_proposals()).await;
        // A leader that has begun to serve in the meantime must notice the transfer too.
        self.shared.transfers.fetch_add(1, Ordering::SeqCst);
        self.shared.raft.trigger().transfer_leader(to).await.map_err(|e| e.to_string())
    }
}
