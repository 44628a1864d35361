//! Starts and cancels the drain of a node for an operator. `leaders.rs` transfers the leaderships.

use crate::{
    cluster::pings::ping,
    errors::MetaRequestError,
    messages::peer::{PeerRequest, PeerResponse},
    requests::{
        forward::{self, PeerCallError},
        routing::require_connected_client,
    },
    state::inner::Inner,
    voters::{Nodes, list},
};
use baton_raft::NodeId;
use futures_util::future::join_all;
use std::{collections::BTreeMap, sync::atomic::Ordering, time::Duration};

const TIMEOUT: Duration = Duration::from_secs(1);

/// What a node can do now.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum State {
    Available,
    /// It votes, but accepts no leadership.
    Draining,
    /// It does not answer, or cannot store entries.
    Down,
}

impl Inner {
    /// Asks the nodes now: their last status can be seconds old.
    pub async fn node_states(&self, nodes: &Nodes) -> BTreeMap<NodeId, State> {
        let state = async |node: NodeId| {
            let status = match node == self.config.node {
                true => Some(self.brief_status()),
                false => ping(self, node, self.own_status(), TIMEOUT).await,
            };
            match status.filter(|status| status.details.can_store()) {
                Some(status) if status.draining => State::Draining,
                Some(_) => State::Available,
                None => State::Down,
            }
        };
        let asked: Vec<_> = nodes.iter().map(|node| state(*node)).collect();
        nodes.iter().copied().zip(join_all(asked).await).collect()
    }

    /// The inner error says why the request is refused.
    pub async fn set_draining(
        &self,
        node: NodeId,
        draining: bool,
    ) -> Result<Result<(), String>, MetaRequestError> {
        if !self.nodes().contains_key(&node) {
            return Ok(Err(format!("node {node} is not in the cluster")));
        }
        if draining && let Err(refusal) = self.check_drain(node).await {
            return Ok(Err(refusal));
        }
        require_connected_client()?;
        self.send_drain(node, draining).await.map_err(|reason| MetaRequestError::Unavailable {
            reason,
            leader_http: None,
            retry_after_ms: 500,
        })
    }

    /// Refuses a drain after which a Raft group would have no node that may lead it.
    async fn check_drain(&self, node: NodeId) -> Result<(), String> {
        let others: Nodes = self.nodes().into_keys().filter(|other| *other != node).collect();
        let states = self.node_states(&others).await;
        let is_available = |voter: &NodeId| states.get(voter) == Some(&State::Available);
        let mut groups = self.raft_groups().map(|group| self.report(group).voters);
        match groups.find(|voters| voters.contains(&node) && !voters.iter().any(is_available)) {
            None => Ok(()),
            Some(voters) if voters.len() == 1 => {
                Err(format!("no other node could take over from node {node}: add a node first"))
            }
            Some(voters) => Err(format!(
                "no other node could take over from node {node}: nodes {} are draining or down. \
                 Start one, or run `baton node drain NODE --cancel`",
                list(&(&voters & &others))
            )),
        }
    }

    /// The outer error says why the node has not answered.
    pub async fn send_drain(
        &self,
        node: NodeId,
        draining: bool,
    ) -> Result<Result<(), String>, String> {
        let request = if draining { PeerRequest::Drain } else { PeerRequest::CancelDrain };
        match forward::exchange(self, node, &request, TIMEOUT).await {
            Ok(PeerResponse::Transferred(result)) => Ok(result),
            Ok(_) => Err(forward::unexpected_response(node)),
            Err(PeerCallError::NotExecuted(r) | PeerCallError::OutcomeUnknown(r)) => Err(r),
        }
    }

    pub fn cancel_own_drain(&self) -> Result<(), String> {
        if self.stopping.load(Ordering::Acquire) {
            return Err(format!("node {} is shutting down: start it again", self.config.node));
        }
        self.draining.store(false, Ordering::Release);
        self.status_wanted.notify_one();
        Ok(())
    }
}
