//! Heartbeats, leaves and offsets.

use crate::fake::*;
use baton_api_types::hex128;
use baton_coordinator::{command::*, types::ids::*, types::state::ClientInfo};
use serde_json::json;
use std::time::Duration;

#[tokio::test]
async fn a_heartbeat_is_translated_in_both_directions() {
    let fake = Fake::default().respond(Ok(Response::Heartbeat(heartbeat_view())));
    let at = start(&fake).await;
    let a = call(at, "POST", HEARTBEAT, &heartbeat().to_string()).await;
    assert_eq!(a.status, 200, "{}", a.body);
    assert_eq!(a.header("x-baton-leader"), Some("g:2"));
    assert_eq!(
        a.json(),
        json!({
            "member_id":"m",
            "member_epoch":7,
            "group_epoch":8,
            "member_state":"unreleased_partitions",
            "heartbeat_interval_ms":1000,
            "session_timeout_ms":15000,
            "lease_ms":12750,
            "assignment_revision":18,
            "pending_revocation":[{ "topic":"t", "partitions":[3] }],
            "taken":[],
            "waited_at_most_ms":400,
            "notices":[{
                "code":"REVOCATION_UNCONFIRMED",
                "detail":"1 partitions are to be revoked, and this request does not confirm that \
                    the member has stopped using them: stop them, then send a heartbeat with \
                    assignment_revision 18 and with `owned`, the partitions that are still in use"
            }],
            "assignment":[
                {
                    "topic":"t",
                    "topic_id":hex128(1),
                    "partitions":[{"partition":0,"token":5},{"partition":1,"token":6}]
                },
                {"topic":"u","topic_id":hex128(2),"partitions":[{"partition":0,"token":7}]}
            ]
        })
    );
    let (request, deadline) = fake.last_request();
    assert_eq!(
        (request.group.as_str(), request.budget_ms, deadline),
        ("g", Some(3000), Duration::from_millis(3400))
    );
    let Command::Heartbeat(h) = request.command else { panic!("{request:?}") };
    assert_eq!(
        h,
        Heartbeat {
            member: "m".into(),
            incarnation: Incarnation(7),
            subscribed_topics: Some(["t".into()].into()),
            owned: Some([Partition::new("t", 0), Partition::new("t", 3)].into()),
            assignment_revision: AssignmentRevision(17),
            wait_ms: 400,
            client: ClientInfo { id: "".into(), host: "127.0.0.1".into(), address: None },
            ..Default::default()
        }
    );
}

#[tokio::test]
async fn withheld_partitions_become_a_notice() {
    let withheld = Some(Withheld { partitions: 200, are_keys: true, group_max: None });
    let view = HeartbeatView { withheld, notices: Vec::new(), ..heartbeat_view() };
    let at = start(&Fake::default().respond(Ok(Response::Heartbeat(view)))).await;
    let response = call(at, "POST", HEARTBEAT, &heartbeat().to_string()).await.json();
    let notice = &response["notices"][0];
    assert_eq!(notice["code"], "PARTITIONS_WITHHELD");
    assert!(notice["detail"].as_str().unwrap().contains("200 keys: the state budget"), "{notice}");
}

#[tokio::test]
async fn statements_are_translated_in_both_directions() {
    let taken = [Partition::new("t", 4)].into();
    let view = HeartbeatView { accepts_statements: true, taken, ..heartbeat_view() };
    let fake = Fake::default().respond(Ok(Response::Heartbeat(view)));
    let at = start(&fake).await;
    let mut body = heartbeat();
    body["member_epoch"] = json!(7);
    body["obeys_taken"] = json!(true);
    body["leaving_ms"] = json!(25_000);
    body["give_up"] = json!([{"topic":"t","partition":4,"reason":"failed 3 times"}]);
    let a = call(at, "POST", HEARTBEAT, &body.to_string()).await;
    assert_eq!(a.json()["accepts"], json!(["obeys_taken", "leaving_ms", "give_up"]), "{}", a.body);
    assert_eq!(a.json()["taken"], json!([{"topic":"t","partitions":[4]}]));
    let Command::Heartbeat(h) = fake.last_request().0.command else { panic!("no heartbeat") };
    assert_eq!((h.obeys_taken, h.leaving_ms), (true, Some(25_000)));
    assert_eq!(h.give_up, [(Partition::new("t", 4), "failed 3 times".to_string())].into());
}

#[tokio::test]
async fn differences_are_translated_in_both_directions() {
    let view = HeartbeatView {
        accepts_differences: true,
        assignment: None,
        granted: Some([(Partition::new("u", 0), FencingToken(7))].into()),
        assignment_count: Some(3),
        ..heartbeat_view()
    };
    let fake = Fake::default().respond(Ok(Response::Heartbeat(view)));
    let at = start(&fake).await;
    let mut body = heartbeat();
    body["differences"] = json!(true);
    let response = call(at, "POST", HEARTBEAT, &body.to_string()).await.json();
    assert_eq!(response["granted"][0]["partitions"], json!([{"partition": 0, "token": 7}]));
    let fields = ["assignment", "assignment_count", "accepts"].map(|field| &response[field]);
    assert_eq!(json!(fields), json!([null, 3, ["differences"]]));
    assert!(matches!(fake.last_request().0.command, Command::Heartbeat(h) if h.differences));
}

#[tokio::test]
async fn leaves_and_removals_are_translated() {
    let fake = Fake::default()
        .respond(Ok(Response::Left))
        .respond(Ok(Response::Left))
        .respond(Ok(Response::Removed));
    let at = start(&fake).await;
    let leave =
        format!("/v1/groups/g%20x/members/m%2F1?incarnation={}&assignment_revision=18", hex128(7));
    for (path, is_static) in [(leave.clone(), false), (format!("{leave}&static=true"), true)] {
        let a = call(at, "DELETE", &path, "").await;
        assert_eq!(
            (a.status, a.body.as_str(), a.header("x-baton-leader")),
            (204, "", Some("g x:2"))
        );
        assert_eq!(
            fake.last_request().0.command,
            Command::Leave(Leave {
                member: "m/1".into(),
                incarnation: Incarnation(7),
                assignment_revision: AssignmentRevision(18),
                is_static
            })
        );
    }
    assert_eq!(call(at, "DELETE", "/v1/groups/g/members/m?force=true", "").await.status, 204);
    assert_eq!(fake.last_request().0.command, Command::RemoveMember { member: "m".into() });
}

#[tokio::test]
async fn commits_and_fetches_of_offsets_are_translated() {
    let offset = OffsetView {
        partition: Partition::new("t", 1),
        offset: 5,
        metadata: "x".into(),
        leader_epoch: None,
        committed_at_ms: 9,
        key: None,
    };
    let committed = vec![
        (Partition::new("t", 0), Ok(())),
        (Partition::new("t", 1), Err(CommitError::StaleToken)),
    ];
    let fake = Fake::default()
        .respond(Ok(Response::Committed(committed)))
        .respond(Ok(Response::Offsets(vec![offset])))
        .respond(Ok(Response::OffsetsDeleted { count: 3 }));
    let at = start(&fake).await;
    let body = json!({
        "member_id":"m",
        "incarnation":hex128(7),
        "commit_seq":3,
        "offsets":[
            {"topic":"t","partition":0,"token":4,"offset":5},
            {"topic":"t","partition":1,"token":4,"offset":6,"metadata":"y","leader_epoch":2}
        ]
    });
    let a = call(at, "PUT", "/v1/groups/g/offsets", &body.to_string()).await;
    assert_eq!(
        a.json(),
        json!({"results":[
            {"topic":"t","partition":0,"code":null},
            {"topic":"t","partition":1,"code":"STALE_TOKEN"}
        ]})
    );
    let Command::Commit(c) = fake.last_request().0.command else { panic!() };
    assert_eq!(
        (c.member.unwrap().commit_seq, c.offsets[1].metadata.as_str(), c.offsets[0].token),
        (3, "y", FencingToken(4))
    );
    let a = call(at, "GET", "/v1/groups/g/offsets?topic=t&partition=1", "").await;
    assert_eq!(
        a.json(),
        json!({"offsets":[{
            "topic":"t",
            "partition":1,
            "offset":5,
            "metadata":"x",
            "leader_epoch":null,
            "committed_at_ms":9
        }]})
    );
    assert_eq!(
        call(at, "DELETE", "/v1/groups/g/offsets?topic=t", "").await.json(),
        json!({"count":3})
    );
}

#[tokio::test]
async fn preparations_are_translated_in_both_directions() {
    let upcoming = |p: i32, is_standby: bool, from: Option<&str>| {
        let (id, from) = (AssignmentRevision(18), from.map(String::from));
        (Partition::new("u", p), UpcomingView { id, is_standby, from })
    };
    let upcoming = [upcoming(1, false, Some("ann:80")), upcoming(2, true, None)].into();
    let view = HeartbeatView { upcoming, ..heartbeat_view() };
    let fake = Fake::default().respond(Ok(Response::Heartbeat(view)));
    let mut body = heartbeat();
    body["prepares"] = true.into();
    body["prepared"] = json!([
        {"topic": "t", "partition": 1, "id": 15},
        {"topic": "t", "partition": 2, "id": 16, "error": "no snapshot"},
    ]);
    let reply = call(start(&fake).await, "POST", HEARTBEAT, &body.to_string()).await;
    let partitions = json!([
        {"partition": 1, "id": 18, "from": "ann:80"},
        {"partition": 2, "id": 18, "standby": true},
    ]);
    let expected = json!([{"topic": "u", "topic_id": hex128(2), "partitions": partitions}]);
    assert_eq!(reply.json()["upcoming"], expected, "{}", reply.body);

    let Command::Heartbeat(h) = fake.last_request().0.command else { panic!("a heartbeat") };
    let report = |p: i32, id: u64, error: Option<&str>| {
        let (id, error) = (AssignmentRevision(id), error.map(String::from));
        (Partition::new("t", p), PreparationReport { id, error })
    };
    assert_eq!(h.prepared, [report(1, 15, None), report(2, 16, Some("no snapshot"))].into());
    assert!(h.profile.prepares);
}

#[tokio::test]
async fn only_the_commit_of_an_administrator_waits_for_metadata() {
    let member = json!({"member_id": "m", "incarnation": "1".repeat(32), "commit_seq": 1});
    for (mut body, revision) in [(json!({}), 9), (member, 0)] {
        body["offsets"] = json!([]);
        let fake = Fake::default().respond(Ok(Response::Committed(Vec::new())));
        let path = "/v1/groups/g/offsets?min_meta_revision=9";
        assert_eq!(call(start(&fake).await, "PUT", path, &body.to_string()).await.status, 200);
        assert_eq!(fake.last_request().0.min_meta_revision, revision);
    }
}
