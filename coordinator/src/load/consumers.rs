//! The load of Kafka consumers, which report nothing.
//!
//! The load of a partition is the growth of its end offset. Commits would be a trap: a slow consumer
//! commits little and looks idle. They tell its capacity instead, while it falls behind.

use super::history::{RECENT_SLOTS, SLOT_MS};
use crate::types::{ids::*, state::Group};
use std::{collections::BTreeMap, sync::Arc};

/// A consumer may be behind if it needs longer than this for its lag, in seconds.
const BEHIND_S: f32 = 30.0;
/// A limit is forgotten after an hour.
const LIMIT_SLOTS: u64 = 3_600_000 / SLOT_MS;

/// The offsets of a group's partitions at one time.
#[derive(Clone, Debug, Default)]
pub struct OffsetReading {
    /// On the leader's clock.
    pub at: Millis,
    /// Those with a known end offset.
    pub partitions: BTreeMap<Partition, PartitionReading>,
    /// Why others are missing.
    pub problem: Option<String>,
}

#[derive(Clone, Copy, Debug)]
pub struct PartitionReading {
    pub end: i64,
    pub committed: Option<i64>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Consumers {
    last: Option<Arc<OffsetReading>>,
    /// For partitions with a lag: the slots since their last commit.
    idle_slots: BTreeMap<Partition, usize>,
    members: BTreeMap<MemberId, Consumer>,
}

#[derive(Clone, Debug, Default)]
struct Consumer {
    /// The newest first.
    recent: Vec<Progress>,
    /// In records per second, and the slots since it was learned.
    limit: Option<(f32, u64)>,
}

/// The sums over a member's partitions in one slot.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    /// Per second.
    arrived: f32,
    /// Also in idle partitions: librdkafka works off a backlog one partition at a time.
    arrived_in_all: f32,
    committed: f32,
    lag: f32,
}

impl Consumers {
    pub fn limit_of(&self, member: &MemberId) -> Option<f32> {
        Some(self.members.get(member)?.limit?.0)
    }

    pub fn problem(&self) -> Option<&str> {
        self.last.as_ref()?.problem.as_deref()
    }

    /// Returns the records per second of each partition since the last reading.
    pub fn read(
        &mut self,
        group: &Group,
        now: Option<&Arc<OffsetReading>>,
    ) -> BTreeMap<Partition, f32> {
        let mut rates = BTreeMap::new();
        let Some(now) = now else { return rates };
        let Some(before) = self.last.replace(now.clone()).filter(|r| r.at < now.at) else {
            return rates;
        };
        let seconds = (now.at - before.at) as f32 / 1_000.0;
        let idle_before = std::mem::take(&mut self.idle_slots);
        let mut progress: BTreeMap<&MemberId, Progress> = BTreeMap::new();
        for (p, x) in &now.partitions {
            // An offset goes back when a topic is created again or truncated.
            let Some(old) = before.partitions.get(p).filter(|old| old.end <= x.end) else {
                continue;
            };
            let arrived = x.end.saturating_sub(old.end) as f32 / seconds;
            rates.insert(p.clone(), arrived);
            let Some((from, to)) = old.committed.zip(x.committed).filter(|(a, b)| a <= b) else {
                continue;
            };
            let Some(owner) = group.owners.get(p) else { continue };
            let sum = progress.entry(&owner.member).or_default();
            sum.arrived_in_all += arrived;
            // A partition without a commit for long may be stuck or paused, so its lag says nothing
            // about the consumer's speed.
            if from == to && to < x.end {
                let idle = idle_before.get(p).map_or(1, |slots| slots + 1);
                self.idle_slots.insert(p.clone(), idle);
                if idle >= RECENT_SLOTS {
                    continue;
                }
            }
            sum.arrived += arrived;
            sum.committed += to.saturating_sub(from) as f32 / seconds;
            sum.lag += x.end.saturating_sub(to).max(0) as f32;
        }
        self.members.retain(|m, _| group.members.contains_key(m));
        for m in group.members.keys() {
            let progress = progress.get(m).copied().unwrap_or_default();
            self.members.entry(m.clone()).or_default().add(progress);
        }
        rates
    }
}

impl Consumer {
    fn add(&mut self, progress: Progress) {
        self.recent.truncate(RECENT_SLOTS - 1);
        self.recent.insert(0, progress);
        let mean = |of: fn(&Progress) -> f32| {
            self.recent.iter().map(of).sum::<f32>() / self.recent.len() as f32
        };
        let rate = mean(|x| x.committed);
        let is_behind = self.recent.len() == RECENT_SLOTS
            && self.recent.iter().all(|x| x.lag > x.arrived * BEHIND_S)
            && mean(|x| x.arrived_in_all) > rate
            && rate > 0.0;
        self.limit = match self.limit {
            _ if is_behind => Some((rate, 0)),
            Some((limit, age)) if age < LIMIT_SLOTS => Some((limit.max(rate), age + 1)),
            _ => None,
        };
    }
}
