//! The recorded history of requests detects responses that are not linearizable.

use baton_checkers::CheckResult;
use baton_client::{http::Reply, sim_intercept::Sent};
use baton_cluster_sim::ClientHistory;

fn request(o: &mut ClientHistory, now: u64, method: &str, path: &str, body: &str) -> u64 {
    let method = method.parse().unwrap();
    o.start_request(now, &Sent { addr: "a:1", method: &method, path, body: Some(body.as_bytes()) })
        .unwrap()
}
fn respond(o: &mut ClientHistory, now: u64, number: u64, status: u16, body: &str) -> CheckResult {
    o.finish_request(now, number, &Reply { status, leader: None, body: body.to_string().into() })
}
fn fetch(o: &mut ClientHistory, at: u64, found: Option<i64>) {
    let number = request(o, at, "GET", "/v1/groups/g/offsets?topic=t&partition=0", "");
    let found = found
        .map(|n| {
            format!(
                r#"{{"topic":"t","partition":0,"offset":{n},"metadata":"","committed_at_ms":0}}"#
            )
        })
        .unwrap_or_default();
    respond(o, at + 1, number, 200, &format!(r#"{{"offsets":[{found}]}}"#)).unwrap();
}
fn broken(o: &ClientHistory) -> bool {
    o.check().1.is_err_and(|b| b.invariant == "linearizable")
}

const JOIN: &str = r#"{"member_epoch":0,"incarnation":"01"}"#;

#[test]
fn heartbeat_responses_never_go_back() {
    let mut o = ClientHistory::default();
    let heartbeat =
        |o: &mut ClientHistory| request(o, 1, "POST", "/v1/groups/g/members/m/heartbeat", JOIN);
    let (first, second) = (heartbeat(&mut o), heartbeat(&mut o));
    respond(&mut o, 2, second, 200, r#"{"assignment_revision":9,"member_epoch":2}"#).unwrap();
    respond(&mut o, 3, first, 200, r#"{"assignment_revision":7,"member_epoch":1}"#).unwrap();
    let later = heartbeat(&mut o);
    assert!(
        respond(&mut o, 4, later, 200, r#"{"assignment_revision":7,"member_epoch":2}"#)
            .is_err_and(|b| b.invariant == "linearizable")
    );
}

#[test]
fn commits_and_fetches_are_checked() {
    let commit = r#"{"member_id":"m","incarnation":"00000000000000000000000000000001","commit_seq":1,"offsets":[{"topic":"t","partition":0,"token":5,"offset":7}]}"#;
    let accepted = r#"{"results":[{"topic":"t","partition":0,"code":null}]}"#;
    let mut o = ClientHistory::default();
    let number = request(&mut o, 1, "PUT", "/v1/groups/g/offsets", commit);
    respond(&mut o, 2, number, 200, accepted).unwrap();
    // A late copy of the same commit without a response.
    request(&mut o, 10, "PUT", "/v1/groups/g/offsets", commit);
    fetch(&mut o, 12, Some(7));
    assert!(!broken(&o));
    fetch(&mut o, 14, None);
    assert!(broken(&o));
    assert_eq!(o.check().0.broke, Some(15));
}

#[test]
fn only_a_commit_that_stores_an_offset_creates_the_group() {
    let commit = r#"{"offsets":[{"topic":"t","partition":0,"offset":7}]}"#;
    let unknown = r#"{"type":"","title":"","status":404,"detail":"","action":"","code":"UNKNOWN_GROUP","retriable":false}"#;
    for (code, is_stored) in [("null", true), (r#""UNKNOWN_TOPIC_OR_PARTITION""#, false)] {
        for (status, answer) in [(200, "{}"), (404, unknown)] {
            let mut o = ClientHistory::default();
            let number = request(&mut o, 1, "PUT", "/v1/groups/g/offsets", commit);
            let results = format!(r#"{{"results":[{{"topic":"t","partition":0,"code":{code}}}]}}"#);
            respond(&mut o, 2, number, 200, &results).unwrap();
            let number = request(&mut o, 3, "GET", "/v1/groups/g", "");
            respond(&mut o, 4, number, status, answer).unwrap();
            assert_eq!(broken(&o), is_stored != (status == 200), "{code}, then {status}");
        }
    }
}

#[test]
fn deletions_topics_groups_and_settings_are_checked() {
    let mut o = ClientHistory::default();
    let mut call = |at, method: &str, path: &str, body: &str, status, answer: &str| {
        let n = request(&mut o, at, method, path, body);
        respond(&mut o, at + 1, n, status, answer).unwrap();
    };
    call(1, "POST", "/v1/groups/g/members/m/heartbeat", JOIN, 200, "{}");
    call(3, "GET", "/v1/groups/g", "", 200, "{}");
    call(5, "DELETE", "/v1/groups/g", "", 204, "");
    call(
        7,
        "GET",
        "/v1/groups/g",
        "",
        404,
        r#"{"type":"","title":"","status":404,"detail":"","action":"","code":"UNKNOWN_GROUP","retriable":false}"#,
    );
    call(9, "PUT", "/v1/topics/t", r#"{"partitions":3}"#, 200, "{}");
    call(11, "GET", "/v1/topics/t", "", 200, r#"{"partitions":3}"#);
    call(13, "PATCH", "/v1/groups/g/config", r#"{"consumer.session.timeout.ms":4000}"#, 200, "{}");
    call(15, "GET", "/v1/groups/g/config", "", 200, r#"{"consumer.session.timeout.ms":4000}"#);
    let (report, verdict) = o.check();
    assert_eq!((verdict, report.objects, report.undecided.len()), (Ok(()), 3, 0));
    for (path, answer) in [
        ("/v1/groups/g", "{}"),
        ("/v1/topics/t", r#"{"partitions":2}"#),
        ("/v1/groups/g/config", r#"{"consumer.session.timeout.ms":9}"#),
    ] {
        let n = request(&mut o, 20, "GET", path, "");
        respond(&mut o, 21, n, 200, answer).unwrap();
        assert!(broken(&o), "{path}");
        // A request without a response proves nothing.
        o = ClientHistory::default();
        for (at, method, path, body) in [
            (1, "POST", "/v1/groups/g/members/m/heartbeat", JOIN),
            (5, "DELETE", "/v1/groups/g", ""),
            (9, "PUT", "/v1/topics/t", r#"{"partitions":3}"#),
            (13, "PATCH", "/v1/groups/g/config", r#"{"consumer.session.timeout.ms":4000}"#),
        ] {
            let n = request(&mut o, at, method, path, body);
            respond(&mut o, at + 1, n, 200, "{}").unwrap();
        }
        assert!(!broken(&o));
    }
}
