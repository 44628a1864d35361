//! What a group remembers of its former processes (`safety.md` 6, 8).

use super::{ids::*, state::Group};
use serde::{Deserialize, Serialize};

/// Identifies a process in four bytes. If two processes have the same fingerprint, one may have to
/// wait for a session, but neither gets another's partitions.
pub fn fingerprint(member: &MemberId, incarnation: Incarnation) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(member.as_str().as_bytes()), &incarnation.0.to_be_bytes())
}

/// The sorted fingerprints of entries in [`Group::fenced`] and [`Group::departed`].
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Tombstones {
    pub fenced: Vec<u32>,
    pub departed: Vec<u32>,
}

impl Tombstones {
    /// All tombstones of a group, except those of static members that still have their place.
    pub fn of(group: &Group) -> Option<Tombstones> {
        let [fenced, departed] = [&group.fenced, &group.departed].map(|list| {
            let gone = list
                .iter()
                .filter(|(id, i)| group.members.get(id).is_none_or(|m| m.incarnation != *i));
            let mut fingerprints: Vec<u32> = gone.map(|(id, i)| fingerprint(id, *i)).collect();
            fingerprints.sort_unstable();
            fingerprints
        });
        Some(Tombstones { fenced, departed }).filter(|found| *found != Tombstones::default())
    }
}

impl Group {
    /// Whether the process may have joined with `predecessor_dead` before.
    pub fn is_claimant(&self, member: &MemberId, incarnation: Incarnation) -> bool {
        self.claimants.as_ref().is_some_and(|all| all.contains(&fingerprint(member, incarnation)))
    }
}
