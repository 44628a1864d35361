//! Groups of Kafka Streams applications (KIP-1071). The comparison with Kafka's coordinator is in
//! `conformance/golden`.

use crate::{
    common::*,
    overview::{overview, problem},
};
use baton_coordinator::types::streams::*;

/// A topology with one stateful subtopology, which reads topic t.
pub fn topology() -> Topology {
    let changelogs = [(TopicName::from("g-count-changelog"), InternalTopic::default())].into();
    let subtopology = Subtopology { sources: topics(&["t"]), changelogs, ..Default::default() };
    Topology { epoch: 0, subtopologies: [("0".into(), subtopology)].into() }
}

fn tasks(numbers: &[i32]) -> BTreeSet<Partition> {
    let topic = subtopology_topic("0");
    numbers.iter().map(|p| Partition { topic: topic.clone(), partition: *p }).collect()
}

/// A heartbeat with the tasks that the member runs. None: it does not report them.
pub fn heartbeat(
    id: &MemberId,
    epoch: Epoch,
    process: &str,
    running: Option<&Tasks>,
) -> StreamsHeartbeat {
    let joins = epoch == 0;
    StreamsHeartbeat {
        member: id.clone(),
        epoch,
        rebalance_timeout_ms: if joins { 60_000 } else { -1 },
        topology: joins.then(topology),
        active: running.map(|tasks| tasks.active.clone()),
        standby: running.map(|tasks| tasks.standby.clone()),
        warmup: running.map(|_| BTreeSet::new()),
        process: joins.then(|| process.into()),
        endpoint_epoch: -1,
        ..Default::default()
    }
}

/// A member that follows the protocol and releases revoked tasks at once.
struct StreamsClient {
    id: MemberId,
    epoch: Epoch,
    tasks: Tasks,
}

impl StreamsClient {
    fn new(id: &str) -> Self {
        Self { id: id.into(), epoch: 0, tasks: Tasks::default() }
    }
    fn heartbeat(&self) -> StreamsHeartbeat {
        heartbeat(&self.id, self.epoch, self.id.as_str(), Some(&self.tasks))
    }
    fn renew(&mut self, w: &mut ShardHarness) -> StreamsView {
        let view = w.streams_heartbeat(self.heartbeat()).expect("the heartbeat is accepted");
        self.epoch = view.epoch;
        let streams = *view.streams.expect("a response for a Streams member");
        self.tasks = streams.tasks.clone().unwrap_or_else(|| self.tasks.clone());
        streams
    }
}

/// A group without delays and with one standby task for each task.
fn harness() -> ShardHarness {
    let mut w = ShardHarness::new(&[("t", 4)]);
    w.set_config(Setting::StreamsInitialDelay, Some(0));
    w.set_config(Setting::StreamsAssignmentInterval, Some(0));
    w.set_config(Setting::StreamsStandbys, Some(1));
    w
}

/// Members a and b share the four tasks.
fn two_members() -> (ShardHarness, StreamsClient, StreamsClient) {
    let mut w = harness();
    w.declare("g-count-changelog", 4);
    let (mut a, mut b) = (StreamsClient::new("a"), StreamsClient::new("b"));
    for _ in 0..4 {
        a.renew(&mut w);
        b.renew(&mut w);
    }
    assert_eq!(w.group().state(), GroupState::Stable);
    (w, a, b)
}

#[test]
fn tasks_without_an_owner_follow_the_standbys() {
    let (mut w, a, mut b) = two_members();
    let [of_a, of_b] = [tasks(&[0, 1]), tasks(&[2, 3])];
    assert_eq!((&a.tasks.active, &a.tasks.standby), (&of_a, &of_b));
    assert_eq!((&b.tasks.active, &b.tasks.standby), (&of_b, &of_a));
    w.streams_heartbeat(StreamsHeartbeat { epoch: -1, ..a.heartbeat() }).expect("a leaves");
    b.renew(&mut w);
    assert_eq!(b.tasks, Tasks { active: tasks(&[0, 1, 2, 3]), standby: BTreeSet::new() });
}

#[test]
fn snapshot_contains_streams_groups() {
    let (w, ..) = two_members();
    let copy = Shard::restore(1, Limits::default(), &w.shard.snapshot()).expect("a valid snapshot");
    assert_eq!(copy.group(&"g".into()), Some(w.group()));
}

#[test]
fn internal_topics_are_missing_until_they_exist() {
    let (mut w, mut a) = (harness(), StreamsClient::new("a"));
    let view = a.renew(&mut w);
    assert_eq!(view.statuses[0].code, StreamsStatus::MISSING_INTERNAL_TOPICS);
    let partitions: Vec<i32> = view.missing.values().map(|t| t.partitions).collect();
    assert_eq!((partitions, a.tasks.clone()), (vec![4], Tasks::default()));
    w.declare("g-count-changelog", 4);
    assert!(a.renew(&mut w).statuses.is_empty());
    assert_eq!(a.tasks.active, tasks(&[0, 1, 2, 3]));
}

#[test]
fn list_says_which_topics_an_application_waits_for() {
    let (mut w, mut a) = (harness(), StreamsClient::new("a"));
    a.renew(&mut w);
    let text = problem(&w).expect("an internal topic is missing");
    assert!(text.ends_with("internal topic g-count-changelog does not exist"), "{text}");
    w.declare("g-count-changelog", 4);
    a.renew(&mut w);
    assert_eq!((problem(&w), overview(&w).partitions), (None, Some(4)));
    // A heartbeat comes every 5 s.
    w.advance(9_000);
    assert_eq!(problem(&w), None);
    w.advance(2_000);
    assert_eq!(overview(&w).unowned, Some(4));
}

#[test]
fn a_member_without_its_source_topic_gets_no_short_interval() {
    let mut w = harness();
    w.set_config(Setting::StreamsInitialDelay, Some(3_000));
    let interval = |w: &mut ShardHarness, id| {
        w.streams_heartbeat(StreamsClient::new(id).heartbeat()).unwrap().heartbeat_interval_ms
    };
    assert_eq!(interval(&mut w, "a"), 100, "it waits for its tasks");
    w.change_metadata(MetaCommand::DeleteTopic { name: "t".into() });
    assert_eq!(interval(&mut w, "b"), 5_000, "it ends after two intervals");
}

#[test]
fn only_the_member_with_the_task_commits() {
    let (mut w, a, _) = two_members();
    let mut commit = |partition| {
        let command = Command::KafkaCommit(KafkaCommit {
            version: 9,
            member: a.id.clone(),
            instance_id: None,
            epoch: a.epoch,
            offsets: vec![commit_offset("t", partition, 7)],
        });
        match w.request(command) {
            Ok(Response::Committed(results)) => results[0].1,
            other => panic!("unexpected response to a commit: {other:?}"),
        }
    };
    assert_eq!(commit(1), Ok(()));
    assert_eq!(commit(2), Err(CommitError::StaleMemberEpoch));
}

#[test]
fn protocols_exclude_each_other_until_the_group_is_empty() {
    let mut w = harness();
    w.declare("g-count-changelog", 4);
    let (mut consumer, mut a) = (KafkaMember::new("c", &["t"]), StreamsClient::new("a"));
    w.join_kafka(&mut consumer);
    let refused = w.streams_heartbeat(a.heartbeat());
    assert!(matches!(refused, Err(GroupError::NotConvertible { .. })), "{refused:?}");
    w.kafka_heartbeat(ConsumerHeartbeat { epoch: -1, ..consumer.heartbeat() }).expect("c leaves");
    a.renew(&mut w);
    assert_eq!(a.tasks.active.len(), 4);

    let refused = w.kafka_heartbeat(consumer.join());
    assert!(matches!(refused, Err(GroupError::NotConvertible { .. })), "{refused:?}");
    w.streams_heartbeat(StreamsHeartbeat { epoch: -1, ..a.heartbeat() }).expect("a leaves");
    w.join_kafka(&mut consumer);
    assert_eq!(consumer.partitions(), [0, 1, 2, 3]);
}

#[test]
fn requests_for_other_assignors_are_refused() {
    let (mut w, ..) = two_members();
    assert_eq!(invalid_field(w.request(Command::Pause { for_ms: 1_000 })), Some("group".into()));
    let other = PlanChanges { assignor: Some("uniform".into()), ..Default::default() };
    assert_eq!(invalid_field(w.request(Command::Plan(other))), Some("assignor".into()));
}

#[test]
fn plan_shows_which_tasks_would_move() {
    let (mut w, ..) = two_members();
    let mut moves = |without: &[&str]| {
        let without = without.iter().map(|m| MemberId::from(*m)).collect();
        let changes = PlanChanges { without, ..Default::default() };
        match w.request(Command::Plan(changes)) {
            Ok(Response::Plan(plan)) => {
                plan.moves.into_iter().map(|m| (m.partition.partition, m.to)).collect::<Vec<_>>()
            }
            other => panic!("unexpected response to a plan: {other:?}"),
        }
    };
    assert_eq!(moves(&[]), []);
    assert_eq!(moves(&["a"]), [(0, Some("b".into())), (1, Some("b".into()))]);
}

#[test]
fn a_description_does_not_hide_changed_topics_from_the_next_heartbeat() {
    let mut w = harness();
    let mut a = StreamsClient::new("a");
    assert!(!a.renew(&mut w).missing.is_empty(), "the changelog does not exist yet");
    w.declare("g-count-changelog", 4);
    assert!(matches!(w.request(Command::DescribeStreams), Ok(Response::StreamsGroup(_))));
    a.renew(&mut w);
    assert_eq!(a.tasks.active, tasks(&[0, 1, 2, 3]));
}
