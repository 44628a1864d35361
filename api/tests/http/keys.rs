//! Keys and routes.

use crate::{admin::group_view, fake::*};
use baton_api_types::{KEYS_MAX, KeyHash};
use baton_coordinator::{command::*, routes::*, types::ids::*};
use serde_json::json;

fn last_command(fake: &Fake) -> KeysCommand {
    match fake.last_request().0.command {
        Command::Keys(command) => command,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn only_a_member_that_declares_keys_subscribes_to_them() {
    let fake = Fake::default();
    let at = start(&fake).await;
    let mut join = heartbeat();
    join["subscribed_topics"] = json!(["@keys"]);
    call(at, "POST", HEARTBEAT, &join.to_string()).await.problem("INVALID_FIELD");
    (join["subscribed_topics"], join["keys"]) = (json!(["t"]), json!(true));
    call(at, "POST", HEARTBEAT, &join.to_string()).await;
    let Command::Heartbeat(h) = fake.last_request().0.command else { panic!("a heartbeat") };
    assert_eq!(h.subscribed_topics, Some(["@keys".into(), "t".into()].into()));
}

#[tokio::test]
async fn a_replacement_of_the_full_size_is_one_command_and_a_longer_list_is_refused() {
    let fake = Fake::default().respond(Ok(Response::KeysChanged(KeysChangeView::default())));
    let at = start(&fake).await;
    let mut keys: Vec<String> = (0..KEYS_MAX).map(|n| format!("{n:0>100}")).collect();
    let put = async |keys: &[String]| {
        call(at, "PUT", "/v1/groups/g/keys?force=true", &json!({"keys": keys}).to_string()).await
    };
    assert_eq!(put(&keys).await.status, 200);
    let KeysCommand::Change(c) = last_command(&fake) else { panic!("a change") };
    assert!(c.replaces && c.force && !c.dry_run && c.add.len() == KEYS_MAX);
    keys.fill("x".into());
    keys.push("x".into());
    assert!(put(&keys).await.problem("INVALID_FIELD").detail.contains("at most 100000 items"));
}

#[tokio::test]
async fn pages_continue_after_their_last_key_and_a_name_may_look_like_a_path() {
    let view = |name: &str| KeyView {
        key: name.into(),
        number: 0,
        weight: 1,
        state: OwnerState::Free,
        owner: None,
        address: None,
        token: None,
        offset: None,
        stall: None,
        suspended: None,
        value: None,
        pool: None,
    };
    let keys = |names: &[&str]| Ok(Response::Keys(names.iter().map(|name| view(name)).collect()));
    let fake = Fake::default().respond(keys(&["a", "b", "c"])).respond(keys(&["a/../b"]));
    let at = start(&fake.respond(keys(&["ab"]))).await;
    let page = call(at, "GET", "/v1/groups/g/keys?page=a&limit=1", "").await.json();
    assert_eq!((&page["items"][0]["key"], &page["next"]), (&json!("b"), &json!("b")));
    assert_eq!(call(at, "GET", "/v1/groups/g/keys/a%2F..%2Fb", "").await.json()["key"], "a/../b");
    call(at, "GET", "/v1/groups/g/keys/a", "").await.problem("UNKNOWN_KEY");
}

#[tokio::test]
async fn a_commit_names_keys_or_partitions_but_not_both() {
    let committed = Response::Committed(vec![(Partition::new("@keys", 4), Ok(()))]);
    let fake = Fake::default().respond(Ok(committed));
    let at = start(&fake).await;
    let put = async |offsets| {
        call(at, "PUT", "/v1/groups/g/offsets", &json!({"offsets": offsets}).to_string()).await
    };
    let by_key = json!({"key": "acme", "offset": 5});
    assert_eq!(put(json!([by_key])).await.json()["results"][0]["key"], "acme");
    assert!(
        matches!(last_command(&fake), KeysCommand::Commit { keys, .. } if keys == ["acme".into()])
    );
    let mixed = json!([by_key, {"topic": "t", "partition": 0, "offset": 5}]);
    for invalid in [mixed, json!([{"topic": "t", "offset": 5}])] {
        put(invalid).await.problem("INVALID_FIELD");
    }
}

#[tokio::test]
async fn a_key_selects_the_partition_of_a_topic_by_its_hash() {
    let fake = Fake::default();
    let at = start(&fake).await;
    call(at, "PUT", "/v1/topics/t", r#"{"partitions":1000}"#).await;
    let found = call(at, "GET", "/v1/groups/g/routes?topic=t&key=foobar", "").await;
    assert_eq!(found.json()["partitions"], 1_000);
    let selection = fake.0.lock().unwrap().routes_queries[0].selection.clone();
    assert_eq!(selection, Selection::Partition(Partition::new("t", 166)));
    call(at, "GET", "/v1/groups/g/routes?topic=u", "").await.problem("UNKNOWN_TOPIC");
    call(at, "GET", "/v1/groups/g/routes?key=k&hash=crc32", "").await.problem("INVALID_FIELD");
}

#[tokio::test]
async fn health_names_keys_and_is_absent_from_a_healthy_group() {
    let stall = StallView {
        partition: Partition::new("@keys", 4),
        member: "m".into(),
        error: Some("e".into()),
        for_ms: 7,
    };
    let health = HealthView { failing: 1, stalls: vec![stall], ..HealthView::default() };
    let failing = GroupView { health, keys: [(4, "acme".into())].into(), ..group_view() };
    let [failing, healthy] = [failing, group_view()].map(|g| Ok(Response::Group(Box::new(g))));
    let at = start(&Fake::default().respond(failing).respond(healthy)).await;
    let expected = json!([{
        "topic": "@keys", "partition": 4, "key": "acme", "member_id": "m", "error": "e",
        "for_ms": 7,
    }]);
    assert_eq!(call(at, "GET", "/v1/groups/g", "").await.json()["health"]["stalls"], expected);
    assert_eq!(call(at, "GET", "/v1/groups/g", "").await.json().get("health"), None);
}

/// The values are those of kafka-python's `murmur2` and of zlib's `crc32`.
#[test]
fn hashes_are_those_of_kafkas_producers() {
    for (key, murmur2, crc32) in [
        ("a", 55093, 7330),
        ("ab", 83883, 43249),
        ("abc", 13262, 48822),
        ("acme", 13199, 87517),
        ("foobar", 73314, 70108),
        ("grüße/世界", 59892, 35438),
    ] {
        let partition = |hash: KeyHash| hash.partition(key.as_bytes(), 99_991);
        assert_eq!((partition(KeyHash::Murmur2), partition(KeyHash::Crc32)), (murmur2, crc32));
    }
}

#[tokio::test]
async fn refusal_of_a_large_chunked_body_names_the_missing_header() {
    let body = " ".repeat(1_500_000);
    let request = format!(
        "PUT /v1/groups/g/keys HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\
         transfer-encoding: chunked\r\n\r\n{:x}\r\n{body}\r\n0\r\n\r\n",
        body.len()
    );
    let reply = raw(start(&Fake::default()).await, request.as_bytes()).await;
    let problem = reply.problem(baton_api_types::code::BODY_TOO_LARGE);
    assert!(problem.detail.contains("no content-length header"), "{problem:?}");
}
