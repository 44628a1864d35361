//! A member's request arrives in time, but its timer expires while the request waits for an entry
//! in flight (`safety.md` 19).

use super::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Limit {
    Join,
    Sync,
    Session,
}

const LIMITS: [Limit; 3] = [Limit::Join, Limit::Sync, Limit::Session];

impl Limit {
    /// The request that meets the limit.
    fn request(self, a: &ClassicClient) -> Command {
        match self {
            Limit::Join => a.join(),
            Limit::Sync => a.sync(&[]),
            Limit::Session => a.heartbeat(),
        }
    }
}

/// A consumer group with the member m, and a classic member that has 1 s left to meet `limit`.
fn group_near(mut w: ShardHarness, limit: Limit) -> (ShardHarness, ClassicClient) {
    let mut a = ClassicClient::consumer(1);
    consumer_heartbeat(&mut w, "m", 0, Some(&[]));
    w.request_member_id(&mut a);
    a.joined(w.request(a.join()));
    if limit != Limit::Sync {
        synced_partitions(&mut w, &a);
    }
    if limit == Limit::Session {
        w.advance(a.session_ms - 1_000);
        return (w, a);
    }
    if limit == Limit::Join {
        consumer_heartbeat(&mut w, "n", 0, Some(&[]));
        w.request(consumer_request("n", -1, None)).unwrap();
    }
    for _ in 1..a.rebalance_ms / 1_000 {
        let _ = w.request(a.heartbeat());
        w.advance(1_000);
    }
    (w, a)
}

/// Whether the member is still in the group after an entry that takes 2 s. With `converts`, that
/// entry makes the group a classic one, and the next entry converts it back.
fn survives(limit: Limit, converts: bool, sends_request: bool) -> bool {
    let (mut w, a) = group_near(harness(|_| {}), limit);
    w.auto_commit = false;
    let slow = if converts {
        consumer_request("m", -1, None)
    } else {
        Command::KafkaCommit(KafkaCommit {
            version: 9,
            member: "m".into(),
            instance_id: None,
            epoch: w.member("m").epoch,
            offsets: vec![commit_offset("t", 0, 1)],
        })
    };
    let slow = w.submit(slow, 0);
    w.run();
    assert_eq!(w.response(slow), None, "the entry is in flight");
    if sends_request {
        // A conversion starts a rebalance, so the member must rejoin.
        w.submit(if converts { a.join() } else { limit.request(&a) }, 0);
    }
    if converts {
        w.submit(consumer_request("late", 0, Some(&[])), 0);
    }
    w.advance(2_000);
    w.commit_all();
    w.group().has_member(&a.id)
}

#[test]
fn a_request_that_arrived_in_time_keeps_its_member() {
    let mut removed = Vec::new();
    for limit in LIMITS {
        for converts in [false, true] {
            if !survives(limit, converts, true) {
                removed.push((limit, converts));
            }
        }
    }
    assert_eq!(removed, []);
}

#[test]
fn a_silent_member_is_removed_after_the_entry() {
    for limit in LIMITS {
        assert!(!survives(limit, false, false), "{limit:?}");
    }
}

/// Whether the member stays in the group while another member is granted a topic, one partition
/// per entry. The first of these entries takes 2 s.
fn survives_large_change(limit: Limit, sends_request: bool) -> bool {
    let limits = Limits { step_partitions: 1, ..Limits::default() };
    let mut w = ShardHarness::with_limits(&[("t", 4), ("u", 4)], limits);
    w.set_config(Setting::AssignmentInterval, Some(0));
    let (mut w, a) = group_near(w, limit);
    w.auto_commit = false;
    let mut join = consumer_request("large", 0, Some(&[]));
    if let Command::ConsumerGroupHeartbeat(h) = &mut join {
        h.subscribed_topics = Some(["u".into()].into());
    }
    w.submit(join, 0);
    w.run();
    if sends_request {
        // The new member starts a rebalance, so a SyncGroup would be refused.
        w.submit(if limit == Limit::Sync { a.join() } else { limit.request(&a) }, 0);
    }
    w.advance(2_000);
    // Check after each entry, because a JoinGroup would add a removed member again.
    let mut stayed = true;
    for _ in 0..8 {
        w.commit();
        w.run();
        stayed &= w.group().has_member(&a.id);
    }
    assert_eq!(w.member("large").assigned.len(), 4);
    stayed
}

#[test]
fn an_expiry_does_not_overtake_a_request_that_waits_for_a_large_change() {
    assert_eq!(LIMITS.map(|limit| survives_large_change(limit, true)), [true; 3]);
    assert_eq!(LIMITS.map(|limit| survives_large_change(limit, false)), [false; 3]);
}

/// Whether a member that must release four partitions stays in the group if it reports `released` of
/// them 1 s before its rebalance timeout. Each takes an entry, and the first entry takes 2 s.
fn survives_large_confirmation(released: usize) -> bool {
    let limits = Limits { step_partitions: 1, ..Limits::default() };
    let mut w = ShardHarness::with_limits(&[("t", 8)], limits);
    w.set_config(Setting::AssignmentInterval, Some(0));
    let epoch = consumer_heartbeat(&mut w, "m", 0, Some(&[])).epoch;
    consumer_heartbeat(&mut w, "n", 0, Some(&[]));
    consumer_heartbeat(&mut w, "m", epoch, Some(&Vec::from_iter(0..8)));
    let revoked: Vec<_> = w.member("m").pending.iter().map(|(p, _)| p.partition).collect();
    assert_eq!(revoked.len(), 4);
    let owned: Vec<_> = (0..8).filter(|p| !revoked[..released].contains(p)).collect();
    w.advance(19_000);
    w.auto_commit = false;
    w.submit(consumer_request("m", epoch, Some(&owned)), 0);
    w.run();
    w.advance(2_000);
    w.commit_all();
    w.group().has_member(&"m".into())
}

#[test]
fn a_rebalance_timeout_does_not_interrupt_a_large_confirmation() {
    assert!(survives_large_confirmation(4));
    assert!(!survives_large_confirmation(3));
}

#[test]
fn a_session_does_not_expire_between_the_steps_of_a_heartbeat() {
    let mut w = harness(|limits| limits.step_partitions = 1);
    consumer_heartbeat(&mut w, "n", 0, Some(&[]));
    let epoch = consumer_heartbeat(&mut w, "m", 0, Some(&[])).epoch;
    w.request(consumer_request("n", -1, None)).unwrap();
    w.advance(w.member("m").session_enforced_ms - 1_000);
    assert!(w.member("m").assigned.is_empty());
    w.auto_commit = false;
    w.submit(consumer_request("m", epoch, Some(&[])), 0);
    w.run();
    w.advance(2_000);
    w.commit_all();
    assert_eq!(w.member("m").assigned.len(), 4);
}
