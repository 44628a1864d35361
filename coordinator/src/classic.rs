//! Classic groups: JoinGroup, SyncGroup, Heartbeat, LeaveGroup and OffsetCommit by clients of
//! Kafka's classic protocol.
//!
//! A rebalance has two phases. In the join phase every member states its strategies; it ends with a
//! new generation and its list of members. In the sync phase one of them, the assigning member,
//! submits the assignment. The coordinator does not read metadata and assignments, so any protocol
//! type works.
//!
//! The replicated state ([`ClassicGroup`]) contains the generation, the phase, and for each member
//! its metadata, assignment and session timeout. So no response reveals a generation that the next
//! leader could contradict.
//!
//! The leader's [`VolatileState`] contains the waiting requests, the members that have not synced,
//! and the ids that were assigned but not used yet. A new leader starts without it: all timers
//! start at full length, and clients repeat their requests. A join phase continues. In a sync phase
//! the assigning member computes the assignment again.
//!
//! `join`, `sync`, `leave` and `rebalance` contain the rules; `shard/classic.rs` connects them to
//! the queue and the timers of the shard.

pub mod join;
pub mod leave;
pub mod rebalance;
mod returned;
pub mod sync;
pub mod volatile_state;

pub use crate::{
    command::classic::*,
    draft::{ClassicEffect, ClassicTimer},
    records::{ClassicRecord, ConvertedMember, DowngradedGroup},
    types::{
        classic::*,
        config::{ClassicConfig, MigrationPolicy},
    },
};
pub use volatile_state::{Transition, VolatileState};

use crate::types::ids::*;
use std::sync::Arc;

/// Checks that the member exists and that the instance id, if any, belongs to it.
pub(crate) fn validate_member(
    c: &ClassicGroup,
    member: &MemberId,
    instance_id: Option<&InstanceId>,
) -> Result<(), ClassicCode> {
    if let Some(instance) = instance_id {
        match c.static_members.get(instance) {
            None => return Err(ClassicCode::UnknownMemberId),
            Some(holder) if holder != member => return Err(ClassicCode::FencedInstanceId),
            Some(_) => {}
        }
    }
    if c.members.contains_key(member) { Ok(()) } else { Err(ClassicCode::UnknownMemberId) }
}
/// All members with their metadata for the generation's strategy, from which the assigning member
/// computes the assignment.
pub(crate) fn generation_members(c: &ClassicGroup) -> Vec<GenerationMember> {
    let protocol = c.protocol.as_deref().unwrap_or("");
    let one = |(id, m): (&MemberId, &Arc<ClassicMember>)| GenerationMember {
        member: id.clone(),
        instance_id: m.instance_id.clone(),
        metadata: m.metadata(protocol).cloned().unwrap_or_default(),
    };
    c.members.iter().map(one).collect()
}
