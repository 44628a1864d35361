//! Heartbeats that are long polls.

use super::*;
use baton_coordinator::types::setting::Setting;
use prometheus_client::{encoding::text::encode, registry::Registry};

/// A connection of the only member, on which its heartbeats can wait for seconds.
struct Connection<'a> {
    groups: &'a NodeGroups,
    heartbeats: Arc<Heartbeats>,
    report: ConsumerGroupHeartbeatRequest,
}

impl<'a> Connection<'a> {
    async fn open(groups: &'a NodeGroups, epoch: i32) -> Self {
        let heartbeats = Arc::new(Heartbeats::default());
        heartbeats.set_client("kgo", "");
        let owned = ConsumerGroupHeartbeatRequestTopicPartitions {
            topic_id: groups.node.metadata().topics[&TOPIC.into()].id,
            partitions: vec![0, 1],
        };
        let report = ConsumerGroupHeartbeatRequest {
            topic_partitions: Some(vec![owned]),
            ..heartbeat(epoch)
        };
        let connection = Self { groups, heartbeats, report };
        let first = connection.send().await;
        assert_eq!((first.member_epoch, first.heartbeat_interval_ms), (epoch, 1_000));
        assert!(first.assignment.is_some(), "the last response may have been lost");
        connection
    }

    async fn send(&self) -> ConsumerGroupHeartbeatResponse {
        call_on(self.groups, &self.heartbeats, None, 1, &self.report).await
    }

    /// Sends a heartbeat that must wait. Then another request arrives, or the connection ends.
    async fn wait_and_interrupt(&self, has_ended: bool) -> ConsumerGroupHeartbeatResponse {
        let mut waiting = Box::pin(self.send());
        assert!(timeout(Duration::from_millis(300), &mut waiting).await.is_err(), "no news");
        self.heartbeats.interrupt(has_ended);
        let response = waiting.await;
        self.heartbeats.resume();
        response
    }
}

/// How many long polls the node has answered, and how many other requests.
fn count_requests(groups: &NodeGroups) -> [u64; 2] {
    let (mut registry, mut text) = (Registry::default(), String::new());
    groups.node.register_metrics(&mut registry);
    encode(&mut text, &registry).expect("valid metrics");
    ["baton_long_poll_duration_seconds_count", "baton_request_duration_seconds_count"].map(|name| {
        let line = text.lines().find(|line| line.starts_with(name));
        line.and_then(|l| l.rsplit(' ').next()?.parse().ok()).expect("a number")
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn the_response_to_a_heartbeat_waits_for_news_or_another_request() {
    let (groups, _upstream) = start().await;
    let epoch = join(&groups).await;
    let connection = Connection::open(&groups, epoch).await;
    let [long_polls, others] = count_requests(&groups);
    let released = connection.wait_and_interrupt(false).await;
    assert_eq!((released.error_code, released.member_epoch), (0, epoch));
    assert!(released.heartbeat_interval_ms < 1_000, "the next one can wait again");
    assert_eq!(count_requests(&groups), [long_polls + 1, others]);

    let other = ConsumerGroupHeartbeatRequest { member_id: "n".into(), ..heartbeat(0) };
    let changed = eventually_async("the assignment changes", async || {
        Some(connection.send().await).filter(|r| r.assignment.is_some() || r.error_code != 0)
    });
    let (changed, joined) = tokio::join!(changed, call(&groups, 1, &other));
    assert_eq!((changed.error_code, joined.error_code), (0, 0));
    let kept = changed.assignment.map(|a| a.topic_partitions[0].partitions.len());
    assert_eq!(kept, Some(1), "the other partition is for the new member");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_closes_its_connection_returns_and_gets_no_long_polls() {
    let (groups, _upstream) = start().await;
    let epoch = join(&groups).await;
    let connection = Connection::open(&groups, epoch).await;
    connection.wait_and_interrupt(true).await;
    groups.connection_ended(&connection.heartbeats, None);
    assert_eq!(count_requests(&groups)[0], 1);
    let response = Connection::open(&groups, epoch).await.send().await;
    assert_eq!((response.error_code, response.heartbeat_interval_ms), (0, 1_000));
    assert_eq!(count_requests(&groups)[0], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn quotas_of_the_upstream_do_not_throttle_heartbeats() {
    let (groups, upstream) = start().await;
    upstream.group().throttle_time_ms = 700;
    let epoch = join(&groups).await;
    assert_eq!(commit(&groups, "m", epoch, 1).await, 0);
    let response = Connection::open(&groups, epoch).await.wait_and_interrupt(false).await;
    assert_eq!((response.error_code, response.throttle_time_ms), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_that_commits_in_transactions_gets_no_long_polls() {
    let (groups, _upstream) = start().await;
    let connection = Connection::open(&groups, join(&groups).await).await;
    let commit = TxnOffsetCommitRequest { group_id: "g".into(), ..Default::default() };
    call_on(&groups, &connection.heartbeats, None, 3, &commit).await;
    assert_eq!(connection.send().await.error_code, 0);
    assert_eq!(count_requests(&groups)[0], 0);
}

async fn turn_long_polls_off(groups: &NodeGroups) {
    let settings = [(Setting::HeartbeatHold, Some(0))].into();
    let change = MetaCommand::SetGroupConfig { group: "g".into(), settings };
    groups.node.change_metadata(change).await.expect("a valid setting");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_turns_long_polls_off() {
    let (groups, _upstream) = start().await;
    turn_long_polls_off(&groups).await;
    let connection = Connection::open(&groups, join(&groups).await).await;
    assert_eq!(connection.send().await.error_code, 0);
    assert_eq!(count_requests(&groups)[0], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn classic_members_get_long_polls_only_if_they_leave_when_they_close() {
    for (instance_id, strategy, is_on, long_polls) in [
        (None, "range", true, 1),
        (None, "range", false, 0),
        (Some("pod-0".to_owned()), "range", true, 0),
        (None, "stream", true, 0),
    ] {
        let (groups, _upstream) = start().await;
        if !is_on {
            turn_long_polls_off(&groups).await;
        }
        let heartbeats = Arc::new(Heartbeats::default());
        heartbeats.set_client("apache-kafka-java", "");
        let mut join = JoinGroupRequest { session_timeout_ms: 600_000, ..classic_join() };
        (join.group_instance_id, join.protocols[0].name) = (instance_id.clone(), strategy.into());
        let joined = call(&groups, if instance_id.is_some() { 5 } else { 3 }, &join).await;
        let (group_id, generation_id) = (join.group_id, joined.generation_id);
        let heartbeat = HeartbeatRequest {
            group_id: group_id.clone(),
            generation_id,
            member_id: joined.member_id.clone(),
            group_instance_id: instance_id,
        };
        let member_id = joined.member_id;
        let sync = SyncGroupRequest { group_id, generation_id, member_id, ..Default::default() };
        assert_eq!(call_on(&groups, &heartbeats, None, 3, &sync).await.error_code, 0);
        assert_eq!(call_on(&groups, &heartbeats, None, 3, &heartbeat).await.error_code, 0);
        assert_eq!(count_requests(&groups)[0], long_polls, "{heartbeat:?} {strategy} {is_on}");
    }
}

/// Sends heartbeats until one assigns this many partitions. Returns the epoch and the partitions.
async fn until_assigned(
    groups: &NodeGroups,
    heartbeats: &Arc<Heartbeats>,
    mut request: ConsumerGroupHeartbeatRequest,
    count: usize,
) -> (i32, Vec<ConsumerGroupHeartbeatRequestTopicPartitions>) {
    eventually_async(&format!("{} gets {count} partitions", request.member_id), async || {
        let response = call_on(groups, heartbeats, None, 1, &request).await;
        assert_eq!((response.error_code, response.error_message), (0, None));
        request.member_epoch = response.member_epoch;
        let topics = response.assignment.into_iter().flat_map(|a| a.topic_partitions);
        let owned: Vec<_> = topics
            .map(|t| ConsumerGroupHeartbeatRequestTopicPartitions {
                topic_id: t.topic_id,
                partitions: t.partitions,
            })
            .collect();
        let assigned: usize = owned.iter().map(|t| t.partitions.len()).sum();
        if assigned == count { Ok((response.member_epoch, owned)) } else { Err(assigned) }
    })
    .await
}

fn report(
    epoch: i32,
    owned: Vec<ConsumerGroupHeartbeatRequestTopicPartitions>,
) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest { topic_partitions: Some(owned), ..heartbeat(epoch) }
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_an_early_nor_an_overtaken_report_releases_a_partition() {
    let (groups, _upstream) = start().await;
    let old = Arc::default();
    let (epoch, both) = until_assigned(&groups, &old, heartbeat(0), 2).await;
    let mut other = ConsumerGroupHeartbeatRequest { member_id: "n".into(), ..heartbeat(0) };
    other.member_epoch = call(&groups, 1, &other).await.member_epoch;
    assert_eq!(call_on(&groups, &old, None, 1, &report(epoch, Vec::new())).await.error_code, 0);

    let (epoch, kept) = until_assigned(&groups, &Arc::default(), report(epoch, both), 1).await;
    assert_eq!(call_on(&groups, &old, None, 1, &report(epoch, Vec::new())).await.error_code, 14);
    let waiting = call(&groups, 1, &other).await;
    let topics = waiting.assignment.expect("the response to a full request").topic_partitions;
    assert!(topics.is_empty(), "the first member still reads {topics:?}");

    let retried = call_on(&groups, &old, None, 1, &report(epoch, kept)).await;
    assert_eq!(retried.error_code, 0, "a client may return to a connection");
    until_assigned(&groups, &Arc::default(), other, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_that_is_older_than_the_leadership_has_to_repeat_its_report() {
    let old = Arc::default();
    let (groups, _upstream) = start().await;
    let (epoch, both) = until_assigned(&groups, &old, heartbeat(0), 2).await;
    for code in [14, 0] {
        let response = call_on(&groups, &old, None, 1, &report(epoch, both.clone())).await;
        assert_eq!(response.error_code, code);
    }
}

fn librdkafka() -> Arc<Heartbeats> {
    let heartbeats = Arc::new(Heartbeats::default());
    heartbeats.set_client("librdkafka", "");
    heartbeats.note_overlap();
    heartbeats
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_join_is_withdrawn_if_its_client_closes() {
    let (groups, _upstream) = start().await;
    join(&groups).await;
    let members = || groups.node.read_group(&"g".into(), |g| g.members_count());
    let other = ConsumerGroupHeartbeatRequest { member_id: "n".into(), ..heartbeat(0) };
    let closed = librdkafka();
    closed.interrupt(true);
    call_on(&groups, &closed, None, 1, &other).await;
    assert_eq!(members(), Some(1));

    let began = std::time::Instant::now();
    let joined = call_on(&groups, &librdkafka(), None, 1, &other).await;
    assert!(began.elapsed() >= Duration::from_millis(900), "it waits for partitions");
    assert_eq!((joined.error_code, joined.heartbeat_interval_ms, members()), (0, 5_000, Some(2)));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_long_poll_of_librdkafka_outlasts_a_new_epoch_and_two_commits() {
    let (groups, _upstream) = start().await;
    let settings =
        [(Setting::SessionTimeout, Some(300_000)), (Setting::HeartbeatInterval, Some(15_000))];
    let change = MetaCommand::SetGroupConfig { group: "g".into(), settings: settings.into() };
    groups.node.change_metadata(change).await.expect("valid settings");
    let heartbeats = librdkafka();
    let (epoch, both) = until_assigned(&groups, &heartbeats, heartbeat(0), 2).await;
    assert_eq!(commit(&groups, "m", epoch, 1).await, 0);
    let topics = Some(vec!["other".into()]);
    let other = ConsumerGroupHeartbeatRequest {
        member_id: "n".into(),
        subscribed_topic_names: topics,
        ..heartbeat(0)
    };
    eventually_async("a new target", async || call(&groups, 1, &other).await.member_epoch > epoch)
        .await;
    let connection = Connection { groups: &groups, heartbeats, report: report(epoch, both) };
    for _ in 0..2 {
        assert_eq!(connection.wait_and_interrupt(false).await.error_code, 14);
    }
    let last = connection.wait_and_interrupt(false).await;
    assert_eq!((last.error_code, last.member_epoch), (0, epoch + 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn librdkafka_is_removed_early_if_it_is_killed_during_a_long_poll() {
    let (groups, _upstream) = start().await;
    let settings = [
        (Setting::SessionTimeout, Some(300_000)),
        (Setting::HeartbeatInterval, Some(15_000)),
        (Setting::DisconnectTimeout, Some(1_000)),
    ];
    let change = MetaCommand::SetGroupConfig { group: "g".into(), settings: settings.into() };
    groups.node.change_metadata(change).await.expect("valid settings");
    let heartbeats = librdkafka();
    let (epoch, both) = until_assigned(&groups, &heartbeats, heartbeat(0), 2).await;
    assert_eq!(commit(&groups, "m", epoch, 1).await, 0);
    let connection = Connection { groups: &groups, heartbeats, report: report(epoch, both) };
    connection.wait_and_interrupt(true).await;
    groups.connection_ended(&connection.heartbeats, None);
    let is_removed = async || !groups.node.has_kafka_members(&"g".into());
    eventually_async("the member is removed before its session expires", is_removed).await;
}
