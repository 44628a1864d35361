//! A release holds back no other partition, and is never cancelled (rule 52).

use crate::{
    common::*,
    diagnostics::describe,
    keys::{change, commit, partition, send},
};
use baton_coordinator::types::{keys::*, upcoming::Profile};

/// A member whose handlers stop only when a test says so.
struct SlowWorker {
    member: HttpMember,
    obeys_taken: bool,
    stopping: BTreeSet<Partition>,
}

impl SlowWorker {
    fn join(w: &mut ShardHarness, id: &str, obeys_taken: bool, max: Option<u32>) -> SlowWorker {
        let mut member = HttpMember::new(id, &[KEYS_TOPIC]);
        let profile = Profile { max_partitions: max, ..Profile::default() };
        w.advance(200);
        member.apply(&w.heartbeat(Heartbeat { profile, ..member.join_request() }).unwrap());
        let mut worker = SlowWorker { member, obeys_taken, stopping: BTreeSet::new() };
        worker.renew(w);
        worker
    }

    fn request(&self) -> Heartbeat {
        let owned = Some(&self.member.owned | &self.stopping);
        Heartbeat { owned, obeys_taken: self.obeys_taken, ..self.member.heartbeat_request() }
    }

    /// Sends a heartbeat once the next target is due.
    fn renew(&mut self, w: &mut ShardHarness) -> HeartbeatView {
        w.advance(200);
        let view = w.heartbeat(self.request()).unwrap();
        self.member.apply(&view);
        self.stopping.clone_from(&view.pending_revocation);
        view
    }

    /// Confirms every release except those of the keys in `slow`.
    fn finish_except(&mut self, w: &mut ShardHarness, slow: &[&str]) -> HeartbeatView {
        self.stopping.retain(|p| slow.contains(&w.group().label(p).as_str()));
        self.renew(w)
    }
}

fn start(keys: &[&str], obeys_taken: bool, max: Option<u32>) -> (ShardHarness, SlowWorker) {
    let mut w = ShardHarness::new(&[]);
    send(&mut w, change(keys, &[])).unwrap();
    let a = SlowWorker::join(&mut w, "a", obeys_taken, max);
    (w, a)
}

fn names(w: &ShardHarness, partitions: &BTreeSet<Partition>) -> Vec<String> {
    let names: BTreeSet<String> = partitions.iter().map(|p| w.group().label(p)).collect();
    names.into_iter().collect()
}

fn change_value(w: &mut ShardHarness, key: &str) {
    let values = [(key.into(), format!("at {}", w.now.mono_ms).as_str().into())].into();
    send(w, KeysChange { values, ..change(&[key], &[]) }).unwrap();
}

fn drain(w: &mut ShardHarness, member: &str, draining: bool) {
    let (members, racks) = ([member.into()].into(), BTreeSet::new());
    w.request(Command::Drain(Drain { members, racks, draining })).unwrap();
}

#[test]
fn new_and_restarted_keys_are_granted_while_another_key_is_still_stopping() {
    for obeys_taken in [true, false] {
        let (mut w, mut a) = start(&["quick", "slow"], obeys_taken, None);
        change_value(&mut w, "slow");
        change_value(&mut w, "quick");
        send(&mut w, change(&["new"], &[])).unwrap();
        a.renew(&mut w);
        assert_eq!(names(&w, &a.member.owned), ["new"]);
        let view = a.finish_except(&mut w, &["slow"]);
        assert_eq!(names(&w, &a.member.owned), ["new", "quick"]);
        assert_eq!((view.member_state, view.pending_revocation.len()), (MemberState::Stable, 1));
        let view = a.finish_except(&mut w, &[]);
        assert_eq!(names(&w, &a.member.owned), ["new", "quick", "slow"]);
        assert_eq!(view.member_state, MemberState::Stable);
    }
}

#[test]
fn further_revocations_and_the_epoch_wait_only_without_obeys_taken() {
    for obeys_taken in [true, false] {
        let (mut w, mut a) = start(&["acme", "bolt", "cato"], obeys_taken, None);
        change_value(&mut w, "acme");
        a.renew(&mut w);
        SlowWorker::join(&mut w, "b", true, None);
        drain(&mut w, "a", true);
        let view = a.renew(&mut w);
        assert_eq!(a.stopping.len(), if obeys_taken { 3 } else { 1 });
        assert_eq!(view.member_epoch == w.group().target_epoch, obeys_taken);
        a.finish_except(&mut w, &[]);
        assert!(a.member.owned.is_empty());
    }
}

#[test]
fn a_removed_key_keeps_the_interval_short_but_not_the_group_unstable() {
    let (mut w, mut a) = start(&["acme", "bolt"], true, None);
    send(&mut w, change(&[], &["acme"])).unwrap();
    let releasing = a.renew(&mut w);
    assert_eq!((a.stopping.len(), w.group().state()), (1, GroupState::Stable));
    assert_eq!(releasing.heartbeat_interval_ms, w.group().config.pending_interval_ms);
    // `baton member drain --wait` gives up once the group is stable.
    drain(&mut w, "a", true);
    a.renew(&mut w);
    assert_eq!(describe(&mut w).state, GroupState::Reconciling);
    let done = a.finish_except(&mut w, &[]);
    assert_eq!(done.heartbeat_interval_ms, w.group().config.heartbeat_interval_ms);
}

#[test]
fn a_stopping_key_takes_room_until_it_is_released_or_taken() {
    for is_taken in [false, true] {
        let (mut w, mut a) = start(&["acme", "bolt"], true, Some(2));
        send(&mut w, change(&["cato"], &["acme"])).unwrap();
        while w.now.mono_ms < 59_000 {
            assert_eq!(a.renew(&mut w).pending_revocation.len(), 1);
            assert_eq!(names(&w, &a.member.owned), ["bolt"]);
        }
        w.advance(if is_taken { 5_000 } else { 0 });
        let view = a.finish_except(&mut w, if is_taken { &["acme"] } else { &[] });
        assert_eq!(view.taken.len(), usize::from(is_taken));
        assert_eq!(names(&w, &a.member.owned), ["bolt", "cato"]);
    }
}

#[test]
fn a_static_member_that_returns_with_a_lower_maximum_hears_of_no_more_keys() {
    let mut w = ShardHarness::new(&[]);
    send(&mut w, change(&["acme", "bolt", "cato"], &[])).unwrap();
    w.advance(200);
    let mut old = HttpMember::new("old", &[KEYS_TOPIC]);
    let instance_id = Some(InstanceId::from("i"));
    let join = Heartbeat { instance_id: instance_id.clone(), ..old.join_request() };
    old.apply(&w.heartbeat(join).unwrap());
    let Command::Leave(leave) = old.leave_request() else { unreachable!() };
    w.request(Command::Pause { for_ms: 60_000 }).unwrap();
    w.request(Command::Leave(Leave { is_static: true, ..leave })).unwrap();
    let mut new = HttpMember::new("new", &[KEYS_TOPIC]);
    let profile = Profile { max_partitions: Some(2), ..Profile::default() };
    new.apply(&w.heartbeat(Heartbeat { instance_id, profile, ..new.join_request() }).unwrap());
    assert_eq!((old.owned.len(), new.owned.len()), (3, 2));
    w.renew(&mut new);
    assert_eq!((new.owned.len(), w.group().owners.len()), (2, 2));
}

/// Takes the key `acme` out of the target of the member `a`, or puts it back.
type Detour = fn(&mut ShardHarness, bool);

const DETOURS: [(&str, Detour); 4] = [
    ("a removal", |w, away| {
        let both = [change(&["acme"], &[]), change(&[], &["acme"])];
        send(w, both[usize::from(away)].clone()).unwrap();
    }),
    ("a suspension", |w, away| {
        let mut change = KeysChange::default();
        let keys = if away { &mut change.suspend } else { &mut change.resume };
        keys.insert("acme".into());
        send(w, change).unwrap();
    }),
    ("another pool", |w, away| {
        let pools = [("acme".into(), if away { "eu" } else { "default" }.into())].into();
        send(w, KeysChange { pools, force: true, ..change(&["acme"], &[]) }).unwrap();
    }),
    ("an aborted rollout", |w, away| {
        if away {
            SlowWorker::join(w, "b", true, None);
            drain(w, "a", true);
        } else {
            w.request(Command::RemoveMember { member: "b".into() }).unwrap();
        }
    }),
];

#[test]
fn a_key_that_returns_keeps_its_token_for_the_last_commit_and_restarts_after_its_release() {
    for ((name, detour), obeys_taken) in DETOURS.into_iter().flat_map(|d| [(d, true), (d, false)]) {
        let (mut w, mut a) = start(&["acme"], obeys_taken, None);
        let acme = partition(&w, "acme");
        let old_token = w.group().owners[&acme].token;
        detour(&mut w, true);
        a.renew(&mut w);
        detour(&mut w, false);
        let view = a.renew(&mut w);
        assert!(w.group().targets(&a.member.id, &acme), "{name}");
        assert_eq!(view.pending_revocation, [acme.clone()].into(), "{name}");
        assert_eq!(w.group().owners[&acme].token, old_token, "{name}");
        let accepted = Ok(Response::Committed(vec![(acme.clone(), Ok(()))]));
        assert_eq!(commit(&mut w, &a.member, "acme"), accepted, "{name}");

        a.stopping.clear();
        let confirmation = a.request();
        let new_token = a.renew(&mut w).assignment.unwrap()[&acme];
        assert!(new_token > old_token, "{name}");
        // KAFKA-16147
        w.heartbeat(confirmation).unwrap();
        assert_eq!(w.member("a").assigned[&acme].token, new_token, "a late copy frees nothing");
    }
}

#[test]
fn a_returning_key_whose_handler_hangs_is_taken_and_then_granted_again() {
    let (mut w, mut a) = start(&["acme"], true, None);
    let acme = partition(&w, "acme");
    for away in [true, false] {
        DETOURS[0].1(&mut w, away);
        a.renew(&mut w);
    }
    let revoked_at = w.now.mono_ms;
    while a.member.owned.is_empty() && w.now.mono_ms < revoked_at + 80_000 {
        a.stopping.insert(acme.clone());
        a.renew(&mut w);
    }
    let timeout_and_session = 74_500..76_000;
    assert!(timeout_and_session.contains(&(w.now.mono_ms - revoked_at)));
}

/// A rollback, or an old log, has entries of leaders that gave pending partitions back.
#[test]
fn replay_still_gives_a_pending_partition_back_and_marks_an_outdated_one() {
    let (mut w, mut a) = start(&["acme", "bolt"], true, None);
    let (acme, bolt) = (partition(&w, "acme"), partition(&w, "bolt"));
    change_value(&mut w, "bolt");
    for away in [true, false] {
        DETOURS[0].1(&mut w, away);
        a.renew(&mut w);
    }
    let pending = &w.member("a").pending;
    assert_eq!((pending[&acme].is_outdated, pending[&bolt].is_outdated), (false, true));
    let mut last_token = w.shard.state().last_token;
    let give_back = Reconciled {
        revision: AssignmentRevision(last_token + 1),
        granted: vec![(acme.clone(), FencingToken(last_token + 2))],
        ..baton_coordinator::reconcile::unchanged_step(&a.member.id, w.member("a"))
    };
    let mut group = Some(Arc::new(w.group().clone()));
    let record = Record::Reconciled(Box::new(give_back));
    replay::apply_record(&mut group, &record, &mut last_token).unwrap();
    assert_eq!(group.unwrap().owners[&acme].state, OwnerState::Assigned);
}

/// Twelve keys on `a`, whose key k0 restarts or was removed, and never finishes stopping.
fn start_with_slow_release(assignor: &str, is_removed: bool) -> (ShardHarness, SlowWorker) {
    let keys: Vec<String> = (0..12).map(|n| format!("k{n}")).collect();
    let (mut w, mut a) = start(&Vec::from_iter(keys.iter().map(String::as_str)), true, None);
    w.set_config(Setting::Assignor, Some(Setting::Assignor.parse(assignor).unwrap()));
    let patient = Heartbeat { rebalance_timeout_ms: Some(3_600_000), ..a.request() };
    w.heartbeat(patient).unwrap();
    match is_removed {
        true => drop(send(&mut w, change(&[], &["k0"])).unwrap()),
        false => change_value(&mut w, "k0"),
    }
    a.renew(&mut w);
    (w, a)
}

#[test]
fn the_next_round_of_moves_waits_for_moves_but_not_for_a_restart_or_a_removal() {
    for is_removed in [false, true] {
        let (mut w, mut a) = start_with_slow_release("weighted", is_removed);
        w.set_config(Setting::MovesMax, Some(1));
        let mut b = SlowWorker::join(&mut w, "b", true, None);
        for round in 1..=5 {
            for _ in 0..3 {
                a.renew(&mut w);
                b.renew(&mut w);
            }
            assert_eq!(w.group().target[&b.member.id].len(), round);
            a.finish_except(&mut w, &["k0"]);
            b.renew(&mut w);
            assert_eq!(b.member.owned.len(), round);
        }
        assert!(names(&w, &a.stopping).contains(&"k0".to_string()));
    }
}

#[test]
fn moves_by_load_do_not_wait_for_a_restart_or_a_removal() {
    use baton_coordinator::types::load::{LoadReport, LoadUnit};
    for is_removed in [false, true] {
        let (mut w, mut a) = start_with_slow_release("load", is_removed);
        let mut b = SlowWorker::join(&mut w, "b", true, None);
        a.renew(&mut w);
        a.finish_except(&mut w, &["k0"]);
        let hot = a.member.owned.clone();
        for _ in 0..60 {
            w.advance(2_000);
            for worker in [&mut a, &mut b] {
                let rate = |p: &Partition| (p.clone(), if hot.contains(p) { 10.0 } else { 1.0 });
                let values = worker.member.owned.iter().map(rate).collect();
                let load = Some(LoadReport { unit: LoadUnit::Own, values, rest: 0.0 }.into());
                w.heartbeat(Heartbeat { load, ..worker.request() }).unwrap();
                worker.finish_except(&mut w, &["k0"]);
            }
        }
        assert_eq!(names(&w, &a.stopping), ["k0"]);
        assert!(!b.member.owned.is_disjoint(&hot), "{:?}", names(&w, &b.member.owned));
    }
}
