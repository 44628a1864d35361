//! Checks of one state of a group, or of one record, that need no earlier state.

use super::{
    placements::check_even,
    upcoming::{check_at_rest, has_room},
};
use crate::{CheckResult, violation};
use baton_coordinator::{
    command::*, records::ClassicRecord, records::*, shard::Shard, types::ids::*,
    types::keys::key_partition, types::state::*,
};
use std::collections::{BTreeMap, BTreeSet};

/// The last process that joins in a batch under a member id is the member afterwards.
pub(super) fn check_last_join(b: &Batch, g: &Group) -> CheckResult {
    let of = |r: &Record| match r {
        Record::Joined(j) => Some((j.member.clone(), j.incarnation)),
        Record::Replaced(x) => Some((x.new.clone(), x.incarnation)),
        _ => None,
    };
    let last: BTreeMap<MemberId, Incarnation> = b.records.iter().filter_map(of).collect();
    match last.iter().find_map(|(id, i)| {
        g.members.get(id).filter(|m| m.incarnation != *i).map(|m| (id, i, m.incarnation))
    }) {
        Some((id, i, other)) => violation(
            "incarnations",
            format!("{}: {id} joined last as {i}, but the state has {other}", b.group),
        ),
        None => Ok(()),
    }
}

/// A join releases all holds of its process, or is refused (`safety.md` 12). A member with a hold
/// would renew its lease while the hold expires.
pub(super) fn check_members_have_no_holds(id: &GroupId, g: &Group) -> CheckResult {
    let is_of_member = |hold: &Hold| {
        g.members.get(&hold.member).is_some_and(|m| m.incarnation == hold.incarnation)
    };
    match g.holds.iter().find(|(_, hold)| is_of_member(hold)) {
        Some((p, hold)) => violation(
            "incarnations",
            format!("{id}: {} has joined again, although {p} is still held for it", hold.member),
        ),
        None => Ok(()),
    }
}

/// The grants in a record: member, partition, token.
pub fn grants(r: &Record) -> Vec<(&MemberId, &Partition, FencingToken)> {
    match r {
        Record::Reconciled(r) => r.granted.iter().map(|(p, t)| (&r.member, p, *t)).collect(),
        Record::Regranted { member, tokens, .. } => {
            tokens.iter().map(|(p, t)| (member, p, *t)).collect()
        }
        Record::Replaced(r) => r.tokens.iter().map(|(p, t)| (&r.new, p, *t)).collect(),
        Record::Classic(c) => match &**c {
            ClassicRecord::Upgraded { members, .. } => members
                .iter()
                .flat_map(|m| m.assigned.iter().map(|(p, _, t)| (&m.member, p, *t)))
                .collect(),
            _ => Vec::new(),
        },
        _ => Vec::new(),
    }
}

/// A node has every history record of a group that the state refers to.
pub fn check_history_complete(
    node: u64,
    group: &GroupId,
    numbers: &std::ops::Range<u64>,
    found: usize,
) -> CheckResult {
    let expected = numbers.end - numbers.start;
    if found as u64 == expected {
        Ok(())
    } else {
        violation(
            "replicas-agree",
            format!(
                "node {node} has {found} history records of {group}, but its state refers to \
                 {expected} ({numbers:?})"
            ),
        )
    }
}

/// No process takes over the instance id of a live process that started later, even if its request
/// has `predecessor_dead` (`safety.md` 6). `earlier` says that this has happened.
pub fn check_static_replacement(
    group: &GroupId,
    member: &MemberId,
    holder: &MemberId,
    earlier: bool,
) -> CheckResult {
    if earlier {
        violation(
            "incarnations",
            format!(
                "{group}: {member} replaces the static member {holder}, which started later and is \
                 alive"
            ),
        )
    } else {
        Ok(())
    }
}

/// A current member joins again only with a request that is newer than its last join.
pub fn check_rejoin(group: &GroupId, member: &MemberId, later: bool) -> CheckResult {
    if later {
        Ok(())
    } else {
        violation(
            "incarnations",
            format!(
                "{group}: {member} joined again with a request that is older than its last join"
            ),
        )
    }
}

/// No batch broke an invariant, neither in `decide` nor in replay.
pub fn check_no_refused_batches(node: u64, shard: &Shard) -> CheckResult {
    let quarantined = shard.state().groups.values().any(|g| g.quarantined.is_some());
    if shard.stats().refused_batches > 0 || quarantined {
        violation(
            "replay",
            format!("node {node} refused or undid a batch that breaks an invariant"),
        )
    } else {
        Ok(())
    }
}

/// Assigned, pending and held partitions are disjoint, and the owner map contains exactly these.
pub(super) fn check_one_owner(id: &GroupId, g: &Group) -> CheckResult {
    let mut claims: BTreeMap<&Partition, (&MemberId, u64)> = BTreeMap::new();
    let members = g.members.iter().flat_map(|(m, x)| x.grants().map(move |(p, t, _)| (p, m, t.0)));
    for (p, m, t) in members.chain(g.holds.iter().map(|(p, h)| (p, &h.member, h.token.0))) {
        if let Some((other, _)) = claims.insert(p, (m, t)) {
            return violation("one-owner", format!("{id} {p} belongs to {other} and to {m}"));
        }
    }
    let owners: BTreeMap<&Partition, (&MemberId, u64)> =
        g.owners.iter().map(|(p, o)| (p, (&o.member, o.token.0))).collect();
    if owners != claims {
        return violation(
            "one-owner",
            format!("{id}: the owner map has {owners:?}, but the members have {claims:?}"),
        );
    }
    Ok(())
}

/// A conforming member in the state `Stable` owns all existing partitions of its target that it
/// subscribes to (KIP-848). Otherwise it would wait for partitions that it never receives. Keys
/// are placed without changing its state, so the check `prompt` covers them instead.
pub(super) fn check_stable_members(id: &GroupId, g: &Group) -> CheckResult {
    // An older target does not contain the topics that an expression matches now.
    if g.epoch != g.target_epoch {
        return Ok(());
    }
    let there = |p: &Partition| {
        g.topics.get(&p.topic).is_some_and(|t| {
            g.is_assignable(p) && g.target_topics.get(&p.topic).is_some_and(|then| then.id == t.id)
        })
    };
    for (m, x) in g.members.iter().filter(|(_, x)| {
        x.has_lease() && x.state == MemberState::Stable && x.epoch == g.target_epoch
    }) {
        if let Some(p) = g
            .target
            .get(m)
            .into_iter()
            .flatten()
            .filter(|p| !p.topic.is_keys())
            .find(|p| !x.assigned.contains_key(p) && there(p) && g.may_get(x, p))
        {
            return violation(
                "complete",
                format!(
                    "{id}: {m} is stable at epoch {} without {p}, which is in its target",
                    x.epoch
                ),
            );
        }
    }
    Ok(())
}

/// Checks a group at rest: every partition of every existing subscribed topic is owned exactly
/// once if a member has room for it, and no other partition is owned. Suspended keys are exempt.
pub fn check_complete(id: &GroupId, g: &Group, topics: &BTreeMap<TopicName, i32>) -> CheckResult {
    if g.state() != GroupState::Stable || g.epoch != g.target_epoch || !g.holds.is_empty() {
        let states: Vec<String> = g
            .members
            .iter()
            .map(|(m, x)| {
                format!("{m}: {:?} at {} with {} pending", x.state, x.epoch, x.pending.len())
            })
            .collect();
        return violation(
            "live",
            format!(
                "{id} is {:?} (epoch {}, target {}), {} holds, {states:?}",
                g.state(),
                g.epoch,
                g.target_epoch,
                g.holds.len()
            ),
        );
    }
    let keys = || g.keys.iter().flat_map(|table| table.all());
    if let Some((_, key)) = keys().find(|(_, key)| key.is_removed) {
        return violation("complete", format!("{id} keeps the removed key {}", key.name));
    }
    let is_wanted = |p: &Partition| g.members.values().any(|m| g.may_get(m, p));
    let expected: BTreeSet<Partition> = g
        .subscribed_topics()
        .iter()
        .filter_map(|t| topics.get(t).map(|n| (t, n)))
        .flat_map(|(t, n)| (0..*n).map(|p| Partition::new(t.clone(), p)))
        .chain(keys().map(|(number, _)| key_partition(*number)).filter(is_wanted))
        .filter(|p| !g.suspensions().any(|(number, _)| key_partition(number) == *p))
        .collect();
    let owned: BTreeSet<Partition> =
        g.members.values().flat_map(|m| m.assigned.keys().cloned()).collect();
    // A member that is drained takes nothing that another one subscribes to.
    let fits = |p: &Partition| g.members.values().any(|m| !m.draining && has_room(g, m, p));
    let unowned: Vec<&Partition> = expected.difference(&owned).collect();
    let is_explained = unowned.len() as u64 == g.target_inputs.unplaced;
    if !owned.is_subset(&expected) || unowned.into_iter().any(fits) || !is_explained {
        return violation("complete", format!("{id}: expected {expected:?}, owned are {owned:?}"));
    }
    if let Some((p, o)) = g.owners.iter().find(|(p, o)| !g.may_get(&g.members[&o.member], p)) {
        return violation("in-pool", format!("{id}: {} keeps {p} at rest", o.member));
    }
    check_even(id, g)?;
    check_at_rest(id, g)
}
