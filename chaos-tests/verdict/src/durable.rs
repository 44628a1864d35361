//! Checks that acknowledged commits survive, for partitions whose offsets only grow.
//!
//! The `linear` module checks the exact order of commits and fetches. This checker detects lost
//! commits, also at the end of a run.

use crate::{CheckResult, violation};
use std::collections::BTreeMap;

/// The offsets that were sent and acknowledged, by group and partition as text.
#[derive(Clone, Debug, Default)]
pub struct CommitChecker {
    sent: BTreeMap<String, i64>,
    acked: BTreeMap<String, i64>,
}

/// The acknowledged offset at the time when a fetch started.
pub struct FetchStart(Option<i64>);

impl CommitChecker {
    /// The next offset to commit.
    pub fn next_offset(&mut self, partition: &str) -> i64 {
        let n = self.sent.entry(partition.into()).or_default();
        *n += 1;
        *n
    }
    /// Records an acknowledged commit.
    pub fn acked(&mut self, partition: &str, offset: i64) {
        let a = self.acked.entry(partition.into()).or_insert(offset);
        *a = (*a).max(offset);
    }
    /// Call this before a fetch; [`Self::fetched`] needs the result.
    pub fn ask(&self, partition: &str) -> FetchStart {
        FetchStart(self.acked.get(partition).copied())
    }
    /// Checks a fetched offset: it is at least the offset that was acknowledged before the fetch,
    /// and some member has sent it.
    pub fn fetched(&self, partition: &str, start: &FetchStart, found: Option<i64>) -> CheckResult {
        if found < start.0 {
            return violation(
                "durable",
                format!(
                    "{partition}: {:?} was acknowledged before the fetch, which returned {found:?}",
                    start.0
                ),
            );
        }
        if found > self.sent.get(partition).copied() {
            return violation(
                "durable",
                format!("{partition}: the fetch returned {found:?}, which no member committed"),
            );
        }
        Ok(())
    }
    /// Offsets of the partitions with this prefix were deleted. Earlier acknowledged commits do not
    /// have to exist any more.
    pub fn forget(&mut self, prefix: &str) {
        self.acked.retain(|partition, _| !partition.starts_with(prefix));
    }
    /// The n-th partition with an acknowledged commit.
    pub fn acked_partition(&self, n: usize) -> Option<&str> {
        self.acked.keys().nth(n).map(String::as_str)
    }
    /// The number of partitions with an acknowledged commit.
    pub fn acked_partitions(&self) -> usize {
        self.acked.len()
    }
    /// Acknowledged commits that are missing at the end of a run, for partitions with this prefix.
    pub fn lost(&self, prefix: &str, committed: &BTreeMap<String, i64>) -> Vec<String> {
        let all = self
            .acked
            .iter()
            .filter(|(p, offset)| p.starts_with(prefix) && committed.get(*p) < Some(offset));
        all.map(|(p, offset)| {
            format!(
                "{p}: {offset} was acknowledged, but {:?} is stored at the end",
                committed.get(p)
            )
        })
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_commits_and_older_responses_are_reported() {
        let mut c = CommitChecker::default();
        for _ in 0..3 {
            c.next_offset("g/t:0");
        }
        c.acked("g/t:0", 2);
        c.acked("g/t:0", 1);
        let start = c.ask("g/t:0");
        assert_eq!(
            (c.fetched("g/t:0", &start, Some(2)), c.fetched("g/t:0", &start, Some(3))),
            (Ok(()), Ok(()))
        );
        for wrong in [None, Some(1), Some(4)] {
            assert!(
                c.fetched("g/t:0", &start, wrong).is_err_and(|b| b.invariant == "durable"),
                "{wrong:?}"
            );
        }
        assert_eq!((c.acked_partition(0), c.acked_partition(1)), (Some("g/t:0"), None));
        let there = |offset| BTreeMap::from([("g/t:0".to_string(), offset)]);
        assert_eq!(
            (
                c.lost("g/", &there(2)).len(),
                c.lost("g/", &there(1)).len(),
                c.lost("g/", &BTreeMap::new()).len(),
                c.lost("h/", &BTreeMap::new()).len()
            ),
            (0, 1, 1, 0)
        );
        c.forget("g/t:");
        assert_eq!(
            (c.fetched("g/t:0", &c.ask("g/t:0"), None), c.lost("g/", &BTreeMap::new()).len()),
            (Ok(()), 0)
        );
    }
}
