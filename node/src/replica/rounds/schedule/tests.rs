use super::*;

/// A schedule for three shards, with a clock.
struct Test {
    schedule: Schedule,
    now: Instant,
}

impl Test {
    fn new(few: usize) -> Test {
        let now = Instant::now();
        Test { schedule: Schedule::new(3, few, now), now }
    }

    fn pass(&mut self, ms: u64) {
        self.now += Duration::from_millis(ms);
    }

    /// Each writer commits to the shard with its number, modulo 3.
    fn join(&mut self, writer: Writer) -> Place {
        self.schedule.join(writer as usize % 3, writer, self.now)
    }

    fn answer(&mut self, places: impl IntoIterator<Item = Place>) {
        places.into_iter().for_each(|place| self.schedule.answer(place, self.now));
    }

    fn start(&mut self) -> Option<Round> {
        self.schedule.start_round_if_due(self.now)
    }

    /// Starts a round for these writers, whose drivers finish their steps at once.
    fn run<const N: usize>(&mut self, writers: [Writer; N]) -> [Place; N] {
        let places = writers.map(|writer| self.join(writer));
        let round = self.start().expect("a round is due");
        for _ in round.awaited {
            self.schedule.end_step(round.number);
        }
        places
    }

    fn ms_to_deadline(&self) -> Option<u128> {
        self.schedule.deadline().map(|due| (due - self.now).as_millis())
    }

    /// Two writers have each committed twice in a row, in rounds of `ms`.
    fn with_prompt_writers(ms: u64) -> Test {
        let mut test = Test::new(1);
        for _ in 0..2 {
            let places = test.run([0, 1]);
            test.pass(ms);
            test.answer(places);
        }
        test
    }
}

#[test]
fn lone_writer_never_waits() {
    let mut test = Test::new(0);
    for _ in 0..5 {
        let place = test.run([0]);
        assert_eq!(test.ms_to_deadline(), None, "it needs no alarm either");
        test.pass(1);
        test.answer(place);
    }
}

#[test]
fn few_writers_do_not_wait_for_each_other() {
    let mut test = Test::new(2);
    let _running = [0, 1].map(|writer| test.run([writer]));
    let _third = test.join(2);
    assert_eq!(test.start(), None);
}

#[test]
fn commits_wait_until_the_running_round_is_answered() {
    let mut test = Test::new(1);
    let [first, second] = test.run([0, 3]);
    let _waiting = [1, 2].map(|writer| test.join(writer));
    test.pass(1);
    test.answer([first]);
    assert_eq!(test.start(), None);
    test.answer([second]);
    assert_eq!(test.start(), Some(Round { number: 2, awaited: vec![1, 2], others: vec![] }));
}

#[test]
fn round_lingers_for_prompt_writers() {
    let mut test = Test::with_prompt_writers(1);
    let _first = test.join(0);
    assert_eq!((test.start(), test.ms_to_deadline()), (None, Some(2)));
    let _second = test.join(1);
    assert_eq!(test.start().unwrap().awaited, [0, 1]);
}

#[test]
fn linger_ends_without_a_writer_that_has_stopped() {
    let mut test = Test::with_prompt_writers(10);
    let _first = test.join(0);
    assert_eq!(test.ms_to_deadline(), Some(LINGER_MAX.as_millis()));
    test.pass(5);
    assert_eq!(test.start().unwrap().awaited, [0]);
}

#[test]
fn nobody_waits_for_writers_that_pause() {
    let mut test = Test::new(1);
    for _ in 0..3 {
        test.pass(40);
        let places = test.run([0, 1]);
        test.pass(1);
        test.answer(places);
    }
    test.run([2]);
}

#[test]
fn stuck_shard_holds_up_one_round() {
    let mut test = Test::new(1);
    let stuck = test.run([0]);
    let waiting = [3, 1].map(|writer| test.join(writer));
    assert_eq!((test.start(), test.ms_to_deadline()), (None, Some(20)));
    test.pass(20);
    assert_eq!(test.start(), Some(Round { number: 2, awaited: vec![1], others: vec![0] }));

    let [also_stuck, healthy] = waiting;
    test.answer([healthy]);
    let healthy = test.run([1]);
    test.answer(healthy);

    test.answer(stuck.into_iter().chain([also_stuck]));
    let _recovered = test.join(0);
    assert_eq!(test.start().unwrap().awaited, [0]);
}

#[test]
fn slow_shard_gets_twice_the_time_of_the_first() {
    let mut test = Test::new(1);
    let [_slow, quick] = test.run([0, 1]);
    test.pass(3);
    test.answer([quick]);
    let _next = test.join(1);
    assert_eq!((test.start(), test.ms_to_deadline()), (None, Some(3)));
}

#[test]
fn proposals_wait_briefly_for_each_other() {
    let mut test = Test::new(1);
    let places = [0, 1].map(|writer| test.join(writer));
    test.start().unwrap();
    assert_eq!([test.schedule.end_step(1), test.schedule.end_step(1)], [true, false]);
    test.answer(places);

    let _places = [0, 1, 2].map(|writer| test.join(writer));
    test.start().unwrap();
    assert!(test.schedule.end_step(2));
    assert!(!test.schedule.stop_gathering_if_due(test.now));
    test.pass(2);
    assert!(test.schedule.stop_gathering_if_due(test.now));
    assert!(!test.schedule.end_step(2), "a late proposal leaves at once");
}

/// Callers join, give up and are answered in any order, and the alarm rings on time.
#[test]
fn no_commit_waits_longer_than_the_limit_and_nothing_is_left_over() {
    for seed in 1..=200_u64 {
        let mut state = seed;
        let mut random = |below: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) % below
        };
        let mut test = Test::new(random(4) as usize);
        let (mut places, mut held) = (Vec::new(), BTreeMap::new());
        for _ in 0..500 {
            match random(8) {
                0..3 => {
                    let place = test.join(random(12));
                    held.entry(place.shard).or_insert(test.now);
                    places.push(place);
                }
                3..7 if !places.is_empty() => {
                    let place = places.swap_remove(random(places.len() as u64) as usize);
                    if random(5) == 0 { test.schedule.cancel(place) } else { test.answer([place]) }
                }
                _ => {
                    let later = test.now + Duration::from_millis(random(12));
                    test.now = test.schedule.deadline().map_or(later, |d| d.clamp(test.now, later));
                }
            }
            assert!(held.values().all(|since| test.now <= *since + WAIT_MAX), "seed {seed}");
            test.schedule.stop_gathering_if_due(test.now);
            if let Some(round) = test.start() {
                held.retain(|s, _| !round.awaited.contains(s) && !round.others.contains(s));
                assert!(held.is_empty(), "seed {seed}");
            }
        }
        test.answer(places);
        let Schedule { callers, running_shards, shards, .. } = &test.schedule;
        assert_eq!((*callers, *running_shards), (0, 0), "seed {seed}");
        assert!(shards.iter().all(|s| s.waiting == 0 && s.unanswered == 0), "seed {seed}");
    }
}
