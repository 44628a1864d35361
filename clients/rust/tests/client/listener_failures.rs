//! A listener that fails, and the end of a member.

use crate::common::{self, Log, Reply, contains, listed, no_content, ok, serve, wait_for};
use baton_client::{EndReason, Event, Guard, Listener, Member, Partition};
use baton_testkit::eventually_async;
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::timeout;

/// Fails for some partitions.
#[derive(Clone, Default)]
struct Failing {
    log: Log,
    unprepared: Arc<Mutex<BTreeSet<i32>>>,
    /// Fails with an error instead of a panic.
    with_error: bool,
    panics_at_revocation: Option<i32>,
    panics_at_loss: bool,
    hangs: bool,
}
impl Failing {
    fn note(&self, what: &str, partitions: impl Iterator<Item = i32>) {
        let partitions: Vec<i32> = partitions.collect();
        self.log.lock().unwrap().push(format!("{what} {partitions:?}"));
    }
    fn missing(&self, granted: &[Guard]) -> Option<i32> {
        let missing = self.unprepared.lock().unwrap();
        granted.iter().map(number).find(|p| missing.contains(p))
    }
}
fn number(guard: &Guard) -> i32 {
    guard.partition().partition
}
impl Listener for Failing {
    async fn on_assigned(&self, granted: &[Guard]) {
        self.note("assigned", granted.iter().map(number));
        if self.hangs {
            std::future::pending::<()>().await;
        }
        if let Some(p) = self.missing(granted) {
            panic!("no file for {p}");
        }
    }
    async fn try_on_assigned(&self, granted: &[Guard]) -> Result<(), baton_client::ListenerError> {
        if self.with_error
            && let Some(p) = self.missing(granted)
        {
            return Err(format!("no file for {p}").into());
        }
        self.on_assigned(granted).await;
        Ok(())
    }
    async fn on_revoked(&self, revoked: &[Guard]) {
        self.note("revoked", revoked.iter().map(number));
        if revoked.iter().any(|g| Some(number(g)) == self.panics_at_revocation) {
            panic!("cannot commit");
        }
    }
    async fn on_lost(&self, lost: &[Partition]) {
        self.note("lost", lost.iter().map(|p| p.partition));
        assert!(!self.panics_at_loss, "cannot abort");
    }
}

/// Grants partitions 0 to 3. From the time that `revoked` contains some, it revokes them.
async fn node(log: Log, revoked: Arc<Mutex<BTreeSet<i32>>>) -> String {
    serve(move |method, path, body| -> Reply {
        if method == "DELETE" {
            log.lock().unwrap().push(format!("DELETE {}", path.contains("incarnation=")));
            return no_content();
        }
        if body["member_epoch"] == 0 {
            log.lock().unwrap().push("join".into());
        }
        let revoked: Vec<i32> = revoked.lock().unwrap().iter().copied().collect();
        let left: Vec<(i32, u64)> =
            (0..4).filter(|p| !revoked.contains(p)).map(|p| (p, 5)).collect();
        let revision = 10 + revoked.len() as u64;
        let is_confirmed = body["assignment_revision"] == revision;
        if is_confirmed && !revoked.is_empty() {
            log.lock().unwrap().push("confirmed".into());
        }
        let pending = if is_confirmed { &[][..] } else { &revoked };
        ok(common::heartbeat_response("t", 1, revision, &left, pending, 3_000))
    })
    .await
}

async fn start(listener: Failing, revoked: &Arc<Mutex<BTreeSet<i32>>>) -> Member {
    let node = node(listener.log.clone(), revoked.clone()).await;
    let events = listener.log.clone();
    let member = Member::builder([node], "g")
        .topics(["t"])
        .retry_pause(Duration::from_millis(2))
        .on_event(move |event| {
            if let Event::Notice { text, .. } = event {
                events.lock().unwrap().push(format!("notice {text}"));
            }
        })
        .listener(listener);
    member.spawn().await.unwrap()
}

async fn wait_until_owned(member: &Member, log: &Log, partitions: &[i32]) {
    eventually_async(&format!("the member owns {partitions:?}"), async || {
        (owned(member) == partitions).then_some(()).ok_or(log)
    })
    .await
}
fn owned(member: &Member) -> Vec<i32> {
    member.assignment().iter().filter(|g| g.check().is_ok()).map(number).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_callback_that_hangs_is_reported() {
    let listener = Failing { hangs: true, ..Failing::default() };
    let log = listener.log.clone();
    let _member = start(listener, &Arc::default()).await;
    wait_for(&log, "notice on_assigned has run for").await;
}

/// Regression test: one missing file ended all workers of a group, one after the other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_that_cannot_be_prepared_does_not_cost_the_others() {
    for with_error in [false, true] {
        let listener = Failing { with_error, panics_at_loss: !with_error, ..Failing::default() };
        listener.unprepared.lock().unwrap().insert(3);
        let log = listener.log.clone();
        let unprepared = listener.unprepared.clone();
        let member = start(listener, &Arc::default()).await;
        wait_until_owned(&member, &log, &[0, 1, 2]).await;
        let notice = "notice the listener cannot prepare t:3: no file for 3";
        wait_for(&log, notice).await;
        assert!(contains(&log, "lost [0, 1, 2, 3]"), "what was begun is aborted first");
        unprepared.lock().unwrap().clear();
        wait_until_owned(&member, &log, &[0, 1, 2, 3]).await;
        assert!(!contains(&log, "DELETE"), "the member stays in the group");
        member.leave().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_can_prepare_nothing_leaves_the_group_for_a_while() {
    let listener = Failing::default();
    listener.unprepared.lock().unwrap().extend(0..4);
    let (log, unprepared) = (listener.log.clone(), listener.unprepared.clone());
    let member = start(listener, &Arc::default()).await;
    wait_for(&log, "DELETE true").await;
    unprepared.lock().unwrap().clear();
    wait_until_owned(&member, &log, &[0, 1, 2, 3]).await;
    let log = log.lock().unwrap();
    assert!(log.iter().filter(|l| *l == "join").count() >= 2, "{log:#?}");
    assert!(!log.iter().any(|l| l.starts_with("revoked")), "nothing was prepared: {log:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_can_prepare_nothing_stays_if_it_can_give_partitions_up() {
    let listener = Failing { with_error: true, ..Failing::default() };
    listener.unprepared.lock().unwrap().insert(0);
    let (log, unprepared) = (listener.log.clone(), listener.unprepared.clone());
    let seen = log.clone();
    // Repairs the fault when the partition is given up, and grants it again.
    let node = serve(move |method, _, body| {
        seen.lock().unwrap().push(method.into());
        if body["give_up"].is_array() {
            unprepared.lock().unwrap().clear();
        }
        let token = if unprepared.lock().unwrap().is_empty() { 6 } else { 5 };
        let mut response = common::heartbeat_response("t", 1, token, &[(0, token)], &[], 30_000);
        response["accepts"] = serde_json::json!(["obeys_taken", "leaving_ms", "give_up"]);
        ok(response)
    });
    let builder = Member::builder([node.await], "g").topics(["t"]).listener(listener);
    let member = builder.max_backoff(Duration::from_millis(2)).spawn().await.unwrap();
    wait_until_owned(&member, &log, &[0]).await;
    assert!(!contains(&log, "DELETE"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_that_cannot_be_stopped_does_not_cost_the_others() {
    let listener = Failing { panics_at_revocation: Some(0), ..Failing::default() };
    let (log, revoked) = (listener.log.clone(), Arc::<Mutex<BTreeSet<i32>>>::default());
    let member = start(listener, &revoked).await;
    wait_until_owned(&member, &log, &[0, 1, 2, 3]).await;
    let guard = listed(&member, 0).unwrap();
    revoked.lock().unwrap().extend([0, 1]);
    wait_for(&log, "confirmed").await;
    assert!(guard.check().is_err());
    assert_eq!(owned(&member), [2, 3]);
    let calls = ["revoked [0, 1]", "revoked [0]", "revoked [1]", "notice on_revoked has panicked"];
    assert!(calls.iter().all(|c| contains(&log, c)), "{:#?}", log.lock().unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_learns_why_its_member_has_ended() {
    let (log, revoked) = (Log::default(), Arc::default());
    let member = start(Failing { log: log.clone(), ..Failing::default() }, &revoked).await;
    member.joined().await;
    let ended = member.ended();
    assert!(timeout(Duration::from_millis(50), member.ended()).await.is_err(), "it runs");
    member.leave().await.unwrap();
    assert_eq!(ended.await, EndReason::Left);

    let member = start(Failing { log, ..Failing::default() }, &revoked).await;
    let ended = member.ended();
    drop(member);
    assert_eq!(ended.await, EndReason::Dropped);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_function_for_events_that_panics_does_not_end_the_member() {
    let node = node(Log::default(), Arc::default()).await;
    // `panic!` prints a backtrace, which can outlast the lease on a busy machine.
    let member = Member::builder([node], "g")
        .topics(["t"])
        .on_event(|e| std::panic::resume_unwind(Box::new(format!("{e:?}"))));
    let member = member.spawn().await.unwrap();
    let log = Log::default();
    wait_until_owned(&member, &log, &[0, 1, 2, 3]).await;
}
