//! Kafka members whose connections have ended.

use crate::common::*;

fn harness() -> (ShardHarness, KafkaMember) {
    let mut w = ShardHarness::new(&[("t", 4)]);
    w.set_config(Setting::DisconnectTimeout, Some(15_000));
    let mut a = KafkaMember::new("a", &["t"]);
    w.join_kafka(&mut a);
    w.advance(200);
    w.renew_kafka(&mut a);
    (w, a)
}

/// The connection of `a` ends now, on which it was heard last `silent_ms` ago.
fn end_connection(w: &mut ShardHarness, member: &str, silent_ms: u64) {
    let heard_at = w.now.mono_ms - silent_ms;
    w.shard.connection_ended(&"g".into(), &member.into(), heard_at, w.now);
}

fn has_members(w: &ShardHarness) -> bool {
    w.shard.group(&"g".into()).is_some_and(|g| g.members_count() > 0)
}

#[test]
fn a_member_without_a_connection_dies_before_its_session_ends() {
    let (mut w, _) = harness();
    assert_eq!(w.member("a").session_enforced_ms, 45_000, "as at Kafka");
    w.advance(700);
    end_connection(&mut w, "a", 700);
    w.advance(14_999);
    assert!(has_members(&w));
    w.advance(1);
    assert!(!has_members(&w));
    let cause = "the connection of a closed, and it did not return within 15000 ms";
    assert!(w.history.values().any(|h| h.kind.as_str() == "expired" && h.cause == cause));
}

#[test]
fn a_member_that_returns_keeps_its_session() {
    let (mut w, mut a) = harness();
    end_connection(&mut w, "a", 0);
    w.advance(14_000);
    w.renew_kafka(&mut a);
    w.advance(44_999);
    assert!(has_members(&w));
    w.renew_kafka(&mut a);
    w.advance(5_000);
    w.renew_kafka(&mut a);
    // It had opened another connection before the first one ended.
    end_connection(&mut w, "a", 5_000);
    w.advance(44_999);
    assert!(has_members(&w));
    w.advance(1);
    assert!(!has_members(&w));
}

#[test]
fn a_member_that_returns_stays_although_its_session_has_the_same_deadline() {
    let (mut w, mut a) = harness();
    end_connection(&mut w, "a", 0);
    w.set_config(Setting::SessionTimeout, Some(35_000));
    for _ in 0..2 {
        w.advance(5_000);
        w.renew_kafka(&mut a);
    }
    assert_eq!(w.member("a").session_enforced_ms, 35_000);
    w.advance(34_999);
    assert!(has_members(&w));
}

#[test]
fn a_new_leader_gives_each_member_its_whole_session() {
    let (mut w, _) = harness();
    end_connection(&mut w, "a", 0);
    w.advance(10_000);
    w.shard.step_down();
    w.shard.lead(1, 2, w.now);
    w.advance(44_999);
    assert!(has_members(&w));
}

#[test]
fn a_short_lapse_leaves_the_decision_to_the_session() {
    let (mut w, _) = harness();
    end_connection(&mut w, "a", 0);
    w.shard.resume(0, w.now);
    w.advance(44_999);
    assert!(has_members(&w));
}

#[test]
fn the_timeout_applies_only_where_it_is_set() {
    for (timeout_ms, ends_after_ms) in
        [(None, 45_000), (Some(500), 500), (Some(0), 45_000), (Some(60_000), 45_000)]
    {
        let (mut w, _) = harness();
        w.set_config(Setting::DisconnectTimeout, timeout_ms);
        end_connection(&mut w, "a", 0);
        w.advance(ends_after_ms - 1);
        assert!(has_members(&w), "{timeout_ms:?}");
        w.advance(1);
        assert!(!has_members(&w), "{timeout_ms:?}");
    }
}

#[test]
fn static_members_and_http_members_need_no_connection() {
    let (mut w, _) = harness();
    let mut fixed = KafkaMember::with_instance("b", "i", &["t"]);
    w.join_kafka(&mut fixed);
    let mut http = HttpMember::new("c", &["t"]);
    w.join(&mut http);
    for member in ["b", "c"] {
        end_connection(&mut w, member, 0);
    }
    w.advance(14_999);
    assert!(["b", "c"].iter().all(|m| w.group().members.contains_key(&(*m).into())));
    w.advance(20_000);
    assert!(w.group().members.contains_key(&"b".into()));
}

/// Classic members choose their session and the interval of their heartbeats.
#[test]
fn a_classic_member_keeps_its_session_unless_the_group_sets_the_timeout() {
    for (setting, ends_after_ms) in [(None, 40_000), (Some(2_000), 2_000)] {
        let mut w = ShardHarness::new(&[("t", 4)]);
        let mut c = ClassicClient { session_ms: 40_000, ..ClassicClient::new("c") };
        let joins = w.start_join(&mut c);
        w.advance(3_000);
        c.joined(w.response(joins).expect("the join phase is over"));
        w.request(c.sync(&[(&c, "x")])).expect("the assignment is accepted");
        w.set_config(Setting::DisconnectTimeout, setting);
        end_connection(&mut w, c.id.as_str(), 0);
        w.advance(ends_after_ms - 1);
        assert!(has_members(&w), "{setting:?}");
        w.advance(1);
        assert!(!has_members(&w), "{setting:?}");
        let cause = format!("did not return within {ends_after_ms} ms");
        let names_it =
            w.history.values().any(|h| h.kind.as_str() == "expired" && h.cause.ends_with(&cause));
        assert_eq!(names_it, setting.is_some());
    }
}

#[test]
fn a_delayed_heartbeat_renews_the_session_of_a_kafka_member_only() {
    let (mut w, _) = harness();
    w.join(&mut HttpMember::new("http", &["t"]));
    let delay = |w: &mut ShardHarness, member: &str, heard_ms_ago: u64| {
        w.shard.heartbeat_delayed(&"g".into(), &member.into(), w.now.mono_ms - heard_ms_ago);
    };
    for _ in 0..10 {
        w.advance(10_000);
        ["a", "http", "unknown"].iter().for_each(|member| delay(&mut w, member, 0));
    }
    assert_eq!(w.group().members.keys().collect::<Vec<_>>(), [&"a".into()]);
    // A report that has waited in a queue does not shorten the session.
    delay(&mut w, "a", 5_000);
    w.advance(44_999);
    assert!(has_members(&w));
    w.advance(1);
    assert!(!has_members(&w));
}

#[test]
fn a_delayed_heartbeat_renews_the_session_of_a_classic_member() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut c = ClassicClient { session_ms: 40_000, ..ClassicClient::new("c") };
    let joins = w.start_join(&mut c);
    w.advance(3_000);
    c.joined(w.response(joins).expect("the join phase is over"));
    w.request(c.sync(&[(&c, "x")])).expect("the assignment is accepted");
    w.advance(30_000);
    w.shard.heartbeat_delayed(&"g".into(), &c.id.as_str().into(), w.now.mono_ms);
    w.advance(39_999);
    assert!(has_members(&w));
    w.advance(1);
    assert!(!has_members(&w));
}

#[test]
fn a_connection_can_end_after_a_delayed_heartbeat() {
    let (mut w, _) = harness();
    w.advance(3_000);
    w.shard.heartbeat_delayed(&"g".into(), &"a".into(), w.now.mono_ms);
    w.advance(700);
    end_connection(&mut w, "a", 700);
    w.advance(15_000);
    assert!(!has_members(&w));
}
