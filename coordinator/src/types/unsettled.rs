//! The difference between each member's target and its assignment (`safety.md` 54).
//!
//! Replay keeps it current and loading rebuilds it, so it is never stored. Reconciliation reads it
//! instead of the whole target.

use super::{ids::*, shared::PartitionSet, state::Group};

impl Group {
    /// The partitions that are in the member's target or assigned to it, but not both.
    pub fn unsettled_at(&self, id: &MemberId) -> impl Iterator<Item = &Partition> + use<'_> {
        self.unsettled.get(id).into_iter().flatten()
    }

    /// The member whose target has the partition.
    pub fn targeted_member(&self, partition: &Partition) -> Option<&MemberId> {
        let owner = self.owners.get(partition).map(|owner| &owner.member);
        owner.into_iter().chain(self.unsettled.keys()).find(|id| self.targets(id, partition))
    }

    /// Follows a change of these partitions in the member's target or assignment.
    pub(crate) fn update_unsettled<'a>(
        &mut self,
        id: &MemberId,
        partitions: impl Iterator<Item = &'a Partition>,
    ) {
        let Some(member) = self.members.get(id) else { return };
        let target = self.target.get(id);
        let mut unsettled = self.unsettled.remove(id).unwrap_or_default();
        for p in partitions {
            let is_targeted = target.is_some_and(|target| target.contains(p));
            unsettled.set(p, is_targeted != member.assigned.contains_key(p));
        }
        self.unsettled.extend((!unsettled.is_empty()).then(|| (id.clone(), unsettled)));
    }

    /// Follows any change of one member, including its arrival or departure.
    pub(crate) fn rebuild_unsettled_at(&mut self, id: &MemberId) {
        self.unsettled.remove(id);
        let rebuilt = self.find_unsettled(id);
        self.unsettled.extend(rebuilt);
    }

    pub(crate) fn rebuild_unsettled(&mut self) {
        self.unsettled = self.members.keys().filter_map(|id| self.find_unsettled(id)).collect();
    }

    fn find_unsettled(&self, id: &MemberId) -> Option<(MemberId, PartitionSet)> {
        let (member, target) = (self.members.get(id)?, self.target.get(id));
        let unsettled = PartitionSet::between(target.into_iter().flatten(), member.assigned.keys());
        (!unsettled.is_empty()).then(|| (id.clone(), unsettled))
    }
}
