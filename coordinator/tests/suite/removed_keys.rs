//! Removed keys that can be restored.

use crate::{
    common::*,
    keys::{RELEASES, change, commit, partition, send},
};
use baton_coordinator::types::keys::*;

/// One member owns acme, which has the weight 3.
fn start() -> (ShardHarness, HttpMember) {
    start_in(ShardHarness::new(&[]))
}

fn start_in(mut harness: ShardHarness) -> (ShardHarness, HttpMember) {
    let mut a = HttpMember::new("a", &[KEYS_TOPIC]);
    send(&mut harness, KeysChange { add: [("acme".into(), Some(3))].into(), ..change(&[], &[]) })
        .unwrap();
    let join = Heartbeat { instance_id: Some("i".into()), ..a.join_request() };
    a.apply(&harness.heartbeat(join).unwrap());
    harness.settle(&mut [&mut a]);
    (harness, a)
}

fn removed(harness: &mut ShardHarness) -> Vec<(u32, Option<i64>)> {
    let list = KeysCommand::ListRemoved { prefix: "ac".into(), first: "".into(), limit: 9 };
    let Ok(Response::RemovedKeys(keys)) = harness.request(Command::Keys(list)) else { panic!() };
    keys.iter().map(|key| (key.weight, key.offset)).collect()
}

#[test]
fn only_a_restored_key_gets_its_weight_and_its_last_commit_back() {
    for (release, restores) in RELEASES.into_iter().flat_map(|r| [(r, true), (r, false)]) {
        let (mut h, mut a) = start();
        assert!(send(&mut h, change(&[], &["acme"])).unwrap().keeps_removed);
        commit(&mut h, &a, "acme").unwrap();
        assert_eq!(removed(&mut h), [(3, Some(7))], "while it has an owner");
        release(&mut h, &mut a);
        assert!(h.group().keys.is_none());
        // It takes the number that acme had.
        send(&mut h, KeysChange { restores, ..change(&["bolt"], &[]) }).unwrap();
        let add = KeysChange { restores, ..change(&["acme"], &[]) };
        let preview = send(&mut h, KeysChange { dry_run: true, ..add.clone() }).unwrap();
        assert_eq!((removed(&mut h), preview.returned[0].offset), (vec![(3, Some(7))], Some(7)));
        assert_eq!(send(&mut h, add), Ok(preview));
        let (p, g) = (partition(&h, "acme"), h.group());
        let weight = g.keys.as_ref().unwrap().live(p.partition).unwrap().weight;
        let offsets: Vec<_> = g.offsets.iter().map(|(p, o)| (p.clone(), o.offset)).collect();
        assert_eq!((weight, offsets), if restores { (3, vec![(p, 7)]) } else { (1, vec![]) });
        assert_eq!(removed(&mut h), []);
    }
}

#[test]
fn a_suspended_key_is_restored_as_suspended() {
    for is_released in [false, true] {
        let (mut h, mut a) = start();
        send(&mut h, KeysChange { suspend: ["acme".into()].into(), ..change(&[], &[]) }).unwrap();
        send(&mut h, change(&[], &["acme"])).unwrap();
        if is_released {
            h.settle(&mut [&mut a]);
        }
        send(&mut h, KeysChange { restores: true, ..change(&["acme"], &[]) }).unwrap();
        h.settle(&mut [&mut a]);
        assert_eq!((h.group().suspensions().count(), a.owned.len()), (1, 0));
    }
}

#[test]
fn a_removed_key_is_kept_for_a_day_even_if_its_group_would_expire() {
    let (mut h, _) = start();
    h.set_config(Setting::OffsetsRetention, Some(1));
    send(&mut h, change(&[], &["acme"])).unwrap();
    h.advance(REMOVED_KEY_MS - 1_000);
    assert_eq!(removed(&mut h).len(), 1);
    h.advance(1_300_000);
    assert!(h.shard.state().groups.is_empty());
}

#[test]
fn removed_keys_take_none_of_the_budget_and_are_forgotten_oldest_first() {
    let (mut h, a) = start();
    h.request(a.leave_request()).unwrap();
    send(&mut h, change(&["ace", "bolt"], &["acme"])).unwrap();
    h.advance(5);
    let before = h.shard.state_bytes();
    send(&mut h, change(&[], &["ace"])).unwrap();
    assert!(h.shard.state_bytes() < before);
    let removals = Vec::from_iter(h.shard.oldest_removals(u64::MAX));
    assert_eq!(removals.iter().map(|(_, bytes)| bytes).sum::<u64>(), h.shard.removed_bytes());
    assert_eq!(Vec::from_iter(h.shard.oldest_removals(1)), removals[..1]);

    h.budget = 1_024;
    h.advance(601_000);
    assert!(send(&mut h, change(&["cato"], &[])).is_ok(), "it fits into the reserve");
    assert_eq!(removed(&mut h).len(), 2, "only the node forgets them");
    h.shard.forget_removed_keys(removals[0].0, h.now);
    h.advance(1);
    assert_eq!(removed(&mut h), [(1, None)]);
    assert!(h.history.values().any(|record| record.kind.as_str() == "keys_forgotten"));
    assert!(!send(&mut h, change(&[], &["bolt"])).unwrap().keeps_removed);
}

#[test]
fn the_oldest_removals_are_forgotten_beyond_the_limit_on_values() {
    const COUNT: usize = VALUES_MAX / 1_024 / 2;
    let mut h = ShardHarness::new(&[]);
    for (round, kept) in [(0, 0), (1, COUNT), (2, 2 * COUNT), (3, 2 * COUNT)] {
        let names = || (0..COUNT).map(|n| KeyName::from(format!("{round}-{n}")));
        let value = "v".repeat(1_024);
        let values = names().map(|name| (name, value.as_str().into())).collect();
        let add = names().map(|name| (name, None)).collect();
        h.advance(1);
        let list = KeysChange { add, values, replaces: true, force: true, ..change(&[], &[]) };
        send(&mut h, list).unwrap();
        assert_eq!(h.group().removed_keys.len(), kept);
    }
    assert!(!h.group().removed_keys.contains_key(&"0-0".into()));
}

#[test]
fn the_oldest_removals_are_forgotten_beyond_the_limit() {
    let (mut h, a) = start();
    h.request(a.leave_request()).unwrap();
    let none = KeysChange { replaces: true, force: true, ..KeysChange::default() };
    let add = (0..KEYS_MAX).map(|n| (n.to_string().into(), None)).collect();
    send(&mut h, KeysChange { add, ..none.clone() }).unwrap();
    h.advance(1);
    send(&mut h, none).unwrap();
    assert_eq!((removed(&mut h), h.group().removed_keys.len()), (vec![], KEYS_MAX));
}

#[test]
fn deleting_a_group_with_its_keys_waits_for_leases() {
    let (mut h, a) = start();
    let delete = Command::Keys(KeysCommand::DeleteGroup);
    assert!(h.request(delete.clone()).is_err(), "it has a member");
    h.request(Command::RemoveMember { member: a.id }).unwrap();
    assert!(h.request(delete.clone()).is_err(), "the member may still work");
    h.advance(16_000);
    assert_eq!(h.request(delete), Ok(Response::Deleted));
}
