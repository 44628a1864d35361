//! The receiver of a leader's messages. It refuses to continue if they prove that a disk was
//! rewound (`safety.md` 26).

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::{AppendEntriesRequest, SnapshotResponse};

use super::APPEND_TIMEOUT;
use crate::election::LeaderContact;
use crate::group::GroupHandle;
use crate::ids::{GroupNo, NodeId};
use crate::log_store::GroupLogStore;
use crate::message_kinds::COMPARE_LOG;
use crate::peer::{Delivery, Peers};
use crate::snapshot::Snapshot;
use crate::state_machine::Raft;
use crate::types::{LogId, TypeConfig, Vote, decode, encode};

/// A replica belongs to a working quorum for this long after the last sign of one.
const QUORUM_AGE: Duration = Duration::from_secs(3);

/// One group of this node. Cheaper than a [`GroupHandle`], each clone of which creates a watch.
pub struct Replica {
    pub group: GroupNo,
    pub raft: Raft,
    pub leader: Arc<LeaderContact>,
    pub store: GroupLogStore,
    /// The replica is outvoted, and its data must not change.
    pub is_frozen: bool,
    peers: Peers,
}

impl Replica {
    pub fn of(group: &GroupHandle, peers: &Peers) -> Replica {
        Replica {
            group: group.number(),
            raft: group.raft().clone(),
            leader: group.leader_contact(),
            store: group.store().clone(),
            is_frozen: group.is_frozen(),
            peers: peers.clone(),
        }
    }

    /// Fails if the request contradicts what this node has committed. The node then exits.
    pub async fn check_append(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<(), String> {
        let ids = request.prev_log_id.into_iter().chain(request.entries.iter().map(|e| e.log_id));
        // A deposed leader's uncommitted entries may well differ. openraft rejects them.
        if let Some(id) = self.store.first_contradiction(ids)
            && self.would_follow(request.vote).await
        {
            return Err(self.report_divergence(request.vote.leader_id.voted_for, &describe(id)));
        }
        // A term that is led twice reuses its log ids. The request may also just be late.
        if let Some(own) = self.store.committed_at_start()
            && own.leader_id.term == request.vote.leader_id.term
            && request.leader_commit < Some(own)
        {
            // Without a reply, the next request raises the question again.
            Box::pin(self.compare_with(request.vote.leader_id.voted_for))
                .await
                .unwrap_or(Ok(()))?;
        }
        self.check_committed(request.vote, request.leader_commit).await
    }

    /// Installs a snapshot, unless it contradicts what this node has committed.
    pub async fn install(
        &self,
        leader: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, String> {
        self.check_committed(leader, snapshot.meta.last_log_id).await?;
        self.raft.install_full_snapshot(leader, snapshot).await.map_err(|e| e.to_string())
    }

    /// Handles a leader's report that this node lacks an entry that it has acknowledged.
    pub fn check_acknowledged(&self, (leader, entry): (Vote, LogId)) {
        if self.store.has_lost(entry, leader) {
            self.peers.restore_guard().report_lost_entry(
                leader.leader_id.voted_for,
                self.group,
                entry.index + 1,
            );
        }
    }

    async fn check_committed(&self, leader: Vote, committed: Option<LogId>) -> Result<(), String> {
        let evidence = match self.store.first_contradiction(committed) {
            Some(id) => describe(id),
            None if self.store.knows_rival_of(leader) => {
                format!("another node has led term {}", leader.leader_id.term)
            }
            None => return Ok(()),
        };
        // The side without a quorum gives way, even if its term is higher. It could otherwise win
        // the next election, and the majority would have to exit.
        let has_quorum = self.leader.quorum.age().is_some_and(|age| age < QUORUM_AGE);
        if has_quorum && !self.would_follow(leader).await {
            return Ok(());
        }
        Err(self.report_divergence(leader.leader_id.voted_for, &evidence))
    }

    /// Fails if the leader's log excludes an entry that this node has committed. The node then exits.
    /// None: the leader has not replied.
    pub async fn compare_with(&self, leader: NodeId) -> Option<Result<(), String>> {
        let sample = encode(&self.store.sample()).ok()?;
        let reply = self.peers.call(
            leader,
            self.group,
            COMPARE_LOG,
            sample,
            Delivery::Normal,
            APPEND_TIMEOUT,
        );
        match decode::<Result<Option<LogId>, String>>(&reply.await.ok()?).ok()? {
            Ok(Some(id)) => {
                let evidence = format!("the leader lacks committed entry {}", id.index + 1);
                Some(Err(self.report_divergence(leader, &evidence)))
            }
            Ok(None) => Some(Ok(())),
            Err(_) => None,
        }
    }

    /// Asks the core, whose vote is never older than the committed position in the store.
    async fn would_follow(&self, leader: Vote) -> bool {
        self.raft.with_raft_state(move |state| leader >= *state.vote_ref()).await.unwrap_or(false)
    }

    fn report_divergence(&self, leader: NodeId, evidence: &str) -> String {
        let shard = self.group.checked_sub(1).map(|shard| format!("shard {shard}"));
        let name = shard.unwrap_or("the topics and settings".into());
        let reason = format!("the logs of {name} have diverged: {evidence}");
        self.peers.restore_guard().report_divergence(leader, &reason);
        reason
    }
}

fn describe(theirs: LogId) -> String {
    let (entry, term) = (theirs.index + 1, theirs.leader_id.term);
    format!("the leader's entry {entry} of term {term} contradicts a committed entry")
}
