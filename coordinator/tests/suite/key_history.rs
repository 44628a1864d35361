//! Key changes cannot flush the history (rule 29).

use crate::{
    common::*,
    keys::{change, send},
    placement::{add, start},
};
use baton_coordinator::types::{
    history_kind::HistoryKind,
    key_history::{DAILY_MAX, DAILY_SUSPENSIONS_MAX, SUMMARY_MS},
};

const HOUR_MS: u64 = 3_600_000;
const STEP_MS: u64 = 60_000;

/// Three members with long sessions replace a key every minute.
struct Day {
    h: ShardHarness,
    members: Vec<HttpMember>,
    changes: usize,
}

impl Day {
    fn begin(prepare: impl Fn(&mut ShardHarness)) -> Day {
        let mut h = ShardHarness::new(&[]);
        h.set_config(Setting::SessionTimeout, Some(2 * STEP_MS));
        prepare(&mut h);
        let (h, members) = start(h, 6);
        Day { h, members: members.into(), changes: 0 }
    }

    fn change_a_key(&mut self) {
        let (old, new) = (format!("k{}", self.changes), format!("k{}", self.changes + 6));
        send(&mut self.h, change(&[&new], &[&old])).unwrap();
        self.changes += 1;
        self.reconcile();
    }

    fn reconcile(&mut self) {
        for _ in 0..3 {
            self.h.advance(200);
            self.members.iter_mut().for_each(|member| drop(self.h.renew(member)));
        }
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            self.change_a_key();
            self.h.advance(STEP_MS - 600);
        }
    }

    fn records(&self, from: usize) -> Vec<&HistoryRecord> {
        let all = self.h.records(from);
        all.filter_map(|r| if let Record::History(h) = r { Some(&**h) } else { None }).collect()
    }
}

fn use_range(h: &mut ShardHarness) {
    let range = Setting::Assignor.parse("range").unwrap();
    h.set_config(Setting::Assignor, Some(range));
}

#[test]
fn a_day_of_changes_writes_its_limit_and_then_summaries_on_every_path() {
    for prepare in [|_: &mut ShardHarness| {}, use_range] {
        let mut day = Day::begin(prepare);
        let from = day.h.log.len();
        day.run(24 * HOUR_MS);
        let (summaries, listed): (Vec<_>, Vec<_>) =
            day.records(from).into_iter().partition(|r| r.kind == HistoryKind::KeysSummary);
        assert!((DAILY_MAX - 10..=DAILY_MAX).contains(&listed.len()), "{}", listed.len());
        assert!(summaries.len() > 200 && summaries.iter().all(|r| r.is_incomplete()));
        assert!(summaries.is_sorted_by(|a, b| a.at_ms + SUMMARY_MS <= b.at_ms));
        let cause = &summaries[9].cause;
        assert!(cause.contains("5 added, 5 removed, 0 changed, including k"), "{cause}");
        assert!(day.h.history.values().any(|r| r.kind == HistoryKind::Joined));

        let from = day.h.log.len();
        day.run(2 * HOUR_MS);
        assert!(day.records(from).iter().any(|r| r.kind == HistoryKind::Keys), "a new day");
    }
}

#[test]
fn a_crash_and_its_moves_are_listed_among_omitted_changes() {
    for prepare in [|_: &mut ShardHarness| {}, use_range] {
        let mut day = Day::begin(prepare);
        day.run(3 * HOUR_MS);
        let (from, dead) = (day.h.log.len(), day.members.remove(0));
        day.run(HOUR_MS);
        let records = day.records(from);
        let crash = records.iter().find(|r| r.kind == HistoryKind::Expired).unwrap();
        assert_eq!(crash.member, Some(dead.id));
        assert!(records.iter().any(|r| r.kind == HistoryKind::Stable));
        assert!(records.iter().flat_map(|r| &r.moved).any(|moved| moved.to.is_some()));
        assert!(records.len() < 12 + 15, "{records:#?}");
    }
}

#[test]
fn key_changes_during_a_long_rebalance_are_limited_too() {
    let mut day = Day::begin(|_| {});
    day.run(3 * HOUR_MS);
    day.h.request(Command::RemoveMember { member: day.members.remove(0).id }).unwrap();
    let from = day.h.log.len();
    for n in 0..100 {
        add(&mut day.h, &format!("new{n}-"), 1);
        day.h.advance(200);
        day.members.iter_mut().for_each(|member| drop(day.h.renew(member)));
    }
    assert!(day.h.group().rebalancing_since.is_some() && day.h.group().owners.len() > 100);
    assert!(day.records(from).len() < 5, "{:#?}", day.records(from));
}

#[test]
fn a_new_leader_continues_the_count_and_a_read_shows_what_is_not_summarized_yet() {
    let mut day = Day::begin(|_| {});
    day.run(3 * HOUR_MS);
    day.change_a_key();
    day.h.shard = Shard::restore(1, Limits::default(), &day.h.shard.snapshot()).unwrap();
    day.h.pass_metadata();
    day.h.shard.lead(2, 2, day.h.now);
    let read = day.h.request(Command::History { since: 0, key: None, until: None });
    let Ok(Response::HistoryAt { unwritten: Some(summary), .. }) = read else { panic!("{read:?}") };
    assert!(summary.is_incomplete() && summary.revision == day.h.group().revision);
    assert!(!summary.cause.contains("added"), "the summary repeats the counts");
    let read = day.h.request(Command::History { since: summary.revision, key: None, until: None });
    assert!(matches!(read, Ok(Response::HistoryAt { unwritten: None, .. })), "{read:?}");

    let from = day.h.log.len();
    day.run(SUMMARY_MS + STEP_MS);
    let kinds: Vec<_> = day.records(from).iter().map(|r| r.kind.clone()).collect();
    assert!(!kinds.is_empty() && kinds.iter().all(|kind| *kind == HistoryKind::KeysSummary));
}

#[test]
fn suspensions_are_listed_until_they_are_too_frequent_for_an_operator() {
    let mut day = Day::begin(|_| {});
    day.run(3 * HOUR_MS);
    let (from, key) = (day.h.log.len(), KeyName::from(format!("k{}", day.changes).as_str()));
    for _ in 0..300 {
        let suspend = KeysChange { suspend: [key.clone()].into(), ..KeysChange::default() };
        let resume = KeysChange { resume: [key.clone()].into(), ..KeysChange::default() };
        for change in [suspend, resume] {
            send(&mut day.h, change).unwrap();
            day.reconcile();
        }
    }
    let records = day.records(from);
    let is_action = |kind| matches!(kind, &HistoryKind::KeysSuspended | &HistoryKind::KeysResumed);
    assert_eq!(records.iter().filter(|r| is_action(&r.kind)).count(), DAILY_SUSPENSIONS_MAX);
    assert!(records.len() < 5 * DAILY_SUSPENSIONS_MAX, "{}", records.len());
    assert!(day.h.history.values().any(|r| r.kind == HistoryKind::Joined));
}
