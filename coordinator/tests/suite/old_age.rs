//! What a group keeps after many deployments: tombstones and history.

use crate::common::*;
use baton_coordinator::{footprint, records::Record};

const MINUTE: u64 = 60_000;

/// Each worker joins, gets all partitions and leaves.
fn deploy(w: &mut ShardHarness, workers: std::ops::Range<u32>) {
    for n in workers {
        let mut m = HttpMember::new(&format!("m{n}"), &["t"]);
        w.join(&mut m);
        w.settle(&mut [&mut m]);
        assert_eq!(m.owned.len(), 4, "worker {n}");
        w.request(m.leave_request()).unwrap();
    }
}

#[test]
fn tombstones_expire_after_an_hour_if_the_budget_needs_room() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    deploy(&mut w, 0..200);
    w.advance(180 * MINUTE);
    assert_eq!(w.group().fenced.len(), 200, "there is room");
    w.budget = w.shard.state_bytes() * 3 / 2;
    w.run();
    w.advance(59 * MINUTE);
    deploy(&mut w, 200..203);
    assert_eq!(w.group().fenced.len(), 203);
    w.advance(12 * MINUTE);
    assert_eq!(w.group().fenced.len(), 3);
    w.budget = 1_000;
    w.run();
    w.advance(20 * MINUTE);
    assert_eq!(footprint::of_former_members(w.group()), 0, "a full budget waits for one sweep");
}

#[test]
fn restarts_do_not_use_up_the_reserve() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    w.budget = 16 << 10;
    deploy(&mut w, 0..300);
}

#[test]
fn forgotten_join_evicts_nobody() {
    for is_from_0_4 in [true, false] {
        for (leaves, successor) in
            [(true, "a"), (false, "a"), (true, "b"), (false, "b"), (true, "c")]
        {
            let (mut w, mut a) = (ShardHarness::new(&[("t", 4)]), HttpMember::new("a", &["t"]));
            if is_from_0_4 {
                w.omits = |record| matches!(record, Record::Claimants { .. });
            }
            let join = |m: &HttpMember| Heartbeat {
                predecessor_dead: true,
                instance_id: Some("i".into()),
                ..m.join_request()
            };
            let late = join(&a);
            a.apply(&w.heartbeat(late.clone()).unwrap());
            if successor == "c" {
                // The new group only sees a join without `predecessor_dead`.
                w.request(Command::RemoveMember { member: a.id.clone() }).unwrap();
                w.request(Command::DeleteGroup { force: true }).unwrap();
                w.join(&mut a);
            }
            if leaves {
                w.request(a.leave_request()).unwrap();
            }
            let tombstones = |w: &ShardHarness| w.group().fenced.len() + w.group().departed.len();
            w.advance(120 * MINUTE);
            assert_eq!(tombstones(&w), 1);
            assert!(!is_from_0_4 || w.group().claimants.is_none());
            w.omits = |_| false;
            w.budget = 1_000;
            w.advance(120 * MINUTE);
            assert_eq!(tombstones(&w), 0);

            w.budget = u64::MAX;
            let mut next = HttpMember::new(successor, &["t"]);
            for process in [1, 2] {
                next.incarnation = Incarnation(process);
                w.heartbeat(join(&next)).expect("a new process replaces its predecessor");
                w.heartbeat(late.clone()).expect_err("the late copy does not");
                assert_eq!(w.member(successor).incarnation, next.incarnation);
            }
        }
    }
}

#[test]
fn trimming_changes_nothing_but_the_history() {
    for quarantined in [None, Some("a bug".to_string())] {
        let mut w = ShardHarness::new(&[("t", 4)]);
        deploy(&mut w, 0..5);
        let mut expected = Group { quarantined, ..w.group().clone() };
        let groups = [("g".into(), expected.clone().into())].into();
        w.shard.replace_state(ShardState { groups, ..w.shard.state().head() });
        w.shard.lead(1, 2, w.now);
        w.advance(MINUTE);
        w.shard.trim_history([("g".into(), 5), ("deleted".into(), 5)].into());
        w.run();
        expected.history.first = 5;
        assert_eq!(*w.group(), expected);
        assert_eq!(w.history.keys().next().unwrap().1, 5);
        assert!(!w.shard.take_changes().1.is_empty(), "a checkpoint stores it");
    }
}
