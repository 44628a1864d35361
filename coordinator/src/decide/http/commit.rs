//! Commits of HTTP members. The token of each partition fences its offset (`safety.md` 17).

use crate::{
    command::*,
    decide::{
        errors::require_current_metadata,
        offsets::{accept, check_offset, group_with_offsets, put_offsets, topic_id},
    },
    draft::Draft,
    types::{ids::*, state::Group},
};

pub fn commit(
    draft: &mut Draft,
    group: &GroupId,
    member: &CommitMember,
    offsets: &[CommitOffset],
) -> Result<Response, GroupError> {
    let g = group_with_offsets(draft, group)?;
    // The group forgets a topic when its last subscriber leaves, and older metadata may not know
    // the topic's id.
    let is_forgotten = |p: &Partition| g.holds.contains_key(p) && !g.topics.contains_key(&p.topic);
    if offsets.iter().any(|o| is_forgotten(&o.partition)) {
        require_current_metadata(draft)?;
    }
    let (accepted, results) =
        accept(offsets, |o| check_member_commit(draft, g, member, o).map(|()| o.token));
    put_offsets(draft, &accepted, member.commit_seq);
    Ok(Response::Committed(results))
}

/// A member may commit for a partition only under the token by which it owns the partition.
fn check_member_commit(
    draft: &Draft,
    group: &Group,
    member: &CommitMember,
    offset: &CommitOffset,
) -> Result<(), CommitError> {
    check_offset(offset)?;
    match group.owners.get(&offset.partition) {
        Some(x)
            if x.member == member.member
                && x.incarnation == member.incarnation
                && x.token == offset.token =>
        {
            if is_for_deleted_topic(draft, group, &x.member, &offset.partition) {
                return Err(CommitError::UnknownPartition);
            }
        }
        Some(_) => return Err(CommitError::StaleToken),
        // The former owner of a removed key has lost it, as if it had moved.
        None if !group.has_partition(&offset.partition) && !offset.partition.topic.is_keys() => {
            return Err(CommitError::UnknownPartition);
        }
        None => return Err(CommitError::StaleToken),
    }
    match group.offsets.get(&offset.partition) {
        Some(have) if have.token == offset.token && have.seq > member.commit_seq => {
            Err(CommitError::StaleCommit)
        }
        _ => Ok(()),
    }
}

/// Whether the topic of a grant or hold was deleted. A new topic of the same name must not inherit
/// its offset.
fn is_for_deleted_topic(
    draft: &Draft,
    group: &Group,
    owner: &MemberId,
    partition: &Partition,
) -> bool {
    if let Some(held) = group.holds.get(partition).and_then(|hold| hold.topic_id) {
        return topic_id(draft, group, &partition.topic).is_none_or(|(current, _)| current != held);
    }
    let m = group.members.get(owner);
    let granted =
        m.and_then(|m| m.assigned.get(partition).or(m.pending.get(partition).map(|x| &x.grant)));
    granted.is_some_and(|x| group.topics.get(&partition.topic).is_none_or(|t| t.id != x.topic_id))
}
