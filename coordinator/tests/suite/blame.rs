//! Whether a key or its worker is blamed, and what moves as a result (rule 47).

use crate::{common::*, diagnostics::describe, statements::states};
use baton_coordinator::types::{keys::*, upcoming::Profile};

/// Workers that give a key up as soon as it fails.
#[derive(Clone)]
struct Workers {
    w: ShardHarness,
    all: Vec<HttpMember>,
    /// For the workers that join next.
    profile: Profile,
}

impl Workers {
    fn new(assignor: u64, workers: usize, keys: i32) -> Workers {
        let mut g =
            Workers { w: ShardHarness::new(&[]), all: Vec::new(), profile: Profile::default() };
        g.w.set_config(Setting::Assignor, Some(assignor));
        (0..keys).for_each(|n| g.add_key(n));
        (0..workers).for_each(|_| g.join());
        g.run(4, |_, _| false);
        g
    }

    fn add_key(&mut self, n: i32) {
        let add = [(format!("k{n}").into(), None)].into();
        let change = KeysChange { add, ..KeysChange::default() };
        self.w.request(Command::Keys(KeysCommand::Change(change))).unwrap();
    }

    fn join(&mut self) {
        self.w.advance(200);
        let mut m = HttpMember::new(&format!("w{}", self.w.now.mono_ms), &[KEYS_TOPIC]);
        m.apply(
            &self
                .w
                .heartbeat(Heartbeat { profile: self.profile.clone(), ..m.join_request() })
                .unwrap(),
        );
        self.all.push(m);
    }

    fn run(&mut self, seconds: u64, fails: impl Fn(i32, FencingToken) -> bool) {
        for _ in 0..seconds {
            self.w.advance(1_000);
            for m in &mut self.all {
                let owners = &self.w.group().owners;
                let failed = m
                    .owned
                    .extract_if(.., |p| owners.get(p).is_some_and(|o| fails(p.partition, o.token)));
                let give_up = failed.map(|p| (p, "it fails".into())).collect();
                m.apply(&self.w.heartbeat(Heartbeat { give_up, ..states(m) }).unwrap());
            }
        }
    }

    /// Every 2 s another of the 120 keys goes offline for 5 s.
    fn run_with_flapping_keys(&mut self, seconds: u64) {
        for _ in 0..seconds {
            let second = self.w.now.mono_ms / 1_000;
            let is_offline = |n: i32| (0..5).any(|ago| (second - ago) / 2 * 37 % 120 == n as u64);
            self.run(1, |n, _| is_offline(n));
        }
    }

    fn flap_until(&mut self, is_done: impl Fn(&[usize]) -> bool) {
        for _ in 0..15 {
            if is_done(&self.shares(|_| true)) {
                return;
            }
            self.run_with_flapping_keys(1);
        }
        panic!("the shares are {:?}", self.shares(|_| true));
    }

    fn drain_first(&mut self) {
        self.drain(0, true);
    }

    fn drain(&mut self, worker: usize, draining: bool) {
        let (members, racks) = ([self.all[worker].id.clone()].into(), BTreeSet::new());
        self.w.request(Command::Drain(Drain { members, racks, draining })).unwrap();
    }

    fn tokens(&self) -> BTreeSet<FencingToken> {
        self.w.group().owners.values().map(|o| o.token).collect()
    }

    fn shares(&self, counts: impl Fn(i32) -> bool) -> Vec<usize> {
        self.all.iter().map(|m| m.owned.iter().filter(|p| counts(p.partition)).count()).collect()
    }

    fn is_failing(&self) -> bool {
        !self.w.shard.stalled_groups(None, self.w.now).is_empty()
    }
}

pub fn assignors() -> impl Iterator<Item = u64> {
    1..=ASSIGNOR_NAMES.len() as u64
}

#[test]
fn a_new_worker_gets_its_share_of_the_healthy_keys() {
    for assignor in assignors() {
        let mut g = Workers::new(assignor, 3, 15);
        g.run(10, |n, _| n < 3);
        g.join();
        g.run(25, |n, _| n < 3);
        assert_eq!(g.shares(|n| n >= 3), [3; 4], "{assignor}");
    }
}

#[test]
fn a_few_flapping_keys_hold_up_neither_drains_nor_a_new_worker() {
    for assignor in assignors() {
        let mut g = Workers::new(assignor, 3, 120);
        g.run_with_flapping_keys(120);
        for worker in 0..3 {
            g.drain(worker, true);
            g.flap_until(|shares| shares[worker] == 0);
            g.drain(worker, false);
            g.run_with_flapping_keys(15);
        }
        // At some of these moments, the first keys that the new worker gets are all offline.
        for _ in 0..4 {
            let mut joined = g.clone();
            joined.join();
            // About 40 keys have not run long enough to count as recovered. The others are balanced.
            joined.flap_until(|shares| shares[3] >= 18);
            g.run_with_flapping_keys(1);
        }
    }
}

#[test]
fn a_worker_stays_trusted_while_a_fifth_of_its_keys_fail() {
    for (failures, is_trusted) in [(8, true), (10, false)] {
        let mut g = Workers::new(1, 3, 120);
        g.run(60, |_, _| false);
        let doomed: Vec<_> = g.all[0].owned.iter().take(failures).map(|p| p.partition).collect();
        let old = g.tokens();
        g.run(20, |n, token| doomed.contains(&n) && old.contains(&token));
        assert_eq!(describe(&mut g.w).health.failing_members.is_empty(), is_trusted, "{failures}");
    }
}

#[test]
fn an_overtaken_heartbeat_does_not_end_the_failure_of_a_key_that_has_just_moved() {
    let mut g = Workers::new(1, 2, 2);
    let (old, key) = (g.tokens(), g.all[0].owned.first().unwrap().clone());
    for _ in 0..5 {
        if !g.all[1].owned.contains(&key) {
            g.run(1, |n, token| n == key.partition && old.contains(&token));
        }
    }
    let (partitions, error) = (vec![key.partition], Some("it fails".into()));
    let stalled = vec![StallReport { topic: key.topic.clone(), partitions, error }];
    g.w.heartbeat(Heartbeat { stalled, ..states(&g.all[1]) }).unwrap();
    for (ms, failing) in [(5, 1), (1_000, 0)] {
        g.w.advance(ms);
        g.w.heartbeat(states(&g.all[1])).unwrap();
        assert_eq!(describe(&mut g.w).health.failing, failing);
    }
}

#[test]
fn a_worker_that_fails_most_of_many_keys_gets_no_others() {
    for assignor in assignors() {
        let mut g = Workers::new(assignor, 3, 120);
        let doomed: Vec<_> = g.all[0].owned.iter().skip(15).map(|p| p.partition).collect();
        let old = g.tokens();
        g.run(120, |n, token| doomed.contains(&n) && old.contains(&token));
        // The first target after the failures can still move a probe there.
        let kept = g.shares(|n| !doomed.contains(&n))[0];
        assert!((15..=16).contains(&kept), "{assignor}: {kept}");
    }
}

#[test]
fn many_running_keys_do_not_excuse_a_failed_start() {
    for assignor in assignors() {
        let mut g = Workers::new(assignor, 3, 120);
        let old = g.tokens();
        g.add_key(120);
        g.run(5, |_, token| !old.contains(&token));
        let running = &old & &g.tokens();
        g.join();
        g.run(60, |_, token| !old.contains(&token));
        assert!(running.difference(&g.tokens()).count() <= 1, "{assignor}");
    }
}

#[test]
fn the_failure_of_a_new_key_moves_no_working_key() {
    for (assignor, keys) in assignors().flat_map(|a| [(a, 6), (a, 7), (a, 8)]) {
        let mut g = Workers::new(assignor, 3, keys);
        g.add_key(keys);
        g.run(3, |_, _| false);
        // `range` has shifted the other keys for the new one, which may have left them uneven.
        let shares = g.shares(|n| n < keys);
        let is_uneven = assignor == 2 && shares[0] > shares[2] + 1;
        let before = g.tokens();
        g.run(20, |n, _| n == keys);
        assert_eq!(
            before.difference(&g.tokens()).count(),
            1 + usize::from(is_uneven),
            "{assignor}, {keys} keys"
        );
    }
}

#[test]
fn one_working_key_is_risked_until_a_start_succeeds_or_an_operator_rebalances() {
    for (assignor, is_repaired) in assignors().flat_map(|a| [(a, true), (a, false)]) {
        let mut g = Workers::new(assignor, 4, 16);
        g.w.request(g.all.remove(0).leave_request()).unwrap();
        let old = g.tokens();
        g.run(5, |_, token| !old.contains(&token));
        let running = &old & &g.tokens();
        g.join();
        g.run(30, |_, token| !old.contains(&token));
        assert!(running.difference(&g.tokens()).count() <= 1, "{assignor}");
        if is_repaired {
            g.run(120, |_, _| false);
            assert_eq!(g.shares(|_| true), [4; 4], "{assignor}");
        } else if running.len() == 12 {
            g.w.request(Command::Rebalance).unwrap();
            g.run(3, |_, _| false);
            assert!(running.difference(&g.tokens()).count() > 1, "{assignor}");
        }
    }
}

#[test]
fn a_group_is_not_stable_while_a_drain_waits_for_a_start() {
    let mut g = Workers::new(1, 3, 18);
    g.run(14, |n, _| n == 0);
    g.drain_first();
    // From now on, the failing key hangs and starts no rebalance.
    let seconds = (1..30).find(|_| {
        g.run(1, |_, _| false);
        describe(&mut g.w).state == GroupState::Stable
    });
    assert!(seconds > Some(5), "{seconds:?}");
    assert_eq!(g.shares(|_| true)[0], 0);
}

#[test]
fn a_key_that_is_given_up_yields_its_room_to_a_healthy_one() {
    for assignor in assignors() {
        let mut g = Workers::new(assignor, 0, 7);
        g.profile.max_partitions = Some(2);
        (0..3).for_each(|_| g.join());
        g.run(4, |_, _| false);
        let bad = g.all[0].owned.first().unwrap().partition;
        g.run(30, |n, _| n == bad);
        assert_eq!(g.shares(|n| n != bad), [2; 3], "{assignor}");
    }
}

#[test]
fn a_key_that_has_worked_elsewhere_moves_warm_from_the_member_that_gave_it_up() {
    let mut g = Workers::new(1, 2, 1);
    let old = g.tokens();
    g.run(20, |_, token| old.contains(&token));
    assert_eq!(g.shares(|_| true), [0, 1]);
    g.w.request(g.all.remove(1).leave_request()).unwrap();
    g.run(3, |_, _| false);
    g.profile.prepares = true;
    g.join();
    g.drain_first();
    g.run(3, |_, _| false);
    assert_eq!(g.shares(|_| true), [1, 0]);
    assert!(g.w.group().has_planned_moves());
}

#[test]
fn keys_that_are_suspected_together_are_separated() {
    for assignor in assignors() {
        let mut g = Workers::new(assignor, 4, 32);
        let mut suspects: BTreeSet<Partition> = (0..32).map(key_partition).collect();
        for _ in 0..2 {
            let victim = g.all.iter().position(|m| m.owned.contains(&key_partition(0))).unwrap();
            suspects = &suspects & &g.all.remove(victim).owned;
            g.join();
            g.run(25, |_, _| false);
        }
        let shares = g.shares(|n| suspects.contains(&key_partition(n)));
        assert!(shares.iter().all(|n| *n <= suspects.len().div_ceil(4)), "{assignor}: {shares:?}");
    }
}

#[test]
fn a_move_is_no_recovery_even_if_the_handler_hangs_for_minutes() {
    let mut g = Workers::new(1, 3, 3);
    for shown_for in [70, 200] {
        let tokens = g.tokens();
        g.run(shown_for, |n, token| n == 0 && tokens.contains(&token));
        assert!(g.is_failing());
        g.run(130, |_, _| false);
        assert!(!g.is_failing());
    }
}

#[test]
fn a_lone_singleton_is_failing_between_its_starts_until_one_succeeds() {
    let mut g = Workers::new(1, 0, 0);
    for (start, fails) in [true, true, true, false].into_iter().enumerate() {
        let mut m = HttpMember::new(&format!("w{start}"), &[KEYS_TOPIC]);
        m.apply(&g.w.heartbeat(Heartbeat { singleton: true, ..m.join_request() }).unwrap());
        g.all.push(m);
        g.run(1, |_, _| fails);
        g.w.request(g.all.remove(0).leave_request()).unwrap();
        g.w.advance(12_000);
        let stalls = g.w.shard.stalled_groups(None, g.w.now);
        assert_eq!(stalls.values().any(|s| s.problem.is_some()), fails, "start {start}");
    }
}

#[test]
fn a_quick_failure_ends_soon_on_the_next_owner() {
    let mut g = Workers::new(1, 2, 2);
    g.add_key(2);
    g.run(1, |_, _| false);
    let tokens = g.tokens();
    g.run(3, |n, token| n == 2 && tokens.contains(&token));
    assert!(g.is_failing());
    g.run(7, |_, _| false);
    assert!(!g.is_failing());
}

#[test]
fn a_key_that_every_member_has_given_up_moves_at_most_twice_a_minute() {
    let mut g = Workers::new(1, 2, 1);
    g.run(10, |_, _| true);
    let (mut moves, mut shares) = (0, g.shares(|_| true));
    for _ in 0..120 {
        g.run(1, |_, _| true);
        let new = g.shares(|_| true);
        if new != [0, 0] && new != shares {
            (moves, shares) = (moves + 1, new);
        }
    }
    assert!((2..=5).contains(&moves), "{moves}");
}
