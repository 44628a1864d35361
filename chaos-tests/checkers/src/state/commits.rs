//! Checks of committed offsets against the commits that were applied and acknowledged.

use super::StateChecker;
use crate::{CheckResult, GroupPartition, violation};
use baton_coordinator::{types::ids::*, types::state::*};

impl StateChecker {
    /// Checks the offsets of a group against all earlier records and acknowledged commits.
    pub(super) fn check_offsets(&mut self, id: &GroupId, g: &Group) -> CheckResult {
        for (p, o) in &g.offsets {
            self.check_offset(id, p, o)?;
        }
        if let Some(((_, p), a)) =
            self.acked.iter().find(|((x, p), _)| x == id && !g.offsets.contains_key(p))
        {
            return violation(
                "durable",
                format!("{id} {p}: the acknowledged commit {a:?} does not exist any more"),
            );
        }
        Ok(())
    }

    fn check_offset(&mut self, id: &GroupId, p: &Partition, o: &CommittedOffset) -> CheckResult {
        let partition = (id.clone(), p.clone());
        let now = (o.token.0, o.seq);
        if o.token.0 == 0 {
            // A commit without a token replaces commits of members. Only `linear` can check its
            // order.
            if self.seen.remove(&partition).is_some() {
                self.acked.remove(&partition);
                *self.deletions.entry(id.clone()).or_default() += 1;
            }
            return Ok(());
        }
        let previous = self.seen.insert(partition.clone(), now).unwrap_or_default();
        let acked = self.acked.get(&partition).copied().unwrap_or_default();
        // Commits by Kafka members and administrators have no sequence number. They may replace any
        // commit that does not have a newer token.
        if o.seq == 0 {
            let newest = previous.0.max(acked.0);
            if o.token.0 < newest {
                return violation(
                    "durable",
                    format!(
                        "{id} {p}: a commit with token {} replaced one with token {newest}",
                        o.token.0
                    ),
                );
            }
            self.acked.remove(&partition);
            return Ok(());
        }
        if now < previous || now < (acked.0, acked.1) {
            return violation(
                "durable",
                format!(
                    "{id} {p}: the commit went back from {previous:?} (acknowledged {acked:?}) to \
                     {now:?}"
                ),
            );
        }
        if now == (acked.0, acked.1) && o.offset != acked.2 {
            return violation(
                "durable",
                format!("{id} {p}: {} was acknowledged, but {} is stored", acked.2, o.offset),
            );
        }
        Ok(())
    }

    /// Records a commit that was acknowledged to a member.
    pub fn record_acked_commit(
        &mut self,
        partition: GroupPartition,
        token: u64,
        seq: u64,
        offset: i64,
    ) -> CheckResult {
        let seen = self.seen.get(&partition).copied().unwrap_or_default();
        if seen < (token, seq) && seen.1 > 0 {
            return violation(
                "durable",
                format!(
                    "{partition:?}: ({token}, {seq}) was acknowledged, but the state has {seen:?}"
                ),
            );
        }
        self.check_commit_applied(&partition, offset)?;
        // A commit without a sequence number may have replaced it since.
        if seen == (token, seq) || seen.1 > 0 {
            let a = self.acked.entry(partition).or_default();
            *a = (*a).max((token, seq, offset));
        }
        Ok(())
    }

    /// Checks that an acknowledged commit is in the log.
    pub fn check_commit_applied(&mut self, partition: &GroupPartition, offset: i64) -> CheckResult {
        if self.log.contains(&(partition.0.clone(), partition.1.clone(), offset)) {
            Ok(())
        } else {
            violation(
                "durable",
                format!("{partition:?}: {offset} was acknowledged but never committed"),
            )
        }
    }

    /// Notes that a group or its offsets were deleted. A response that was in flight meanwhile is
    /// exempt from I5 and I6.
    pub(super) fn forget(&mut self, group: &GroupId, topic: Option<&TopicName>) {
        *self.deletions.entry(group.clone()).or_default() += 1;
        let stays = |(g, p): &GroupPartition| g != group || topic.is_some_and(|t| *t != p.topic);
        self.acked.retain(|k, _| stays(k));
        self.seen.retain(|k, _| stays(k));
    }
}
