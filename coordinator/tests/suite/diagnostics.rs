//! What a refusal, a heartbeat, the description and the history of a group say about the cause of a
//! problem.

use crate::common::*;

pub fn describe(w: &mut ShardHarness) -> GroupView {
    match w.request(Command::Describe) {
        Ok(Response::Group(v)) => *v,
        other => panic!("{other:?}"),
    }
}
fn causes(w: &ShardHarness) -> Vec<&str> {
    w.history.values().map(|r| r.cause.as_str()).collect()
}

fn notices(view: &HeartbeatView) -> Vec<String> {
    view.notices.iter().map(ToString::to_string).collect()
}

/// What an operator asks for while the members of a group may still run.
fn refused_requests(w: &mut ShardHarness) -> Vec<GroupError> {
    let commands = [
        admin_commit("t", 0, 1),
        Command::DeleteGroup { force: false },
        Command::DeleteOffsets { topic: "t".into() },
    ];
    commands.map(|c| w.request(c).expect_err("the group has members")).into()
}

#[test]
fn refusal_names_the_members_and_when_their_sessions_end() {
    let mut w = ShardHarness::new(&[("t", 1)]);
    w.join(&mut HttpMember::new("killed-first", &["t"]));
    w.advance(4_000);
    w.join(&mut HttpMember::new("killed-later", &["t"]));
    w.advance(1_000);
    for error in refused_requests(&mut w) {
        let text = error.to_string();
        assert!(text.contains("2 members (killed-first, killed-later)"), "{text}");
        assert!(text.contains(" 14000 ms ") && error.retriable(), "{text}");
    }
    w.advance(13_999);
    assert_eq!(refused_requests(&mut w).len(), 3, "the last session has 1 ms left");
    w.advance(1);
    // The partitions of expired members are free, so the request succeeds when the error said.
    assert!(w.request(admin_commit("t", 0, 1)).is_ok());
}

#[test]
fn refusal_names_the_first_members_of_a_large_group() {
    let mut w = ShardHarness::new(&[("t", 1)]);
    for n in 0..8 {
        w.join(&mut HttpMember::new(&format!("m{n}"), &["t"]));
    }
    for error in refused_requests(&mut w) {
        assert!(error.to_string().contains("8 members (m0, m1, m2, m3, m4 and 3 more)"), "{error}");
    }
}

#[test]
fn refusal_names_members_of_both_kafka_protocols() {
    let mut w = ShardHarness::new(&[("t", 1)]);
    w.join_kafka(&mut KafkaMember::new("k", &["t"]));
    w.advance(5_000);
    for error in refused_requests(&mut w) {
        let text = error.to_string();
        assert!(text.contains("1 member (k), whose session expires in 40000 ms"), "{text}");
    }

    let mut w = ShardHarness::new(&[("t", 1)]);
    let mut c = ClassicClient::consumer(1);
    let ticket = w.start_join(&mut c);
    w.advance(3_000);
    let joined = w.response(ticket).expect("the join phase has ended");
    c.joined(joined);
    w.request(c.sync_partitions(&[(&c, &[0])])).expect("the sync is accepted");
    w.advance(4_000);
    for error in refused_requests(&mut w) {
        let text = error.to_string();
        let expected = format!("1 member ({}), whose session expires in 6000 ms", c.id);
        assert!(text.contains(&expected), "{text}");
    }
    assert_eq!(describe(&mut w).classic_sessions[&c.id], 6_000);
}

#[test]
fn refusal_names_removed_members() {
    let (mut w, a, _) = two_stable_members(2);
    for member in ["a", "b"] {
        assert!(w.request(Command::RemoveMember { member: member.into() }).is_ok());
    }
    let error = w.request(Command::DeleteGroup { force: false }).expect_err("partitions are held");
    assert!(error.to_string().contains("removed members (a, b)"), "{error}");
    assert!(w.request(a.leave_request()).is_ok());
    let error = w.request(Command::DeleteGroup { force: false }).expect_err("partitions are held");
    assert!(error.to_string().contains("removed members (b)"), "{error}");
}

#[test]
fn description_shows_where_a_member_runs_and_when_it_was_last_heard() {
    let mut w = ShardHarness::new(&[("t", 1)]);
    let mut a = HttpMember::new("a", &["t"]);
    let from = |host: &str| ClientInfo { id: String::new(), host: host.into(), address: None };
    let joined_at_ms = w.now.wall_us / 1_000;
    let joined = w.heartbeat(Heartbeat { client: from("10.0.0.1"), ..a.join_request() });
    a.apply(&joined.expect("the join is accepted"));
    w.advance(4_000);
    let log = w.log.len();
    w.renew(&mut a);
    assert_eq!(w.log.len(), log, "a heartbeat does not state the host, and writes nothing");
    w.advance(1_500);
    let m = describe(&mut w).members.remove(0);
    assert_eq!((m.details.client, m.details.joined_at_ms), (from("10.0.0.1"), joined_at_ms));
    assert_eq!(m.details.session_ms - m.session_remaining_ms, 1_500);

    // The process has moved to another host and joins again.
    let again = w.heartbeat(Heartbeat { client: from("10.0.0.2"), ..a.join_request() });
    a.apply(&again.expect("the join is accepted"));
    assert_eq!(w.member("a").client, from("10.0.0.2"));
}

/// Regression test: a group with a misspelled topic was stable, and nothing named the topic.
#[test]
fn missing_topic_is_named_to_members_and_operators() {
    let mut w = ShardHarness::new(&[("orders", 2), ("zoo", 1)]);
    let mut a = HttpMember::new("a", &["orders", "ordres", "zoo"]);
    let warned = |v: HeartbeatView| {
        assert_eq!(
            notices(&v),
            ["topic ordres does not exist: create what is missing, or correct the subscription"]
        );
    };
    warned(w.join(&mut a));
    warned(w.renew(&mut a));
    warned(w.renew(&mut a));
    assert!(causes(&w).contains(&"a joined; topic ordres does not exist"), "{:?}", causes(&w));
    let view = describe(&mut w);
    assert_eq!(view.missing_topics, topics(&["ordres"]));
    assert_eq!(*view.members[0].subscribed, a.topics);
    w.declare("ordres", 1);
    assert_eq!(w.renew(&mut a).notices, []);
    assert!(describe(&mut w).missing_topics.is_empty());
    w.delete_topic("zoo");
    let missing = Notice::MissingTopics { count: 1, first: vec!["zoo".into()] };
    assert!(w.renew(&mut a).notices.contains(&missing));
    assert!(causes(&w).iter().any(|c| c.ends_with("; topic zoo does not exist")));
}

#[test]
fn expression_without_a_match_is_named_to_its_members() {
    let mut w = ShardHarness::new(&[("orders", 1)]);
    let a = HttpMember::new("a", &[]);
    let join = Heartbeat { subscribed_regex: Some("ordr.*".into()), ..a.join_request() };
    w.heartbeat(join).expect("the join is accepted");
    assert_eq!(describe(&mut w).members[0].regex.as_deref(), Some("ordr.*"));
    let v = w.heartbeat(Heartbeat { epoch: 1, ..a.heartbeat_request() }).expect("a member");
    assert!(notices(&v)[0].starts_with("the regular expression ordr.* matches no topic"));
}

#[test]
fn missing_topics_of_kafka_members_are_in_the_description_and_the_history() {
    let mut w = ShardHarness::new(&[]);
    w.join_kafka(&mut KafkaMember::new("k", &["t", "u"]));
    assert_eq!(describe(&mut w).missing_topics, topics(&["t", "u"]));
    assert_eq!(*describe(&mut w).members[0].subscribed, topics(&["t", "u"]));
    assert!(causes(&w).contains(&"k joined; topics t, u do not exist"), "{:?}", causes(&w));

    let mut w = ShardHarness::new(&[]);
    let mut c = ClassicClient::consumer(1);
    w.start_join(&mut c);
    w.advance(3_000);
    assert_eq!(describe(&mut w).missing_topics, topics(&["t"]));
    assert!(causes(&w).iter().any(|c| c.ends_with("joined; topic t does not exist")));
}

#[test]
fn longest_delay_counts_down() {
    let (mut w, a, b) = rebalance_in_progress();
    let at_most = |w: &mut ShardHarness| describe(w).stuck_because[0].at_most_ms;
    let first = at_most(&mut w);
    w.advance(1_000);
    for m in [a, b] {
        let silent = Heartbeat { owned: None, ..m.heartbeat_request() };
        w.heartbeat(silent).expect("a heartbeat that confirms nothing");
    }
    assert_eq!(at_most(&mut w), first - 1_000);
}

/// After a restore the counter for revisions is far ahead of the clock.
#[test]
fn time_of_a_join_is_absent_if_the_revision_does_not_tell() {
    let mut w = ShardHarness::new(&[("t", 1)]);
    w.metadata.floors.token = w.now.wall_us + 30 * 86_400_000_000;
    w.declare("u", 1);
    w.join(&mut HttpMember::new("a", &["t"]));
    let joined = |w: &mut ShardHarness| describe(w).members[0].details.joined_at_ms;
    assert_eq!(joined(&mut w), 0);
    // Also when the clock has caught up.
    w.now.wall_us += 40 * 86_400_000_000;
    assert_eq!(joined(&mut w), 0);
    let now = w.now.wall_us / 1_000;
    assert!(w.request(Command::RemoveMember { member: "a".into() }).is_ok());
    w.join(&mut HttpMember::new("b", &["t"]));
    assert_eq!(joined(&mut w), now);
}
