//! Checks of planned moves, standbys and the members' maximums, record by record.

use super::StateChecker;
use crate::{CheckResult, GroupPartition, violation};
use baton_coordinator::{
    records::Record,
    types::{ids::*, shared::Shared, state::*, upcoming::Readiness},
};
use std::collections::{BTreeMap, BTreeSet};

/// A partition has recovered once one owner has reported it for this long without giving it up.
const RECOVERY_MS: Millis = 15_000;
/// The same for an owner that has given it up before, and may do so again after a back-off.
const RELAPSE_MS: Millis = 80_000;

#[derive(Default)]
pub(super) struct UpcomingChecker {
    /// The tokens of the grants that were in use when the epoch of each group was last raised. The
    /// target of that epoch knows them, even if a job computes it.
    in_use: BTreeMap<GroupId, BTreeSet<FencingToken>>,
    /// The preparations that members have really finished.
    finished: BTreeSet<(Partition, AssignmentRevision)>,
    failures: BTreeMap<GroupPartition, Failure>,
}

/// A partition that has been given up, and has not recovered yet.
#[derive(Default)]
struct Failure {
    /// If one of them gets the partition back, it may still be failing.
    members: BTreeSet<MemberId>,
    /// The grant under which it works again, and since when.
    working: Option<(u64, Millis)>,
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
    pub fn note_failed(&mut self, group: &GroupId, member: &MemberId, p: &Partition) {
        let failure = self.upcoming.failures.entry((group.clone(), p.clone())).or_default();
        failure.members.insert(member.clone());
        failure.working = None;
    }

    /// Records that the leader has received a heartbeat from a member that works on a partition.
    pub fn note_working(&mut self, p: GroupPartition, member: &MemberId, token: u64, now: Millis) {
        let Some(failure) = self.upcoming.failures.get_mut(&p) else { return };
        failure.working.take_if(|(known, _)| *known != token);
        let (_, since) = *failure.working.get_or_insert((token, now));
        if now >= since + if failure.members.contains(member) { RELAPSE_MS } else { RECOVERY_MS } {
            self.upcoming.failures.remove(&p);
        }
    }
}

impl UpcomingChecker {
    pub(super) fn check_record(&mut self, id: &GroupId, r: &Record, g: &Group) -> CheckResult {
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
    pub(super) fn check_target(&self, id: &GroupId, before: &Group, g: &Group) -> CheckResult {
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
                let failure = self.failures.get(&(id.clone(), p.clone()));
                // A move may be cold if the owner has a maximum, or has given the partition up and
                // it has not recovered since (`safety.md` 43, 47).
                let has_to_wait = self.in_use.get(id).is_some_and(|all| all.contains(&o.token))
                    && owner.profile.max_partitions.is_none()
                    && !failure.is_some_and(|failure| failure.members.contains(&o.member))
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

/// Whether the member has room for this partition.
pub(super) fn has_room(g: &Group, m: &Member, p: &Partition) -> bool {
    g.may_get(m, p) && m.profile.max_partitions.is_none_or(|max| m.assigned.len() < max as usize)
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
