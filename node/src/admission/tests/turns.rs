use super::{COMMIT, line};
use crate::admission::{
    Line, RETRY_AFTER, Work,
    queue::Turn,
    rooms::{Place, Rooms},
    turns::{CONNECTIONS, Entry, Turns},
};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

const CONNECTION: Work = Work::Connection { has_tls: true };
const LARGE: Work = Work::Commit { offsets: 5_000 };

/// A node that admits as little as it can, because every other period is late twice over.
struct Starved {
    turns: Turns,
    now: Instant,
    is_shedding: bool,
    waiting: Vec<(&'static str, Turn)>,
}

impl Starved {
    /// It is resting.
    fn new() -> Starved {
        let (turns, now) = (Turns::new(Rooms::new(1, 512)), Instant::now());
        let mut node = Starved { turns, now, is_shedding: false, waiting: Vec::new() };
        node.next_period(500);
        node.next_period(500);
        node
    }

    fn push(&mut self, work: Work, line: &Line, label: &'static str) {
        match self.turns.enter(work, line, work.patience(), self.is_shedding, self.now) {
            Entry::Waiting(turn) => self.waiting.push((label, turn)),
            Entry::Admitted(_) => panic!("{label} did not wait"),
        }
    }

    /// The labels of the work that the next period admits.
    fn next_period(&mut self, delay_ms: u64) -> Vec<&'static str> {
        let took = self.turns.allowance.period() + Duration::from_millis(delay_ms);
        self.now += took;
        self.turns.next_period(took, self.is_shedding, self.now);
        let admitted = self.waiting.extract_if(.., |(_, turn)| turn.try_recv().is_ok());
        admitted.map(|(label, _)| label).collect()
    }

    /// Ends the rest, in a period that admits a cost of 4.
    fn end_rest(&mut self) -> Vec<&'static str> {
        assert!(self.next_period(0).is_empty());
        self.next_period(0)
    }

    /// A period that is on time, but after which the allowance does not grow.
    fn next_small_period(&mut self) -> Vec<&'static str> {
        [self.next_period(500), self.next_period(500), self.end_rest()].concat()
    }
}

#[test]
fn the_group_that_has_spent_least_goes_first_and_a_client_that_has_gone_takes_no_turn() {
    let mut node = Starved::new();
    (0..20).for_each(|_| node.push(COMMIT, &line("a"), "flood"));
    node.push(COMMIT, &line("b"), "gone");
    node.waiting.pop();
    assert_eq!(node.end_rest(), ["flood"; 4]);
    (0..3).for_each(|_| node.push(COMMIT, &line("b"), "quiet"));
    assert_eq!(node.next_period(60), ["flood", "quiet", "quiet", "quiet"]);
}

#[test]
fn large_work_delays_no_quiet_group() {
    for work in [LARGE, Work::Change { items: 100_000 }, Work::KafkaCommits { offsets: 5_000 }] {
        let mut node = Starved::new();
        (0..32).for_each(|n| node.push(work, &line(&format!("flood{}", n % 8)), "large"));
        assert_eq!(node.end_rest(), ["large"], "it runs on credit");
        for _ in 0..10 {
            (0..2).for_each(|_| node.push(COMMIT, &line("quiet"), "quiet"));
            assert_eq!(node.next_period(0), ["quiet"; 2], "{work:?}");
        }
    }
}

#[test]
fn busy_groups_share_by_cost() {
    let mut node = Starved::new();
    let work = [("small", COMMIT, 20_000), ("large", Work::Commit { offsets: 1_584 }, 200)];
    for (name, work, count) in work {
        (0..count).for_each(|_| node.push(work, &line(name), name));
    }
    node.end_rest();
    let mut costs = BTreeMap::<_, usize>::new();
    for label in (0..300).flat_map(|_| node.next_small_period()) {
        *costs.entry(label).or_default() += if label == "large" { 100 } else { 1 };
    }
    assert!(costs["small"].abs_diff(costs["large"]) * 4 < costs["small"], "{costs:?}");
}

#[test]
fn kinds_take_turns_within_a_group() {
    let mut node = Starved::new();
    (0..9).for_each(|_| node.push(Work::Repetition, &line("a"), "heartbeat"));
    (0..2).for_each(|_| node.push(COMMIT, &line("a"), "commit"));
    assert_eq!(node.end_rest(), ["heartbeat", "heartbeat", "commit", "commit"]);
}

#[test]
fn the_newest_connections_get_a_third_however_many_groups_wait() {
    let mut node = Starved::new();
    (0..99).for_each(|n| node.push(COMMIT, &line(&n.to_string()), "commit"));
    ["old", "new"].into_iter().for_each(|label| node.push(CONNECTION, &CONNECTIONS, label));
    assert_eq!(node.end_rest(), ["commit", "commit", "new"]);
}

#[test]
fn work_that_never_gets_a_turn_does_not_pile_up() {
    let mut node = Starved::new();
    (0..1_000).for_each(|n| node.push(COMMIT, &line(&n.to_string()), "gone"));
    node.waiting.clear();
    node.next_period(500);
    assert_eq!(node.turns.kept(), 0);
}

#[test]
fn a_lone_request_passes_in_every_period() {
    for work in [COMMIT, LARGE, Work::Join, Work::Status] {
        let mut node = Starved::new();
        node.is_shedding = true;
        let (request, group) = (node.turns.count(), line("g"));
        let entry = node.turns.enter(work, &group, work.patience(), true, node.now);
        assert!(matches!(entry, Entry::Admitted(_)), "{work:?}");
        drop(entry);
        node.push(work, &group, "next");
        assert_eq!(node.next_period(300), ["next"]);
        let _requests = [request, node.turns.count()];
        node.push(work, &group, "one of two");
        assert!(node.next_period(300).is_empty(), "{work:?}");
    }
}

#[test]
fn a_starved_node_admits_joins_together_before_the_first_one_gives_up() {
    let mut node = Starved::new();
    node.is_shedding = true;
    (0..100).for_each(|n| node.push([Work::Join, Work::Rejoin][n % 2], &line("g"), "join"));
    node.push(COMMIT, &line("g"), "commit");
    assert_eq!(node.end_rest(), ["commit"], "other work continues");
    let batches: Vec<_> = (0..8).map(|_| node.next_period(0).len()).collect();
    assert_eq!(batches, [0, 0, 0, 0, 0, 0, 64, 0]);
    assert!(!node.turns.allowance.has_room(), "later periods pay for the batch");
}

#[test]
fn joins_are_gathered_only_while_the_node_sheds_load() {
    let mut node = Starved::new();
    node.push(Work::Join, &line("g"), "join");
    assert_eq!(node.end_rest(), ["join"]);
}

#[test]
fn refused_clients_return_the_later_the_more_their_group_has() {
    let mut node = Starved::new();
    node.push(COMMIT, &line("flood"), "commit");
    node.end_rest();
    node.next_period(0);
    let mut book = |group| node.turns.book_retry(COMMIT, &line(group), RETRY_AFTER);
    let pauses: Vec<_> = (0..1_000).map(|_| book("flood")).collect();
    assert!(pauses[0] < RETRY_AFTER && pauses[999] == RETRY_AFTER, "{:?}", pauses[0]);
    assert!(book("quiet") < RETRY_AFTER);
}

#[test]
fn a_shard_has_room_for_limited_work_and_none_overtakes_what_waits_for_it() {
    let (mut turns, now, group) = (Turns::new(Rooms::new(1, 1)), Instant::now(), line("g"));
    let mut enter = |work| -> Result<Option<Place>, Turn> {
        match turns.enter(work, &group, work.patience(), false, now) {
            Entry::Admitted(place) => Ok(place),
            Entry::Waiting(turn) => Err(turn),
        }
    };
    let large = enter(Work::Commit { offsets: 500 }).expect("any commit fits into an idle shard");
    let mut waiting = enter(COMMIT).unwrap_err();
    let _join = enter(Work::Join).expect("joins have their own room");
    assert!(enter(Work::Join).is_err() && enter(Work::Rejoin).is_ok());
    drop(large);
    assert!(enter(COMMIT).is_err());
    turns.next_period(turns.allowance.period(), false, now);
    assert!(waiting.try_recv().is_ok());
}
