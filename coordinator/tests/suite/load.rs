//! The assignor `load`: reports, slots, moves and their explanation.

use crate::{common::*, upcoming::harness};
use baton_coordinator::{
    load::{OffsetReading, PartitionReading},
    types::{keys::KEYS_TOPIC, load::*},
};

const MINUTE: u64 = 60_000;

/// Members that report the loads of their partitions every 10 s.
struct Team {
    w: ShardHarness,
    members: Vec<HttpMember>,
    unit: LoadUnit,
    /// By the number of the partition.
    loads: Vec<f32>,
}

fn choose(w: &mut ShardHarness, name: &str) {
    w.set_config(Setting::Assignor, Some(Setting::Assignor.parse(name).unwrap()));
}

impl Team {
    /// The members are even, and are no newcomers any more.
    fn new(members: usize, partitions: usize) -> Team {
        let mut w = harness(partitions as i32);
        choose(&mut w, "load");
        let mut team =
            Team { w, members: vec![], unit: LoadUnit::Own, loads: vec![1.0; partitions] };
        (0..members).for_each(|_| team.add(|_| {}));
        team.run(3 * MINUTE);
        team
    }
    fn add(&mut self, change: impl Fn(&mut Heartbeat)) {
        let mut m = HttpMember::new(&format!("m{}", self.members.len()), &["t"]);
        let mut join = m.join_request();
        change(&mut join);
        m.apply(&self.w.heartbeat(join).unwrap());
        self.members.push(m);
    }
    fn report(&self, member: &HttpMember) -> LoadReport {
        let values = member.owned.iter().map(|p| (p.clone(), self.loads[p.partition as usize]));
        LoadReport { unit: self.unit, values: values.collect(), rest: 0.0 }
    }
    fn run(&mut self, ms: u64) {
        for step in 1..=ms / 2_500 {
            self.w.advance(2_500);
            for n in 0..self.members.len() {
                let load = (step % 4 == 0).then(|| self.report(&self.members[n]).into());
                let h = Heartbeat { load, ..self.members[n].heartbeat_request() };
                self.members[n].apply(&self.w.heartbeat(h).unwrap());
            }
        }
    }
    /// The busiest member, relative to the mean.
    fn peak(&self) -> f32 {
        let sum = |m: &HttpMember| m.owned.iter().map(|p| self.loads[p.partition as usize]).sum();
        let busiest = self.members.iter().map(sum).fold(0.0, f32::max);
        busiest * self.members.len() as f32 / self.loads.iter().sum::<f32>()
    }
    fn heat(&mut self, member: usize, load: f32) -> Partition {
        let p = self.members[member].owned.first().unwrap().clone();
        self.loads[p.partition as usize] = load;
        p
    }
    fn moves(&self) -> Vec<&HistoryRecord> {
        self.w.history.values().filter(|h| h.kind.as_str() == "load").collect()
    }
}

fn view(w: &mut ShardHarness, per_member: Option<f64>) -> LoadView {
    match w.request(Command::Load { per_member, key: None, pool: None }) {
        Ok(Response::Load(view)) => *view,
        other => panic!("{other:?}"),
    }
}

fn problems(w: &mut ShardHarness) -> Vec<LoadProblemKind> {
    view(w, None).problems.iter().map(|p| p.kind).collect()
}

fn plan(w: &mut ShardHarness) -> PlanView {
    match w.request(Command::Plan(PlanChanges::default())) {
        Ok(Response::Plan(plan)) => *plan,
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_hour_of_even_load_with_noise_writes_no_record() {
    let (mut team, mut r) = (Team::new(4, 40), Rng(1));
    let log = team.w.log.len();
    for _ in 0..360 {
        team.loads.fill_with(|| r.range(80, 120) as f32 / 100.0);
        team.run(10_000);
    }
    assert_eq!(team.w.records(log).count(), 0);
    assert_eq!(view(&mut team.w, None).peaks.len(), 45);
}

#[test]
fn hot_partition_is_evened_out_and_each_move_is_explained() {
    let mut team = Team::new(4, 40);
    team.heat(0, 9.0);
    team.run(90_000);
    assert!(!team.moves().is_empty());
    team.run(4 * MINUTE);
    assert!(team.peak() <= 1.25, "{}", team.peak());
    let (count, first) = (team.moves().len(), team.moves()[0]);
    assert!(first.cause.contains("of a share) moves by load: m0 1."), "{}", first.cause);
    assert_eq!(first.planned[0].from, Some("m0".into()));
    assert_eq!(team.w.shard.loads()[0].2, count as u64);
    team.run(20 * MINUTE);
    let moved: BTreeSet<_> = team.moves().iter().map(|h| &h.planned[0].partition).collect();
    assert_eq!(moved.len(), team.moves().len(), "nothing moves twice");
}

#[test]
fn small_partitions_leave_an_overloaded_member_within_90_seconds() {
    let mut team = Team::new(4, 100);
    team.run(5 * MINUTE);
    team.heat(0, 21.0);
    assert_eq!(team.peak(), 1.5);
    team.run(90_000);
    assert!(team.peak() <= 1.25, "{}", team.peak());
}

#[test]
fn partition_above_a_share_ends_up_alone_and_is_named() {
    let mut team = Team::new(4, 40);
    let hot = team.heat(0, 40.0);
    team.run(5 * MINUTE);
    assert!(team.members.iter().any(|m| m.owned == [hot.clone()].into()));
    let v = view(&mut team.w, Some(10.0));
    assert!(v.problems[0].detail.starts_with(&format!("{hot} alone has 1.99")), "{:?}", v.problems);
    assert_eq!((v.total, v.members_needed), (79.0, Some(5)), "it asks for one member");
    assert_eq!(v.members.iter().filter(|m| m.overloaded_since_ms.is_some()).count(), 1);
}

#[test]
fn member_that_stops_working_attracts_nothing_and_is_named() {
    let mut team = Team::new(3, 12);
    let stuck = team.members[0].owned.clone();
    stuck.iter().for_each(|p| team.loads[p.partition as usize] = 0.0);
    team.run(5 * MINUTE);
    assert_eq!(team.members[0].owned, stuck);
    let view = view(&mut team.w, Some(100.0));
    assert!(view.problems[0].detail.contains("m0"), "{:?}", view.problems);
    assert_eq!(view.members_needed, Some(3));

    // A group that goes quiet as a whole has no problem, and can scale in.
    team.loads.fill(0.0);
    team.run(2 * MINUTE);
    let view = self::view(&mut team.w, Some(100.0));
    assert_eq!((view.problems.len(), view.members_needed), (0, Some(1)));
}

#[test]
fn members_needed_have_room_for_all_partitions() {
    let mut team = Team::new(0, 12);
    (0..4).for_each(|_| team.add(|join| join.profile.max_partitions = Some(5)));
    team.run(3 * MINUTE);
    assert_eq!(view(&mut team.w, Some(100.0)).members_needed, Some(3));
}

#[test]
fn plan_shows_a_move_that_does_not_pay_yet() {
    let mut team = Team::new(4, 40);
    team.heat(0, 3.0);
    team.run(15 * MINUTE);
    let plan = plan(&mut team.w);
    assert_eq!((plan.moves.len(), team.moves().len()), (0, 0));
    assert!((1..100).contains(&plan.by_load[0].gain_percent), "{:?}", plan.by_load);
}

#[test]
fn idle_processes_are_not_balanced_by_their_noise() {
    let mut team = Team::new(4, 40);
    (team.unit, team.loads) = (LoadUnit::Cpu, vec![0.000_1; 40]);
    team.heat(0, 0.005);
    team.run(10 * MINUTE);
    assert_eq!((team.moves().len(), view(&mut team.w, None).unit), (0, Some(LoadUnit::Cpu)));
}

#[test]
fn new_member_waits_for_a_deployment_and_is_filled_afterwards() {
    let mut team = Team::new(4, 100);
    team.add(|_| {});
    team.run(30_000);
    assert_eq!(team.members[4].owned.len(), 0);
    team.run(60_000);
    assert!((17..=20).contains(&team.members[4].owned.len()), "{:?}", team.members[4].owned);
}

#[test]
fn pause_price_maximum_and_limit_on_moves_are_respected() {
    let mut team = Team::new(4, 40);
    team.w.request(Command::Pause { for_ms: 10 * MINUTE }).unwrap();
    team.w.set_config(Setting::MovesMax, Some(1));
    team.heat(0, 12.0);
    team.run(3 * MINUTE);
    assert_eq!(team.moves().len(), 0);
    team.w.request(Command::Resume).unwrap();
    assert_eq!(team.moves().len(), 1);

    let mut full = Team::new(4, 40);
    full.add(|h| h.profile.max_partitions = Some(2));
    full.run(5 * MINUTE);
    assert_eq!((full.members[4].owned.len(), full.moves().len()), (2, 2));

    let mut dear = Team::new(4, 40);
    dear.w.set_config(Setting::MovePrice, Some(1_000));
    dear.heat(0, 8.0);
    dear.run(90_000);
    assert_eq!(dear.moves().len(), 0);
}

#[test]
fn new_leader_places_free_partitions_by_the_recorded_loads() {
    let mut team = Team::new(4, 40);
    let hot = team.heat(0, 13.0);
    team.run(15 * MINUTE);
    team.w.request(Command::Rebalance).unwrap();
    team.w.shard.lead(1, 9, team.w.now);
    assert_eq!(view(&mut team.w, Some(1.0)).members_needed, None);
    let other = team.members.iter().position(|m| !m.owned.contains(&hot)).unwrap();
    team.w.request(team.members.remove(other).leave_request()).unwrap();
    team.run(7_500);
    assert!(team.peak() < 1.1, "{}", team.peak());
}

#[test]
fn wrong_reports_change_nothing_and_never_fail_the_heartbeat() {
    let mut team = Team::new(2, 4);
    let (own, others) = (team.members[0].clone(), team.members[1].owned.clone());
    let p = own.owned.first().unwrap();
    let wrong = [-1.0, 2e12, f32::NAN, f32::INFINITY].map(|rate| vec![(p.clone(), rate)]);
    for values in wrong.into_iter().chain([vec![(p.clone(), 50.0); 1_001]]) {
        let load = Some(LoadReport { unit: LoadUnit::Own, values, rest: 0.0 }.into());
        let v = team.w.heartbeat(Heartbeat { load, ..own.heartbeat_request() }).unwrap();
        assert_eq!((v.notices, v.accepts_load), (vec![Notice::LoadIgnored], true));
    }
    let values = others.into_iter().map(|p| (p, 1e6)).collect();
    let load = Some(LoadReport { unit: LoadUnit::Own, values, rest: 2.0 }.into());
    team.w.heartbeat(Heartbeat { load, ..own.heartbeat_request() }).unwrap();
    team.run(20_000);
    assert_eq!(view(&mut team.w, None).total, 4.0);
}

#[test]
fn key_does_not_inherit_the_load_of_its_number() {
    let mut team = Team::new(0, 3);
    let set = |w: &mut ShardHarness, names: &[&str]| {
        let add = names.iter().map(|name| ((*name).into(), None)).collect();
        let change = KeysChange { add, replaces: true, force: true, ..Default::default() };
        w.request(Command::Keys(KeysCommand::Change(change))).unwrap();
    };
    set(&mut team.w, &["a", "b", "c"]);
    team.add(|h| h.subscribed_topics = Some(topics(&[KEYS_TOPIC])));
    team.loads[2] = 10.0;
    team.run(2 * MINUTE);
    set(&mut team.w, &[]);
    team.run(7_500);
    set(&mut team.w, &["a", "b", "d"]);
    let largest = view(&mut team.w, None).largest.remove(0);
    assert_eq!((largest.partition.partition, largest.load), (2, 4.0), "the mean of the others");
}

#[test]
fn what_keeps_a_group_from_being_balanced_is_named() {
    use LoadProblemKind::*;
    let mut team = Team::new(3, 6);
    assert_eq!(problems(&mut team.w), []);
    let [mut silent, mut other] = [team.members.remove(0), team.members.remove(0)];
    for _ in 0..8 {
        team.run(10_000);
        team.w.renew(&mut silent);
        let load = Some(LoadReport { unit: LoadUnit::Cpu, values: vec![], rest: 1.0 }.into());
        other.apply(&team.w.heartbeat(Heartbeat { load, ..other.heartbeat_request() }).unwrap());
    }
    assert_eq!(problems(&mut team.w), [NoReports, OtherUnit]);
    let range = Some("range".into());
    team.w.heartbeat(Heartbeat { assignor: range, ..other.heartbeat_request() }).unwrap();
    assert_eq!(problems(&mut team.w), [OtherAssignor]);
    team.run(5_000);
    assert!(!team.w.renew(&mut silent).accepts_load);
}

/// Four consumers at 70 % of their speed. The first has `speed` times that of the others, and the
/// partition `stuck` is never read. Returns the worst lag of the others in seconds, and the moves.
fn consume(speed: f64, stuck: Option<i32>) -> (f64, usize) {
    const RATE: f64 = 100.0;
    let mut w = harness(32);
    choose(&mut w, "load");
    let mut all = ["a", "b", "c", "d"].map(|id| KafkaMember::new(id, &["t"]));
    all.iter_mut().for_each(|k| w.join_kafka(k));
    let (mut end, mut committed) = (0.0, [0.0; 32]);
    for _ in 0..90 {
        w.advance(9_000);
        w.settle_kafka(&mut all.each_mut());
        w.advance(10_000 - w.now.mono_ms % 10_000);
        end += RATE * 10.0;
        for (k, speed) in all.iter().zip([speed, 1.0, 1.0, 1.0]) {
            let read =
                || k.partitions().into_iter().filter(|p| Some(*p) != stuck).map(|p| p as usize);
            let waiting: f64 = read().map(|p| end - committed[p]).sum();
            let part = (speed * 8.0 * RATE * 10.0 / 0.7 / waiting).min(1.0);
            read().for_each(|p| committed[p] += (end - committed[p]) * part);
        }
        let offsets = |(p, at): (i32, f64)| {
            (
                Partition::new("t", p),
                PartitionReading { end: end as i64, committed: Some(at as i64) },
            )
        };
        let partitions = (0..).zip(committed).map(offsets).collect();
        let reading = OffsetReading { at: w.now.mono_ms, partitions, problem: None };
        w.shard.note_offsets(&GROUP.into(), reading);
    }
    let lags = (0..).zip(committed).filter(|(p, _)| Some(*p) != stuck).map(|(_, at)| end - at);
    (
        lags.fold(0.0, f64::max) / RATE,
        w.history.values().filter(|h| h.kind.as_str() == "load").count(),
    )
}

#[test]
fn slow_kafka_consumer_is_relieved_and_a_stuck_partition_moves_nothing() {
    let (lag, moves) = consume(0.5, None);
    assert!(lag < 60.0 && moves > 0, "{lag} s after {moves} moves");
    assert_eq!(consume(1.0, Some(0)), (0.0, 0));
}
