//! Decides which nodes vote in which shard, and which of them lead.
//!
//! These functions are pure: every node computes the same from the same state, which is the
//! membership of the Raft groups. Each leader then changes its own shards (`membership.rs`,
//! `leaders.rs`), so an interrupted change continues with the next leader.

use crate::raft_group::RaftGroup;
use baton_raft::NodeId;
use std::{
    cmp::{
        Ordering::{Equal, Greater, Less},
        Reverse,
    },
    collections::{BTreeMap, BTreeSet, VecDeque},
};

/// The number of voters of a shard, if the cluster has as many nodes. One of them can fail.
pub const VOTERS: usize = 3;

pub type Nodes = BTreeSet<NodeId>;

/// The voters that each shard should have on these nodes, with few changes. The numbers of shards in
/// which two nodes vote differ by at most one.
pub fn place(voters: &BTreeMap<RaftGroup, Nodes>, nodes: &Nodes) -> BTreeMap<RaftGroup, Nodes> {
    let wanted = nodes.len().min(VOTERS);
    let voted = |node| voters.iter().filter(move |(_, v)| v.contains(node)).map(|(no, _)| *no);
    let mut shards: BTreeMap<NodeId, BTreeSet<RaftGroup>> =
        nodes.iter().map(|n| (*n, voted(n).collect())).collect();
    for no in voters.keys() {
        loop {
            let (with, without): (Vec<_>, Vec<_>) =
                shards.values_mut().partition(|s| s.contains(no));
            match with.len().cmp(&wanted) {
                Greater => with.into_iter().max_by_key(|s| s.len()).map(|s| s.remove(no)),
                Less => without.into_iter().min_by_key(|s| s.len()).map(|s| s.insert(*no)),
                Equal => break,
            };
        }
    }
    // Each move brings two nodes closer together, so this ends.
    while let Some((most, least)) = uneven(&shards) {
        // The first node has more shards, so the other one lacks some of them.
        let Some(no) = shards[&most].difference(&shards[&least]).next().copied() else { break };
        shards.entry(most).or_default().remove(&no);
        shards.entry(least).or_default().insert(no);
    }
    let place =
        |no: &RaftGroup| shards.iter().filter(|(_, s)| s.contains(no)).map(|(n, _)| *n).collect();
    voters.keys().map(|no| (*no, place(no))).collect()
}

/// The nodes with the most and the fewest shards, if they differ by more than one.
fn uneven(shards: &BTreeMap<NodeId, BTreeSet<RaftGroup>>) -> Option<(NodeId, NodeId)> {
    let (most, many) = shards.iter().max_by_key(|(_, s)| s.len())?;
    let (least, few) = shards.iter().min_by_key(|(_, s)| s.len())?;
    (many.len() > few.len() + 1).then_some((*most, *least))
}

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
        for (no, (_, voters)) in leaders.iter().filter(|(_, (leader, _))| *leader == from) {
            for to in voters & available {
                if to != node && !first_steps.contains_key(&to) {
                    let first = first_steps.get(&from).copied().unwrap_or((*no, to));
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

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    fn nodes(ids: impl IntoIterator<Item = NodeId>) -> Nodes {
        ids.into_iter().collect()
    }

    /// The difference between the largest and the smallest number of `chosen` entries of a node.
    fn spread(nodes: &Nodes, chosen: &[NodeId]) -> usize {
        let counts = || nodes.iter().map(|n| chosen.iter().filter(|c| *c == n).count());
        counts().max().unwrap_or(0) - counts().min().unwrap_or(0)
    }

    /// Places the shards and returns the number of votes that nodes got.
    fn settle(voters: &mut BTreeMap<RaftGroup, Nodes>, nodes: &Nodes) -> usize {
        let placed = place(voters, nodes);
        assert_eq!(place(&placed, nodes), placed, "no further change");
        for v in placed.values() {
            assert!(v.is_subset(nodes) && v.len() == nodes.len().min(VOTERS), "{v:?}");
        }
        let votes: Vec<NodeId> = placed.values().flatten().copied().collect();
        assert!(spread(nodes, &votes) <= 1, "{placed:?}");
        let added = placed.iter().map(|(no, v)| v.difference(&voters[no]).count()).sum();
        *voters = placed;
        added
    }

    /// Transfers leaderships until no node wants to. In each round, `acts` selects the nodes that
    /// decide on the same state.
    fn balance(leaders: &mut Leaders, available: &Nodes, mut acts: impl FnMut() -> bool) {
        for _ in 0..10_000 {
            let next = |n: &NodeId| next_transfer(leaders, available, *n);
            let all: Vec<(RaftGroup, NodeId)> = available.iter().filter_map(next).collect();
            if all.is_empty() {
                return;
            }
            for (no, to) in all {
                if acts() {
                    let (leader, voters) = leaders.get_mut(&no).unwrap();
                    assert!(voters.contains(&to) && *leader != to);
                    *leader = to;
                }
            }
        }
        panic!("the leaderships do not settle: {leaders:?}");
    }

    #[test]
    fn few_votes_move_when_nodes_come_and_go() {
        let mut voters: BTreeMap<RaftGroup, Nodes> =
            (1..=8).map(|no| (RaftGroup(no), nodes([1]))).collect();
        assert_eq!(settle(&mut voters, &nodes(1..=3)), 16);
        // 24 votes: 6 on each of 4 nodes, 4 or 5 on each of 5.
        assert_eq!(settle(&mut voters, &nodes(1..=4)), 6);
        assert_eq!(settle(&mut voters, &nodes(1..=5)), 4);
        assert_eq!(settle(&mut voters, &nodes([1, 3, 4, 5, 6])), 5);
        settle(&mut voters, &nodes([4, 5, 6]));
        assert!(voters.values().all(|v| *v == nodes([4, 5, 6])));
    }

    #[test]
    fn votes_and_leaderships_are_even_after_random_changes() {
        let mut random = baton_testkit::Rng(7);
        for _ in 0..60 {
            let shards = random.range(1, 30) as u16;
            let mut voters: BTreeMap<RaftGroup, Nodes> =
                (1..=shards).map(|no| (RaftGroup(no), nodes([1]))).collect();
            let mut leaders: Leaders = voters.iter().map(|(no, v)| (*no, (1, v.clone()))).collect();
            let mut all = nodes([1]);
            for id in 2..12 {
                let before: Vec<NodeId> = voters.values().flatten().copied().collect();
                if all.len() <= VOTERS || random.pct(60) {
                    all.insert(id);
                    let moved = settle(&mut voters, &all);
                    let share = before.len() / all.len();
                    assert!(all.len() <= VOTERS || moved == share, "{moved} votes moved");
                } else {
                    let gone = random.pick(&Vec::from_iter(all.clone())).copied().unwrap();
                    all.remove(&gone);
                    let lost = before.iter().filter(|n| **n == gone).count();
                    let moved = settle(&mut voters, &all);
                    assert!(moved <= lost + 5, "{moved} votes moved instead of {lost}");
                }
                for (no, (leader, v)) in &mut leaders {
                    v.clone_from(&voters[no]);
                    *leader = v.get(leader).or(v.first()).copied().unwrap();
                }
                balance(&mut leaders, &all, || random.pct(70));
                let led: Vec<NodeId> = leaders.values().map(|(leader, _)| *leader).collect();
                assert!(spread(&all, &led) <= 1, "{leaders:?}");
            }
        }
    }
}
