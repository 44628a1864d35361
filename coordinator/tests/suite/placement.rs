//! Key changes that need no rebalance, and their reviews (rule 54).

use crate::{
    common::*,
    keys::{change, partition, send},
};
use baton_coordinator::{
    decide::REVIEW_KEYS_MS,
    types::{keys::*, upcoming::Profile},
};

pub fn add(h: &mut ShardHarness, prefix: &str, count: usize) {
    let add = (0..count).map(|n| (format!("{prefix}{n}").into(), None)).collect();
    send(h, KeysChange { add, ..KeysChange::default() }).unwrap();
}

/// The members a, b and c share the keys k0, k1 and so on.
pub fn start(mut h: ShardHarness, keys: usize) -> (ShardHarness, [HttpMember; 3]) {
    let mut members = ["a", "b", "c"].map(|id| HttpMember::new(id, &[KEYS_TOPIC]));
    add(&mut h, "k", keys);
    members.iter_mut().for_each(|m| drop(h.join(m)));
    h.settle(&mut members.each_mut());
    (h, members)
}

fn plain(keys: usize) -> (ShardHarness, [HttpMember; 3]) {
    start(ShardHarness::new(&[]), keys)
}

fn holder<'a>(h: &'a ShardHarness, key: &str) -> Option<&'a str> {
    h.group().targeted_member(&partition(h, key)).map(MemberId::as_str)
}

fn remove_from(h: &mut ShardHarness, member: &HttpMember, count: usize) {
    let remove = member.owned.iter().take(count).map(|p| h.group().label(p).into()).collect();
    send(h, KeysChange { remove, ..KeysChange::default() }).unwrap();
}

fn pass_review(h: &mut ShardHarness, members: &mut [HttpMember; 3]) {
    for _ in 0..REVIEW_KEYS_MS / 2_000 + 1 {
        h.advance(2_000);
        h.settle(&mut members.each_mut());
    }
}

fn set_value(key: &str, value: &str) -> KeysChange {
    KeysChange { values: [(key.into(), value.into())].into(), ..change(&[key], &[]) }
}

#[test]
fn a_key_change_moves_no_other_key_and_leaves_epochs_and_states_alone() {
    let (mut h, mut members) = plain(30);
    let (before, stats, from) = (h.group().clone(), h.shard.stats(), h.log.len());
    remove_from(&mut h, &members[1], 4);
    add(&mut h, "new", 2);
    assert_eq!([holder(&h, "new0"), holder(&h, "new1")], [Some("b"); 2]);
    let restarted = h.group().label(members[0].owned.first().unwrap());
    send(&mut h, set_value(&restarted, "red")).unwrap();
    h.settle(&mut members.each_mut());

    assert_eq!(members.each_ref().map(|m| m.owned.len()), [10, 8, 10]);
    let changed: BTreeSet<_> = h.group().owners.changed_keys(&before.owners).collect();
    assert_eq!(changed.len(), 4 + 2 + 1);
    for record in h.records(from) {
        assert!(!record.is_target() && !matches!(record, Record::Epoch { .. }));
        assert!(!matches!(record, Record::Reconciled(r) if r.state != MemberState::Stable));
    }
    let now = h.shard.stats();
    assert_eq!((now.rebalances - stats.rebalances, now.key_changes - stats.key_changes), (0, 7));
}

#[test]
fn only_the_affected_long_poll_is_decided_again() {
    let (mut h, mut members) = plain(29);
    let polls = members.each_ref().map(|m| h.start_long_poll(m, 2_000));
    add(&mut h, "new", 1);
    let answered = polls.map(|poll| h.response(poll).is_some());
    assert_eq!(answered, members.each_ref().map(|m| m.owned.len() == 9));
    h.settle(&mut members.each_mut());
}

#[test]
fn a_release_wakes_the_member_that_waits_for_the_key() {
    let (mut h, [mut a, mut b, _]) = plain(30);
    let key = h.group().label(a.owned.first().unwrap());
    remove_from(&mut h, &b, 2);
    send(&mut h, change(&[], &[&key])).unwrap();
    send(&mut h, change(&[&key], &[])).unwrap();
    h.renew(&mut b);
    h.renew(&mut b);
    let poll = h.start_long_poll(&b, 2_000);
    assert_eq!(h.renew(&mut a).pending_revocation.len(), 1);
    assert_eq!((h.response(poll), holder(&h, &key)), (None, Some("b")), "a may still use it");
    h.renew(&mut a);
    let Some(Ok(Response::Heartbeat(view))) = h.response(poll) else { panic!("b still waits") };
    assert!(view.assignment.unwrap().contains_key(&partition(&h, &key)));
}

#[test]
fn a_review_corrects_more_than_five_percent_and_leaves_less_alone() {
    for (removed, expected) in [(5, [95, 100, 100]), (9, [97, 97, 97])] {
        let (mut h, mut members) = plain(300);
        let epoch = h.group().epoch;
        remove_from(&mut h, &members[0], removed);
        pass_review(&mut h, &mut members);
        assert_eq!(members.each_ref().map(|m| m.owned.len()), expected);
        assert_eq!(h.group().epoch - epoch, i32::from(removed > 5));
    }
}

#[test]
fn a_silent_member_gets_no_key_from_a_placement_or_a_review() {
    let mut h = ShardHarness::new(&[]);
    h.set_config(Setting::SessionTimeout, Some(120_000));
    let (mut h, [silent, mut b, mut c]) = start(h, 30);
    let (epoch, interval_ms) = (h.group().epoch, h.group().heartbeat_interval_ms());
    let mut pass = |h: &mut ShardHarness, ms: u64| {
        for _ in 0..ms / 1_000 {
            h.advance(1_000);
            _ = (h.renew(&mut b), h.renew(&mut c));
        }
    };
    pass(&mut h, 3 * interval_ms);
    add(&mut h, "new", 10);
    pass(&mut h, 2 * REVIEW_KEYS_MS);
    assert_eq!((h.group().target[&silent.id].len(), h.group().epoch), (10, epoch));

    let mut members = [silent, b, c];
    pass_review(&mut h, &mut members);
    assert!(members[0].owned.len() >= 13);
}

#[test]
fn a_new_leader_grants_and_reviews_what_its_predecessor_has_placed() {
    let (mut h, mut members) = plain(30);
    remove_from(&mut h, &members[0], 7);
    add(&mut h, "new", 1);
    h.shard = Shard::restore(1, Limits::default(), &h.shard.snapshot()).unwrap();
    h.pass_metadata();
    h.shard.lead(2, 2, h.now);
    h.settle(&mut members.each_mut());
    assert!(members[0].owned.contains(&partition(&h, "new0")));
    pass_review(&mut h, &mut members);
    assert_eq!(members.each_ref().map(|m| m.owned.len()), [8; 3]);
}

#[test]
fn a_new_key_goes_to_a_member_that_serves_its_pool_and_has_room() {
    let (mut h, mut members) = plain(30);
    let mut d = HttpMember::new("d", &[KEYS_TOPIC]);
    let profile = Profile { max_partitions: Some(2), pools: ["eu".into()].into(), prepares: false };
    d.apply(&h.heartbeat(Heartbeat { profile, ..d.join_request() }).unwrap());
    let [a, b, c] = &mut members;
    h.settle(&mut [a, b, c, &mut d]);
    let epoch = h.group().epoch;
    let in_pool =
        |key: &str| KeysChange { pools: [(key.into(), "eu".into())].into(), ..change(&[key], &[]) };
    add(&mut h, "new", 1);
    ["eu0", "eu1"].into_iter().for_each(|key| drop(send(&mut h, in_pool(key)).unwrap()));
    assert_eq!(["new0", "eu0", "eu1"].map(|key| holder(&h, key)), ["a", "d", "d"].map(Some));
    h.settle(&mut [a, b, c, &mut d]);
    h.advance(REVIEW_KEYS_MS);
    assert_eq!(h.group().epoch, epoch, "the pools are even");

    send(&mut h, in_pool("eu2")).unwrap();
    assert_eq!((holder(&h, "eu2"), h.group().target_inputs.unplaced), (None, 1));
}

#[test]
fn other_changes_are_rebalances_but_are_not_counted_as_such() {
    type Change = fn(&mut ShardHarness);
    let changes: [(Change, Change); 6] = [
        (|_| {}, |h| add(h, "new", 1_001)),
        (
            |_| {},
            |h| {
                drop(send(
                    h,
                    KeysChange { add: [("k0".into(), Some(2))].into(), ..change(&[], &[]) },
                ))
            },
        ),
        (|h| h.set_config(Setting::StandbyReplicas, Some(1)), |h| add(h, "new", 1)),
        (|h| drop(h.request(Command::Pause { for_ms: 60_000 })), |h| add(h, "new", 1)),
        (|h| h.budget = h.shard.state_bytes() + 1_000, |h| add(h, "new", 1)),
        (
            |h| {
                h.metadata.feature_level = FeatureLevel::V0_9;
                h.update_metadata();
            },
            |h| add(h, "new", 1),
        ),
    ];
    for (n, (prepare, change)) in changes.into_iter().enumerate() {
        let (mut h, _) = plain(30);
        prepare(&mut h);
        let (epoch, rebalances) = (h.group().epoch, h.shard.stats().rebalances);
        change(&mut h);
        assert_eq!((h.group().epoch, h.shard.stats().rebalances), (epoch + 1, rebalances), "{n}");
    }
}

#[test]
fn level_10_writes_nothing_that_an_older_node_cannot_replay() {
    let mut h = ShardHarness::new(&[]);
    h.metadata.feature_level = FeatureLevel::V0_9;
    h.update_metadata();
    let (mut h, mut members) = start(h, 30);
    remove_from(&mut h, &members[0], 6);
    add(&mut h, "new", 3);
    send(&mut h, set_value("k29", "red")).unwrap();
    pass_review(&mut h, &mut members);
    assert_eq!(members.each_ref().map(|m| m.owned.len()), [9; 3]);
    assert!(!h.renew(&mut members[0]).accepts_differences);
    for entry in &h.log {
        assert_eq!(&LogEntry::decode(&entry.encode(FeatureLevel::V0_9)).unwrap().1, entry);
    }
    assert!(!h.records(0).any(|record| matches!(record, Record::KeyHistory(_))));
}

#[test]
fn a_join_finishes_although_keys_change_during_every_job() {
    let (mut h, mut members) = start(ShardHarness::with_limits(&[], offload_all()), 40);
    let mut d = HttpMember::new("d", &[KEYS_TOPIC]);
    h.auto_jobs = false;
    h.advance(200);
    h.join(&mut d);
    assert_eq!(h.jobs.len(), 1);
    send(&mut h, change(&["new"], &["k0"])).unwrap();
    h.renew(&mut d);
    let token = h.group().owners[&partition(&h, "new")].token;
    h.run_job();
    h.run();
    let [a, b, c] = &mut members;
    h.settle(&mut [a, b, c, &mut d]);

    assert!(h.jobs.is_empty() && d.owned.len() >= 10);
    assert_eq!(h.group().owners.len(), 40);
    assert_eq!(h.group().owners[&partition(&h, "new")].token, token, "it has not restarted");
}

#[test]
fn a_new_value_of_a_key_with_a_planned_move_does_not_stop_a_drain() {
    use crate::upcoming::{Worker, renew};
    let mut h = ShardHarness::new(&[]);
    add(&mut h, "k", 2);
    let keys = |join: &mut Heartbeat| join.subscribed_topics = Some(topics(&[KEYS_TOPIC]));
    let mut a = Worker::join_with(&mut h, "a", keys);
    let mut b = Worker::join_with(&mut h, "b", keys);
    let drain = Drain { members: ["a".into()].into(), draining: true, ..Drain::default() };
    h.request(Command::Drain(drain)).unwrap();
    renew(&mut h, &mut [&mut a, &mut b]);
    assert_eq!(b.upcoming.len(), 2);
    send(&mut h, set_value("k0", "red")).unwrap();
    for _ in 0..3 {
        renew(&mut h, &mut [&mut a, &mut b]);
        b.send(&mut h, b.reports(None));
    }
    assert_eq!(b.member.owned.len(), 2);
}

#[test]
fn a_placed_key_is_no_problem_until_a_release_has_kept_it_waiting() {
    let (mut h, mut members) = plain(3);
    let problem = |h: &mut ShardHarness| match h.request(Command::Describe) {
        Ok(Response::Group(view)) => view.health.problem,
        other => panic!("{other:?}"),
    };
    add(&mut h, "new", 1);
    send(&mut h, set_value("k0", "red")).unwrap();
    assert_eq!(problem(&mut h), None);
    let in_use = members.clone().map(|m| m.owned);
    for _ in 0..3 {
        h.advance(4_000);
        for (member, owned) in members.iter_mut().zip(in_use.clone()) {
            member.owned = owned;
            h.renew(member);
        }
    }
    assert_eq!(problem(&mut h).as_deref(), Some("waiting for a to release 1 partition"));
}
