//! Expiry of tombstones, and the record that makes it safe: a process can use `predecessor_dead` only
//! once (`safety.md` 6). Otherwise a late copy of a forgotten join would evict a live member.

use crate::{
    command::Heartbeat,
    draft::Draft,
    records::Record,
    types::{encoding::FeatureLevel, tombstones::*},
};

/// Records whether an accepted join has used `predecessor_dead`.
pub fn record_claim(draft: &mut Draft, h: &Heartbeat) {
    // A leader with old metadata must not leave a gap in a list that has begun.
    let has_list = draft.group().is_some_and(|g| g.claimants.is_some());
    if has_list && h.predecessor_dead {
        let fingerprints = vec![fingerprint(&h.member, h.incarnation)];
        draft.add_record(Record::Claimants { fingerprints });
    }
}

/// Begins the list of claimants. Every process that has joined before may be one.
pub fn begin_claimants(draft: &mut Draft) {
    let has_level = draft.context.metadata.feature_level >= FeatureLevel::V0_5;
    let Some(g) = draft.group().filter(|g| has_level && g.claimants.is_none()) else { return };
    let former = g.fenced.iter().chain(&g.departed).map(|(id, i)| fingerprint(id, *i));
    let members = g.members.iter().filter(|(_, m)| !m.is_kafka());
    let fingerprints =
        former.chain(members.map(|(id, m)| fingerprint(id, m.incarnation))).collect();
    draft.add_record(Record::Claimants { fingerprints });
}

pub fn expire(draft: &mut Draft, tombstones: &Tombstones) {
    begin_claimants(draft);
    draft.add_record(Record::TombstonesExpired(Box::new(tombstones.clone())));
}
