//! The lag of groups, the status of a topic, and the settings of a group.

use crate::fake::*;
use baton_api::BackendError;
use baton_coordinator::command::GroupError;
use baton_node::{GroupLag, PartitionOffsets, TopicOffsets, UnknownOffset};
use serde_json::{Value, json};

/// The member `m` has caught up in `t`.
fn caught_up() -> GroupLag {
    let partitions = vec![PartitionOffsets { partition: 0, committed: Some(5), end: Ok(5) }];
    GroupLag {
        topics: vec![TopicOffsets { topic: "t".into(), problem: None, partitions }],
        owners: [("t".into(), [(0, "m".into())].into())].into(),
        age_ms: Some(40),
        ..GroupLag::default()
    }
}

async fn get(lag: Option<GroupLag>) -> Value {
    let fake = Fake::default();
    fake.0.lock().unwrap().lag = lag;
    call(start(&fake).await, "GET", "/v1/groups/g/lag", "").await.json()
}

fn lags(view: &Value) -> Value {
    json!([view["total"]["lag"], view["members"][0]["lag"], view["partitions"][0]["lag"]])
}

#[tokio::test]
async fn a_stale_lag_is_in_no_field_of_a_current_one() {
    assert_eq!(lags(&get(Some(caught_up())).await), json!([0, 0, 0]));
    let view = get(Some(GroupLag { problem: Some("away".into()), ..caught_up() })).await;
    assert_eq!(lags(&view), json!([null, null, null]));
    assert_eq!(
        (&view["total"]["stale_lag"], &view["total"]["problem"]),
        (&json!(0), &json!("away"))
    );
    assert_eq!(view["partitions"][0]["reason"], "stale");
    assert_eq!(get(None).await["total"], Value::Null, "Baton stores the offsets");
}

#[tokio::test]
async fn a_former_topic_has_rows_but_is_not_in_the_total() {
    let mut lag = GroupLag { former_topics: ["u".into()].into(), ..caught_up() };
    let partitions = vec![PartitionOffsets { partition: 0, committed: Some(5), end: Ok(9) }];
    lag.topics.push(TopicOffsets { topic: "u".into(), problem: None, partitions });
    let view = get(Some(lag)).await;
    assert_eq!((&view["total"]["lag"], &view["partitions"][1]["lag"]), (&json!(0), &json!(4)));
}

#[tokio::test]
async fn a_group_that_only_kafka_has_names_the_tool_that_shows_it() {
    for (group, detail) in [("only-in-kafka", "kafka-consumer-groups"), ("g", "does not exist")] {
        let unknown = BackendError::Group(GroupError::UnknownGroup { group: group.into() });
        let address = start(&Fake::default().respond(Err(unknown))).await;
        let problem = call(address, "GET", &format!("/v1/groups/{group}"), "").await.json();
        assert_eq!(problem["code"], "UNKNOWN_GROUP");
        assert!(problem["detail"].as_str().unwrap().contains(detail), "{problem}");
    }
}

#[tokio::test]
async fn a_hidden_topic_has_a_row_and_a_note_that_names_the_acl() {
    let mut lag = caught_up();
    let problem = Some(UnknownOffset::NotAuthorized);
    lag.topics.push(TopicOffsets { topic: "u".into(), problem, partitions: Vec::new() });
    let view = get(Some(lag)).await;
    assert_eq!(lags(&view), json!([null, 0, 0]));
    let row = &view["partitions"][1];
    assert_eq!((&row["partition"], &row["reason"]), (&Value::Null, &json!("missing_acl")));
    assert!(view["notes"][0]["text"].as_str().unwrap().contains("DESCRIBE ACL on topic u"));
}

#[tokio::test]
async fn the_status_of_a_topic_has_all_partitions() {
    let at = start(&Fake::default()).await;
    assert_eq!(call(at, "GET", "/v1/topics/t/status", "").await.status, 404);
    call(at, "PUT", "/v1/topics/t", r#"{"partitions":2}"#).await;
    call(at, "PUT", "/v1/topics/t/layout", r#"{"zones":[["a"]],"weights":[3]}"#).await;
    let partition = |partition, zones: &[&str], weight| {
        json!({
            "partition": partition, "zones": zones, "weight": weight,
            "end_offset": null, "reason": null,
        })
    };
    let status = call(at, "GET", "/v1/topics/t/status", "").await.json();
    assert_eq!(status["partitions"], json!([partition(0, &["a"], 3), partition(1, &[], 1)]));
}

#[tokio::test]
async fn settings_tell_an_own_value_from_an_equal_default() {
    let at = start(&Fake::default()).await;
    call(at, "PATCH", "/v1/groups/g/config", r#"{"consumer.session.timeout.ms":15000}"#).await;
    let all = call(at, "GET", "/v1/groups/g/settings", "").await.json();
    let of = |i: usize| json!([all["settings"][i]["value"], all["settings"][i]["default"]]);
    assert_eq!([of(0), of(1)], [json!([15_000, 15_000]), json!([null, 1_000])]);
}
