//! Ordered elections: after a leader fails, its followers start elections one after another.
//!
//! openraft alone starts elections at random times. If two nodes choose nearly the same time, both
//! lose, and the group has no leader for another election timeout. Here each follower has its own
//! turn, which starts when the promise to the old leader has expired.
//!
//! Every election starts with a pre-vote, which nodes refuse while they hear from the leader or are
//! bound by their promise. The order therefore only decides who asks first, never who may lead
//! (`safety.md` 3). The random election timer of openraft remains as a fallback.
//!
//! An election takes four syncs in a row. On slow disks the next one would interrupt it, so a node
//! that has voted backs off until the winner has a quorum.

use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use tokio::time::Instant;

use crate::deliveries::{Advances, Deliveries};
use crate::ids::NodeId;
use crate::quorum::QuorumContact;
use crate::snapshot::InstalledCopies;
use crate::voter_disks::VoterDisks;

/// Elections that a node starts after one contact. A node that is disconnected for longer relies on
/// the timer of openraft.
const MAX_ELECTIONS: u32 = 8;
/// How long a node starts no election after storing a vote. It doubles with each further one until
/// a leader has a quorum. The winner is stored as a second vote, so the backoff then outlasts the
/// silence of a leader whose first replies come late. Pre-votes are not stored, so they do not delay
/// the recovery from a partition.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(4);
/// Replies to a leader's first messages prove nothing, because they may have come too late.
const FIRST_MESSAGES: Duration = Duration::from_millis(300);

/// This node's last contact with a group's leader.
#[derive(Default)]
pub struct LeaderContact {
    last: Mutex<LastContact>,
    pub quorum: QuorumContact,
    pub disks: VoterDisks,
    pub deliveries: Deliveries,
    pub advances: Advances,
    pub copies: InstalledCopies,
    /// When this node first had everything that its leader had.
    pub caught_up: OnceLock<Instant>,
}
#[derive(Default)]
struct LastContact {
    /// `None` if the leader has not been heard from since this node started. Only the timer of
    /// openraft starts elections then.
    at: Option<Instant>,
    /// The newest known leader.
    leader: Option<NodeId>,
    /// Elections started since the last contact.
    elections: u32,
    vote: Option<LastVote>,
    /// When this node last granted a pre-vote to a node with a lower id.
    yielded_at: Option<Instant>,
}

#[derive(Clone, Copy)]
struct LastVote {
    stored_at: Instant,
    backoff: Duration,
}

/// State of a group that decides whether this node may start an election.
pub struct ElectionContext {
    pub node: NodeId,
    pub voters: Vec<NodeId>,
    /// The leader that this node knows of.
    pub leader: Option<NodeId>,
    /// Changes the order for each group, so that the groups of a failed leader go to different
    /// nodes.
    pub group: u16,
    pub election_min: Duration,
    /// How long a voter refuses to elect another node after it has heard from the leader.
    pub promise: Duration,
}

impl LeaderContact {
    /// Resets the timeout: the leader was heard from, or this node must not start an election.
    pub fn record_contact(&self, now: Instant) {
        let mut last = self.last();
        (last.at, last.elections) = (Some(now), 0);
    }

    /// Returns whether this node should start an election now, and the time until the next call.
    pub fn election_turn(&self, context: &ElectionContext, now: Instant) -> (bool, Duration) {
        let mut last = self.last();
        last.leader = context.leader.or(last.leader);
        let Some(at) = last.at.filter(|_| context.voters.len() > 1) else {
            return (false, context.promise);
        };
        // Voters in ring order after the leader. The leader and nodes without a vote are not in it.
        let ring: Vec<NodeId> = {
            let (before, after): (Vec<NodeId>, Vec<NodeId>) = context
                .voters
                .iter()
                .filter(|v| Some(**v) != last.leader)
                .partition(|v| last.leader.is_some_and(|l| **v < l));
            after.into_iter().chain(before).collect()
        };
        let Some(position) = ring.iter().position(|v| *v == context.node) else {
            return (false, context.promise);
        };
        let position = ((position + usize::from(context.group)) % ring.len()) as u32;
        let (first_delay, interval) = (context.election_min / 10, context.election_min * 2 / 5);
        let silence = now.saturating_duration_since(at);
        let mut due_now = false;
        loop {
            if last.elections == MAX_ELECTIONS {
                return (due_now, context.promise);
            }
            let due = context.promise
                + first_delay
                + interval * (position + last.elections * ring.len() as u32);
            if due > silence {
                return (due_now, due - silence);
            }
            last.elections += 1;
            due_now = true;
        }
    }

    /// Notes that this node has stored a vote, or the result of an election.
    pub fn record_vote(&self, now: Instant) {
        let doubled = self.open_vote(now).map(|open| BACKOFF_MAX.min(2 * open.backoff));
        let backoff = doubled.unwrap_or(BACKOFF_MIN);
        self.last().vote = Some(LastVote { stored_at: now, backoff });
    }

    /// Whether the last election may still succeed, so that this node must not start another.
    pub fn awaits_election(&self, now: Instant) -> bool {
        self.open_vote(now).is_some_and(|vote| now < vote.stored_at + vote.backoff)
    }

    /// Notes that this node has granted a pre-vote to a node with a lower id.
    pub fn record_yield(&self, now: Instant) {
        self.last().yielded_at = Some(now);
    }

    /// Whether a pre-vote, answered just now, has crossed that of a node with a lower id. Both would
    /// succeed and split the vote, which turns cannot prevent on a slow link.
    pub fn must_yield(&self, round_trip: Duration, now: Instant) -> bool {
        self.last().yielded_at.is_some_and(|at| now < at + 2 * round_trip)
    }

    /// The last vote, unless a leader has had a quorum since.
    fn open_vote(&self, now: Instant) -> Option<LastVote> {
        let vote = self.last().vote?;
        let is_too_old = |age| vote.stored_at + FIRST_MESSAGES + age >= now;
        self.quorum.age().is_none_or(is_too_old).then_some(vote)
    }

    fn last(&self) -> std::sync::MutexGuard<'_, LastContact> {
        self.last.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    fn context(node: NodeId, leader: Option<NodeId>, group: u16) -> ElectionContext {
        ElectionContext {
            node,
            voters: vec![1, 2, 3],
            leader,
            group,
            election_min: 300 * MS,
            promise: 600 * MS,
        }
    }
    /// Returns when the node starts elections, in ms after the last contact, up to `end`.
    fn turns(node: NodeId, leader: NodeId, group: u16, end: u32) -> Vec<u128> {
        let (contact, began) = (LeaderContact::default(), Instant::now());
        assert!(
            !contact.election_turn(&context(node, Some(leader), group), began + 5_000 * MS).0,
            "no leader was heard yet"
        );
        contact.record_contact(began);
        let (mut elections, mut known, mut now) = (Vec::new(), Some(leader), began);
        while now <= began + end * MS {
            let (turn, pause) = contact.election_turn(&context(node, known, group), now);
            if turn {
                elections.push((now - began).as_millis());
                // From the first election on no leader is known.
                known = None;
            }
            now += pause;
        }
        elections
    }

    #[test]
    fn followers_start_elections_in_order_after_their_promise() {
        assert_eq!(turns(3, 2, 0, 1_200), vec![630, 870, 1_110]);
        assert_eq!(turns(1, 2, 0, 1_200), vec![750, 990]);
        // The next group starts with the other node.
        assert_eq!(turns(3, 2, 1, 900), vec![750]);
        assert_eq!(turns(1, 2, 1, 900), vec![630, 870]);
        assert_eq!(turns(1, 2, 1, 60_000).len(), 8, "a disconnected node stops after 8 elections");
    }

    #[test]
    #[cfg(not(madsim))]
    fn backoff_doubles_until_a_leader_has_a_quorum() {
        let (contact, now) = (LeaderContact::default(), Instant::now());
        assert!(!contact.awaits_election(now));
        for backoff in [1_000, 2_000, 4_000, 4_000] {
            contact.record_vote(now);
            assert!(contact.awaits_election(now + (backoff - 1) * MS));
            assert!(!contact.awaits_election(now + backoff * MS));
        }
        contact.quorum.receive(&0_u32.to_be_bytes());
        assert!(contact.awaits_election(now + FIRST_MESSAGES));
        assert!(!contact.awaits_election(now + 3_999 * MS));
        contact.record_vote(now + 60_000 * MS);
        assert_eq!(contact.last().vote.map(|vote| vote.backoff), Some(BACKOFF_MIN));
    }

    #[test]
    fn only_a_voter_without_a_live_leader_starts_elections() {
        let (contact, mut now) = (LeaderContact::default(), Instant::now());
        for _ in 0..100 {
            contact.record_contact(now);
            now += 100 * MS;
            assert!(!contact.election_turn(&context(1, Some(2), 0), now).0);
        }
        now += 5_000 * MS;
        assert!(!contact.election_turn(&context(2, Some(2), 0), now).0, "this node leads");
        assert!(!contact.election_turn(&context(7, Some(2), 0), now).0, "this node has no vote");
        assert!(
            contact.election_turn(&context(1, Some(2), 0), now).0,
            "one election after a long stall"
        );
        assert!(!contact.election_turn(&context(1, Some(2), 0), now).0);
    }
}
