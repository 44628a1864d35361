//! The values of keys (rule 51).

use crate::{
    common::*,
    keys::{change, commit, partition, send, start},
    upcoming::{Worker, renew},
};
use baton_coordinator::types::keys::*;

fn set(values: &[(&str, &str)]) -> KeysChange {
    let names: Vec<&str> = values.iter().map(|(name, _)| *name).collect();
    let values = values.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    KeysChange { values, ..change(&names, &[]) }
}

fn sent(view: &HeartbeatView) -> Vec<&str> {
    view.values.values().map(KeyValue::as_str).collect()
}

fn value(h: &ShardHarness, name: &str) -> Option<String> {
    let table = h.group().keys.as_ref().unwrap();
    table.value(partition(h, name).partition).map(KeyValue::to_string)
}

#[test]
fn a_new_value_restarts_only_its_key_after_the_release() {
    for is_paused in [false, true] {
        let (mut h, mut a) = start(&["acme", "bolt"]);
        send(&mut h, set(&[("acme", "red"), ("bolt", "green")])).unwrap();
        h.settle(&mut [&mut a]);
        if is_paused {
            h.request(Command::Pause { for_ms: 60_000 }).unwrap();
        }
        let (acme, bolt) = (partition(&h, "acme"), partition(&h, "bolt"));
        let before = h.group().owners.clone();
        assert_eq!(send(&mut h, set(&[("acme", "blue")])).unwrap().changed.count, 1);

        let in_use = a.owned.clone();
        for _ in 0..3 {
            h.advance(200);
            let request = Heartbeat { owned: Some(in_use.clone()), ..a.heartbeat_request() };
            let view = h.heartbeat(request).unwrap();
            assert_eq!((sent(&view).len(), &view.pending_revocation), (0, &[acme.clone()].into()));
            a.apply(&view);
        }
        let accepted = Ok(Response::Committed(vec![(acme.clone(), Ok(()))]));
        assert_eq!(commit(&mut h, &a, "acme"), accepted);

        assert_eq!(sent(&h.renew(&mut a)), ["blue"]);
        let owners = &h.group().owners;
        assert!(owners[&acme].token > before[&acme].token && owners[&bolt] == before[&bolt]);
        let stale =
            Heartbeat { assignment_revision: AssignmentRevision(0), ..a.heartbeat_request() };
        assert_eq!(sent(&h.heartbeat(stale).unwrap()), ["blue", "green"]);
    }
}

#[test]
fn a_change_that_omits_or_repeats_values_writes_nothing() {
    let (mut h, _) = start(&["acme", "bolt"]);
    let pools = [("acme".into(), "eu".into())].into();
    send(&mut h, KeysChange { pools, force: true, ..set(&[("acme", "red")]) }).unwrap();
    let list = KeysChange { replaces: true, ..change(&["acme", "bolt"], &[]) };
    let log = h.log.len();
    for same in [list, change(&["acme"], &[]), set(&[("acme", "red"), ("bolt", "")])] {
        send(&mut h, same).unwrap();
    }
    assert_eq!(h.records(log).count(), 0);
    send(&mut h, set(&[("acme", "")])).unwrap();
    assert_eq!(value(&h, "acme"), None);
}

#[test]
fn a_removed_key_gets_its_value_and_pool_back_only_if_it_is_restored() {
    for restores in [true, false] {
        let (mut h, mut a) = start(&["bolt"]);
        let pools = [("acme".into(), "eu".into())].into();
        send(&mut h, KeysChange { pools, ..set(&[("acme", "red")]) }).unwrap();
        send(&mut h, change(&[], &["acme"])).unwrap();
        h.settle(&mut [&mut a]);
        send(&mut h, change(&["heir"], &[])).unwrap();
        send(&mut h, KeysChange { restores, ..change(&["acme"], &[]) }).unwrap();
        let options = |name| (value(&h, name), h.group().pool_of(&partition(&h, name)).as_str());
        let expected = if restores { (Some("red".into()), "eu") } else { (None, "default") };
        assert_eq!((options("acme"), options("heir")), (expected, (None, "default")));
    }
}

#[test]
fn a_list_that_changes_most_values_needs_force() {
    let (mut h, _) = start(&["acme", "bolt"]);
    let list = KeysChange { replaces: true, ..set(&[("acme", "red"), ("bolt", "red")]) };
    assert!(matches!(send(&mut h, list.clone()), Err(GroupError::ForceRequired { .. })));
    let preview = send(&mut h, KeysChange { dry_run: true, ..list.clone() }).unwrap();
    assert_eq!((preview.changed.count, preview.needs_force.is_some()), (2, true));
    assert_eq!(value(&h, "acme"), None);
    send(&mut h, KeysChange { force: true, ..list }).unwrap();
    let half = KeysChange { replaces: true, ..set(&[("acme", "blue"), ("bolt", "red")]) };
    assert_eq!(send(&mut h, half).unwrap().changed.count, 1);
}

#[test]
fn a_standby_prepares_again_with_the_new_value() {
    let mut h = ShardHarness::new(&[]);
    h.set_config(Setting::StandbyReplicas, Some(1));
    send(&mut h, set(&[("acme", "red")])).unwrap();
    let [mut a, mut b] = ["a", "b"].map(|id| {
        Worker::join_with(&mut h, id, |join| join.subscribed_topics = Some(topics(&[KEYS_TOPIC])))
    });
    renew(&mut h, &mut [&mut a, &mut b]);
    let acme = partition(&h, "acme");
    let (old, revision) = (b.upcoming[&acme].id, b.member.revision);
    send(&mut h, set(&[("acme", "blue")])).unwrap();
    renew(&mut h, &mut [&mut a, &mut b]);
    assert!(a.member.owned.contains(&acme) && b.upcoming[&acme].id > old);
    let behind = Heartbeat { assignment_revision: revision, ..b.member.heartbeat_request() };
    assert_eq!(sent(&h.heartbeat(behind).unwrap()), ["blue"]);
}

#[test]
fn values_are_bounded_one_by_one_and_together() {
    let (mut h, _) = start(&["acme"]);
    let largest = "x".repeat(VALUE_MAX);
    for refused in [&format!("{largest}x"), "a\0b", "\u{1b}[2J"] {
        let error = send(&mut h, set(&[("acme", refused)])).unwrap_err();
        assert!(error.to_string().contains("the value of \"acme\""), "{error}");
    }
    let names: Vec<String> = (0..VALUES_MAX / VALUE_MAX).map(|n| format!("k{n}")).collect();
    send(&mut h, set(&Vec::from_iter(names.iter().map(|name| (&**name, &*largest))))).unwrap();
    assert!(matches!(send(&mut h, set(&[("acme", "x")])), Err(GroupError::LimitReached { .. })));
    send(&mut h, set(&[("acme", "x\n"), ("k0", "")])).unwrap();
}
