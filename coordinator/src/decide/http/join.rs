//! Joins: which process a heartbeat with epoch 0 comes from, and what it may keep.

use super::metadata::{stated_metadata, update_metadata};
use crate::{
    command::*,
    decide::{
        crashes::{Crash, record_crash},
        errors::*,
        joins::replace_static_member,
        metadata::{Bump, metadata_is_current, refresh_metadata, revoke, start_rebalance},
        removal::{Removal, partitions_of, release_holds, remove_member},
        subscription::update_member_metadata,
        tombstones::{begin_claimants, may_have_claimed, record_claim},
        topics::missing_topics_note,
    },
    draft::{Draft, Effect},
    health::HealthChange,
    records::*,
    types::{history_kind::HistoryKind, ids::*, state::*},
};

const REBALANCE_TIMEOUT_DEFAULT_MS: u64 = 60_000;

/// What a heartbeat changes before reconciliation.
#[derive(Default)]
pub struct JoinOutcome {
    /// Partitions whose revocation the member confirms.
    pub released: Vec<Partition>,
    /// The member subscribes by a regular expression that no other member uses.
    pub unresolved: bool,
}

/// A heartbeat with epoch 0: a first join, its retry, a rejoin after a lapse, or another process
/// under the same member id (`safety.md` 6–8).
pub fn join(
    draft: &mut Draft,
    group: &GroupId,
    heartbeat: &Heartbeat,
) -> Result<JoinOutcome, GroupError> {
    if draft.group().is_none() {
        draft.create_group(group);
    }
    begin_claimants(draft);
    let g = require_group(draft, group)?;
    if !may_have_claimed(g, heartbeat) {
        return admit(draft, group, heartbeat);
    }
    if g.is_claimant(&heartbeat.member, heartbeat.incarnation) {
        return admit(draft, group, &Heartbeat { predecessor_dead: false, ..heartbeat.clone() });
    }
    admit(draft, group, heartbeat).inspect(|_| record_claim(draft, heartbeat))
}

fn admit(
    draft: &mut Draft,
    group: &GroupId,
    heartbeat: &Heartbeat,
) -> Result<JoinOutcome, GroupError> {
    if require_group(draft, group)?.is_fenced(&heartbeat.member, heartbeat.incarnation) {
        return Err(GroupError::FencedIncarnation);
    }
    acknowledge_removal(draft, group, heartbeat)?;
    let g = require_group(draft, group)?;
    if let Some((instance, holder)) = heartbeat
        .instance_id
        .as_ref()
        .and_then(|i| g.instances.get(i).map(|m| (i.clone(), m.clone())))
    {
        let taken = holder != heartbeat.member && g.members.contains_key(&heartbeat.member);
        let left = &g.members[&holder];
        if left.epoch == STATIC_LEAVE_EPOCH && !left.is_kafka() && !taken {
            return rejoin_static_member(draft, group, heartbeat, &holder);
        }
        if holder != heartbeat.member {
            let crash = Crash::of(draft, &holder);
            replace_stopped_instance(draft, group, heartbeat, instance, holder)?;
            return join_new_member(draft, group, heartbeat)
                .inspect(|_| record_crash(draft, crash));
        }
    }
    match require_group(draft, group)?.members.get(&heartbeat.member) {
        Some(_) => rejoin(draft, group, heartbeat),
        None => join_new_member(draft, group, heartbeat),
    }
}

/// Releases the holds of a removed process, which confirms with its join that it has stopped. A
/// late copy of an earlier join confirms nothing, because it was sent before the grants. So no
/// process is both a member and the owner of a hold (`safety.md` 12).
fn acknowledge_removal(
    draft: &mut Draft,
    group: &GroupId,
    heartbeat: &Heartbeat,
) -> Result<(), GroupError> {
    let mut stopped = Vec::new();
    for (partition, hold) in
        require_group(draft, group)?.holds_of(&heartbeat.member, heartbeat.incarnation)
    {
        if hold.granted_at > heartbeat.assignment_revision {
            return Err(fenced_removed(draft, heartbeat));
        }
        stopped.push((partition.clone(), hold.token));
    }
    if !stopped.is_empty() {
        release_holds(draft, stopped, "the removed member has stopped and joins again");
    }
    Ok(())
}

/// Removes the member that holds the instance id: the operator states that its process is dead, or
/// it is a Kafka member that left temporarily. Its partitions are not in use, so they are free.
///
/// The removal starts no rebalance of its own. Otherwise the next target would leave out the member
/// that is joining, and the group could even be converted to a classic one.
fn replace_stopped_instance(
    draft: &mut Draft,
    group: &GroupId,
    heartbeat: &Heartbeat,
    instance: InstanceId,
    holder: MemberId,
) -> Result<(), GroupError> {
    let g = require_group(draft, group)?;
    let member = &g.members[&holder];
    // `predecessor_dead` covers only processes older than the sender. A departed incarnation was
    // replaced by the holder: this is a late copy of its join (`safety.md` 6).
    let departed =
        g.departed.iter().any(|(id, i)| *id == heartbeat.member && *i == heartbeat.incarnation);
    let has_left = member.epoch == STATIC_LEAVE_EPOCH;
    let has_stopped =
        has_left || (heartbeat.declares_dead(member.incarnation) && !member.is_kafka());
    if !has_stopped || g.members.contains_key(&heartbeat.member) || departed {
        return Err(GroupError::UnreleasedInstanceId { instance, holder });
    }
    let removal = Removal { fence: true, ..Removal::stopped(member) };
    remove_member(draft, &holder, removal);
    let why = if has_left { "has left" } else { "is dead according to its operator" };
    let cause = format!("{} replaces {holder}, which {why}", heartbeat.member);
    draft.add_history(HistoryKind::Replaced, cause, Some(&heartbeat.member));
    Ok(())
}

/// A join under a member id that the group does not have.
fn join_new_member(
    draft: &mut Draft,
    group: &GroupId,
    heartbeat: &Heartbeat,
) -> Result<JoinOutcome, GroupError> {
    let g = require_group(draft, group)?;
    // Only a new member counts towards the limit, not a returning or replacing process.
    let members_max = draft.context.limits.members_max;
    if g.members.len() >= members_max {
        return Err(GroupError::LimitReached {
            limit: "members of the group".into(),
            max: members_max as u64,
        });
    }
    // `predecessor_dead` confirms that every earlier process has stopped.
    let freed: Vec<(Partition, FencingToken)> = g
        .holds
        .iter()
        .filter(|(_, hold)| {
            hold.member == heartbeat.member && heartbeat.declares_dead(hold.incarnation)
        })
        .map(|(p, hold)| (p.clone(), hold.token))
        .collect();
    if !freed.is_empty() {
        release_holds(draft, freed, "the removed member is dead according to its operator");
    }
    record_join(draft, group, heartbeat, None, Vec::new())
}

/// The sender was removed, and its partitions are held.
pub fn fenced_removed(draft: &Draft, heartbeat: &Heartbeat) -> GroupError {
    let remaining_ms =
        draft.context.timing.hold_remaining(&heartbeat.member, heartbeat.incarnation);
    GroupError::FencedRemoved { remaining_ms }
}

/// A join under the id of a current member: from the same process, or from another one.
fn rejoin(
    draft: &mut Draft,
    group: &GroupId,
    heartbeat: &Heartbeat,
) -> Result<JoinOutcome, GroupError> {
    let Some(member) = require_group(draft, group)?.members.get(&heartbeat.member) else {
        return Err(unknown_member(&heartbeat.member));
    };
    if member.incarnation != heartbeat.incarnation || member.is_kafka() {
        // A static member that left has stopped. A Kafka member never gives up its id.
        if member.is_kafka()
            || (!heartbeat.declares_dead(member.incarnation) && member.epoch != STATIC_LEAVE_EPOCH)
        {
            return Err(GroupError::MemberIdInUse {
                remaining_ms: draft.context.timing.session_remaining(&heartbeat.member),
            });
        }
        let (old, freed) = (member.incarnation, partitions_of(member));
        let crash = Crash::of(draft, &heartbeat.member);
        return record_join(draft, group, heartbeat, Some(old), freed)
            .inspect(|_| record_crash(draft, crash));
    }
    if heartbeat.assignment_revision > member.assignment_revision {
        return Err(revision_ahead(member.assignment_revision));
    }
    // A late copy or a retry of the join that is in force. The response has the full state, and
    // nothing is released.
    if heartbeat.assignment_revision < member.joined_at {
        return Ok(JoinOutcome::default());
    }
    let freed = member
        .grants()
        .filter(|(.., granted_at)| *granted_at <= heartbeat.assignment_revision)
        .map(|(p, ..)| p.clone())
        .collect();
    record_join(draft, group, heartbeat, None, freed)
}

/// A new process takes the place of a static member that left temporarily.
fn rejoin_static_member(
    draft: &mut Draft,
    group: &GroupId,
    heartbeat: &Heartbeat,
    holder: &MemberId,
) -> Result<JoinOutcome, GroupError> {
    replace_static_member(draft, group, holder, &heartbeat.member, heartbeat.incarnation);
    let unresolved = update_metadata(draft, group, heartbeat)?;
    revoke_unfit_partitions(draft, &heartbeat.member);
    if heartbeat.profile.prepares {
        let cause = format!("{} has returned and has prepared nothing yet", heartbeat.member);
        start_rebalance(draft, group, HistoryKind::Returned, cause, Some(&heartbeat.member));
    }
    Ok(JoinOutcome { released: Vec::new(), unresolved })
}

/// A returning process never hears of the keys of its place that are outside its pools (`safety.md`
/// 51), or of the partitions beyond its maximum.
fn revoke_unfit_partitions(draft: &mut Draft, id: &MemberId) {
    let (Some(group), Some(member)) = (draft.group(), draft.member(id)) else { return };
    let (mut unfit, own): (Vec<Partition>, Vec<Partition>) =
        member.assigned.keys().cloned().partition(|p| group.is_foreign(&member.profile, p));
    unfit.extend(own.into_iter().skip(member.profile.room_beside(0)));
    unfit.sort();
    if !unfit.is_empty() {
        revoke(draft, id.clone(), unfit);
    }
}

/// Whether the target still fits a member that joins again with this metadata.
fn keeps_place(member: &Member, join: &Heartbeat, new: &MemberMetadata) -> bool {
    // Assignors visit static members in the order of their instance ids.
    let same_place =
        join.instance_id.is_none() || member.instance_id.as_ref() == join.instance_id.as_ref();
    // The target has nothing for a process that leaves, and a join ends all preparations.
    let had_place = same_place && member.stays() && !member.profile.prepares;
    had_place && *member.subscribed == new.subscribed && member.regex == new.regex
}

/// Records an accepted join. The member receives all partitions under new tokens (`safety.md` 7).
fn record_join(
    draft: &mut Draft,
    group: &GroupId,
    heartbeat: &Heartbeat,
    replaces: Option<Incarnation>,
    freed: Vec<Partition>,
) -> Result<JoinOutcome, GroupError> {
    let Some(g) = draft.group() else { return Ok(JoinOutcome::default()) };
    let before = g.members.get(&heartbeat.member);
    let session = draft.context.metadata.config_of(group).session_timeout_ms;
    let mut old = before.map(|m| MemberMetadata::of(m)).unwrap_or_else(|| MemberMetadata {
        rebalance_timeout_ms: REBALANCE_TIMEOUT_DEFAULT_MS,
        ..MemberMetadata::default()
    });
    if let Some(stated) = &mut old.stated {
        (stated.leaving_ms, stated.hands_over) = (None, false); // a process that joins stays
    }
    let new = stated_metadata(heartbeat).apply_to(&old);
    let is_first_by_name = before.is_none() && new.regex.is_none();
    let unchanged =
        replaces.is_none() && before.is_some_and(|member| keeps_place(member, heartbeat, &new));
    let joined = Joined {
        member: heartbeat.member.clone(),
        protocol: Protocol::Http,
        incarnation: heartbeat.incarnation,
        replaces,
        instance_id: heartbeat
            .instance_id
            .clone()
            .or_else(|| before.and_then(|m| m.instance_id.clone())),
        // `update_member_metadata` records the new metadata by the rules for changes.
        metadata: old.clone(),
        session_advertised_ms: session,
        // The same process keeps a longer session that is still enforced.
        session_enforced_ms: before
            .filter(|_| replaces.is_none())
            .map_or(session, |m| m.session_enforced_ms.max(session)),
        joined_at: AssignmentRevision(draft.next_token(0)),
        freed,
    };
    if before.is_none() || replaces.is_some() {
        draft.effects.push(Effect::NoteHealth(HealthChange::Joined(heartbeat.member.clone())));
    }
    draft.add_record(Record::Joined(Box::new(joined)));
    let change = update_member_metadata(draft, &heartbeat.member, &old, &new)?;
    if unchanged && !change.bump {
        let cause = format!("{} rejoined with epoch 0", heartbeat.member);
        draft.add_history(HistoryKind::Rejoined, cause, Some(&heartbeat.member));
        return Ok(JoinOutcome { released: Vec::new(), unresolved: change.unresolved });
    }
    let how = if replaces.is_some() {
        "replaced a process that is dead according to its operator"
    } else {
        "joined"
    };
    let note = missing_topics_note(draft.context.metadata, &new.subscribed);
    draft.bump_epoch(
        HistoryKind::Joined,
        format!("{} {how}{note}", heartbeat.member),
        Some(&heartbeat.member),
    );
    // Skips the search through all members if only the new member's topics can have changed.
    if !(is_first_by_name && metadata_is_current(draft, group, &new.subscribed)) {
        refresh_metadata(draft, group, Bump::Done);
    }
    Ok(JoinOutcome { released: Vec::new(), unresolved: change.unresolved })
}
