//! Quick takeover after an aborted long poll (rule 44).

use crate::{common::*, upcoming::harness};

const TIMEOUT_MS: u64 = 250;

struct Polling {
    w: ShardHarness,
    members: Vec<HttpMember>,
    polls: Vec<PollId>,
}

impl Polling {
    /// Stable members that have waited in long polls for 100 ms. The first may be static.
    fn new(count: usize, timeout_ms: u64, is_static: bool) -> Polling {
        let mut w = harness(8);
        w.set_config(Setting::TakeoverTimeout, Some(timeout_ms));
        let mut members: Vec<_> =
            (0..count).map(|n| HttpMember::new(&format!("m{n}"), &["t"])).collect();
        for (n, m) in members.iter_mut().enumerate() {
            let instance_id = (is_static && n == 0).then(|| "i".into());
            m.apply(&w.heartbeat(Heartbeat { instance_id, ..m.join_request() }).unwrap());
        }
        w.settle(&mut members.iter_mut().collect::<Vec<_>>());
        let mut this = Polling { w, members, polls: vec![PollId { node: 0, number: 0 }; count] };
        (0..count).for_each(|n| this.poll(n));
        this.w.advance(100);
        this
    }
    fn poll(&mut self, n: usize) {
        self.polls[n].number += 1;
        let (poll, wait_ms) = (Some(self.polls[n]), 2_000);
        let h = Heartbeat { poll, wait_ms, ..self.members[n].heartbeat_request() };
        let request =
            Request { budget_ms: Some(1_500), ..Request::new(GROUP.into(), Command::Heartbeat(h)) };
        self.w.shard.handle(
            Ticket(1_000 * (n as u64 + 1) + self.polls[n].number),
            request,
            self.w.now,
        );
        self.w.run();
    }
    fn notice(&self, n: usize) -> AbortedPoll {
        let member = self.members[n].id.clone();
        AbortedPoll { group: GROUP.into(), member, poll: self.polls[n], open_ms: 100 }
    }
    fn deliver(&mut self, notice: &AbortedPoll) {
        self.w.shard.poll_aborted(notice, self.w.now);
    }
    fn abort(&mut self, n: usize) {
        self.deliver(&self.notice(n));
    }
    /// The number of members that are gone after the timeout.
    fn removed(mut self) -> usize {
        self.w.advance(TIMEOUT_MS);
        self.members.len() - self.w.group().members.len()
    }
}

fn four() -> Polling {
    Polling::new(4, TIMEOUT_MS, false)
}

#[test]
fn others_get_the_partitions_after_the_timeout() {
    let mut p = four();
    p.abort(0);
    p.w.advance(TIMEOUT_MS - 1);
    assert_eq!(p.w.group().members.len(), 4);
    p.w.advance(1);
    let record = p.w.history.values().find(|h| h.kind.as_str() == "takeover").unwrap();
    assert_eq!((record.member.clone(), record.silent_ms()), (Some("m0".into()), Some(TIMEOUT_MS)));
    assert_eq!((p.w.group().members.len(), p.w.group().owners.len()), (3, 8));
    let returned = p.w.heartbeat(p.members[0].heartbeat_request());
    assert!(matches!(returned, Err(GroupError::UnknownMember { .. })), "{returned:?}");
}

#[test]
fn half_of_the_members_can_crash_together_but_not_more() {
    for (members, crashed, removed) in [(4, 2, 2), (4, 3, 0), (2, 1, 1), (1, 1, 0)] {
        let mut p = Polling::new(members, TIMEOUT_MS, false);
        (0..crashed).for_each(|n| p.abort(n));
        assert_eq!(p.removed(), removed, "{crashed} of {members}");
    }
}

#[test]
fn member_that_returns_last_after_a_restart_of_the_proxy_stays() {
    let mut p = four();
    (0..4).for_each(|n| p.abort(n));
    (1..4).for_each(|n| drop(p.w.renew(&mut p.members[n])));
    assert_eq!(p.removed(), 0);
}

#[test]
fn members_that_were_cut_off_between_two_polls_count_too() {
    let mut p = four();
    p.w.advance(1_900);
    p.poll(0);
    p.w.advance(10);
    p.abort(0);
    assert_eq!(p.removed(), 0);
}

/// In a rebalance most members have just sent a confirmation, which is no long poll.
#[test]
fn members_that_were_cut_off_after_an_immediate_heartbeat_count_too() {
    let mut p = four();
    (1..4).for_each(|n| drop(p.w.renew(&mut p.members[n])));
    p.abort(0);
    assert_eq!(p.removed(), 0);
}

#[test]
fn newer_heartbeat_clears_the_member_in_either_order() {
    for is_first in [true, false] {
        let mut p = four();
        let notice = p.notice(0);
        is_first.then(|| p.deliver(&notice));
        p.w.renew(&mut p.members[0]);
        (!is_first).then(|| p.deliver(&notice));
        assert_eq!(p.removed(), 0);
    }
}

#[test]
fn restarted_process_that_waits_for_the_member_id_does_not_clear_it() {
    let mut p = four();
    p.abort(0);
    let next = HttpMember { incarnation: Incarnation(1), ..HttpMember::new("m0", &["t"]) };
    assert!(matches!(p.w.heartbeat(next.join_request()), Err(GroupError::MemberIdInUse { .. })));
    assert_eq!(p.removed(), 1);
}

#[test]
fn sessions_decide_without_the_setting_for_static_members_and_beside_kafka_clients() {
    let mut mixed = four();
    mixed.w.join_kafka(&mut KafkaMember::new("k", &["t"]));
    for (mut p, members) in
        [(Polling::new(4, 0, false), 4), (Polling::new(4, TIMEOUT_MS, true), 4), (mixed, 5)]
    {
        (0..4).for_each(|n| drop(p.w.renew(&mut p.members[n])));
        (0..4).for_each(|n| drop(p.w.renew(&mut p.members[n])));
        (0..4).for_each(|n| p.poll(n));
        p.abort(0);
        p.w.advance(TIMEOUT_MS);
        assert_eq!(p.w.group().members.len(), members);
    }
}

#[test]
fn poll_that_may_have_been_delayed_is_no_evidence() {
    // It was closed when it arrived.
    let mut p = four();
    p.deliver(&AbortedPoll { open_ms: 0, ..p.notice(0) });
    assert_eq!(p.removed(), 0);
    // It was overdue at the node that has forwarded it.
    let mut p = four();
    p.deliver(&AbortedPoll { open_ms: 2_000, ..p.notice(0) });
    assert_eq!(p.removed(), 0);
    // It has displaced another one, which may be newer.
    let mut p = four();
    p.poll(0);
    p.abort(0);
    assert_eq!(p.removed(), 0);
    // It arrives so long after the last response that the client's own timeout may have closed it.
    for (delay_ms, removed) in [(3_500, 0), (1_000, 1)] {
        let mut p = four();
        p.w.advance(1_900 + delay_ms);
        (0..4).for_each(|n| p.poll(n));
        p.w.advance(100);
        p.abort(0);
        assert_eq!(p.removed(), removed);
    }
}

#[test]
fn leader_that_was_stalled_or_is_new_removes_nobody() {
    for term in [1, 9] {
        let mut p = four();
        p.abort(0);
        p.w.shard.lead(1, term, p.w.now);
        p.abort(1);
        assert_eq!(p.removed(), 0);
    }
}

#[test]
fn short_lapse_cancels_a_takeover() {
    let mut p = four();
    p.abort(0);
    p.w.shard.resume(1, p.w.now);
    p.abort(1);
    assert_eq!(p.removed(), 0);
}

#[test]
fn timeout_is_off_or_between_100_ms_and_the_session() {
    let is_valid =
        |ms| GroupConfig { takeover_timeout_ms: ms, ..Default::default() }.validate().is_ok();
    assert_eq!([0, 99, 100, 15_000, 15_001].map(is_valid), [true, false, true, true, false]);
}
