//! Corrects a target for the partitions that members have given up.

use super::{Assignment, AssignmentInput};
use crate::types::ids::*;
use std::collections::{BTreeMap, BTreeSet};

/// The number of partitions that the assignor has given each member.
type Shares = BTreeMap<MemberId, usize>;

/// Moves partitions away from members that have given them up. With `exchanges`, these members get
/// others in return. If any was moved, returns the members that are left below their shares.
pub(super) fn correct(
    input: &AssignmentInput,
    target: &mut Assignment,
    exchanges: bool,
) -> Option<Vec<MemberId>> {
    if input.given_up.is_empty() {
        return None;
    }
    let shares: Shares =
        target.iter().map(|(m, partitions)| (m.clone(), partitions.len())).collect();
    let moved = move_away(input, target);
    if moved && exchanges {
        restore_shares(input, target, &shares);
    }
    let short = shares.into_iter().filter(|(m, share)| count(target, m) < *share);
    moved.then(|| short.map(|(m, _)| m).collect())
}

/// Moves each partition to its previous owner, or else to the member with the fewest.
fn move_away(input: &AssignmentInput, target: &mut Assignment) -> bool {
    let mut moved = false;
    for (id, partitions) in &input.given_up {
        for p in partitions {
            if !has(target, id, p) {
                continue;
            }
            let others = input.subscriptions.keys().filter(|m| can_have(input, m, p));
            let next = others.min_by_key(|m| (!has(&input.previous, m, p), count(target, m)));
            let Some(next) = next else { continue };
            transfer(target, p, id, next);
            moved = true;
        }
    }
    moved
}

/// Fills the shares of members from those that have more than theirs. A member that has given up
/// twice its share, and at least four partitions, gets nothing in return: it would interrupt one
/// partition after another.
fn restore_shares(input: &AssignmentInput, target: &mut Assignment, shares: &Shares) {
    for (id, given_up) in &input.given_up {
        let share = shares.get(id).copied().unwrap_or(0);
        if given_up.len() < 2 * share.max(2) {
            fill(input, target, shares, id);
        }
    }
}

/// Gives a member partitions of the surplus, up to its share.
fn fill(input: &AssignmentInput, target: &mut Assignment, shares: &Shares, id: &MemberId) {
    let share = |m: &MemberId| shares.get(m).copied().unwrap_or(0);
    if count(target, id) >= share(id) {
        return;
    }
    let mut offers = surplus(target, shares);
    offers.retain(|(_, p)| can_take(input, id, p));
    // First what the member has already, then what changes its owner anyway.
    offers.sort_by_key(|(m, p)| (!has(&input.previous, id, p), has(&input.previous, m, p)));
    for (from, p) in &offers {
        if count(target, id) < share(id) && count(target, from) > share(from) {
            transfer(target, p, from, id);
        }
    }
}

/// All partitions of the members that have more than their shares.
fn surplus(target: &Assignment, shares: &Shares) -> Vec<(MemberId, Partition)> {
    let over = target.iter().filter(|(m, own)| own.len() > shares.get(*m).copied().unwrap_or(0));
    over.flat_map(|(m, own)| own.iter().map(move |p| (m.clone(), p.clone()))).collect()
}

/// A partition that all members have given up says nothing about any of them.
fn can_take(input: &AssignmentInput, m: &MemberId, p: &Partition) -> bool {
    let fails_everywhere = || !input.subscriptions.keys().any(|m| can_have(input, m, p));
    can_have(input, m, p) || (subscribes(input, m, p) && fails_everywhere())
}

fn can_have(input: &AssignmentInput, m: &MemberId, p: &Partition) -> bool {
    subscribes(input, m, p) && !has(&input.given_up, m, p)
}

fn subscribes(input: &AssignmentInput, m: &MemberId, p: &Partition) -> bool {
    input.subscriptions.get(m).is_some_and(|topics| topics.contains(&p.topic))
}

fn has(assignment: &Assignment, m: &MemberId, p: &Partition) -> bool {
    assignment.get(m).is_some_and(|partitions| partitions.contains(p))
}

fn count(assignment: &Assignment, m: &MemberId) -> usize {
    assignment.get(m).map_or(0, BTreeSet::len)
}

fn transfer(target: &mut Assignment, p: &Partition, from: &MemberId, to: &MemberId) {
    target.entry(from.clone()).or_default().remove(p);
    target.entry(to.clone()).or_default().insert(p.clone());
}
