//! Histories with a known result, and small random histories compared with brute force.

use super::{
    groups::{self, Groups},
    offsets::{OffsetOp, Offsets, Value},
    settings::{self, Settings},
    topics::Topics,
    *,
};

fn v(n: i64) -> Value {
    Value::of(n)
}
fn call<O>(op: O, invoked: u64, returned: u64) -> RecordedCall<O> {
    RecordedCall { op, invoked, end: CallOutcome::Returned(returned) }
}
fn open<O>(op: O, invoked: u64) -> RecordedCall<O> {
    RecordedCall { op, invoked, end: CallOutcome::Unknown }
}
fn commit(token: u64, seq: u64, n: i64) -> OffsetOp {
    OffsetOp::Commit { token, seq, value: v(n) }
}
fn fetch(n: i64) -> OffsetOp {
    OffsetOp::Fetch { found: (n >= 0).then(|| v(n)) }
}
fn assert_linearizable(calls: &[RecordedCall<OffsetOp>]) {
    assert_eq!(check::<Offsets>(calls, STEPS), Linearizability::Linearizable);
}
fn assert_not_linearizable(calls: &[RecordedCall<OffsetOp>], which: usize) {
    assert!(
        matches!(
            check::<Offsets>(calls, STEPS),
            Linearizability::Not { call, .. } if call == which
        ),
        "{:?}",
        check::<Offsets>(calls, STEPS)
    );
}

#[test]
fn fetch_sees_earlier_acknowledged_commits() {
    assert_linearizable(&[
        call(fetch(-1), 0, 1),
        call(commit(1, 1, 10), 2, 3),
        call(fetch(10), 4, 5),
    ]);
    assert_not_linearizable(&[call(commit(1, 1, 10), 2, 3), call(fetch(-1), 4, 5)], 1);
    assert_not_linearizable(
        &[call(commit(1, 1, 10), 2, 3), call(commit(1, 2, 11), 4, 5), call(fetch(10), 6, 7)],
        2,
    );
    assert_not_linearizable(&[call(fetch(10), 0, 1), call(commit(1, 1, 10), 2, 3)], 0);
}

#[test]
fn overlapping_calls_take_effect_in_either_order() {
    assert_linearizable(&[call(commit(1, 1, 10), 0, 9), call(fetch(-1), 1, 2)]);
    assert_linearizable(&[call(commit(1, 1, 10), 0, 9), call(fetch(10), 1, 2)]);
    // Two calls that touch at one instant overlap.
    assert_linearizable(&[call(commit(1, 1, 10), 0, 5), call(fetch(-1), 5, 6)]);
    // Once a fetch has seen the commit, later fetches see it too.
    assert_not_linearizable(
        &[call(commit(1, 1, 10), 0, 9), call(fetch(10), 1, 2), call(fetch(-1), 3, 4)],
        2,
    );
}

#[test]
fn call_with_unknown_outcome_takes_effect_later_or_never() {
    assert_linearizable(&[
        open(commit(1, 1, 10), 0),
        call(fetch(-1), 1, 2),
        call(fetch(-1), 900, 901),
    ]);
    assert_linearizable(&[
        open(commit(1, 1, 10), 0),
        call(fetch(-1), 1, 2),
        call(fetch(10), 900, 901),
    ]);
    // It takes effect once, and not before it starts.
    assert_not_linearizable(
        &[open(commit(1, 1, 10), 0), call(fetch(10), 1, 2), call(fetch(-1), 3, 4)],
        2,
    );
    assert_not_linearizable(&[call(fetch(10), 1, 2), open(commit(1, 1, 10), 3)], 0);
    // After a later commit of the same member it cannot take effect any more.
    assert_not_linearizable(
        &[open(commit(1, 1, 10), 0), call(commit(1, 2, 11), 1, 2), call(fetch(10), 3, 4)],
        2,
    );
    // Two of them take effect in the order of their sequence numbers.
    assert_linearizable(&[
        open(commit(1, 1, 10), 0),
        open(commit(1, 2, 11), 0),
        call(fetch(10), 1, 2),
        call(fetch(11), 3, 4),
    ]);
    assert_not_linearizable(
        &[
            open(commit(1, 1, 10), 0),
            open(commit(1, 2, 11), 0),
            call(fetch(11), 1, 2),
            call(fetch(10), 3, 4),
        ],
        3,
    );
    // A fetch without a response proves nothing.
    assert_linearizable(&[open(fetch(77), 0), call(fetch(-1), 1, 2)]);
}

#[test]
fn commit_with_an_older_token_or_number_is_refused() {
    assert_not_linearizable(&[call(commit(2, 1, 10), 0, 1), call(commit(1, 9, 11), 2, 3)], 1);
    assert_not_linearizable(&[call(commit(2, 5, 10), 0, 1), call(commit(2, 4, 11), 2, 3)], 1);
    // A retry of the same commit.
    assert_linearizable(&[
        call(commit(2, 5, 10), 0, 1),
        call(commit(2, 5, 10), 2, 3),
        call(fetch(10), 4, 5),
    ]);
}

#[test]
fn calls_of_administrators_are_visible_to_later_fetches() {
    let before = [call(commit(1, 3, 10), 0, 1)];
    let with = |more: &[RecordedCall<OffsetOp>]| [&before[..], more].concat();
    assert_linearizable(&with(&[call(OffsetOp::Set { value: v(2) }, 2, 3), call(fetch(2), 4, 5)]));
    assert_not_linearizable(
        &with(&[call(OffsetOp::Set { value: v(2) }, 2, 3), call(fetch(10), 4, 5)]),
        2,
    );
    assert_linearizable(&with(&[call(OffsetOp::Clear, 2, 3), call(fetch(-1), 4, 5)]));
    assert_not_linearizable(&with(&[call(OffsetOp::Clear, 2, 3), call(fetch(10), 4, 5)]), 2);
    // Deleting a topic removes its offsets some time later, including those committed in the
    // meantime.
    let again = RecordedCall { op: OffsetOp::Clear, invoked: 2, end: CallOutcome::Repeats };
    assert_linearizable(&with(&[
        again.clone(),
        call(fetch(10), 4, 5),
        call(fetch(-1), 6, 7),
        call(commit(1, 4, 12), 8, 9),
        call(fetch(-1), 10, 11),
    ]));
    assert_not_linearizable(&with(&[again, call(fetch(-1), 6, 7), call(fetch(10), 8, 9)]), 3);
}

#[test]
fn metadata_of_an_offset_is_checked() {
    let said = |text: &str| Value { offset: 5, metadata: text.into() };
    let history = |found| {
        [
            call(OffsetOp::Commit { token: 1, seq: 1, value: said("a") }, 0, 1),
            call(OffsetOp::Fetch { found: Some(found) }, 2, 3),
        ]
    };
    assert_linearizable(&history(said("a")));
    assert_not_linearizable(&history(said("b")), 1);
}

#[test]
fn topics_grow_and_are_deleted() {
    use super::topics::TopicOp::*;
    let assert_linearizable = |calls: &[RecordedCall<topics::TopicOp>]| {
        check::<Topics>(calls, STEPS) == Linearizability::Linearizable
    };
    assert!(assert_linearizable(&[
        call(Declare { partitions: 3 }, 0, 1),
        call(Get { found: Some(3) }, 2, 3),
        open(Declare { partitions: 5 }, 4),
        call(Get { found: Some(5) }, 6, 7),
        call(Delete, 8, 9),
        call(Get { found: None }, 10, 11)
    ]));
    assert!(!assert_linearizable(&[
        call(Declare { partitions: 3 }, 0, 1),
        call(Declare { partitions: 4 }, 2, 3),
        call(Get { found: Some(3) }, 4, 5)
    ]));
    assert!(!assert_linearizable(&[
        call(Declare { partitions: 4 }, 0, 1),
        call(Declare { partitions: 3 }, 2, 3)
    ]));
    assert!(!assert_linearizable(&[
        call(Declare { partitions: 4 }, 0, 1),
        call(Delete, 2, 3),
        call(Get { found: Some(4) }, 4, 5)
    ]));
}

/// A linear congruential generator. The limits on the number of histories below depend on its
/// sequence.
struct Lcg(u64);
impl Lcg {
    fn below(&mut self, below: u64) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % below
    }
}

/// Tries every order of the calls, with every choice of the calls with an unknown outcome.
fn brute_force<M: Model>(calls: &[RecordedCall<M::Op>], state: &M::State, taken: u32) -> bool {
    let returned =
        |k: usize| if let CallOutcome::Returned(at) = calls[k].end { at } else { u64::MAX };
    let open: Vec<usize> = (0..calls.len()).filter(|k| taken & 1 << k == 0).collect();
    if open.iter().all(|k| returned(*k) == u64::MAX) {
        return true;
    }
    // A call that started after another had returned comes after it.
    let first = open.iter().map(|k| returned(*k)).min().unwrap_or(u64::MAX);
    open.iter().filter(|k| calls[**k].invoked <= first).any(|k| {
        M::step(state, &calls[*k].op).is_some_and(|s| {
            let again = calls[*k].end == CallOutcome::Repeats;
            // A repeating call stays available. It is only tried where it changes the state.
            if again {
                s != *state && brute_force::<M>(calls, &s, taken)
            } else {
                brute_force::<M>(calls, &s, taken | 1 << k)
            }
        })
    })
}

#[test]
fn offset_histories_have_the_same_result_as_brute_force() {
    let mut random = Lcg(7);
    let (mut yes, mut no) = (0, 0);
    for round in 0..30_000 {
        let calls: Vec<RecordedCall<OffsetOp>> = (0..1 + random.below(6))
            .map(|_| {
                let op = match random.below(10) {
                    0..=3 => commit(1 + random.below(2), random.below(3), random.below(3) as i64),
                    4 => OffsetOp::Set { value: v(random.below(3) as i64) },
                    5 => OffsetOp::Clear,
                    _ => fetch(random.below(4) as i64 - 1),
                };
                let invoked = random.below(12);
                let end = match random.below(4) {
                    0 if !Offsets::is_read(&op) => CallOutcome::Unknown,
                    1 if op == OffsetOp::Clear => CallOutcome::Repeats,
                    _ => CallOutcome::Returned(invoked + 1 + random.below(5)),
                };
                RecordedCall { op, invoked, end }
            })
            .collect();
        let truth = brute_force::<Offsets>(&calls, &Offsets::initial(), 0);
        match check::<Offsets>(&calls, STEPS) {
            Linearizability::Linearizable => {
                assert!(truth, "round {round}: wrongly accepted: {calls:?}")
            }
            Linearizability::Not { why, .. } => assert!(!truth, "round {round}: {why}: {calls:?}"),
            Linearizability::Undecided => panic!("round {round}: undecided: {calls:?}"),
        }
        if truth { yes += 1 } else { no += 1 }
    }
    assert!(yes > 5_000 && no > 5_000, "{yes} linearizable, {no} not: too few of one kind");
}

#[test]
fn topic_histories_have_the_same_result_as_brute_force() {
    use super::topics::TopicOp::*;
    let mut random = Lcg(11);
    let (mut yes, mut no) = (0, 0);
    for round in 0..20_000 {
        let calls: Vec<RecordedCall<topics::TopicOp>> = (0..1 + random.below(6))
            .map(|_| {
                let op = match random.below(5) {
                    0 | 1 => Declare { partitions: 1 + random.below(3) as i32 },
                    2 => Delete,
                    _ => Get { found: Some(random.below(4) as i32).filter(|n| *n > 0) },
                };
                let invoked = random.below(12);
                let end = if random.below(3) == 0 && !Topics::is_read(&op) {
                    CallOutcome::Unknown
                } else {
                    CallOutcome::Returned(invoked + 1 + random.below(5))
                };
                RecordedCall { op, invoked, end }
            })
            .collect();
        let truth = brute_force::<Topics>(&calls, &None, 0);
        assert_eq!(
            check::<Topics>(&calls, STEPS) == Linearizability::Linearizable,
            truth,
            "round {round}: {calls:?}"
        );
        if truth { yes += 1 } else { no += 1 }
    }
    assert!(yes > 3_000 && no > 3_000, "{yes} linearizable, {no} not: too few of one kind");
}

/// A linearizable history of a busy partition with several clients and lost responses.
fn busy_history(calls: u64, clients: u64, lost_of_ten: u64) -> Vec<RecordedCall<OffsetOp>> {
    let mut random = Lcg(calls * 31 + clients);
    let (mut free, mut made, mut value, mut seq) =
        (vec![0u64; clients as usize], Vec::new(), None, 0);
    let mut now = 0u64;
    for n in 0..calls {
        // The call takes effect at `now`. Each client has one call at a time.
        now += 10;
        let client = random.below(clients) as usize;
        let invoked = free[client].max(now.saturating_sub(random.below(60)));
        let returned = now + random.below(60);
        if invoked > now {
            continue;
        }
        free[client] = returned + 1;
        if n % 3 == 0 {
            seq += 1;
            let op = commit(1, seq, seq as i64);
            let lost = random.below(10) < lost_of_ten;
            // Half of the calls without a response took effect.
            if !lost || random.below(2) == 0 {
                value = Some(v(seq as i64));
            }
            made.push(if lost { open(op, invoked) } else { call(op, invoked, returned) });
        } else {
            made.push(call(OffsetOp::Fetch { found: value.clone() }, invoked, returned));
        }
    }
    made
}

#[test]
fn long_histories_need_few_steps() {
    for (calls, clients, lost) in [(600, 3, 0), (600, 6, 3), (2_000, 4, 5), (900, 8, 2)] {
        let history = busy_history(calls, clients, lost);
        assert!(history.len() > 200);
        // A limit on steps instead of time: 100,000 steps take some tens of ms.
        assert_eq!(
            check::<Offsets>(&history, 100_000),
            Linearizability::Linearizable,
            "{calls} calls of {clients} clients"
        );
        // A single outdated response is found.
        let mut wrong = history;
        let at = wrong.iter().rposition(|c| Offsets::is_read(&c.op)).unwrap();
        wrong[at].op = fetch(1);
        assert!(matches!(
            check::<Offsets>(&wrong, 100_000),
            Linearizability::Not { call, .. } if call == at
        ));
    }
}

#[test]
fn deleted_group_exists_only_after_it_is_created_again() {
    use groups::GroupOp::*;
    let check = |calls: &[RecordedCall<groups::GroupOp>]| check::<Groups>(calls, STEPS);
    let (yes, no) = (Get { found: true }, Get { found: false });
    assert_eq!(
        check(&[
            call(no.clone(), 0, 1),
            call(Create, 2, 3),
            call(yes.clone(), 4, 5),
            call(Delete, 6, 7),
            call(no.clone(), 8, 9)
        ]),
        Linearizability::Linearizable
    );
    assert!(matches!(
        check(&[call(Create, 0, 1), call(Delete, 2, 3), call(yes.clone(), 4, 5)]),
        Linearizability::Not { call: 2, .. }
    ));
    assert!(matches!(
        check(&[call(Create, 0, 1), call(no.clone(), 2, 3)]),
        Linearizability::Not { call: 1, .. }
    ));
    assert!(matches!(check(&[call(Delete, 0, 1)]), Linearizability::Not { call: 0, .. }));
    // A join without a response may have created the group again, and a deletion without one may
    // have removed it.
    assert_eq!(
        check(&[call(Create, 0, 1), open(Create, 1), call(Delete, 2, 3), call(yes.clone(), 4, 5)]),
        Linearizability::Linearizable
    );
    assert_eq!(
        check(&[call(Create, 0, 1), open(Delete, 1), call(no, 4, 5)]),
        Linearizability::Linearizable
    );
    // Many members that join at the same time need few steps.
    let crowd: Vec<RecordedCall<groups::GroupOp>> = (0..40)
        .map(|n| call(Create, 0, 100 + n))
        .chain((0..40).map(|n| call(yes.clone(), 50, 100 + n)))
        .collect();
    assert_eq!(super::check::<Groups>(&crowd, 10_000), Linearizability::Linearizable);
}

#[test]
fn setting_has_the_last_written_value() {
    use settings::SettingOp::*;
    let check = |calls: &[RecordedCall<settings::SettingOp>]| check::<Settings>(calls, STEPS);
    assert_eq!(
        check(&[call(Get { found: 45 }, 0, 1), call(Set(6), 2, 3), call(Get { found: 6 }, 4, 5)]),
        Linearizability::Linearizable
    );
    assert!(matches!(
        check(&[call(Set(6), 0, 1), call(Set(4), 2, 3), call(Get { found: 6 }, 4, 5)]),
        Linearizability::Not { call: 2, .. }
    ));
    assert_eq!(
        check(&[
            call(Set(6), 0, 1),
            open(Set(4), 2),
            call(Get { found: 6 }, 4, 5),
            call(Get { found: 4 }, 6, 7)
        ]),
        Linearizability::Linearizable
    );
    assert!(matches!(
        check(&[
            call(Set(6), 0, 1),
            open(Set(4), 2),
            call(Get { found: 4 }, 4, 5),
            call(Get { found: 6 }, 6, 7)
        ]),
        Linearizability::Not { call: 3, .. }
    ));
}
