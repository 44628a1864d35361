//! Reads of groups and events, on this node or on one that has the data of the shard.

use crate::{
    changes::{ChangeKind, Position},
    events::Event,
    forward::{self, PeerRequest, PeerResponse},
    inner::Inner,
    state_machine::lock,
    status::GroupInfo,
};
use baton_coordinator::types::ids::GroupId;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Time for another node to answer. Then the next one is asked.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// Changes that are read from a shard at once.
const BATCH: usize = 256;

/// A question about one shard.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ShardQuery {
    /// Asks for all groups, or for one.
    Groups { group: Option<GroupId>, only_problems: bool },
    /// Asks for the events after a position, or only for the present position.
    Events { after: Option<Position>, group: Option<GroupId> },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ShardAnswer {
    Groups(Vec<GroupInfo>),
    Events(ShardEvents),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ShardEvents {
    /// Each with the position of a reader that has received it.
    pub events: Vec<(Position, Event)>,
    /// Everything up to this position is reported.
    pub end: Position,
    pub has_more: bool,
}

impl Inner {
    /// Answers queries by shard (from 0). The result lacks the shards whose nodes do not answer.
    pub async fn read_shards(
        &self,
        mut queries: BTreeMap<u16, ShardQuery>,
    ) -> BTreeMap<u16, ShardAnswer> {
        let mut answers = self.read_hosted_shards(&queries).await;
        queries.retain(|shard, _| !answers.contains_key(shard));
        if queries.is_empty() {
            return answers;
        }
        let mut nodes: Vec<_> = self.other_nodes().collect();
        nodes.sort_by_key(|node| !self.answers(*node));
        for node in nodes {
            let reported = self.reported_shards(node);
            let asked: BTreeMap<u16, ShardQuery> =
                queries.clone().into_iter().filter(|(s, _)| reported.contains(s)).collect();
            if asked.is_empty() {
                continue;
            }
            let request = PeerRequest::ReadShards(asked);
            if let Ok(PeerResponse::ShardsRead(found)) =
                forward::call(self, node, &request, READ_TIMEOUT).await
            {
                queries.retain(|shard, _| !found.contains_key(shard));
                answers.extend(found);
            }
        }
        answers
    }

    /// Answers the queries for shards whose data this node has.
    pub async fn read_hosted_shards(
        &self,
        queries: &BTreeMap<u16, ShardQuery>,
    ) -> BTreeMap<u16, ShardAnswer> {
        let mut answers = BTreeMap::new();
        for (shard, query) in queries {
            if *shard >= self.config.shards || !self.hosts(shard + 1) {
                continue;
            }
            let answer = match query {
                ShardQuery::Groups { group, only_problems } => {
                    let mut groups = self.describe_groups(*shard, group.as_ref());
                    groups.retain(|g| !only_problems || g.problem.is_some());
                    ShardAnswer::Groups(groups)
                }
                ShardQuery::Events { after, group } => {
                    ShardAnswer::Events(self.read_events(*shard, *after, group.as_ref()).await)
                }
            };
            answers.insert(*shard, answer);
        }
        answers
    }

    /// The events of a shard after a position. The states of the groups come before the records: a
    /// reader that continues after a record has then seen a state that includes it.
    async fn read_events(
        &self,
        shard: u16,
        after: Option<Position>,
        only: Option<&GroupId>,
    ) -> ShardEvents {
        let shared = &self.shards[usize::from(shard)];
        let (newest, found) = {
            let changes = lock(&shared.changes);
            let newest = changes.end();
            let Some(after) = after.filter(|after| *after < newest) else {
                let end = after.unwrap_or(newest);
                return ShardEvents { events: Vec::new(), end, has_more: false };
            };
            (newest, changes.after(after, BATCH).map(|found| (after, found)))
        };
        let missed =
            || ShardEvents { events: vec![(newest, Event::Reset)], end: newest, has_more: false };
        let Some((after, (mut changes, end))) = found else { return missed() };
        changes.retain(|change| only.is_none_or(|group| *group == change.group));
        let groups: BTreeSet<&GroupId> = changes.iter().map(|change| &change.group).collect();
        let state = |group: &GroupId| match self.describe_groups(shard, Some(group)).pop() {
            Some(info) => Event::Group(Box::new(info)),
            None => Event::GroupDeleted(group.clone()),
        };
        let mut events: Vec<_> = groups.into_iter().map(|group| (after, state(group))).collect();
        for change in changes {
            let ChangeKind::Record { number, revision } = change.kind else { continue };
            let (position, group) = (change.position, change.group);
            let read = lock(&shared.history).begin_read(&group, number, number + 1);
            let records = if read.needs_disk() {
                baton_raft::blocking(move || read.read(revision)).await.and_then(|records| records)
            } else {
                read.read(revision)
            };
            match records.map(|r| r.into_iter().find(|r| r.revision == revision)) {
                Ok(Some(record)) => events.push((position, Event::Recorded { group, record })),
                // The history of a deleted group is deleted too.
                Ok(None) if lock(&shared.changes).is_deleted_since(&group, position.0) => {}
                // The history is limited, so the oldest records may be gone.
                Ok(None) => return missed(),
                Err(error) => {
                    tracing::warn!(%group, %error, "cannot read the history of a group");
                    return missed();
                }
            }
        }
        ShardEvents { events, end, has_more: end < newest }
    }
}
