//! A member and a scripted server on loopback, with short leases.

use crate::common::{self, Log, Reply, contains, listed, no_content, ok, problem, serve, wait_for};
use baton_client::{Event, Guard, Listener, Member, Partition, StopReason, clock};
use baton_testkit::{PATIENCE, eventually_async, reserve_address};
use serde_json::{Value, json};
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

fn response(
    epoch: i32,
    revision: u64,
    assigned: &[(i32, u64)],
    pending: &[i32],
    lease_ms: u64,
) -> Reply {
    ok(common::heartbeat_response("t", epoch, revision, assigned, pending, lease_ms))
}
fn is_heartbeat(path: &str) -> bool {
    path.ends_with("/heartbeat")
}

#[derive(Clone, Default)]
struct LoggingListener {
    log: Log,
    /// `on_revoked` does not return while the test holds this lock.
    revoking: Arc<tokio::sync::Mutex<()>>,
}
impl LoggingListener {
    fn note(&self, text: String) {
        self.log.lock().unwrap().push(text);
    }
}
impl Listener for LoggingListener {
    async fn on_assigned(&self, granted: &[Guard]) {
        for g in granted {
            self.note(format!("assigned {} {}", g.partition(), g.token()));
        }
    }
    async fn on_revoked(&self, revoked: &[Guard]) {
        for g in revoked {
            self.note(format!("revoking {} usable {}", g.partition(), g.check().is_ok()));
        }
        drop(self.revoking.lock().await);
        self.note("revoked".into());
    }
    async fn on_lost(&self, lost: &[Partition]) {
        for p in lost {
            self.note(format!("lost {p}"));
        }
    }
}

/// The guard of partition `number`, which exists soon after `on_assigned` has logged it.
async fn guard(member: &Member, number: i32) -> Guard {
    eventually_async("on_assigned has returned", async || listed(member, number)).await
}
fn position(log: &[String], what: &str) -> usize {
    log.iter().position(|l| l.starts_with(what)).unwrap_or_else(|| panic!("no {what:?} in {log:?}"))
}

/// Grants partitions 0 and 1, and revokes 0 once the log says "move t:0". Logs all requests.
async fn server_that_revokes(log: Log) -> String {
    serve(move |method, path, body| {
        if method == "DELETE" {
            log.lock().unwrap().push(format!("DELETE {path}"));
            return no_content();
        }
        if method == "PUT" {
            log.lock().unwrap().push(format!("commit {}", body["commit_seq"]));
            return ok(json!({"results": [{
                "topic": "t",
                "partition": 1,
                "code": if body["offsets"][0]["token"] == 6 { Value::Null } else { json!(
                    "STALE_TOKEN"
                ) }
            }]}));
        }
        let revision = body["assignment_revision"].as_u64().unwrap();
        log.lock()
            .unwrap()
            .push(format!("heartbeat {} {revision} {}", body["member_epoch"], body["owned"]));
        match (contains(&log, "move t:0"), revision) {
            (false, _) | (_, 0) => response(1, 10, &[(0, 5), (1, 6)], &[], 3_000),
            (_, 10) => response(2, 11, &[(1, 6)], &[0], 3_000),
            _ => response(2, 11, &[(1, 6)], &[], 3_000),
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_joins_confirms_a_revocation_commits_and_leaves() {
    let log = Log::default();
    let node = server_that_revokes(log.clone()).await;
    let listener = LoggingListener { log: log.clone(), ..LoggingListener::default() };
    let revoking = listener.revoking.clone().lock_owned().await;
    let events = log.clone();
    let member = Member::builder([node], "g")
        .topics(["t"])
        .member_id("m 1")
        .on_event(move |event| match event {
            Event::Granted { partition, .. } => {
                events.lock().unwrap().push(format!("granted {partition}"))
            }
            Event::Stopped { partition, .. } => {
                events.lock().unwrap().push(format!("stopped {partition}"))
            }
            _ => {}
        })
        .listener(listener)
        .spawn()
        .await
        .unwrap();
    member.joined().await;
    wait_for(&log, "assigned t:1 6").await;
    let (zero, one) = (guard(&member, 0).await, guard(&member, 1).await);
    assert_eq!(one.check(), Ok(6));
    log.lock().unwrap().push("move t:0".into());
    wait_for(&log, "revoking t:0 usable true").await;
    eventually_async("heartbeats continue during the callback", async || {
        let log = log.lock().unwrap();
        let since = &log[position(&log, "revoking")..];
        since.iter().any(|l| l.starts_with(r#"heartbeat 2 10 [{"partitions":[0]"#))
    })
    .await;
    assert_eq!(zero.check(), Ok(5), "the guard is valid until the callback returns");
    drop(revoking);
    wait_for(&log, "heartbeat 2 11 []").await;
    assert!(zero.check().is_err());
    assert!(listed(&member, 0).is_none());
    {
        let log = log.lock().unwrap();
        let (end, stop) = (position(&log, "revoked"), position(&log, "stopped t:0"));
        assert!(end < stop && stop < position(&log, "heartbeat 2 11"));
        assert!(position(&log, "granted t:0") < position(&log, "assigned t:0"));
    }
    let results = member.commit(&[one.offset(41)], PATIENCE).await.unwrap();
    assert_eq!(results[0].code, None);
    let mut stale = one.offset(42);
    stale.token = 4;
    assert_eq!(
        member.commit(&[stale], PATIENCE).await.unwrap()[0].code.as_deref(),
        Some("STALE_TOKEN")
    );
    member.leave().await.unwrap();
    assert!(one.check().is_err());
    let log = log.lock().unwrap();
    assert!(position(&log, "commit 1") < position(&log, "commit 2"));
    let left = &log[position(&log, "DELETE")];
    assert!(
        left.starts_with("DELETE /v1/groups/g/members/m%201?incarnation=")
            && left.ends_with("&assignment_revision=11"),
        "{left}"
    );
    assert!(position(&log, "revoking t:1") < position(&log, "DELETE"));
}

/// Waits in each callback until the test continues it.
struct Stepwise {
    log: Log,
    step: Arc<Notify>,
}
impl Listener for Stepwise {
    async fn on_assigned(&self, granted: &[Guard]) {
        self.log.lock().unwrap().push(format!("assigning {}", granted[0].check().is_ok()));
        self.step.notified().await;
    }
    async fn on_revoked(&self, revoked: &[Guard]) {
        self.log.lock().unwrap().push(format!("revoking {}", revoked[0].check().is_ok()));
        self.step.notified().await;
    }
}

/// Regression test: a worker wrote under a token that `on_assigned` had not registered yet.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guards_exist_from_the_end_of_on_assigned_to_the_start_of_on_revoked() {
    let (log, step, revoke) =
        (Log::default(), Arc::new(Notify::new()), Arc::new(AtomicBool::new(false)));
    let revokes = revoke.clone();
    let node = serve(move |_, _, _| {
        if revokes.load(SeqCst) {
            response(2, 11, &[], &[0], 3_000)
        } else {
            response(1, 10, &[(0, 5)], &[], 3_000)
        }
    })
    .await;
    let member = Member::builder([node], "g")
        .topics(["t"])
        .listener(Stepwise { log: log.clone(), step: step.clone() })
        .spawn()
        .await
        .unwrap();
    wait_for(&log, "assigning true").await;
    assert!(listed(&member, 0).is_none() && member.assignment().is_empty());
    step.notify_one();
    let guard = guard(&member, 0).await;
    assert_eq!(member.assignment().len(), 1);
    revoke.store(true, SeqCst);
    wait_for(&log, "revoking true").await;
    assert!(listed(&member, 0).is_none() && member.assignment().is_empty());
    assert_eq!(guard.check(), Ok(5), "an existing guard is valid until on_revoked returns");
    step.notify_one();
    eventually_async("the guard is invalid", async || guard.check().is_err()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_notice_of_the_coordinator_is_reported_once() {
    let events: Arc<Mutex<Vec<Event>>> = Arc::default();
    let (asked, log) = (Mutex::new(0), Log::default());
    let heartbeats = log.clone();
    let node = serve(move |_, _, _| {
        let mut n = asked.lock().unwrap();
        *n += 1;
        heartbeats.lock().unwrap().push(format!("heartbeat {n}"));
        let mut body = common::heartbeat_response("t", 1, 10, &[], &[], 3_000);
        body["notices"] = json!([{"code": "MISSING_TOPICS", "detail": "topic t does not exist"}]);
        ok(body)
    })
    .await;
    let e = events.clone();
    let _member = Member::builder([node], "g")
        .topics(["t"])
        .on_event(move |event| e.lock().unwrap().push(event.clone()))
        .spawn()
        .await
        .unwrap();
    wait_for(&log, "heartbeat 5").await;
    let events = events.lock().unwrap();
    let notices = events.iter().filter_map(|e| match e {
        Event::Notice { text, .. } => Some(text.as_str()),
        _ => None,
    });
    assert_eq!(notices.collect::<Vec<_>>(), ["topic t does not exist"]);
}

#[test]
fn errors_that_main_returns_are_printed_as_text() {
    let problem =
        baton_api_types::Problem::new("TOPIC_CANNOT_SHRINK", "topic t has 12 partitions.");
    let error = baton_client::Error::Refused(Box::new(problem));
    assert_eq!(format!("{error:?}"), error.to_string());
    assert!(error.to_string().starts_with("TOPIC_CANNOT_SHRINK: topic t has 12 partitions."));
    assert_eq!(format!("{:?}", baton_client::Lost), "the member no longer owns the partition");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_response_with_an_old_revision_grants_nothing() {
    let log = Log::default();
    let asked = Mutex::new(0);
    let node = serve(move |_, _, _| {
        let mut n = asked.lock().unwrap();
        *n += 1;
        if *n == 1 {
            response(1, 10, &[(0, 5)], &[], 3_000)
        } else {
            response(1, 9, &[(0, 4), (1, 4)], &[], 3_000)
        }
    })
    .await;
    let member = Member::builder([node], "g")
        .topics(["t"])
        .listener(LoggingListener { log: log.clone(), ..LoggingListener::default() })
        .spawn()
        .await
        .unwrap();
    wait_for(&log, "assigned t:0 5").await;
    guard(&member, 0).await;
    sleep(Duration::from_millis(300)).await;
    assert_eq!(
        member
            .assignment()
            .iter()
            .map(|g| (g.partition().partition, g.check()))
            .collect::<Vec<_>>(),
        vec![(0, Ok(5))]
    );
    assert_eq!(*log.lock().unwrap(), vec!["assigned t:0 5"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_responses_stops_at_its_deadline_and_rejoins() {
    let log = Log::default();
    let events: Arc<Mutex<Vec<Event>>> = Arc::default();
    let (asked, joins) = (Mutex::new(0), log.clone());
    let node = serve(move |_, _, body| {
        if body["member_epoch"] == 0 {
            joins.lock().unwrap().push(format!("join {}", body["assignment_revision"]));
        }
        let mut n = asked.lock().unwrap();
        *n += 1;
        match (*n, body["member_epoch"] == 0) {
            (1, _) => response(1, 10, &[(0, 5)], &[], 3_000),
            (_, true) => response(2, 20, &[(0, 15)], &[], 60_000),
            (_, false) => None,
        }
    })
    .await;
    let e = events.clone();
    let member = Member::builder([node], "g")
        .topics(["t"])
        .listener(LoggingListener { log: log.clone(), ..LoggingListener::default() })
        .on_event(move |event| e.lock().unwrap().push(event.clone()))
        .spawn()
        .await
        .unwrap();
    wait_for(&log, "assigned t:0 5").await;
    let old = guard(&member, 0).await;
    let deadline = old.deadline();
    eventually_async("the lease expires", async || {
        let (before, is_valid) = (clock::now(), old.check().is_ok());
        assert!(!is_valid || before <= deadline, "the guard is valid after its deadline");
        !is_valid
    })
    .await;
    assert!(clock::now() >= deadline);
    wait_for(&log, "lost t:0").await;
    wait_for(&log, "assigned t:0 15").await;
    assert!(old.check().is_err(), "an old guard stays invalid");
    assert_eq!(guard(&member, 0).await.check(), Ok(15));
    let seen = log.lock().unwrap().clone();
    assert!(position(&seen, "join 10") > position(&seen, "lost"));
    let stopped = events.lock().unwrap().iter().find_map(|e| {
        if let Event::Stopped { at, reason: StopReason::Lapsed, token: 5, .. } = e {
            Some(*at)
        } else {
            None
        }
    });
    assert_eq!(stopped, Some(deadline));
    drop(member);
    assert!(
        events
            .lock()
            .unwrap()
            .iter()
            .any(|e| matches!(e, Event::Stopped { token: 15, reason: StopReason::Crashed, .. }))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_tries_other_nodes_and_follows_the_leader() {
    let log = Log::default();
    // The first node refuses connections, one never responds, one returns 503, one names the
    // leader.
    let silent = serve(|_, _, _| None).await;
    let refusing = serve(|_, _, _| problem(503, "UNAVAILABLE")).await;
    let l = log.clone();
    let leader = serve(move |_, path, _| {
        if is_heartbeat(path) {
            l.lock().unwrap().push("leader".into());
        }
        cluster_or(path, response(1, 10, &[(0, 5)], &[], 60_000))
    })
    .await;
    let (l, name) = (log.clone(), leader.clone());
    let follower = serve(move |_, path, _| {
        if is_heartbeat(path) {
            l.lock().unwrap().push("follower".into());
        }
        cluster_or(path, response(1, 10, &[(0, 5)], &[], 60_000))
            .map(|(status, _, body)| (status, format!("x-baton-leader: {name}\r\n"), body))
    })
    .await;
    let member = Member::builder([reserve_address(), silent, refusing, follower], "g")
        .topics(["t"])
        .request_timeout(Duration::from_secs(1))
        .spawn()
        .await
        .unwrap();
    timeout(PATIENCE, member.joined()).await.unwrap();
    let at_leader = || log.lock().unwrap().iter().filter(|l| *l == "leader").count();
    eventually_async("the leader gets five heartbeats", async || at_leader() >= 5).await;
    assert_eq!(guard(&member, 0).await.check(), Ok(5));
    let log = log.lock().unwrap();
    let first = position(&log, "leader");
    assert!(log[first..].iter().all(|l| l == "leader"), "{log:?}");
}
/// The response, or the description of the cluster if the client asks for it.
fn cluster_or(path: &str, response: Reply) -> Reply {
    if path == "/v1/cluster" { ok(json!({ "cluster_id": "a" })) } else { response }
}

/// Regression test: a lease expired although the cluster was available again for half of it,
/// because the member waited for each stopped node in turn.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_a_lease_at_risk_does_not_wait_for_silent_nodes() {
    let (log, up) = (Log::default(), Arc::new(AtomicBool::new(true)));
    // When `up` is false, only the last node responds.
    let node = |name: &'static str, always: bool| {
        let (log, up) = (log.clone(), up.clone());
        serve(move |_, path, _| {
            if !is_heartbeat(path) {
                return no_content();
            }
            if !always && !up.load(SeqCst) {
                log.lock().unwrap().push(format!("{name} is silent"));
                return None;
            }
            log.lock().unwrap().push(format!("{name} responds"));
            response(1, 10, &[(0, 5)], &[], 4_000)
        })
    };
    let nodes = [node("a", false).await, node("b", false).await, node("c", true).await];
    let listener = LoggingListener { log: log.clone(), ..LoggingListener::default() };
    let member = Member::builder(nodes, "g")
        .topics(["t"])
        .listener(listener)
        .request_timeout(Duration::from_secs(3))
        .spawn()
        .await
        .unwrap();
    wait_for(&log, "assigned t:0 5").await;
    up.store(false, SeqCst);
    wait_for(&log, "c responds").await;
    let silent = || log.lock().unwrap().iter().filter(|l| l.ends_with("is silent")).count();
    eventually_async("the silent nodes get their heartbeats", async || silent() >= 2).await;
    let seen = log.lock().unwrap().clone();
    // One unanswered heartbeat to the leader, then one hedged heartbeat to each node.
    assert!(silent() <= 4, "{seen:?}");
    sleep(Duration::from_millis(100)).await;
    assert_eq!(listed(&member, 0).unwrap().check(), Ok(5), "{seen:?}");
    assert!(!log.lock().unwrap().iter().any(|l| l.starts_with("lost")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_member_loses_its_partitions_and_rejoins() {
    let log = Log::default();
    let asked = Mutex::new(0);
    let node = serve(move |_, _, body| {
        let mut n = asked.lock().unwrap();
        *n += 1;
        match (*n, body["member_epoch"] == 0) {
            (1, _) => response(1, 10, &[(0, 5)], &[], 3_000),
            (_, true) => response(3, 30, &[(0, 25)], &[], 3_000),
            (..30, false) if body["assignment_revision"] == 10 => problem(404, "UNKNOWN_MEMBER"),
            _ => response(3, 30, &[(0, 25)], &[], 3_000),
        }
    })
    .await;
    let _member = Member::builder([node], "g")
        .topics(["t"])
        .listener(LoggingListener { log: log.clone(), ..LoggingListener::default() })
        .spawn()
        .await
        .unwrap();
    wait_for(&log, "assigned t:0 25").await;
    assert_eq!(*log.lock().unwrap(), vec!["assigned t:0 5", "lost t:0", "assigned t:0 25"]);
}
