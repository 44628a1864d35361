//! Error responses.

use crate::fake::*;
use baton_api::*;
use baton_api_types::{code, hex128};
use baton_coordinator::{command::*, types::topics::*};
use serde_json::{Value, json};

#[tokio::test]
async fn invalid_heartbeats_name_the_field_and_do_not_reach_the_node() {
    let fake = Fake::default();
    let at = start(&fake).await;
    for bad in ["", "{", "nonsense", "{\"member_epoch\":0,}", "{} {}", "\u{0}"] {
        let c = if bad == "{} {}" { code::INVALID_FIELD } else { code::INVALID_JSON };
        call(at, "POST", HEARTBEAT, bad).await.problem(c);
    }
    let with = |k: &str, v: Value| {
        let mut b = heartbeat();
        b[k] = v;
        b.to_string()
    };
    for (body, name) in [
        (with("memberr", json!(1)), "memberr"),
        (with("member_epoch", json!("0")), "member_epoch"),
        (with("member_epoch", json!(5_000_000_000u64)), "member_epoch"),
        (with("incarnation", json!("9f0c")), "incarnation"),
        (with("owned", json!([{"topic":"t","partitions":[0],"x":1}])), "owned[0]"),
        (with("owned", json!([["t", [0]]])), "owned[0]"),
        (json!([0, hex128(7)]).to_string(), "expected an object"),
        (with("wait_ms", json!(-1)), "wait_ms"),
        (with("subscribed_regex", json!(7)), "subscribed_regex"),
        (with("capacity", json!(-3)), "capacity"),
        (with("capacity", json!(5_000_000_000u64)), "capacity"),
    ] {
        let p = call(at, "POST", HEARTBEAT, &body).await.problem(code::INVALID_FIELD);
        assert!(p.detail.contains(name) && !p.retriable, "{name}: {}", p.detail);
    }
    assert!(fake.0.lock().unwrap().requests.is_empty());
}

#[tokio::test]
async fn invalid_queries_and_commits_name_the_field_and_do_not_reach_the_node() {
    let fake = Fake::default();
    let at = start(&fake).await;
    for (path, name) in [
        ("/v1/groups/g/members/m", "incarnation"),
        (
            "/v1/groups/g/members/m?incarnation=00000000000000000000000000000007",
            "assignment_revision",
        ),
        ("/v1/groups/g/members/m?assignment_revision=1", "incarnation"),
        ("/v1/groups/g/members/m?force=true&assignment_revision=1", "force"),
        ("/v1/groups/g/members/m?dead=true", "incarnation"),
        ("/v1/groups/g/members/m?dead=true&assignment_revision=1", "dead"),
        ("/v1/groups/g/members/m?forced=true", "forced"),
        ("/v1/groups/g/members/m?force=yes", "force"),
        ("/v1/groups/g/members/m?static=true&force=true", "static"),
        ("/v1/groups/g/offsets", "topic"),
        ("/v1/groups/g?force=1", "force"),
    ] {
        let p = call(at, "DELETE", path, "").await.problem(code::INVALID_FIELD);
        assert!(p.detail.contains(name), "{path}: {}", p.detail);
    }
    for (path, name) in [
        ("/v1/groups/g/offsets?partition=1", "topic"),
        ("/v1/groups/g/history?partition=t", "partition"),
        ("/v1/groups?state=odd", "state"),
        ("/v1/topics?type=consumer", "type"),
    ] {
        let p = call(at, "GET", path, "").await.problem(code::INVALID_FIELD);
        assert!(p.detail.contains(name), "{path}: {}", p.detail);
    }
    let one = |token: Value, member: Value| {
        json!({
            "member_id":member,
            "incarnation":if member.is_null() { Value::Null } else { json!(hex128(1)) },
            "commit_seq":if member.is_null() { Value::Null } else { json!(1) },
            "offsets":[{ "topic":"t", "partition":0, "offset":1, "token":token }]
        })
        .to_string()
    };
    for body in [
        one(Value::Null, json!("m")),
        one(json!(1), Value::Null),
        json!({"member_id":"m","offsets":[]}).to_string(),
        json!({"commit_seq":1,"offsets":[]}).to_string(),
    ] {
        call(at, "PUT", "/v1/groups/g/offsets", &body).await.problem(code::INVALID_FIELD);
    }
    call(at, "GET", "/v1/groups/%ff", "").await.problem(code::INVALID_REQUEST);
    assert!(fake.0.lock().unwrap().requests.is_empty());
}

/// Regression test: `[3]` declared a topic with three partitions.
#[tokio::test]
async fn an_array_is_no_object() {
    let fake = Fake::default();
    let at = start(&fake).await;
    let settings = format!("[{}]", ["null"; 6].join(","));
    for (method, path, body) in [
        ("PUT", "/v1/topics/x", "[3]"),
        ("PUT", "/v1/topics/x/layout", "[[], []]"),
        ("PUT", "/v1/groups/g/offsets", "[null, null, null, null, []]"),
        ("PUT", "/v1/groups/g/offsets", r#"{"offsets":[["t", 0, null, 5, null, null]]}"#),
        ("PATCH", "/v1/groups/g/config", settings.as_str()),
    ] {
        let p = call(at, method, path, body).await.problem(code::INVALID_FIELD);
        assert!(p.detail.contains("expected an object"), "{}", p.detail);
    }
    assert_eq!(fake.metadata().revision, 0);
    assert!(fake.0.lock().unwrap().requests.is_empty());
}

#[tokio::test]
async fn a_refusal_because_of_members_says_when_to_retry() {
    let blockers = Blockers { count: 1, first: vec!["killed-worker".into()], remaining_ms: 9_000 };
    let error = GroupError::NonEmptyGroup { members: 1, blockers };
    let fake = Fake::default().respond(Err(BackendError::Group(error)));
    let at = start(&fake).await;
    let p = call(at, "DELETE", "/v1/groups/g", "").await.problem(code::NON_EMPTY_GROUP);
    assert!(p.retriable && p.detail.contains("killed-worker"), "{p:?}");
    assert_eq!(p.retry_after_ms, Some(9_000));
}

#[tokio::test]
async fn too_large_requests_and_unknown_paths_get_a_problem_document() {
    let fake = Fake::default();
    let at = start(&fake).await;
    let large = format!("{{\"x\":\"{}\"}}", "a".repeat(BODY_MAX));
    call(at, "PUT", "/v1/topics/t", &large).await.problem(code::BODY_TOO_LARGE);
    call(at, "POST", HEARTBEAT, &large).await.problem(code::INVALID_FIELD);
    let head = format!(
        "POST {HEARTBEAT} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\
         transfer-encoding: chunked\r\n\r\n"
    );
    raw(at, format!("{head}{:x}\r\n{large}\r\n0\r\n\r\n", large.len()).as_bytes())
        .await
        .problem(code::BODY_TOO_LARGE);
    // A body far above the limit gets a problem document too, not a reset connection.
    for _ in 0..20 {
        call(at, "POST", HEARTBEAT, &"a".repeat(LARGE_BODY_MAX + 1))
            .await
            .problem(code::BODY_TOO_LARGE);
    }
    raw(
        at,
        format!(
            "GET /healthz HTTP/1.1\r\nhost: x\r\nconnection: close\r\nx-long: {}\r\n\r\n",
            "a".repeat(HEADERS_MAX)
        )
        .as_bytes(),
    )
    .await
    .problem(code::HEADERS_TOO_LARGE);
    assert_eq!(
        raw(
            at,
            format!("GET /healthz HTTP/1.1\r\nx-long: {}\r\n\r\n", "a".repeat(200 << 10))
                .as_bytes()
        )
        .await
        .status,
        431
    );
    call(at, "GET", "/v2/x", "").await.problem(code::NOT_FOUND);
    call(at, "GET", "/v1/groups/g/events", "").await.problem(code::NOT_FOUND);
    call(at, "PUT", "/v1/groups/g", "").await.problem(code::METHOD_NOT_ALLOWED);
    call(at, "GET", "/v1/groups/g/members/m/heartbeat", "").await.problem(code::METHOD_NOT_ALLOWED);
}

#[tokio::test]
async fn a_response_of_the_wrong_kind_is_an_internal_error() {
    let fake = Fake::default().respond(Ok(Response::Left));
    let a = call(start(&fake).await, "POST", HEARTBEAT, &heartbeat().to_string()).await;
    a.problem(code::INTERNAL);
}

#[tokio::test]
async fn an_unavailable_error_names_the_leader_only_if_it_is_known() {
    let fake = Fake::default().respond(Err(BackendError::Unavailable {
        reason: "no leader".into(),
        leader_http: Some("n2:7600".into()),
        retry_after_ms: 1_500,
    }));
    let at = start(&fake).await;
    let a = call(at, "POST", HEARTBEAT, &heartbeat().to_string()).await;
    assert_eq!(a.problem(code::UNAVAILABLE).retry_after_ms, Some(1_500));
    assert_eq!((a.header("x-baton-leader"), a.header("retry-after")), (Some("n2:7600"), Some("2")));
    // Without a known leader the header is absent: the last leader has just not responded.
    let fake = Fake::default().respond(Err(BackendError::Unavailable {
        reason: "the leader does not respond".into(),
        leader_http: None,
        retry_after_ms: 200,
    }));
    let a = call(start(&fake).await, "POST", HEARTBEAT, &heartbeat().to_string()).await;
    assert_eq!((a.status, a.header("x-baton-leader")), (503, None));
}

#[tokio::test]
async fn only_an_overload_is_marked_as_one() {
    let (reason, retry_after_ms) = (String::from("why"), 700);
    let overloaded =
        BackendError::Overloaded { reason: reason.clone(), leader_http: None, retry_after_ms };
    let unavailable = BackendError::Unavailable { reason, leader_http: None, retry_after_ms };
    for (error, is_overload) in [(overloaded, true), (unavailable, false)] {
        let at = start(&Fake::default().respond(Err(error))).await;
        let response = call(at, "POST", HEARTBEAT, &heartbeat().to_string()).await;
        let problem = response.problem(code::UNAVAILABLE);
        assert_eq!((problem.is_overload(), problem.retry_after_ms), (is_overload, Some(700)));
    }
}

#[tokio::test]
async fn every_read_but_a_probe_needs_a_turn() {
    let fake = Fake::default();
    fake.0.lock().unwrap().is_shedding = true;
    let (at, document) = (start(&fake).await, baton_api::openapi_document());
    let paths = document["paths"].as_object().unwrap();
    let reads = paths.iter().filter(|(_, methods)| methods.get("get").is_some());
    let mut served = Vec::new();
    for path in reads.map(|(path, _)| path.as_str()).chain(["/", "/assets/a.js"]) {
        let response = call(at, "GET", &path.replace(['{', '}'], ""), "").await;
        if response.status != 503 || !response.problem(code::UNAVAILABLE).is_overload() {
            served.push(path);
        }
    }
    served.sort();
    assert_eq!(served, ["/healthz", "/readyz"]);
}

#[tokio::test]
async fn a_probe_waits_only_if_its_connection_repeats_it() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let fake = Fake::default();
    let at = start(&fake).await;
    for (path, count) in [("/readyz", 1), ("/readyz", 1), ("/healthz", 3), ("/nothing", 3)] {
        let request = |last| format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n{last}\r\n");
        let requests = request("").repeat(count - 1) + &request("connection: close\r\n");
        let mut stream = tokio::net::TcpStream::connect(at).await.unwrap();
        stream.write_all(requests.as_bytes()).await.unwrap();
        stream.read_to_end(&mut Vec::new()).await.unwrap();
        let turns = std::mem::take(&mut fake.0.lock().unwrap().turns);
        assert_eq!(turns, [baton_node::Work::Repetition].repeat(count - 1), "{path}");
    }
}

#[test]
fn every_error_of_the_coordinator_has_a_code() {
    use GroupError as G;
    use MetaError as M;
    let group = [
        (G::UnknownGroup { group: "g".into() }, code::UNKNOWN_GROUP),
        (G::UnknownMember { member: "m".into() }, code::UNKNOWN_MEMBER),
        (G::FencedMemberEpoch { received: 2, stored: 1 }, code::FENCED_MEMBER_EPOCH),
        (G::FencedIncarnation, code::FENCED_INCARNATION),
        (G::FencedRemoved { remaining_ms: 1 }, code::FENCED_REMOVED),
        (G::MemberIdInUse { remaining_ms: 1 }, code::MEMBER_ID_IN_USE),
        (
            G::UnreleasedInstanceId { instance: "i".into(), holder: "m".into() },
            code::UNRELEASED_INSTANCE_ID,
        ),
        (G::StaleLeave, code::STALE_LEAVE),
        (G::NonEmptyGroup { members: 1, blockers: Blockers::default() }, code::NON_EMPTY_GROUP),
        (
            G::GroupDraining { holds: 1, remaining_ms: 1, removed: Blockers::default() },
            code::GROUP_DRAINING,
        ),
        (
            G::SubscribedToTopic { topic: "t".into(), blockers: Blockers::default() },
            code::GROUP_SUBSCRIBED_TO_TOPIC,
        ),
        (G::UnsupportedAssignor { name: "a".into() }, code::UNSUPPORTED_ASSIGNOR),
        (G::Invalid { field: "f".into(), detail: "d".into() }, code::INVALID_FIELD),
        (G::LimitReached { limit: "members".into(), max: 1 }, code::LIMIT_REACHED),
        (
            G::Classic {
                code: baton_coordinator::command::classic::ClassicCode::InconsistentGroupProtocol,
                member: None,
            },
            code::INCONSISTENT_GROUP_PROTOCOL,
        ),
        (G::Quarantined { reason: "r".into() }, code::GROUP_QUARANTINED),
        (G::Unavailable { reason: "r".into() }, code::UNAVAILABLE),
    ];
    for (e, c) in group {
        let p = problem_of(&BackendError::Group(e.clone()));
        assert_eq!((p.code.as_str(), p.retriable, &p.detail), (c, e.retriable(), &e.to_string()));
        if p.retriable || p.status == 429 || p.status == 503 {
            assert!(p.retry_after_ms.is_some(), "{p:?}");
        }
        assert_eq!(p.limit.is_some(), p.status == 429);
    }
    let meta = [
        (M::UnknownTopic { name: "t".into() }, code::UNKNOWN_TOPIC),
        (M::TopicCannotShrink { name: "t".into(), have: 2, asked: 1 }, code::TOPIC_CANNOT_SHRINK),
        (M::Invalid { field: "f".into(), detail: "d".into() }, code::INVALID_FIELD),
        (M::LimitReached { limit: "topics".into(), max: 1 }, code::LIMIT_REACHED),
        (M::OtherDirectory { node: 1 }, code::NODE_ID_USED),
        (M::ClusterExists, code::CLUSTER_EXISTS),
    ];
    for (e, c) in meta {
        assert_eq!(problem_of(&BackendError::Meta(e)).code, c);
    }
    assert_eq!(
        problem_of(&BackendError::Unavailable {
            reason: "r".into(),
            leader_http: None,
            retry_after_ms: 7
        })
        .retry_after_ms,
        Some(7)
    );
}

#[tokio::test]
async fn errors_about_a_body_speak_of_json_and_stay_short() {
    let at = start(&Fake::default()).await;
    let huge = "é".repeat(250_000);
    for (body, expected) in [
        ("", "the body is empty"),
        ("partitions=12", "the body looks like form data"),
        ("<topic/>", "the body is not a JSON object"),
        ("{partitions: 12}", "need double quotes"),
        (r#"{"partitions": 12"#, "the body ends before"),
        (r#"{"partitions": 12,}"#, "the body is not valid JSON: trailing comma"),
        (r#"{"partitions": "12"}"#, r#"an integer without quotes, but found the string "12""#),
        (r#"{"partitions": 1.5}"#, "to 2147483647, but found 1.5"),
        (r#"{"partitions": [1]}"#, "but found an array"),
        (&format!(r#"{{"partitions": "{huge}"}}"#), "partitions: expected an integer"),
        (&format!(r#"{{"{huge}": 1}}"#), "expected `partitions`"),
    ] {
        let reply = call(at, "PUT", "/v1/topics/t", body).await;
        assert!(reply.status == 400 && reply.body.len() < 3_000, "{expected}");
        assert!(reply.json()["detail"].as_str().unwrap().contains(expected), "{}", reply.body);
    }
}

#[tokio::test]
async fn a_panic_fails_only_its_request() {
    let fake = Fake::default();
    let at = start(&fake).await;
    // The server remembers the id of the cluster.
    call(at, "GET", "/v1/topics", "").await;
    // Every call of the fake that needs its state panics while the lock is poisoned.
    let _ = baton_coordinator::panics::catch(|| {
        let _state = fake.0.lock();
        panic!("a bug");
    });
    call(at, "GET", "/v1/topics", "").await.problem(code::INTERNAL);
    fake.0.clear_poison();
    assert_eq!(call(at, "GET", "/v1/topics", "").await.status, 200);
}

#[tokio::test]
async fn invalid_field_is_named_in_a_field_of_the_problem() {
    let invalid = |field: &str| {
        Err(BackendError::Group(GroupError::Invalid { field: field.into(), detail: "why".into() }))
    };
    let at = start(&Fake::default().respond(invalid("for_ms")).respond(invalid("group"))).await;
    let pause = async |body| call(at, "POST", "/v1/groups/g/pause", body).await.json();
    let problem = pause(r#"{"for_ms":0}"#).await;
    let range = json!({"value": 0, "min": 1, "max": 86_400_000});
    assert_eq!(problem["invalid"], json!({"field": "for_ms", "reason": "why", "range": range}));
    let of_group = json!({"field": "group", "reason": "why"});
    assert_eq!(pause(r#"{"for_ms":1}"#).await["invalid"], of_group);
    assert_eq!(pause(r#"{"for_ms":"1"}"#).await["invalid"]["field"], "for_ms");
}

#[tokio::test]
async fn a_body_may_have_a_byte_order_mark_but_must_be_valid_text() {
    let at = start(&Fake::default()).await;
    let post = async |body: &[u8]| {
        let head = format!(
            "POST /v1/groups/g/pause HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\
             content-length: {}\r\n\r\n",
            body.len()
        );
        raw(at, &[head.as_bytes(), body].concat()).await
    };
    // The error names the field only if the body was decoded.
    let text = "\u{feff}{\"for_ms\":\"é\"}\r\n";
    let utf16 = |unit: fn(u16) -> [u8; 2]| Vec::from_iter(text.encode_utf16().flat_map(unit));
    for body in [text.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
        assert_eq!(post(&body).await.json()["invalid"]["field"], "for_ms");
    }
    for (body, word) in [
        (&b"{\"for_ms\":\"\xe9\"}"[..], "UTF-8"),
        (b"\xff\xfe{\0}\0\n", "UTF-8"),
        (b"\x1f\x8b\x08\0", "gzip"),
    ] {
        let reply = post(body).await;
        reply.problem(code::INVALID_JSON);
        assert!(reply.body.contains(word), "{}", reply.body);
    }
}
