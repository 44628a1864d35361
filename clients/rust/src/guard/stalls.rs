//! Tracks the granted partitions that are loading or failing, for a heartbeat's `stalled` field.

use crate::{
    clock::{MS, Nanos},
    partition::Granted,
};
use baton_api_types::StallReport;
use std::collections::{BTreeMap, BTreeSet};

const ENTRIES_MAX: usize = 100;
const PARTITIONS_MAX: usize = 10_000;
const ERROR_BYTES_MAX: usize = 256;
const OTHER_ERRORS: &str = "too many different errors to report; see the worker's log";
/// A handler has recovered once it has run twice as long as its failed call, within these limits.
const RECOVERY_MIN: Nanos = 5_000 * MS;
const RECOVERY_MAX: Nanos = 60_000 * MS;
/// A failure is kept this long after its grant, because the partition can return.
const RETENTION: Nanos = 900_000 * MS;
const SWEEP_INTERVAL: Nanos = 60_000 * MS;

#[derive(Debug)]
struct Stall {
    granted: Granted,
    /// None while the partition is loading.
    error: Option<String>,
    recovery: Nanos,
    expires_at: Nanos,
}

/// Indexed by resource, because the number of a key can pass to another key.
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    current: BTreeMap<String, Stall>,
    former: BTreeMap<String, Stall>,
    next_sweep: Nanos,
}

impl Stalls {
    pub fn note_grant(&mut self, resource: String, granted: Granted, is_cold: bool) {
        let old = self.current.remove(&resource).or(self.former.remove(&resource));
        let (error, recovery) = old.map_or((None, 0), |old| (old.error, old.recovery));
        if is_cold || error.is_some() {
            self.current
                .insert(resource, Stall { granted, error, recovery, expires_at: Nanos::MAX });
        }
    }

    /// Returns whether the partition was loading.
    pub fn note_start(&mut self, resource: &str, token: u64, now: Nanos) -> bool {
        let stall = self.current.get_mut(resource).filter(|stall| stall.granted.1 == token);
        let Some(stall) = stall else { return false };
        stall.expires_at = now.saturating_add(stall.recovery);
        stall.error.is_none()
    }

    pub fn note_success(&mut self, resource: &str, token: u64) {
        if self.current.get(resource).is_some_and(|stall| stall.granted.1 == token) {
            self.current.remove(resource);
        }
    }

    /// Returns whether the partition has just begun to fail.
    pub fn note_failure(
        &mut self,
        resource: String,
        granted: Granted,
        error: &str,
        ran: Nanos,
    ) -> bool {
        if self.current.get(&resource).is_some_and(|stall| stall.granted != granted) {
            return false;
        }
        let error = Some(error[..error.floor_char_boundary(ERROR_BYTES_MAX)].into());
        let twice = if ran < RECOVERY_MAX { 2 * ran } else { 0 };
        let recovery = twice.clamp(RECOVERY_MIN, RECOVERY_MAX);
        let stall = Stall { granted, error, recovery, expires_at: Nanos::MAX };
        self.current.insert(resource, stall).is_none_or(|old| old.error.is_none())
    }

    /// The entries for a heartbeat that is sent now.
    pub fn report(&mut self, has_grant: impl Fn(&Granted) -> bool, now: Nanos) -> Vec<StallReport> {
        if now >= self.next_sweep {
            self.next_sweep = now.saturating_add(SWEEP_INTERVAL);
            self.former.retain(|_, stall| now < stall.expires_at);
        }
        self.current.retain(|_, stall| now < stall.expires_at);
        for (resource, stall) in self.current.extract_if(.., |_, stall| !has_grant(&stall.granted))
        {
            if stall.error.is_some() {
                let expires_at = now.saturating_add(RETENTION);
                self.former.insert(resource, Stall { expires_at, ..stall });
            }
        }
        let failing = self.current.values().filter(|stall| stall.error.is_some());
        let loading = self.current.values().filter(|stall| stall.error.is_none());
        group(&failing.chain(loading).take(PARTITIONS_MAX).collect::<Vec<_>>())
    }
}

impl Stall {
    fn kind(&self) -> (&str, Option<&str>) {
        (&self.granted.0.topic, self.error.as_deref())
    }

    /// The entry that lists the partition if there is no room for its error.
    fn fallback(&self) -> (&str, Option<&str>) {
        (&self.granted.0.topic, self.error.as_ref().map(|_| OTHER_ERRORS))
    }
}

fn group(stalls: &[&Stall]) -> Vec<StallReport> {
    let mut room = ENTRIES_MAX;
    if stalls.iter().map(|stall| stall.kind()).collect::<BTreeSet<_>>().len() > room {
        let fallbacks: BTreeSet<_> = stalls.iter().map(|stall| stall.fallback()).collect();
        room = room.saturating_sub(fallbacks.len());
    }
    let (mut entries, mut indexes) = (Vec::new(), BTreeMap::new());
    for stall in stalls {
        let fits = entries.len() < room || indexes.contains_key(&stall.kind());
        let (topic, error) = if fits { stall.kind() } else { stall.fallback() };
        let index = *indexes.entry((topic, error)).or_insert_with(|| {
            let (topic, error) = (topic.into(), error.map(String::from));
            entries.push(StallReport { topic, partitions: Vec::new(), error });
            entries.len() - 1
        });
        entries[index].partitions.push(stall.granted.0.partition);
    }
    entries.truncate(ENTRIES_MAX);
    entries
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::Partition;

    fn granted(number: i32, token: u64) -> Granted {
        (Partition::new("t", number), token)
    }

    #[test]
    fn a_report_is_bounded_and_lists_failures_first() {
        let mut stalls = Stalls::default();
        (0..10_200).for_each(|n| stalls.note_grant(n.to_string(), granted(n, 1), true));
        for n in 10_000..10_200 {
            stalls.note_failure(n.to_string(), granted(n, 1), &format!("{n}{:é<200}", ""), 0);
        }
        let report = stalls.report(|_| true, 0);
        let sizes: Vec<_> = report.iter().map(|entry| entry.partitions.len()).collect();
        assert_eq!(sizes[97..], [1, 102, 9_800]);
        assert_eq!(report[0].error.as_ref().map(String::len), Some(255));
        assert_eq!((report[98].error.as_deref(), &report[99].error), (Some(OTHER_ERRORS), &None));
    }

    #[test]
    fn only_the_first_failure_causes_a_heartbeat() {
        let mut stalls = Stalls::default();
        assert!(stalls.note_failure("a".into(), granted(0, 1), "down", 0));
        assert!(!stalls.note_failure("a".into(), granted(0, 1), "down", 0));
    }

    #[test]
    fn a_failure_outlasts_its_grant_until_a_call_has_run_long_enough() {
        for (ran, recovery) in [(0, 5), (20, 40), (50, 60), (60, 5)] {
            let mut stalls = Stalls::default();
            stalls.note_failure("a".into(), granted(0, 1), "down", ran * 1_000 * MS);
            assert_eq!(stalls.report(|_| false, 0), []);
            stalls.note_grant("a".into(), granted(0, 2), false);
            stalls.note_success("a", 1);
            stalls.note_start("a", 2, 0);
            assert_eq!(stalls.report(|_| true, recovery * 1_000 * MS - 1).len(), 1);
            assert_eq!(stalls.report(|_| true, recovery * 1_000 * MS), []);
        }
    }
}
