//! The members of a Raft group: voters, and learners that receive the log without a vote.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{BasicNode, ChangeMembers, Precondition};
use tokio::time::Instant;

use super::GroupHandle;
use crate::ids::NodeId;
use crate::types::LogId;

/// How often to poll a learner's progress.
const REPLICATION_INTERVAL: Duration = Duration::from_millis(20);

impl GroupHandle {
    /// All members with their addresses, also those without a vote. Empty before the group has
    /// members.
    pub fn members(&self) -> BTreeMap<NodeId, String> {
        let server = self.shared.server.borrow_watched();
        let nodes = server.membership_config.membership().nodes();
        nodes.map(|(id, node)| (*id, node.addr.clone())).collect()
    }

    /// The newest known term, if this node is one of [`voters`](GroupHandle::voters) and has the
    /// entries that it had before its data was removed.
    pub(crate) fn term_as_voter(&self) -> Option<u64> {
        let server = self.shared.server.borrow_watched();
        let voters = server.membership_config.membership().get_joint_config().last()?;
        let is_voter = voters.contains(&self.shared.node);
        (is_voter && !self.shared.store.lacks_removed_entries())
            .then_some(server.vote.leader_id.term)
    }

    /// The voters, or the next ones while they change. Empty before the group has any.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        let server = self.shared.server.borrow_watched();
        let membership = server.membership_config.membership();
        membership.get_joint_config().last().cloned().unwrap_or_default()
    }

    /// The term in which this node leads the group, if `node` has left the group and this is
    /// committed.
    pub async fn term_without(&self, node: NodeId) -> Option<u64> {
        let read = self.shared.raft.with_raft_state(move |state| {
            let (now, committed) =
                (state.membership_state.effective(), state.membership_state.committed());
            let has_left = now == committed && now.membership().get_node(&node).is_none();
            (state.server_state.is_leader() && has_left).then(|| state.vote_ref().leader_id.term)
        });
        // An error means that the group has stopped.
        read.await.ok().flatten()
    }

    /// The voters, if there are any and no change of them is in progress.
    pub fn settled_voters(&self) -> Option<BTreeSet<NodeId>> {
        let settled = {
            let server = self.shared.server.borrow_watched();
            let now = &server.membership_config;
            *now == server.committed_membership_config
                && now.membership().get_joint_config().len() == 1
        };
        Some(self.voters()).filter(|voters| settled && !voters.is_empty())
    }

    /// Adds a node without a vote. Returns when it has every entry that the leader had at the time
    /// of the call. Only the leader can do this.
    pub async fn add_learner(&self, node: NodeId, address: String) -> Result<(), String> {
        let raft = &self.shared.raft;
        let learner = BTreeMap::from([(node, BasicNode::new(address))]);
        // openraft counts a node that lacks few entries as caught up, even if it never answered.
        let last = self.write_members(ChangeMembers::AddNodes(learner), true).await?.index;
        loop {
            let replicated = {
                let metrics = raft.metrics();
                let metrics = metrics.borrow_watched();
                let Some(replication) = &metrics.replication else {
                    return Err("this node no longer leads the group: retry".into());
                };
                replication.get(&node).cloned().flatten().map(|id| id.index)
            };
            if replicated.is_some_and(|index| index >= last) {
                return Ok(());
            }
            tokio::time::sleep(REPLICATION_INTERVAL).await;
        }
    }

    /// Sets the voters. All of them must be members already; former voters leave the group. Only the
    /// leader can do this.
    ///
    /// Never give a vote to a node id whose data directory was lost: it may have voted before
    /// (`safety.md` 22).
    pub async fn set_voters(&self, voters: BTreeSet<NodeId>) -> Result<(), String> {
        self.change_members(voters, false).await
    }

    /// Like [`set_voters`](GroupHandle::set_voters), but former voters stay in the group without a
    /// vote.
    pub async fn move_votes(&self, voters: BTreeSet<NodeId>) -> Result<(), String> {
        // A quorum that does not answer would block the group until it returns.
        let answering = voters.iter().filter(|n| **n == self.shared.node || self.answers(**n));
        if answering.count() <= voters.len() / 2 {
            return Err(format!("no quorum of the next voters {voters:?} answers"));
        }
        self.change_members(voters, true).await
    }

    /// Completes a change of the voters that was interrupted, for example by the loss of the leader.
    /// Until then the group needs a majority of both the former and the next voters.
    pub async fn finish_voter_change(&self) -> Result<(), String> {
        self.change_members(ChangeMembers::AddVoterIds(BTreeSet::new()), false).await
    }

    /// Removes nodes without a vote from the group.
    pub async fn remove_learners(&self, nodes: BTreeSet<NodeId>) -> Result<(), String> {
        self.change_members(ChangeMembers::RemoveNodes(nodes), true).await
    }

    /// Replaces the stored addresses of members. The connections verify which node is there.
    pub async fn set_addresses(&self, addresses: BTreeMap<NodeId, String>) -> Result<(), String> {
        let nodes = addresses.into_iter().map(|(id, address)| (id, BasicNode::new(address)));
        self.change_members(ChangeMembers::SetNodes(nodes.collect()), true).await
    }

    async fn change_members(
        &self,
        change: impl Into<ChangeMembers<NodeId, BasicNode>>,
        keep_former_voters: bool,
    ) -> Result<(), String> {
        self.write_members(change, keep_former_voters).await?;
        self.step_down_if_removed().await;
        Ok(())
    }

    /// Changes the members, after this leader has committed an entry of its own term (`safety.md`
    /// 35). openraft would refuse the change until then. All changes pass here.
    async fn write_members(
        &self,
        change: impl Into<ChangeMembers<NodeId, BasicNode>>,
        keep_former_voters: bool,
    ) -> Result<LogId, String> {
        let own_entry = self.applied_in_own_term().await.map_err(|e| e.to_string())?;
        let same_leader =
            Precondition::CommittedLeaderId { committed_leader_id: own_entry.leader_id };
        let raft = &self.shared.raft;
        let changed = raft.change_membership_if(change, keep_former_voters, [same_leader]).await;
        changed.map(|done| done.log_id).map_err(|e| e.to_string())
    }

    /// The voters that answer the leader and have nearly all its entries, so that the group can go on
    /// with them. None if the leader is not known.
    pub fn ready_voters(&self) -> Option<BTreeSet<NodeId>> {
        self.shared.leader_contact.quorum.ready_voters()
    }

    /// For each member without a vote, whether it lacks entries and receives nothing at the moment.
    /// Empty unless this node leads.
    pub fn waiting_learners(&self) -> BTreeMap<NodeId, bool> {
        let metrics = self.shared.all.borrow_watched();
        let Some(replication) = &metrics.replication else { return BTreeMap::new() };
        let is_waiting = |node: NodeId| {
            let last = replication.get(&node).cloned().flatten().map(|id| id.index);
            last < metrics.last_log_index
                && !self.shared.leader_contact.advances.is_advancing(node, Instant::now())
        };
        let learners = metrics.membership_config.membership().non_write_voter_ids();
        learners.map(|node| (node, is_waiting(node))).collect()
    }

    /// Whether a follower has answered this leader within three heartbeats.
    fn answers(&self, node: NodeId) -> bool {
        let recent = Duration::from_millis(3 * self.shared.raft.config().heartbeat_interval);
        self.time_since_reply(node).is_some_and(|silent| silent <= recent)
    }
}
