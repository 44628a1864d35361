//! Partitions that a member prepares while another one owns them (`safety.md` 43).
//!
//! Nothing here is a grant. It only decides when a target changes, and in whose favour.

use super::{
    encoding::since_v0_9,
    ids::*,
    shared_map::SharedMap,
    state::{Group, Member, OwnerState, STATIC_LEAVE_EPOCH},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What an HTTP member states about its process with every join.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// A partition moves to the member when the member has prepared it.
    pub prepares: bool,
    /// The member never has more partitions than this, apart from those that were taken from it.
    pub max_partitions: Option<u32>,
    /// The pools whose keys the member may get. Empty means the default pool.
    #[serde(default, with = "since_v0_9", skip_serializing_if = "BTreeSet::is_empty")]
    pub pools: BTreeSet<PoolName>,
}

impl Profile {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
    /// How many more partitions the member may have, if it already has `count`.
    pub fn room_beside(&self, count: usize) -> usize {
        self.max_partitions.map_or(usize::MAX, |max| (max as usize).saturating_sub(count))
    }
}

/// The partitions that a member is asked to prepare. Each is in at most one of the maps.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Upcoming {
    /// Those that move to the member. An entry ends with the grant.
    pub moves: SharedMap<Partition, Preparation>,
    /// Those that the member takes over if their owner disappears.
    pub standbys: SharedMap<Partition, Preparation>,
}

/// One request to prepare a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preparation {
    /// The assignment revision of the request. A report counts only if it names this one.
    pub id: AssignmentRevision,
    /// The revision from which the timeout of a move runs. Later than `id` for a former standby.
    pub asked_at: AssignmentRevision,
    pub state: Readiness,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Readiness {
    Preparing,
    Prepared,
    /// The member has reported an error, or has not reported in time.
    Failed,
    /// The number of the key was freed, so it may have another name. The next target removes it.
    Void,
}

impl Preparation {
    pub fn new(revision: AssignmentRevision) -> Self {
        Self { id: revision, asked_at: revision, state: Readiness::Preparing }
    }
    /// Whether the member has succeeded or failed.
    pub fn has_ended(&self) -> bool {
        matches!(self.state, Readiness::Prepared | Readiness::Failed)
    }
}

impl Upcoming {
    pub fn is_empty(&self) -> bool {
        self.moves.is_empty() && self.standbys.is_empty()
    }
    pub fn len(&self) -> usize {
        self.moves.len() + self.standbys.len()
    }
    pub fn get(&self, partition: &Partition) -> Option<&Preparation> {
        self.moves.get(partition).or_else(|| self.standbys.get(partition))
    }
    pub fn get_mut(&mut self, partition: &Partition) -> Option<&mut Preparation> {
        if self.moves.contains_key(partition) {
            self.moves.get_mut(partition)
        } else {
            self.standbys.get_mut(partition)
        }
    }
    pub fn remove(&mut self, partition: &Partition) -> Option<Preparation> {
        self.moves.remove(partition).or_else(|| self.standbys.remove(partition))
    }
    /// All entries, each with whether it is a standby.
    pub fn iter(&self) -> impl Iterator<Item = (&Partition, &Preparation, bool)> {
        let moves = self.moves.iter().map(|(p, x)| (p, x, false));
        moves.chain(self.standbys.iter().map(|(p, x)| (p, x, true)))
    }
}

impl Member {
    /// Whether the process stops, but keeps each partition until its next owner is prepared.
    pub fn hands_over(&self) -> bool {
        self.statements().is_some_and(|s| s.hands_over)
    }
    /// Whether the member may be given further partitions.
    pub fn stays(&self) -> bool {
        !self.is_leaving() && !self.hands_over()
    }
}

impl Group {
    /// Whether the partition still is what the last target and its preparations meant by it.
    pub fn is_as_targeted(&self, partition: &Partition) -> bool {
        self.target_topics.get(&partition.topic).map(|t| t.id)
            == self.topics.get(&partition.topic).map(|t| t.id)
    }
    /// The member's preparation of a partition, unless it was meant for an earlier topic or key.
    pub fn preparation<'a>(
        &self,
        member: &'a Member,
        partition: &Partition,
    ) -> Option<&'a Preparation> {
        member
            .upcoming
            .get(partition)
            .filter(|x| x.state != Readiness::Void && self.is_as_targeted(partition))
    }
    /// Whether the target gives the member this partition.
    pub fn targets(&self, member: &MemberId, partition: &Partition) -> bool {
        self.target.get(member).is_some_and(|partitions| partitions.contains(partition))
    }
    /// The member that works on the partition and has no reason to stop.
    pub fn working_member(&self, partition: &Partition) -> Option<&MemberId> {
        let owner = self.owners.get(partition).filter(|o| o.state == OwnerState::Assigned)?;
        let member = self.members.get(&owner.member).filter(|m| m.epoch != STATIC_LEAVE_EPOCH)?;
        let goes_on = self.targets(&owner.member, partition)
            && self.is_as_targeted(partition)
            && self.subscribes(member, &partition.topic);
        goes_on.then_some(&owner.member)
    }
    /// Whether a member prepares partitions that move to it.
    pub fn has_planned_moves(&self) -> bool {
        self.members.values().any(|m| !m.upcoming.moves.is_empty())
    }
}
