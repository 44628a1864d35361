//! ConsumerGroupHeartbeat.

use crate::{
    command::*,
    decide::{
        conversion,
        errors::*,
        kafka_member::{self, Admitted, Sender},
        metadata::{Bump, refresh_metadata, start_rebalance},
        sessions::{follow_session_setting, next_interval_ms},
        subscription::*,
        target::update_target,
        topics::missing_topics_note,
    },
    draft::Draft,
    reconcile::{self, reports},
    types::{history_kind::HistoryKind, ids::*, shared::Shared, state::*},
};

pub fn heartbeat(
    draft: &mut Draft,
    group: &GroupId,
    heartbeat: &ConsumerHeartbeat,
) -> Result<Response, GroupError> {
    validate(draft, heartbeat)?;
    conversion::close_streams_group(draft, group, heartbeat.epoch)?;
    let id =
        if heartbeat.member.as_str().is_empty() { &heartbeat.made_id } else { &heartbeat.member };
    let first_revision = AssignmentRevision(draft.next_token(0));
    if draft.context.continues {
        // Continues a heartbeat that concerns too many partitions for one entry. The member has had
        // no response yet, so its report still holds.
        reconcile::reconcile_consumer(draft, id, heartbeat.owned.as_ref(), false);
        reports::await_report(draft, id, first_revision);
        return respond(draft, group, id, |_| true);
    }
    if heartbeat.epoch != 0 && draft.group().is_some_and(Group::is_blank) {
        return Err(GroupError::UnknownGroup { group: group.clone() });
    }
    if heartbeat.epoch < 0 && draft.group().is_some_and(Group::is_classic) {
        return Err(GroupError::NotConvertible {
            group: group.clone(),
            reason: "it is a classic group: leave it with LeaveGroup".into(),
        });
    }
    let sender = Sender {
        member: id,
        epoch: heartbeat.epoch,
        instance_id: heartbeat.instance_id.as_ref(),
        session_ms: draft.context.metadata.kafka_session_ms(group),
        reports_only_assigned: &|m| reports_only_assigned(heartbeat, m),
        may_lag: heartbeat.is_after_loss,
    };
    if heartbeat.epoch < 0 {
        return kafka_member::leave(draft, group, &sender);
    }
    let converted = conversion::upgrade(draft, group, heartbeat.epoch)?;
    let (regexes, subscribed) = (RegexSnapshot::of(draft), previously_subscribed_topics(draft));
    let Admitted { before, had, gave_up } = kafka_member::admit(draft, group, &sender)?;
    let new = stated_metadata(heartbeat).apply_to(&before);
    let change = update_member_metadata(draft, id, &before, &new)?;
    if change.bump || gave_up {
        let (kind, cause) = if heartbeat.epoch == 0 {
            (HistoryKind::Joined, format!("{id} joined"))
        } else {
            (HistoryKind::Subscription, change.cause(id))
        };
        let note = missing_topics_note(draft.context.metadata, &new.subscribed);
        start_rebalance(draft, group, kind, format!("{cause}{note}"), Some(id));
    } else {
        refresh_metadata(draft, group, Bump::If(&subscribed));
    }
    if converted {
        conversion::bump_if_unassigned(draft, change.unresolved);
    }
    follow_session_setting(draft, id, sender.session_ms);
    update_target(draft);
    note_report(draft, id, heartbeat);
    reconcile::reconcile_consumer(draft, id, heartbeat.owned.as_ref(), change.subscription);
    reports::await_report(draft, id, first_revision);
    schedule_regex_refresh(draft, &regexes, change.unresolved);
    let has_changed = |m: &Shared<Member>| {
        had.as_ref().is_some_and(|had| !had.is_same(m) && by_id(had) != by_id(m))
    };
    respond(draft, group, id, |m| {
        heartbeat.epoch == 0 || follows_lost_response(heartbeat) || has_changed(m)
    })
}

/// A member that joins has stopped all partitions. One that has received a revocation no longer
/// starts its partitions, unless the report only repeats an earlier one after a failure.
fn note_report(draft: &mut Draft, id: &MemberId, heartbeat: &ConsumerHeartbeat) {
    let Some(owned) = &heartbeat.owned else { return };
    reports::mark_seen(draft, id, |m, p, x| {
        let is_listed = owned.get(&x.topic_id).is_some_and(|ps| ps.contains(&p.partition));
        is_listed || heartbeat.epoch == 0 || !heartbeat.is_after_loss && m.pending.contains_key(p)
    });
}

/// Clients also send all fields after a lost response.
fn follows_lost_response(heartbeat: &ConsumerHeartbeat) -> bool {
    let subscribes = heartbeat.subscribed_topics.is_some() || heartbeat.subscribed_regex.is_some();
    heartbeat.is_after_loss
        || (heartbeat.rebalance_timeout_ms >= 0 && subscribes && heartbeat.owned.is_some())
}

fn respond(
    draft: &Draft,
    group: &GroupId,
    id: &MemberId,
    needs_assignment: impl FnOnce(&Shared<Member>) -> bool,
) -> Result<Response, GroupError> {
    let g = require_group(draft, group)?;
    let m = g.members.get(id).ok_or_else(|| unknown_member(id))?;
    let sends_assignment = || needs_assignment(m) || reports::is_report_due(g, m);
    Ok(Response::ConsumerGroupHeartbeat(ConsumerView {
        member: id.clone(),
        epoch: m.epoch,
        heartbeat_interval_ms: next_interval_ms(g, m),
        // The response of an unfinished command is not sent.
        assignment: (!draft.unfinished && sends_assignment()).then(|| by_id(m)),
        streams: None,
    }))
}

fn reports_only_assigned(heartbeat: &ConsumerHeartbeat, member: &Member) -> bool {
    heartbeat.owned.as_ref().is_some_and(|owned| {
        let assigned = by_id(member);
        owned.iter().all(|(t, ps)| assigned.get(t).is_some_and(|mine| ps.is_subset(mine)))
    })
}

fn stated_metadata(heartbeat: &ConsumerHeartbeat) -> MetadataUpdate {
    MetadataUpdate {
        subscribed: heartbeat.subscribed_topics.clone(),
        regex: heartbeat.subscribed_regex.clone(),
        assignor: heartbeat.assignor.clone(),
        rack: heartbeat.rack.clone(),
        rebalance_timeout_ms: u64::try_from(heartbeat.rebalance_timeout_ms).ok(),
        client: Some(heartbeat.client.clone()),
        ..MetadataUpdate::default()
    }
}

fn by_id(member: &Member) -> PartitionsById {
    let mut out = PartitionsById::new();
    for (p, x) in member.assigned.iter() {
        out.entry(x.topic_id).or_default().insert(p.partition);
    }
    out
}

/// Checks that do not depend on the group (KIP-848, KIP-1082).
fn validate(draft: &Draft, heartbeat: &ConsumerHeartbeat) -> Result<(), GroupError> {
    if heartbeat.member.as_str().is_empty() && (heartbeat.version > 0 || heartbeat.epoch != 0) {
        return invalid("member_id", "required, except in a join of version 0");
    }
    match heartbeat.epoch {
        0 if heartbeat.rebalance_timeout_ms == -1 => {
            return invalid("rebalance_timeout_ms", "required when a member joins");
        }
        0 if heartbeat.owned.as_ref().is_none_or(|o| !o.is_empty()) => {
            return invalid("topic_partitions", "must be empty when a member joins");
        }
        0 if heartbeat.subscribed_topics.is_none() && heartbeat.subscribed_regex.is_none() => {
            return invalid("subscribed_topic_names", "required when a member joins");
        }
        epoch => kafka_member::check_leave_epoch(epoch, heartbeat.instance_id.as_ref())?,
    }
    check_assignor(draft.context.limits, heartbeat.assignor.as_ref())
}
