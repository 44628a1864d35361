use super::MOMENT;
use crate::admission::allowance::Allowance;
use std::time::Duration;
use tokio::time::Instant;

/// Ends a period `delay_ms` after its planned time. Returns how many of 1,000 waiting commits the
/// next period admits.
fn next_period(allowance: &mut Allowance, delay_ms: u64, now: &mut Instant) -> usize {
    let took = allowance.period() + Duration::from_millis(delay_ms);
    *now += took;
    allowance.end_period(took, *now);
    let mut admitted = 0;
    while allowance.has_room() && admitted < 1_000 {
        allowance.spend(1);
        admitted += 1;
    }
    admitted
}

#[test]
fn the_allowance_doubles_until_the_backlog_stands_then_rests_and_grows_slowly() {
    let (mut allowance, mut now) = (Allowance::default(), Instant::now());
    let mut admitted = |delays_ms: &[u64]| -> Vec<_> {
        delays_ms.iter().map(|ms| next_period(&mut allowance, *ms, &mut now)).collect()
    };
    assert_eq!(admitted(&[0, 0, 50, 0]), [64, 128, 256, 512]);
    assert_eq!(admitted(&[100; 6]), [512, 512, 512, 512, 512, 0]);
    let [first, second] = admitted(&[0, 0])[..] else { unreachable!() };
    // About 500 were admitted in each 110 ms, and a delay of twice the limit halves that pace.
    assert!((200..300).contains(&first), "{first}");
    assert_eq!(second, first + 1 + first / 16);
    let recovered = admitted(&[0; 20]);
    assert_eq!(recovered[19], 2 * recovered[18], "{recovered:?}");
    assert_eq!(allowance.period(), MOMENT);
}

#[test]
fn pauses_cut_nothing_and_do_not_prolong_an_overload() {
    // The time in which the node catches up counts as part of the pause.
    for (pause_ms, every_ms) in [(60, 250), (150, 1_000), (300, 500), (10_000, 10_200)] {
        for begins_overloaded in [false, true] {
            let (mut allowance, mut now) = (Allowance::default(), Instant::now());
            for _ in 0..3 * usize::from(begins_overloaded) {
                next_period(&mut allowance, 400, &mut now);
            }
            assert_eq!(allowance.is_strained(now), begins_overloaded);
            let end = now + Duration::from_secs(60);
            while now < end {
                let resumed = now;
                while now - resumed < Duration::from_millis(every_ms - pause_ms) {
                    next_period(&mut allowance, 0, &mut now);
                }
                next_period(&mut allowance, pause_ms, &mut now);
                let is_calm = !begins_overloaded || now + Duration::from_secs(50) > end;
                assert!(!is_calm || !allowance.is_strained(now), "{pause_ms} in {every_ms}");
            }
        }
    }
}

#[test]
fn a_little_work_continues_although_every_period_is_late() {
    let (mut allowance, mut now) = (Allowance::default(), Instant::now());
    let admitted = [400; 7].map(|ms| next_period(&mut allowance, ms, &mut now));
    assert_eq!(admitted, [64, 0, 0, 4, 0, 0, 4]);
}

/// A model of a node with 3 % of a core. Heartbeats and refusals take four fifths of that, and a
/// commit takes 15 ms of its time. The flood begins with a backlog.
#[test]
fn a_flood_lets_a_small_node_work_off_its_backlog() {
    let (mut allowance, mut now) = (Allowance::default(), Instant::now());
    // This period has caused the backlog.
    next_period(&mut allowance, 600, &mut now);
    let (mut backlog_ms, mut commits) = (600_u64, 0);
    let end = now + Duration::from_secs(30);
    while now < end {
        let began = now;
        let admitted = next_period(&mut allowance, backlog_ms, &mut now) as u64;
        let spare_ms = (now - began).as_millis() as u64 / 5;
        backlog_ms = backlog_ms.saturating_sub(spare_ms) + 15 * admitted;
        commits += admitted;
        assert!(backlog_ms <= 600, "the backlog has grown to {backlog_ms} ms");
    }
    assert!(backlog_ms < 200 && commits > 200, "{backlog_ms} ms behind after {commits} commits");
}

#[test]
fn an_unused_allowance_decays_until_the_periods_can_pause() {
    let (mut allowance, mut now) = (Allowance::default(), Instant::now());
    for _ in 0..8 {
        next_period(&mut allowance, 0, &mut now);
    }
    assert!((0..100).any(|_| !allowance.end_period(allowance.period(), now)));
    assert_eq!(next_period(&mut allowance, 0, &mut now), 64);
}
