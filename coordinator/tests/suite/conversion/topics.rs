//! Topics that change around a conversion. Classic members identify topics by name.

use super::*;

#[test]
fn partitions_of_a_recreated_topic_wait_for_the_classic_owner() {
    let (mut w, mut a) = (harness(|_| {}), ClassicClient::consumer(1));
    stable_group(&mut w, &mut [&mut a], &[&[0, 1, 2, 3]]);
    consumer_heartbeat(&mut w, "m", 0, Some(&[]));
    w.delete_topic("t");
    w.declare("t", 4);
    consumer_heartbeat(&mut w, "m", 2, Some(&[]));
    a.joined(w.request(a.join()));
    let holds = |w: &ShardHarness, id: &MemberId| member(w, id).grants().count();
    assert_eq!((holds(&w, &a.id), holds(&w, &"m".into())), (4, 0), "{:#?}", w.group());
}

#[test]
fn conversion_while_a_topic_is_deleted_frees_nothing() {
    let (mut w, mut a) = (harness(|_| {}), ClassicClient::consumer(1));
    stable_group(&mut w, &mut [&mut a], &[&[0, 1, 2, 3]]);
    w.delete_topic("t");
    let v = consumer_heartbeat(&mut w, "m", 0, Some(&[]));
    w.declare("t", 4);
    let v = consumer_heartbeat(&mut w, "m", v.epoch, None);
    assert_eq!(
        (v.assignment, assigned(&w, &"m".into()).len(), assigned(&w, &a.id).len()),
        (None, 0, 4)
    );
    // The client releases everything and joins again.
    a.owned.clear();
    rejoin(&mut w, &mut a);
    consumer_heartbeat(&mut w, "m", v.epoch, None);
    assert_eq!(assigned(&w, &"m".into()).len() + assigned(&w, &a.id).len(), 4);
}

/// The group leader assigned a partition that this node does not know yet.
#[test]
fn conversion_on_older_metadata_frees_nothing() {
    let (mut w, mut a) = (harness(|_| {}), ClassicClient::consumer(1));
    stable_group(&mut w, &mut [&mut a], &[&[0, 1, 2, 3, 4]]);
    let v = consumer_heartbeat(&mut w, "m", 0, Some(&[]));
    w.declare("t", 5);
    let v = consumer_heartbeat(&mut w, "m", v.epoch, None);
    assert_eq!(
        (v.assignment, assigned(&w, &"m".into()).len(), assigned(&w, &a.id).len()),
        (None, 0, 5)
    );
    a.owned.clear();
    rejoin(&mut w, &mut a);
    consumer_heartbeat(&mut w, "m", v.epoch, None);
    assert_eq!(assigned(&w, &"m".into()).len() + assigned(&w, &a.id).len(), 5);
}

#[test]
fn assignment_omits_partitions_of_a_deleted_topic() {
    let (mut w, mut a) = (harness(|_| {}), ClassicClient::consumer(1));
    stable_group(&mut w, &mut [&mut a], &[&[0, 1]]);
    consumer_heartbeat(&mut w, "m", 0, Some(&[]));
    rejoin(&mut w, &mut a);
    assert!(!a.owned.is_empty());
    w.delete_topic("t");
    assert!(synced_partitions(&mut w, &a).is_empty());
    // The client does not get partitions of the recreated topic either.
    w.declare("t", 4);
    assert!(synced_partitions(&mut w, &a).is_empty());
    assert!(!assigned(&w, &a.id).is_empty(), "it owns the partitions until they are revoked");
}

#[test]
fn new_leader_deletes_offsets_of_deleted_topics() {
    let (mut w, mut a) = (harness(|_| {}), ClassicClient::consumer(1));
    stable_group(&mut w, &mut [&mut a], &[&[0, 1, 2, 3]]);
    let offsets = vec![commit_offset("t", 0, 7)];
    w.request(Command::Classic(ClassicCommand::Commit(GenerationCommit {
        member: a.id.clone(),
        instance_id: None,
        generation: a.generation,
        offsets,
    })))
    .expect("a commit of its generation");
    assert_eq!(w.group().offsets.len(), 1);
    w.shard.step_down();
    w.delete_topic("t");
    w.declare("t", 4);
    w.shard.lead(1, 2, w.now);
    w.advance(2_000);
    assert!(w.group().offsets.is_empty(), "{:?}", w.group().offsets);
}

#[test]
fn incomplete_classic_assignment_is_not_blamed_on_the_state_budget() {
    let (mut w, mut a) = (harness(|_| {}), ClassicClient::consumer(1));
    stable_group(&mut w, &mut [&mut a], &[&[0, 1]]);
    w.auto_jobs = false;
    let k = KafkaMember { regex: Some("t".into()), ..KafkaMember::new("m", &[]) };
    w.kafka_heartbeat(k.join()).expect("a join");
    assert_eq!(w.group().epoch, w.group().target_epoch, "the expression is not resolved yet");
    assert_eq!(baton_coordinator::decide::find_withheld(w.group()), None);
}
