mod rules;
mod sweep;

use super::*;
use crate::{
    policy::leadership::shares::{Leaders, next_transfer},
    voters::VOTERS,
};
use std::collections::BTreeSet;

fn shards_at(voters: &Placement) -> Shards {
    let facts = |voters: &Nodes| ShardFacts {
        voters: voters.clone(),
        members: voters.clone(),
        ..ShardFacts::default()
    };
    voters.iter().map(|(group, voters)| (*group, facts(voters))).collect()
}

/// The placement on steady nodes without zones.
fn place_evenly(voters: &Placement, nodes: &Nodes) -> Placement {
    place(&shards_at(voters), &nodes.iter().map(|node| (*node, Host::default())).collect())
}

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
    let placed = place_evenly(voters, nodes);
    assert_eq!(place_evenly(&placed, nodes), placed, "no further change");
    for v in placed.values() {
        assert!(v.is_subset(nodes) && v.len() == nodes.len().min(VOTERS), "{v:?}");
    }
    let votes: Vec<NodeId> = placed.values().flatten().copied().collect();
    assert!(spread(nodes, &votes) <= 1, "{placed:?}");
    let added = placed.iter().map(|(group, v)| v.difference(&voters[group]).count()).sum();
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
        for (group, to) in all {
            if acts() {
                let (leader, voters) = leaders.get_mut(&group).unwrap();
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
        (1..=8).map(|group| (RaftGroup(group), nodes([1]))).collect();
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
            (1..=shards).map(|group| (RaftGroup(group), nodes([1]))).collect();
        let mut leaders: Leaders =
            voters.iter().map(|(group, v)| (*group, (1, v.clone()))).collect();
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
            for (group, (leader, v)) in &mut leaders {
                v.clone_from(&voters[group]);
                *leader = v.get(leader).or(v.first()).copied().unwrap();
            }
            balance(&mut leaders, &all, || random.pct(70));
            let led: Vec<NodeId> = leaders.values().map(|(leader, _)| *leader).collect();
            assert!(spread(&all, &led) <= 1, "{leaders:?}");
        }
    }
}
