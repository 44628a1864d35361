//! Planned moves and standbys (rule 43).

use crate::common::*;
use baton_coordinator::types::{keys::KEYS_TOPIC, upcoming::Profile};

/// A member that prepares when a test says so.
pub struct Worker {
    pub member: HttpMember,
    pub upcoming: BTreeMap<Partition, UpcomingView>,
    pub hands_over: bool,
}

pub fn harness(partitions: i32) -> ShardHarness {
    ShardHarness::new(&[("t", partitions)])
}

impl Worker {
    pub fn join(w: &mut ShardHarness, id: &str) -> Worker {
        Worker::join_with(w, id, |_| {})
    }
    pub fn join_with(w: &mut ShardHarness, id: &str, change: impl Fn(&mut Heartbeat)) -> Worker {
        let member = HttpMember::new(id, &["t"]);
        let profile = Profile { prepares: true, ..Profile::default() };
        let mut join = Heartbeat { profile, ..member.join_request() };
        change(&mut join);
        let mut worker = Worker { member, upcoming: BTreeMap::new(), hands_over: false };
        w.advance(200);
        worker.send(w, join);
        worker
    }
    pub fn send(&mut self, w: &mut ShardHarness, heartbeat: Heartbeat) -> HeartbeatView {
        let v = w.heartbeat(heartbeat).expect("accepted");
        self.member.apply(&v);
        if v.assignment.is_some() {
            self.upcoming = v.upcoming.clone();
        }
        v
    }
    fn request(&self) -> Heartbeat {
        Heartbeat {
            obeys_taken: true,
            hands_over: self.hands_over,
            ..self.member.heartbeat_request()
        }
    }
    fn renew(&mut self, w: &mut ShardHarness) -> HeartbeatView {
        self.send(w, self.request())
    }
    pub fn reports(&self, error: Option<&str>) -> Heartbeat {
        let report =
            |x: &UpcomingView| PreparationReport { id: x.id, error: error.map(Into::into) };
        let prepared = self.upcoming.iter().map(|(p, x)| (p.clone(), report(x))).collect();
        Heartbeat { prepared, ..self.request() }
    }
    fn count(&self) -> usize {
        self.member.owned.len()
    }
}

/// Heartbeats without reports.
pub fn renew(w: &mut ShardHarness, all: &mut [&mut Worker]) {
    for _ in 0..4 {
        w.advance(200);
        all.iter_mut().for_each(|m| drop(m.renew(w)));
    }
}

/// Everything is prepared at once.
pub fn prepare(w: &mut ShardHarness, all: &mut [&mut Worker]) {
    for _ in 0..8 {
        w.advance(200);
        all.iter_mut().for_each(|m| drop(m.send(w, m.reports(None))));
    }
}

fn causes(w: &ShardHarness, kind: &str) -> Vec<String> {
    w.history.values().filter(|h| h.kind.as_str() == kind).map(|h| h.cause.clone()).collect()
}

/// Member a works on four partitions, and b is asked to prepare two of them.
pub fn planned(mut w: ShardHarness) -> (ShardHarness, Worker, Worker) {
    let mut a = Worker::join_with(&mut w, "a", |h| h.client.address = Some("a:80".into()));
    renew(&mut w, &mut [&mut a]);
    let mut b = Worker::join(&mut w, "b");
    renew(&mut w, &mut [&mut a, &mut b]);
    assert_eq!((a.count(), b.count(), b.upcoming.len()), (4, 0, 2));
    (w, a, b)
}

#[test]
fn owner_works_until_the_next_one_is_prepared_also_if_a_job_plans_it() {
    for limits in [Limits::default(), offload_all()] {
        let w = ShardHarness::with_limits(&[("t", 4)], limits);
        let (mut w, mut a, mut b) = planned(w);
        assert_eq!(w.group().state(), GroupState::Stable);
        assert!(b.upcoming.values().all(|x| !x.is_standby && x.from.as_deref() == Some("a:80")));
        let wanted: BTreeSet<Partition> = b.upcoming.keys().cloned().collect();
        let poll = w.start_long_poll(&a.member, 2_000);
        b.send(&mut w, b.reports(None));
        let Some(Ok(Response::Heartbeat(v))) = w.response(poll) else { panic!("a still waits") };
        assert_eq!(v.pending_revocation, wanted, "without the assignment interval");
        assert_eq!(b.upcoming.len(), 2, "b keeps its state until the grant");
        renew(&mut w, &mut [&mut a, &mut b]);
        assert_eq!((b.member.owned, b.upcoming.len()), (wanted, 0));
    }
}

#[test]
fn report_of_an_earlier_preparation_moves_nothing() {
    let (mut w, mut a, mut b) = planned(harness(4));
    let old = b.reports(None).prepared;
    let profile = Profile { prepares: true, ..Profile::default() };
    b.send(&mut w, Heartbeat { profile, ..b.member.join_request() });
    renew(&mut w, &mut [&mut a, &mut b]);
    assert_eq!(b.upcoming.len(), 2, "a join plans again");
    b.send(&mut w, Heartbeat { prepared: old, ..b.request() });
    renew(&mut w, &mut [&mut a, &mut b]);
    assert_eq!((a.count(), b.count()), (4, 0));
}

#[test]
fn job_moves_nothing_to_a_member_that_has_lost_its_preparation() {
    fn join_as_static(w: &mut ShardHarness, id: &str) -> Worker {
        Worker::join_with(w, id, |h| h.instance_id = Some("i".into()))
    }
    fn leave(w: &mut ShardHarness, b: &Worker, is_static: bool) {
        let Heartbeat { member, incarnation, assignment_revision, .. } = b.request();
        let leave = Leave { member, incarnation, assignment_revision, is_static };
        w.request(Command::Leave(leave)).expect("a leave");
    }
    for change in ["none", "leave", "temporary leave", "join", "return"] {
        let mut w = ShardHarness::with_limits(&[("t", 4), ("u", 1)], offload_all());
        let mut a = Worker::join(&mut w, "a");
        renew(&mut w, &mut [&mut a]);
        let mut b = join_as_static(&mut w, "b");
        renew(&mut w, &mut [&mut a, &mut b]);
        // The second join falls into the assignment interval, so the move waits for the next job.
        w.join(&mut HttpMember::new("c", &["u"]));
        w.join(&mut HttpMember::new("d", &["u"]));
        b.send(&mut w, b.reports(None));
        w.auto_jobs = false;
        w.advance(200);
        assert_eq!((w.jobs.len(), w.group().target[&a.member.id].len()), (1, 4));
        let epoch = w.group().epoch;
        match change {
            "leave" => leave(&mut w, &b, false),
            "temporary leave" => leave(&mut w, &b, true),
            "join" => {
                let profile = w.member("b").profile.clone();
                let instance_id = Some("i".into());
                b.send(&mut w, Heartbeat { profile, instance_id, ..b.member.join_request() });
            }
            "return" => {
                leave(&mut w, &b, true);
                join_as_static(&mut w, "b2");
            }
            _ => {}
        }
        assert!(w.run_job());
        w.run();
        let (g, is_lost) = (w.group(), change != "none");
        assert_eq!(g.target_epoch, epoch, "{change}: the rest of the result is applied");
        assert_eq!(g.target.values().flatten().count(), 5, "{change}");
        assert_eq!(g.target[&a.member.id].len(), if is_lost { 4 } else { 2 }, "{change}");
        assert_eq!(g.epoch > epoch, is_lost, "{change}: the next target follows");
    }
}

/// A group in which a partition moves although its preparation has failed (rule 47).
fn group_with_cold_moves() -> ShardHarness {
    let mut opted_out = harness(4);
    opted_out.set_config(Setting::ColdMoves, Some(1));
    opted_out
}

#[test]
fn failure_postpones_the_move_and_is_explained_in_one_line() {
    let (mut w, mut a, mut b) = planned(harness(4));
    b.send(&mut w, b.reports(Some("no\ndisk")));
    renew(&mut w, &mut [&mut a, &mut b]);
    assert_eq!(causes(&w, "postponed"), ["b has to wait for t:2, t:3: prepare failed: no disk"]);
    assert_eq!((a.count(), b.count()), (4, 0));
}

#[test]
fn failure_moves_cold_and_is_explained_in_one_line() {
    let w = group_with_cold_moves();
    let (mut w, mut a, mut b) = planned(w);
    b.send(&mut w, b.reports(Some("no\ndisk")));
    renew(&mut w, &mut [&mut a, &mut b]);
    assert_eq!(causes(&w, "cold"), ["b gets a cold move of t:2, t:3: prepare failed: no disk"]);
    assert_eq!(b.count(), 2);
}

#[test]
fn timeout_postpones_the_move_until_the_preparation_succeeds() {
    let mut w = harness(4);
    w.set_config(Setting::PrepareTimeout, Some(5_000));
    let (mut w, mut a, mut b) = planned(w);
    (0..16).for_each(|_| renew(&mut w, &mut [&mut a, &mut b]));
    assert_eq!((a.count(), b.count(), b.upcoming.len()), (4, 0, 2));
    prepare(&mut w, &mut [&mut a, &mut b]);
    assert_eq!((a.count(), b.count()), (2, 2));
}

#[test]
fn timeout_moves_cold_also_under_a_new_leader() {
    let mut w = group_with_cold_moves();
    w.set_config(Setting::PrepareTimeout, Some(5_000));
    let (mut w, mut a, mut b) = planned(w);
    w.shard.lead(1, 9, w.now);
    (0..6).for_each(|_| renew(&mut w, &mut [&mut a, &mut b]));
    assert_eq!(b.count(), 0, "the time has begun again");
    (0..2).for_each(|_| renew(&mut w, &mut [&mut a, &mut b]));
    let cause = "b gets a cold move of t:2, t:3: not prepared within 5000 ms";
    assert_eq!(causes(&w, "cold"), [cause]);
    assert_eq!(b.count(), 2);
}

#[test]
fn nothing_moves_during_a_pause() {
    let (mut w, mut a, mut b) = planned(harness(4));
    w.request(Command::Pause { for_ms: 60_000 }).unwrap();
    prepare(&mut w, &mut [&mut a, &mut b]);
    assert_eq!(b.count(), 0);
    w.request(Command::Resume).unwrap();
    renew(&mut w, &mut [&mut a, &mut b]);
    assert_eq!(b.count(), 2);
}

#[test]
fn member_that_hands_over_works_only_while_a_successor_prepares() {
    let (mut w, mut a, mut b) = planned(harness(4));
    a.hands_over = true;
    renew(&mut w, &mut [&mut a, &mut b]);
    assert_eq!((a.count(), b.upcoming.len()), (4, 4));
    b.hands_over = true;
    renew(&mut w, &mut [&mut a, &mut b]);
    assert_eq!((a.count(), b.count(), b.upcoming.len()), (0, 0, 0));
}

#[test]
fn member_that_hands_over_does_not_wait_for_the_end_of_a_pause() {
    let (mut w, mut a, mut b) = planned(harness(4));
    a.hands_over = true;
    renew(&mut w, &mut [&mut a, &mut b]);
    w.request(Command::Pause { for_ms: 60_000 }).unwrap();
    assert_eq!(a.renew(&mut w).pending_revocation.len(), 4);
}

#[test]
fn partitions_that_are_released_during_a_pause_do_not_return_to_a_member_that_hands_over() {
    let (mut w, mut a, mut b) = planned(harness(4));
    a.hands_over = true;
    renew(&mut w, &mut [&mut a, &mut b]);
    w.request(Command::Pause { for_ms: 60_000 }).unwrap();
    renew(&mut w, &mut [&mut a, &mut b]);
    assert_eq!((a.count(), b.count()), (0, 0));
    w.request(Command::Resume).unwrap();
    assert_ne!(w.group().state(), GroupState::Stable, "no partition has an owner");
    renew(&mut w, &mut [&mut a, &mut b]);
    assert_eq!((a.count(), b.count()), (0, 4));
}

#[test]
fn member_that_does_not_prepare_gets_its_partitions_at_once() {
    let mut w = harness(4);
    let mut a = Worker::join(&mut w, "a");
    let mut b = Worker::join_with(&mut w, "b", |h| h.profile.prepares = false);
    renew(&mut w, &mut [&mut a, &mut b]);
    assert_eq!((a.count(), b.count()), (2, 2));
}

#[test]
fn plans_for_a_dead_member_do_not_prolong_its_session() {
    let mut w = harness(4);
    w.set_config(Setting::StandbyReplicas, Some(1));
    let (mut a, _dead) = (Worker::join(&mut w, "a"), Worker::join(&mut w, "b"));
    for partitions in 5..25 {
        w.declare("t", partitions);
        renew(&mut w, &mut [&mut a]);
    }
    assert_eq!(causes(&w, "expired").len(), 1);
}

#[test]
fn standbys_in_other_racks_take_over_and_the_group_is_balanced_afterwards() {
    let mut w = harness(12);
    w.set_config(Setting::StandbyReplicas, Some(1));
    let mut join = |id: &str| Worker::join_with(&mut w, id, |h| h.rack = Some(id[..1].into()));
    let [mut n1, mut n2, mut s1] = ["n1", "n2", "s1"].map(&mut join);
    prepare(&mut w, &mut [&mut n1, &mut n2, &mut s1]);
    assert_eq!([&n1, &n2, &s1].map(|m| (m.count(), m.upcoming.len())), [(4, 2), (4, 2), (4, 8)]);
    let log = w.log.len();
    prepare(&mut w, &mut [&mut n1, &mut n2, &mut s1]);
    assert_eq!(w.log.len(), log, "a group at rest writes nothing");

    w.request(n1.member.leave_request()).unwrap();
    renew(&mut w, &mut [&mut n2, &mut s1]);
    assert!(s1.member.owned.is_superset(&n1.member.owned), "all go to the one that is prepared");
    prepare(&mut w, &mut [&mut n2, &mut s1]);
    assert_eq!([&n2, &s1].map(|m| (m.count(), m.upcoming.len())), [(6, 6), (6, 6)]);
}

/// Found by the core simulation: what a had prepared counted as a move back from c.
#[test]
fn partition_does_not_return_to_a_standby_that_never_received_it() {
    let (mut w, mut a, mut b) = planned(harness(4));
    w.set_config(Setting::StandbyReplicas, Some(1));
    renew(&mut w, &mut [&mut a, &mut b]);
    a.send(&mut w, a.reports(None));
    b.send(&mut w, b.reports(None));
    let revoked = w.heartbeat(a.request()).expect("accepted").pending_revocation;
    assert_eq!(revoked.len(), 2);
    let mut c = Worker::join(&mut w, "c");
    w.request(b.member.leave_request()).expect("b leaves");
    w.set_config(Setting::StandbyReplicas, Some(0));
    renew(&mut w, &mut [&mut c]);
    assert!(revoked.iter().all(|p| w.group().targets(&a.member.id, p)), "until c is prepared");
    c.send(&mut w, c.reports(None));
    prepare(&mut w, &mut [&mut a, &mut c]);
    assert_eq!((a.count(), c.count(), w.group().has_planned_moves()), (2, 2, false));
}

#[test]
fn new_members_take_their_share_of_the_standbys() {
    let mut w = harness(60);
    w.set_config(Setting::StandbyReplicas, Some(1));
    let mut all = Vec::new();
    for id in ["a", "b", "c", "d", "e", "f"] {
        all.push(Worker::join(&mut w, id));
        prepare(&mut w, &mut all.iter_mut().collect::<Vec<_>>());
    }
    let counts: Vec<_> = all.iter().map(|m| (m.count(), m.upcoming.len())).collect();
    assert!(
        counts.iter().all(|(own, standbys)| *own == 10 && (7..=13).contains(standbys)),
        "{counts:?}"
    );
    w.set_config(Setting::StandbyReplicas, None);
    renew(&mut w, &mut all.iter_mut().collect::<Vec<_>>());
    assert!(all.iter().all(|m| m.upcoming.is_empty()));
}

#[test]
fn preparation_does_not_pass_to_a_topic_that_is_created_again() {
    let mut w = harness(2);
    w.set_config(Setting::StandbyReplicas, Some(1));
    let (mut a, mut b) = (Worker::join(&mut w, "a"), Worker::join(&mut w, "b"));
    prepare(&mut w, &mut [&mut a, &mut b]);
    let newest = a.upcoming.values().chain(b.upcoming.values()).map(|x| x.id).max();
    w.delete_topic("t");
    w.declare("t", 2);
    renew(&mut w, &mut [&mut a, &mut b]);
    let ids: Vec<_> = a.upcoming.values().chain(b.upcoming.values()).map(|x| Some(x.id)).collect();
    assert!(ids.len() == 2 && ids.iter().all(|id| *id > newest), "{ids:?}");
}

#[test]
fn preparation_does_not_pass_to_the_next_key_with_its_number() {
    let mut w = harness(1);
    w.set_config(Setting::StandbyReplicas, Some(1));
    let set_key = |w: &mut ShardHarness, name: Option<&str>| {
        let add = name.map(|name| (name.into(), None)).into_iter().collect();
        let change = KeysChange { add, replaces: true, force: true, ..Default::default() };
        w.request(Command::Keys(KeysCommand::Change(change))).unwrap();
    };
    set_key(&mut w, Some("acme"));
    let keys = |h: &mut Heartbeat| h.subscribed_topics = Some(topics(&[KEYS_TOPIC]));
    let [mut a, mut b] = ["a", "b"].map(|id| Worker::join_with(&mut w, id, keys));
    prepare(&mut w, &mut [&mut a, &mut b]);
    let before = b.upcoming.clone();
    // No target sees the group without a key.
    w.request(Command::Pause { for_ms: 60_000 }).unwrap();
    set_key(&mut w, None);
    renew(&mut w, &mut [&mut a, &mut b]);
    set_key(&mut w, Some("bolt"));
    w.request(Command::Resume).unwrap();
    renew(&mut w, &mut [&mut a, &mut b]);
    assert!(before.keys().eq(b.upcoming.keys()) && before.len() == 1);
    assert_ne!(before, b.upcoming);
}

#[test]
fn new_fields_are_refused_where_they_cannot_work() {
    let m = HttpMember::new("a", &["t"]);
    let join = |prepares, max_partitions| Heartbeat {
        profile: Profile { prepares, max_partitions, ..Profile::default() },
        ..m.join_request()
    };
    let mut w = harness(1);
    let refused = [
        (join(false, Some(0)), "max_partitions"),
        (Heartbeat { epoch: 1, ..join(true, None) }, "prepares"),
        (Heartbeat { hands_over: true, ..join(false, None) }, "handing_over"),
    ];
    for (h, field) in refused {
        assert_eq!(invalid_field(w.heartbeat(h)).as_deref(), Some(field));
    }
}
