//! Which groups and topics a client may use.

use super::*;
use crate::test_upstream::{HIDDEN_TOPIC, SECRET_GROUP, TOPIC};

/// The offsets of the group in all tests.
pub fn offsets() -> OffsetFetchResponse {
    let topic = |name: &str| OffsetFetchResponseTopics {
        name: name.into(),
        partitions: vec![OffsetFetchResponsePartitions {
            committed_offset: 5,
            ..Default::default()
        }],
        ..Default::default()
    };
    let topics = vec![topic(TOPIC), topic(HIDDEN_TOPIC)];
    let groups = vec![OffsetFetchResponseGroup { topics, ..Default::default() }];
    OffsetFetchResponse { groups, ..Default::default() }
}

/// Partitions of a visible and of a hidden topic.
pub fn assignment() -> ConsumerGroupHeartbeatResponseAssignment {
    let topic =
        |topic_id| ConsumerGroupHeartbeatResponseTopicPartitions { topic_id, partitions: vec![0] };
    ConsumerGroupHeartbeatResponseAssignment { topic_partitions: vec![topic(8), topic(10)] }
}

/// Kafka's error codes for a commit to these topics, by group or topic.
async fn denied(client: &mut Client, group: &str, topics: &[&str]) -> Vec<(String, i16)> {
    let topic =
        |name: &&str| OffsetCommitRequestTopic { name: (*name).into(), ..Default::default() };
    let request = OffsetCommitRequest {
        group_id: group.into(),
        topics: topics.iter().map(topic).collect(),
        ..Default::default()
    };
    let response = client.request(&request, 9).await.expect("answered");
    response.topics.into_iter().map(|t| (t.name, t.partitions[0].error_code)).collect()
}

pub async fn login(s: &Setup, user: &str) -> Client {
    connect(s, Some(plain(user, PASSWORD))).await.expect("accepted")
}

#[tokio::test]
async fn commits_need_the_right_to_read_group_and_topic() {
    let mut s = setup(Some(plain("baton", PASSWORD))).await;
    let mut client = login(&s, "ann").await;
    assert_eq!(denied(&mut client, "billing", &["orders"]).await, []);
    let expected = [("salaries".into(), 29), ("unknown".into(), 3)];
    let topics = ["orders", "salaries", "unknown"];
    assert_eq!(denied(&mut client, "billing", &topics).await, expected);
    assert_eq!(denied(&mut client, "secret", &["orders"]).await, [("secret".into(), 30)]);

    let topic = |topic_id| OffsetCommitRequestTopic { topic_id, ..Default::default() };
    let topics = vec![topic(7), topic(8), topic(9)];
    let request = OffsetCommitRequest { topics, ..Default::default() };
    let response = client.request(&request, 10).await.expect("answered");
    let codes: Vec<i16> = response.topics.iter().map(|t| t.partitions[0].error_code).collect();
    assert_eq!(codes, [29, 100], "topics can have ids instead of names");

    s.broker_task.abort();
    assert!((&mut s.broker_task).await.is_err());
    assert!(s.watcher.ask().await.is_none());
    let topics = ["orders", "salaries", "new"];
    let expected = [("new".into(), 14), ("salaries".into(), 29)];
    assert_eq!(denied(&mut client, "billing", &topics).await, expected, "what is known applies");
}

#[tokio::test]
async fn clients_do_not_see_topics_that_they_may_not_describe() {
    let s = setup(Some(plain("baton", PASSWORD))).await;
    let mut client = login(&s, "ann").await;
    let heartbeat = ConsumerGroupHeartbeatRequest::default();
    let assignment = client.request(&heartbeat, 1).await.expect("answered").assignment;
    let assigned = assignment.expect("assigned").topic_partitions;
    assert_eq!(assigned.iter().map(|t| t.topic_id).collect::<Vec<_>>(), [8]);
    let subscribed_topic_names = Some(vec![HIDDEN_TOPIC.into()]);
    let heartbeat = ConsumerGroupHeartbeatRequest { subscribed_topic_names, ..heartbeat };
    assert_eq!(client.request(&heartbeat, 1).await.expect("answered").error_code, 29);

    let topic = |name: &str| OffsetFetchRequestTopics { name: name.into(), ..Default::default() };
    let named = Some(vec![topic(TOPIC), topic(HIDDEN_TOPIC)]);
    let (orders, bonuses) = ((TOPIC.to_owned(), 5, 0), (HIDDEN_TOPIC.to_owned(), -1, 29));
    for (topics, expected) in [(None, vec![orders.clone()]), (named, vec![orders, bonuses])] {
        let groups = vec![OffsetFetchRequestGroup { topics, ..Default::default() }];
        let request = OffsetFetchRequest { groups, ..Default::default() };
        let mut response = client.request(&request, 8).await.expect("answered");
        let topics = response.groups.remove(0).topics.into_iter();
        let read = topics.map(|t| {
            let p = &t.partitions[0];
            (t.name.clone(), p.committed_offset, p.error_code)
        });
        assert_eq!(read.collect::<Vec<_>>(), expected);
    }
}

#[tokio::test]
async fn only_clients_that_may_describe_a_group_find_its_coordinator() {
    let s = setup(Some(plain("baton", PASSWORD))).await;
    let mut client = login(&s, "ann").await;
    let keys = ["billing", SECRET_GROUP].map(String::from).into();
    let find = FindCoordinatorRequest { coordinator_keys: keys, ..Default::default() };
    let found = client.request(&find, 4).await.expect("answered").coordinators;
    assert_eq!(found.iter().map(|c| c.error_code).collect::<Vec<_>>(), [0, 30]);
}

/// The roles of these lines of the principals file.
pub fn authenticator(lines: &str) -> Arc<Authenticator> {
    let name = format!("baton-kafka-roles-{}-{}", std::process::id(), lines.len());
    let file = std::env::temp_dir().join(name);
    std::fs::write(&file, lines).expect("written");
    let authenticator = Authenticator::open(file.clone()).expect("valid");
    std::fs::remove_file(file).expect("removed");
    Arc::new(authenticator)
}

/// The upstream refuses the group `secret` to everyone.
#[tokio::test]
async fn roles_apply_to_kafka_clients_too() {
    let lines = "ann member billing,secret kafka\nbob read * kafka\ncem admin * kafka\n\
                 eve admin * certificate\n";
    let credentials = Some(plain("baton", PASSWORD));
    let upstream = UpstreamConfig { credentials, ..Default::default() };
    let s = setup_with(upstream, None, Some(authenticator(lines))).await;
    for (user, group, may_commit, may_delete) in [
        ("ann", "billing", true, false),
        ("ann", "orders", false, false),
        ("ann", "secret", false, false),
        ("bob", "billing", false, false),
        ("cem", "billing", true, true),
        ("cem", "secret", false, false),
        ("eve", "billing", false, false),
    ] {
        let mut client = login(&s, user).await;
        let committed = denied(&mut client, group, &["orders"]).await;
        let delete = DeleteGroupsRequest { groups_names: vec![group.into()] };
        let deleted = client.request(&delete, 2).await.expect("answered").results;
        let deleted: Vec<_> = deleted.into_iter().map(|r| (r.group_id, r.error_code)).collect();
        let expected = |allowed| if allowed { vec![] } else { vec![(group.to_owned(), 30)] };
        assert_eq!((committed, deleted), (expected(may_commit), expected(may_delete)), "{user}");
    }
}

#[tokio::test]
async fn without_authentication_clients_have_the_role_of_everyone() {
    for (lines, expected) in
        [("* member billing kafka\n", vec![]), ("", vec![("billing".into(), 30)])]
    {
        let s = setup_with(UpstreamConfig::default(), None, Some(authenticator(lines))).await;
        let mut client = connect(&s, None).await.expect("listening");
        assert_eq!(denied(&mut client, "billing", &["orders"]).await, expected, "{lines}");
        assert_eq!(denied(&mut client, "orders", &[]).await, [("orders".into(), 30)]);
    }
}
