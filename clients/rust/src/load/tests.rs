use super::*;
use crate::{
    clock,
    cpu::CpuClock,
    credentials::Credentials,
    guard::Guard,
    http::HttpClient,
    meter::Meter,
    offsets::{Identity, Offsets},
};
use std::sync::{Arc, mpsc};

const SECOND: Nanos = 1_000 * MS;

/// The reports of a member. Times count from the grant of its partitions.
struct Worker {
    table: Table,
    reporter: Reporter,
    guards: Vec<Guard>,
    start: Nanos,
}

impl Worker {
    fn new(partitions: i32) -> Worker {
        let http = HttpClient::new(vec!["unused:1".into()], &Credentials::default()).unwrap();
        let identity = Identity { member_id: "m".into(), incarnation: 1, commit_seq: 0 };
        let table = Table::new("g", false, Arc::new(Offsets::new("g", http, identity)));
        let granted: Vec<_> = (0..partitions).map(|p| (Partition::new("t", p), 1)).collect();
        let guards = table.grant(&granted, |_| None);
        table.open(&guards);
        Worker { table, reporter: Reporter::default(), guards, start: clock::now() }
    }
    fn measuring(partitions: i32) -> Worker {
        let mut w = Worker::new(partitions);
        w.follow(&[RequestField::Load], 0);
        w
    }
    fn follow(&mut self, accepts: &[RequestField], second: u64) {
        self.reporter.follow(accepts, &self.table, self.start + second * SECOND);
    }
    fn heartbeat(&mut self, member_epoch: i32, second: u64) -> Option<LoadReport> {
        let mut request = HeartbeatRequest { member_epoch, ..Default::default() };
        self.reporter.add_to(&mut request, &self.table, self.start + second * SECOND);
        request.load
    }
    fn values(&mut self, second: u64) -> Vec<f64> {
        let topics = self.heartbeat(1, second).expect("a report is due").topics;
        topics.into_iter().flat_map(|t| t.values).flatten().collect()
    }
}

/// Computes for 20 ms, which is 0.002 cores in one report.
fn burn() {
    let start = CpuClock::READER.read();
    while CpuClock::READER.read() - start < 20 * MS {}
}

#[test]
fn report_is_sent_every_ten_seconds_while_it_is_accepted_and_never_in_a_join() {
    let mut w = Worker::new(1);
    w.guards[0].add_load(999);
    assert_eq!(w.heartbeat(1, 50), None);
    w.follow(&[RequestField::GiveUp, RequestField::Load], 50);
    w.guards[0].add_load(40);
    w.follow(&[RequestField::Load], 55);
    assert_eq!([w.heartbeat(1, 59), w.heartbeat(0, 60)], [None, None]);
    assert_eq!(w.values(70), [2.0]);
    assert_eq!(w.heartbeat(1, 79), None);
    w.follow(&[], 79);
    assert_eq!(w.heartbeat(1, 99), None);
}

#[test]
fn the_heaviest_partitions_are_named_and_revoked_ones_are_left_out() {
    let mut w = Worker::measuring(1_004);
    (0..).zip(&w.guards).for_each(|(n, guard)| guard.add_load(10 * n));
    w.table.stop(&[(Partition::new("t", 1_003), 1)]);
    [1_002, 1_002, 1_003].into_iter().for_each(|p| w.guards[p].add_load(u64::MAX));
    let LoadReport { unit, topics, rest } = w.heartbeat(1, 10).unwrap();
    assert_eq!((unit, rest), (LoadUnit::Own, 1.0 + 2.0));
    assert_eq!(topics[0].partitions, (3..1_003).collect::<Vec<_>>());
    assert_eq!([topics[0].values[0], topics[0].values[999]], [Some(3.0), Some(RATE_MAX)]);
}

#[test]
fn rate_of_a_new_partition_is_taken_since_its_work_began() {
    let meter = Meter::default();
    meter.start(8 * SECOND);
    meter.add(100);
    assert_eq!(meter.take(10 * SECOND).count, 50.0);
    meter.add(100);
    assert_eq!(meter.take(10 * SECOND + MS).count, 100.0, "a period counts as at least 1 s");
}

#[tokio::test]
async fn cpu_time_belongs_to_its_partition_or_to_the_rest() {
    let mut w = Worker::measuring(3);
    w.guards[0].timed(Box::pin(async { burn() })).await;
    w.guards[1].run_blocking(burn).await.unwrap();
    let [polled, blocking, idle] = w.values(10)[..] else { panic!("three are named") };
    assert!([polled, blocking].iter().all(|x| (0.002..0.02).contains(x)), "{polled} {blocking}");
    assert_eq!(idle, 0.0);
    // As with a listener. Other tests of the process add to the rest.
    (0..5).for_each(|_| burn());
    let LoadReport { unit, topics, rest } = w.heartbeat(1, 20).unwrap();
    assert!(unit == LoadUnit::Cpu && topics.is_empty() && rest > 0.005, "{topics:?} {rest}");
}

#[tokio::test]
async fn blocking_work_is_reported_while_it_runs_and_only_once() {
    let mut w = Worker::measuring(1);
    let ((burnt, has_burnt), (end, ended)) = (tokio::sync::oneshot::channel(), mpsc::channel());
    let guard = w.guards[0].clone();
    let work = move || {
        burn();
        burnt.send(()).unwrap();
        ended.recv().unwrap()
    };
    let task = tokio::spawn(async move { guard.run_blocking(work).await });
    has_burnt.await.unwrap();
    assert!(w.values(10)[0] >= 0.002);
    end.send(()).unwrap();
    task.await.unwrap().unwrap();
    assert!(w.values(20).iter().sum::<f64>() < 0.002);
}
