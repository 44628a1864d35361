//! Groups of Kafka Streams applications, and their settings.

use crate::{admin::group_view, fake::*};
use baton_coordinator::{
    command::*,
    types::{config::Setting, ids::*, state::MemberState, streams::*},
};
use serde_json::json;

#[tokio::test]
async fn a_streams_group_is_described_with_standby_tasks() {
    let member = MemberView {
        member: "m".into(),
        instance_id: None,
        incarnation: Incarnation::default(),
        member_epoch: 3,
        member_state: MemberState::Stable,
        assigned: [Partition::new("task/0", 0)].into(),
        pending_revocation: Default::default(),
        target: Default::default(),
        session_remaining_ms: 4_000,
        subscribed: Default::default(),
        regex: None,
        details: MemberDetails {
            standby: [Partition::new("task/0", 1)].into(),
            ..Default::default()
        },
        draining: false,
    };
    let task = |partition| OwnerView {
        partition: Partition::new("task/0", partition),
        owner: None,
        token: None,
        state: OwnerState::Free,
    };
    let partitions = vec![task(0), task(1)];
    let group = GroupView { is_streams: true, members: vec![member], partitions, ..group_view() };
    let fake = Fake::default()
        .respond(Ok(Response::Group(Box::new(group))))
        .respond(Ok(Response::StreamsGroup(Box::new(topology()))));
    let v = call(start(&fake).await, "GET", "/v1/groups/g", "").await.json();
    let standby = json!([{ "topic": "task/0", "partitions": [1] }]);
    assert_eq!((&v["protocol_type"], &v["members"][0]["standby"]), (&json!("streams"), &standby));
    // Older clients know no other types.
    assert_eq!(v["type"], "consumer");
    let streams = json!({
        "topology_epoch": 3,
        "subtopologies": [{
            "subtopology_id": "0", "tasks": 2, "source_topics": ["t"],
            "repartition_source_topics": [], "repartition_sink_topics": [],
            "state_changelog_topics": ["log"],
        }],
        "problem": "topic t does not exist",
    });
    assert_eq!(v["streams"], streams);
}

/// What a node answers when it is asked for the topology of a group.
fn topology() -> StreamsGroupView {
    let subtopology = Subtopology {
        sources: ["t".into()].into(),
        changelogs: [("log".into(), InternalTopic::default())].into(),
        ..Default::default()
    };
    let description = StreamsDescription {
        topology: Topology { epoch: 3, subtopologies: [("0".into(), subtopology)].into() },
        members: vec![StreamsMemberView::default()],
        ..Default::default()
    };
    let status = StreamsStatus { detail: "topic t does not exist".into(), ..Default::default() };
    StreamsGroupView { description, statuses: vec![status], ..Default::default() }
}

#[tokio::test]
async fn every_setting_can_be_read_changed_and_reset() {
    let fake = Fake::default();
    let (at, path) = (start(&fake).await, "/v1/groups/g/config");
    let defaults = call(at, "GET", path, "").await.json();
    for setting in Setting::all() {
        let name = setting.name();
        // A session has at least three intervals, and is not shorter than the takeover timeout.
        let value = match setting {
            Setting::HeartbeatInterval => json!(setting.range().start()),
            Setting::TakeoverTimeout => defaults[Setting::SessionTimeout.name()].clone(),
            Setting::Assignor => json!("load"),
            _ => json!(setting.range().end()),
        };
        let patched = call(at, "PATCH", path, &json!({ name: value }).to_string()).await;
        assert_eq!(patched.json()[name], value, "{name}: {}", patched.body);
        let reset = call(at, "PATCH", path, &json!({ name: null }).to_string()).await.json();
        assert_eq!(reset, defaults, "{name}");
    }
    // Only the assignor has no default.
    assert_eq!(defaults.as_object().map(|all| all.len() + 1), Some(Setting::all().count()));
}
