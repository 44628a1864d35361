//! Whether a key or its worker is blamed, and what moves as a result (rule 47).

use crate::{common::*, diagnostics::describe, statements::states};
use baton_coordinator::types::{keys::*, upcoming::Profile};

/// Workers that give a key up as soon as it fails.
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
                let failed = m.owned.extract_if(.., |p| fails(p.partition, owners[p].token));
                let give_up = failed.map(|p| (p, "it fails".into())).collect();
                m.apply(&self.w.heartbeat(Heartbeat { give_up, ..states(m) }).unwrap());
            }
        }
    }

    fn drain_first(&mut self) {
        let (members, racks) = ([self.all[0].id.clone()].into(), BTreeSet::new());
        self.w.request(Command::Drain(Drain { members, racks, draining: true })).unwrap();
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
