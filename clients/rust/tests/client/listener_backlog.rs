//! Changes that arrive while a listener's callback is running.

use crate::common::{self, Log, no_content, ok, serve, wait_for};
use baton_client::{Guard, Listener, ListenerError, Member, Partition};
use baton_testkit::eventually_async;
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::sync::Semaphore;

const RETRY_PAUSE: Duration = Duration::from_millis(1);

/// Each callback waits for a permit. The first attempt to prepare partition 9 fails.
#[derive(Clone)]
struct Gated {
    log: Log,
    gate: Arc<Semaphore>,
}

impl Gated {
    async fn call(&self, what: &str, partitions: impl Iterator<Item = &Partition>) -> bool {
        let numbers: Vec<i32> = partitions.map(|p| p.partition).collect();
        let line = format!("{what} {numbers:?}");
        let is_first = !common::contains(&self.log, &line);
        self.log.lock().unwrap().push(line);
        self.gate.acquire().await.unwrap().forget();
        is_first && numbers == [9]
    }
}

impl Listener for Gated {
    async fn try_on_assigned(&self, granted: &[Guard]) -> Result<(), ListenerError> {
        let fails = self.call("assigned", granted.iter().map(Guard::partition)).await;
        if fails { Err("not yet".into()) } else { Ok(()) }
    }
    async fn on_revoked(&self, revoked: &[Guard]) {
        self.call("revoked", revoked.iter().map(Guard::partition)).await;
    }
    async fn on_lost(&self, lost: &[Partition]) {
        self.call("lost", lost.iter()).await;
    }
}

/// What the scripted node responds with, and how often it has done so.
#[derive(Default)]
struct Script {
    revision: u64,
    assigned: Vec<(i32, u64)>,
    pending: Vec<i32>,
    responses: usize,
}

struct Setup {
    listener: Gated,
    script: Arc<Mutex<Script>>,
    _member: Member,
}

impl Setup {
    /// A member whose `on_assigned` for these partitions is running.
    async fn start(partitions: &[i32]) -> Setup {
        let assigned = partitions.iter().map(|p| (*p, 5)).collect();
        let script = Arc::new(Mutex::new(Script { revision: 10, assigned, ..Script::default() }));
        let shared = script.clone();
        let node = serve(move |method, _, _| {
            if method == "DELETE" {
                return no_content();
            }
            let mut script = shared.lock().unwrap();
            script.responses += 1;
            let Script { revision, assigned, pending, .. } = &*script;
            ok(common::heartbeat_response("t", 1, *revision, assigned, pending, 60_000))
        })
        .await;
        let listener = Gated { log: Log::default(), gate: Arc::new(Semaphore::new(0)) };
        let builder = Member::builder([node], "g").topics(["t"]);
        let builder = builder.retry_pause(RETRY_PAUSE).listener(listener.clone());
        let member = builder.spawn().await.unwrap();
        wait_for(&listener.log, "assigned").await;
        Setup { listener, script, _member: member }
    }

    /// Changes the assignment, and waits until the member has received it.
    async fn change(&self, assigned: &[i32], pending: &[i32]) {
        {
            let mut script = self.script.lock().unwrap();
            script.revision += 1;
            script.assigned = assigned.iter().map(|p| (*p, 5)).collect();
            script.pending = pending.to_vec();
            script.responses = 0;
        }
        eventually_async("the member has sent two more heartbeats", async || {
            let responses = self.script.lock().unwrap().responses;
            (responses >= 2).then_some(()).ok_or(responses)
        })
        .await;
    }

    /// Lets all callbacks return, and compares them.
    async fn expect_calls(&self, expected: &[&str]) {
        self.listener.gate.add_permits(100);
        assert_eq!(self.calls(expected.len()).await, expected);
    }

    /// Waits until this many callbacks have begun, and returns them.
    async fn calls(&self, count: usize) -> Vec<String> {
        eventually_async("the callbacks have begun", async || {
            let calls = self.listener.log.lock().unwrap().clone();
            if calls.len() >= count { Ok(calls) } else { Err(calls) }
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_grants_share_a_callback_and_so_do_waiting_revocations() {
    let setup = Setup::start(&[0, 1, 2]).await;
    setup.change(&[1, 2, 3], &[0]).await;
    setup.change(&[2, 3, 4], &[0, 1]).await;
    setup.change(&[3, 4, 5], &[0, 1, 2]).await;
    setup.expect_calls(&["assigned [0, 1, 2]", "revoked [0, 1, 2]", "assigned [3, 4, 5]"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_that_is_revoked_while_its_grant_waits_is_assigned_first() {
    let setup = Setup::start(&[0, 1]).await;
    setup.change(&[1, 2], &[0]).await;
    setup.change(&[3], &[0, 1, 2]).await;
    let calls = ["assigned [0, 1]", "revoked [0, 1]", "assigned [2, 3]", "revoked [2]"];
    setup.expect_calls(&calls).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_grant_overtakes_a_loss() {
    let setup = Setup::start(&[0]).await;
    setup.change(&[0, 1], &[]).await;
    setup.change(&[1, 2], &[]).await;
    setup.expect_calls(&["assigned [0]", "assigned [1]", "lost [0]", "assigned [2]"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_grant_is_retried_while_other_calls_are_waiting() {
    let setup = Setup::start(&[9]).await;
    setup.change(&[9, 1], &[]).await;
    setup.listener.gate.add_permits(2);
    setup.calls(3).await;
    // The retry becomes due during the third callback, unless it is that callback.
    tokio::time::sleep(RETRY_PAUSE * 10).await;
    setup.change(&[9, 1, 2], &[]).await;
    setup.listener.gate.add_permits(100);
    let calls = setup.calls(4).await;
    assert!(calls[2..4].contains(&"assigned [9]".into()), "{calls:?}");
}
