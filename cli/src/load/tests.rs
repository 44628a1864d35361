use super::*;
use crate::api::{Connection, tests::serve};
use serde_json::{Value, json};

fn load() -> Value {
    let member = |id: &str, share: f64, since: Option<u64>, limit: Option<f64>| {
        json!({
            "member_id": id, "load": share * 100.0, "share": share, "partitions": 1,
            "overloaded_since_ms": since, "limit": limit,
        })
    };
    let key = |name: &str, member: &str, share: f64| {
        json!({
            "topic": "@keys", "partition": 0, "key": name, "member_id": member,
            "load": share * 100.0, "share": share,
        })
    };
    json!({
        "unit": "records", "total": 300.0, "peaks": [],
        "members": [
            member("w1", 0.5, None, Some(120.0)),
            member("w2", 0.88, None, None),
            member("w\n3", 1.62, Some(1_000_000_000_000), None),
        ],
        "largest": [key("acme", "w\n3", 1.55), key("bolt", "w2", 0.08)],
        "problems": [
            {"code": "NO_REPORTS", "detail": "no load reports from w\n4"},
            {"code": "HOT_PARTITION", "detail": "acme alone has 1.55"},
        ],
    })
}

fn lines(focus: Focus) -> Vec<String> {
    let text = explain("g", &serde_json::from_value(load()).unwrap(), &focus).unwrap();
    text.lines().map(String::from).collect()
}

const SILENT: &str = r"Measuring the load: no load reports from w\n4.";

#[test]
fn overloaded_members_limits_and_problems_are_explained_as_plain_text() {
    let since = time_of_day(1_000_000_000_000);
    let expected = [
        "The total load is 300 records/s. The busiest member has 1.62 of its share.",
        &format!(
            r"w\n3 has 1.62 of its share (162 records/s), and has been overloaded since {since}."
        ),
        "w1 has 0.50 of its share (50.00 records/s).",
        "  It fell behind at 120 records/s, so it gets at most 80 % of that.",
        SILENT,
        "acme alone has 1.55.",
    ];
    assert_eq!(lines(Focus::default()), expected);
}

#[test]
fn focus_leaves_out_other_members_and_keys() {
    let key = |name: &str| lines(Focus { key: Some(name.into()), ..Focus::default() });
    let owner = "w2 has 0.88 of its share (88.00 records/s).";
    let bolt = "bolt has a load of 8.00 records/s, 0.08 of a member's share.";
    assert_eq!(key("bolt"), [bolt, owner, SILENT]);
    assert_eq!(key("acme").last().unwrap(), "acme alone has 1.55.");
    assert_eq!(key("tiny"), ["tiny is not among the 2 with the most load.", SILENT]);
    assert_eq!(lines(Focus { member: Some("w2".into()), ..Focus::default() }), [owner, SILENT]);
}

#[test]
fn load_is_read_only_if_the_group_asks_for_it_and_never_fails_a_command() {
    let problems = |assignor: &str, setting: Option<&'static str>, status: u16| {
        let servers = vec![serve(move |path| match (path, status) {
            ("/v1/groups/g/load", 200) => (200, load().to_string()),
            ("/v1/groups/g/load", _) => {
                let problem = baton_api_types::Problem::new("ANY", "it is refused");
                (status, json!(baton_api_types::Problem { status, ..problem }).to_string())
            }
            _ => {
                let config = json!({
                    "consumer.session.timeout.ms": 1, "consumer.heartbeat.interval.ms": 1,
                    "consumer.heartbeat.interval.pending.ms": 1, "offsets.retention.minutes": 1,
                    "consumer.assignment.interval.ms": 1, "consumer.assignor": setting,
                });
                (200, config.to_string())
            }
        })];
        let (security, output) = Default::default();
        let api = Api::new(Connection { servers, security, output }).unwrap();
        let g = json!({
            "group": "g", "type": "consumer", "state": "stable", "group_epoch": 4, "members": [],
            "target_epoch": 4, "assignor": assignor, "holds": [], "stuck_because": [],
        });
        read(&api, &serde_json::from_value(g).unwrap()).map(|load| load.problems.len())
    };
    assert_eq!([problems("load", None, 200), problems("range", Some("load"), 200)], [Some(2); 2]);
    assert_eq!([problems("uniform", None, 200), problems("range", Some("range"), 200)], [None; 2]);
    assert_eq!([problems("load", None, 404), problems("load", None, 409)], [None, Some(1)]);
}

#[test]
fn plan_marks_moves_that_do_not_pay_yet() {
    let moved = |key: Option<&str>, gain_percent: u32| {
        json!({
            "moved": {"topic": "t", "partition": 3, "key": key, "from": "w5", "to": "w7"},
            "size": 0.08, "from_before": 1.24, "from_after": 1.16, "to_before": 0.88,
            "to_after": 0.96, "gain_percent": gain_percent,
        })
    };
    let moves: Vec<_> =
        serde_json::from_value(json!([moved(None, 100), moved(Some("b\nt"), 80)])).unwrap();
    let expected = "\nMoves by load, in shares of a member:\n\
                    MOVE  SIZE  FROM             TO               GAIN\n\
                    t:3   0.08  w5 1.24 -> 1.16  w7 0.88 -> 0.96  100 % of the price\n\
                    b\\nt  0.08  w5 1.24 -> 1.16  w7 0.88 -> 0.96  80 % of the price: not yet";
    assert_eq!([describe_moves(&moves), describe_moves(&[])], [Some(expected.into()), None]);
}
