//! The recent crashes of a group's members, and the keys that may have caused them.
//!
//! Each crash gives a strike to every key that the member had. If several keys are tied, half of
//! them are suspended on trial, so that the next crash tells them apart.

use super::{STRIKES_MS, SUSPENSIONS_MS};
use crate::{
    command::{NamedKeys, Suspects},
    types::{ids::*, keys::*, state::Group},
};
use std::collections::VecDeque;

const CRASHES_MAX: usize = 1_000;
/// A key is named as a suspect from this many strikes on.
const SUSPECT_FROM: u64 = 3;
/// Tied keys are separated from this many strikes on. A single crash casts no suspicion.
const SEPARATED_FROM: u64 = 2;

/// Keys that no crash has told apart: they have the same number of strikes, and the same last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cohort(u64, AssignmentRevision);

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Crashes {
    /// When each member crashed, and the revision of its join. Oldest first.
    times: VecDeque<(Millis, AssignmentRevision)>,
    /// Ordered by key number.
    keys: Vec<Strikes>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Strikes {
    number: i32,
    count: u64,
    /// Each counts as half a strike, so the key is the main suspect unless the others crash without it.
    trials: u64,
    suspensions: usize,
    /// The revision at which the last member that crashed with it had joined.
    last: AssignmentRevision,
    first_at: Millis,
    forget_at: Millis,
}

impl Crashes {
    /// Whether new members are on probation. A single crash is no sign of a crash loop.
    pub fn are_recent(&self, now: Millis) -> bool {
        self.has_recent(2, now)
    }

    pub fn has_recent(&self, count: usize, now: Millis) -> bool {
        self.times.iter().nth_back(count - 1).is_some_and(|(at, _)| now < at + STRIKES_MS)
    }

    /// Counts the crash of a member with these keys, once even if its removal is decided again.
    pub fn add(&mut self, joined_at: AssignmentRevision, numbers: &[i32], now: Millis) {
        if self.times.iter().any(|(_, member)| *member == joined_at) {
            return;
        }
        if self.times.len() == CRASHES_MAX {
            self.times.pop_front();
        }
        self.times.push_back((now, joined_at));
        self.keys.retain(|key| now < key.forget_at);
        let first = Strikes {
            count: 1,
            last: joined_at,
            first_at: now,
            forget_at: now + STRIKES_MS,
            ..Strikes::default()
        };
        self.keys.extend(numbers.iter().map(|number| Strikes { number: *number, ..first }));
        self.keys.sort_by_key(|key| key.number);
        self.keys.dedup_by(|new, known| {
            let is_same = new.number == known.number;
            if is_same {
                (known.count, known.forget_at) = (known.count + 1, new.forget_at);
                known.last = joined_at;
            }
            is_same
        });
    }

    pub fn cohort(&self, partition: &Partition, now: Millis) -> Option<Cohort> {
        let key = &self.keys
            [self.keys.binary_search_by_key(&partition.partition, |key| key.number).ok()?];
        (partition.topic.is_keys() && key.count >= SEPARATED_FROM && now < key.forget_at)
            .then_some(Cohort(key.count, key.last))
    }

    pub fn forget(&mut self, is_forgotten: impl Fn(i32) -> bool) {
        self.keys.retain(|key| !is_forgotten(key.number));
    }

    /// Chooses which of the sorted keys of the member that has just crashed to suspend at `at_ms`.
    /// Without `has_room`, only a trial can start.
    pub fn blame(
        &mut self,
        numbers: &[i32],
        threshold: u64,
        has_room: bool,
        now: Millis,
        at_ms: u64,
    ) -> Option<(Vec<i32>, Suspension)> {
        let score = |key: &Strikes| 2 * key.count + key.trials;
        let mut suspects: Vec<&mut Strikes> =
            self.keys.iter_mut().filter(|key| numbers.binary_search(&key.number).is_ok()).collect();
        let most =
            suspects.iter().map(|key| score(key)).max().filter(|most| *most >= 2 * threshold)?;
        suspects.retain(|key| score(key) == most);
        let is_trial = suspects.len() > 1;
        let mut blamed = suspects.split_off(suspects.len() / 2);
        let first = blamed.first().filter(|_| is_trial || has_room)?;
        let round = if is_trial { 0 } else { first.suspensions.min(SUSPENSIONS_MS.len() - 1) };
        let (strikes, for_ms) = (first.count, SUSPENSIONS_MS[round]);
        for key in &mut blamed {
            key.trials += u64::from(is_trial);
            key.suspensions += usize::from(!is_trial);
            key.forget_at = now + for_ms + STRIKES_MS;
        }
        let reason = match is_trial {
            true => format!("on trial, tied with other keys after {strikes} crashes"),
            false => format!("{strikes} members have crashed while they had this key"),
        };
        let until_ms = Some(at_ms + for_ms);
        let suspension = Suspension { by: None, reason, at_ms, until_ms, is_trial };
        Some((blamed.iter().map(|key| key.number).collect(), suspension))
    }

    pub fn suspects(&self, group: &Group, now: Millis) -> Option<Suspects> {
        let known = || self.keys.iter().filter(|key| now < key.forget_at);
        let strikes = known().map(|key| key.count).max().filter(|most| *most >= SUSPECT_FROM)?;
        let (mut keys, mut within_ms) = (NamedKeys::default(), STRIKES_MS);
        for key in known().filter(|key| key.count == strikes) {
            keys.push(group.key_of(&key_partition(key.number))?);
            within_ms = within_ms.max(now.saturating_sub(key.first_at));
        }
        let other_strikes =
            known().map(|key| key.count).filter(|n| *n < strikes).max().unwrap_or(0);
        let crashes = self.times.iter().filter(|(at, _)| now <= at + within_ms).count() as u64;
        Some(Suspects { crashes: crashes.max(strikes), within_ms, keys, strikes, other_strikes })
    }
}
