//! What `baton node remove` warns of.

use crate::output::{bytes, count};
use baton_api_types::{ClusterView, NodeView, ShardView};
use std::{cmp::Reverse, collections::BTreeMap};

pub fn warnings(cluster: &ClusterView, node: u64) -> Vec<String> {
    tolerance_warning(cluster, node).into_iter().chain(room_warning(cluster, node)).collect()
}

/// What the cluster loses with a node, if no other one could fail afterwards.
fn tolerance_warning(cluster: &ClusterView, node: u64) -> Option<String> {
    let rest: Vec<&NodeView> =
        cluster.nodes.iter().filter(|n| n.node_id != node && n.voter).collect();
    let dead = rest.iter().filter(|n| !n.alive).count();
    // A joining node has no vote to lose, and the server refuses a removal that leaves no quorum.
    if cluster.nodes.iter().any(|n| n.node_id == node && !n.voter) || 2 * dead >= rest.len() {
        return None;
    }
    // The metadata has a copy on every node, a shard on three, in the worst case on those that are
    // dead.
    let spare = |copies: usize| (copies.saturating_sub(1) / 2).saturating_sub(dead);
    if spare(rest.len()).min(spare(rest.len().min(3))) > 0 {
        return None;
    }
    let left = count(rest.len(), "node");
    let dead = if dead > 0 { format!(", {dead} of them dead") } else { String::new() };
    Some(format!(
        "without node {node} the cluster has {left}{dead}, and cannot tolerate another failure: \
         requests would fail. `baton node replace {node} HOST:PORT` adds a new one at the same time"
    ))
}

/// Estimates where the node's replicas would go: to a zone without one, and there to the node with
/// the most room.
fn room_warning(cluster: &ClusterView, node: u64) -> Option<String> {
    let rest = || cluster.nodes.iter().filter(|n| n.node_id != node && n.voter);
    let free = |n: &NodeView| {
        Some((n.node_id, n.state_budget?.total_bytes.saturating_sub(n.state_budget?.used_bytes)))
    };
    let mut room: BTreeMap<u64, u64> = rest().filter_map(free).collect();
    let mut shards: Vec<&ShardView> =
        cluster.shards.iter().filter(|shard| shard.voters.contains(&node)).collect();
    shards.sort_by_key(|shard| Reverse(shard.state_bytes));
    for shard in shards {
        let votes = |n: &&NodeView| shard.voters.contains(&n.node_id);
        let neighbors = |n: &NodeView| {
            rest().filter(votes).filter(|voter| n.zone.is_some() && voter.zone == n.zone).count()
        };
        let targets = rest().filter(|n| !votes(n) && room.contains_key(&n.node_id));
        let best = targets.min_by_key(|n| (neighbors(n), Reverse(room[&n.node_id])));
        let (Some(target), Some(size)) = (best.map(|n| n.node_id), shard.state_bytes) else {
            continue;
        };
        let Some(left) = room[&target].checked_sub(size) else {
            return Some(format!(
                "the other nodes lack room for the shards of node {node}: shard {} takes {} of a \
                 state budget, and node {target} would have {} free. Groups could then neither \
                 start nor grow. Add a node or memory first",
                shard.shard,
                bytes(size),
                bytes(room[&target])
            ));
        };
        room.insert(target, left);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use baton_api_types::Usage;

    #[test]
    fn removal_warns_if_no_other_node_could_fail_afterwards() {
        let warning = |alive: &[bool], node| {
            let node_of = |(id, alive): (u64, &bool)| NodeView {
                node_id: id,
                alive: *alive,
                voter: true,
                ..Default::default()
            };
            let nodes = (1..).zip(alive).map(node_of).collect();
            tolerance_warning(&ClusterView { nodes, ..ClusterView::default() }, node)
        };
        let three = warning(&[true; 3], 3).expect("two nodes cannot lose one");
        assert!(
            three.contains("without node 3 the cluster has 2 nodes, and cannot tolerate"),
            "{three}"
        );
        assert_eq!(warning(&[true; 4], 3), None);
        assert!(
            warning(&[true, false, true, true], 3).is_some_and(|w| w.contains("1 of them dead"))
        );
        assert_eq!(warning(&[true, false, true, true], 2), None, "the dead one is removed");
        assert!(warning(&[true, true, false, true, true, true], 1).is_some());
    }

    #[test]
    fn removal_warns_if_the_other_nodes_lack_room() {
        // Nodes 1 to 3 have two shards of 40 bytes. All budgets are 100 bytes.
        let warning = |others: &[(u64, &str)]| {
            let all = [(80, "a"), (80, "b"), (80, "c")].into_iter().chain(others.iter().copied());
            let node = |(node_id, (used_bytes, zone)): (u64, (u64, &str))| NodeView {
                node_id,
                voter: true,
                zone: Some(zone.into()),
                state_budget: Some(Usage { used_bytes, total_bytes: 100 }),
                ..NodeView::default()
            };
            let shard =
                ShardView { voters: vec![1, 2, 3], state_bytes: Some(40), ..ShardView::default() };
            let (nodes, shards) = ((1..).zip(all).map(node).collect(), vec![shard; 2]);
            room_warning(&ClusterView { nodes, shards, ..ClusterView::default() }, 1)
        };
        assert_eq!(warning(&[]), None, "nothing moves");
        assert_eq!(warning(&[(20, "a")]), None);
        assert_eq!(warning(&[(50, "a"), (50, "d")]), None);
        assert!(warning(&[(21, "a")]).is_some_and(|text| text.contains("and node 4 would")));
        assert!(warning(&[(50, "a"), (0, "b")]).is_some(), "the spread comes first");
    }
}
