//! StreamsGroupHeartbeat.

use super::{
    memory::Memory,
    reconciliation::{self, has_task},
    topology, view,
};
use crate::{
    command::*,
    decide::{
        conversion::open_streams_group,
        errors::*,
        kafka_member::{self, Admitted, Sender},
        sessions::{follow_session_setting, next_interval_ms},
        subscription::MetadataUpdate,
        target::{record_task_target, update_target},
        topics::topic_metadata,
    },
    draft::{Draft, Effect},
    reconcile::reports,
    records::*,
    timer::Timer,
    types::{history_kind::HistoryKind, ids::*, shared::Shared, state::*, streams::*, topics::*},
};

pub fn heartbeat(
    draft: &mut Draft,
    group: &GroupId,
    heartbeat: &StreamsHeartbeat,
) -> Result<Response, GroupError> {
    validate(heartbeat)?;
    let id = &heartbeat.member;
    let sender = Sender {
        member: id,
        epoch: heartbeat.epoch,
        instance_id: heartbeat.instance_id.as_ref(),
        session_ms: draft.context.metadata.config_of(group).streams.session_timeout_ms,
        reports_only_assigned: &|m| reports_only_assigned(heartbeat, m),
        may_lag: false,
    };
    if heartbeat.epoch < 0 {
        return leave(draft, group, &sender, heartbeat);
    }
    let first_revision = AssignmentRevision(draft.next_token(0));
    let is_new = !draft.group().is_some_and(Group::is_streams);
    let was_empty = draft.group().is_none_or(|g| g.members.is_empty());
    open_streams_group(draft, group, id, heartbeat.epoch)?;
    let Admitted { before, had, .. } = kafka_member::admit(draft, group, &sender)?;
    let new = stated_metadata(heartbeat, &before).apply_to(&before);
    let mut cause = (changes_target(&before, &new, had.as_deref())).then(|| match had {
        None => format!("{id} joined"),
        Some(_) => format!("{id} changed its process, its tags or its timeout"),
    });
    if before != new {
        let metadata = Box::new(new);
        draft.add_record(Record::MemberUpdated { member: id.clone(), metadata });
    }
    let topology = adopt_topology(draft, heartbeat, was_empty)?;
    cause = cause.or(refresh(draft, group, topology)?);
    check_tasks(require_group(draft, group)?, id, heartbeat)?;
    if let Some(cause) = cause {
        let kind = if heartbeat.epoch == 0 { HistoryKind::Joined } else { HistoryKind::Changed };
        draft.bump_epoch(kind, cause, Some(id));
    }
    follow_session_setting(draft, id, sender.session_ms);
    let mut memory = Memory::load(draft, is_new, was_empty);
    if had.is_none() {
        // An earlier member with this id may have reported task offsets.
        memory.now.offsets.remove(id);
    }
    memory.update(draft, id, heartbeat);
    memory.save(draft);
    match waits_for_members(draft, was_empty) {
        true => {}
        // The interval between targets counts from the first one.
        false if was_empty => record_task_target(draft),
        false => update_target(draft),
    }
    reconciliation::reconcile(draft, id, heartbeat);
    reports::await_report(draft, id, first_revision);
    let g = require_group(draft, group)?;
    let m = g.members.get(id).ok_or_else(|| unknown_member(id))?;
    let view = view::respond(g, m, heartbeat, had.as_deref(), &mut memory);
    let response = ConsumerView {
        member: id.clone(),
        epoch: m.epoch,
        heartbeat_interval_ms: interval_ms(g, m, &view),
        assignment: None,
        streams: Some(Box::new(view)),
    };
    memory.save(draft);
    Ok(Response::ConsumerGroupHeartbeat(response))
}

/// A client that lacks a source topic exits after two intervals.
fn interval_ms(group: &Group, member: &Member, view: &StreamsView) -> u64 {
    let lacks_source = view.statuses.iter().any(|s| s.code == StreamsStatus::MISSING_SOURCE_TOPICS);
    if lacks_source { group.heartbeat_interval_ms() } else { next_interval_ms(group, member) }
}

/// An instance that shuts the application down usually leaves with the same heartbeat.
fn leave(
    draft: &mut Draft,
    group: &GroupId,
    sender: &Sender,
    heartbeat: &StreamsHeartbeat,
) -> Result<Response, GroupError> {
    if !draft.group().is_some_and(Group::is_streams) {
        return Err(unknown_member(&heartbeat.member));
    }
    let response = kafka_member::leave(draft, group, sender)?;
    let mut memory = Memory::load(draft, false, false);
    memory.update(draft, &heartbeat.member, heartbeat);
    memory.save(draft);
    Ok(response)
}

/// Checks that do not depend on the group.
fn validate(heartbeat: &StreamsHeartbeat) -> Result<(), GroupError> {
    let lists = [&heartbeat.active, &heartbeat.standby, &heartbeat.warmup];
    let has_lists = lists.iter().filter(|l| l.is_some()).count();
    match heartbeat.epoch {
        _ if heartbeat.member.as_str().is_empty() => invalid("member_id", "required"),
        ..0 => kafka_member::check_leave_epoch(heartbeat.epoch, heartbeat.instance_id.as_ref()),
        0 if heartbeat.rebalance_timeout_ms < 0 => {
            invalid("rebalance_timeout_ms", "required when a member joins")
        }
        0 if heartbeat.topology.is_none() => {
            invalid("topology_metadata", "required when a member joins")
        }
        0 if heartbeat.process.is_none() => invalid("process_id", "required when a member joins"),
        0 if lists.iter().any(|l| l.as_ref().is_none_or(|l| !l.is_empty())) => {
            invalid("tasks", "a joining member must send three empty lists")
        }
        e if e > 0 && heartbeat.topology.is_some() => {
            invalid("topology_metadata", "only a joining member may send it")
        }
        _ if has_lists != 0 && has_lists != lists.len() => {
            invalid("tasks", "send the lists of active, standby and warm-up tasks together")
        }
        _ if has_duplicate(heartbeat.offsets.as_ref())
            || has_duplicate(heartbeat.end_offsets.as_ref()) =>
        {
            invalid("task_offsets", "a task is listed twice")
        }
        _ => heartbeat.topology.as_ref().map_or(Ok(()), topology::check),
    }
}

fn has_duplicate(offsets: Option<&Vec<(Partition, i64)>>) -> bool {
    let Some(offsets) = offsets else { return false };
    offsets.iter().map(|(t, _)| t).collect::<std::collections::BTreeSet<_>>().len() < offsets.len()
}

/// Whether the tasks that a request reports are all assigned to the member. An earlier epoch counts
/// as a retry only in that case.
fn reports_only_assigned(heartbeat: &StreamsHeartbeat, member: &Member) -> bool {
    let (Some(active), Some(standby), Some(warmup)) =
        (&heartbeat.active, &heartbeat.standby, &heartbeat.warmup)
    else {
        return false;
    };
    active.iter().all(|t| member.assigned.contains_key(t))
        && member.as_streams().is_some_and(|has| standby.is_subset(&has.standby))
        && warmup.is_empty()
}

fn stated_metadata(heartbeat: &StreamsHeartbeat, before: &MemberMetadata) -> MetadataUpdate {
    let old = before.streams.as_deref().cloned().unwrap_or_default();
    let streams = StreamsMetadata {
        process: heartbeat.process.clone().unwrap_or(old.process),
        endpoint: heartbeat.endpoint.clone().or(old.endpoint),
        tags: heartbeat.tags.clone().unwrap_or(old.tags),
        topology_epoch: heartbeat.topology.as_ref().map_or(old.topology_epoch, |t| t.epoch),
    };
    MetadataUpdate {
        rack: heartbeat.rack.clone(),
        rebalance_timeout_ms: u64::try_from(heartbeat.rebalance_timeout_ms).ok(),
        client: Some(heartbeat.client.clone()),
        streams: Some(Box::new(streams)),
        ..MetadataUpdate::default()
    }
}

/// Whether a change of the member's metadata calls for a new target. A new client address does not.
/// A static member that returns may also have another endpoint or timeout.
fn changes_target(before: &MemberMetadata, new: &MemberMetadata, had: Option<&Member>) -> bool {
    let Some(had) = had else { return true };
    let relevant = |m: &MemberMetadata| {
        let mut m = MemberMetadata { client: ClientInfo::default(), ..m.clone() };
        if had.epoch == STATIC_LEAVE_EPOCH {
            m.rebalance_timeout_ms = 0;
            m.streams.iter_mut().for_each(|s| s.endpoint = None);
        }
        m
    };
    relevant(before) != relevant(new)
}

/// The topology that the group has after this heartbeat.
fn adopt_topology(
    draft: &Draft,
    heartbeat: &StreamsHeartbeat,
    was_empty: bool,
) -> Result<Shared<Topology>, GroupError> {
    let current = draft.group().and_then(|g| g.as_streams()).map(|s| &s.topology);
    match (&heartbeat.topology, current) {
        (Some(new), None) => Ok(new.clone().into()),
        (Some(new), Some(old)) if was_empty && *new != **old => Ok(new.clone().into()),
        // A member with an earlier topology waits. Its response says so.
        (Some(new), Some(old)) if new.epoch >= old.epoch && *new != **old => invalid(
            "topology_metadata",
            "the group's members run a different topology: stop all of them before you start \
                 the new version of the application",
        ),
        (_, Some(old)) => Ok(old.clone()),
        (None, None) => invalid("topology_metadata", "the group has none yet"),
    }
}

/// Takes over changed topics and settings. Returns why a new target is needed, if it is.
fn refresh(
    draft: &mut Draft,
    group: &GroupId,
    topology: Shared<Topology>,
) -> Result<Option<String>, GroupError> {
    let g = require_group(draft, group)?;
    let has_topology = g.as_streams().is_some_and(|s| s.topology == topology);
    if draft.image_is_behind() {
        // An earlier image knows less than the group. A newer one follows soon.
        return if has_topology {
            Ok(None)
        } else {
            require_current_metadata(draft).map(|()| None)
        };
    }
    if has_topology && draft.context.metadata_checked {
        return Ok(None);
    }
    let image = draft.context.metadata;
    let config = image.config_of(group);
    let standbys = config.streams.standbys;
    if g.config != config {
        draft.record_settings(group);
    }
    let topics = topic_metadata(image, &topology.topics());
    let Some(g) = draft.group() else { return Ok(None) };
    let cause = match g.as_streams() {
        Some(s) if s.topology != topology => "the application has another topology",
        Some(s) if s.topics != topics => "topics of the application changed",
        Some(s) if s.standbys != standbys => "the number of standby replicas changed",
        Some(_) => return Ok(None),
        None => "the group got its topology",
    };
    let tasks = topology::tasks(&topology, &topics);
    let is_ready = tasks.is_ok();
    let count = |(id, partitions): (String, i32)| {
        (subtopology_topic(&id), TopicMetadata { id: 0, partitions })
    };
    draft.add_record(Record::Topics {
        revision: image.revision,
        topics: tasks.unwrap_or_default().into_iter().map(count).collect(),
        streams: Some(Box::new(StreamsGroup { topology, topics, is_ready, standbys })),
    });
    Ok(Some(cause.into()))
}

/// Refuses a report about tasks that the topology does not have. A member may still run those that it
/// had before a topic became smaller.
fn check_tasks(
    group: &Group,
    id: &MemberId,
    heartbeat: &StreamsHeartbeat,
) -> Result<(), GroupError> {
    if group.as_streams().is_none_or(|s| !s.is_ready) {
        return Ok(());
    }
    let member = group.members.get(id);
    let had = |t: &Partition| member.is_some_and(|m| m.has_task(t));
    let reported = [&heartbeat.active, &heartbeat.standby, &heartbeat.warmup];
    match reported.into_iter().flatten().flatten().find(|t| !has_task(group, t) && !had(t)) {
        None => Ok(()),
        Some(t) => Err(GroupError::Invalid {
            field: "tasks".into(),
            detail: format!("the topology has no task {}_{}", subtopology_of(t), t.partition),
        }),
    }
}

/// The first target of a group waits for more members, so that the first one does not get all tasks
/// and loses most of them again.
fn waits_for_members(draft: &mut Draft, was_empty: bool) -> bool {
    let delay_ms = draft.group().map_or(0, |g| g.config.streams.initial_delay_ms);
    if was_empty && delay_ms > 0 {
        draft.effects.push(Effect::ArmIfAbsent(Timer::EndInitialDelay, delay_ms));
        return true;
    }
    draft.context.timing.remaining(&Timer::EndInitialDelay).is_some()
}

/// The initial delay or the interval between targets has passed.
pub fn compute_target(draft: &mut Draft) {
    if draft.group().and_then(|g| g.as_streams()).is_some_and(|s| s.is_ready) {
        update_target(draft);
    }
}
