//! Requests of an administrator that concern a whole group.

use super::pause::require_no_pause;
use crate::{
    command::*,
    decide::{
        errors::*,
        given_up::forget_given_up,
        metadata::start_rebalance,
        removal::{Removal, remove_member},
        target::update_target,
    },
    draft::{Draft, Effect},
    health::HealthChange,
    invariants,
    records::Record,
    types::{history_kind::HistoryKind, ids::*, state::STATIC_LEAVE_EPOCH},
};

/// Deletes an empty group. Holds prevent the deletion unless `force` is set, which gives up the
/// guarantee of one believer for the held partitions. `force` also deletes a group whose members
/// have all left temporarily, because its partitions are not in use.
pub fn delete_group(
    draft: &mut Draft,
    group: &GroupId,
    force: bool,
    with_keys: bool,
) -> Result<Response, GroupError> {
    let g = require_group(draft, group)?;
    let left: Vec<MemberId> = g
        .members
        .iter()
        .filter(|(_, m)| force && m.epoch == STATIC_LEAVE_EPOCH)
        .map(|(id, _)| id.clone())
        .collect();
    if g.members_count() > left.len() {
        return Err(non_empty(draft, g));
    }
    if !g.holds.is_empty() && !force {
        return Err(draining(draft, g));
    }
    if g.keys.is_some() && !with_keys {
        return Err(GroupError::GroupHasKeys { count: g.keys_count() as u64 });
    }
    for id in left {
        let Some(member) = draft.member(&id) else { continue };
        let removal = Removal::stopped(member);
        remove_member(draft, &id, removal);
    }
    draft.add_record(Record::Deleted);
    Ok(Response::Deleted)
}

/// Lifts a quarantine. The batch that broke an invariant was undone, so the state is the last good
/// one; the invariants are checked again nevertheless.
pub fn repair_group(draft: &mut Draft, group: &GroupId) -> Result<Response, GroupError> {
    let g = require_group(draft, group)?;
    let Some(reason) = g.quarantined.clone() else { return Err(GroupError::NotQuarantined) };
    if let Some(broken) = invariants::check_group(g).first() {
        return Err(GroupError::Quarantined {
            reason: format!(
                "its state is broken ({broken}): delete the group with force, or report this"
            ),
        });
    }
    draft.add_record(Record::Repaired);
    draft.add_history(
        HistoryKind::Repaired,
        format!("{} lifted the quarantine; its reason was: {reason}", draft.administrator()),
        None,
    );
    Ok(Response::Repaired)
}

/// Computes a new target although no input has changed. `classic::decide_rebalance` does the same
/// for classic groups.
pub fn rebalance(draft: &mut Draft, group: &GroupId) -> Result<Response, GroupError> {
    let g = require_group(draft, group)?;
    if g.members.is_empty() {
        return Err(GroupError::EmptyGroup { group: group.clone() });
    }
    require_no_pause(draft, g)?;
    require_current_metadata(draft)?;
    // Operators request a rebalance after fixing a fault, so every member gets its share again.
    forget_given_up(draft, u64::MAX, None);
    draft.effects.push(Effect::NoteHealth(HealthChange::Repaired));
    start_rebalance(draft, group, HistoryKind::Rebalance, draft.rebalance_request(), None);
    update_target(draft);
    Ok(Response::RebalanceStarted { epoch: require_group(draft, group)?.epoch })
}

/// Lets a group that Baton takes over continue above Kafka's generation (`safety.md` 32).
pub fn inherit_epoch(draft: &mut Draft, group: &GroupId, epoch: Epoch) -> Response {
    // The number comes from the members' requests, so it must leave room for further increments.
    let epoch = epoch.min(Epoch::MAX / 2);
    let inherited = draft.group().and_then(|g| g.inherited_epoch).unwrap_or(0);
    if epoch > inherited {
        if draft.group().is_none() {
            draft.create_group(group);
        }
        draft.add_record(Record::EpochInherited { epoch });
    }
    Response::RebalanceStarted { epoch }
}
