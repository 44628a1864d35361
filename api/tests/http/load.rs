//! Load reports, the load of a group, and the setting that selects the assignor.

use crate::fake::*;
use baton_api::BackendError;
use baton_api_types::code;
use baton_coordinator::{
    command::*,
    types::{ids::*, load::*},
};
use serde_json::{Value, json};

const LOAD: &str = "/v1/groups/g/load";

/// The response to a request for the load, and what the node was asked.
async fn get(query: &str, response: Result<LoadView, GroupError>) -> (Reply, Command) {
    let response = response.map(|view| Response::Load(view.into())).map_err(BackendError::Group);
    let fake = Fake::default().respond(response);
    let reply = call(start(&fake).await, "GET", &format!("{LOAD}{query}"), "").await;
    (reply, fake.last_request().0.command)
}

#[tokio::test]
async fn load_of_a_group_is_translated() {
    let view = LoadView {
        unit: Some(LoadUnit::Cpu),
        total: 0.5,
        members: vec![MemberLoad {
            member: "m".into(),
            load: 0.3,
            share: 1.3,
            partitions: 2,
            overloaded_since_ms: Some(7),
            limit: None,
        }],
        largest: vec![PartitionLoad {
            partition: Partition::new("@keys", 4),
            key: Some("acme".into()),
            member: Some("m".into()),
            load: 0.2,
            share: 0.9,
        }],
        peaks: vec![(20_000, 1.1)],
        members_needed: Some(2),
        problems: vec![LoadProblem { kind: LoadProblemKind::ClientsAssign, detail: "why".into() }],
    };
    let (reply, command) = get("?per_member=0.25", Ok(view)).await;
    assert_eq!(
        (reply.status, command),
        (200, Command::Load { per_member: Some(0.25), key: None, pool: None })
    );
    let expected = json!({
        "unit": "cpu", "total": 0.5, "members_needed": 2,
        "members": [{
            "member_id": "m", "load": 0.3, "share": 1.3, "partitions": 2,
            "overloaded_since_ms": 7, "limit": null,
        }],
        "largest": [{
            "topic": "@keys", "partition": 4, "key": "acme", "member_id": "m", "load": 0.2,
            "share": 0.9,
        }],
        "peaks": [{"at_ms": 20_000, "share": 1.1}],
        "problems": [{"code": "CLASSIC_GROUP", "detail": "why"}],
    });
    assert_eq!(reply.json(), expected);
}

#[tokio::test]
async fn autoscaler_gets_an_error_and_no_number_while_the_load_is_unknown() {
    let (reply, _) = get("?per_member=1", Ok(LoadView::default())).await;
    assert_eq!(
        (reply.status, reply.problem(code::UNAVAILABLE).retry_after_ms),
        (503, Some(20_000))
    );
    let (reply, _) = get("", Ok(LoadView::default())).await;
    assert_eq!((reply.status, reply.json().get("members_needed")), (200, None));
}

#[tokio::test]
async fn wrong_load_per_member_is_refused() {
    let at = start(&Fake::default()).await;
    for wrong in ["", "much", "1,5"] {
        let reply = call(at, "GET", &format!("{LOAD}?per_member={wrong}"), "").await;
        assert!(reply.status == 400 && reply.body.contains("per_member"), "{}", reply.body);
    }
    // The coordinator checks the range.
    let invalid = GroupError::Invalid { field: "per_member".into(), detail: "not above 0".into() };
    let (reply, command) = get("?per_member=-1", Err(invalid)).await;
    assert_eq!(command, Command::Load { per_member: Some(-1.0), key: None, pool: None });
    assert!(reply.problem(code::INVALID_FIELD).detail.contains("per_member"));
}

/// The report that the node gets for this one. The heartbeat has to succeed.
async fn passed_on(report: &Value) -> LoadReport {
    let view = HeartbeatView { accepts_load: true, ..heartbeat_view() };
    let fake = Fake::default().respond(Ok(Response::Heartbeat(view)));
    let mut body = heartbeat();
    body["load"] = report.clone();
    let reply = call(start(&fake).await, "POST", HEARTBEAT, &body.to_string()).await;
    assert_eq!(reply.json()["accepts"], json!(["load"]), "{report}: {}", reply.body);
    let Command::Heartbeat(h) = fake.last_request().0.command else { panic!("a heartbeat") };
    LoadReport::clone(&h.load.expect("the report is passed on"))
}

#[tokio::test]
async fn invalid_report_is_marked_and_never_fails_the_heartbeat() {
    let report = |partitions: Value, values: Value| {
        let topic = json!({"topic": "t", "partitions": partitions, "values": values});
        json!({"unit": "cpu", "topics": [topic], "rest": 0.5})
    };
    let values = vec![(Partition::new("t", 3), 0.25), (Partition::new("t", 0), 2.0)];
    let valid = passed_on(&report(json!([3, 0]), json!([0.25, 2]))).await;
    assert_eq!(valid, LoadReport { unit: LoadUnit::Cpu, values, rest: 0.5 });
    assert!(valid.is_valid() && passed_on(&json!({"unit": "own"})).await.is_valid());
    for invalid in [
        report(json!([3, 0]), json!([1, null])),
        report(json!([3, 0]), json!([1])),
        report(json!([3]), json!([1, 1])),
        report(json!([3]), json!([-1])),
        report(json!([3]), json!([1e300])),
        report((0..1_001).collect(), vec![1; 1_001].into()),
        json!({"unit": "own", "rest": -1}),
        json!({"unit": "records", "rest": 1}),
    ] {
        assert!(!passed_on(&invalid).await.is_valid(), "{invalid}");
    }
}

#[tokio::test]
async fn assignor_is_a_name_in_the_config_and_a_choice_in_the_settings() {
    const NAME: &str = "consumer.assignor";
    let at = start(&Fake::default()).await;
    let set = async |value: Value| {
        call(at, "PATCH", "/v1/groups/g/config", &json!({NAME: value}).to_string()).await
    };
    assert_eq!(set("load".into()).await.json()[NAME], "load");
    for wrong in [json!("fair"), json!(""), json!(5)] {
        assert!(set(wrong).await.problem(code::INVALID_FIELD).detail.contains(NAME));
    }
    let all = call(at, "GET", "/v1/groups/g/settings", "").await.json();
    let setting = all["settings"].as_array().unwrap().iter().find(|s| s["name"] == NAME).unwrap();
    assert_eq!(setting["choices"][setting["value"].as_u64().unwrap() as usize - 1], "load");
    assert_eq!(set(Value::Null).await.json().get(NAME), None);
}
