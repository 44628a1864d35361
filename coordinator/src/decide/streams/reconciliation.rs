//! Steps of a Streams member towards its target.
//!
//! Active tasks follow the rules of the consumer protocol: a member gives up what is not in its
//! target, confirms it with lists of the tasks that it still runs, and only then gets others.
//! Standby tasks follow another rule: no process has a task twice. So a standby task may be
//! assigned before the active one has moved.
//!
//! A task can change its role at one member without a pause. A standby stays one until it becomes
//! active, and an active task that is revoked becomes a standby at once.

use crate::{
    command::StreamsHeartbeat,
    draft::Draft,
    reconcile::{record_step, reports, unchanged_step},
    records::Reconciled,
    types::{ids::*, state::*, streams::*},
};
use std::collections::BTreeSet;

type TaskSet = BTreeSet<Partition>;

/// Records the next step of a member, if there is one.
pub fn reconcile(draft: &mut Draft, id: &MemberId, heartbeat: &StreamsHeartbeat) {
    if let Some(active) = &heartbeat.active {
        reports::mark_seen(draft, id, |_, task, _| heartbeat.epoch == 0 || active.contains(task));
    }
    let Some(group) = draft.group() else { return };
    let Some(member) = group.members.get(id) else { return };
    let Some(s) = member.as_streams() else { return };
    let is_surplus = |task| group.target.get(id).is_none_or(|target| !target.contains(task));
    let awaited =
        member.unseen_grants().filter(|(t, _)| is_surplus(t)).map(|(_, x)| x.granted_at).max();
    let step = match member.state {
        MemberState::Stable if member.epoch == group.target_epoch => return,
        MemberState::UnrevokedPartitions
            if still_runs(heartbeat, member.pending.keys(), s.revoked_standby.iter()) =>
        {
            return;
        }
        _ if awaited.is_some() => confirmation(draft, id, member, s),
        // The member gets a new epoch with each confirmation, so that an earlier list of its tasks
        // cannot confirm the next revocation.
        MemberState::UnrevokedPartitions => {
            next_step(draft, group, id, member, s, heartbeat, member.epoch + 1)
        }
        MemberState::Stable | MemberState::UnreleasedPartitions => {
            next_step(draft, group, id, member, s, heartbeat, member.epoch)
        }
    };
    let is_same_standby =
        |x: &StandbyStep| x.assigned == s.standby && x.revoked == s.revoked_standby;
    let is_same = step.released.is_empty()
        && step.revoked.is_empty()
        && step.granted.is_empty()
        && step.standby.as_deref().is_none_or(is_same_standby)
        && (step.epoch, step.previous_epoch, step.state)
            == (member.epoch, member.previous_epoch, member.state);
    if !is_same {
        record_step(draft, id, step);
        draft.unfinished = false; // the step is complete, however large it is
    }
    if let Some(granted_at) = awaited {
        reports::limit_wait(draft, id, granted_at);
    }
}

/// The step of a member that has yet to report a task that it must give up (`safety.md` 46). It only
/// frees what the member has confirmed.
fn confirmation(
    draft: &Draft,
    id: &MemberId,
    member: &Member,
    streams: &StreamsMember,
) -> Reconciled {
    if member.state != MemberState::UnrevokedPartitions {
        return unchanged_step(id, member);
    }
    let standby = StandbyStep { assigned: streams.standby.clone(), revoked: TaskSet::new() };
    Reconciled {
        state: MemberState::UnreleasedPartitions,
        revision: AssignmentRevision(draft.next_token(0)),
        released: member.pending.keys().cloned().collect(),
        standby: Some(Box::new(standby)),
        ..unchanged_step(id, member)
    }
}

/// Whether the group has the task now. It may be in a target from before a topic was deleted.
pub fn has_task(group: &Group, task: &Partition) -> bool {
    group.topics.get(&task.topic).is_some_and(|x| (0..x.partitions).contains(&task.partition))
}

/// Whether the member may still run one of these tasks in this role. It does if it sends no lists.
fn still_runs<'a>(
    heartbeat: &StreamsHeartbeat,
    mut active: impl Iterator<Item = &'a Partition>,
    mut standby: impl Iterator<Item = &'a Partition>,
) -> bool {
    match (&heartbeat.active, &heartbeat.standby) {
        (Some(a), Some(s)) => active.any(|t| a.contains(t)) || standby.any(|t| s.contains(t)),
        _ => true,
    }
}

/// The active and the standby tasks of the target. It may be from before a topic was deleted: then the
/// member keeps what it has until the next one.
fn possible_target(group: &Group, id: &MemberId, member: &Member) -> (TaskSet, TaskSet) {
    let can_run = |t: &&Partition| member.assigned.contains_key(t) || has_task(group, t);
    let can_follow = |t: &&Partition| member.has_task(t) || has_task(group, t);
    let target = group.target.get(id).into_iter().flatten();
    let standby_target = group.target_inputs.standbys.get(id).into_iter().flatten();
    (
        target.filter(can_run).cloned().collect(),
        standby_target.filter(can_follow).cloned().collect(),
    )
}

fn next_step(
    draft: &Draft,
    group: &Group,
    id: &MemberId,
    member: &Member,
    streams: &StreamsMember,
    heartbeat: &StreamsHeartbeat,
    epoch: Epoch,
) -> Reconciled {
    let (target, standby_target) = &possible_target(group, id, member);
    let process = streams.metadata.process.as_str();
    let others =
        || group.members.iter().filter(|(other, x)| *other != id && x.process() == Some(process));
    let owner_process = |t: &Partition| group.members.get(&group.owners.get(t)?.member)?.process();
    let others_standby: BTreeSet<&Partition> = others().flat_map(|(_, x)| x.standbys()).collect();

    // I1 one-owner: a task with an entry in the owner map is not free.
    let (blocked, granted): (Vec<_>, Vec<_>) =
        target.iter().filter(|t| !member.assigned.contains_key(t)).partition(|t| {
            group.owners.contains_key(t)
                || others_standby.contains(t)
                || streams.revoked_standby.contains(t)
        });
    let revoked: Vec<Partition> =
        member.assigned.keys().filter(|t| !target.contains(t)).cloned().collect();

    // A process has a task in one role, but the member's own active task can become a standby.
    let (blocked_standby, new_standby): (Vec<_>, Vec<_>) =
        standby_target.iter().filter(|t| !streams.standby.contains(t)).partition(|t| {
            let runs_elsewhere =
                owner_process(t) == Some(process) && !member.assigned.contains_key(t);
            runs_elsewhere || others_standby.contains(t) || streams.revoked_standby.contains(t)
        });
    let mut standby: TaskSet = streams.standby.intersection(standby_target).cloned().collect();
    let (demoted, new_standby): (Vec<_>, Vec<_>) =
        new_standby.into_iter().partition(|t| member.assigned.contains_key(t));
    standby.extend(demoted.into_iter().cloned());
    let is_unwanted = |t: &&Partition| !standby_target.contains(*t) && !target.contains(*t);
    let revoked_standby: TaskSet = streams.standby.iter().filter(is_unwanted).cloned().collect();

    let must_revoke = !(revoked.is_empty() && revoked_standby.is_empty())
        && still_runs(heartbeat, revoked.iter(), revoked_standby.iter());
    // A standby that becomes active stays one until then.
    let stays = |t: &&Partition| target.contains(*t) && (must_revoke || !granted.contains(t));
    standby.extend(streams.standby.iter().filter(stays).cloned());
    let revision = AssignmentRevision(draft.next_token(0));
    let confirmed = member.pending.keys().cloned();
    let step = Reconciled { previous_epoch: member.epoch, revision, ..unchanged_step(id, member) };
    if must_revoke {
        return Reconciled {
            epoch,
            state: MemberState::UnrevokedPartitions,
            released: confirmed.collect(),
            revoked,
            standby: Some(Box::new(StandbyStep { assigned: standby, revoked: revoked_standby })),
            ..step
        };
    }
    standby.extend(new_standby.into_iter().cloned());
    let token = |i: usize| FencingToken(draft.next_token(1 + i as u64));
    let waits = !blocked.is_empty() || !blocked_standby.is_empty();
    Reconciled {
        epoch: group.target_epoch,
        state: if waits { MemberState::UnreleasedPartitions } else { MemberState::Stable },
        released: confirmed.chain(revoked).collect(),
        granted: granted.iter().enumerate().map(|(i, t)| ((*t).clone(), token(i))).collect(),
        standby: Some(Box::new(StandbyStep { assigned: standby, revoked: TaskSet::new() })),
        ..step
    }
}
