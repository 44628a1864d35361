//! Commits of HTTP members. The token of each partition fences its offset (`safety.md` 17).

use crate::{
    command::*,
    decide::offsets::{accept, check_offset, group_with_offsets, put_offsets},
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
    let (accepted, results) =
        accept(offsets, |o| check_member_commit(g, member, o).map(|()| o.token));
    put_offsets(draft, &accepted, member.commit_seq);
    Ok(Response::Committed(results))
}

/// A member may commit for a partition only under the token by which it owns the partition.
fn check_member_commit(
    g: &Group,
    member: &CommitMember,
    o: &CommitOffset,
) -> Result<(), CommitError> {
    check_offset(o)?;
    match g.owners.get(&o.partition) {
        Some(x)
            if x.member == member.member
                && x.incarnation == member.incarnation
                && x.token == o.token =>
        {
            // The topic was deleted. A new topic of the same name must not inherit the offset.
            let granted = g.members.get(&x.member).and_then(|m| {
                m.assigned.get(&o.partition).or(m.pending.get(&o.partition).map(|p| &p.grant))
            });
            if granted.is_some_and(|x| {
                g.topics.get(&o.partition.topic).is_none_or(|t| t.id != x.topic_id)
            }) {
                return Err(CommitError::UnknownPartition);
            }
        }
        Some(_) => return Err(CommitError::StaleToken),
        // The former owner of a removed key has lost it, as if it had moved.
        None if !g.has_partition(&o.partition) && !o.partition.topic.is_keys() => {
            return Err(CommitError::UnknownPartition);
        }
        None => return Err(CommitError::StaleToken),
    }
    match g.offsets.get(&o.partition) {
        Some(have) if have.token == o.token && have.seq > member.commit_seq => {
            Err(CommitError::StaleCommit)
        }
        _ => Ok(()),
    }
}
