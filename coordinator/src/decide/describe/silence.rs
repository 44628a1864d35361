//! The partitions of silent members, which stand still until they return or their sessions end.

use crate::{
    consumer_protocol::ConsumerProtocolAssignment,
    decide::{late_members::silent_members, removal::partitions_of},
    timer::Timing,
    types::{ids::*, state::*},
};
use serde::{Deserialize, Serialize};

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
