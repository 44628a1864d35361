//! Checks of planned moves, standbys and the members' maximums, record by record.

use super::StateChecker;
use crate::{CheckResult, violation};
use baton_coordinator::{
    records::{Batch, Record},
    replay::apply_record,
    types::{ids::*, shared::Shared, state::*, upcoming::Readiness},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

#[derive(Default)]
pub(super) struct UpcomingChecker {
    /// Each group after its last batch.
    groups: BTreeMap<GroupId, Option<Arc<Group>>>,
    /// The tokens of the grants that were in use when the epoch of each group was last raised. The
    /// target of that epoch knows them, even if a job computes it.
    in_use: BTreeMap<GroupId, BTreeSet<FencingToken>>,
    /// The preparations that members have really finished.
    finished: BTreeSet<(Partition, AssignmentRevision)>,
    /// What each member has failed at. If it gets that back, it may still be failing.
    failed: BTreeSet<(MemberId, Partition)>,
}

/// The owner of a partition, if it has no reason to stop.
fn worker<'a>(g: &'a Group, p: &Partition) -> Option<(&'a Owner, &'a Member)> {
    let o = g.owners.get(p)?;
    let m = g.members.get(&o.member).filter(|m| m.epoch != STATIC_LEAVE_EPOCH)?;
    let is_current = g.topics.get(&p.topic)?.id == m.assigned.get(p)?.topic_id;
    (is_current && g.targets(&o.member, p) && g.subscribes(m, &p.topic)).then_some((o, &**m))
}

impl StateChecker {
    /// Records that a member has finished a preparation.
    pub fn note_prepared(&mut self, p: &Partition, id: AssignmentRevision) {
        self.upcoming.finished.insert((p.clone(), id));
    }

    /// Records that a member gives a partition up.
    pub fn note_failed(&mut self, member: &MemberId, p: &Partition) {
        self.upcoming.failed.insert((member.clone(), p.clone()));
    }

    pub(super) fn check_upcoming(&mut self, b: &Batch) -> CheckResult {
        let mut slot = self.upcoming.groups.remove(&b.group).flatten();
        for r in &b.records {
            let before =
                slot.clone().filter(|_| r.is_target() || matches!(r, Record::Removed { .. }));
            if let Err(broken) = apply_record(&mut slot, r, &mut 0) {
                return violation("replay", format!("{}: {broken}", b.group));
            }
            let Some(g) = slot.as_deref() else { continue };
            match (r, before) {
                (Record::Removed { member, .. }, Some(before)) => {
                    self.waive_if_taken_over(b, member, &before)
                }
                (_, Some(before)) => self.upcoming.check_target(&b.group, &before, g)?,
                _ => self.upcoming.check_record(&b.group, r, g)?,
            }
        }
        self.upcoming.groups.insert(b.group.clone(), slot);
        Ok(())
    }

    /// A member that was removed early may believe in its grants until its own deadline.
    fn waive_if_taken_over(&mut self, b: &Batch, member: &MemberId, before: &Group) {
        let names_it = |r: &Record| matches!(r, Record::History(h) if h.kind.as_str() == "takeover" && h.member.as_ref() == Some(member));
        if before.config.takeover_timeout_ms > 0 && b.records.iter().any(names_it) {
            // It may still use an earlier token of a partition that was given back to it.
            let own: BTreeSet<&Partition> =
                before.members[member].grants().map(|(p, ..)| p).collect();
            let tokens = self.granted.iter().filter(|(_, g, p)| *g == b.group && own.contains(p));
            self.waived.extend(tokens.map(|(token, g, p)| (g.clone(), p.clone(), *token)));
        }
    }
}

impl UpcomingChecker {
    fn check_record(&mut self, id: &GroupId, r: &Record, g: &Group) -> CheckResult {
        match r {
            Record::Epoch { .. } => {
                let tokens = g.owners.keys().filter_map(|p| Some(worker(g, p)?.0.token));
                self.in_use.insert(id.clone(), tokens.collect());
            }
            Record::Prepared(ended) => {
                let m = &g.members[&ended.member];
                let is_real = |p: &&Partition| {
                    m.upcoming.get(p).is_some_and(|x| self.finished.contains(&((*p).clone(), x.id)))
                };
                if let Some(p) = ended.prepared.iter().find(|p| !is_real(p)) {
                    let text = format!("{id}: {} counts as prepared for {p}", ended.member);
                    return violation("warm", text + ", but has not finished this preparation");
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// `g` has just got a new target.
    fn check_target(&self, id: &GroupId, before: &Group, g: &Group) -> CheckResult {
        // The members have changed since a job began, and the next target follows.
        if g.epoch != g.target_epoch {
            return Ok(());
        }
        for (member, m) in &g.members {
            let Some(target) = g.target.get(member) else { continue };
            if m.profile.max_partitions.is_some_and(|max| target.len() > max as usize) {
                return violation("maximum", format!("{id}: the target gives {member} {target:?}"));
            }
            for p in target.iter().filter(|p| m.profile.prepares && !before.targets(member, p)) {
                let Some((o, owner)) = worker(before, p) else { continue };
                let has_to_wait = self.in_use.get(id).is_some_and(|all| all.contains(&o.token))
                    && owner.profile.max_partitions.is_none()
                    && !self.failed.contains(&(o.member.clone(), p.clone()))
                    && !m.upcoming.get(p).is_some_and(|x| x.has_ended());
                if has_to_wait {
                    let text = format!("{id}: {p} moves from {}, which works on it", o.member);
                    return violation(
                        "warm",
                        format!("{text}, to {member}, which is not prepared"),
                    );
                }
            }
        }
        Ok(())
    }
}

/// Whether the member has room for another partition of this topic.
pub(super) fn has_room(g: &Group, m: &Member, p: &Partition) -> bool {
    g.subscribes(m, &p.topic)
        && m.profile.max_partitions.is_none_or(|max| m.assigned.len() < max as usize)
}

/// In a group at rest no move is planned, and each partition has the standby that it can have.
pub(super) fn check_at_rest(id: &GroupId, g: &Group) -> CheckResult {
    if g.has_planned_moves() {
        return violation("live", format!("{id} still has planned moves"));
    }
    for (p, o) in &g.owners {
        let owner = &g.members[&o.member];
        let standbys: Vec<_> =
            g.members.values().filter_map(|m| Some((m, m.upcoming.get(p)?.state))).collect();
        let is_candidate = |(id, m): &(&MemberId, &Shared<Member>)| {
            let gave_up = m.statements().is_some_and(|s| s.given_up.contains_key(p));
            **id != o.member && m.profile.prepares && !m.draining && has_room(g, m, p) && !gave_up
        };
        let candidates: Vec<_> = g.members.iter().filter(is_candidate).map(|(_, m)| m).collect();
        let is_right = match standbys[..] {
            [] => g.config.standby_replicas == 0 || candidates.is_empty(),
            [(m, state)] => {
                let is_apart = m.rack != owner.rack || candidates.iter().all(|c| c.rack == m.rack);
                g.config.standby_replicas == 1 && state == Readiness::Prepared && is_apart
            }
            _ => false,
        };
        if !is_right {
            let found: Vec<_> = standbys.iter().map(|(m, state)| (&m.rack, state)).collect();
            return violation(
                "warm",
                format!("{id}: {p} of {} has the standbys {found:?}", o.member),
            );
        }
    }
    Ok(())
}
