//! A name is added again, in every state that its predecessor can be in (rule 42).

use crate::{
    common::*,
    keys::{change, commit, partition, send},
    statements::states,
};
use baton_coordinator::types::keys::*;

const OLD: &str = "postgresql://ann:s3cret@old/shop";
const MASKED: &str = "postgresql://ann:***@old/shop";

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Running,
    Suspended,
    Stopping,
    /// The state budget was too tight to keep the removed key.
    StoppingUnkept,
    Held,
    Taken,
    Released,
    ReleasedWhileSuspended,
    LeaseExpired,
    Forgotten,
}
use State::*;

const LIVE: [State; 2] = [Running, Suspended];
const OWNED: [State; 4] = [Stopping, StoppingUnkept, Held, Taken];
const FREE: [State; 3] = [Released, ReleasedWhileSuspended, LeaseExpired];

/// The offset, value, pool and weight of acme.
type Details = (Option<i64>, String, String, u32);

fn details(h: &ShardHarness) -> Details {
    let (p, group) = (partition(h, "acme"), h.group());
    let table = group.keys.as_ref().unwrap();
    (
        group.offsets.get(&p).map(|o| o.offset),
        table.value(p.partition).map(KeyValue::to_string).unwrap_or_default(),
        table.pool(p.partition).to_string(),
        table.live(p.partition).unwrap().weight,
    )
}

fn old_details(value: &str) -> Details {
    (Some(7), value.into(), "eu".into(), 3)
}

fn fresh_details(value: &str) -> Details {
    (None, value.into(), "default".into(), 1)
}

fn add(restores: bool, value: Option<&str>) -> KeysChange {
    let values = value.map(|value| ("acme".into(), value.into())).into_iter().collect();
    KeysChange { restores, values, ..change(&["acme"], &[]) }
}

fn start(state: State) -> ShardHarness {
    let (mut h, mut a) = (ShardHarness::new(&[]), HttpMember::new("a", &[KEYS_TOPIC]));
    let add = KeysChange {
        add: [("acme".into(), Some(3)), ("bolt".into(), None)].into(),
        pools: [("acme".into(), "eu".into())].into(),
        ..add(true, Some(OLD))
    };
    send(&mut h, add).unwrap();
    let mut join = a.join_request();
    join.profile.pools = ["eu".into()].into();
    a.apply(&h.heartbeat(join).unwrap());
    h.settle(&mut [&mut a]);
    commit(&mut h, &a, "acme").unwrap();
    if matches!(state, Suspended | ReleasedWhileSuspended) {
        send(&mut h, KeysChange { suspend: ["acme".into()].into(), ..change(&[], &[]) }).unwrap();
    }
    if LIVE.contains(&state) {
        return h;
    }
    let (acme, budget) = (partition(&h, "acme"), h.budget);
    h.budget = if state == StoppingUnkept { 1_024 } else { budget };
    let removal = send(&mut h, change(&[], &["acme"])).unwrap();
    assert_eq!(removal.keeps_removed, state != StoppingUnkept);
    h.budget = budget;
    match state {
        Running | Suspended | Stopping | StoppingUnkept => {}
        Held => drop(h.request(Command::RemoveMember { member: a.id.clone() }).unwrap()),
        Taken => {
            let give_up = [(acme, "it hangs".into())].into();
            let view = h.heartbeat(Heartbeat { give_up, ..states(&a) }).unwrap();
            assert_eq!(view.taken.len(), 1);
        }
        Released | ReleasedWhileSuspended => h.settle(&mut [&mut a]),
        LeaseExpired => h.advance(16_000),
        Forgotten => h.advance(REMOVED_KEY_MS + 1_300_000),
    }
    h
}

#[test]
fn a_key_that_was_not_removed_keeps_its_offset() {
    for (state, restores) in LIVE.into_iter().flat_map(|s| [(s, true), (s, false)]) {
        let mut h = start(state);
        for (stated, value) in [(None, OLD), (Some(MASKED), OLD), (Some("new"), "new")] {
            for _ in 0..2 {
                let view = send(&mut h, add(restores, stated)).unwrap();
                assert_eq!(
                    (details(&h), view.returned_count),
                    (old_details(value), 0),
                    "{state:?}"
                );
            }
        }
    }
}

#[test]
fn a_restored_key_gets_everything_back_and_is_reported() {
    for state in OWNED.into_iter().chain(FREE) {
        for stated in [None, Some(OLD), Some(MASKED)] {
            let mut h = start(state);
            let view = send(&mut h, add(true, stated)).unwrap();
            let [key] = &view.returned[..] else { panic!("{state:?}: {view:?}") };
            let reported = (key.offset, key.value.clone(), key.pool.clone());
            assert_eq!(reported, (Some(7), Some(OLD.into()), Some("eu".into())), "{state:?}");
            // A repeated request finds an existing key.
            for restores in [true, false] {
                assert_eq!(send(&mut h, add(restores, stated)).unwrap().returned_count, 0);
                assert_eq!(details(&h), old_details(OLD), "{state:?}");
            }
        }
    }
}

#[test]
fn a_fresh_start_is_refused_until_the_release_and_then_inherits_nothing() {
    for state in OWNED.into_iter().chain(FREE).chain([Forgotten]) {
        for (stated, force) in [(None, false), (Some("new"), false), (Some("new"), true)] {
            let mut h = start(state);
            let fresh = KeysChange { force, ..add(false, stated) };
            let preview = send(&mut h, KeysChange { dry_run: true, ..fresh.clone() }).unwrap();
            assert_eq!(preview.returned_count, u64::from(state != Forgotten), "{state:?}");
            if OWNED.contains(&state) {
                let error = send(&mut h, fresh.clone()).unwrap_err();
                assert!(error.retriable() && error.to_string().contains("acme"), "{error}");
                h.advance(31_000);
                assert_eq!(h.group().number_of(&"acme".into()), None, "the change is not held");
            }
            for _ in 0..2 {
                send(&mut h, fresh.clone()).unwrap();
                assert_eq!(details(&h), fresh_details(stated.unwrap_or("")), "{state:?}");
                assert_eq!(h.group().suspensions().count(), 0);
            }
        }
    }
}

#[test]
fn another_value_continues_at_the_old_offset_only_with_force() {
    for state in OWNED.into_iter().chain(FREE) {
        for value in ["new", ""] {
            let mut h = start(state);
            for dry_run in [true, false] {
                let error =
                    send(&mut h, KeysChange { dry_run, ..add(true, Some(value)) }).unwrap_err();
                assert!(!error.retriable() && error.to_string().contains("\"acme\""), "{error}");
            }
            let view = send(&mut h, KeysChange { force: true, ..add(true, Some(value)) }).unwrap();
            assert_eq!((details(&h), &view.returned[0].value), (old_details(value), &None));
        }
    }
    let mut h = start(Forgotten);
    send(&mut h, add(true, Some("new"))).unwrap();
    assert_eq!(details(&h), fresh_details("new"));
}

#[test]
fn a_key_without_an_offset_may_return_with_another_value_once_it_is_released() {
    let (mut h, mut a) = crate::keys::start(&["acme"]);
    send(&mut h, change(&[], &["acme"])).unwrap();
    assert!(send(&mut h, add(true, Some("new"))).is_err(), "its owner can still commit");
    h.settle(&mut [&mut a]);
    assert_eq!(send(&mut h, add(true, Some("new"))).unwrap().returned_count, 1);
}

#[test]
fn a_mask_never_becomes_a_credential() {
    let other = "postgresql://ann:***@new/shop";
    for state in LIVE.into_iter().chain(OWNED).chain(FREE).chain([Forgotten]) {
        let mut h = start(state);
        let mut refused = vec![add(true, Some(other)), add(false, Some(other))];
        refused.extend((!LIVE.contains(&state)).then(|| add(false, Some(MASKED))));
        for change in refused {
            let error = send(&mut h, KeysChange { force: true, ..change }).unwrap_err();
            assert!(matches!(error, GroupError::Invalid { .. }), "{state:?}: {error}");
        }
    }
    // An earlier version may have stored such a value.
    let mut h = start(Forgotten);
    send(&mut h, KeysChange { is_from_backup: true, ..add(false, Some(other)) }).unwrap();
    send(&mut h, add(true, Some(other))).unwrap();
    assert_eq!(details(&h), fresh_details(other));
}

#[test]
fn an_addition_names_the_pools_that_no_member_serves() {
    let unserved = |h: &mut ShardHarness, name: &str, pool: &str| {
        let pools = [(name.into(), pool.into())].into();
        !send(h, KeysChange { pools, ..change(&[name], &[]) }).unwrap().unserved_pools.is_empty()
    };
    for (mut h, expected) in
        [(ShardHarness::new(&[]), [true, true, false]), (start(Running), [false, true, true])]
    {
        assert_eq!(["eu", "EU", "default"].map(|pool| unserved(&mut h, pool, pool)), expected);
    }
}
