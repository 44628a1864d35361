//! When a quorum of the voters has last answered the leader of a group, and which voters could go on
//! without the others.
//!
//! The leader knows it from the replies to its messages. A follower cannot conclude it from its own
//! contact with the leader: of five voters, the leader and one follower are no quorum. The leader
//! therefore adds the age of its last quorum and the ready voters to every heartbeat. Reports use
//! both, and a node's election backoff ends when a leader has a quorum. Leases depend on neither.

use std::collections::BTreeSet;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;

use crate::ids::NodeId;
use crate::types::{LogId, TypeConfig, Vote};

/// A voter that has not answered the leader for this long is not ready.
const SILENCE: Duration = Duration::from_secs(1);
/// A ready voter has the entries that the leader had one to two of these intervals ago.
const LAG: Duration = Duration::from_secs(1);

type Instant = openraft::alias::InstantOf<TypeConfig>;
type Metrics = openraft::RaftMetrics<TypeConfig>;

/// The last contact of a leader with a quorum, as far as this node knows.
#[derive(Default)]
pub struct QuorumContact {
    /// Set once the group runs.
    metrics: OnceLock<openraft::alias::WatchReceiverOf<TypeConfig, Metrics>>,
    last: Mutex<Option<Instant>>,
    /// What the leader has reported.
    ready: Mutex<BTreeSet<NodeId>>,
    log_ends: Mutex<Option<LogEnds>>,
}

/// The ends of a leader's log at two earlier times.
struct LogEnds {
    at: Instant,
    newer: Option<u64>,
    older: Option<u64>,
}

impl LogEnds {
    /// The last entry that a voter should have by now.
    fn update(known: &mut Option<LogEnds>, last: Option<u64>, now: Instant) -> Option<u64> {
        let ends = known.get_or_insert(LogEnds { at: now, newer: last, older: last });
        if now - ends.at >= LAG {
            *ends = LogEnds { at: now, newer: last, older: ends.newer };
        }
        ends.older.min(last)
    }
}

impl QuorumContact {
    pub fn set_metrics(&self, metrics: openraft::alias::WatchReceiverOf<TypeConfig, Metrics>) {
        // A group starts once, so nothing is replaced.
        let _ = self.metrics.set(metrics);
    }

    /// Time since a quorum has last answered the leader. `None` if this node does not know of any
    /// since it started.
    pub fn age(&self) -> Option<Duration> {
        let seen = self.seen_as_leader();
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        *last = (*last).max(seen);
        last.map(|at| at.elapsed())
    }

    fn seen_as_leader(&self) -> Option<Instant> {
        let metrics = self.metrics.get()?.borrow_watched();
        if metrics.running_state.is_err() || !metrics.state.is_leader() {
            return None;
        }
        if metrics.membership_config.membership().voter_ids().all(|voter| voter == metrics.id) {
            return Some(Instant::now());
        }
        metrics.last_quorum_acked.map(|at| at.into_inner())
    }

    /// The last entry that a follower has durably acknowledged to this node as `leader`.
    pub fn acknowledged(&self, follower: NodeId, leader: Vote) -> Option<LogId> {
        let metrics = self.metrics.get()?.borrow_watched();
        *metrics.replication.as_ref().filter(|_| metrics.vote == leader)?.get(&follower)?
    }

    /// See [`GroupHandle::ready_voters`](crate::GroupHandle::ready_voters).
    pub fn ready_voters(&self) -> Option<BTreeSet<NodeId>> {
        let reported = || self.ready.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Some(self.ready_as_leader().unwrap_or_else(reported)).filter(|ready| !ready.is_empty())
    }

    fn ready_as_leader(&self) -> Option<BTreeSet<NodeId>> {
        let mut log_ends = self.log_ends.lock().unwrap_or_else(PoisonError::into_inner);
        let metrics = self.metrics.get()?.borrow_watched();
        if metrics.running_state.is_err() || !metrics.state.is_leader() {
            *log_ends = None;
            return None;
        }
        let due = LogEnds::update(&mut log_ends, metrics.last_log_index, Instant::now());
        let answers = |voter: &NodeId| {
            let heard = metrics.heartbeat.as_ref().and_then(|all| all.get(voter)?.as_ref());
            heard.is_some_and(|at| at.elapsed() <= SILENCE)
        };
        let has_log = |voter: &NodeId| {
            let replicated = metrics.replication.as_ref().and_then(|all| all.get(voter)?.as_ref());
            replicated.map(|id| id.index) >= due
        };
        let voters = metrics.membership_config.membership().voter_ids();
        Some(voters.filter(|v| *v == metrics.id || answers(v) && has_log(v)).collect())
    }

    /// What a leader adds to a heartbeat: the age of its last quorum in ms, and the ready voters.
    pub fn statement(&self) -> Vec<u8> {
        let age = self.age().and_then(|age| u32::try_from(age.as_millis()).ok());
        let mut statement = age.unwrap_or(u32::MAX).to_be_bytes().to_vec();
        let ready = self.ready_voters().unwrap_or_default();
        ready.iter().for_each(|voter| statement.extend_from_slice(&voter.to_be_bytes()));
        statement
    }

    /// Takes what the leader has added to a heartbeat.
    pub fn receive(&self, statement: &[u8]) {
        let Some((age, voters)) = statement.split_first_chunk() else { return };
        let voters = voters.as_chunks().0.iter().copied().map(NodeId::from_be_bytes);
        *self.ready.lock().unwrap_or_else(PoisonError::into_inner) = voters.collect();
        let age = u32::from_be_bytes(*age);
        if age < u32::MAX {
            let at = Instant::now() - Duration::from_millis(age.into());
            let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
            *last = (*last).max(Some(at));
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    #[test]
    fn follower_reports_what_its_leader_knows() {
        let (follower, leader) = (QuorumContact::default(), QuorumContact::default());
        assert_eq!(follower.age(), None);
        follower.receive(&leader.statement());
        assert_eq!(follower.age(), None, "the leader has not heard from a quorum yet");
        follower.receive(&60_000_u32.to_be_bytes());
        assert!(follower.age() >= Some(Duration::from_secs(60)));
        follower.receive(&0_u32.to_be_bytes());
        assert!(follower.age() < Some(Duration::from_secs(30)));
        follower.receive(&60_000_u32.to_be_bytes());
        assert!(follower.age() < Some(Duration::from_secs(30)), "an older statement arrived late");
    }

    #[test]
    fn follower_learns_the_ready_voters() {
        let (leader, follower) = (QuorumContact::default(), QuorumContact::default());
        *leader.ready.lock().unwrap() = BTreeSet::from([1, 0x0102_0304_0506_0708]);
        follower.receive(&leader.statement());
        assert_eq!(follower.ready_voters(), leader.ready_voters());
        assert_eq!(follower.ready_voters(), Some(BTreeSet::from([1, 0x0102_0304_0506_0708])));
    }

    #[test]
    fn voter_may_lag_by_what_was_written_just_now() {
        let (start, mut ends) = (Instant::now(), None);
        let mut due =
            |ms, last| LogEnds::update(&mut ends, last, start + Duration::from_millis(ms));
        assert_eq!(due(0, Some(7)), Some(7), "a new leader waits for all of its log");
        assert_eq!(due(999, Some(500)), Some(7));
        assert_eq!(due(1_000, Some(600)), Some(7));
        assert_eq!(due(1_999, Some(700)), Some(7));
        assert_eq!(due(2_000, Some(800)), Some(600));
        assert_eq!(due(3_000, Some(800)), Some(800), "the log no longer grows");
        assert_eq!(due(3_001, Some(3)), Some(3));
    }
}
