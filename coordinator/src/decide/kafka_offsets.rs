//! Commits and reads of Kafka clients, which have epochs instead of fencing tokens.

use super::{
    errors::*,
    offsets::{
        METADATA_MAX, accept, check_kafka_join, commit_to_empty_group, commit_without_token,
        offset_view, put_offsets,
    },
};
use crate::{
    command::{classic::ClassicCode, *},
    draft::Draft,
    types::{ids::*, state::*},
};

/// OffsetCommit by a Kafka member of a consumer or streams group (KIP-848, KIP-1251). Stricter than
/// Kafka, it refuses commits for a partition that another member owns (`safety.md` 17).
pub fn commit(
    draft: &mut Draft,
    group: &GroupId,
    commit: &KafkaCommit,
) -> Result<Response, GroupError> {
    if commit.epoch < 0 && draft.group().is_none_or(|g| g.members.is_empty()) {
        return commit_without_group(draft, group, &commit.offsets);
    }
    let illegal_generation =
        || GroupError::Classic { code: ClassicCode::IllegalGeneration, member: None };
    let g = match draft.group().filter(|g| !g.is_blank()) {
        Some(g) => g,
        None if commit.version < 9 => return Err(illegal_generation()),
        None => return Err(GroupError::UnknownGroup { group: group.clone() }),
    };
    let m = g.members.get(&commit.member).ok_or_else(|| unknown_member(&commit.member))?;
    match m.kind() {
        MemberKind::Http => return Err(unknown_member(&commit.member)),
        MemberKind::Classic(_) if commit.epoch > m.epoch => return Err(illegal_generation()),
        MemberKind::Consumer | MemberKind::Streams(_) if commit.version < 9 => {
            return Err(GroupError::UnsupportedVersion { version: commit.version });
        }
        MemberKind::Consumer | MemberKind::Streams(_) if commit.epoch > m.epoch => {
            return Err(GroupError::StaleMemberEpoch { received: commit.epoch, stored: m.epoch });
        }
        MemberKind::Consumer | MemberKind::Classic(_) | MemberKind::Streams(_) => {}
    }
    let (accepted, results) = accept(&commit.offsets, |o| {
        check_kafka_commit(draft, g, &commit.member, m, commit.epoch, o)?;
        let owner = g.reader_of(&o.partition).filter(|x| x.member == commit.member);
        Ok(owner.map_or(FencingToken(0), |x| x.token))
    });
    if !draft.context.limits.external_offsets {
        put_offsets(draft, &accepted, 0);
    }
    Ok(Response::Committed(results))
}

/// A consumer without a group stores its offsets in a classic group, where Kafka's tools expect
/// them.
fn commit_without_group(
    draft: &mut Draft,
    group: &GroupId,
    offsets: &[CommitOffset],
) -> Result<Response, GroupError> {
    if draft.context.limits.external_offsets && draft.group().is_none_or(|g| g.holds.is_empty()) {
        // HTTP members resume from the offsets in Baton, which this commit would not change.
        if let Some(g) = draft.group() {
            check_kafka_join(draft.context.limits, g)?;
        }
        return Ok(Response::Committed(commit_without_token(draft, offsets, |_| {})));
    }
    commit_to_empty_group(draft, offsets, |draft| {
        if draft.group().is_none_or(Group::is_blank) {
            draft.open_classic_group(group);
        }
    })
}

fn check_kafka_commit(
    draft: &Draft,
    group: &Group,
    id: &MemberId,
    member: &Member,
    epoch: Epoch,
    offset: &CommitOffset,
) -> Result<(), CommitError> {
    let (p, owned) = (&offset.partition, group.owned_with(&offset.partition));
    let topic = draft.context.metadata.topics.get(&p.topic);
    // Only a grant for the current topic counts, not one for a deleted topic of the same name.
    let grant = member
        .assigned
        .get(&owned)
        .or(member.pending.get(&owned).map(|x| &x.grant))
        .filter(|x| group.is_streams() || topic.is_some_and(|t| t.id == x.topic_id));
    let stale = if member.is_classic() {
        CommitError::IllegalGeneration
    } else {
        CommitError::StaleMemberEpoch
    };
    let has_other_owner = group.reader_of(p).is_some_and(|x| x.member != *id);
    let exists = topic.is_some_and(|t| (0..t.partitions).contains(&p.partition));
    // The system that stores the offsets has its own limit, and checks the topics itself.
    let is_stored_here = !draft.context.limits.external_offsets;
    match () {
        () if is_stored_here && offset.metadata.len() > METADATA_MAX => {
            Err(CommitError::MetadataTooLarge)
        }
        // With an earlier epoch, the member may commit for partitions that it had then and still
        // has.
        () if epoch < member.epoch && grant.is_none_or(|x| x.epoch > epoch) => Err(stale),
        () if is_stored_here && !exists => Err(CommitError::UnknownPartition),
        () if has_other_owner => Err(stale),
        () => Ok(()),
    }
}

/// Kafka's OffsetFetch. An earlier epoch of the member is accepted, because the response with the
/// newer one may be on its way. After a refusal some clients would continue at the end of the
/// partition.
pub fn fetch(
    draft: &mut Draft,
    group: &GroupId,
    fetch: &KafkaFetch,
) -> Result<Response, GroupError> {
    let asked = |g: &Group| -> Vec<OffsetView> {
        g.offsets
            .iter()
            .filter(|(p, _)| fetch.partitions.as_ref().is_none_or(|ps| ps.contains(*p)))
            .map(|(p, o)| offset_view(g, p, o))
            .collect()
    };
    let member = match &fetch.member {
        None if fetch.epoch < 0 => {
            return Ok(Response::Offsets(draft.group().map(asked).unwrap_or_default()));
        }
        None => MemberId::default(),
        Some(m) => m.clone(),
    };
    let g = require_group(draft, group)?;
    // Kafka does not check the members of classic groups here, and some clients send no generation.
    if g.is_classic() {
        return Ok(Response::Offsets(asked(g)));
    }
    let m = g.members.get(&member).ok_or(GroupError::UnknownMember { member })?;
    if fetch.epoch > m.epoch {
        return Err(GroupError::StaleMemberEpoch { received: fetch.epoch, stored: m.epoch });
    }
    Ok(Response::Offsets(asked(g)))
}
