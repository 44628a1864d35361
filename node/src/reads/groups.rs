//! Reads of groups and events, on this node or on one that has the data of the shard.

use crate::{
    errors::RequestError,
    locks::lock,
    messages::{
        peer::{PeerRequest, PeerResponse},
        queries::{
            Event, FoundKeys, GroupInfo, GroupPage, GroupRead, KeySearch, ShardAnswer, ShardEvents,
            ShardQuery,
        },
        status::NodeDetails,
    },
    raft_group::RaftGroup,
    read_budget::{MEDIUM_READ_MAX, run_aside},
    replica::{
        changes::{Change, ChangeKind, Position},
        state_machine::SharedShard,
    },
    requests::forward,
    state::inner::Inner,
};
use baton_coordinator::{
    decide::{GroupProblem, OverviewTimes, group_overview},
    shard::shard_of,
    types::{
        ids::GroupId,
        state::{Group, GroupKind},
        streams::STREAMS_PROTOCOL_TYPE,
    },
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Time for another node to answer. Then the next one is asked.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// Changes that are read from a shard at once.
const BATCH: usize = 256;
/// A read of events stops once its records list this many moves and keys. A stream holds them until
/// its client has accepted them.
const LISTED_MAX: usize = 1_000;
/// More groups are described beside the threads that serve heartbeats.
const MANY_GROUPS: usize = 1_000;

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
            let peer = self.peer(node);
            let Some(status) = peer.current() else { continue };
            let is_hosted = |shard: u16| status.hosted_shards.contains_key(&RaftGroup::of(shard));
            let asked: BTreeMap<u16, ShardQuery> =
                queries.clone().into_iter().filter(|(s, _)| is_hosted(*s)).collect();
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
        let (mut answers, mut listed) = (BTreeMap::new(), 0);
        for (shard, query) in queries {
            if *shard >= self.config.shards || !self.hosts(RaftGroup::of(*shard)) {
                continue;
            }
            let answer = match query {
                ShardQuery::Groups { group, only_problems } => {
                    let mut groups = self.describe_groups(*shard, group.as_ref());
                    groups.retain(|g| !only_problems || g.problem.is_some());
                    ShardAnswer::Groups(groups)
                }
                ShardQuery::Events { after, group } => {
                    let events = self.read_events(*shard, *after, group.as_ref(), &mut listed);
                    ShardAnswer::Events(events.await)
                }
                ShardQuery::Page(page) => ShardAnswer::Groups(self.hosted_page(page, &[*shard])),
                ShardQuery::Size(group, read) => {
                    let Some(size) = self.hosted_read_size(group, *read) else { continue };
                    ShardAnswer::Size(size)
                }
                ShardQuery::Keys(search) => {
                    let groups = self.shards[usize::from(*shard)].shard().state().groups.clone();
                    let search = search.clone();
                    let found = baton_raft::blocking(move || search.run(&groups)).await;
                    let Ok(found) = found else { continue };
                    ShardAnswer::Keys(found)
                }
            };
            answers.insert(*shard, answer);
        }
        answers
    }

    /// The events of a shard after a position. The states of the groups come before the records: a
    /// reader that continues after a record has then seen a state that includes it. `listed` counts
    /// the moves and keys in the records of all shards.
    async fn read_events(
        &self,
        shard: u16,
        after: Option<Position>,
        only: Option<&GroupId>,
        listed: &mut usize,
    ) -> ShardEvents {
        let shared = &self.shards[usize::from(shard)];
        let (newest, found) = {
            let changes = lock(&shared.changes);
            let newest = changes.end();
            let Some(after) = after.filter(|after| *after < newest) else {
                let end = after.unwrap_or(newest);
                return ShardEvents { events: Vec::new(), end, has_more: false };
            };
            if *listed >= LISTED_MAX {
                return ShardEvents { events: Vec::new(), end: after, has_more: true };
            }
            (newest, changes.after(after, BATCH).map(|found| (after, found)))
        };
        let missed =
            || ShardEvents { events: vec![(newest, Event::Reset)], end: newest, has_more: false };
        let Some((after, (mut changes, end))) = found else { return missed() };
        changes.retain(|change| only.is_none_or(|group| *group == change.group));
        let states = self.state_events(shard, &changes);
        let mut events: Vec<_> = states.into_iter().map(|event| (after, event)).collect();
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
                Ok(Some(record)) => {
                    *listed += record.count_listed();
                    events.push((position, Event::Recorded { group, record }));
                    if *listed >= LISTED_MAX {
                        return ShardEvents { events, end: position, has_more: true };
                    }
                }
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

    /// The current state of each changed group. If a group was deleted and created again, its
    /// deletion comes first.
    fn state_events(&self, shard: u16, changes: &[Change]) -> Vec<Event> {
        let mut groups: BTreeMap<&GroupId, bool> = BTreeMap::new();
        for change in changes {
            *groups.entry(&change.group).or_default() |= change.kind == ChangeKind::Deleted;
        }
        let mut events = Vec::new();
        for (group, was_deleted) in groups {
            let state = self.describe_groups(shard, Some(group)).pop();
            if was_deleted || state.is_none() {
                events.push(Event::GroupDeleted(group.clone()));
            }
            events.extend(state.map(|info| Event::Group(Box::new(info))));
        }
        events
    }

    /// All groups, ordered by id. Fails if no node with the data of a shard answers.
    pub async fn list_groups(&self) -> Result<Vec<GroupInfo>, RequestError> {
        let query = ShardQuery::Groups { group: None, only_problems: false };
        let mut all = self.read_groups(&Vec::from_iter(0..self.config.shards), query).await?;
        all.sort_by(|a, b| a.group.cmp(&b.group));
        Ok(all)
    }

    /// As [`list_groups`](Self::list_groups), for one page. Describes no other groups of this node.
    pub async fn list_page(&self, page: GroupPage) -> Result<Vec<GroupInfo>, RequestError> {
        let (hosted, remote): (Vec<u16>, Vec<u16>) =
            (0..self.config.shards).partition(|shard| self.hosts(RaftGroup::of(*shard)));
        let mut found = self.read_groups(&remote, ShardQuery::Page(page.clone())).await?;
        found.extend(self.hosted_page(&page, &hosted));
        found.sort_by(|a, b| a.group.cmp(&b.group));
        found.truncate(page.limit);
        Ok(found)
    }

    async fn read_groups(
        &self,
        shards: &[u16],
        query: ShardQuery,
    ) -> Result<Vec<GroupInfo>, RequestError> {
        let found = self.read_shards(shards.iter().map(|s| (*s, query.clone())).collect()).await;
        if let Some(shard) = shards.iter().find(|shard| !found.contains_key(shard)) {
            return Err(self.unreadable(*shard));
        }
        Ok(found.into_values().flat_map(ShardAnswer::into_groups).collect())
    }

    /// The groups of these shards on a page, in any order.
    fn hosted_page(&self, page: &GroupPage, shards: &[u16]) -> Vec<GroupInfo> {
        let (mut selected, mut by_shard) = (BTreeMap::new(), BTreeMap::new());
        for shard in shards {
            let shared = &self.shards[usize::from(*shard)];
            by_shard.insert(*shard, (shared.applied(), Vec::new()));
            page.select(&shared.shard().state().groups, &mut selected);
        }
        for (id, g) in selected {
            by_shard.entry(shard_of(&id, self.config.shards)).or_default().1.push((id, g));
        }
        let describe = |(shard, (as_of_index, groups))| self.describe(shard, groups, as_of_index);
        by_shard.into_iter().flat_map(describe).collect()
    }

    /// The estimated size of a read, as applied on this node or on another one with the group's
    /// data. If none can tell, the read counts as a medium one.
    pub async fn read_size(&self, group: &GroupId, read: GroupRead) -> usize {
        if let Some(size) = self.hosted_read_size(group, read) {
            return size;
        }
        let shard = shard_of(group, self.config.shards);
        let query = [(shard, ShardQuery::Size(group.clone(), read))].into();
        match self.read_shards(query).await.remove(&shard) {
            Some(ShardAnswer::Size(size)) => size,
            _ => MEDIUM_READ_MAX,
        }
    }

    pub async fn search_keys(&self, search: KeySearch) -> FoundKeys {
        let queries = (0..self.config.shards).map(|s| (s, ShardQuery::Keys(search.clone())));
        let answers = self.read_shards(queries.collect()).await;
        let parts = answers.values().filter_map(|answer| match answer {
            ShardAnswer::Keys(found) => Some(found),
            ShardAnswer::Groups(_) | ShardAnswer::Events(_) | ShardAnswer::Size(_) => None,
        });
        let complete = parts.clone().filter(|found| !found.has_more).count();
        let mut found = search.select_best(parts.flat_map(|p| &p.keys).map(|(k, g)| (k, g)));
        found.has_more |= complete < usize::from(self.config.shards);
        found
    }

    /// One group, if it exists. Fails if no node with the data of its shard answers.
    pub async fn find_group(&self, id: &GroupId) -> Result<Option<GroupInfo>, RequestError> {
        let shard = shard_of(id, self.config.shards);
        let query = ShardQuery::Groups { group: Some(id.clone()), only_problems: false };
        match self.read_shards([(shard, query)].into()).await.remove(&shard) {
            Some(ShardAnswer::Groups(mut groups)) => Ok(groups.pop()),
            _ => Err(self.unreadable(shard)),
        }
    }

    fn unreadable(&self, shard: u16) -> RequestError {
        RequestError::Unavailable {
            reason: format!("no node with the data of shard {shard} answers"),
            leader_http: None,
            retry_after_ms: 500,
        }
    }

    /// Describes the groups of a shard (from 0) as applied on this node, or only one of them. Under
    /// the lock of the shard it copies only references.
    pub fn describe_groups(&self, shard: u16, only: Option<&GroupId>) -> Vec<GroupInfo> {
        let shared = &self.shards[usize::from(shard)];
        // Read before the groups, so that they include at least the entries up to this index.
        let as_of_index = shared.applied();
        let groups: Vec<(GroupId, Arc<Group>)> = {
            let shard = shared.shard();
            let all = &shard.state().groups;
            match only {
                Some(id) => all.get(id).map(|g| (id.clone(), g.clone())).into_iter().collect(),
                None => all.iter().map(|(id, g)| (id.clone(), g.clone())).collect(),
            }
        };
        if groups.len() > MANY_GROUPS {
            return run_aside(|| self.describe(shard, groups, as_of_index));
        }
        self.describe(shard, groups, as_of_index)
    }

    fn describe(
        &self,
        shard: u16,
        groups: Vec<(GroupId, Arc<Group>)>,
        as_of_index: u64,
    ) -> Vec<GroupInfo> {
        let shared = &self.shards[usize::from(shard)];
        let (mut silent, mut stalled) = (BTreeMap::new(), BTreeMap::new());
        let led = shared.shard().leading_term().is_some();
        let now = self.config.clock.now();
        // One group at a time, so that no heartbeat waits long for the lock.
        let mut sizes = Vec::new();
        for (id, _) in &groups {
            let shard = shared.shard();
            sizes.push(shard.group_bytes(id));
            silent.extend(shard.silent_groups(Some(id), now));
            stalled.extend(shard.stalled_groups(Some(id), now));
        }
        if !led {
            silent = self.reported_groups(shared.id, |details| &details.silent_groups);
            stalled = self.reported_groups(shared.id, |details| &details.stalled_groups);
        }
        let has_quorum = self.has_quorum(RaftGroup::of(shared.id));
        let (image, times) = (self.meta.image(), self.overview_times(shared));
        let describe = |((id, g), bytes): ((GroupId, Arc<Group>), u64)| {
            let mut overview = group_overview(&g, &image, times)
                .with_silence(silent.get(&id))
                .with_stalls(stalled.get(&id));
            if !has_quorum {
                let text = format!("shard {} has no quorum: the group cannot change", shared.id);
                overview.problem = Some(GroupProblem { text, for_ms: None });
            }
            GroupInfo {
                group: id,
                classic: g.is_classic(),
                protocol_type: match g.kind() {
                    GroupKind::Consumer => None,
                    GroupKind::Classic(c) => c.protocol_type.clone(),
                    GroupKind::Streams(_) => Some(STREAMS_PROTOCOL_TYPE.into()),
                },
                state: g.state(),
                members: g.members_count(),
                revision: g.revision,
                shard: shared.id,
                led,
                has_kafka_members: g.has_kafka_members(),
                has_keys: g.keys.is_some(),
                as_of_index,
                partitions: overview.partitions,
                unowned: overview.unowned,
                problem: overview.problem.map(|p| (p.text, p.for_ms)),
                lacks_quorum: !has_quorum,
                state_bytes: Some(bytes),
            }
        };
        groups.into_iter().zip(sizes).map(describe).collect()
    }

    /// The silent or stalled groups of a shard (from 0), as its leader has last reported them.
    fn reported_groups<T: Clone>(
        &self,
        shard: u16,
        field: fn(&NodeDetails) -> &BTreeMap<GroupId, T>,
    ) -> BTreeMap<GroupId, T> {
        let Some(leader) = self.report(RaftGroup::of(shard)).leader else { return BTreeMap::new() };
        let leader = self.peer(leader);
        let groups = leader.current().into_iter().flat_map(|status| field(&status.details));
        groups
            .filter(|(id, _)| shard_of(id, self.config.shards) == shard)
            .map(|(id, report)| (id.clone(), report.clone()))
            .collect()
    }

    pub fn overview_times(&self, shared: &SharedShard) -> OverviewTimes {
        let wall_ms = self.config.clock.now().wall_us / 1_000;
        OverviewTimes { wall_ms, shard_ms: shared.time_at(wall_ms) }
    }
}
