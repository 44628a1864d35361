//! Members give up many partitions: all of them because their database is down, or one alone.

use crate::{common::*, statements::*};

/// Workers that give up each partition that they fail at.
struct Workers {
    w: ShardHarness,
    all: Vec<HttpMember>,
    /// The number of partitions given up so far.
    given_up: usize,
}

impl Workers {
    fn new(partitions: i32) -> Workers {
        let (w, all) = members(["a", "b", "c"], partitions);
        Workers { w, all: all.into(), given_up: 0 }
    }
    /// One member gives up those of its partitions that `fails` selects.
    fn step(&mut self, i: usize, fails: impl Fn(&Partition) -> bool) {
        let m = &mut self.all[i];
        let failed: Vec<Partition> = m.owned.iter().filter(|p| fails(p)).cloned().collect();
        m.owned.retain(|p| !failed.contains(p));
        self.given_up += failed.len();
        let give_up = failed.into_iter().map(|p| (p, "no database".into())).collect();
        let v = self.w.heartbeat(Heartbeat { give_up, ..states(m) }).expect("accepted");
        m.apply(&v);
        self.settle();
    }
    fn settle(&mut self) {
        renew_all(&mut self.w, &mut self.all.iter_mut().collect::<Vec<_>>());
    }
    fn wait(&mut self, ms: u64) {
        for _ in 0..ms / 5_000 {
            self.w.advance(5_000);
            self.settle();
        }
    }
    fn join(&mut self, id: &str) {
        let mut m = HttpMember::new(id, &["t"]);
        self.w.join(&mut m);
        self.all.push(m);
        self.settle();
    }
    fn leave(&mut self, i: usize) {
        let m = self.all.remove(i);
        self.w.request(m.leave_request()).expect("it leaves");
        self.settle();
    }
    /// Members that have failed get working partitions again within ten minutes.
    fn assert_evens_out(&mut self, partitions: usize, case: &str) {
        let end = self.w.now.mono_ms + 605_000;
        while self.w.group().target_inputs.is_provisional() && self.w.now.mono_ms < end {
            self.wait(5_000);
        }
        self.settle();
        self.assert_balanced(partitions, case);
    }
    fn shares(&self) -> Vec<usize> {
        self.all.iter().map(|m| m.owned.len()).collect()
    }
    #[track_caller]
    fn assert_balanced(&self, partitions: usize, case: &str) {
        let (shares, floor) = (self.shares(), partitions / self.all.len());
        assert!(shares.iter().all(|n| (floor..=floor + 1).contains(n)), "{case}: {shares:?}");
        assert_eq!(shares.iter().sum::<usize>(), partitions, "{case}");
    }
}

/// The outage can end after any member's turn.
#[test]
fn the_group_is_balanced_after_an_outage_of_any_length() {
    for partitions in [3, 7, 12] {
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            for turns in 1..=7 {
                let case = format!("{partitions} partitions, {turns} turns of {order:?}");
                let mut g = Workers::new(partitions);
                order.iter().cycle().take(turns).for_each(|i| g.step(*i, |_| true));
                g.assert_evens_out(partitions as usize, &case);
                g.join("d");
                g.assert_evens_out(partitions as usize, &format!("{case}, a join"));
                g.leave(0);
                g.assert_evens_out(partitions as usize, &format!("{case}, a leave"));
            }
        }
    }
}

#[test]
fn a_member_that_alone_is_broken_loses_its_partitions_and_gets_no_more() {
    for after_outage in [false, true] {
        let mut g = Workers::new(60);
        if after_outage {
            (0..6).for_each(|turn| g.step(turn % 3, |_| true));
            g.wait(60_000);
        }
        g.given_up = 0;
        for _ in 0..30 {
            g.step(0, |_| true);
            g.wait(5_000);
        }
        assert_eq!(g.shares(), [0, 30, 30]);
        assert!(g.given_up <= 60, "it interrupts no partition twice: {}", g.given_up);
    }
}

/// Every member gives that partition up, which is no outage.
#[test]
fn a_partition_that_fails_everywhere_does_not_excuse_a_broken_member() {
    let mut g = Workers::new(12);
    let is_bad = |p: &Partition| p.partition == 5;
    for _ in 0..10 {
        g.step(0, |_| true);
        g.step(1, is_bad);
        g.step(2, is_bad);
    }
    assert!(g.all[0].owned.iter().all(is_bad), "{:?}", g.all[0].owned);
}

#[test]
fn a_requested_rebalance_returns_partitions_to_a_repaired_member() {
    let mut g = Workers::new(12);
    (0..5).for_each(|_| g.step(0, |_| true));
    assert_eq!(g.shares(), [0, 6, 6]);
    g.w.request(Command::Rebalance).expect("accepted");
    g.settle();
    assert_eq!(g.shares(), [4, 4, 4]);
}
