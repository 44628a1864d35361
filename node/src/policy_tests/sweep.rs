//! Leaders and replicas must come to rest, although the nodes disagree about the cluster.

use super::world::World;
use crate::{raft_group::RaftGroup, view::View};
use baton_raft::NodeId;

const SEEDS: u64 = 40;
const SECONDS: u64 = 400;
/// No node may decide anything after this second.
const SETTLED_BY: u64 = 300;
/// How long a leader serves before its shard may move for balance: a little more than a session.
const SERVED_SECONDS: u64 = 17;

/// Carries out a node's decisions about leaders, and describes them.
fn move_leaders(world: &mut World, view: &View) -> Vec<String> {
    let handovers = view.handovers(view.this).into_iter();
    let mut transfers: Vec<_> =
        handovers.map(|h| (h.group, h.successors, Some(h.reason))).collect();
    let is_due = |group: RaftGroup| world.second >= world.led_since[&group] + SERVED_SECONDS;
    if transfers.is_empty()
        && let Some((group, to)) = view.next_steady_move(view.this, is_due)
    {
        transfers.push((group, vec![to], None));
    }
    let mut decisions = Vec::new();
    for (group, successors, reason) in transfers {
        if let Some(to) = transfer(world, view.this, group, &successors) {
            decisions.push(format!("{group} goes to {to} for {reason:?}"));
        }
    }
    decisions
}

/// Raft vetoes a successor that does not answer the leader.
fn transfer(world: &mut World, from: NodeId, group: RaftGroup, to: &[NodeId]) -> Option<NodeId> {
    let to = *to.iter().find(|to| world.can_call(from, **to))?;
    world.set_leader(group, to);
    world.elect_if_needed(group);
    Some(to)
}

/// The same for the voters of the shards that the node leads.
fn move_replicas(world: &mut World, view: &View) -> Vec<String> {
    let mut decisions = Vec::new();
    for (group, voters) in view.placement(&world.cluster) {
        let shard = &world.groups[&group];
        let can_copy = voters.difference(&shard.voters).all(|to| world.can_call(view.this, *to));
        if shard.leader != Some(view.this) || shard.voters == voters || !can_copy {
            continue;
        }
        decisions.push(format!("{group} moves from {:?} to {voters:?}", shard.voters));
        world.groups.get_mut(&group).unwrap().voters = voters.clone();
        if !voters.contains(&view.this) {
            transfer(world, view.this, group, &view.successors_after_move(group, &voters));
        }
    }
    decisions
}

/// The nodes take turns, so each decides at least every three seconds.
fn check_settles(decide: fn(&mut World, &View) -> Vec<String>) {
    let mut failures = Vec::new();
    let mut decisions = 0;
    for seed in 0..SEEDS {
        let mut world = World::draw(seed);
        let mut late = Vec::new();
        for second in 1..=SECONDS {
            world.pass_second();
            for node in world.cluster.clone().into_iter().filter(|node| node % 3 == second % 3) {
                let view = world.view(node);
                for decision in decide(&mut world, &view) {
                    decisions += 1;
                    if second > SETTLED_BY {
                        late.push(format!("\n  {second} s, node {node}: {decision}"));
                    }
                }
            }
        }
        if !late.is_empty() {
            late.truncate(6);
            let size = world.cluster.len();
            failures.push(format!("seed {seed}, {size} nodes, {:?}:{}", world.cuts, late.concat()));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(decisions >= 20, "only {decisions} decisions were made");
}

#[test]
fn leaders_settle_although_views_differ() {
    check_settles(move_leaders);
}

#[test]
fn replicas_and_their_leaders_settle_although_views_differ() {
    check_settles(|world, view| {
        let moved = move_replicas(world, view);
        if moved.is_empty() { move_leaders(world, view) } else { moved }
    });
}
