//! Checks of single batches, for rules whose violation does not immediately lead to two owners.

use crate::{CheckResult, violation};
use baton_coordinator::{
    records::*,
    types::ids::{GroupId, Partition},
    types::state::*,
};
use std::collections::BTreeSet;

/// State that this checker keeps from batch to batch.
#[derive(Default)]
pub struct BatchChecker {
    /// Groups that hold partitions of removed members.
    holding: BTreeSet<GroupId>,
    /// The newest checked log index and the time of the shard there.
    time: (usize, u64),
}

impl BatchChecker {
    /// Checks a batch. `after` is the group after it. With `force` an administrator may release
    /// holds.
    pub fn check_batch(&mut self, b: &Batch, after: Option<&Group>, force: bool) -> CheckResult {
        if let Some(g) = after {
            check_offset_changes(b, g)?;
        }
        if has(b, |r| matches!(r, Record::Deleted))
            && !has(b, |r| matches!(r, Record::HoldReleased { .. }))
            && !force
            && self.holding.contains(&b.group)
        {
            return violation(
                "one-believer",
                format!(
                    "{} was deleted while it held partitions of a removed member, which may still \
                     use them",
                    b.group
                ),
            );
        }
        if after.is_some_and(|g| !g.holds.is_empty()) {
            self.holding.insert(b.group.clone());
        } else {
            self.holding.remove(&b.group);
        }
        Ok(())
    }

    /// The time of a shard never goes back. Otherwise offsets would expire at the wrong time.
    pub fn check_time(&mut self, index: usize, time_ms: u64) -> CheckResult {
        let (newest, previous_ms) = self.time;
        if index <= newest {
            return Ok(());
        }
        self.time = (index, time_ms);
        if time_ms < previous_ms {
            violation(
                "durable",
                format!(
                    "the time of the shard goes back from {previous_ms} to {time_ms} at entry {index}"
                ),
            )
        } else {
            Ok(())
        }
    }
}

fn has(b: &Batch, is: fn(&Record) -> bool) -> bool {
    b.records.iter().any(is)
}

/// Offsets that members may use change only through these members (`safety.md` 17).
fn check_offset_changes(b: &Batch, g: &Group) -> CheckResult {
    let same_members = !has(b, |r| {
        matches!(
            r,
            Record::Created
                | Record::Joined(_)
                | Record::Removed { .. }
                | Record::Replaced(_)
                | Record::StaticMemberLeft { .. }
                | Record::HoldReleased { .. }
                | Record::Classic(_)
                | Record::Deleted
        )
    });
    let without_token = b.records.iter().find_map(|r| match r {
        Record::Offset(o) if o.committed.token.0 == 0 => Some(&o.partition),
        _ => None,
    });
    // Kafka members commit without a token for partitions that they do not own.
    let http_group = g.classic.is_none()
        && g.members.values().all(|m| m.has_lease())
        && (!g.members.is_empty() || !g.holds.is_empty());
    if let (true, true, Some(p)) = (same_members, http_group, without_token) {
        return violation(
            "fencing",
            format!(
                "{}: an offset of {p} was set without a token, while the group has {} members and \
                 {} held partitions",
                b.group,
                g.members.len(),
                g.holds.len()
            ),
        );
    }
    let same_subscriptions = same_members
        && !has(b, |r| matches!(r, Record::MemberUpdated { .. } | Record::Regex { .. }));
    let removed = b.records.iter().find_map(|r| match r {
        Record::OffsetsRemoved { topic } => Some(topic),
        _ => None,
    });
    match removed {
        Some(topic) if same_subscriptions && g.members.values().any(|m| g.subscribes(m, topic)) => {
            violation(
                "durable",
                format!(
                    "{}: the offsets of {topic} were deleted while a member subscribes to it",
                    b.group
                ),
            )
        }
        _ => Ok(()),
    }
}

/// A conforming member has to give up partitions of a deleted topic at once, also if a topic with
/// the same name exists again (`safety.md` 13).
pub fn check_deleted_topics_revoked(id: &GroupId, g: &Group) -> CheckResult {
    // The group stores no metadata of topics without subscribers, so it can miss their deletion, even
    // if another member subscribes later. A member that has unsubscribed loses such partitions at its
    // next heartbeat.
    let deleted = |m: &Member, p: &Partition, id: u128| {
        g.subscribes(m, &p.topic) && g.topics.get(&p.topic).is_none_or(|t| t.id != id)
    };
    for (m, x) in g.members.iter().filter(|(_, x)| x.has_lease() && x.epoch != STATIC_LEAVE_EPOCH) {
        if let Some(p) =
            x.assigned.iter().find(|(p, grant)| deleted(x, p, grant.topic_id)).map(|(p, _)| p)
        {
            return violation(
                "complete",
                format!("{id}: {m} keeps {p}, although the topic was deleted"),
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_that_goes_back_is_reported() {
        let mut r = BatchChecker::default();
        assert!(
            r.check_time(1, 10).is_ok()
                && r.check_time(2, 10).is_ok()
                && r.check_time(3, 12).is_ok()
        );
        assert!(r.check_time(2, 9).is_ok(), "a replica that lags");
        assert!(r.check_time(4, 11).is_err_and(|b| b.invariant == "durable"));
    }
}
