//! Every assignor with every combination of constraints, with weights and two topics.

use crate::common::*;
use baton_coordinator::assign::{Assignment, assignor_named};

const MAXIMUMS: u64 = 1;
const GIVE_UPS: u64 = 2;
const CAPACITIES: u64 = 4;
const MOVES_MAX: u64 = 8;
const ZONES: u64 = 16;

fn draw(seed: u64) -> AssignmentInput {
    let (mut r, has) = (Rng(seed), |constraint| seed & constraint > 0);
    let count = r.range(1, 9) as i32;
    let mut input = AssignmentInput {
        topics: [("a".into(), count), ("b".into(), count)].into(),
        moves_max: has(MOVES_MAX).then_some(2),
        ..Default::default()
    };
    let members: Vec<MemberId> = (0..r.range(2, 5)).map(|n| format!("m{n}").into()).collect();
    for m in &members {
        input.subscriptions.insert(m.clone(), topics(&["a", "b"]));
        input.racks.insert(m.clone(), r.below(2).to_string());
        input.capacities.extend(has(CAPACITIES).then(|| (m.clone(), r.below(4) as u32)));
        if has(MAXIMUMS) && r.pct(60) {
            input.maximums.insert(m.clone(), r.range(1, 7) as usize);
        }
    }
    for p in (0..count).flat_map(|n| ["a", "b"].map(|t| Partition::new(t, n))) {
        input.weights.insert(p.clone(), if r.pct(30) { r.range(2, 6) as u32 } else { 1 });
        input.zones.extend(has(ZONES).then(|| (p.clone(), [r.below(2).to_string()].into())));
        input.previous.entry(format!("m{}", r.below(6)).into()).or_default().insert(p.clone());
        for m in members.iter().filter(|_| has(GIVE_UPS) && r.pct(15)) {
            input.given_up.entry(m.clone()).or_default().insert(p.clone());
        }
    }
    input
}

/// The target that the group reaches without another event.
fn settle(name: &str, input: &mut AssignmentInput) -> Assignment {
    for _ in 0..20 {
        let (target, inputs) = compute_target(name, input);
        let placed = target.values().flatten().count();
        assert_eq!(placed + inputs.unplaced as usize, input.weights.len());
        input.previous = target.clone();
        if !inputs.moves_left {
            return target;
        }
    }
    panic!("{name} keeps moving partitions: {input:?}");
}

fn check(name: &str, input: &AssignmentInput, target: &Assignment) -> Result<(), String> {
    let (uses_loads, is_range) = (assignor_named(name).uses_loads(), name == "range");
    let weight = |p: &Partition| if uses_loads { input.weights[p] } else { 1 };
    let capacity = |m| input.capacities.get(m).copied().filter(|_| uses_loads).unwrap_or(1);
    let load = |m| target[m].iter().map(weight).sum::<u32>();
    let has_room = |m, more| input.maximums.get(m).is_none_or(|max| target[m].len() + more <= *max);
    let is_complete = target.values().flatten().count() == input.weights.len();
    if let Some(m) = target.keys().find(|m| !has_room(*m, 0) || !is_complete && has_room(*m, 1)) {
        return Err(format!("{m} exceeds its maximum, or wastes room"));
    }
    for (from, p) in target.iter().flat_map(|(m, own)| own.iter().map(move |p| (m, p))) {
        let in_unit = |q: &&Partition| *q == p || is_range && q.partition == p.partition;
        let unit: Vec<&Partition> = input.weights.keys().filter(in_unit).collect();
        let gave_up =
            |m| input.given_up.get(m).is_some_and(|all| unit.iter().any(|p| all.contains(p)));
        for to in target.keys().filter(|to| has_room(*to, unit.len())) {
            let after = load(to) + unit.iter().map(|p| weight(p)).sum::<u32>();
            let is_lower = after * capacity(from) < load(from) * capacity(to);
            if !unit.iter().all(|p| target[from].contains(p)) {
                return Err(format!("{p} is split from its unit, although {to} has room"));
            }
            if !gave_up(to) && (gave_up(from) || is_lower) {
                return Err(format!("{p} should move from {from} to {to}"));
            }
        }
    }
    Ok(())
}

#[test]
fn targets_respect_constraints_are_balanced_and_stay() {
    let mut wrong = Vec::new();
    for (seed, name) in (0..640).flat_map(|seed| ASSIGNOR_NAMES.map(|name| (seed, name))) {
        let mut input = draw(seed);
        let target = settle(name, &mut input);
        let mut result = check(name, &input, &target);
        // The assignor may improve on a repaired target by exchanges, but these must end.
        let exchanges = name == "rack-aware" && !input.zones.is_empty()
            || assignor_named(name).uses_loads() && !input.maximums.is_empty();
        let rounds = if exchanges { 3 } else { 0 };
        let last = (0..rounds).fold(target.clone(), |_, _| settle(name, &mut input));
        if settle(name, &mut input) != last {
            result = Err(format!("the next target is {:?}", input.previous));
        }
        wrong.extend(result.err().map(|why| format!("{name}, seed {seed}: {why}: {target:?}")));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_full_member_makes_room_for_a_topic_that_only_it_subscribes_to() {
    let input = AssignmentInput {
        topics: [("a".into(), 2), ("b".into(), 4)].into(),
        subscriptions: [("x".into(), topics(&["a", "b"])), ("y".into(), topics(&["b"]))].into(),
        previous: [("x".into(), partition_set(&[("b", 0), ("b", 1)]))].into(),
        maximums: [("x".into(), 2)].into(),
        ..Default::default()
    };
    for name in ASSIGNOR_NAMES {
        assert_eq!(compute_target(name, &input).1.unplaced, 0, "{name}");
    }
}
