//! The members of a classic group's generation. Read-only.

use crate::{
    command::classic::*,
    decide::errors::check_instance,
    types::{classic::*, ids::*},
};
use std::sync::Arc;

/// Checks that the member exists and that the instance id, if any, belongs to it.
pub fn validate_member(
    classic: &ClassicGroup,
    member: &MemberId,
    instance_id: Option<&InstanceId>,
) -> Result<(), ClassicCode> {
    check_instance(&classic.static_members, member, instance_id)
        .map_err(|wrong| wrong.classic_code())?;
    if classic.members.contains_key(member) { Ok(()) } else { Err(ClassicCode::UnknownMemberId) }
}

/// All members with their metadata for the generation's strategy, from which the assigning member
/// computes the assignment.
pub fn generation_members(classic: &ClassicGroup) -> Vec<GenerationMember> {
    let protocol = classic.protocol.as_deref().unwrap_or("");
    let one = |(id, m): (&MemberId, &Arc<ClassicMember>)| GenerationMember {
        member: id.clone(),
        instance_id: m.instance_id.clone(),
        metadata: m.metadata(protocol).cloned().unwrap_or_default(),
    };
    classic.members.iter().map(one).collect()
}

/// The response to a join.
pub fn joined(
    classic: &ClassicGroup,
    id: &MemberId,
    members: Vec<GenerationMember>,
) -> ClassicResponse {
    ClassicResponse::Joined(Box::new(JoinedGeneration {
        member: id.clone(),
        generation: classic.generation,
        protocol_type: classic.protocol_type.clone(),
        protocol: classic.protocol.clone(),
        assigning_member: classic.assigning_member.clone().unwrap_or_default(),
        skip_assignment: false,
        members,
    }))
}
