//! Turns the assignment that an assignor wants into a target and planned moves (`safety.md` 43).
//!
//! A partition stays with a member that works on it until its next owner is prepared. If nobody
//! works on it, it goes to a member that is prepared, and moves on from there.

use super::{
    Assignment, AssignmentInput,
    constraints::{Constraints, staying_owner, working_owner},
    standbys,
};
use crate::{
    health::Checkup,
    types::{
        ids::*,
        state::{Group, Member},
        upcoming::Readiness,
    },
};
use std::collections::{BTreeMap, BTreeSet};

/// What the members prepare under a target.
#[derive(Clone, Debug, Default)]
pub struct Planned {
    /// Partitions that are in another member's target until this member is prepared.
    pub moves: Assignment,
    pub standbys: Assignment,
    /// Partitions that leave a working owner now, because this member's preparation has ended.
    pub ready: Assignment,
}

/// Lets the previous target look as if all planned moves were done, and as if standbys had taken
/// over from members that are gone. A sticky assignor then keeps to both.
pub(super) fn anticipate(group: &Group, input: &mut AssignmentInput) {
    let preparing = || group.members.iter().filter(|(_, m)| !m.upcoming.is_empty());
    if preparing().next().is_none() {
        return;
    }
    let mut holders: BTreeMap<Partition, MemberId> = BTreeMap::new();
    for (m, partitions) in std::mem::take(&mut input.previous) {
        holders.extend(partitions.into_iter().map(|p| (p, m.clone())));
    }
    // Standbys first, so that a planned move wins.
    for is_standby in [true, false] {
        for (id, m) in preparing() {
            let entries = if is_standby { &m.upcoming.standbys } else { &m.upcoming.moves };
            for p in
                entries.keys().filter(|p| group.preparation(m, p).is_some() && input.accepts(id, p))
            {
                if !is_standby || holders.get(p).is_none_or(|holder| !input.accepts(holder, p)) {
                    holders.insert(p.clone(), id.clone());
                }
            }
        }
    }
    for (p, m) in holders {
        input.previous.entry(m).or_default().insert(p);
    }
}

/// Changes `target` from what the assignor wants to what members get now. Returns the rest.
pub(super) fn stage(constraints: &mut Constraints, target: &mut Assignment) -> Planned {
    let Constraints { group, input, checkup, .. } = *constraints;
    let mut planned = Planned::default();
    if !group.members.values().any(|m| m.profile.prepares) {
        return planned;
    }
    if group.config.standby_replicas > 0 {
        planned.standbys = standbys::choose(constraints, target);
    }
    let prepared = prepared_members(group, input);
    // A partition counts at both members until it has moved, so no move exceeds a maximum.
    let mut counts: BTreeMap<&MemberId, usize> =
        group.members.keys().map(|m| (m, target.get(m).map_or(0, BTreeSet::len))).collect();
    let mut waiting: Vec<(Partition, &MemberId, &MemberId)> = Vec::new();
    for (next, m) in group.members.iter().filter(|(_, m)| m.profile.prepares) {
        for p in target.get(next).into_iter().flatten().filter(|p| !m.assigned.contains_key(p)) {
            let is_move = m.upcoming.moves.contains_key(p);
            // A standby that has failed gets another attempt.
            let is_ready = group
                .preparation(m, p)
                .is_some_and(|x| x.state == Readiness::Prepared || (is_move && x.has_ended()));
            let standby = prepared.get(p).copied().filter(|id| constraints.may_stand_in(id, p));
            let owner = working_owner(group, checkup, p);
            let meanwhile = owner.or(standby);
            let waits = !is_ready
                || is_postponed(group, checkup, m, p)
                || can_wait(group, checkup, p) && !constraints.try_stop(m, p);
            if !waits && owner.is_some() {
                planned.ready.entry(next.clone()).or_default().insert(p.clone());
            }
            let Some(holder) = meanwhile.filter(|_| waits) else { continue };
            waiting.push((p.clone(), holder, next));
        }
    }
    // Owners get their room before standbys do.
    waiting.sort_by_key(|(p, holder, _)| group.working_member(p) != Some(holder));
    for (p, holder, next) in waiting {
        let count = counts.entry(holder).or_default();
        if !input.has_room(holder, *count) {
            continue;
        }
        *count += 1;
        target.entry(next.clone()).or_default().remove(&p);
        target.entry(holder.clone()).or_default().insert(p.clone());
        planned.moves.entry(next.clone()).or_default().insert(p);
    }
    planned
}

/// Whether `member` has failed to prepare a move that can wait for another attempt.
pub fn is_postponed(
    group: &Group,
    checkup: &Checkup,
    member: &Member,
    partition: &Partition,
) -> bool {
    member.upcoming.moves.get(partition).is_some_and(|x| x.state == Readiness::Failed)
        && can_wait(group, checkup, partition)
}

/// Whether the partition stays with its owner for as long as the next one is not prepared.
pub fn can_wait(group: &Group, checkup: &Checkup, partition: &Partition) -> bool {
    group.config.cold_moves == 0 && staying_owner(group, checkup, partition).is_some()
}

/// For each partition a member that could start to work on it at once.
fn prepared_members<'a>(
    group: &'a Group,
    input: &AssignmentInput,
) -> BTreeMap<&'a Partition, &'a MemberId> {
    let mut prepared = BTreeMap::new();
    for (id, m) in &group.members {
        for (p, ..) in m.upcoming.iter().filter(|(p, ..)| input.accepts(id, p)) {
            let is_prepared =
                group.preparation(m, p).is_some_and(|x| x.state == Readiness::Prepared);
            // The one that is about to get it goes first.
            let is_first = !prepared.contains_key(p) || group.targets(id, p);
            if is_prepared && is_first {
                prepared.insert(p, id);
            }
        }
    }
    prepared
}
