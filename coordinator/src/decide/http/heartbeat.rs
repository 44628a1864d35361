//! Heartbeats of HTTP members.
//!
//! A heartbeat is decided in this order: identify the process, record its changed subscription,
//! update the target, take one step of reconciliation, build the response.

use super::{
    join::{JoinOutcome, fenced_removed, join},
    metadata::update_subscription,
    prepared::record_prepared,
    statements::record_statements,
    view::{brief_heartbeat_view, heartbeat_view},
};
use crate::{
    command::*,
    decide::{
        conversion,
        errors::*,
        given_up::accepts_statements,
        keys,
        sessions::follow_session_setting,
        subscription::{RegexSnapshot, schedule_regex_refresh},
        target::update_target,
    },
    draft::Draft,
    reconcile,
    types::{ids::*, state::*},
};

const REBALANCE_TIMEOUT_MS: std::ops::RangeInclusive<u64> = 1_000..=3_600_000;
const CAPACITY_MAX: u32 = 1_000_000;
const LEAVING_MAX_MS: u64 = 3_600_000;

pub fn heartbeat(
    draft: &mut Draft,
    group: &GroupId,
    h: &Heartbeat,
) -> Result<Response, GroupError> {
    validate(draft, h)?;
    let converted = conversion::upgrade(draft, group, h.epoch)?;
    let regexes = RegexSnapshot::of(draft);
    let JoinOutcome { released, mut unresolved } = if h.epoch == 0 {
        join(draft, group, h)?
    } else {
        JoinOutcome { released: renew(draft, group, h)?, unresolved: false }
    };
    unresolved |= update_subscription(draft, group, h)?;
    if h.singleton {
        keys::add_singleton(draft, group, &h.member)?;
    }
    if converted {
        conversion::bump_if_unassigned(draft, unresolved);
    }
    let session_ms = draft.context.metadata.config_of(group).session_timeout_ms;
    follow_session_setting(draft, &h.member, session_ms);
    record_statements(draft, group, h);
    record_prepared(draft, h);
    update_target(draft);
    reconcile::reconcile(draft, &h.member, released);
    schedule_regex_refresh(draft, &regexes, unresolved);
    let g = require_group(draft, group)?;
    let m = g.members.get(&h.member).ok_or_else(|| unknown_member(&h.member))?;
    // The response of an unfinished command is not sent.
    let response = if draft.unfinished { brief_heartbeat_view } else { heartbeat_view };
    let accepts_statements = accepts_statements(draft);
    let mut view = HeartbeatView { accepts_statements, ..response(g, m, h) };
    view.withheld = draft.context.withheld;
    Ok(Response::Heartbeat(view))
}

fn validate(draft: &Draft, h: &Heartbeat) -> Result<(), GroupError> {
    if h.epoch < 0 {
        return invalid(
            "member_epoch",
            format!(
                "{} is negative: send 0 to join, or the member epoch; use DELETE to leave",
                h.epoch
            ),
        );
    }
    if let Some(t) = h.rebalance_timeout_ms
        && !REBALANCE_TIMEOUT_MS.contains(&t)
    {
        return invalid("rebalance_timeout_ms", format!("{t} is not in 1000 to 3600000"));
    }
    if let Some(c) = h.capacity.filter(|c| *c > CAPACITY_MAX) {
        return invalid("capacity", format!("{c} is not in 0 to {CAPACITY_MAX}"));
    }
    validate_statements(h)?;
    validate_join_fields(h)?;
    check_assignor(draft.context.limits, h.assignor.as_ref())?;
    if h.epoch == 0
        && h.subscribed_topics.is_none()
        && h.subscribed_regex.is_none()
        && draft.group().is_none_or(|g| !g.members.contains_key(&h.member))
    {
        return invalid(
            "subscribed_topics",
            "required when a member joins (an empty list is allowed)",
        );
    }
    Ok(())
}

fn validate_join_fields(h: &Heartbeat) -> Result<(), GroupError> {
    let of_joins = [
        ("singleton", h.singleton),
        ("address", h.client.address.is_some()),
        ("prepares", h.profile.prepares),
        ("max_partitions", h.profile.max_partitions.is_some()),
    ];
    let field = of_joins.into_iter().find(|(_, is_set)| *is_set).map(|(field, _)| field);
    if let Some(field) = field.filter(|_| h.epoch != 0) {
        return invalid(field, "it is allowed only in a join");
    }
    if h.profile.max_partitions == Some(0) {
        return invalid("max_partitions", "it must be at least 1");
    }
    Ok(())
}

fn validate_statements(h: &Heartbeat) -> Result<(), GroupError> {
    let field = match h.leaving_ms {
        Some(ms) if ms > LEAVING_MAX_MS => {
            return invalid("leaving_ms", format!("{ms} is not in 0 to {LEAVING_MAX_MS}"));
        }
        Some(_) => "leaving_ms",
        None if h.hands_over => "handing_over",
        None if h.give_up.is_empty() => return Ok(()),
        None => "give_up",
    };
    if h.epoch == 0 {
        return invalid(field, "only a current member sends it, not one that joins");
    }
    if !h.obeys_taken {
        return invalid("obeys_taken", format!("it must be true in a request with {field}"));
    }
    Ok(())
}

/// A heartbeat of a current member. Returns the partitions whose revocation it confirms.
fn renew(draft: &mut Draft, group: &GroupId, h: &Heartbeat) -> Result<Vec<Partition>, GroupError> {
    let g = require_group(draft, group)?;
    if let Some(i) =
        h.instance_id.as_ref().filter(|i| g.instances.get(*i).is_some_and(|m| m != &h.member))
    {
        return Err(GroupError::FencedInstanceId { instance: i.clone() });
    }
    let Some(m) = g.members.get(&h.member) else {
        if g.is_fenced(&h.member, h.incarnation) {
            return Err(GroupError::FencedIncarnation);
        }
        let is_held = g.holds_of(&h.member, h.incarnation).next().is_some();
        return Err(if is_held { fenced_removed(draft, h) } else { unknown_member(&h.member) });
    };
    if m.incarnation != h.incarnation || m.is_kafka() || m.epoch == STATIC_LEAVE_EPOCH {
        return Err(GroupError::FencedIncarnation);
    }
    if h.epoch > m.epoch {
        return Err(GroupError::FencedMemberEpoch { received: h.epoch, stored: m.epoch });
    }
    if h.assignment_revision > m.assignment_revision {
        return Err(revision_ahead(m.assignment_revision));
    }
    // An earlier epoch of the same incarnation is not a reason to fence it: the response has the
    // full state, and the assignment revision decides what the heartbeat confirms.
    let mut confirmed = reconcile::confirmed_revocations(m, h);
    confirmed.truncate(draft.context.step_max);
    Ok(confirmed)
}
