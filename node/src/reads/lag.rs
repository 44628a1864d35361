//! The lag of groups whose offsets are at the upstream Kafka cluster.
//!
//! The leader of a group reads its offsets through an [`OffsetSource`] and caches them (`cache.rs`).
//! Other nodes ask the leader. So each group is read, and reported as a metric, by one node. The
//! values are for display and for the assignor `load`: they never reach a member (`safety.md` 31).

mod cache;
mod load;
mod readers;

use crate::{
    errors::RequestError,
    messages::{
        offsets::{GroupLag, GroupTotal, OffsetSource, TopicOffsets, UnknownOffset, WantedOffsets},
        peer::{PeerRequest, PeerResponse},
        queries::{LagAnswer, LagQuery},
    },
    requests::forward::{self, PeerCallError},
    state::inner::{Inner, Node},
};
use baton_coordinator::{
    command::GroupError,
    types::ids::{GroupId, TopicName},
};
use baton_raft::{BoxFuture, NodeId};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Time limit for a peer. Clients of the API wait 1.5 s before they try another node.
const PEER_TIMEOUT: Duration = Duration::from_millis(1_100);

/// The lag of many groups.
#[derive(Clone, Debug, Default)]
pub struct GroupTotals {
    /// Ordered by id.
    pub groups: Vec<GroupTotal>,
    /// Why groups are missing.
    pub problems: Vec<String>,
}

impl Node {
    /// Starts to read the offsets of the groups that this node leads. Only the first source is used.
    pub fn follow_lag(&self, source: Arc<dyn OffsetSource>) {
        if self.0.lag.source.set(source).is_ok() {
            self.0.spawn(cache::refresh_regularly(self.0.clone()));
        }
    }

    /// The offsets and the lag of a group. None: Baton stores its offsets, so it has no lag.
    pub fn group_lag(
        &self,
        group: GroupId,
    ) -> BoxFuture<'_, Result<Option<GroupLag>, RequestError>> {
        Box::pin(async move {
            if self.0.find_group(&group).await?.is_none() {
                return Err(RequestError::Group(GroupError::UnknownGroup { group }));
            }
            if !self.0.config.limits.external_offsets
                || self.read_group(&group, readers::has_upstream_offsets) == Some(false)
            {
                return Ok(None);
            }
            let answer = match self.leader(&group) {
                Some(leader) => ask(self.0.clone(), leader, LagQuery::Group(group)).await,
                None => Err("the group has no leader".into()),
            };
            Ok(match answer {
                Ok(LagAnswer::Group(lag)) => lag,
                Ok(LagAnswer::Totals(_)) => None,
                Err(problem) => Some(GroupLag { problem: Some(problem), ..GroupLag::default() }),
            })
        })
    }

    /// The cached lag of all Kafka groups. With a topic: the groups of any kind that use it.
    pub fn lag_totals(&self, topic: Option<TopicName>) -> BoxFuture<'_, GroupTotals> {
        Box::pin(async move {
            let mut all = GroupTotals::default();
            if topic.is_none() && !self.0.config.limits.external_offsets {
                return all;
            }
            let leaders: BTreeSet<_> =
                self.0.shard_groups().map(|group| self.0.leader(group)).collect();
            if leaders.contains(&None) {
                all.problems.push("a shard has no leader".into());
            }
            let ask = |leader| ask(self.0.clone(), leader, LagQuery::Totals(topic.clone()));
            let asked: Vec<_> =
                leaders.into_iter().flatten().map(|leader| tokio::spawn(ask(leader))).collect();
            for answer in asked {
                match answer.await.unwrap_or_else(|e| Err(e.to_string())) {
                    Ok(LagAnswer::Totals(groups)) => all.groups.extend(groups),
                    Ok(LagAnswer::Group(_)) => {}
                    Err(problem) => all.problems.push(problem),
                }
            }
            all.problems.sort();
            all.groups.sort_by(|a, b| a.group.cmp(&b.group));
            // While a leadership moves, two nodes may answer for a group.
            all.groups.dedup_by(|a, b| a.group == b.group);
            all
        })
    }

    /// Whether the upstream has committed offsets of a group. False if it does not respond in time.
    pub fn upstream_has_group(&self, group: GroupId) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Some(source) = self.0.lag.source.get().cloned() else { return false };
            let wanted = vec![WantedOffsets { group, topics: BTreeSet::new() }];
            let read = async move { source.read_groups(wanted, cache::REQUEST_TIMEOUT).await };
            let groups = self.0.lag.read_for_user(read).await.unwrap_or_default();
            groups.into_iter().flatten().any(|topics| !topics.is_empty())
        })
    }

    /// The end offsets of a topic of the upstream, read now. None: it is no such topic.
    pub fn end_offsets(&self, topic: TopicName) -> BoxFuture<'_, Option<TopicOffsets>> {
        Box::pin(async move {
            let source = self.0.lag.source.get()?;
            self.metadata().upstream_topics.contains(&topic).then_some(())?;
            let (source, name) = (source.clone(), topic.clone());
            let read = async move { source.read_topic(name, cache::REQUEST_TIMEOUT).await };
            let read = self.0.lag.read_for_user(read).await;
            let problem = Some(UnknownOffset::Unreachable);
            Some(read.unwrap_or(TopicOffsets { topic, problem, partitions: Vec::new() }))
        })
    }
}

/// Asks a node, which may be this one. The error is a text for users.
async fn ask(inner: Arc<Inner>, node: NodeId, query: LagQuery) -> Result<LagAnswer, String> {
    if node == inner.config.node {
        return inner.answer_lag_query(query).await;
    }
    match forward::call(&inner, node, &PeerRequest::Lag(query), PEER_TIMEOUT).await {
        Ok(PeerResponse::Lag(answer)) => answer,
        Ok(_) => Err(forward::unexpected_response(node)),
        Err(PeerCallError::NotExecuted(_) | PeerCallError::OutcomeUnknown(_)) => {
            Err(format!("node {node} does not answer"))
        }
    }
}

impl Inner {
    pub async fn answer_lag_query(self: &Arc<Self>, query: LagQuery) -> Result<LagAnswer, String> {
        // The locks of a stalled node's shards may never become free.
        if self.is_stalled() {
            return Err(format!("node {} is stalled", self.config.node));
        }
        Ok(match query {
            LagQuery::Group(group) => LagAnswer::Group(self.read_lag(&group).await?),
            LagQuery::Totals(topic) => LagAnswer::Totals(self.cached_totals(topic.as_ref())),
        })
    }
}
