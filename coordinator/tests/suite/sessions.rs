//! Session timeouts: expiry, and changes of the timeout (rule 11).

use crate::{
    common::*,
    conversion,
    keys::{change, partition, send, start},
    statements::states,
};
use baton_coordinator::types::keys::KEYS_TOPIC;

#[test]
fn silent_member_expires_exactly_after_its_session() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    w.advance(10_000);
    w.renew(&mut a);
    w.advance(14_999);
    assert_eq!(w.group().members.len(), 1);
    w.advance(1);
    // KAFKA-20442: the target epoch of an empty group equals its group epoch.
    assert!(w.group().members.is_empty());
    assert_eq!((w.group().state(), w.group().target_epoch), (GroupState::Empty, w.group().epoch));
    assert!(
        w.history.values().any(|h| h.kind.as_str() == "expired" && h.cause.contains("15000 ms"))
    );
}

/// The timeout changes from 15 s to 3 s. A lease under the old one may still be valid.
#[test]
fn lowered_session_is_enforced_after_one_old_session() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    w.set_config(Setting::SessionTimeout, Some(3_000));
    let v = w.renew(&mut a);
    assert_eq!((v.session_timeout_ms, w.member("a").session_enforced_ms), (3_000, 15_000));
    w.shard.step_down();
    w.shard.lead(1, 2, w.now);
    w.advance(14_900);
    assert_eq!(w.group().members.len(), 1, "enforced after 15 s, not after 3 s");
    w.renew(&mut a);
    w.advance(200);
    assert_eq!(w.member("a").session_enforced_ms, 3_000);
    w.renew(&mut a);
    w.advance(14_000);
    w.run();
    assert!(w.group().members.is_empty());
}

/// Found by the core simulation: the timer of the first change ended the old value too early after
/// the second one.
#[test]
fn session_lowered_twice_keeps_the_old_value_for_one_full_session() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    for session in [3_000, 15_000, 3_000] {
        w.advance(4_000);
        w.set_config(Setting::SessionTimeout, Some(session));
        assert_eq!(w.renew(&mut a).session_timeout_ms, session);
    }
    // 8 s after the first change.
    w.advance(8_000);
    w.renew(&mut a);
    assert_eq!(
        w.member("a").session_enforced_ms,
        15_000,
        "a lease of the 15 s session may be valid"
    );
    w.advance(7_100);
    w.renew(&mut a);
    assert_eq!(w.member("a").session_enforced_ms, 3_000);
}

#[test]
fn repeated_lowering_keeps_one_timer() {
    let lowering = |w: &ShardHarness| -> Vec<u64> {
        timers(&w.shard)
            .into_iter()
            .filter_map(|(_, c)| {
                if let Timer::LowerSession { advertised_ms: told_ms, .. } = c {
                    Some(told_ms)
                } else {
                    None
                }
            })
            .collect()
    };
    let (mut w, mut a) = (ShardHarness::new(&[("t", 1)]), HttpMember::new("a", &["t"]));
    w.set_config(Setting::SessionTimeout, Some(30_000));
    w.join(&mut a);
    for (session, expected) in
        [(20_000, vec![20_000]), (10_000, vec![10_000]), (15_000, vec![15_000]), (30_000, vec![])]
    {
        w.set_config(Setting::SessionTimeout, Some(session));
        w.renew(&mut a);
        assert_eq!(lowering(&w), expected, "advertised {session} ms");
    }
}

fn deadline(w: &ShardHarness, of: impl Fn(&Timer) -> bool) -> Option<u64> {
    timers(&w.shard).into_iter().find(|(_, c)| of(c)).map(|(at, _)| at)
}

#[test]
fn other_changes_do_not_postpone_the_lowered_session() {
    let (mut w, mut a) = (ShardHarness::new(&[("t", 1), ("u", 1)]), HttpMember::new("a", &["t"]));
    w.set_config(Setting::SessionTimeout, Some(30_000));
    w.join(&mut a);
    w.set_config(Setting::SessionTimeout, Some(10_000));
    w.renew(&mut a);
    let ends = |w: &ShardHarness| {
        deadline(w, |c| matches!(c, Timer::LowerSession { advertised_ms: 10_000, .. }))
    };
    let (first, begun) = (ends(&w), w.now.mono_ms);
    assert_eq!(first, Some(begun + 30_000));
    w.advance(4_000);
    let v = w
        .heartbeat(Heartbeat {
            subscribed_topics: Some(["t", "u"].map(TopicName::from).into()),
            ..a.heartbeat_request()
        })
        .expect("the heartbeat is accepted");
    a.apply(&v);
    assert_eq!(ends(&w), first);
}

#[test]
fn raised_session_applies_immediately() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    w.advance(10_000);
    w.set_config(Setting::SessionTimeout, Some(60_000));
    w.renew(&mut a);
    assert_eq!(w.member("a").session_enforced_ms, 60_000);
    w.advance(59_999);
    assert!(w.group().members.contains_key(&a.id));
    w.advance(2);
    assert!(!w.group().members.contains_key(&a.id));
}

/// The member gets the response only after the entry is applied.
#[test]
fn session_starts_when_the_change_is_applied() {
    let (mut w, mut a) = (ShardHarness::new(&[("t", 1), ("u", 1)]), HttpMember::new("a", &["t"]));
    w.join(&mut a);
    w.auto_commit = false;
    let news = Heartbeat {
        subscribed_topics: Some(["t", "u"].map(TopicName::from).into()),
        ..a.heartbeat_request()
    };
    let t = w.send(Command::Heartbeat(news));
    let (ends, came) = (
        |w: &ShardHarness| deadline(w, |c| matches!(c, Timer::ExpireSession { .. })),
        w.now.mono_ms,
    );
    w.advance(2_000);
    assert!(w.response(t).is_none());
    w.commit_all();
    assert!(matches!(w.response(t), Some(Ok(Response::Heartbeat(_)))));
    assert_eq!(ends(&w), Some(came + 2_000 + w.member("a").session_enforced_ms));
}

#[test]
fn heartbeat_handled_with_a_batch_of_its_group_renews_the_session() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    w.advance(10_000);
    w.queue(901, "g", Command::Heartbeat(HttpMember::new("b", &[]).join_request()));
    w.queue(902, "g", Command::Heartbeat(a.heartbeat_request()));
    w.run();
    w.advance(14_900);
    assert!(w.group().members.contains_key(&a.id), "15 s have not passed since its last heartbeat");
}

#[test]
fn kafka_members_get_the_session_timeout_of_the_group() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let mut k = KafkaMember::new("k", &["t"]);
    w.join_kafka(&mut k);
    assert!(
        w.history.values().any(|h| h.kind.as_str() == "joined" && h.cause == "k joined"),
        "{:?}",
        w.history
    );
    w.settle_kafka(&mut [&mut k]);
    let revision = w.shard.state().revision;
    w.renew_kafka(&mut k);
    assert_eq!(w.shard.state().revision, revision, "nothing changed");
    w.set_config(Setting::SessionTimeout, Some(25_000));
    w.renew_kafka(&mut k);
    assert_eq!(
        (w.member("k").session_advertised_ms, w.member("k").session_enforced_ms),
        (25_000, 25_000)
    );
    w.kafka_heartbeat(ConsumerHeartbeat {
        subscribed_topics: Some(topics(&["t", "u"])),
        ..k.heartbeat_with_owned()
    })
    .expect("accepted");
    assert!(
        w.history
            .values()
            .any(|h| h.kind.as_str() == "subscription" && h.cause.starts_with("k changed")),
        "{:?}",
        w.history
    );
}

/// What others can do to the silent member `a`. The argument is the live member `b`.
type Disturbance = fn(&mut ShardHarness, &mut HttpMember);

const DISTURBANCES: [(&str, Disturbance); 9] = [
    ("new values", |w, _| {
        for key in ["acme", "bolt"] {
            let values = [(key.into(), w.now.mono_ms.to_string().as_str().into())].into();
            send(w, KeysChange { values, ..change(&[key], &[]) }).unwrap();
        }
    }),
    ("removed keys", |w, _| drop(send(w, change(&[], &["acme", "bolt"])).unwrap())),
    ("a deleted topic", |w, _| w.delete_topic("t")),
    ("a drain", |w, _| {
        let drain = Drain { members: ["a".into()].into(), racks: BTreeSet::new(), draining: true };
        w.request(Command::Drain(drain)).unwrap();
    }),
    ("a rebalance", |w, _| drop(w.request(Command::Rebalance).unwrap())),
    ("a pause", |w, _| drop(w.request(Command::Pause { for_ms: 1_000 }).unwrap())),
    ("standbys", |w, _| w.set_config(Setting::StandbyReplicas, Some(1))),
    ("a shorter session", |w, _| w.set_config(Setting::SessionTimeout, Some(10_000))),
    ("a leave", |w, b| drop(w.request(b.leave_request()).unwrap())),
];

/// `a` and `b` share two keys and two partitions. `a` has given a key up, and has got it back.
fn two_workers() -> (ShardHarness, HttpMember, HttpMember) {
    let mut w = ShardHarness::new(&[("t", 2)]);
    send(&mut w, change(&["acme"], &[])).unwrap();
    let [mut a, mut b] = ["a", "b"].map(|id| HttpMember::new(id, &[KEYS_TOPIC, "t"]));
    let mut join = Heartbeat { rebalance_timeout_ms: Some(3_000), ..a.join_request() };
    join.profile.prepares = true;
    a.apply(&w.heartbeat(join).unwrap());
    w.settle(&mut [&mut a]);
    let give_up = [(partition(&w, "acme"), "it fails".into())].into();
    a.apply(&w.heartbeat(Heartbeat { give_up, ..states(&a) }).unwrap());
    w.settle(&mut [&mut a]);
    send(&mut w, change(&["bolt"], &[])).unwrap();
    w.join(&mut b);
    w.settle(&mut [&mut a, &mut b]);
    (w, a, b)
}

fn assert_expires_at(w: &mut ShardHarness, id: &MemberId, at: u64, case: &str) {
    w.advance(at - 1 - w.now.mono_ms);
    assert!(w.group().has_member(id), "{case}");
    w.advance(1);
    assert!(!w.group().has_member(id), "{case}");
}

/// Rule 53. With a long poll, the dead member's last heartbeat is decided again.
#[test]
fn nothing_that_others_do_renews_the_session_of_a_dead_member() {
    for (name, disturb) in DISTURBANCES {
        for has_long_poll in [false, true] {
            let (mut w, mut a, mut b) = two_workers();
            w.renew(&mut a);
            let expires_at = w.now.mono_ms + 15_000;
            if has_long_poll {
                w.start_long_poll(&a, 4_000);
            }
            w.advance(2_000);
            w.renew(&mut b);
            disturb(&mut w, &mut b);
            assert_expires_at(&mut w, &a.id, expires_at, name);
        }
    }
}

#[test]
fn lowering_the_enforced_session_does_not_renew_it() {
    let (mut w, mut a, _) = two_stable_members(2);
    w.set_config(Setting::SessionTimeout, Some(10_000));
    w.renew(&mut a);
    w.advance(1_000);
    w.renew(&mut a);
    let expires_at = w.now.mono_ms + 15_000;
    assert_expires_at(&mut w, &a.id, expires_at, "the session is lowered a second earlier");
}

#[test]
fn session_that_expires_during_a_change_of_its_member_is_not_restarted() {
    let (mut w, a) = start(&["acme"]);
    w.advance(14_900);
    w.auto_commit = false;
    let values = [("acme".into(), "red".into())].into();
    w.send(Command::Keys(KeysCommand::Change(KeysChange { values, ..change(&["acme"], &[]) })));
    w.advance(200);
    w.commit_all();
    assert!(!w.group().has_member(&a.id));
}

/// Rule 11: the response to the long poll grants the longer lease.
#[test]
fn longer_lease_in_the_response_to_a_long_poll_restarts_the_session() {
    let (mut w, a, _) = two_stable_members(2);
    let poll = w.start_long_poll(&a, 4_000);
    w.advance(1_000);
    w.set_config(Setting::SessionTimeout, Some(60_000));
    let expires_at = w.now.mono_ms + 60_000;
    w.advance(4_000);
    let Some(Ok(Response::Heartbeat(view))) = w.response(poll) else { panic!("no response") };
    assert_eq!(view.session_timeout_ms, 60_000);
    assert_expires_at(&mut w, &a.id, expires_at, "a longer lease");
}

#[test]
fn conversions_do_not_renew_the_session_of_a_dead_classic_member() {
    for conversions in 1..=4 {
        let mut w = conversion::harness(|_| {});
        let mut dead = ClassicClient::consumer(1);
        conversion::stable_group(&mut w, &mut [&mut dead], &[&[0, 1, 2, 3]]);
        let session_ms = w.group().as_classic().unwrap().members[&dead.id].session_timeout_ms;
        let expires_at = w.now.mono_ms + session_ms;
        for epoch in [0, -1].into_iter().cycle().take(conversions) {
            w.advance(1_000);
            w.request(conversion::consumer_request("new", epoch, Some(&[]))).unwrap();
            assert_eq!(w.group().is_classic(), epoch == -1);
        }
        assert_expires_at(&mut w, &dead.id, expires_at, &format!("{conversions} conversions"));
    }
}

#[test]
fn new_generation_does_not_renew_the_session_of_a_static_member_that_has_not_joined() {
    let mut w = conversion::harness(|_| {});
    let [mut alive, mut dead] = ["alive", "dead"].map(|instance| ClassicClient {
        session_ms: 45_000,
        rebalance_ms: 5_000,
        ..ClassicClient::with_instance(instance)
    });
    conversion::stable_group(&mut w, &mut [&mut alive, &mut dead], &[&[0], &[1]]);
    w.request(dead.heartbeat()).unwrap();
    let expires_at = w.now.mono_ms + 45_000;
    w.request(Command::Rebalance).unwrap();
    let join = w.send(alive.join());
    w.advance(5_000);
    assert_eq!(alive.joined(w.response(join).unwrap()).members.len(), 2);
    let session = |t: &Timer| *t == Timer::ExpireClassicSession { member: dead.id.clone() };
    assert_eq!(deadline(&w, session), Some(expires_at));
}
