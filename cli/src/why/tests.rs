use super::*;
use baton_api_types::{GroupHealth, StallView, Suspects};
use serde_json::json;

fn group(change: serde_json::Value) -> GroupView {
    let mut g = json!({
        "group": "billing", "type": "consumer", "state": "stable", "group_epoch": 4,
        "target_epoch": 4, "assignor": "uniform", "holds": [], "stuck_because": [],
        "members": [{
            "member_id": "eve", "instance_id": null, "incarnation": "", "member_epoch": 4,
            "member_state": "stable", "assigned": [], "pending_revocation": [],
            "target": [{ "topic": "orders", "partitions": [0, 1] }],
            "session_remaining_ms": 1000,
        }],
    });
    g.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
    serde_json::from_value(g).unwrap()
}

#[test]
fn the_blocking_member_is_named_with_its_partitions_and_the_latest_end() {
    let stuck = |partition| {
        json!({
            "member_id": "worker-7", "topic": "orders", "partition": partition,
            "since_ms": 4_200, "at_most_ms": 41_000,
        })
    };
    let text = explain(&group(json!({ "stuck_because": [stuck(0), stuck(1)] }))).unwrap();
    for part in ["worker-7", "2 partitions (orders 0-1) for eve", "4.2 s ago", "41.0 s"] {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn silent_member_explains_a_stable_group() {
    let assigned = json!([{ "topic": "orders", "partitions": [0, 1] }]);
    let stuck = |partition| {
        json!({
            "member_id": "eve", "topic": "orders", "partition": partition,
            "since_ms": 5_200, "at_most_ms": 9_800,
        })
    };
    let mut g = group(json!({ "stuck_because": [stuck(0), stuck(1)] }));
    g.members[0].assigned = serde_json::from_value(assigned).unwrap();
    assert_eq!(
        explain(&g).unwrap(),
        "eve has stopped sending heartbeats: 2 partitions (orders 0-1) are stalled.\n  The last \
         one arrived 5.2 s ago. If it stays silent, it is removed in 9.8 s, and other members get \
         its partitions."
    );
    assert!(is_stuck(&g));
}

#[test]
fn problems_of_the_upstream_explain_a_group() {
    let problem = |group: Option<&str>, text: &str| ClusterProblem {
        group: group.map(String::from),
        text: text.into(),
        topics: Vec::new(),
    };
    let problems = vec![
        problem(None, "quotas are low"),
        ClusterProblem {
            topics: vec!["late".into()],
            ..problem(Some("billing"), "members receive no records from late")
        },
        problem(Some("other"), "not locked"),
    ];
    let outside = Outside::of("billing", problems);
    let mut g = group(json!({ "missing_topics": ["late"] }));
    g.members[0].kind = MemberType::Classic;
    outside.remove_explained(&mut g);
    assert_eq!(
        outside.add_to(&g, explain(&g)).as_deref(),
        Some("members receive no records from late\nThe Kafka cluster: quotas are low")
    );
    // A topic whose name only occurs in the text is still missing.
    g.missing_topics = vec!["read".into()];
    outside.remove_explained(&mut g);
    assert_eq!(g.missing_topics, ["read"]);
    g.members[0].kind = MemberType::Http;
    assert_eq!(Outside::of("a", Vec::new()).add_to(&g, None), None);
}

#[test]
fn exit_code_follows_the_code_of_the_problem_and_not_its_text() {
    let exit = |problem: &'static str, code: Option<&'static str>| {
        let servers = vec![crate::api::tests::serve(move |path| {
            let summary = json!({
                "group": "billing", "type": "consumer", "state": "stable", "members": 1,
                "revision": 1, "problem": problem, "problem_code": code,
            });
            let health = GroupHealth { problem: Some(problem.into()), ..GroupHealth::default() };
            let body = match path.split('?').next() {
                Some("/v1/groups") => json!({ "items": [summary] }),
                Some("/v1/cluster") => json!(ClusterView::default()),
                Some("/v1/groups/billing") => json!(group(json!({ "health": health }))),
                _ => json!({ "records": [], "next": 0 }),
            };
            (200, body.to_string())
        })];
        let (security, output) = Default::default();
        let api = Api::new(crate::api::Connection { servers, security, output }).unwrap();
        now(&api, "billing", &Focus::default()).unwrap_or_else(|failure| failure.exit)
    };
    assert_eq!(exit("any words", Some("NO_QUORUM")), Exit::NoQuorum);
    assert_eq!(exit("member `has no quorum` is silent", None), Exit::Unhealthy);
    assert_eq!(exit("any words", Some("OF_A_LATER_VERSION")), Exit::Unhealthy);
}

#[test]
fn a_held_partition_is_explained_once() {
    let hold =
        json!({ "topic": "orders", "partition": 1, "member_id": "old", "remaining_ms": 900 });
    let stuck = json!({
        "member_id": "old", "topic": "orders", "partition": 1, "since_ms": 1, "at_most_ms": 900,
    });
    let text = explain(&group(json!({ "holds": [hold], "stuck_because": [stuck] }))).unwrap();
    assert!(text.starts_with("old was removed") && !text.contains("Waiting for"), "{text}");
}

#[test]
fn held_partitions_and_quarantine_are_explained_and_stable_groups_need_nothing() {
    let hold =
        json!({ "topic": "orders", "partition": 1, "member_id": "old", "remaining_ms": 900 });
    let text = explain(&group(json!({ "holds": [hold] }))).unwrap();
    assert!(text.contains("old was removed") && text.contains("900 ms"), "{text}");
    let free = json!({
        "member_id": "old", "topic": "orders", "partition": 1, "since_ms": 1, "at_most_ms": 9,
    });
    let paused = group(json!({ "paused_for_ms": 600_000, "stuck_because": [free] }));
    let text = explain(&paused).unwrap();
    for part in ["paused for 10 min", "1 partition (orders 1) of 1 member that left"] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(!text.contains("has not released") && is_stuck(&paused), "{text}");
    // A new member waits for the end of the pause.
    let paused = group(json!({ "paused_for_ms": 600_000, "state": "assigning" }));
    assert!(explain(&paused).is_some() && !is_stuck(&paused));
    let text = explain(&group(json!({ "quarantined": "a fault" }))).unwrap();
    assert!(text.contains("baton group repair billing"), "{text}");
    let mut g = group(json!({ "missing_topics": ["ordres"] }));
    let text = explain(&g).unwrap();
    assert!(text.contains("do not exist: ordres") && text.contains("topic declare"), "{text}");
    g.members[0].kind = MemberType::Consumer;
    assert!(explain(&g).unwrap().contains("in the Kafka cluster"));
    assert_eq!(explain(&group(json!({}))), None);
}

#[test]
fn every_reason_names_keys() {
    let key = |member: &str, number: i32, name: &str| {
        json!({
            "member_id": member, "topic": "@keys", "partition": number, "key": name,
            "since_ms": 1, "at_most_ms": 2, "remaining_ms": 3,
        })
    };
    let stuck = [key("eve", 3, "revoked"), key("gone", 5, "free")];
    let holds = [key("dead", 8, "held")];
    let g = group(json!({ "stuck_because": stuck, "holds": holds, "paused_for_ms": 9 }));
    let text = explain(&g).unwrap();
    for part in ["1 key (revoked)", "1 key (free)", "1 key (held)"] {
        assert!(text.contains(part) && !text.contains("@keys"), "{part}: {text}");
    }
}

/// `eve` hands `orders:0` over to `ben`, who is also the standby of `orders:1`.
fn warm_group() -> GroupView {
    let mut g = group(json!({ "unplaced": 2 }));
    let upcoming = json!([
        {"topic": "orders", "partition": 0, "standby": false, "state": "preparing", "remaining_ms": 9_000},
        {"topic": "orders", "partition": 1, "standby": true, "state": "prepared"},
    ]);
    let upcoming = serde_json::from_value(upcoming).unwrap();
    let eve = &mut g.members[0];
    let ben = MemberView { member_id: "ben".into(), target: vec![], upcoming, ..eve.clone() };
    (eve.assigned, eve.handing_over) = (eve.target.clone(), true);
    g.members.push(ben);
    g
}

#[test]
fn preparations_are_explained_but_only_unplaced_partitions_need_attention() {
    let mut g = warm_group();
    assert_eq!(
        warm::moves(&g).unwrap(),
        "eve is shutting down and keeps working until its successors are prepared.\nben is \
         preparing 1 partition (orders 0), while eve keeps working.\n  Each moves when it is \
         prepared. Preparing times out in 9.0 s."
    );
    assert!(is_stuck(&g) && explain(&g).unwrap().contains("No member has room for 2 partitions"));
    Focus { partition: Some("orders:1".into()), ..Focus::default() }.narrow(&mut g);
    assert!(!is_stuck(&g) && !warm::moves(&g).unwrap().contains("ben"));
    assert_eq!(
        warm::standbys(&g).unwrap(),
        "ben is the standby of 1 partition (orders 1): prepared."
    );
}

#[test]
fn a_cold_move_and_a_takeover_are_shown_for_their_partitions_as_plain_text() {
    let moved = |p: i32| json!([{"topic": "t", "partition": p, "from": "eve", "to": "ben"}]);
    let records: Vec<_> = [
        ("cold", "ben", "failed:\n\x1b[2J", json!([]), moved(0)),
        ("takeover", "eve", "eve was taken over", json!([]), json!([])),
        ("moved", "ben", "", moved(1), json!([])),
    ]
    .map(|(kind, member, cause, moved, planned)| {
        let record = json!({
            "revision": 1, "at_ms": 1_000, "kind": kind, "member_id": member, "cause": cause,
            "moved": moved, "planned": planned,
        });
        serde_json::from_value(record).unwrap()
    })
    .into();
    let shown = |partition: &str, now_ms| {
        let focus = Focus { partition: Some(partition.into()), ..Focus::default() };
        let incidents = warm::incidents(&focus.select(&records), now_ms);
        let text = warm::describe_incidents("g", &incidents, now_ms).unwrap_or_default();
        text.lines().skip(1).collect::<String>()
    };
    assert_eq!(shown("t:0", 3_000), r"  2.0 s ago: failed:\n\u{1b}[2J");
    assert_eq!(shown("t:1", 3_000), "  2.0 s ago: eve was taken over");
    assert_eq!([shown("t:2", 3_000), shown("t:0", 700_000)], ["", ""]);
}

fn key(name: &str, owner: Option<&str>) -> KeyDetails {
    let state = if owner.is_some() { "assigned" } else { "free" };
    let key = json!({"key": name, "partition": 0, "weight": 1, "state": state, "member_id": owner});
    serde_json::from_value(key).unwrap()
}

#[test]
fn a_failing_key_needs_attention_even_in_a_pause_but_its_neighbour_does_not() {
    let stall = StallView {
        topic: KEYS_TOPIC.into(),
        partition: 0,
        key: Some("a $(b)".into()),
        member_id: "eve".into(),
        error: Some("no\n\x1b[2J".into()),
        for_ms: 12_000,
    };
    let idle = GroupHealth { problem: Some("any words".into()), ..GroupHealth::default() };
    let health = GroupHealth { failing: 1, stalls: vec![stall.clone()], ..idle.clone() };
    let g = group(json!({ "health": health }));
    assert_eq!(
        stalls::explain(&g).unwrap(),
        "Failing: 1 key\n  a $(b) on eve for 12.0 s: no\\n\\u{1b}[2J\n  To stop the retries, run \
         `baton keys suspend billing 'a $(b)'`."
    );
    let needs_attention = |g: &GroupView| Verdict::of(g, None, &[]).needs_attention;
    assert!(needs_attention(&g));
    assert!(needs_attention(&group(json!({ "health": health, "paused_for_ms": 9 }))));
    assert!(!needs_attention(&group(json!({ "health": idle, "paused_for_ms": 9 }))));
    assert!(!needs_attention(&group(json!({ "health": GroupHealth { problem: None, ..health } }))));
    for (name, stall) in [("a $(b)", Some(stall)), ("bolt", None)] {
        let (is_failing, mut part) = (stall.is_some(), g.clone());
        let key = KeyDetails { stall, ..key(name, Some("eve")) };
        Focus { key: Some(name.into()), ..Focus::default() }.narrow_health(&mut part, Some(&key));
        assert_eq!(Verdict::of(&g, Some(&part), &[key]).needs_attention, is_failing);
        assert_eq!(stalls::explain(&part).is_some(), is_failing);
    }
}

#[test]
fn keys_without_an_owner_are_named_unless_they_are_suspended() {
    let suspension = json!({"cause": "manual", "reason": "", "at_ms": 1, "trial": false});
    let suspended = serde_json::from_value(suspension).unwrap();
    let keys = [KeyDetails { suspended, ..key("acme", None) }, key("bolt", None)];
    for change in [json!({ "paused_for_ms": 9 }), json!({ "state": "empty", "members": [] })] {
        let g = group(change);
        let verdict = Verdict::of(&g, None, &keys);
        assert!(verdict.needs_attention && verdict.unowned.unwrap().contains("1 key (bolt)"));
        assert!(!Verdict::of(&g, None, &keys[..1]).needs_attention);
    }
}

#[test]
fn suspects_come_with_both_counts_and_a_tie_accuses_no_key() {
    let explain = |keys: &[&str]| {
        let suspects = Some(Suspects {
            crashes: 4,
            within_ms: 600_000,
            keys: keys.iter().map(ToString::to_string).collect(),
            keys_count: keys.len() as u64,
            strikes: 4,
            other_strikes: 2,
        });
        let health = GroupHealth { suspects, ..GroupHealth::default() };
        stalls::explain(&group(json!({ "health": health }))).unwrap()
    };
    assert_eq!(
        explain(&["acme"]),
        "4 members have crashed in the last 10 minutes. All 4 had the key acme; no other key was \
         on more than 2.\n  If acme is the cause, run: `baton keys suspend billing acme`"
    );
    let tie = explain(&["acme", "bolt"]);
    assert!(
        tie.contains("2 keys are tied, each on 4 of them: acme, bolt;") && !tie.contains("run:")
    );
}

#[test]
fn a_revocation_needs_attention_and_gets_advice_only_after_10_s() {
    for (since_ms, is_late) in [(11, false), (10_000, true)] {
        let stuck = json!({
            "member_id": "eve", "topic": "orders", "partition": 7,
            "since_ms": since_ms, "at_most_ms": 41_000,
        });
        let g = group(json!({ "state": "reconciling", "stuck_because": [stuck] }));
        assert_eq!(is_stuck(&g), is_late);
        assert_eq!(explain(&g).unwrap().contains("stop that process"), is_late);
    }
}

#[test]
fn nobody_is_advised_to_suspend_a_key_that_has_moved_since_its_failure() {
    let stall = json!({
        "topic": KEYS_TOPIC, "partition": 0, "key": "acme", "member_id": "old", "error": "no",
        "for_ms": 12_000,
    });
    let stalls = vec![serde_json::from_value(stall).unwrap()];
    let mut g = group(json!({ "health": GroupHealth { failing: 1, stalls, ..<_>::default() } }));
    let assigned = json!([{ "topic": KEYS_TOPIC, "partitions": [0] }]);
    g.members[0].assigned = serde_json::from_value(assigned).unwrap();
    assert_eq!(
        stalls::explain(&g).unwrap(),
        "Failing: 1 key\n  acme on old for 12.0 s: no (no error yet from its new owner, eve)"
    );
}

#[test]
fn only_a_long_wait_for_a_worker_mentions_declaring_it_dead() {
    for (ms, is_long) in [(15_000, false), (290_000, true)] {
        let wait = json!([{
            "member_id": "eve", "topic": "orders", "partition": 0,
            "since_ms": 10_000, "at_most_ms": ms, "remaining_ms": ms,
        }]);
        let mut revoking = group(json!({ "stuck_because": wait }));
        revoking.members[0].session_remaining_ms = ms;
        let mut silent = revoking.clone();
        silent.members[0].assigned = silent.members[0].target.clone();
        for mut g in [silent, revoking, group(json!({ "holds": wait }))] {
            let advice = "`baton member remove --dead billing eve` ends the wait. Confirm";
            assert_eq!(explain(&g).unwrap().contains(advice), is_long);
            g.members[0].kind = MemberType::Consumer;
            assert!(!explain(&g).unwrap().contains("--dead"));
        }
    }
}

#[test]
fn keys_that_wait_for_room_are_named_with_the_release_that_makes_it() {
    let whole = group(json!({
        "state": "reconciling",
        "members": [{
            "member_id": "eve", "incarnation": "", "member_epoch": 3, "session_remaining_ms": 1,
            "member_state": "unreleased_partitions", "max_partitions": 2,
            "pending_revocation": [{ "topic": "@keys", "partitions": [0], "keys": ["slow"] }],
            "assigned": [{ "topic": "@keys", "partitions": [1], "keys": ["kept"] }],
            "target": [{
                "topic": "@keys", "partitions": [1, 2, 3, 4],
                "keys": ["kept", "acme", "bolt", "held"],
            }],
        }],
        "stuck_because": [{
            "member_id": "eve", "topic": "@keys", "partition": 0, "key": "slow",
            "since_ms": 20_000, "at_most_ms": 40_000,
        }],
        "holds": [{
            "member_id": "dead", "topic": "@keys", "partition": 4, "key": "held", "remaining_ms": 1,
        }],
    }));
    let explain_key = |key: Option<&str>| {
        let focus = Focus { key: key.map(String::from), ..Focus::default() };
        let mut part = whole.clone();
        focus.narrow(&mut part);
        blocked::narrow(&mut part, &whole, &focus);
        explain(&part).unwrap()
    };
    for (key, waiting) in [(None, "2 keys (acme, bolt)"), (Some("bolt"), "1 key (bolt)")] {
        let text = explain_key(key);
        assert!(text.starts_with("Waiting for eve: it has not released 1 key (slow)."), "{text}");
        assert!(text.contains(&format!("Without an owner until then: {waiting}.")), "{text}");
    }
    for key in ["slow", "kept", "held"] {
        assert!(!explain_key(Some(key)).contains("Without an owner"), "{key}");
    }
    for (kind, waits) in [(MemberType::Http, false), (MemberType::Consumer, true)] {
        let mut g = whole.clone();
        g.members[0].kind = kind;
        g.members[0].max_partitions = None;
        g.members[0].member_state = baton_api_types::MemberState::UnrevokedPartitions;
        assert_eq!(explain(&g).unwrap().contains("Without an owner"), waits, "{kind:?}");
    }
}

#[test]
fn members_that_have_gone_are_not_described_as_preparing_or_hung() {
    let mut g = warm_group();
    g.members[1].since_heartbeat_ms = 17_000;
    let text = warm::moves(&g).unwrap();
    assert!(text.contains("arrived 17.0 s ago") && !text.contains("is preparing"), "{text}");

    let stuck = json!([
        { "member_id": "eve", "topic": "orders", "partition": 0, "since_ms": 1, "at_most_ms": 1 },
    ]);
    g.stuck_because = serde_json::from_value(stuck).unwrap();
    g.members[0].member_epoch = STATIC_LEAVE_EPOCH;
    assert!(explain(&g).unwrap().starts_with("eve has shut down"));
}
