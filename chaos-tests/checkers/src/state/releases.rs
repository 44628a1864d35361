//! A release holds back no other partition of an HTTP member, and is never cancelled (`safety.md`
//! 52). The checks follow every record, because a group at rest shows neither fault.

use super::StateChecker;
use crate::{CheckResult, violation};
use baton_coordinator::{
    records::{Reconciled, Record},
    types::{ids::*, state::*},
};
use std::collections::BTreeMap;

/// A grant or a revocation that the member's next heartbeat has to bring.
type DueStep = (MemberId, Incarnation, Partition);

#[derive(Default)]
pub(super) struct ReleaseChecker {
    /// The log index of the entry that is being checked.
    pub index: usize,
    /// The index since which each step has been due without a break.
    due: BTreeMap<GroupId, BTreeMap<DueStep, usize>>,
}

/// The partitions that count against the member's maximum.
fn count_in_use(member: &Member) -> usize {
    member.assigned.len() + member.pending.keys().filter(|p| member.taken(p).is_none()).count()
}

fn maximum(member: &Member) -> usize {
    member.profile.max_partitions.map_or(usize::MAX, |max| max as usize)
}

/// The free partitions of the member's target if it has room, and with `obeys_taken` also its
/// partitions outside the target.
fn due_partitions<'a>(
    group: &'a Group,
    id: &'a MemberId,
    member: &'a Member,
) -> impl Iterator<Item = &'a Partition> {
    let has_room = count_in_use(member) < maximum(member);
    let free = group.target.get(id).into_iter().flatten().filter(move |p| {
        has_room
            && !group.owners.contains_key(p)
            && group.is_assignable(p)
            && group.is_as_targeted(p)
            && group.may_get(member, p)
            && !group.awaits_other_owner(member, p)
    });
    let is_unwanted = |p: &&Partition| member.statements().is_some() && !group.targets(id, p);
    free.chain(member.assigned.keys().filter(is_unwanted))
}

impl ReleaseChecker {
    /// `group` is the group before the record.
    pub(super) fn check_record(&self, id: &GroupId, record: &Record, group: &Group) -> CheckResult {
        let Record::Reconciled(step) = record else { return Ok(()) };
        let Some(member) = group.members.get(&step.member).filter(|m| m.has_lease()) else {
            return Ok(());
        };
        let is_cancelled =
            |p: &Partition| member.pending.contains_key(p) && !step.released.contains(p);
        if let Some((p, _)) = step.granted.iter().find(|(p, _)| is_cancelled(p)) {
            let text = format!("{id}: {} gets a new token for {p} before its release", step.member);
            return violation("last-commit", text);
        }
        check_room(id, step, member)
    }

    /// `group` is the group after the record.
    pub(super) fn follow_record(&mut self, id: &GroupId, record: &Record, group: Option<&Group>) {
        if matches!(record, Record::History(_) | Record::KeyHistory(_) | Record::Offset(_)) {
            return;
        }
        let before = self.due.remove(id).unwrap_or_default();
        let Some(group) = group else { return };
        let due = self.due.entry(id.clone()).or_default();
        for (member_id, member) in group.members.iter().filter(|(_, m)| m.has_lease()) {
            for p in due_partitions(group, member_id, member) {
                let step = (member_id.clone(), member.incarnation, p.clone());
                let since = before.get(&step).copied().unwrap_or(self.index);
                due.insert(step, since);
            }
        }
    }
}

/// A step grants nothing beyond the maximum. Only taken partitions do not count.
fn check_room(id: &GroupId, step: &Reconciled, member: &Member) -> CheckResult {
    let released = step.released.iter().filter(|p| member.taken(p).is_none()).count();
    let count = count_in_use(member) - released + step.granted.len();
    if !step.granted.is_empty() && count > maximum(member) {
        let (member, max) = (&step.member, maximum(member));
        return violation("maximum", format!("{id}: {member} uses {count} partitions, not {max}"));
    }
    Ok(())
}

/// No response lists more partitions than the maximum, not even to a static member that returns.
pub(super) fn check_maximums(id: &GroupId, group: &Group) -> CheckResult {
    match group.members.iter().find(|(_, member)| member.assigned.len() > maximum(member)) {
        Some((member, _)) => {
            violation("maximum", format!("{id}: {member} has too many partitions"))
        }
        None => Ok(()),
    }
}

impl StateChecker {
    /// Checks an accepted heartbeat when its response is sent. `applied` is the leader's log index
    /// when the heartbeat arrived. A step that was due then must not still be due.
    pub fn check_prompt(
        &self,
        group: &GroupId,
        (member, incarnation): (&MemberId, Incarnation),
        applied: usize,
    ) -> CheckResult {
        let mut due = self.releases.due.get(group).into_iter().flatten();
        match due.find(|((m, i, _), since)| (m, *i) == (member, incarnation) && **since <= applied)
        {
            Some(((.., p), since)) => violation(
                "prompt",
                format!(
                    "{group}: a heartbeat of {member} has neither granted nor revoked {p}, which \
                     has been due since entry {since}"
                ),
            ),
            None => Ok(()),
        }
    }
}
