//! Groups follow changes of topics, and never decide on older metadata than before (rule 23).

use crate::common::*;

/// Rule 13: the topic is deleted and created between two heartbeats.
#[test]
fn recreated_topic_is_revoked_and_loses_its_offsets() {
    let mut w = ShardHarness::new(&[("t", 1)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    let p = Partition::new("t", 0);
    let token = w.member("a").assigned[&p].token;
    assert_eq!(w.commit_first_partition(&a, 1, token, 5), Ok(()));
    w.delete_topic("t");
    assert_eq!(w.member("a").pending.len(), 1);
    w.declare("t", 1);
    assert!(w.group().offsets.is_empty());
    let mut h = a.heartbeat_request();
    h.assignment_revision = a.revision;
    let v = w.heartbeat(h).expect("accepted");
    a.apply(&v);
    w.settle(&mut [&mut a]);
    assert!(w.member("a").assigned[&p].token > token);
}

/// Every order of a removal, a deletion and a recreation, with and without a second subscriber.
#[test]
fn hold_accepts_commits_only_for_the_topic_of_its_grant() {
    let orders = ["R", "RD", "DR", "RDC", "DRC", "DCR"];
    for (steps, is_shared) in orders.into_iter().flat_map(|steps| [(steps, false), (steps, true)]) {
        let mut w = ShardHarness::new(&[("t", 1)]);
        let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
        w.join(&mut a);
        let token = w.member("a").assigned[&Partition::new("t", 0)].token;
        assert_eq!(w.commit_first_partition(&a, 1, token, 1), Ok(()));
        if is_shared {
            w.join(&mut b);
        }
        for step in steps.chars() {
            match step {
                'R' => drop(w.request(Command::RemoveMember { member: a.id.clone() }).unwrap()),
                'D' => w.delete_topic("t"),
                _ => w.declare("t", 1),
            }
        }
        assert_eq!(w.group().holds.len(), 1, "{steps}: the hold follows the name");
        let result = w.commit_first_partition(&a, 2, token, 5_000);
        let fetched = w.request(Command::FetchOffsets { topic: None, partition: None });
        let Ok(Response::Offsets(offsets)) = fetched else { panic!("{fetched:?}") };
        let expected = match steps {
            "R" => (Ok(()), Some(5_000)),
            _ => (Err(CommitError::UnknownPartition), None),
        };
        assert_eq!((result, offsets.first().map(|o| o.offset)), expected, "{steps}, {is_shared}");
    }
}

/// Kafka members identify topics by id.
#[test]
fn recreated_topic_is_assigned_after_the_old_one_is_released() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let (mut a, mut b) = (KafkaMember::new("a", &["t"]), KafkaMember::new("b", &["t"]));
    w.join_kafka(&mut a);
    w.renew_kafka(&mut a);
    w.delete_topic("t");
    w.declare("t", 2);
    w.advance(200);
    w.join_kafka(&mut b);
    assert!(b.partitions().is_empty());
    let v = w.kafka_heartbeat(a.heartbeat()).expect("accepted");
    assert_eq!(
        v.assignment,
        Some(PartitionsById::new()),
        "all partitions of the old topic are revoked"
    );
    w.renew_kafka(&mut b);
    assert!(b.partitions().is_empty(), "a has not released them");
    assert_eq!(
        w.commit_kafka(&a, a.epoch, 0, 3).map(|r| r.is_ok()),
        Ok(true),
        "the member still owns the partition by name"
    );
    a.apply(&v);
    w.settle_kafka(&mut [&mut a, &mut b]);
    let id = w.metadata.topics[&TopicName::from("t")].id;
    assert!(
        a.owned.keys().chain(b.owned.keys()).all(|t| *t == id)
            && a.partitions().len() + b.partitions().len() == 2
    );
}

#[test]
fn new_partitions_are_assigned() {
    let mut w = ShardHarness::new(&[("t", 1)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    w.declare("t", 3);
    w.settle(&mut [&mut a]);
    assert_eq!(a.owned.len(), 3);
}

#[test]
fn topic_created_while_a_join_is_in_flight_is_assigned() {
    let mut w = ShardHarness::new(&[("u", 1)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.auto_commit = false;
    let join = w.send(Command::Heartbeat(a.join_request()));
    w.declare("t", 4);
    w.commit_all();
    let Some(Ok(Response::Heartbeat(v))) = w.response(join) else {
        panic!("a response to the join")
    };
    a.apply(&v);
    w.advance(1_000);
    w.settle(&mut [&mut a]);
    assert_eq!(a.owned.len(), 4);
}

/// Only changes of subscribed topics bump the epoch.
#[test]
fn deletion_of_a_topic_without_subscribers_keeps_the_epoch() {
    let mut w = crate::conversion::harness(|_| {});
    w.declare("u", 2);
    let (mut a, mut b) = (
        KafkaMember { regex: Some("[tu]".into()), ..KafkaMember::new("a", &[]) },
        KafkaMember::new("b", &["t"]),
    );
    w.join_kafka(&mut a);
    w.join_kafka(&mut b);
    w.settle_kafka(&mut [&mut a, &mut b]);
    assert!(w.group().topics.contains_key(&TopicName::from("u")));
    // Within the minimum time between two resolutions.
    let v = w
        .kafka_heartbeat(ConsumerHeartbeat {
            subscribed_regex: Some("t".into()),
            ..a.heartbeat_with_owned()
        })
        .expect("the heartbeat is accepted");
    a.apply(&v);
    let epoch = w.group().epoch;
    w.auto_jobs = false;
    w.delete_topic("u");
    w.renew_kafka(&mut b);
    assert_eq!(w.group().epoch, epoch, "no subscriber");
    assert!(!w.group().topics.contains_key(&TopicName::from("u")), "the deleted topic is removed");
    w.auto_jobs = true;
    w.advance(11_000);
    w.renew_kafka(&mut a);
    w.settle_kafka(&mut [&mut a, &mut b]);
    assert!(w.group().epoch > epoch, "the new expression is resolved");
    let all: std::collections::BTreeSet<Partition> = w.group().owners.keys().cloned().collect();
    assert_eq!(all, partition_set(&[("t", 0), ("t", 1), ("t", 2), ("t", 3)]));
}

#[test]
fn older_metadata_is_ignored() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    let old = Arc::new(w.metadata.clone());
    w.declare("t", 3);
    w.renew(&mut a);
    w.shard.update_metadata(old, w.now);
    w.run();
    assert_eq!(w.group().topics[&TopicName::from("t")].partitions, 3);
    w.advance(200);
    w.renew(&mut a);
    assert_eq!(a.owned.len(), 3);
}

#[test]
fn leader_with_older_metadata_serves_only_unchanged_heartbeats() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let old = w.metadata.clone();
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    w.declare("t", 6);
    w.settle(&mut [&mut a]);
    w.lead_with_older_metadata(old.clone());
    let need = w.group().metadata_revision;
    assert!(need > old.revision);
    let v = w.heartbeat(a.heartbeat_request()).expect("an unchanged heartbeat is accepted");
    assert_eq!((v.member_epoch, a.owned.len()), (a.epoch, 6));
    let b = HttpMember::new("b", &["t"]);
    assert_eq!(
        w.heartbeat(b.join_request()),
        Err(GroupError::Loading { have: old.revision, need })
    );
    let mut h = a.heartbeat_request();
    h.subscribed_topics = Some(topics(&["t", "u"]));
    assert_eq!(w.heartbeat(h), Err(GroupError::Loading { have: old.revision, need }));
    assert_eq!(
        w.request(Command::RemoveMember { member: "a".into() }),
        Ok(Response::Removed),
        "a removal needs no metadata"
    );
    let meta = w.metadata.clone();
    w.shard.update_metadata(Arc::new(meta), w.now);
    assert!(w.heartbeat(b.join_request()).is_ok(), "accepted with current metadata");
}

#[test]
fn request_is_refused_until_the_leader_has_its_minimum_metadata_revision() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let join = Command::Heartbeat(HttpMember::new("a", &["t", "u"]).join_request());
    let need = w.metadata.revision + 1;
    let send = |w: &mut ShardHarness, budget_ms| {
        let request = Request::new("g".into(), join.clone());
        w.shard.handle(
            Ticket(901),
            Request { budget_ms, min_meta_revision: need, ..request },
            w.now,
        );
        w.run();
        w.response(Ticket(901))
    };
    for budget_ms in [None, Some(500)] {
        assert_eq!(
            send(&mut w, budget_ms),
            Some(Err(GroupError::Loading { have: need - 1, need }))
        );
    }
    w.declare("u", 2);
    assert!(w.shard.state().groups.is_empty(), "no attempt has waited in the queue");
    let Some(Ok(Response::Heartbeat(v))) = send(&mut w, Some(500)) else {
        panic!("a response after the metadata has arrived")
    };
    assert_eq!(v.assignment.map(|x| x.len()), Some(6), "includes the new topic");
}

/// The last member leaves under a leader that lacks the group's metadata, so the group keeps its
/// record of topic t. The topic is then recreated, and an administrator sets its offset to 7.
fn set_offset_in_a_group_that_outlived_its_topic() -> ShardHarness {
    let mut w = ShardHarness::new(&[("u", 1)]);
    let old = w.metadata.clone();
    w.declare("t", 1);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    w.lead_with_older_metadata(old);
    w.request(a.leave_request()).expect("it leaves");
    w.delete_topic("t");
    w.declare("t", 1);
    assert_ne!(w.group().topics[&"t".into()].id, w.metadata.topics[&"t".into()].id);
    w.request(admin_commit("t", 0, 7)).expect("the group is empty");
    w
}

fn offset_of_t(w: &ShardHarness) -> Option<(i64, u128)> {
    w.group().offsets.get(&Partition::new("t", 0)).map(|stored| (stored.offset, stored.topic_id))
}

#[test]
fn empty_group_forgets_a_deleted_topic_before_it_stores_an_offset_of_its_successor() {
    let w = set_offset_in_a_group_that_outlived_its_topic();
    assert_eq!(w.group().topics.get(&"t".into()), None);
}

#[test]
fn offset_of_a_recreated_topic_stays_whatever_uses_the_group_next() {
    let uses: [fn(&mut ShardHarness); 7] = [
        |w| drop(w.join(&mut HttpMember::new("b", &["t"]))),
        |w| drop(w.join(&mut HttpMember::new("b", &["u"]))),
        |w| {
            let join = HttpMember::new("b", &[]).join_request();
            w.heartbeat(Heartbeat { subscribed_regex: Some("t".into()), ..join }).unwrap();
        },
        |w| w.join_kafka(&mut KafkaMember::new("b", &["t"])),
        |w| w.join_kafka(&mut KafkaMember::new("b", &[])),
        |w| _ = w.start_join(&mut ClassicClient::consumer(1)),
        |w| w.lead_with_older_metadata(w.metadata.clone()),
    ];
    for (case, use_group) in uses.iter().enumerate() {
        let mut w = set_offset_in_a_group_that_outlived_its_topic();
        let expected = Some((7, w.metadata.topics[&"t".into()].id));
        use_group(&mut w);
        assert_eq!(offset_of_t(&w), expected, "case {case}");
        w.advance(3_600_000);
        assert_eq!(offset_of_t(&w), expected, "case {case}, after the sweeps");
        w.delete_topic("t");
        w.declare("t", 1);
        assert_eq!(offset_of_t(&w), None, "case {case}, after another recreation");
    }
}

/// Rule 13. The group records no topic that has no subscribers, so it misses this deletion. The
/// member still has the partition, because it has not confirmed an earlier revocation.
#[test]
fn topic_that_was_deleted_while_unsubscribed_is_revoked_when_the_member_subscribes_again() {
    let by_name =
        |names: &[&str]| (Some(names.iter().map(|name| TopicName::from(*name)).collect()), None);
    let by_regex = (None, Some("t".into()));
    for (again, is_recreated) in
        [(by_name(&["t"]), false), (by_name(&["t"]), true), (by_regex, true)]
    {
        let mut w = ShardHarness::new(&[("s", 1), ("t", 1)]);
        let mut a = HttpMember::new("a", &["s", "t"]);
        w.join(&mut a);
        let subscribe = |w: &mut ShardHarness, (subscribed_topics, subscribed_regex)| {
            let request =
                Heartbeat { subscribed_topics, subscribed_regex, ..a.heartbeat_request() };
            w.heartbeat(request).expect("accepted");
            w.advance(200);
        };
        subscribe(&mut w, by_name(&["t"]));
        subscribe(&mut w, by_name(&[]));
        w.delete_topic("t");
        if is_recreated {
            w.declare("t", 1);
        }
        let partition = Partition::new("t", 0);
        let old = w.member("a").assigned[&partition].token;
        subscribe(&mut w, again);
        let token = w.member("a").assigned.get(&partition).map(|grant| grant.token);
        assert_ne!(token, Some(old), "recreated: {is_recreated}");
    }
}
