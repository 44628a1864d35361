//! Members that have missed a heartbeat. Their partitions stand still until the members return or
//! their sessions end. Only the leader of the shard knows them, from its timers.

use crate::{
    consumer_protocol::ConsumerProtocolAssignment,
    decide::removal::partitions_of,
    timer::Timing,
    types::{classic::ClassicPhase, ids::*, state::*},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The silent members of a group that have partitions.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Silence {
    /// The one that has been silent for the longest time.
    pub member: MemberId,
    pub members: u64,
    /// Their partitions.
    pub partitions: u64,
    /// The time since the last heartbeat of `member`, ms.
    pub for_ms: u64,
}

/// Describes the silent members of a group. None if every member with partitions sends heartbeats.
pub fn group_silence(group: &Group, timing: &dyn Timing) -> Option<Silence> {
    let mut found: Option<Silence> = None;
    for (member, for_ms) in silent_members(group, timing) {
        let partitions = partitions_in_use(group, &member).len() as u64;
        if partitions == 0 {
            continue;
        }
        let longest = found.as_ref().is_none_or(|s| s.for_ms < for_ms);
        let s = found.get_or_insert(Silence {
            member: member.clone(),
            members: 0,
            partitions: 0,
            for_ms,
        });
        (s.members, s.partitions) = (s.members + 1, s.partitions + partitions);
        if longest {
            (s.member, s.for_ms) = (member, for_ms);
        }
    }
    found
}

/// The members whose next heartbeat is late by more than its interval, with the time since the last
/// one, ms. After a change of the leader the time begins again.
pub fn silent_members(group: &Group, timing: &dyn Timing) -> BTreeMap<MemberId, u64> {
    let mut silent = BTreeMap::new();
    let mut sessions = timing.sessions(group.kind()).peekable();
    let mut check = |id: &MemberId, session_ms: u64, interval_ms: u64| {
        while sessions.next_if(|(other, _)| *other < id).is_some() {}
        let Some((_, remaining)) = sessions.next_if(|(other, _)| *other == id) else { return };
        let age = session_ms.saturating_sub(remaining);
        // A member with a long poll sends its next heartbeat after the response.
        let tolerated = interval_ms + interval_ms.max(LATE_MIN_MS);
        if age > tolerated && timing.since_long_poll(id).is_none_or(|ms| ms > tolerated) {
            silent.insert(id.clone(), age);
        }
    };
    for (id, m) in &group.members {
        let interval_ms = match m.kind() {
            MemberKind::Classic(_) => m.session_enforced_ms / CLASSIC_HEARTBEATS,
            MemberKind::Consumer => {
                group.heartbeat_interval_ms().max(group.config.kafka_interval_ms())
            }
            MemberKind::Http | MemberKind::Streams(_) => group.heartbeat_interval_ms(),
        };
        check(id, m.session_enforced_ms, interval_ms);
    }
    // During a rebalance the members wait for responses instead of sending heartbeats.
    if let Some(c) = group.as_classic().filter(|c| c.phase == ClassicPhase::Stable) {
        for (id, m) in &c.members {
            check(id, m.session_timeout_ms, m.session_timeout_ms / CLASSIC_HEARTBEATS);
        }
    }
    silent
}

/// A heartbeat that is late by less is normal on a busy machine, even with a short interval.
const LATE_MIN_MS: u64 = 1_000;
/// Classic members choose their interval. Kafka asks for at least this number of heartbeats in each
/// session.
const CLASSIC_HEARTBEATS: u64 = 3;

/// The partitions that a member may use.
pub fn partitions_in_use(group: &Group, member: &MemberId) -> Vec<Partition> {
    let partitions = match group.kind() {
        GroupKind::Consumer | GroupKind::Streams(_) => {
            group.members.get(member).map(|m| partitions_of(m))
        }
        GroupKind::Classic(c) => c
            .members
            .get(member)
            .and_then(|m| ConsumerProtocolAssignment::decode(&m.assignment.0).ok())
            .map(|a| a.partitions),
    };
    partitions.unwrap_or_default()
}
