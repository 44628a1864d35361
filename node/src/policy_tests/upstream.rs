//! Which node is blamed while three nodes probe Kafka.

use crate::{
    state::upstream_history::UpstreamHistory,
    view::{View, testing::STEADY_MS},
};
use baton_raft::NodeId;
use baton_testkit::Rng;
use std::time::Duration;
use tokio::time::Instant;

const TIMEOUT_MS: u64 = 3_000;
const QUICK: Option<u64> = Some(5);

/// The seconds in which each node is blamed. `answer_ms` says how long Kafka takes for the probe
/// that a node begins in some second. As in the gateway, a node probes once its last probe has ended.
fn blamed(seconds: u64, mut answer_ms: impl FnMut(NodeId, u64) -> Option<u64>) -> [Vec<u64>; 3] {
    let mut histories = [(); 3].map(|()| UpstreamHistory::new(STEADY_MS));
    let mut probes: [Option<(u64, Option<u64>)>; 3] = [None; 3];
    let mut blamed = [(); 3].map(|()| Vec::new());
    let mut view = View::healthy(3, "123");
    let start = Instant::now();
    for second in 0..seconds {
        let now = start + Duration::from_secs(second);
        for (node, (history, probe)) in (1..).zip(histories.iter_mut().zip(&mut probes)) {
            match probe.take_if(|(ends, _)| *ends <= second) {
                Some((_, Some(ms))) => history.record_answer(Duration::from_millis(ms), now),
                Some((_, None)) => history.record_silence(Duration::from_millis(TIMEOUT_MS), now),
                None => {}
            }
            probe.get_or_insert_with(|| {
                let took = answer_ms(node, second).filter(|ms| *ms < TIMEOUT_MS);
                (second + took.unwrap_or(TIMEOUT_MS).div_ceil(1_000), took)
            });
            view.status_mut(node).vitals_mut().upstream_link = Some(history.link(now));
        }
        for (node, seconds) in (1..).zip(&mut blamed) {
            seconds.extend(view.lacks_upstream(node).then_some(second));
        }
    }
    blamed
}

fn only_node_1(seconds: std::ops::Range<u64>) -> [Vec<u64>; 3] {
    [seconds.collect(), Vec::new(), Vec::new()]
}

#[test]
fn a_cut_is_named_after_three_probes_and_until_the_link_has_been_steady() {
    // The first cut begins before any link has been steady for long.
    for begin in [2, 60] {
        let cut = begin..begin + 60;
        let found =
            blamed(200, |node, second| QUICK.filter(|_| node != 1 || !cut.contains(&second)));
        assert_eq!(found, only_node_1(begin + 9..cut.end + 30));
    }
}

#[test]
fn a_flapping_link_stays_blamed_between_its_cuts() {
    for (down, up) in [(11, 5), (12, 12), (3, 20)] {
        let is_cut = |second| second >= 10 && (second - 10) % (down + up) < down;
        let found = blamed(300, |node, second| QUICK.filter(|_| node != 1 || !is_cut(second)));
        assert!(found[0][0] <= 10 + 2 * (down + up) + 3, "{down} s of {}: {found:?}", down + up);
        assert_eq!(found, only_node_1(found[0][0]..300));
    }
}

#[test]
fn one_short_cut_blames_no_node() {
    let found =
        blamed(90, |node, second| QUICK.filter(|_| node != 1 || !(40..46).contains(&second)));
    assert_eq!(found, only_node_1(0..0));
}

#[test]
fn a_kafka_that_is_slow_for_all_blames_no_node() {
    for (seed, (least, most)) in (1..).zip([(2_000, 4_000), (1_500, 3_500), (1_100, 9_000)]) {
        let mut random = Rng(seed);
        let is_slow = |second| (40..900).contains(&second);
        let found =
            blamed(
                1_000,
                |_, second| {
                    if is_slow(second) { Some(random.range(least, most)) } else { QUICK }
                },
            );
        assert_eq!(found, only_node_1(0..0), "{least} to {most} ms");
    }
}

/// Node 1 notices each outage first, and its end last.
#[test]
fn outages_of_kafka_blame_no_node() {
    for (down, up) in [(4, 40), (20, 10), (20, 45), (120, 100)] {
        let found = blamed(600, |node, second| {
            let margin = if node == 1 { 0 } else { 1 };
            QUICK.filter(|_| !(up + margin..up + down - margin).contains(&(second % (down + up))))
        });
        assert_eq!(found, only_node_1(0..0), "{down} s of {}", down + up);
    }
}
