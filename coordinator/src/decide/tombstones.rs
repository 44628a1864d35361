//! Expiry of tombstones, and the record that makes it safe: a process can use `predecessor_dead` only
//! once (`safety.md` 6). Otherwise a late copy of a forgotten join would evict a live member.

use crate::{
    command::Heartbeat,
    draft::Draft,
    records::Record,
    types::{state::Group, tombstones::*},
};

/// Whether the sender of a join uses `predecessor_dead`, or may have used it without a record. An
/// unknown process that has a revision may have done so before its group was deleted.
pub fn may_have_claimed(group: &Group, heartbeat: &Heartbeat) -> bool {
    let is_known = || {
        group.members.get(&heartbeat.member).is_some_and(|m| m.incarnation == heartbeat.incarnation)
            || group.departed.contains(&(heartbeat.member.clone(), heartbeat.incarnation))
    };
    heartbeat.predecessor_dead || heartbeat.assignment_revision.0 > 0 && !is_known()
}

/// Adds the sender of an accepted join to the claimants.
pub fn record_claim(draft: &mut Draft, heartbeat: &Heartbeat) {
    if draft.group().is_some_and(|g| g.claimants.is_some()) {
        let fingerprints = vec![fingerprint(&heartbeat.member, heartbeat.incarnation)];
        draft.add_record(Record::Claimants { fingerprints });
    }
}

/// Begins the list of claimants. Every process that has joined before may be one.
pub fn begin_claimants(draft: &mut Draft) {
    let Some(group) = draft.group().filter(|g| g.claimants.is_none()) else { return };
    let former = group.fenced.iter().chain(&group.departed).map(|(id, i)| fingerprint(id, *i));
    let members = group.members.iter().filter(|(_, m)| !m.is_kafka());
    let fingerprints =
        former.chain(members.map(|(id, m)| fingerprint(id, m.incarnation))).collect();
    draft.add_record(Record::Claimants { fingerprints });
}

pub fn expire(draft: &mut Draft, tombstones: &Tombstones) {
    begin_claimants(draft);
    draft.add_record(Record::TombstonesExpired(Box::new(tombstones.clone())));
}
