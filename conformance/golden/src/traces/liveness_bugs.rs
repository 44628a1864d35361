//! Bugs of Kafka that refuse rightful members or keep members waiting.
//!
//! A refused join changes nothing in Kafka, so the replayed shard does not get it; a copy shows
//! what Baton does.

use super::{trace::TraceStep, trace_replay::TraceReplay};
use baton_coordinator::{
    consumer_protocol::ConsumerProtocolAssignment,
    decide::classic::VolatileState,
    records::ClassicRecord,
    records::{LogEntry, Record},
    types::classic::ClassicPhase,
    types::{
        ids::*,
        state::{Group, STATIC_LEAVE_EPOCH},
        topics::Metadata,
    },
};
use serde_json::Value;
use std::collections::BTreeSet;

/// The static member that computes the assignment restarts, and partitions have no owner. Kafka
/// tells it to skip the assignment, so they keep none. Baton starts a rebalance.
pub const UNASSIGNED_AT_RETURN: &str = "unassigned-at-return";
/// A static member repeats its own join, as clients do when the response was lost. Kafka refuses it
/// with an error that ends the client (apache/kafka#23542). Baton responds as to a dynamic member.
pub const OWN_JOIN_REFUSED: &str = "own-join-refused";
/// A process joins a full group under the instance id of a member. Kafka refuses it for the size of
/// the group, although the group would not get larger (KAFKA-20601). Baton lets it take the place
/// of a member that has left temporarily.
pub const FULL_FOR_ITS_OWN: &str = "full-for-its-own";
/// Kafka's classic groups treat an assigned member id like a member, even if it is never used: a
/// rebalance waits for it, and starts or ends when it leaves or expires (librdkafka#5569). After a
/// static member was replaced, it also waits for a sync under the old id. Baton ignores such ids.
/// From there on the two groups are in different generations, so the comparison ends.
pub const UNUSED_IDS: &str = "unused-ids";

/// The rule and Kafka's error, if Kafka refuses this join and Baton does not.
pub fn refused_join(
    world: &TraceReplay,
    i: usize,
    step: &TraceStep,
) -> Result<Option<(&'static str, &'static str)>, String> {
    let Some(group) = world.group().filter(|_| step.op == "hb" && step.number("e") == 0) else {
        return Ok(None);
    };
    let instance = step.maybe("inst").map(InstanceId::from);
    let Some(holder) = instance.and_then(|i| group.instances.get(&i).cloned()) else {
        return Ok(None);
    };
    let has_left = group.members[&holder].epoch == STATIC_LEAVE_EPOCH;
    let id = world.names.id(step.text("m"));
    let response = |outcome: &Value| outcome[0][0]["err"].as_str().map(String::from);
    if !group.members.contains_key(&id) && group.members.len() >= world.members_max {
        let (own, expected) = (
            world.outcome(i, step, None)?,
            if has_left { "NONE" } else { "UNRELEASED_INSTANCE_ID" },
        );
        let members = own[1]["members"].as_object().map_or(0, serde_json::Map::len);
        if response(&own).as_deref() != Some(expected) || members != group.members.len() {
            return Err(format!("a join for a place in a full group: Baton did {own}"));
        }
        return Ok(Some((FULL_FOR_ITS_OWN, "GROUP_MAX_SIZE_REACHED")));
    }
    if holder != id || has_left || group.members[&id].classic.is_some() {
        return Ok(None);
    }
    let (own, dynamic) = (world.outcome(i, step, None)?, world.outcome(i, step, Some(""))?);
    if own != dynamic {
        return Err(format!("a repeated join: Baton did {own}, for a dynamic member {dynamic}"));
    }
    // An invalid request is refused for another reason by both.
    let is_accepted = response(&own).as_deref() == Some("NONE");
    Ok(is_accepted.then_some((OWN_JOIN_REFUSED, "UNRELEASED_INSTANCE_ID")))
}

/// Whether Kafka would not end the join phase with this entry: an assigned id is unused, and the
/// time limit of the phase has not passed.
pub fn waits_for_id(entry: &LogEntry, volatile: Option<&VolatileState>, timed_out: bool) -> bool {
    let ends_join_phase = |r: &Record| matches!(r, Record::Classic(c) if matches!(**c, ClassicRecord::Generation { .. }));
    !timed_out
        && volatile.is_some_and(|v| !v.pending_joins.is_empty())
        && entry.batches.iter().flat_map(|b| &b.records).any(ends_join_phase)
}

/// Whether this process replaces a static member that has not synced.
pub fn replaces_unsynced_member(
    group: Option<&Group>,
    volatile: Option<&VolatileState>,
    instance: &InstanceId,
) -> bool {
    let (Some(c), Some(v)) = (group.and_then(|g| g.classic.as_deref()), volatile) else {
        return false;
    };
    c.phase == ClassicPhase::Stable
        && c.static_members.get(instance).is_some_and(|m| v.pending_sync.contains(m))
}

/// Whether the static member that computes the assignment returns to a stable group, in which the
/// last partition of a subscribed topic has no owner.
pub fn returns_to_unassigned_partitions(
    group: Option<&Group>,
    metadata: &Metadata,
    instance: &InstanceId,
) -> bool {
    let Some(c) = group.and_then(|g| g.classic.as_deref()) else { return false };
    let assignments =
        c.members.values().filter_map(|m| ConsumerProtocolAssignment::decode(&m.assignment.0).ok());
    let assigned: BTreeSet<Partition> = assignments.flat_map(|a| a.partitions).collect();
    let lacks_owner = |p: &Partition| {
        let last = metadata.topics.get(&p.topic).map_or(p.partition, |t| t.partitions - 1);
        !assigned.contains(&Partition { topic: p.topic.clone(), partition: last })
    };
    c.phase == ClassicPhase::Stable
        && c.static_members.get(instance) == c.assigning_member.as_ref()
        && assigned.iter().any(lacks_owner)
}

/// Whether Kafka starts or ends a rebalance when this id leaves or expires, although no member uses
/// it.
pub fn follows_unused_id(
    group: Option<&Group>,
    volatile: Option<&VolatileState>,
    id: &MemberId,
    leaves: bool,
) -> bool {
    let (Some(c), Some(v)) = (group.and_then(|g| g.classic.as_deref()), volatile) else {
        return false;
    };
    v.pending_joins.contains_key(id)
        && match c.phase {
            ClassicPhase::Empty => false,
            ClassicPhase::Preparing => v.joining.len() == c.members.len(),
            ClassicPhase::Completing | ClassicPhase::Stable => leaves,
        }
}
