//! Checks that several protocols make, and their errors.

use crate::{
    command::{Blockers, GroupError, NAMED_MAX, classic::ClassicCode},
    draft::Draft,
    types::{config::Limits, ids::*, state::Group},
};
use std::collections::{BTreeMap, BTreeSet};

/// The drafted group, or the error that names the missing group.
pub fn require_group<'a>(draft: &'a Draft, group: &GroupId) -> Result<&'a Group, GroupError> {
    draft.group().ok_or_else(|| GroupError::UnknownGroup { group: group.clone() })
}

pub fn unknown_member(member: &MemberId) -> GroupError {
    GroupError::UnknownMember { member: member.clone() }
}

/// Refuses a request because of one field.
pub fn invalid<T>(field: &str, detail: impl Into<String>) -> Result<T, GroupError> {
    Err(GroupError::Invalid { field: field.into(), detail: detail.into() })
}

/// Refuses an assignor that members may not request.
pub fn check_assignor(limits: &Limits, name: Option<&String>) -> Result<(), GroupError> {
    match name.filter(|name| !limits.assignors.contains(name)) {
        Some(name) => Err(GroupError::UnsupportedAssignor { name: name.clone() }),
        None => Ok(()),
    }
}

/// Why the instance id in a Kafka member's request is not its own.
pub enum WrongInstance<'a> {
    /// No member has it.
    Unknown,
    /// Another member has it.
    Fenced(&'a InstanceId),
}

impl WrongInstance<'_> {
    pub fn error(&self, member: &MemberId) -> GroupError {
        match *self {
            WrongInstance::Unknown => unknown_member(member),
            WrongInstance::Fenced(i) => GroupError::FencedInstanceId { instance: i.clone() },
        }
    }
    pub fn classic_code(&self) -> ClassicCode {
        match self {
            WrongInstance::Unknown => ClassicCode::UnknownMemberId,
            WrongInstance::Fenced(_) => ClassicCode::FencedInstanceId,
        }
    }
}

/// Checks that the instance id, if the request has one, belongs to the member.
pub fn check_instance<'a>(
    instances: &BTreeMap<InstanceId, MemberId>,
    member: &MemberId,
    instance: Option<&'a InstanceId>,
) -> Result<(), WrongInstance<'a>> {
    let Some(instance) = instance else { return Ok(()) };
    match instances.get(instance) {
        None => Err(WrongInstance::Unknown),
        Some(owner) if owner != member => Err(WrongInstance::Fenced(instance)),
        Some(_) => Ok(()),
    }
}

/// The request names an assignment revision that the member never received.
pub fn revision_ahead(own: AssignmentRevision) -> GroupError {
    GroupError::Invalid {
        field: "assignment_revision".into(),
        detail: format!(
            "it is above the revision {} of the member: send the revision of the last response",
            own.0
        ),
    }
}

/// The group still holds partitions of removed members.
pub fn draining(draft: &Draft, group: &Group) -> GroupError {
    let remaining = |(m, incarnation): &(&MemberId, Incarnation)| {
        draft.context.timing.hold_remaining(m, *incarnation)
    };
    let remaining_ms = group.newest_holds().keys().map(remaining).max().unwrap_or(0);
    let members: BTreeSet<&MemberId> = group.holds.values().map(|h| &h.member).collect();
    let removed = Blockers {
        count: members.len() as u64,
        first: members.into_iter().take(NAMED_MAX).cloned().collect(),
        remaining_ms,
    };
    GroupError::GroupDraining { holds: group.holds.len() as u64, remaining_ms, removed }
}

/// The group has members.
pub fn non_empty(draft: &Draft, group: &Group) -> GroupError {
    let blockers = blockers(draft, group.session_timeouts());
    GroupError::NonEmptyGroup { members: blockers.count, blockers }
}

/// Maximum number of members whose remaining session is looked up. The others count with a full
/// session, because the search would take long in a large group.
const EXACT_SESSIONS: u64 = 1_000;

/// Describes members, each given with its session timeout.
pub fn blockers<'a>(draft: &Draft, members: impl Iterator<Item = (&'a MemberId, u64)>) -> Blockers {
    let mut found = Blockers::default();
    for (id, session_ms) in members {
        found.count += 1;
        if found.first.len() < NAMED_MAX {
            found.first.push(id.clone());
        }
        let remaining_ms = if found.count <= EXACT_SESSIONS {
            draft.context.timing.session_remaining(id)
        } else {
            session_ms
        };
        found.remaining_ms = found.remaining_ms.max(remaining_ms);
    }
    found
}

/// Refuses a request if the metadata image is older than what the group has recorded (`safety.md`
/// 23).
pub fn require_current_metadata(draft: &Draft) -> Result<(), GroupError> {
    let have = draft.context.metadata.revision;
    match draft.group().filter(|_| draft.image_is_behind()) {
        Some(g) => Err(GroupError::Loading { have, need: g.metadata_revision }),
        None => Ok(()),
    }
}
