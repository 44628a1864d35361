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
    types::{encoding::FeatureLevel, ids::*, state::*},
};

const REBALANCE_TIMEOUT_MS: std::ops::RangeInclusive<u64> = 1_000..=3_600_000;
const CAPACITY_MAX: u32 = 1_000_000;
const LEAVING_MAX_MS: u64 = 3_600_000;

pub fn heartbeat(
    draft: &mut Draft,
    group: &GroupId,
    heartbeat: &Heartbeat,
) -> Result<Response, GroupError> {
    validate(draft, heartbeat)?;
    let converted = conversion::upgrade(draft, group, heartbeat.epoch)?;
    let regexes = RegexSnapshot::of(draft);
    let JoinOutcome { released, mut unresolved } = if heartbeat.epoch == 0 {
        join(draft, group, heartbeat)?
    } else {
        JoinOutcome { released: renew(draft, group, heartbeat)?, unresolved: false }
    };
    unresolved |= update_subscription(draft, group, heartbeat)?;
    if heartbeat.singleton {
        keys::add_singleton(draft, group, &heartbeat.member)?;
    }
    if converted {
        conversion::bump_if_unassigned(draft, unresolved);
    }
    let session_ms = draft.context.metadata.config_of(group).session_timeout_ms;
    follow_session_setting(draft, &heartbeat.member, session_ms);
    record_statements(draft, group, heartbeat);
    record_prepared(draft, heartbeat);
    update_target(draft);
    reconcile::reconcile(draft, &heartbeat.member, released);
    schedule_regex_refresh(draft, &regexes, unresolved);
    let g = require_group(draft, group)?;
    let m = g.members.get(&heartbeat.member).ok_or_else(|| unknown_member(&heartbeat.member))?;
    // The response of an unfinished command is not sent.
    let response = if draft.unfinished { brief_heartbeat_view } else { heartbeat_view };
    let accepts_statements = accepts_statements(draft);
    let mut view = HeartbeatView { accepts_statements, ..response(g, m, heartbeat) };
    view.accepts_differences = draft.has_level(FeatureLevel::V0_10);
    view.withheld = draft.context.withheld;
    Ok(Response::Heartbeat(view))
}

fn validate(draft: &Draft, heartbeat: &Heartbeat) -> Result<(), GroupError> {
    if heartbeat.epoch < 0 {
        return invalid(
            "member_epoch",
            format!(
                "{} is negative: send 0 to join, or the member epoch; use DELETE to leave",
                heartbeat.epoch
            ),
        );
    }
    if let Some(t) = heartbeat.rebalance_timeout_ms
        && !REBALANCE_TIMEOUT_MS.contains(&t)
    {
        return invalid("rebalance_timeout_ms", format!("{t} is not in 1000 to 3600000"));
    }
    if let Some(c) = heartbeat.capacity.filter(|c| *c > CAPACITY_MAX) {
        return invalid("capacity", format!("{c} is not in 0 to {CAPACITY_MAX}"));
    }
    validate_statements(heartbeat)?;
    validate_join_fields(heartbeat)?;
    check_assignor(draft.context.limits, heartbeat.assignor.as_ref())?;
    if heartbeat.epoch == 0
        && heartbeat.subscribed_topics.is_none()
        && heartbeat.subscribed_regex.is_none()
        && draft.group().is_none_or(|g| !g.members.contains_key(&heartbeat.member))
    {
        return invalid(
            "subscribed_topics",
            "required when a member joins (an empty list is allowed)",
        );
    }
    Ok(())
}

fn validate_join_fields(heartbeat: &Heartbeat) -> Result<(), GroupError> {
    let of_joins = [
        ("singleton", heartbeat.singleton),
        ("address", heartbeat.client.address.is_some()),
        ("prepares", heartbeat.profile.prepares),
        ("max_partitions", heartbeat.profile.max_partitions.is_some()),
        ("pools", !heartbeat.profile.pools.is_empty()),
    ];
    let field = of_joins.into_iter().find(|(_, is_set)| *is_set).map(|(field, _)| field);
    if let Some(field) = field.filter(|_| heartbeat.epoch != 0) {
        return invalid(field, "it is allowed only in a join");
    }
    if heartbeat.profile.max_partitions == Some(0) {
        return invalid("max_partitions", "it must be at least 1");
    }
    if heartbeat.singleton && !heartbeat.profile.pools.is_empty() {
        return invalid("pools", "a singleton job has no pools");
    }
    Ok(())
}

fn validate_statements(heartbeat: &Heartbeat) -> Result<(), GroupError> {
    let field = match heartbeat.leaving_ms {
        Some(ms) if ms > LEAVING_MAX_MS => {
            return invalid("leaving_ms", format!("{ms} is not in 0 to {LEAVING_MAX_MS}"));
        }
        Some(_) => "leaving_ms",
        None if heartbeat.hands_over => "handing_over",
        None if heartbeat.differences => "differences",
        None if heartbeat.give_up.is_empty() => return Ok(()),
        None => "give_up",
    };
    if heartbeat.epoch == 0 {
        return invalid(field, "only a current member sends it, not one that joins");
    }
    if !heartbeat.obeys_taken {
        return invalid("obeys_taken", format!("it must be true in a request with {field}"));
    }
    Ok(())
}

/// A heartbeat of a current member. Returns the partitions whose revocation it confirms.
fn renew(
    draft: &mut Draft,
    group: &GroupId,
    heartbeat: &Heartbeat,
) -> Result<Vec<Partition>, GroupError> {
    let g = require_group(draft, group)?;
    if let Some(i) = heartbeat
        .instance_id
        .as_ref()
        .filter(|i| g.instances.get(*i).is_some_and(|m| m != &heartbeat.member))
    {
        return Err(GroupError::FencedInstanceId { instance: i.clone() });
    }
    let Some(member) = g.members.get(&heartbeat.member) else {
        if g.is_fenced(&heartbeat.member, heartbeat.incarnation) {
            return Err(GroupError::FencedIncarnation);
        }
        let is_held = g.holds_of(&heartbeat.member, heartbeat.incarnation).next().is_some();
        return Err(if is_held {
            fenced_removed(draft, heartbeat)
        } else {
            unknown_member(&heartbeat.member)
        });
    };
    if member.incarnation != heartbeat.incarnation
        || member.is_kafka()
        || member.epoch == STATIC_LEAVE_EPOCH
    {
        return Err(GroupError::FencedIncarnation);
    }
    if heartbeat.epoch > member.epoch {
        return Err(GroupError::FencedMemberEpoch {
            received: heartbeat.epoch,
            stored: member.epoch,
        });
    }
    if heartbeat.assignment_revision > member.assignment_revision {
        return Err(revision_ahead(member.assignment_revision));
    }
    // A process is not fenced for sending an earlier epoch: the response has the full state, and
    // the assignment revision decides what the heartbeat confirms.
    let mut confirmed = reconcile::confirmed_revocations(member, heartbeat);
    confirmed.truncate(draft.context.step_max);
    Ok(confirmed)
}
