//! Members with `max_partitions`.

use crate::{common::*, upcoming::*};
use baton_coordinator::decide::*;

#[test]
fn what_does_not_fit_stays_unowned_and_the_overview_says_why() {
    let mut w = harness(5);
    let two = |h: &mut Heartbeat| h.profile.max_partitions = Some(2);
    let [mut a, mut b] = ["a", "b"].map(|id| Worker::join_with(&mut w, id, two));
    prepare(&mut w, &mut [&mut a, &mut b]);
    assert_eq!((a.member.owned.len(), b.member.owned.len()), (2, 2));
    let overview =
        group_overview(w.group(), &w.metadata, OverviewTimes { wall_ms: 0, shard_ms: 0 });
    let text =
        "no member has room for 1 partition: start more workers, or raise their `max_partitions`";
    assert_eq!(overview.problem.unwrap().text, text);
    let mut c = Worker::join_with(&mut w, "c", two);
    prepare(&mut w, &mut [&mut a, &mut b, &mut c]);
    assert_eq!((w.group().owners.len(), w.group().target_inputs.unplaced), (5, 0));
}

/// For every assignor: no maximum is exceeded, room is used, and no partition loses its owner to one
/// that had none. With `uniform` the others are even, and the next target is the same.
#[test]
fn every_assignor_respects_random_maximums() {
    for (seed, name) in (0..800).zip(ASSIGNOR_NAMES.into_iter().cycle()) {
        let mut r = Rng(seed);
        let count = r.range(1, 30) as usize;
        let topics_of = [("t".into(), count as i32)].into();
        let mut input = AssignmentInput { topics: topics_of, ..Default::default() };
        for m in (0..r.range(1, 6)).map(|n| MemberId::from(format!("m{n}"))) {
            input.maximums.extend(r.pct(60).then(|| (m.clone(), r.range(1, 8) as usize)));
            input.subscriptions.insert(m, topics(&["t"]));
            let (target, inputs) = compute_target(name, &input);
            let max = |m| input.maximums.get(m).copied().unwrap_or(count);
            let room: usize = target.keys().map(max).sum();
            let placed: BTreeSet<&Partition> = target.values().flatten().collect();
            assert!(target.iter().all(|(m, own)| own.len() <= max(m)), "{seed}");
            assert_eq!(target.values().flatten().count(), count.min(room), "{seed}");
            assert_eq!(placed.len() + inputs.unplaced as usize, count, "{seed}");
            assert!(input.previous.values().flatten().all(|p| placed.contains(p)), "{seed}");
            let most = target.values().map(BTreeSet::len).max().unwrap();
            let is_even =
                target.iter().all(|(m, own)| own.len() == max(m) || own.len() + 1 >= most);
            input.previous = target;
            if name == "uniform" {
                assert!(is_even, "{seed}: {:?}", input.previous);
                assert_eq!(compute_target(name, &input).0, input.previous, "{seed}");
            }
        }
    }
}

/// A member that is passed over after a failure has room for what fits nowhere else.
#[test]
fn no_partition_stays_unowned_while_a_subscriber_has_room() {
    for seed in 0..30 {
        let mut r = Rng(seed);
        let mut w = ShardHarness::new(&[("t", r.range(1, 3) as i32), ("u", 4), ("v", 4)]);
        let mut all = [("a", "t", r.range(1, 4)), ("b", "t", r.range(1, 2)), ("c", "v", 99)]
            .map(|(id, topic, max)| (HttpMember::new(id, &[topic, "u"]), max as u32));
        for round in 0..12 {
            for (m, max) in all.iter_mut().take(round + 1) {
                let mut h = if m.epoch == 0 { m.join_request() } else { m.heartbeat_request() };
                (h.obeys_taken, h.profile.max_partitions) = (true, (m.epoch == 0).then_some(*max));
                h.give_up
                    .extend(m.owned.last().filter(|_| r.pct(20)).map(|p| (p.clone(), "x".into())));
                m.apply(&w.heartbeat(h).unwrap());
                w.advance(200);
            }
            let g = w.group();
            let placed =
                g.target.values().flat_map(|own| own.iter()).filter(|p| p.topic.as_str() == "t");
            let is_full = |(m, max): &(HttpMember, u32)| {
                g.target.get(&m.id).is_some_and(|own| own.len() == *max as usize)
            };
            let is_complete = placed.count() == g.topics[&"t".into()].partitions as usize;
            assert!(
                round == 0 || is_complete || all[..2].iter().all(is_full),
                "{seed}: {:?}",
                g.target
            );
        }
    }
}
