//! What this node has measured of its own work: whether it commits as a leader, and keeps up as a
//! follower.

use super::{
    freshness::{Freshness, LeaderPosition},
    upstream_history::UpstreamHistory,
};
use crate::{
    messages::status::{FailedWrite, OverdueWrite},
    raft_group::RaftGroup,
};
use baton_coordinator::types::ids::Millis;
use std::collections::{BTreeMap, BTreeSet};

/// An entry that has waited this long for a quorum is overdue.
const OVERDUE_MS: Millis = 3_000;
/// It is not overdue if it will have arrived within this time. The election that follows otherwise
/// still fits into a default lease, even one that was renewed a long poll earlier.
const FINISH_MS: Millis = 6_000;
/// A replica is behind if it needs this long to reach a position that its leader has reported.
const BEHIND_MS: Millis = 5_000;
/// A longer gap between two samples means that this process was paused, and counts only this much.
const GAP_MAX_MS: Millis = 1_500;
/// How long a node with a full disk waits for the news that its peers' disks are full too.
const DISK_NEWS_MS: Millis = 1_000;
/// How long a node is new after its first start. By then it is steady, if it ever will be.
const NEW_MS: Millis = 60_000;
/// A pause or a cut of this length ends that time.
const INTERRUPTION_MS: Millis = 3_000;

/// One Raft group at one moment. A group without a quorum has no sample, because nobody could do
/// its work.
#[derive(Clone, Copy, Debug)]
pub enum Sample {
    Leader { committed: u64, last: u64, time_to_deliver_ms: Option<Millis> },
    Follower { applied: u64, applied_by_leader: u64, reported_at: Millis },
}

/// How long a position in the log has been on its way to a target.
#[derive(Clone, Copy, Default)]
struct Backlog {
    target: u64,
    waited_ms: Millis,
    /// How long the previous target took.
    previous_ms: Millis,
}

impl Backlog {
    fn advance(mut self, position: u64, newest: u64, elapsed_ms: Millis) -> Backlog {
        if position >= self.target.min(newest) {
            return Backlog { target: newest, waited_ms: 0, previous_ms: self.waited_ms };
        }
        self.waited_ms += elapsed_ms;
        self
    }
}

#[derive(Default)]
pub struct Work {
    sampled_at: Millis,
    commits: BTreeMap<RaftGroup, Backlog>,
    replicas: BTreeMap<RaftGroup, Backlog>,
    freshness: BTreeMap<RaftGroup, Freshness>,
    pub overdue: BTreeMap<RaftGroup, OverdueWrite>,
    pub behind: BTreeSet<RaftGroup>,
    /// When this node last gave way because it could not commit, and when a probe then cleared it.
    failure: Option<(Millis, Option<Millis>)>,
    disk_full_since: Option<Millis>,
    /// The policy wants others to lead, because this node's disk is full and theirs are not.
    pub gives_way_for_space: bool,
    /// This process has had a full disk.
    pub has_run_out_of_space: bool,
    /// Until then this node is new, unless it is interrupted first.
    new_until: Millis,
    /// None unless this node serves Kafka clients.
    pub upstream: Option<UpstreamHistory>,
}

impl Work {
    pub fn record(&mut self, samples: &BTreeMap<RaftGroup, Sample>, now: Millis) {
        let elapsed_ms = now.saturating_sub(self.sampled_at).min(GAP_MAX_MS);
        if now.saturating_sub(self.sampled_at) > INTERRUPTION_MS {
            self.new_until = 0;
        }
        self.sampled_at = now;
        self.overdue.clear();
        self.behind.clear();
        for (&group, sample) in samples {
            let freshness = self.freshness.entry(group).or_default();
            match *sample {
                Sample::Leader { committed, last, time_to_deliver_ms } => {
                    freshness.advance(committed, LeaderPosition { applied: committed, at: now });
                    self.replicas.remove(&group);
                    let backlog = self.commits.entry(group).or_default();
                    *backlog = backlog.advance(committed, last, elapsed_ms);
                    let waited_ms = backlog.waited_ms;
                    let is_finishing =
                        time_to_deliver_ms.is_some_and(|ms| waited_ms + ms <= FINISH_MS);
                    if waited_ms >= OVERDUE_MS && !is_finishing {
                        let is_advancing = time_to_deliver_ms.is_some();
                        self.overdue.insert(group, OverdueWrite { waited_ms, is_advancing });
                    }
                }
                Sample::Follower { applied, applied_by_leader, reported_at } => {
                    let newest = LeaderPosition { applied: applied_by_leader, at: reported_at };
                    freshness.advance(applied, newest);
                    self.commits.remove(&group);
                    let backlog = self.replicas.entry(group).or_default();
                    *backlog = backlog.advance(applied, applied_by_leader, elapsed_ms);
                    // A replica that trails steadily reaches each target in the end.
                    if backlog.waited_ms.max(backlog.previous_ms) >= BEHIND_MS {
                        self.behind.insert(group);
                    }
                }
            }
        }
    }

    pub fn is_replica_current(&self, group: RaftGroup, now: Millis) -> bool {
        self.freshness.get(&group).is_some_and(|freshness| freshness.is_current(now))
    }

    pub fn record_disk(&mut self, is_full: bool, now: Millis) {
        self.disk_full_since = is_full.then(|| self.disk_full_since.unwrap_or(now));
        self.has_run_out_of_space |= is_full;
    }

    /// This process runs on a new data directory.
    pub fn record_first_start(&mut self, now: Millis) {
        (self.sampled_at, self.new_until) = (now, now + NEW_MS);
    }

    /// The meta group's leader was last heard this long ago.
    pub fn record_silence(&mut self, ms: Millis) {
        if ms > INTERRUPTION_MS {
            self.new_until = 0;
        }
    }

    /// Whether this node has just started for the first time, and has worked ever since.
    pub fn is_new(&self, now: Millis) -> bool {
        now < self.new_until && !self.has_run_out_of_space
    }

    /// Until the news arrives, the peers seem to have space although their disks are full too.
    pub fn has_disk_stayed_full(&self, now: Millis) -> bool {
        self.disk_full_since.is_some_and(|since| now >= since + DISK_NEWS_MS)
    }

    pub fn record_failed_write(&mut self, now: Millis) {
        self.failure = Some((now, None));
    }

    /// A probe that began at `began` has succeeded. It proves nothing about a later failure.
    pub fn clear_failed_write(&mut self, began: Millis, now: Millis) {
        if let Some((_, cleared_at)) = self.failure.as_mut().filter(|(at, _)| *at <= began) {
            *cleared_at = Some(now);
        }
    }

    pub fn failed_write(&self, now: Millis) -> Option<FailedWrite> {
        let (at, cleared_at) = self.failure?;
        let cleared_ms_ago = cleared_at.map(|at| now.saturating_sub(at));
        Some(FailedWrite { ms_ago: now.saturating_sub(at), cleared_ms_ago })
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    const GROUP: RaftGroup = RaftGroup(1);
    const NEVER: [u64; 0] = [];

    /// The seconds in which the group was reported, with one sample per second.
    fn reported(seconds: u64, sample: impl Fn(u64) -> Option<Sample>) -> Vec<u64> {
        let mut work = Work::default();
        let is_reported = |second: &u64| {
            work.record(&sample(*second).map(|s| (GROUP, s)).into_iter().collect(), second * 1_000);
            !work.overdue.is_empty() || !work.behind.is_empty()
        };
        (0..seconds).filter(is_reported).collect()
    }

    fn leader(committed: u64, last: u64, time_to_deliver_ms: Option<Millis>) -> Option<Sample> {
        Some(Sample::Leader { committed, last, time_to_deliver_ms })
    }

    fn follower(applied: u64, applied_by_leader: u64) -> Option<Sample> {
        Some(Sample::Follower { applied, applied_by_leader, reported_at: 0 })
    }

    #[test]
    fn a_write_is_overdue_until_it_commits() {
        assert_eq!(reported(9, |s| leader(if s < 5 { 6 } else { 7 }, 7, None)), [3, 4]);
        assert_eq!(reported(9, |s| leader(s, s + 1, None)), NEVER, "a busy leader that commits");
    }

    #[test]
    fn a_write_that_is_about_to_finish_gets_six_seconds() {
        assert_eq!(reported(6, |s| leader(6, 7, Some(5_500 - 1_000 * s))), NEVER);
        assert_eq!(reported(5, |s| leader(6, 7, Some(6_500 - 1_000 * s))), [3, 4]);
        assert_eq!(reported(8, |_| leader(6, 7, Some(1))), [6, 7], "it never does finish");
    }

    #[test]
    fn neither_an_outage_nor_a_pause_counts() {
        assert_eq!(reported(13, |s| leader(6, 7, None).filter(|_| !(2..11).contains(&s))), [12]);
        let (mut work, samples) = (Work::default(), [(GROUP, leader(6, 7, None).unwrap())].into());
        for now in [0, 60_000] {
            work.record(&samples, now);
        }
        assert!(work.overdue.is_empty());
    }

    #[test]
    fn a_replica_is_behind_until_it_keeps_up() {
        assert_eq!(reported(12, |s| follower(if s < 8 { 0 } else { 9 }, 9)), [5, 6, 7, 8]);
        assert_eq!(reported(30, |s| follower(s, s + 2)), NEVER);
        assert_eq!(reported(30, |s| follower(s, s + 8)), Vec::from_iter(5..30));
    }

    #[test]
    fn a_node_is_new_until_it_is_interrupted() {
        let is_new_after = |event: fn(&mut Work)| {
            let mut work = Work::default();
            work.record_first_start(10_000);
            event(&mut work);
            assert!(!work.is_new(70_000));
            work.is_new(20_000)
        };
        assert!(is_new_after(|work| work.record(&BTreeMap::new(), 10_500)));
        assert!(is_new_after(|work| work.record_silence(900)));
        assert!(!is_new_after(|work| work.record(&BTreeMap::new(), 14_000)));
        assert!(!is_new_after(|work| work.record_silence(4_000)));
        assert!(!is_new_after(|work| work.record_disk(true, 11_000)));
        assert!(!Work::default().is_new(0), "a restart");
    }

    #[test]
    fn only_a_later_probe_clears_a_failed_write() {
        let mut work = Work::default();
        work.record_failed_write(1_000);
        work.clear_failed_write(999, 2_000);
        assert_eq!(work.failed_write(900_000).unwrap().cleared_ms_ago, None);
        work.clear_failed_write(3_000, 4_000);
        let cleared = FailedWrite { ms_ago: 4_000, cleared_ms_ago: Some(1_000) };
        assert_eq!(work.failed_write(5_000), Some(cleared));
    }
}
