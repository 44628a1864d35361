//! Checks of keys that are placed without a rebalance (`safety.md` 54).
//!
//! They run after every entry, because a review, a poll's end or a check of the budget would repair
//! most faults before the group comes to rest.

use crate::{CheckResult, violation};
use baton_coordinator::types::{
    ids::*,
    keys::key_partition,
    state::{Group, Member},
};
use std::collections::{BTreeMap, BTreeSet};

/// The sets that replay maintains, and that loading rebuilds, equal their definition.
pub(super) fn check_unsettled(id: &GroupId, g: &Group) -> CheckResult {
    let mut expected = BTreeMap::new();
    for (member, m) in &g.members {
        let target: BTreeSet<&Partition> = g.target.get(member).into_iter().flatten().collect();
        expected.insert(member, &target ^ &m.assigned.keys().collect());
    }
    expected.retain(|_, partitions| !partitions.is_empty());
    let found: BTreeMap<_, BTreeSet<_>> =
        g.unsettled.iter().map(|(member, set)| (member, set.iter().collect())).collect();
    if found == expected {
        return Ok(());
    }
    violation("replicas-agree", format!("{id}: {found:?} are unsettled, not {expected:?}"))
}

/// A current target has each key once, unless it counts the key as unplaced.
pub(super) fn check_keys_targeted(id: &GroupId, g: &Group) -> CheckResult {
    let Some(table) = g.keys.as_ref().filter(|_| g.epoch == g.target_epoch && g.pause.is_none())
    else {
        return Ok(());
    };
    let mut targeted = BTreeSet::new();
    for p in g.target.values().flatten().filter(|p| p.topic.is_keys()) {
        if !targeted.insert(p) || !g.is_assignable(p) {
            return violation("complete", format!("{id}: {p} is removed or twice in the target"));
        }
    }
    let is_served = |p: &Partition| g.members.values().any(|m| m.stays() && g.may_get(m, p));
    let keys = table.assignable_numbers().map(key_partition);
    let missing = Vec::from_iter(keys.filter(|p| !targeted.contains(p) && is_served(p)));
    if missing.len() as u64 > g.target_inputs.unplaced {
        return violation("complete", format!("{id}: no target has {missing:?}"));
    }
    Ok(())
}

/// In a group at rest, interchangeable members differ by at most 5 % or one key.
pub(super) fn check_even(id: &GroupId, g: &Group) -> CheckResult {
    if g.keys.is_none() || g.target_inputs.assignor != "uniform" || g.target_inputs.is_provisional()
    {
        return Ok(());
    }
    let is_ordinary = |m: &&Member| {
        let has_given_up = m.statements().is_some_and(|s| !s.given_up.is_empty());
        !m.draining && m.profile.max_partitions.is_none() && !has_given_up
    };
    let members = || g.members.values().map(|m| &**m).filter(is_ordinary);
    for (a, b) in members().flat_map(|a| members().map(move |b| (a, b))) {
        let are_alike =
            g.subscription_of(a) == g.subscription_of(b) && a.profile.pools == b.profile.pools;
        let (more, fewer) = (a.assigned.len(), b.assigned.len());
        if are_alike && more > fewer + (more / 20).max(1) {
            return violation("even", format!("{id}: one member has {more} keys, another {fewer}"));
        }
    }
    Ok(())
}
