//! Offsets expire only after a retention that their group sets, measured by the shard's own time
//! (rule 18).

use crate::common::*;

const MINUTE: u64 = 60_000;

const DAY: u64 = 24 * 60 * MINUTE;

fn commit(w: &mut ShardHarness, topic: &str, partition: i32, offset: i64) {
    let r = w.request(admin_commit(topic, partition, offset));
    assert!(matches!(r, Ok(Response::Committed(r)) if r[0].1.is_ok()));
}

fn offset_count(w: &mut ShardHarness) -> usize {
    match w.request(Command::FetchOffsets { topic: None, partition: None }) {
        Ok(Response::Offsets(o)) => o.len(),
        Err(GroupError::UnknownGroup { .. }) => 0,
        other => panic!("{other:?}"),
    }
}

#[test]
fn offsets_never_expire_by_default_but_an_empty_group_does() {
    let mut w = ShardHarness::new(&[("t", 1)]);
    commit(&mut w, "t", 0, 5);
    w.advance(30 * DAY);
    assert_eq!(offset_count(&mut w), 1);
    w.request(Command::DeleteOffsets { topic: "t".into() }).expect("nobody subscribes");
    w.advance(7 * DAY - MINUTE);
    assert!(w.shard.group(&"g".into()).is_some());
    w.advance(20 * MINUTE);
    assert!(w.shard.group(&"g".into()).is_none());
}

#[test]
fn retention_of_a_quiet_partition_starts_when_its_owner_leaves() {
    let mut w = ShardHarness::new(&[("t", 1)]);
    w.set_config(Setting::OffsetsRetention, Some(30));
    commit(&mut w, "t", 0, 5);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    for _ in 0..60 * 6 {
        w.advance(10_000);
        w.renew(&mut a);
    }
    assert_eq!(w.request(a.leave_request()), Ok(Response::Left));
    w.advance(29 * MINUTE);
    assert_eq!(offset_count(&mut w), 1);
    w.advance(12 * MINUTE);
    assert_eq!(offset_count(&mut w), 0);
}

#[test]
fn offsets_expire_after_their_retention_unless_the_topic_is_subscribed() {
    let mut w = ShardHarness::new(&[("t", 1), ("u", 1)]);
    w.set_config(Setting::OffsetsRetention, Some(60));
    commit(&mut w, "t", 0, 5);
    commit(&mut w, "u", 0, 6);
    let mut k = KafkaMember::new("k", &["t"]);
    w.join_kafka(&mut k);
    for _ in 0..59 * 6 {
        w.advance(10_000);
        w.renew_kafka(&mut k);
    }
    assert_eq!(offset_count(&mut w), 2, "59 minutes");
    for _ in 0..15 * 6 {
        w.advance(10_000);
        w.renew_kafka(&mut k);
    }
    assert_eq!(
        w.group().offsets.keys().collect::<Vec<_>>(),
        [&Partition::new("t", 0)],
        "offsets of subscribed topics are kept"
    );
    let proposed = w.log.len();
    for _ in 0..60 {
        w.advance(10_000);
        w.renew_kafka(&mut k);
    }
    assert!(
        w.log.len() <= proposed + 1,
        "without expired offsets only the shard's time is written"
    );
}

#[test]
fn leader_with_a_wrong_wall_clock_expires_nothing() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    w.set_config(Setting::OffsetsRetention, Some(7 * DAY / MINUTE));
    commit(&mut w, "t", 0, 5);
    w.advance(20 * MINUTE);
    w.shard.step_down();
    w.now.wall_us += 30 * DAY * 1000;
    w.now.mono_ms += 30 * DAY; // and another machine's monotonic clock says anything at all
    w.shard.lead(2, 2, w.now);
    w.run();
    w.advance(6 * DAY);
    assert_eq!(offset_count(&mut w), 1, "the shard's time is below seven days");
    commit(&mut w, "t", 1, 6);
    w.advance(DAY + 20 * MINUTE);
    assert_eq!(offset_count(&mut w), 2, "the second commit has changed the group");
    w.advance(6 * DAY);
    assert_eq!(offset_count(&mut w), 0);
}

#[test]
fn shard_time_is_the_sum_of_the_time_served_by_its_leaders() {
    let mut w = ShardHarness::new(&[("t", 1)]);
    w.set_config(Setting::OffsetsRetention, Some(7 * DAY / MINUTE));
    commit(&mut w, "t", 0, 5);
    for term in 2..8 {
        w.advance(DAY);
        w.shard.step_down();
        w.now.mono_ms = 5_000 * term; // every node has its own clock
        w.shard.lead(term, term, w.now);
    }
    let served = w.shard.state().time_ms;
    // Each leader may lose up to ten minutes of unrecorded time. Offsets are then kept longer,
    // never shorter.
    assert!(
        (6 * DAY - 60 * MINUTE..=6 * DAY).contains(&served),
        "{served} ms of six days are written down"
    );
    assert_eq!(offset_count(&mut w), 1);
    w.advance(DAY + 70 * MINUTE);
    assert_eq!(offset_count(&mut w), 0, "expired after seven days");
}

#[test]
fn empty_group_is_deleted_after_its_offsets_expire() {
    let mut w = ShardHarness::new(&[("t", 1), ("u", 1)]);
    w.set_config(Setting::OffsetsRetention, Some(30));
    commit(&mut w, "t", 0, 5);
    commit(&mut w, "u", 0, 6);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    for _ in 0..300 {
        w.advance(10_000);
        w.renew(&mut a);
    }
    assert_eq!(
        w.group().offsets.keys().map(|p| p.topic.to_string()).collect::<Vec<_>>(),
        ["t"],
        "after 50 minutes only the offset of the subscribed topic is left"
    );
    assert_eq!(w.request(a.leave_request()), Ok(Response::Left));
    w.advance(25 * MINUTE);
    assert!(w.shard.group(&"g".into()).is_some(), "the group still exists");
    w.advance(40 * MINUTE);
    assert!(w.shard.group(&"g".into()).is_none());
    assert!(
        w.shard.state().last_token > 0 && w.shard.state().revision > 0,
        "tokens and revisions continue"
    );
}

/// This includes a group without members, and a topic that was created again in between.
#[test]
fn offsets_are_deleted_with_their_topic() {
    let mut w = ShardHarness::new(&[("t", 1), ("u", 1)]);
    commit(&mut w, "t", 0, 5);
    commit(&mut w, "u", 0, 6);
    w.delete_topic("t");
    assert_eq!(offset_count(&mut w), 1);
    w.metadata.apply(&MetaCommand::DeleteTopic { name: "u".into() }).expect("deleted");
    w.declare("u", 1);
    assert_eq!(offset_count(&mut w), 0);
}

/// klag#92. The coordinator reads the subscriptions that classic consumers embed in their joins.
#[test]
fn offsets_of_a_topic_that_a_classic_group_has_given_up_expire() {
    let mut w = ShardHarness::new(&[("t", 1), ("u", 1)]);
    w.set_config(Setting::OffsetsRetention, Some(60));
    commit(&mut w, "t", 0, 5);
    commit(&mut w, "u", 0, 6);
    let mut a = ClassicClient::consumer(1);
    let t = w.start_join(&mut a);
    w.advance(3_000);
    a.joined(w.response(t).expect("the join phase is over"));
    w.request(a.sync_partitions(&[(&a, &[0])])).expect("the assignment is accepted");
    let live = |w: &mut ShardHarness, minutes: u64| {
        for _ in 0..minutes * 12 {
            w.advance(5_000);
            w.request(a.heartbeat()).expect("the member is alive");
        }
    };
    live(&mut w, 50);
    assert_eq!(offset_count(&mut w), 2, "before the end of the retention time");
    live(&mut w, 30);
    assert_eq!(w.group().offsets.keys().collect::<Vec<_>>(), [&Partition::new("t", 0)]);

    let Ok(Response::Group(v)) = w.request(Command::Describe) else { panic!("a description") };
    let owners: Vec<_> = v.partitions.iter().map(|p| (&p.partition, p.owner.as_ref())).collect();
    assert_eq!(owners, [(&Partition::new("t", 0), Some(&a.id))]);
}

#[test]
fn offsets_of_a_classic_group_whose_subscriptions_are_unknown_are_kept() {
    for metadata in [("connect", "x"), ("consumer", "x")] {
        let mut w = ShardHarness::new(&[("t", 1)]);
        w.set_config(Setting::OffsetsRetention, Some(60));
        commit(&mut w, "t", 0, 5);
        let mut a = ClassicClient { protocol_type: metadata.0, ..ClassicClient::new(metadata.1) };
        let t = w.start_join(&mut a);
        w.advance(3_000);
        a.joined(w.response(t).expect("the join phase is over"));
        w.request(a.sync(&[(&a, "")])).expect("the assignment is accepted");
        for _ in 0..1_500 {
            w.advance(5_000);
            w.request(a.heartbeat()).expect("the member is alive");
        }
        assert_eq!(offset_count(&mut w), 1, "{metadata:?}");
    }
}
