//! Checks that every revocation has a reason, because a member interrupts its work for each one.

use crate::{CheckResult, violation};
use baton_coordinator::{
    records::*, types::ids::*, types::shared::PartitionSet, types::shared_map::SharedMap,
    types::state::Group,
};
use std::collections::BTreeMap;

/// State that this checker keeps from batch to batch.
#[derive(Default)]
pub struct RevocationChecker {
    /// The target of each group after its last batch.
    targets: BTreeMap<GroupId, SharedMap<MemberId, PartitionSet>>,
}

impl RevocationChecker {
    /// Checks an applied batch. `after` is the group after the batch.
    pub fn check_batch(&mut self, b: &Batch, after: Option<&Group>) -> CheckResult {
        let Some(g) = after.filter(|g| g.classic.is_none()) else {
            self.targets.remove(&b.group);
            return Ok(());
        };
        let before = self.targets.insert(b.group.clone(), g.target.clone());
        // A batch may contain several commands. The checker cannot see subscriptions that changed
        // in between, so it skips batches that change them.
        let subscriptions_changed = b
            .records
            .iter()
            .any(|r| matches!(r, Record::Replaced(_) | Record::Regex { .. } | Record::Classic(_)));
        let Some(before) = before.filter(|_| !subscriptions_changed) else { return Ok(()) };
        for (index, r) in b.records.iter().enumerate() {
            let Record::Reconciled(r) = r else { continue };
            let updated = b.records.iter().any(|x| {
                matches!(x, Record::MemberUpdated { member, .. } if *member == r.member)
                    || matches!(x, Record::Joined(j) if j.member == r.member)
            });
            // A member that hands over subscribes to nothing during a pause.
            let was_paused = b.records[index..].iter().any(|x| matches!(x, Record::Resumed));
            let hands_over = g.members.get(&r.member).is_some_and(|m| m.hands_over());
            if updated || was_paused && hands_over {
                continue;
            }
            if let Some(p) =
                r.revoked.iter().find(|p| always_in_target(b, g, &before, &r.member, p))
            {
                return violation(
                    "with-cause",
                    format!("{}: {p} is revoked from {}, but its target has it", b.group, r.member),
                );
            }
        }
        Ok(())
    }
}

/// Whether the partition was in the member's target before, during and after the batch, and the
/// member subscribes to its topic and has not given the partition up.
fn always_in_target(
    b: &Batch,
    after: &Group,
    before: &SharedMap<MemberId, PartitionSet>,
    member: &MemberId,
    p: &Partition,
) -> bool {
    let Some(m) = after.members.get(member) else { return false };
    let Some(pending) = m.pending.get(p) else { return false };
    let has = |target: &SharedMap<MemberId, PartitionSet>| {
        target.get(member).is_some_and(|partitions| partitions.contains(p))
    };
    let in_all_targets = b.records.iter().all(|r| match r {
        Record::Target { assignment, .. } => {
            assignment.get(member).is_some_and(|partitions| partitions.contains(p))
        }
        Record::TargetChanged(change) => {
            let is_toggled = change.toggled.get(member).is_some_and(|toggled| toggled.contains(p));
            !is_toggled && !change.dropped.contains(member)
        }
        // A key that returns in this batch was still removed when it was revoked.
        Record::Keys(change) if p.topic.is_keys() => {
            let returns = change.put.iter().any(|(number, ..)| *number == p.partition);
            !returns && !change.removed.contains(&p.partition)
        }
        Record::Suspended { numbers, .. } if p.topic.is_keys() => !numbers.contains(&p.partition),
        _ => true,
    });
    let same_topic = |id: Option<u128>| id == Some(pending.grant.topic_id);
    has(before)
        && after.is_assignable(p)
        && in_all_targets
        && has(&after.target)
        && same_topic(after.topics.get(&p.topic).map(|t| t.id))
        && same_topic(after.target_topics.get(&p.topic).map(|t| t.id))
        && after.subscribes(m, &p.topic)
        && !m.statements().is_some_and(|s| s.given_up.contains_key(p))
}
