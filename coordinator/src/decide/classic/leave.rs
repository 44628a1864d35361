//! LeaveGroup: removes several members, by member id or by instance id, with one rebalance.

use super::{generation::validate_member, rebalance, volatile_state::*};
use crate::{
    command::{Ticket, classic::*},
    timer::Timer,
    types::{classic::ClassicPhase, history::list_members, history_kind::HistoryKind, ids::*},
};

pub fn leave(transition: &mut Transition, ticket: Ticket, leavers: &[Leaver]) {
    if transition.draft.group().is_none_or(crate::types::state::Group::is_blank) {
        return transition.refuse(ticket, ClassicCode::UnknownMemberId, None);
    }
    let mut left = Vec::new();
    let results: Vec<(Leaver, Result<(), ClassicCode>)> =
        leavers.iter().map(|l| (l.clone(), leave_member(transition, l, &mut left))).collect();
    if !left.is_empty() {
        let why = leavers.iter().find_map(|l| l.reason.as_deref()).filter(|r| !r.is_empty());
        let reason = format!(
            "{} left{}",
            list_members(&left),
            why.map(|r| format!(" ({r})")).unwrap_or_default()
        );
        transition.add_history(
            HistoryKind::Left,
            reason.clone(),
            left.first().filter(|_| left.len() == 1),
        );
        match transition.phase() {
            ClassicPhase::Stable | ClassicPhase::Completing => {
                rebalance::prepare_rebalance(transition, reason)
            }
            ClassicPhase::Preparing => rebalance::end_if_complete(transition),
            ClassicPhase::Empty => {}
        }
    }
    transition.reply(ticket, ClassicResponse::Left(results));
}

/// Removes one member and adds its id to `left`.
fn leave_member(
    transition: &mut Transition,
    leaver: &Leaver,
    left: &mut Vec<MemberId>,
) -> Result<(), ClassicCode> {
    if transition.volatile.pending_joins.remove(&leaver.member).is_some() {
        transition.cancel(Timer::ExpireClassicSession { member: leaver.member.clone() });
        return Ok(());
    }
    let c = transition.classic().ok_or(ClassicCode::UnknownMemberId)?;
    let id = if leaver.member.as_str().is_empty() {
        // An administrator removes the member with this instance id.
        leaver
            .instance_id
            .as_ref()
            .and_then(|i| c.static_members.get(i))
            .cloned()
            .ok_or(ClassicCode::UnknownMemberId)?
    } else {
        validate_member(c, &leaver.member, leaver.instance_id.as_ref())?;
        leaver.member.clone()
    };
    rebalance::remove(transition, &id, ClassicCode::UnknownMemberId);
    left.push(id);
    Ok(())
}
