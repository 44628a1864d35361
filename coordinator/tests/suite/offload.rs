//! Jobs: targets of large groups and regular expressions are computed outside the shard.

use crate::common::*;

#[test]
fn group_keeps_its_old_target_while_a_job_computes_the_new_one() {
    let mut w = ShardHarness::with_limits(&[("t", 6)], offload_all());
    let (mut a, mut b, mut c) =
        (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]), HttpMember::new("c", &["t"]));
    w.join(&mut a);
    assert!(a.owned.is_empty() && w.group().target_epoch == 2, "the response precedes the target");
    w.renew(&mut a);
    assert_eq!(a.owned.len(), 6);
    w.auto_jobs = false;
    w.advance(200);
    w.join(&mut b);
    w.advance(200);
    w.join(&mut c);
    assert_eq!(
        (w.jobs.len(), w.group().epoch, w.group().target_epoch),
        (1, 4, 2),
        "one job at a time"
    );
    // The result is older than the group epoch but newer than the current target, so it is applied
    // without members that have left.
    assert_eq!(w.request(c.leave_request()), Ok(Response::Left));
    let run = w.jobs.remove(0);
    w.shard.complete_job(run.clone().run(), w.now);
    w.run();
    assert_eq!(w.group().target_epoch, 3);
    w.shard.complete_job(run.run(), w.now);
    w.run();
    assert_eq!(w.group().target_epoch, 3, "a result is applied once");
    w.auto_jobs = true;
    w.advance(1_000);
    w.renew(&mut a);
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!((a.owned.len(), b.owned.len(), w.group().target_epoch), (3, 3, w.group().epoch));
}

#[test]
fn failed_assignor_keeps_the_old_target_and_is_retried() {
    let mut w = ShardHarness::with_limits(&[("t", 6)], offload_all());
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    w.join(&mut a);
    w.renew(&mut a);
    w.auto_jobs = false;
    w.advance(200);
    w.join(&mut b);
    let run = w.jobs.remove(0);
    w.shard.complete_job(
        JobResult {
            group: run.group,
            run: run.run,
            kind: JobKind::Assign,
            result: Err("no".into()),
        },
        w.now,
    );
    w.run();
    assert_eq!(
        (w.group().target_epoch, w.shard.stats().failed_assignments, w.jobs.len()),
        (2, 1, 0)
    );
    w.renew(&mut a);
    assert_eq!(a.owned.len(), 6);
    w.auto_jobs = true;
    w.advance(1_100);
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!((a.owned.len(), b.owned.len()), (3, 3));
}

#[test]
fn result_from_an_earlier_term_is_discarded() {
    let mut w = ShardHarness::with_limits(&[("t", 4)], offload_all());
    w.auto_jobs = false;
    w.auto_commit = false;
    let a = HttpMember::new("a", &["t"]);
    w.send(Command::Heartbeat(a.join_request()));
    let stale = w.jobs.remove(0);
    w.log.clear(); // the join is lost with its leader
    w.shard.step_down();
    w.run();
    w.auto_commit = true;
    w.shard.lead(1, 2, w.now);
    let (mut b, mut c) = (HttpMember::new("b", &["t"]), HttpMember::new("c", &["t"]));
    w.join(&mut b);
    assert_eq!((w.group().epoch, w.jobs.len()), (2, 1), "the same epoch with other members");
    w.shard.complete_job(stale.run(), w.now);
    w.run();
    assert_eq!(w.group().target_epoch, 1, "the result is discarded");
    w.auto_jobs = true;
    w.run();
    w.advance(200);
    w.join(&mut c);
    w.settle(&mut [&mut b, &mut c]);
    assert_eq!((b.owned.len(), c.owned.len()), (2, 2));
}

/// The return of a static member does not bump the epoch, so the target stays valid.
#[test]
fn late_target_applies_to_the_current_process_of_a_static_member() {
    let mut w = ShardHarness::with_limits(&[("t", 6)], offload_all());
    let (mut before, mut after) = (
        KafkaMember::with_instance("k1", "i", &["t"]),
        KafkaMember::with_instance("k2", "i", &["t"]),
    );
    w.auto_jobs = false;
    w.join_kafka(&mut before);
    w.kafka_heartbeat(ConsumerHeartbeat { epoch: -2, ..before.heartbeat() })
        .expect("a static leave");
    w.join_kafka(&mut after);
    w.auto_jobs = true;
    w.run();
    w.advance(200);
    w.settle_kafka(&mut [&mut after]);
    assert_eq!(after.partitions().len(), 6, "{:#?}", w.group());
}

/// Found by the core simulation: a new group with the same name and epoch took the result.
#[test]
fn target_of_a_deleted_group_is_discarded() {
    let mut w = ShardHarness::with_limits(&[("t", 4)], offload_all());
    w.auto_jobs = false;
    let mut before = HttpMember::new("a", &["nothing"]);
    w.join(&mut before);
    let old = w.jobs.remove(0);
    assert_eq!(w.request(before.leave_request()), Ok(Response::Left));
    w.auto_commit = false;
    w.send(Command::DeleteGroup { force: true });
    let mut a = HttpMember::new("a", &["t"]);
    a.incarnation = Incarnation(99);
    w.send(Command::Heartbeat(a.join_request()));
    w.shard.complete_job(old.run(), w.now);
    w.commit();
    (w.auto_commit, w.auto_jobs) = (true, true);
    w.run();
    w.commit();
    w.run();
    w.join(&mut a);
    for _ in 0..5 {
        w.advance(1_000);
        w.renew(&mut a);
    }
    assert_eq!(
        a.owned,
        partition_set(&[("t", 0), ("t", 1), ("t", 2), ("t", 3)]),
        "{:#?}",
        w.group()
    );
}

/// Found by the core simulation: the deletion and the join shared an entry, so the job survived.
#[test]
fn target_of_a_group_that_is_recreated_immediately_is_discarded() {
    let mut w = ShardHarness::with_limits(&[("t", 4)], offload_all());
    w.auto_jobs = false;
    let mut before = HttpMember::new("a", &["nothing"]);
    w.join(&mut before);
    assert_eq!(w.jobs.len(), 1);
    let mut a = HttpMember::new("a", &["t"]);
    a.incarnation = Incarnation(99);
    w.submit(before.leave_request(), 0);
    w.submit(Command::DeleteGroup { force: true }, 0);
    w.submit(Command::Heartbeat(a.join_request()), 0);
    w.auto_jobs = true;
    w.run();
    w.join(&mut a);
    for _ in 0..5 {
        w.advance(1_000);
        w.renew(&mut a);
    }
    assert_eq!(a.owned.len(), 4, "{:#?}", w.group());
}

/// The late result of the first run is discarded.
#[test]
fn lost_job_is_started_again_after_its_deadline() {
    let mut w = ShardHarness::new(&[("t", 6_000)]);
    w.auto_jobs = false;
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    assert_eq!(w.jobs.len(), 1, "a job for the large group");
    let lost = w.jobs.remove(0);
    for _ in 0..20 {
        w.advance(1_000);
        w.renew(&mut a);
    }
    assert!(w.jobs.is_empty(), "the job may still finish");
    for _ in 0..15 {
        w.advance(1_000);
        w.renew(&mut a);
    }
    assert_eq!(w.jobs.len(), 1, "one new job");
    assert!(matches!(w.jobs[0].task, Task::Assign { .. }) && w.jobs[0].run != lost.run);
    w.shard.complete_job(lost.run(), w.now);
    w.run();
    assert!(w.group().target.is_empty(), "the result of the lost job is discarded");
    let again = w.jobs.remove(0);
    w.shard.complete_job(again.run(), w.now);
    w.run();
    w.settle(&mut [&mut a]);
    assert_eq!(a.owned.len(), 6_000);
}

#[test]
fn lost_job_is_started_again_without_a_heartbeat() {
    let mut w = ShardHarness::new(&[("t", 6_000)]);
    w.auto_jobs = false;
    w.set_config(Setting::SessionTimeout, Some(60_000));
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    drop(w.jobs.remove(0));
    w.advance(29_000);
    assert!(w.jobs.is_empty());
    w.advance(2_000);
    assert_eq!(w.jobs.len(), 1);
}

#[test]
fn next_job_waits_for_a_target_that_is_still_queued() {
    let mut w = ShardHarness::with_limits(&[("t", 6)], offload_all());
    w.auto_jobs = false;
    w.join(&mut HttpMember::new("a", &["t"]));
    w.submit(Command::Heartbeat(HttpMember::new("b", &["t"]).join_request()), 0);
    assert!(w.run_job());
    // The join is decided before the target, but after the assignment interval.
    w.now.mono_ms += 150;
    w.run();
    w.advance(200);
    let Task::Assign { group, .. } = &w.jobs[0].task else { panic!("another kind of job") };
    assert!(!group.target.is_empty(), "the job starts from the previous target");
}

#[test]
fn group_has_one_job_of_each_kind() {
    let mut w = ShardHarness::new(&[("t", 4), ("u", 1)]);
    w.auto_jobs = false;
    let mut members = [HttpMember::new("a", &[]), HttpMember::new("b", &[])];
    for (m, regex) in members.iter_mut().zip(["t", "u"]) {
        let v = w
            .heartbeat(Heartbeat { subscribed_regex: Some(regex.into()), ..m.join_request() })
            .expect("joined");
        m.apply(&v);
    }
    let resolves =
        |w: &ShardHarness| w.jobs.iter().filter(|x| matches!(x.task, Task::Resolve { .. })).count();
    assert_eq!(resolves(&w), 1, "one job at a time");
    w.auto_jobs = true;
    w.run();
    for _ in 0..12 {
        w.advance(1_000);
        members.iter_mut().for_each(|m| {
            w.renew(m);
        });
    }
    assert_eq!(
        w.group().regexes.keys().collect::<Vec<_>>(),
        ["t", "u"],
        "both expressions are resolved"
    );
}

#[test]
fn delayed_target_is_computed_after_the_assignment_interval() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    w.set_config(Setting::AssignmentInterval, Some(2_000));
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    w.join(&mut a);
    w.advance(500);
    w.join(&mut b);
    assert!(w.group().target_epoch < w.group().epoch, "within the assignment interval");
    w.advance(2_000);
    assert_eq!(w.group().target_epoch, w.group().epoch);
}

#[test]
fn job_lists_many_offsets_and_is_abandoned_with_its_request() {
    let mut w = ShardHarness::with_limits(&[("t", 3), ("u", 1)], offload_all());
    let offsets =
        vec![commit_offset("t", 0, 5), commit_offset("t", 2, 6), commit_offset("u", 0, 7)];
    w.request(Command::Commit(Commit { member: None, offsets })).unwrap();
    let fetch = |topic: Option<&str>, partition| Command::FetchOffsets {
        topic: topic.map(Into::into),
        partition,
    };
    let cases: [(_, _, &[i64]); 4] = [
        (None, None, &[5, 6, 7]),
        (Some("t"), None, &[5, 6]),
        (Some("t"), Some(2), &[6]),
        (Some("t"), Some(1), &[]),
    ];
    for (topic, partition, expected) in cases {
        let Ok(Response::Offsets(found)) = w.request(fetch(topic, partition)) else { panic!() };
        assert_eq!(Vec::from_iter(found.iter().map(|o| o.offset)), expected);
    }
    w.auto_jobs = false;
    let [cancelled, _] = [(); 2].map(|()| w.send(fetch(None, None)));
    w.run();
    w.shard.cancel_requests(&[cancelled].into());
    assert_eq!(Vec::from_iter(w.jobs.iter().map(|job| w.shard.is_abandoned(job))), [true, false]);
}
