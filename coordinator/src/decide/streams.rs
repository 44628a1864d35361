//! StreamsGroupHeartbeat: the heartbeats of Kafka Streams members (KIP-1071).
//!
//! A streams group is a consumer group whose partitions are tasks. Members join, prove their epochs
//! and leave as in `kafka_heartbeat`. What differs is here: the topology and its topics, the
//! assignor, standby tasks, and what only the leader remembers.

mod endpoints;
mod reconciliation;
mod sticky;
mod topology;
mod view;

pub use sticky::{TaskGroup, TaskMember, TaskTarget, assign as assign_tasks};
pub use view::problem;

use super::{errors::*, kafka_heartbeat::*, metadata::topic_metadata, target::update_target};
use crate::{
    command::*,
    draft::{ClassicEffect, ClassicTimer, Draft},
    records::*,
    types::{classic::ClassicPhase, ids::*, shared::Shared, state::*, streams::*, topics::*},
};
use std::collections::BTreeMap;

/// The name of the assignor.
pub const ASSIGNOR: &str = "sticky";

pub fn heartbeat(
    draft: &mut Draft,
    group: &GroupId,
    h: &ConsumerHeartbeat,
    s: &StreamsHeartbeat,
) -> Result<Response, GroupError> {
    if s.describes {
        return view::describe(draft, group);
    }
    validate(h, s)?;
    if h.epoch < 0 {
        return leave_application(draft, group, h, s);
    }
    let is_new = draft.group().is_none_or(|g| g.streams.is_none());
    let was_empty = draft.group().is_none_or(|g| g.members.is_empty());
    open_group(draft, group, h)?;
    let Admitted { member: id, before, had, .. } = admit(draft, group, h)?;
    let new = merge_metadata(&before, h, s);
    let mut cause = (changes_target(&before, &new, had.as_deref())).then(|| match had {
        None => format!("{id} joined"),
        Some(_) => format!("{id} changed its process, its tags or its timeout"),
    });
    if before != new {
        let metadata = Box::new(new);
        draft.add_record(Record::MemberUpdated { member: id.clone(), metadata });
    }
    let topology = adopt_topology(draft, s, was_empty)?;
    cause = cause.or(refresh(draft, group, topology)?);
    check_tasks(require_group(draft, group)?, &id, s)?;
    if let Some(cause) = cause {
        draft.bump_epoch(if h.epoch == 0 { "joined" } else { "changed" }, cause, Some(&id));
    }
    update_session(draft, group, &id);
    let mut memory = Memory::load(draft, is_new, was_empty);
    if had.is_none() {
        // An earlier member with this id may have reported some.
        memory.now.offsets.remove(&id);
    }
    memory.update(draft, &id, s);
    memory.save(draft);
    match waits_for_members(draft, was_empty) {
        true => {}
        // The interval between targets counts from the first one.
        false if was_empty => record_target(draft),
        false => update_target(draft),
    }
    reconciliation::reconcile(draft, &id, s);
    let g = require_group(draft, group)?;
    let m = g.members.get(&id).ok_or_else(|| unknown_member(&id))?;
    let view = view::respond(g, m, h, s, had.as_deref(), &mut memory);
    // A client that lacks a source topic ends after two intervals.
    let heartbeat_interval_ms =
        match view.statuses.iter().any(|s| s.code == StreamsStatus::MISSING_SOURCE_TOPICS) {
            true => g.config.streams.heartbeat_interval_ms,
            false => super::view::interval_ms(g, m),
        };
    let response = ConsumerView {
        member: id.clone(),
        epoch: m.epoch,
        heartbeat_interval_ms,
        assignment: None,
        streams: Some(Box::new(view)),
    };
    memory.save(draft);
    Ok(Response::ConsumerGroupHeartbeat(response))
}

/// An instance that shuts the application down usually leaves with the same heartbeat.
fn leave_application(
    draft: &mut Draft,
    group: &GroupId,
    h: &ConsumerHeartbeat,
    s: &StreamsHeartbeat,
) -> Result<Response, GroupError> {
    let known = draft.group().filter(|g| g.streams.is_some());
    known.ok_or_else(|| unknown_member(&h.member))?;
    let response = leave(draft, group, h)?;
    let mut memory = Memory::load(draft, false, false);
    memory.update(draft, &h.member, s);
    memory.save(draft);
    Ok(response)
}

/// Checks that do not depend on the group.
fn validate(h: &ConsumerHeartbeat, s: &StreamsHeartbeat) -> Result<(), GroupError> {
    let invalid = |field: &str, detail: &str| {
        Err(GroupError::Invalid { field: field.into(), detail: detail.into() })
    };
    let lists = [&s.active, &s.standby, &s.warmup];
    let has_lists = lists.iter().filter(|l| l.is_some()).count();
    match h.epoch {
        _ if h.member.as_str().is_empty() => invalid("member_id", "required"),
        e if e < STATIC_LEAVE_EPOCH => invalid("member_epoch", "must be -2 or more"),
        STATIC_LEAVE_EPOCH if h.instance_id.is_none() => {
            invalid("instance_id", "required when a static member leaves temporarily")
        }
        e if e < 0 => Ok(()),
        0 if h.rebalance_timeout_ms < 0 => {
            invalid("rebalance_timeout_ms", "required when a member joins")
        }
        0 if s.topology.is_none() => invalid("topology_metadata", "required when a member joins"),
        0 if s.process.is_none() => invalid("process_id", "required when a member joins"),
        0 if lists.iter().any(|l| l.as_ref().is_none_or(|l| !l.is_empty())) => {
            invalid("tasks", "a member that joins sends three empty lists")
        }
        e if e > 0 && s.topology.is_some() => {
            invalid("topology_metadata", "only a member that joins sends it")
        }
        _ if has_lists != 0 && has_lists != lists.len() => {
            invalid("tasks", "send the lists of active, standby and warm-up tasks together")
        }
        _ if has_duplicate(s.offsets.as_ref()) || has_duplicate(s.end_offsets.as_ref()) => {
            invalid("task_offsets", "a task is named twice")
        }
        _ => s.topology.as_ref().map_or(Ok(()), topology::check),
    }
}

fn has_duplicate(offsets: Option<&Vec<(Partition, i64)>>) -> bool {
    let Some(offsets) = offsets else { return false };
    offsets.iter().map(|(t, _)| t).collect::<std::collections::BTreeSet<_>>().len() < offsets.len()
}

/// Whether the tasks that a request reports are among those of the member. Only then an earlier
/// epoch is that of a retry.
pub fn has_only_assigned(m: &Member, s: &StreamsHeartbeat) -> bool {
    let (Some(active), Some(standby), Some(warmup)) = (&s.active, &s.standby, &s.warmup) else {
        return false;
    };
    active.iter().all(|t| m.assigned.contains_key(t))
        && m.streams.as_ref().is_some_and(|has| standby.is_subset(&has.standby))
        && warmup.is_empty()
}

/// Makes sure that the member can join a streams group. A group of another protocol becomes one if it
/// has no members.
fn open_group(draft: &mut Draft, group: &GroupId, h: &ConsumerHeartbeat) -> Result<(), GroupError> {
    let Some(g) = draft.group().filter(|g| g.streams.is_none()) else {
        return match draft.group() {
            // The member was in a group that is gone. It can join again, while "no such group"
            // would end its process.
            None if h.epoch != 0 => Err(unknown_member(&h.member)),
            _ => Ok(()),
        };
    };
    if h.epoch != 0 {
        return Err(unknown_member(&h.member));
    }
    let is_unused = g.members_count() == 0 && g.holds.is_empty();
    match g.classic.as_deref() {
        Some(c) if is_unused && c.phase == ClassicPhase::Empty => {
            draft.add_record(Record::Classic(Box::new(ClassicRecord::Closed)));
            Ok(())
        }
        None if is_unused => Ok(()),
        _ => Err(GroupError::NotConvertible {
            group: group.clone(),
            reason: "it has members of another protocol: stop them first".into(),
        }),
    }
}

/// Ends a streams group without members when a member of another protocol joins it. A group with
/// members refuses that member.
pub fn leave_protocol(draft: &mut Draft, group: &GroupId, epoch: Epoch) -> Result<(), GroupError> {
    let Some(g) = draft.group().filter(|g| g.streams.is_some()) else { return Ok(()) };
    if epoch != 0 || !g.members.is_empty() {
        return Err(GroupError::NotConvertible {
            group: group.clone(),
            reason: "it belongs to a Kafka Streams application".into(),
        });
    }
    let (revision, topics) = (g.metadata_revision, BTreeMap::new());
    draft.add_record(Record::Topics { revision, topics, streams: None });
    Ok(())
}

/// For requests that would change or predict the target with an assignor for partitions.
pub fn refuse_streams(g: &Group) -> Result<(), GroupError> {
    if g.streams.is_none() {
        return Ok(());
    }
    Err(GroupError::Invalid {
        field: "group".into(),
        detail: "it belongs to a Kafka Streams application, which this request does not support"
            .into(),
    })
}

fn merge_metadata(
    before: &MemberMetadata,
    h: &ConsumerHeartbeat,
    s: &StreamsHeartbeat,
) -> MemberMetadata {
    let old = before.streams.as_deref().cloned().unwrap_or_default();
    let streams = StreamsMetadata {
        process: s.process.clone().unwrap_or(old.process),
        endpoint: s.endpoint.clone().or(old.endpoint),
        tags: s.tags.clone().unwrap_or(old.tags),
        topology_epoch: s.topology.as_ref().map_or(old.topology_epoch, |t| t.epoch),
    };
    MemberMetadata {
        rack: h.rack.clone().or_else(|| before.rack.clone()),
        rebalance_timeout_ms: u64::try_from(h.rebalance_timeout_ms)
            .unwrap_or(before.rebalance_timeout_ms),
        client: h.client.clone(),
        streams: Some(Box::new(streams)),
        ..before.clone()
    }
}

/// Whether the metadata of a member call for a new target. Where a client connects from does not. A
/// static member that returns may also have another endpoint or timeout.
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
    s: &StreamsHeartbeat,
    was_empty: bool,
) -> Result<Shared<Topology>, GroupError> {
    let current = draft.group().and_then(|g| g.streams.as_ref()).map(|s| &s.topology);
    match (&s.topology, current) {
        (Some(new), None) => Ok(new.clone().into()),
        (Some(new), Some(old)) if was_empty && *new != **old => Ok(new.clone().into()),
        // A member with an earlier topology waits. Its response says so.
        (Some(new), Some(old)) if new.epoch >= old.epoch && *new != **old => {
            Err(GroupError::Invalid {
                field: "topology_metadata".into(),
                detail:
                    "the members of the group run another topology: stop all of them before you \
                         start the new version of the application"
                        .into(),
            })
        }
        (_, Some(old)) => Ok(old.clone()),
        (None, None) => Err(GroupError::Invalid {
            field: "topology_metadata".into(),
            detail: "the group has none yet".into(),
        }),
    }
}

/// Takes over changed topics and settings. Returns why a new target is needed, if it is.
fn refresh(
    draft: &mut Draft,
    group: &GroupId,
    topology: Shared<Topology>,
) -> Result<Option<String>, GroupError> {
    let g = require_group(draft, group)?;
    let has_topology = g.streams.as_ref().is_some_and(|s| s.topology == topology);
    if draft.image_is_behind() {
        // An earlier image knows less than the group. A newer one follows soon.
        return if has_topology { Ok(None) } else { Err(loading(draft, g)) };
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
    let cause = match g.streams.as_deref() {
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

/// Whether the group has the task now. It may be in a target from before a topic was deleted.
fn has_task(g: &Group, t: &Partition) -> bool {
    g.topics.get(&t.topic).is_some_and(|x| (0..x.partitions).contains(&t.partition))
}

/// Refuses a report about tasks that the topology does not have. A member may still run those that it
/// had before a topic became smaller.
fn check_tasks(g: &Group, id: &MemberId, s: &StreamsHeartbeat) -> Result<(), GroupError> {
    if g.streams.as_ref().is_none_or(|s| !s.is_ready) {
        return Ok(());
    }
    let member = g.members.get(id);
    let had = |t: &Partition| member.is_some_and(|m| m.has_task(t));
    let reported = [&s.active, &s.standby, &s.warmup];
    match reported.into_iter().flatten().flatten().find(|t| !has_task(g, t) && !had(t)) {
        None => Ok(()),
        Some(t) => Err(GroupError::Invalid {
            field: "tasks".into(),
            detail: format!("the topology has no task {}_{}", subtopology_of(t), t.partition),
        }),
    }
}

/// A Kafka member has no lease, so a shorter session is enforced at once.
fn update_session(draft: &mut Draft, group: &GroupId, id: &MemberId) {
    if draft.image_is_behind() {
        return;
    }
    let session = draft.context.metadata.config_of(group).streams.session_timeout_ms;
    let differs =
        |m: &Member| (m.session_advertised_ms, m.session_enforced_ms) != (session, session);
    if draft.group().and_then(|g| g.members.get(id)).is_some_and(|m| differs(m)) {
        let (member, advertised_ms, enforced_ms) = (id.clone(), session, session);
        draft.add_record(Record::Session { member, advertised_ms, enforced_ms });
    }
}

/// The first target of a group waits for more members, so that the first one does not get all tasks
/// and loses most of them again.
fn waits_for_members(draft: &mut Draft, was_empty: bool) -> bool {
    let delay_ms = draft.group().map_or(0, |g| g.config.streams.initial_delay_ms);
    if was_empty && delay_ms > 0 {
        draft.effects.push(ClassicEffect::ArmIfAbsent(ClassicTimer::FirstTarget, delay_ms));
        return true;
    }
    draft.context.timing.first_target_waits()
}

/// What the leader remembers, while a heartbeat is decided.
pub struct Memory {
    now: StreamsMemory,
    saved: StreamsMemory,
    /// The memory starts with the next heartbeat.
    is_new: bool,
}

impl Memory {
    fn load(draft: &Draft, is_new: bool, was_empty: bool) -> Memory {
        let saved = draft.context.timing.streams().cloned().unwrap_or_default();
        let mut now = if is_new { StreamsMemory::default() } else { saved.clone() };
        if was_empty {
            now.shutdown = None;
        }
        Memory { now, saved, is_new }
    }
    /// Adds what a heartbeat reports.
    fn update(&mut self, draft: &Draft, id: &MemberId, s: &StreamsHeartbeat) {
        let now = &mut self.now;
        if s.shutdown {
            now.shutdown = Some(id.clone());
        }
        if s.offsets.is_some() || s.end_offsets.is_some() {
            let known = now.offsets.entry(id.clone()).or_default();
            let collect = |all: &Vec<(Partition, i64)>| all.iter().cloned().collect();
            if let Some(offsets) = &s.offsets {
                known.offsets = collect(offsets);
            }
            if let Some(offsets) = &s.end_offsets {
                known.end_offsets = collect(offsets);
            }
        }
        if let Some(g) = draft.group() {
            now.offsets.retain(|m, _| g.members.contains_key(m));
        }
    }
    fn save(&mut self, draft: &mut Draft) {
        if self.now != self.saved {
            self.saved = self.now.clone();
            draft.effects.push(ClassicEffect::Remember(Box::new(self.now.clone())));
        }
    }
}

/// The initial delay or the interval between targets has passed.
pub fn compute_target(draft: &mut Draft) {
    if draft.group().and_then(|g| g.streams.as_ref()).is_some_and(|s| s.is_ready) {
        update_target(draft);
    }
}

/// What the leader remembers after this draft.
fn remembered<'a>(draft: &'a Draft<'_>) -> Option<&'a StreamsMemory> {
    let saved = draft.effects.iter().rev().find_map(|e| match e {
        ClassicEffect::Remember(memory) => Some(&**memory),
        _ => None,
    });
    saved.or(draft.context.timing.streams())
}

/// The tasks that the members of a streams group get at the next target.
pub fn next_tasks(g: &Group, s: &StreamsGroup, memory: Option<&StreamsMemory>) -> TaskTarget {
    let member = |(id, m): (&MemberId, &Shared<Member>)| {
        let offsets = memory.and_then(|x| x.offsets.get(id)).map(|o| o.offsets.clone());
        let has = m.streams.as_deref();
        let member = TaskMember {
            process: m.process().unwrap_or_default().into(),
            active: m.assigned.keys().cloned().collect(),
            standby: has.map(|s| s.standby.clone()).unwrap_or_default(),
            offsets: offsets.unwrap_or_default(),
        };
        (id.clone(), member)
    };
    let groups = s.topology.subtopologies.iter().filter_map(|(id, x)| {
        let tasks = g.topics.get(&subtopology_topic(id))?.partitions;
        Some(TaskGroup { subtopology: id.clone(), tasks, is_stateful: x.is_stateful() })
    });
    let groups: Vec<TaskGroup> = groups.collect();
    assign_tasks(&g.members.iter().map(member).collect(), &groups, s.standbys as usize)
}

/// Records the target of a streams group for the present group epoch.
pub fn record_target(draft: &mut Draft) {
    let Some(g) = super::withheld::group_to_assign(draft) else { return };
    let Some(s) = g.streams.as_deref() else { return };
    let target = next_tasks(&g, s, remembered(draft));
    let mut inputs = TargetInputs::default();
    let mut assignment = BTreeMap::new();
    for (id, (active, standby)) in target {
        assignment.insert(id.clone(), active.into_iter().collect());
        if !standby.is_empty() {
            inputs.standbys.insert(id, standby);
        }
    }
    let epoch = g.epoch;
    draft.add_record(Record::Target { epoch, assignment, inputs });
}
