//! Records what a member has stated, and forgets the partitions that it gave up long ago. The rules
//! for making statements are in `http/statements.rs`. This part is separate, because targets and
//! administrators need it too.

use crate::{
    draft::Draft,
    records::Record,
    types::{ids::*, state::*, statements::*},
};

/// Whether this leader can record statements. It needs current metadata for that.
pub fn accepts_statements(draft: &Draft) -> bool {
    !draft.image_is_behind()
}

/// Records changed statements of the member's present process.
pub fn update_statements(draft: &mut Draft, id: &MemberId, change: impl FnOnce(&mut Statements)) {
    let Some(member) = draft.member(id) else { return };
    let mut stated = member.statements().cloned().unwrap_or_default();
    stated.incarnation = member.incarnation;
    // Only grants that the member still has can be taken.
    stated.taken.retain(|p, _| member.taken(p).is_some());
    change(&mut stated);
    let metadata = MemberMetadata { stated: Some(Box::new(stated)), ..MemberMetadata::of(member) };
    draft.add_record(Record::MemberUpdated { member: id.clone(), metadata: Box::new(metadata) });
}

/// Forgets the given-up partitions whose time ends at `time_ms` or earlier, in one pool or in all.
pub fn forget_given_up(draft: &mut Draft, time_ms: u64, pool: Option<&PoolName>) {
    let Some(g) = draft.share().filter(|_| accepts_statements(draft)) else { return };
    let is_over = |p: &Partition, x: &GivenUp| {
        x.until_ms <= time_ms && pool.is_none_or(|pool| g.pool_of(p) == pool)
    };
    let has_passed = |s: &Statements| s.given_up.iter().any(|(p, x)| is_over(p, x));
    for (id, _) in g.members.iter().filter(|(_, m)| m.statements().is_some_and(has_passed)) {
        update_statements(draft, id, |s| s.given_up.retain(|p, x| !is_over(p, x)));
    }
}
