//! Evens out the leaderships of the shards.

use crate::{raft_group::RaftGroup, voters::Nodes};
use baton_raft::NodeId;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
};

/// The leader and the voters of each shard.
pub type Leaders = BTreeMap<RaftGroup, (NodeId, Nodes)>;

/// The leadership that `node` should transfer, and to whom, so that the `available` nodes lead
/// equally many shards, or one more.
pub fn next_transfer(
    leaders: &Leaders,
    available: &Nodes,
    node: NodeId,
) -> Option<(RaftGroup, NodeId)> {
    let mut led: BTreeMap<NodeId, usize> = available.iter().map(|n| (*n, 0)).collect();
    leaders.values().for_each(|(leader, _)| *led.entry(*leader).or_default() += 1);
    if led.get(&node)? > &leaders.len().div_ceil(available.len().max(1)) {
        return transfer_from(leaders, &led, available, node);
    }
    // Below this share only one node acts at a time, because several would transfer too many.
    let mut order: Vec<NodeId> = led.keys().copied().collect();
    order.sort_by_key(|n| Reverse(led[n]));
    let next = |n| Some((n, transfer_from(leaders, &led, available, n)?));
    order.into_iter().find_map(next).filter(|(n, _)| *n == node).map(|(_, transfer)| transfer)
}

/// A transfer from `node` to one that leads at least two fewer shards. If that node votes in none of
/// them, the leadership goes to a node between them, which then passes on another one.
fn transfer_from(
    leaders: &Leaders,
    led: &BTreeMap<NodeId, usize>,
    available: &Nodes,
    node: NodeId,
) -> Option<(RaftGroup, NodeId)> {
    let mut first_steps: BTreeMap<NodeId, (RaftGroup, NodeId)> = BTreeMap::new();
    let mut reached = VecDeque::from([node]);
    while let Some(from) = reached.pop_front() {
        for (group, (_, voters)) in leaders.iter().filter(|(_, (leader, _))| *leader == from) {
            for to in voters & available {
                if to != node && !first_steps.contains_key(&to) {
                    let first = first_steps.get(&from).copied().unwrap_or((*group, to));
                    first_steps.insert(to, first);
                    reached.push_back(to);
                }
            }
        }
    }
    let direct = |to: &NodeId, (_, first): &(RaftGroup, NodeId)| first == to;
    let target = first_steps.iter().min_by_key(|(to, first)| (led[*to], !direct(to, first)));
    target.filter(|(to, _)| led[*to] + 2 <= led[&node]).map(|(_, first)| *first)
}
