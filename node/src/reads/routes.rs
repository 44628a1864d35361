//! Reads of routes, which wait for a change. Every node that hosts the group serves them from its
//! own replica. It asks the leader before it says that a key does not exist, and while its replica
//! is outdated.

use super::sizes::ITEM_BYTES;
use crate::{
    errors::RequestError,
    locks::lock,
    messages::{
        peer::{PeerRequest, PeerResponse},
        queries::RoutesQuery,
    },
    raft_group::RaftGroup,
    read_budget::SMALL_READ_MAX,
    requests::forward::{self, PeerCallError},
    state::inner::Inner,
};
use baton_coordinator::{
    command::GroupError,
    routes::{Routes, Selection},
    shard::shard_of,
    types::{
        ids::{GroupId, Millis},
        state::Group,
    },
};
use std::{sync::Arc, time::Duration};

/// A caller that waits is sent to another node this soon after this one has lost its quorum.
const QUORUM_CHECK_MS: Millis = 2_000;
/// Time for another node to respond, in addition to the wait.
const FORWARD_MS: Millis = 5_000;
/// How long and how often a replica looks for a missing key while the leader changes.
const CATCH_UP_MS: Millis = 1_000;
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(20);

/// None: the query asks only for a small response, and this one would be larger.
type Found = Result<Option<Routes>, GroupError>;

fn lacks_key(query: &RoutesQuery, result: &Found) -> bool {
    matches!(query.selection, Selection::Key(_))
        && match result {
            Ok(routes) => routes.as_ref().is_some_and(|r| r.is_complete && r.routes.is_empty()),
            Err(error) => matches!(error, GroupError::UnknownGroup { .. }),
        }
}

impl Inner {
    pub async fn routes(&self, query: RoutesQuery) -> Result<Option<Routes>, RequestError> {
        let group = self.raft_group_of(&query.group);
        let result = match self.leader(group).filter(|leader| *leader != self.config.node) {
            Some(leader) if !self.hosts(group) || !self.is_current(group) => {
                self.forward_routes(leader, query).await
            }
            Some(leader) => match self.hosted_routes(&query).await {
                // The caller may have added the key just now, and this replica may lag.
                result if lacks_key(&query, &result) => self.forward_routes(leader, query).await,
                result => result,
            },
            None => self.settled_routes(&query).await,
        };
        result.map_err(|error| match error {
            GroupError::Unavailable { reason } => {
                RequestError::Unavailable { reason, leader_http: None, retry_after_ms: 200 }
            }
            other => RequestError::Group(other),
        })
    }

    async fn forward_routes(&self, node: u64, query: RoutesQuery) -> Found {
        let timeout = Duration::from_millis(query.wait_ms + FORWARD_MS);
        let reason = match forward::call(self, node, &PeerRequest::Routes(query), timeout).await {
            Ok(PeerResponse::Routes(result)) => return result.map(Some),
            Ok(PeerResponse::TooLarge) => return Ok(None),
            Ok(_) => forward::unexpected_response(node),
            Err(PeerCallError::NotExecuted(why) | PeerCallError::OutcomeUnknown(why)) => why,
        };
        Err(GroupError::Unavailable { reason })
    }

    /// The routes in this node's replica, for a caller that will ask no other node. While the leader
    /// changes, the replica may lack a key that was just added, so it gets a moment to catch up.
    pub async fn settled_routes(&self, query: &RoutesQuery) -> Found {
        let shared = &self.shards[usize::from(shard_of(&query.group, self.config.shards))];
        let end = self.now() + CATCH_UP_MS;
        loop {
            let is_leading = shared.shard().leading_term().is_some();
            let result = self.hosted_routes(query).await;
            if is_leading || !lacks_key(query, &result) || self.now() >= end {
                return result;
            }
            tokio::time::sleep(CATCH_UP_INTERVAL).await;
        }
    }

    /// The routes in this node's replica.
    async fn hosted_routes(&self, query: &RoutesQuery) -> Found {
        let RoutesQuery { group, selection, wait_ms, .. } = query;
        let max = if query.only_if_small { SMALL_READ_MAX / ITEM_BYTES } else { usize::MAX };
        let end = self.now() + wait_ms;
        let mut since = query.since;
        loop {
            let (g, mut changed) = self.watch_group(group)?;
            let g = self.served_routes.record(group, g, self.now()).await;
            let routes = match since.and_then(|since| self.served_routes.missed(group, since, &g)) {
                Some(missed) => {
                    let former = || selection.filter(missed.iter().flat_map(|f| f.iter()), &g);
                    if former().nth(max).is_some() {
                        return Ok(None);
                    }
                    Routes::since(former(), &g, selection)
                }
                None if selection.exceeds(&g, max) => return Ok(None),
                None => Routes::of(&g, selection),
            };
            let left = end.saturating_sub(self.now());
            if routes.is_complete || !routes.is_empty() || left == 0 {
                return Ok(Some(routes));
            }
            since = Some(g.revision);
            drop(g);
            let wait = Duration::from_millis(left.min(QUORUM_CHECK_MS));
            let _ = tokio::time::timeout(wait, changed.changed()).await;
        }
    }

    /// The group as applied here, and a channel that closes at its next change.
    fn watch_group(
        &self,
        group: &GroupId,
    ) -> Result<(Arc<Group>, tokio::sync::watch::Receiver<()>), GroupError> {
        let shard = shard_of(group, self.config.shards);
        let shared = &self.shards[usize::from(shard)];
        // A replica that is cut off or behind would serve outdated routes for as long as that lasts.
        if !self.hosts(RaftGroup::of(shard))
            || !self.quorum_answers(RaftGroup::of(shard))
            || !self.is_current(RaftGroup::of(shard))
            || shared.stopped().is_some()
        {
            let reason = format!("this node has no current replica of shard {shard}");
            return Err(GroupError::Unavailable { reason });
        }
        // Replay notes its changes under the same lock.
        let replica = shared.shard();
        match replica.state().groups.get(group) {
            None => Err(GroupError::UnknownGroup { group: group.clone() }),
            Some(g) if g.is_classic() => {
                let consequence = "Baton has no routes for it".into();
                Err(GroupError::ClassicGroup { group: group.clone(), consequence })
            }
            Some(g) => Ok((g.clone(), lock(&shared.changes).watch(group))),
        }
    }
}
