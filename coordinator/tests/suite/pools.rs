//! The pools of keys (rule 51).

use crate::{
    blame::assignors,
    common::*,
    diagnostics::describe,
    keys::{change, names, partition, send},
    upcoming::{Worker, prepare, renew},
};
use baton_coordinator::types::{keys::*, load::*};

fn put(pool: &str, names: &[&str]) -> KeysChange {
    let pools = names.iter().map(|name| ((*name).into(), pool.into())).collect();
    KeysChange { pools, ..change(names, &[]) }
}

/// The keys e1 to e4 are in the pool `eu`, and u1 and u2 in `us`.
fn harness() -> ShardHarness {
    let mut h = ShardHarness::new(&[]);
    send(&mut h, put("eu", &["e1", "e3"])).unwrap();
    send(&mut h, put("us", &["u1", "u2"])).unwrap();
    send(&mut h, put("eu", &["e2", "e4"])).unwrap();
    h
}

fn join_as(h: &mut ShardHarness, id: &str, pools: &[&str], change: fn(&mut Heartbeat)) -> Worker {
    Worker::join_with(h, id, |join| {
        join.subscribed_topics = Some(topics(&[KEYS_TOPIC]));
        join.profile.pools = pools.iter().map(|pool| (*pool).into()).collect();
        join.profile.prepares = false;
        change(join);
    })
}

fn join(h: &mut ShardHarness, id: &str, pools: &[&str]) -> Worker {
    join_as(h, id, pools, |_| {})
}

/// The first letters of the worker's keys.
fn share(h: &ShardHarness, worker: &Worker) -> String {
    names(h, &worker.member).iter().map(|name| &name[..1]).collect()
}

fn drain(h: &mut ShardHarness, id: &str) {
    let drain = Drain { members: [id.into()].into(), draining: true, ..Drain::default() };
    h.request(Command::Drain(drain)).unwrap();
}

#[test]
fn every_assignor_divides_each_pool_among_its_members() {
    for assignor in assignors() {
        let mut h = harness();
        h.set_config(Setting::Assignor, Some(assignor));
        send(&mut h, change(&["d1"], &[])).unwrap();
        let [mut a, mut b] = ["a", "b"].map(|id| join(&mut h, id, &["eu"]));
        let mut plain = join(&mut h, "plain", &[]);
        renew(&mut h, &mut [&mut a, &mut b, &mut plain]);
        assert_eq!([&a, &b, &plain].map(|w| share(&h, w)), ["ee", "ee", "d"], "{assignor}");
        assert_eq!(describe(&mut h).unserved_pools, [("us".into(), 2)].into());

        let mut c = join(&mut h, "c", &["us", "asia"]);
        renew(&mut h, &mut [&mut a, &mut b, &mut c, &mut plain]);
        assert_eq!((share(&h, &c), describe(&mut h).unserved_pools.len()), ("uu".into(), 0));
        h.request(c.member.leave_request()).unwrap();
        renew(&mut h, &mut [&mut a, &mut b, &mut plain]);
        assert_eq!(h.group().owners.len(), 5, "{assignor}");
    }
}

#[test]
fn a_key_changes_its_pool_in_a_prepared_hand_over() {
    let mut h = harness();
    let [mut eu, mut us] =
        ["eu", "us"].map(|id| join_as(&mut h, id, &[id], |join| join.profile.prepares = true));
    prepare(&mut h, &mut [&mut eu, &mut us]);
    assert_eq!(send(&mut h, put("us", &["e1"])).unwrap().moved.count, 1);
    renew(&mut h, &mut [&mut eu, &mut us]);
    assert_eq!(share(&h, &eu), "eeee", "the old owner works until the new one is ready");
    assert_eq!(Vec::from_iter(us.upcoming.keys()), [&partition(&h, "e1")]);
    prepare(&mut h, &mut [&mut eu, &mut us]);
    assert_eq!([&eu, &us].map(|w| share(&h, w)), ["eee", "euu"]);
}

#[test]
fn moving_a_working_key_to_a_pool_without_members_needs_force() {
    let mut h = harness();
    let mut a = join(&mut h, "a", &["eu"]);
    renew(&mut h, &mut [&mut a]);
    send(&mut h, put("ue", &["u1", "new"])).unwrap();
    let typo = put("ue", &["e1"]);
    assert!(matches!(send(&mut h, typo.clone()), Err(GroupError::ForceRequired { .. })));
    send(&mut h, KeysChange { force: true, ..typo }).unwrap();
    renew(&mut h, &mut [&mut a]);
    assert_eq!(share(&h, &a), "eee");
}

#[test]
fn the_last_member_of_a_pool_keeps_its_keys_in_a_drain() {
    let mut h = harness();
    let (mut both, mut us) = (join(&mut h, "both", &["eu", "us"]), join(&mut h, "us", &["us"]));
    drain(&mut h, "both");
    renew(&mut h, &mut [&mut both, &mut us]);
    assert_eq!([&both, &us].map(|w| share(&h, w)), ["eeee", "uu"]);
    let mut eu = join(&mut h, "eu", &["eu"]);
    renew(&mut h, &mut [&mut both, &mut us, &mut eu]);
    assert_eq!([&both, &eu].map(|w| share(&h, w)), ["", "eeee"]);
}

#[test]
fn standbys_are_in_the_pool_of_their_key() {
    let mut h = harness();
    h.set_config(Setting::StandbyReplicas, Some(1));
    let [mut a, mut b, mut us] = [("a", "eu"), ("b", "eu"), ("us", "us")]
        .map(|(id, pool)| join_as(&mut h, id, &[pool], |join| join.profile.prepares = true));
    prepare(&mut h, &mut [&mut a, &mut b, &mut us]);
    assert!(a.upcoming.keys().eq(&b.member.owned) && b.upcoming.keys().eq(&a.member.owned));
    assert_eq!((a.upcoming.len(), us.upcoming.len()), (2, 0));
}

#[test]
fn a_bad_release_in_one_pool_stops_moves_only_there() {
    let mut h = harness();
    let (mut eu, mut us) = (join(&mut h, "eu", &["eu"]), join(&mut h, "us", &["us"]));
    renew(&mut h, &mut [&mut eu, &mut us]);
    let mut bad = join(&mut h, "bad", &["eu"]);
    let mut run = |h: &mut ShardHarness, others: &mut [&mut Worker]| {
        for _ in 0..10 {
            renew(h, others);
            let failed = std::mem::take(&mut bad.member.owned);
            let give_up = failed.into_iter().map(|p| (p, "it fails".into())).collect();
            bad.send(h, Heartbeat { give_up, ..bad.reports(None) });
        }
    };
    run(&mut h, &mut [&mut eu, &mut us]);
    let mut new = join(&mut h, "new", &["us"]);
    drain(&mut h, "us");
    drain(&mut h, "eu");
    run(&mut h, &mut [&mut eu, &mut us, &mut new]);
    assert_eq!([&us, &new].map(|w| share(&h, w)), ["", "uu"]);
    assert!(share(&h, &eu).len() >= 2, "working keys stay away from the bad release");
}

#[test]
fn a_static_member_that_returns_with_other_pools_never_hears_of_its_old_keys() {
    let mut h = harness();
    let as_static: fn(&mut Heartbeat) = |join| join.instance_id = Some("i".into());
    let mut old = join_as(&mut h, "old", &["eu"], as_static);
    renew(&mut h, &mut [&mut old]);
    let Command::Leave(leave) = old.member.leave_request() else { unreachable!() };
    h.request(Command::Leave(Leave { is_static: true, ..leave })).unwrap();
    let mut new = join_as(&mut h, "new", &["us"], as_static);
    assert!(!share(&h, &new).contains('e'));
    renew(&mut h, &mut [&mut new]);
    assert_eq!(share(&h, &new), "uu");
}

#[test]
fn the_members_needed_are_counted_for_one_pool() {
    let mut h = harness();
    h.set_config(Setting::Assignor, Some(Setting::Assignor.parse("load").unwrap()));
    let mut all = ["eu", "us"].map(|id| join(&mut h, id, &[id]));
    for _ in 0..36 {
        h.advance(5_000);
        for worker in &mut all {
            let values = worker.member.owned.iter().map(|p| (p.clone(), 10.0)).collect();
            let load = Some(LoadReport { unit: LoadUnit::Own, values, rest: 0.0 }.into());
            worker.send(&mut h, Heartbeat { load, ..worker.reports(None) });
        }
    }
    for (pool, needed) in
        [(Some("eu"), Some(4)), (Some("us"), Some(2)), (None, Some(6)), (Some("asia"), None)]
    {
        let command =
            Command::Load { per_member: Some(10.0), key: None, pool: pool.map(Into::into) };
        let Ok(Response::Load(view)) = h.request(command) else { panic!("no load") };
        assert_eq!(view.members_needed, needed, "{pool:?}");
    }
}
