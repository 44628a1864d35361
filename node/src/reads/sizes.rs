//! Estimates the sizes of reads for the read budget, at a cost that does not depend on them.

use crate::{
    locks::lock,
    messages::{
        peer::PeerRequest,
        queries::{GroupRead, LagQuery, ShardQuery},
    },
    raft_group::RaftGroup,
    read_budget::MEDIUM_READ_MAX,
    state::inner::Inner,
};
use baton_coordinator::{
    command::{Command, KeysCommand, Listing},
    decide::{OverviewTimes, group_overview},
    footprint,
    routes::Selection,
    shard::shard_of,
    types::{
        ids::GroupId,
        keys::{KeyTable, VALUE_MAX},
        state::Group,
        topics::Metadata,
    },
};
use std::sync::atomic::Ordering::Relaxed;

/// A partition, key, offset or group in a response.
pub const ITEM_BYTES: usize = 256;
/// A key with the largest value.
pub const KEY_ITEM_BYTES: usize = ITEM_BYTES + VALUE_MAX;
/// How many times larger a history record is in a response than on disk.
const HISTORY_FACTOR: usize = 4;

impl Inner {
    /// The size of a read in this node's replica. None if it has none that it can read now.
    pub fn hosted_read_size(&self, group: &GroupId, read: GroupRead) -> Option<usize> {
        let shard = shard_of(group, self.config.shards);
        // The locks of a stalled node's shards may never become free.
        if !self.hosts(RaftGroup::of(shard)) || self.is_stalled() {
            return None;
        }
        let shared = &self.shards[usize::from(shard)];
        let Some(g) = shared.shard().state().groups.get(group).cloned() else { return Some(0) };
        Some(match read {
            GroupRead::Partitions => {
                size_of_partitions(&g, &self.meta.image(), self.overview_times(shared))
            }
            GroupRead::Offsets => size_of_offsets(&g),
            GroupRead::History => HISTORY_FACTOR * lock(&shared.history).bytes_of(group) as usize,
        })
    }

    /// The number of groups in the cluster, projected from the shards that have some on this node.
    pub fn estimated_groups(&self) -> usize {
        let counts = || self.shards.iter().map(|shard| shard.groups.load(Relaxed) as usize);
        let filled = counts().filter(|count| *count > 0).count();
        counts().sum::<usize>() * self.shards.len() / filled.max(1)
    }

    /// The size of what another node asks for. 0 unless it is a read that may be large.
    pub fn forwarded_size(&self, request: &PeerRequest) -> usize {
        let of = |group, read| self.hosted_read_size(group, read).unwrap_or(0);
        match request {
            PeerRequest::Request(request) => match &request.command {
                Command::Describe | Command::DescribeStreams | Command::Load { .. } => {
                    of(&request.group, GroupRead::Partitions)
                }
                Command::Plan(changes) => {
                    let added: usize =
                        changes.partitions.values().map(|n| *n.max(&0) as usize).sum();
                    of(&request.group, GroupRead::Partitions) + added * ITEM_BYTES
                }
                Command::FetchOffsets { partition: None, .. } => {
                    of(&request.group, GroupRead::Offsets)
                }
                Command::History { .. } => of(&request.group, GroupRead::History),
                Command::Keys(KeysCommand::List { listing: Listing::Description, .. }) => {
                    of(&request.group, GroupRead::Partitions)
                }
                Command::Keys(KeysCommand::List { limit, .. }) => {
                    of(&request.group, GroupRead::Partitions).min(*limit as usize * KEY_ITEM_BYTES)
                }
                Command::Keys(KeysCommand::ListRemoved { limit, .. }) => {
                    *limit as usize * ITEM_BYTES
                }
                _ => 0,
            },
            // A long poll must not hold a part of the budget.
            PeerRequest::Routes(query) => match query.selection {
                Selection::Topic(_) if query.wait_ms == 0 && !query.only_if_small => {
                    of(&query.group, GroupRead::Partitions)
                }
                _ => 0,
            },
            PeerRequest::Lag(LagQuery::Group(group)) => of(group, GroupRead::Partitions),
            PeerRequest::Lag(LagQuery::Totals(_)) => self.estimated_groups() * ITEM_BYTES,
            PeerRequest::ReadShards(queries) => {
                queries.iter().map(|(shard, query)| self.query_size(*shard, query)).sum()
            }
            _ => 0,
        }
    }

    fn query_size(&self, shard: u16, query: &ShardQuery) -> usize {
        let Some(shared) = self.shards.get(usize::from(shard)) else { return 0 };
        let groups = shared.groups.load(Relaxed) as usize;
        match query {
            ShardQuery::Groups { group: None, .. } => groups * ITEM_BYTES,
            ShardQuery::Page(page) => groups.min(page.limit) * ITEM_BYTES,
            ShardQuery::Keys(_) => shared.bytes.load(Relaxed) as usize,
            ShardQuery::Groups { .. } | ShardQuery::Events { .. } | ShardQuery::Size(..) => 0,
        }
    }
}

fn size_of_partitions(g: &Group, image: &Metadata, times: OverviewTimes) -> usize {
    let values = g.keys.as_deref().map_or(0, KeyTable::value_bytes);
    let counted = g.size().max(g.owners.len()).max(g.keys_count()) * ITEM_BYTES + values;
    if counted > MEDIUM_READ_MAX {
        return counted;
    }
    // Only their subscriptions tell the partitions of classic members.
    let subscribed = g.is_classic().then(|| group_overview(g, image, times).partitions).flatten();
    counted + subscribed.unwrap_or(0) as usize * ITEM_BYTES + footprint::of_members(g) as usize
}

fn size_of_offsets(g: &Group) -> usize {
    let counted = g.offsets.len() * ITEM_BYTES;
    if counted > MEDIUM_READ_MAX {
        return counted;
    }
    counted + g.offsets.values().map(|o| o.metadata.as_str().len()).sum::<usize>()
}
