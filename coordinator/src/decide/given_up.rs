//! Records what a member has stated, and forgets the partitions that it gave up long ago. The rules
//! for making statements are in `http/statements.rs`; targets and administrators need this part too.

use crate::{
    draft::Draft,
    records::Record,
    types::{encoding::FeatureLevel, ids::*, state::*, statements::*},
};

/// Whether this leader can record statements. Nodes of earlier feature levels cannot read them.
pub fn accepts_statements(draft: &Draft) -> bool {
    draft.context.metadata.feature_level >= FeatureLevel::V0_2 && !draft.image_is_behind()
}

/// Records changed statements of the member's present process.
pub fn update_statements(draft: &mut Draft, id: &MemberId, change: impl FnOnce(&mut Statements)) {
    let Some(m) = draft.member(id) else { return };
    let mut stated = m.statements().cloned().unwrap_or_default();
    stated.incarnation = m.incarnation;
    // Only grants that the member still has can be taken.
    stated.taken.retain(|p, _| m.taken(p).is_some());
    change(&mut stated);
    let metadata = MemberMetadata { stated: Some(Box::new(stated)), ..MemberMetadata::of(m) };
    draft.add_record(Record::MemberUpdated { member: id.clone(), metadata: Box::new(metadata) });
}

/// Forgets the given-up partitions whose time ends at `time_ms` or earlier. After an outage, it also
/// forgets those that work again, unless their member has kept failing for longer than the others.
pub fn forget_given_up(draft: &mut Draft, time_ms: u64) {
    let Some(g) = draft.share().filter(|_| accepts_statements(draft)) else { return };
    let outage = draft.checkup().and_then(|c| Some((c.outage_end(&g)?, c)));
    for (id, m) in &g.members {
        let Some(Statements { given_up, .. }) = m.statements() else { continue };
        let recovered = outage.as_ref().filter(|(end, _)| {
            !m.assigned.is_empty() || given_up.values().all(|x| x.until_ms <= *end)
        });
        let lasts = |p: &Partition, x: &GivenUp| {
            x.until_ms > time_ms && recovered.is_none_or(|(_, c)| c.health.stall(&g, p).is_some())
        };
        if !given_up.iter().all(|(p, x)| lasts(p, x)) {
            update_statements(draft, id, |s| s.given_up.retain(|p, x| lasts(p, x)));
        }
    }
}
