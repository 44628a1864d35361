//! Session timeouts: expiry, and changes of the timeout (rule 11).

use crate::common::*;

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
