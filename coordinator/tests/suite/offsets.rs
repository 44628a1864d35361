//! Committed offsets (rule 17): who may commit, read and delete them.

use crate::common::*;

fn offset(topic: &str, partition: i32, token: u64, offset: i64) -> CommitOffset {
    CommitOffset {
        partition: Partition::new(topic, partition),
        token: FencingToken(token),
        offset,
        metadata: String::new(),
        leader_epoch: None,
    }
}

fn results(r: Result<Response, GroupError>) -> Vec<Result<(), CommitError>> {
    match r {
        Ok(Response::Committed(r)) => r.into_iter().map(|(_, r)| r).collect(),
        other => panic!("{other:?}"),
    }
}

fn commit_as_admin(
    w: &mut ShardHarness,
    offsets: Vec<CommitOffset>,
) -> Result<Response, GroupError> {
    w.request(Command::Commit(Commit { member: None, offsets }))
}

fn fetch(
    w: &mut ShardHarness,
    topic: Option<&str>,
    partition: Option<i32>,
) -> Vec<(String, i32, i64)> {
    match w.request(Command::FetchOffsets { topic: topic.map(TopicName::from), partition }) {
        Ok(Response::Offsets(o)) => o
            .into_iter()
            .map(|o| (o.partition.topic.to_string(), o.partition.partition, o.offset))
            .collect(),
        other => panic!("{other:?}"),
    }
}

fn token(w: &ShardHarness, partition: i32) -> u64 {
    w.group().owners[&Partition::new("t", partition)].token.0
}

#[test]
fn commit_needs_the_current_token_and_a_sequence_that_does_not_decrease() {
    let mut w = ShardHarness::new(&[("t", 1)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    let token = w.member("a").assigned[&Partition::new("t", 0)].token;
    assert_eq!(w.commit_first_partition(&a, 12, token, 20), Ok(()));
    assert_eq!(w.commit_first_partition(&a, 11, token, 10), Err(CommitError::StaleCommit));
    assert_eq!(
        w.commit_first_partition(&a, 13, FencingToken(token.0 - 1), 30),
        Err(CommitError::StaleToken)
    );
    assert_eq!(w.commit_first_partition(&a, 13, token, -1), Err(CommitError::InvalidOffset));
    assert!(matches!(
        w.request(Command::FetchOffsets { topic: None, partition: None }),
        Ok(Response::Offsets(o)) if o.len() == 1 && o[0].offset == 20
    ));
    assert!(matches!(
        w.request(Command::DeleteOffsets { topic: "t".into() }),
        Err(GroupError::SubscribedToTopic { .. })
    ));
}

#[test]
fn token_is_valid_only_for_its_member_and_incarnation() {
    let (mut w, a, b) = two_stable_members(2);
    let p = a.owned.iter().next().expect("a owns a partition").partition;
    let token = token(&w, p);
    let other_process = HttpMember { incarnation: Incarnation(a.incarnation.0 + 1), ..a.clone() };
    let r = w.request(other_process.commit_request(9, vec![offset("t", p, token, 7)]));
    assert_eq!(results(r), [Err(CommitError::StaleToken)]);
    let r = w.request(b.commit_request(9, vec![offset("t", p, token, 7)]));
    assert_eq!(results(r), [Err(CommitError::StaleToken)]);
    let r = w.request(a.commit_request(1, vec![offset("t", p, token, 7)]));
    assert_eq!(results(r), [Ok(())]);
}

#[test]
fn each_partition_of_a_commit_has_its_own_result() {
    let (mut w, a, _) = two_stable_members(4);
    let mine: Vec<i32> = a.owned.iter().map(|p| p.partition).collect();
    assert_eq!(w.request(Command::RemoveMember { member: "b".into() }), Ok(Response::Removed));
    let free = (0..4).find(|p| !mine.contains(p)).expect("b owned partitions");
    let request = a.commit_request(
        1,
        vec![
            offset("t", mine[0], token(&w, mine[0]), 3),
            offset("t", free, 1, 3),
            offset("t", 4, 1, 3),
            offset("u", 0, 1, 3),
        ],
    );
    let r = w.request(request);
    assert_eq!(
        results(r),
        [
            Ok(()),
            Err(CommitError::StaleToken),
            Err(CommitError::UnknownPartition),
            Err(CommitError::UnknownPartition)
        ]
    );
    assert_eq!(fetch(&mut w, None, None), [("t".into(), mine[0], 3)]);
}

#[test]
fn offset_metadata_is_limited_to_4096_bytes() {
    let mut w = ShardHarness::new(&[("t", 1)]);
    let with = |n: usize| CommitOffset { metadata: "m".repeat(n), ..offset("t", 0, 0, 0) };
    let r = commit_as_admin(&mut w, vec![with(4_096), with(4_097)]);
    assert_eq!(results(r), [Ok(()), Err(CommitError::MetadataTooLarge)]);
    let mut k = KafkaMember::new("k", &["t"]);
    w.join_kafka(&mut k);
    w.settle_kafka(&mut [&mut k]);
    let commit = |n| {
        Command::KafkaCommit(KafkaCommit {
            version: 9,
            member: "k".into(),
            instance_id: None,
            epoch: k.epoch,
            offsets: vec![with(n)],
        })
    };
    let r = w.request(commit(4_096));
    assert_eq!(results(r), [Ok(())]);
    let r = w.request(commit(4_097));
    assert_eq!(results(r), [Err(CommitError::MetadataTooLarge)]);
}

#[test]
fn administrator_commits_without_a_token() {
    let mut w = ShardHarness::new(&[("t", 1)]);
    let before = w.now.wall_us / 1_000;
    let r = commit_as_admin(&mut w, vec![offset("t", 0, 77, 40)]);
    assert_eq!(results(r), [Ok(())]);
    let kept = w.group().offsets[&Partition::new("t", 0)].clone();
    assert_eq!((kept.token, kept.seq, kept.committed_at_ms), (FencingToken(0), 0, before));
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    let t = token(&w, 0);
    let r = w.request(a.commit_request(1, vec![offset("t", 0, t, 12)]));
    assert_eq!(results(r), [Ok(())], "an owner may commit a smaller offset");
    assert_eq!(w.group().offsets[&Partition::new("t", 0)].token.0, t);
    assert!(matches!(
        commit_as_admin(&mut w, vec![offset("t", 0, 0, 5)]),
        Err(GroupError::NonEmptyGroup { members: 1, .. })
    ));
}

#[test]
fn administrator_cannot_commit_while_partitions_are_held() {
    let (mut w, a, b) = two_stable_members(2);
    for m in [&a, &b] {
        assert_eq!(
            w.request(Command::RemoveMember { member: m.id.clone() }),
            Ok(Response::Removed)
        );
    }
    w.advance(1_000);
    let Err(GroupError::GroupDraining { holds: 2, remaining_ms, .. }) =
        commit_as_admin(&mut w, vec![offset("t", 0, 0, 5)])
    else {
        panic!("expected an error")
    };
    let session = w.metadata.config_of(&"g".into()).session_timeout_ms;
    assert!((1..session).contains(&remaining_ms), "{remaining_ms} of {session}");
    w.advance(remaining_ms - 1);
    assert!(matches!(
        commit_as_admin(&mut w, vec![offset("t", 0, 0, 5)]),
        Err(GroupError::GroupDraining { remaining_ms: 1, .. })
    ));
    w.advance(1);
    let r = commit_as_admin(&mut w, vec![offset("t", 0, 0, 5), offset("t", 2, 0, 5)]);
    assert_eq!(results(r), [Ok(()), Err(CommitError::UnknownPartition)]);
}

/// Rule 23.
#[test]
fn administrator_commit_needs_current_metadata() {
    let mut w = ShardHarness::new(&[("t", 1)]);
    let old = w.metadata.clone();
    w.declare("u", 1);
    let mut a = HttpMember::new("a", &["u"]);
    w.join(&mut a);
    assert_eq!(w.request(a.leave_request()), Ok(Response::Left));
    w.lead_with_older_metadata(old.clone());
    let need = w.group().metadata_revision;
    assert_eq!(
        commit_as_admin(&mut w, vec![offset("u", 0, 0, 5)]),
        Err(GroupError::Loading { have: old.revision, need })
    );
    let meta = w.metadata.clone();
    w.shard.update_metadata(Arc::new(meta), w.now);
    let r = commit_as_admin(&mut w, vec![offset("u", 0, 0, 5)]);
    assert_eq!(results(r), [Ok(())]);
}

#[test]
fn offsets_are_fetched_and_deleted_by_topic() {
    let mut w = ShardHarness::new(&[("t", 2), ("u", 2)]);
    let all = [("t", 0, 10), ("t", 1, 11), ("u", 0, 20), ("u", 1, 21)];
    let r = commit_as_admin(&mut w, all.iter().map(|(t, p, o)| offset(t, *p, 0, *o)).collect());
    assert_eq!(results(r), [Ok(()); 4]);
    let these = |which: &[usize]| {
        which.iter().map(|i| (all[*i].0.to_string(), all[*i].1, all[*i].2)).collect::<Vec<_>>()
    };
    assert_eq!(fetch(&mut w, None, None), these(&[0, 1, 2, 3]));
    assert_eq!(fetch(&mut w, Some("u"), None), these(&[2, 3]));
    assert_eq!(fetch(&mut w, Some("u"), Some(1)), these(&[3]));
    assert_eq!(fetch(&mut w, None, Some(0)), these(&[0, 2]));
    assert_eq!(
        w.request(Command::DeleteOffsets { topic: "u".into() }),
        Ok(Response::OffsetsDeleted { count: 2 })
    );
    assert_eq!(fetch(&mut w, None, None), these(&[0, 1]));
    assert_eq!(
        w.request(Command::DeleteOffsets { topic: "u".into() }),
        Ok(Response::OffsetsDeleted { count: 0 })
    );
}

#[test]
fn kafka_fetch_checks_the_member_only_if_it_is_given() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let r = commit_as_admin(&mut w, vec![offset("t", 0, 0, 10), offset("t", 1, 0, 11)]);
    assert_eq!(results(r), [Ok(()); 2]);
    let mut k = KafkaMember::new("k", &["t"]);
    w.join_kafka(&mut k);
    w.settle_kafka(&mut [&mut k]);
    let mut fetch = |member: Option<&str>, epoch, partitions: Option<&[(&str, i32)]>| {
        w.request(Command::KafkaFetch(KafkaFetch {
            member: member.map(MemberId::from),
            epoch,
            partitions: partitions.map(partition_set),
        }))
        .map(|r| match r {
            Response::Offsets(o) => o.iter().map(|o| o.offset).collect::<Vec<_>>(),
            other => panic!("{other:?}"),
        })
    };
    assert_eq!(fetch(None, -1, None), Ok(vec![10, 11]));
    assert_eq!(fetch(None, -1, Some(&[("t", 1)])), Ok(vec![11]));
    assert_eq!(fetch(Some("k"), k.epoch, None), Ok(vec![10, 11]));
    assert_eq!(fetch(Some("k"), k.epoch - 1, None), Ok(vec![10, 11]));
    assert!(matches!(
        fetch(Some("k"), k.epoch + 1, None),
        Err(GroupError::StaleMemberEpoch { .. })
    ));
    assert!(matches!(fetch(Some("x"), k.epoch, None), Err(GroupError::UnknownMember { .. })));
    assert!(matches!(fetch(Some("x"), -1, None), Err(GroupError::UnknownMember { .. })));
    assert!(matches!(fetch(None, 0, None), Err(GroupError::UnknownMember { .. })));
}

/// Offsets in two places would let a member continue at an offset that another one has passed.
#[test]
fn offsets_of_kafka_and_of_http_members_do_not_mix_if_another_system_stores_the_former() {
    let limits = Limits { external_offsets: true, ..Limits::default() };
    let mut w = ShardHarness::with_limits(&[("t", 2)], limits);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    let mut k = KafkaMember::new("k", &["t"]);
    w.join_kafka(&mut k);
    let token = w.member("a").assigned[&Partition::new("t", 0)].token;
    let commit = a.commit_request(1, vec![offset("t", 0, token.0, 20)]);
    assert_eq!(invalid_field(w.request(commit.clone())), Some("group".into()));
    let fetch = Command::FetchOffsets { topic: None, partition: None };
    assert_eq!(invalid_field(w.request(fetch.clone())), Some("group".into()));

    w.kafka_heartbeat(ConsumerHeartbeat { epoch: -1, ..k.heartbeat() }).expect("left");
    assert_eq!(results(w.request(commit)), [Ok(())]);
    assert!(w.request(fetch).is_ok());
    let join = Command::ConsumerGroupHeartbeat(Box::new(k.join()));
    assert_eq!(invalid_field(w.request(join)), Some("group".into()));
    let classic = Command::Classic(ClassicCommand::Join(Box::default()));
    assert_eq!(invalid_field(w.request(classic)), Some("group".into()));
}

/// The offsets of groups without Kafka members stay here.
#[test]
fn administrators_commit_here_also_if_another_system_stores_offsets_of_kafka_members() {
    let limits = Limits { external_offsets: true, ..Limits::default() };
    let mut w = ShardHarness::with_limits(&[("t", 1)], limits);
    assert_eq!(results(commit_as_admin(&mut w, vec![offset("t", 0, 0, 10)])), [Ok(())]);
    let fetched = w.request(Command::FetchOffsets { topic: None, partition: None });
    assert!(matches!(fetched, Ok(Response::Offsets(o)) if o[0].offset == 10));
}

/// Commits of an HTTP member that owns the partition later must not be rejected.
#[test]
fn kafka_commit_is_stored_with_the_token_of_its_member() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let (mut a, mut b) = (KafkaMember::new("a", &["t"]), KafkaMember::new("b", &["t"]));
    w.join_kafka(&mut a);
    w.join_kafka(&mut b);
    w.settle_kafka(&mut [&mut a, &mut b]);
    let p = a.partitions()[0];
    assert_eq!(w.commit_kafka(&a, a.epoch, p, 5), Ok(Ok(())));
    assert_eq!(w.group().offsets[&Partition::new("t", p)].token.0, token(&w, p));
}

#[test]
fn kafka_commit_is_checked_by_epoch_and_owner() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let (mut a, mut b) = (KafkaMember::new("a", &["t"]), KafkaMember::new("b", &["t"]));
    let no_member = KafkaMember::new("", &[]);
    assert!(matches!(w.commit_kafka(&a, 1, 0, 1), Err(GroupError::UnknownGroup { .. })));
    assert_eq!(w.commit_kafka(&no_member, -1, 0, 1), Ok(Ok(())), "a group that only has offsets");
    w.join_kafka(&mut a);
    w.advance(200);
    w.join_kafka(&mut b);
    w.settle_kafka(&mut [&mut a, &mut b]);
    let (mine, others) = (a.partitions()[0], b.partitions()[0]);
    assert_eq!(w.commit_kafka(&a, a.epoch, mine, 5), Ok(Ok(())));
    assert_eq!(w.commit_kafka(&a, a.epoch, others, 5), Ok(Err(CommitError::StaleMemberEpoch)));
    assert_eq!(w.commit_kafka(&a, a.epoch, 9, 5), Ok(Err(CommitError::UnknownPartition)));
    assert!(matches!(
        w.commit_kafka(&a, a.epoch + 1, mine, 5),
        Err(GroupError::StaleMemberEpoch { .. })
    ));
    assert!(matches!(
        w.commit_kafka(&no_member, -1, mine, 5),
        Err(GroupError::UnknownMember { .. })
    ));
    let old = KafkaCommit {
        version: 8,
        member: "a".into(),
        instance_id: None,
        epoch: a.epoch,
        offsets: Vec::new(),
    };
    assert!(matches!(
        w.request(Command::KafkaCommit(old)),
        Err(GroupError::UnsupportedVersion { version: 8 })
    ));
}

#[test]
fn offsets_of_a_subscribed_topic_are_not_deleted() {
    let mut w = ShardHarness::new(&[("t", 1), ("u", 1)]);
    let r = commit_as_admin(&mut w, vec![offset("t", 0, 0, 5), offset("u", 0, 0, 6)]);
    assert_eq!(results(r), [Ok(()); 2]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    assert!(matches!(
        w.request(Command::DeleteOffsets { topic: "t".into() }),
        Err(GroupError::SubscribedToTopic { .. })
    ));
    assert_eq!(
        w.request(Command::DeleteOffsets { topic: "u".into() }),
        Ok(Response::OffsetsDeleted { count: 1 })
    );
    w.advance(600_000);
    assert!(w.group().members.is_empty(), "its session expired");
    assert_eq!(
        w.request(Command::DeleteOffsets { topic: "t".into() }),
        Ok(Response::OffsetsDeleted { count: 1 })
    );
}

#[test]
fn the_system_that_stores_offsets_decides_about_their_metadata_and_partitions() {
    let limits = Limits { external_offsets: true, ..Limits::default() };
    let mut w = ShardHarness::with_limits(&[("t", 1)], limits);
    let mut a = KafkaMember::new("a", &["t"]);
    w.join_kafka(&mut a);
    let long = CommitOffset { metadata: "x".repeat(6_000), ..offset("t", 0, 0, 5) };
    let offsets = vec![long, offset("not-followed-yet", 0, 0, 5)];
    let (member, epoch) = ("a".into(), a.epoch);
    let commit = KafkaCommit { version: 9, member, instance_id: None, epoch, offsets };
    assert_eq!(results(w.request(Command::KafkaCommit(commit))), [Ok(()), Ok(())]);
}
