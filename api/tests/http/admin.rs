//! Topics, groups, settings and operator routes.

use crate::fake::*;
use baton_api::*;
use baton_api_types::{BackupRecord, code};
use baton_coordinator::{command::*, types::ids::*};
use serde_json::{Value, json};
use std::sync::Arc;

#[tokio::test]
async fn topics_and_settings_are_read_as_written() {
    let fake = Fake::default();
    let at = start(&fake).await;
    call(at, "GET", "/v1/topics/orders", "").await.problem(code::UNKNOWN_TOPIC);
    let put = call(at, "PUT", "/v1/topics/orders", "{\"partitions\":12}").await;
    assert_eq!((put.status, put.json()["partitions"].clone()), (200, json!(12)));
    assert_eq!(put.header("x-baton-leader"), Some("meta:1"));
    assert_eq!(call(at, "GET", "/v1/topics/orders", "").await.json(), put.json());
    assert_eq!(
        call(at, "PUT", "/v1/topics/orders", "{\"partitions\":12}").await.json(),
        put.json()
    );
    call(at, "PUT", "/v1/topics/orders", "{\"partitions\":3}")
        .await
        .problem(code::TOPIC_CANNOT_SHRINK);
    call(at, "PUT", "/v1/topics/or%20ders", "{\"partitions\":3}")
        .await
        .problem(code::INVALID_FIELD);
    assert_eq!(
        call(at, "GET", "/v1/topics?prefix=or", "").await.json()["items"],
        json!([put.json()])
    );
    assert_eq!(call(at, "DELETE", "/v1/topics/orders", "").await.status, 204);
    let config = "/v1/groups/g/config";
    assert_eq!(call(at, "GET", config, "").await.json()["consumer.session.timeout.ms"], 15_000);
    let patched = call(at, "PATCH", config, "{\"consumer.session.timeout.ms\":9000}").await.json();
    assert_eq!(patched["consumer.session.timeout.ms"], 9_000);
    let p = call(at, "PATCH", config, "{\"consumer.session.timeout.ms\":1}")
        .await
        .problem(code::INVALID_FIELD);
    assert!(p.detail.contains("consumer.session.timeout.ms"));
    assert!(
        call(at, "PATCH", config, "{\"session\":1}")
            .await
            .problem(code::INVALID_FIELD)
            .detail
            .contains("session")
    );
    assert_eq!(call(at, "GET", config, "").await.json()["consumer.session.timeout.ms"], 9_000);
    call(at, "PATCH", config, "{\"consumer.session.timeout.ms\":null}").await;
    assert!(fake.metadata().group_configs.is_empty());
}

#[tokio::test]
async fn layouts_and_meta_revisions_are_translated() {
    let fake = Fake::default().respond(Ok(Response::Heartbeat(heartbeat_view())));
    let at = start(&fake).await;
    let declared = call(at, "PUT", "/v1/topics/t", &json!({"partitions":2}).to_string()).await;
    assert_eq!((declared.status, declared.header("x-baton-meta-revision")), (200, Some("1")));
    let layout = json!({"zones":[["north","south"],[]],"weights":[3]});
    let put = call(at, "PUT", "/v1/topics/t/layout", &layout.to_string()).await;
    assert_eq!(
        (put.status, put.header("x-baton-meta-revision"), put.json()),
        (200, Some("2"), layout.clone())
    );
    assert_eq!(call(at, "GET", "/v1/topics/t/layout", "").await.json(), layout);
    let p = call(at, "PUT", "/v1/topics/t/layout", &json!({"weights":[1,2,3]}).to_string())
        .await
        .problem(code::INVALID_FIELD);
    assert!(p.detail.contains("weights"), "{}", p.detail);
    call(at, "GET", "/v1/topics/none/layout", "").await.problem(code::UNKNOWN_TOPIC);
    let mut body = heartbeat();
    (body["capacity"], body["assignor"]) = (json!(3), json!("weighted"));
    assert_eq!(
        call(at, "POST", &format!("{HEARTBEAT}?min_meta_revision=2"), &body.to_string())
            .await
            .status,
        200
    );
    let (request, _) = fake.last_request();
    assert_eq!(request.min_meta_revision, 2);
    let Command::Heartbeat(h) = request.command else { panic!("{request:?}") };
    assert_eq!((h.capacity, h.assignor.as_deref()), (Some(3), Some("weighted")));
}

#[tokio::test]
async fn a_classic_group_is_described_with_generation_and_protocol() {
    use baton_coordinator::{consumer_protocol::*, types::classic::*};
    let subscription = ConsumerProtocolSubscription {
        topics: vec!["t".into(), "u".into()],
        ..ConsumerProtocolSubscription::default()
    }
    .encode(3)
    .expect("encodes");
    let bytes =
        ConsumerProtocolAssignment { partitions: vec![Partition::new("t", 1)], user_data: None }
            .encode(3)
            .expect("encodes");
    let member = ClassicMember {
        instance_id: Some("i".into()),
        client_id: "c".into(),
        client_host: "h".into(),
        session_timeout_ms: 6_000,
        rebalance_timeout_ms: 6_000,
        protocols: vec![("range".into(), Opaque::from(subscription))],
        assignment: Opaque::from(bytes),
    };
    let classic = ClassicGroup {
        phase: ClassicPhase::Stable,
        generation: 4,
        protocol_type: Some("consumer".into()),
        protocol: Some("range".into()),
        members: [("m".into(), Arc::new(member))].into(),
        ..ClassicGroup::default()
    };
    let group = GroupView {
        group: "g".into(),
        state: GroupState::Stable,
        group_epoch: 1,
        target_epoch: 1,
        assignor: "uniform".into(),
        stuck_because: vec![],
        quarantined: None,
        classic: Some(Box::new(classic)),
        classic_sessions: [("m".into(), 4_000)].into(),
        missing_topics: ["u".into()].into(),
        paused_for_ms: None,
        is_streams: false,
        members: vec![],
        holds: vec![],
        partitions: vec![],
        keys: Default::default(),
        omitted_keys: 0,
        unplaced: Default::default(),
        unserved_pools: Default::default(),
        health: Default::default(),
    };
    let fake = Fake::default().respond(Ok(Response::Group(Box::new(group))));
    let at = start(&fake).await;
    let v = call(at, "GET", "/v1/groups/g?min_meta_revision=3", "").await.json();
    assert_eq!(
        (&v["type"], &v["generation"], &v["protocol"], &v["protocol_type"]),
        (&json!("classic"), &json!(4), &json!("range"), &json!("consumer"))
    );
    let member = &v["members"][0];
    assert_eq!(
        (&member["member_id"], &member["instance_id"], &member["assigned"]),
        (&json!("m"), &json!("i"), &json!([{"topic":"t","partitions":[1]}]))
    );
    assert_eq!(
        (&member["subscribed_topics"], &member["session_remaining_ms"], &v["missing_topics"]),
        (&json!(["t", "u"]), &json!(4_000), &json!(["u"]))
    );
    assert_eq!(fake.last_request().0.min_meta_revision, 3);
}

/// A group with a held and a pending partition.
pub fn group_view() -> GroupView {
    GroupView {
        group: "g".into(),
        state: GroupState::Stable,
        group_epoch: 3,
        target_epoch: 3,
        assignor: "uniform".into(),
        stuck_because: vec![],
        quarantined: None,
        classic: None,
        classic_sessions: Default::default(),
        missing_topics: Default::default(),
        paused_for_ms: None,
        is_streams: false,
        members: vec![],
        holds: vec![HoldView {
            partition: Partition::new("t", 0),
            member: "m".into(),
            incarnation: None,
            remaining_ms: 5,
        }],
        partitions: vec![OwnerView {
            partition: Partition::new("t", 0),
            owner: Some("m".into()),
            token: Some(FencingToken(4)),
            state: OwnerState::PendingRevocation,
        }],
        keys: Default::default(),
        omitted_keys: 0,
        unplaced: Default::default(),
        unserved_pools: Default::default(),
        health: Default::default(),
    }
}

#[tokio::test]
async fn groups_are_listed_and_described_and_their_history_is_filtered() {
    let record = |revision, member: &str, p| HistoryRecord {
        revision,
        at_ms: 1,
        kind: baton_coordinator::types::history_kind::HistoryKind::Expired,
        cause: format!("{member} sent no heartbeat for its session of 15000 ms"),
        member: Some(member.into()),
        took_ms: None,
        moved: vec![Moved {
            partition: Partition::new("t", p),
            from: None,
            to: Some(member.into()),
            key: None,
        }],
        ..Default::default()
    };
    let group = group_view();
    let fake = Fake::default()
        .respond(Ok(Response::Group(Box::new(group.clone()))))
        .respond(Ok(Response::Group(Box::new(group))))
        .respond(Ok(Response::History(vec![record(5, "m", 0), record(6, "n", 1)])))
        .respond(Ok(Response::Deleted));
    let at = start(&fake).await;
    let names = |v: Value| {
        v["items"]
            .as_array()
            .unwrap()
            .iter()
            .map(|g| g["group"].as_str().unwrap().to_string())
            .collect::<Vec<_>>()
    };
    let all = call(at, "GET", "/v1/groups", "").await.json();
    let protocol = |i: usize| (&all["items"][i]["type"], &all["items"][i]["protocol_type"]);
    assert_eq!(protocol(1), (&json!("consumer"), &Value::Null));
    assert_eq!(protocol(2), (&json!("consumer"), &json!("streams")));
    let code = |i: usize| &all["items"][i]["problem_code"];
    assert_eq!((code(0), code(1)), (&json!("NO_QUORUM"), &Value::Null));
    assert_eq!(names(all), ["a", "b", "c1"]);
    assert_eq!(
        names(call(at, "GET", "/v1/groups?state=stable&type=consumer&page=b", "").await.json()),
        ["c1"]
    );
    let v = call(at, "GET", "/v1/groups/g", "").await.json();
    assert_eq!(
        (&v["type"], &v["state"], &v["holds"][0]["remaining_ms"]),
        (&json!("consumer"), &json!("stable"), &json!(5))
    );
    assert_eq!(
        call(at, "GET", "/v1/groups/g/assignment", "").await.json(),
        json!({"partitions":[{
            "topic":"t",
            "partition":0,
            "owner":"m",
            "token":4,
            "state":"pending_revocation"
        }]})
    );
    let v = call(at, "GET", "/v1/groups/g/history?since=5&member=m&partition=t:0", "").await.json();
    assert_eq!((v["records"].as_array().unwrap().len(), &v["next"]), (1, &json!(7)));
    assert_eq!(v["records"][0]["silent_ms"], 15_000);
    assert_eq!(
        fake.last_request().0.command,
        Command::History { since: 0, key: None, until: None },
        "earlier records tell who owns the partition"
    );
    assert_eq!(call(at, "DELETE", "/v1/groups/g?force=true", "").await.status, 204);
    assert_eq!(fake.last_request().0.command, Command::DeleteGroup { force: true });
}

#[tokio::test]
async fn health_cluster_and_metrics_are_served() {
    let fake = Fake::default();
    let at = start(&fake).await;
    assert_eq!(call(at, "GET", "/readyz", "").await.status, 200);
    fake.0.lock().unwrap().not_ready = true;
    assert_eq!(call(at, "GET", "/healthz", "").await.status, 200);
    call(at, "GET", "/readyz", "").await.problem(code::NOT_READY);
    assert_eq!(call(at, "GET", "/v1/cluster", "").await.json()["node_id"], 1);
    call(at, "GET", "/v1/groups/unknown/path", "").await.problem(code::NOT_FOUND);
    let metrics = call(at, "GET", "/metrics", "").await.body;
    for sample in [
        "baton_fake 3",
        "baton_http_requests_total{method=\"get\",route=\"/readyz\",code=\"200\"} 1",
        "baton_http_requests_total{method=\"get\",route=\"/readyz\",code=\"503\"} 1",
        "baton_http_requests_total{method=\"other\",route=\"other\",code=\"404\"} 1",
    ] {
        assert!(metrics.lines().any(|line| line == sample), "{sample}: {metrics}");
    }
}

#[tokio::test]
async fn every_route_is_served_and_described() {
    let at = start(&Fake::default()).await;
    let doc = call(at, "GET", "/openapi.json", "").await.json();
    assert_eq!(doc, openapi_document());
    for (path, operations) in doc["paths"].as_object().unwrap() {
        for method in ["get", "put", "post", "patch", "delete"] {
            let a = call(at, &method.to_uppercase(), &path.replace(['{', '}'], ""), "").await;
            let served = a.status != 405 && !a.body.contains("\"code\":\"NOT_FOUND\"");
            assert_eq!(served, operations.get(method).is_some(), "{method} {path}: {}", a.status);
        }
    }
    // Every reference has a target.
    let text = doc.to_string();
    for part in text.split("#/components/").skip(1) {
        let path = format!("/components/{}", part.split('"').next().unwrap());
        assert!(doc.pointer(&path).is_some(), "{path}");
    }
}

#[tokio::test]
async fn no_change_ignores_an_unknown_parameter() {
    let at = start(&Fake::default()).await;
    for (path, operations) in openapi_document()["paths"].as_object().unwrap() {
        for method in operations.as_object().unwrap().keys() {
            if ["put", "post", "patch", "delete"].contains(&method.as_str()) {
                let path = format!("{}?pretend=true", path.replace("{id}", "1"));
                let a = call(at, &method.to_uppercase(), &path.replace(['{', '}'], ""), "{}").await;
                assert!(
                    a.status == 400 && a.body.contains("pretend"),
                    "{method} {path}: {}",
                    a.body
                );
            }
        }
    }
}

#[tokio::test]
async fn dashboard_is_served_with_its_files() {
    let at = start(&Fake::default()).await;
    let page = call(at, "GET", "/", "").await;
    assert_eq!((page.status, page.header("cache-control")), (200, Some("no-cache")));
    assert!(page.header("content-security-policy").unwrap().starts_with("default-src 'none';"));
    let assets: Vec<&str> =
        page.body.split("\"./").skip(1).map(|s| s.split('"').next().unwrap()).collect();
    assert!(assets.len() >= 3, "{}", page.body);
    for asset in assets {
        let file = call(at, "GET", &format!("/{asset}"), "").await;
        assert_eq!(file.status, 200, "{asset}");
        assert_ne!(file.header("content-type"), Some("application/octet-stream"), "{asset}");
        assert!(file.header("cache-control").unwrap().contains("immutable"));
    }
    call(at, "GET", "/assets/index-old.js", "").await.problem(code::NOT_FOUND);
}

#[tokio::test]
async fn pages_of_other_nodes_may_read_and_foreign_ones_may_not() {
    let at = start(&Fake::default()).await;
    for (origin, allowed) in [
        ("http://127.0.0.1:7001", true),
        ("http://localhost:7001", true),
        ("http://127.0.0.1:7999", false),
        ("https://evil.example:7001", false),
    ] {
        let header = format!("origin: {origin}\r\naccess-control-request-method: GET\r\n");
        let preflight = call_with(at, "OPTIONS", "/v1/cluster", &header, "").await;
        let expected = allowed.then_some(origin);
        assert_eq!(preflight.header("access-control-allow-origin"), expected, "{origin}");
    }
}

#[tokio::test]
async fn a_plan_has_the_changes_of_the_request_and_the_moves_of_the_response() {
    let moved =
        Moved { partition: Partition::new("t", 3), from: Some("a".into()), to: None, key: None };
    let plan = PlanView {
        assignor: "range".into(),
        partitions: 4,
        moves: vec![moved],
        members: vec![PlannedMember { member: "a".into(), before: 4, after: 3 }],
        moves_left: false,
        by_load: Default::default(),
    };
    let fake = Fake::default().respond(Ok(Response::Plan(Box::new(plan))));
    let at = start(&fake).await;
    let body = json!({
        "without": ["b"], "without_racks": ["r"], "partitions": {"t": 4}, "assignor": "range"
    });
    let v = call(at, "POST", "/v1/groups/g/plan", &body.to_string()).await.json();
    assert_eq!(v["moves"], json!([{"topic": "t", "partition": 3, "from": "a", "to": null}]));
    assert_eq!(v["members"], json!([{"member_id": "a", "before": 4, "after": 3}]));
    assert_eq!((&v["partitions"], &v["assignor"]), (&json!(4), &json!("range")));
    let changes = PlanChanges {
        without: ["b".into()].into(),
        without_racks: ["r".to_string()].into(),
        partitions: [("t".into(), 4)].into(),
        assignor: Some("range".into()),
    };
    assert_eq!(fake.last_request().0.command, Command::Plan(changes));
}

#[tokio::test]
async fn pauses_and_drains_are_translated() {
    let drained = || Ok(Response::Drained { members: vec!["m".into()] });
    let fake = Fake::default()
        .respond(Ok(Response::Paused { remaining_ms: 9 }))
        .respond(Ok(Response::Paused { remaining_ms: 0 }))
        .respond(drained())
        .respond(drained())
        .respond(drained())
        .respond(Err(BackendError::Group(GroupError::RebalancingPaused { remaining_ms: 7 })));
    let at = start(&fake).await;
    let pause = call(at, "POST", "/v1/groups/g/pause", "{\"for_ms\":9}").await;
    assert_eq!(pause.json(), json!({"paused_for_ms": 9}));
    assert_eq!(fake.last_request().0.command, Command::Pause { for_ms: 9 });
    assert_eq!(call(at, "POST", "/v1/groups/g/resume", "").await.status, 204);
    assert_eq!(fake.last_request().0.command, Command::Resume);
    let member = || [MemberId::from("m")].into();
    let racks = ["r".to_string()].into();
    for (method, path, body, drain) in [
        (
            "POST",
            "/members/m/drain",
            "",
            Drain { members: member(), draining: true, ..Drain::default() },
        ),
        ("DELETE", "/members/m/drain", "", Drain { members: member(), ..Drain::default() }),
        (
            "POST",
            "/drain",
            "{\"racks\":[\"r\"]}",
            Drain { racks, draining: true, ..Drain::default() },
        ),
    ] {
        let response = call(at, method, &format!("/v1/groups/g{path}"), body).await;
        assert_eq!(response.json(), json!({"members": ["m"]}));
        assert_eq!(fake.last_request().0.command, Command::Drain(drain));
    }
    let p = call(at, "POST", "/v1/groups/g/members/m/drain", "").await;
    assert_eq!(p.problem(code::REBALANCING_PAUSED).retry_after_ms, Some(7));
}

#[tokio::test]
async fn a_backup_has_the_offsets_of_a_shard_and_the_topics() {
    let fake = Fake::default();
    let at = start(&fake).await;
    call(at, "PUT", "/v1/topics/t", "{\"partitions\":2000}").await;
    call(at, "PATCH", "/v1/groups/g/config", "{\"consumer.session.timeout.ms\":9000}").await;
    // A long response arrives in chunks.
    let records = |body: &str| -> Vec<BackupRecord> {
        body.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    };
    let shard = records(&call(at, "GET", "/v1/backup?shard=3", "").await.body);
    assert!(matches!(
        shard[0],
        BackupRecord::Shard {
            shard: 3,
            last_token: 70,
            group_epoch: 9,
            session_timeout_ms: 15_000,
            session_group: Some(_),
        }
    ));
    let offsets: Vec<i64> = shard[1..]
        .iter()
        .flat_map(|record| match record {
            BackupRecord::Offsets { group, offsets, .. } if group == "g3" => offsets.clone(),
            other => panic!("{other:?}"),
        })
        .map(|o| o.offset)
        .collect();
    assert_eq!(offsets, (0..1_500).collect::<Vec<_>>());
    let metadata = records(&call(at, "GET", "/v1/backup", "").await.body);
    assert!(matches!(&metadata[0], BackupRecord::Topic { partitions: 2_000, .. }));
    let BackupRecord::Settings { settings, .. } = &metadata[1] else { panic!("{metadata:?}") };
    assert_eq!(settings["consumer.session.timeout.ms"], 9_000);
    for wrong in ["x", "8", "999"] {
        call(at, "GET", &format!("/v1/backup?shard={wrong}"), "")
            .await
            .problem(code::INVALID_FIELD);
    }
    for (query, count) in [("shard=3&", 3), ("", 2)] {
        let last = async |query: &str| {
            let body = call(at, "GET", &format!("/v1/backup?{query}"), "").await.body;
            body.lines().rfind(|line| line.starts_with('{')).unwrap().to_string()
        };
        assert_eq!(last(&format!("{query}count=true")).await, format!("{{\"count\":{count}}}"));
        assert!(!last(query).await.contains("count"), "the count is sent only on request");
    }
}
