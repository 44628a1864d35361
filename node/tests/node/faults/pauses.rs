//! A node that resumes from a pause takes no closed long poll for a crash.

use crate::common::*;
use baton_coordinator::{
    command::*,
    shard::Now,
    types::{config::Setting, topics::MetaCommand},
};
use baton_node::{Clock, Node, RequestError};
use baton_testkit::eventually_async;
use std::{
    cell::Cell,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use tokio::runtime::Handle;

/// A new member aborts a long poll, just after `before`. Returns whether it is removed.
async fn is_taken_over(node: &Node, others: &mut [Member], before: impl FnOnce()) -> bool {
    let mut member = Member::new(&Node::random_id().to_string());
    for m in others.iter_mut().chain([&mut member]) {
        for _ in 0..2 {
            m.receive(ask_until_available(node, "g", Command::Heartbeat(m.next_heartbeat())).await);
        }
    }
    let (poll, on_abort) = node.watch_poll(&"g".into(), &member.id.as_str().into()).unwrap();
    let heartbeat = Heartbeat { wait_ms: 2_000, poll: Some(poll), ..member.next_heartbeat() };
    let is_answered = Cell::new(false);
    let poll = async {
        let response = ask(node, Command::Heartbeat(heartbeat)).await;
        is_answered.set(true);
        response
    };
    let abort = async {
        eventually_async("the long poll waits", async || {
            is_answered.get() || count_long_polls(node) > 0
        })
        .await;
        // A poll that closes within 5 ms is no sign of a crash.
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        before();
        on_abort();
    };
    let (response, ()) = tokio::join!(poll, abort);
    // Once most members are silent, none is taken over.
    let Heartbeat { member, incarnation, assignment_revision, .. } = member.next_heartbeat();
    let leave = Leave { member, incarnation, assignment_revision, is_static: false };
    let _ = ask(node, Command::Leave(leave)).await;
    matches!(response, Err(RequestError::Group(_)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_aborted_poll_removes_its_member_unless_the_node_has_just_resumed() {
    let paused_ms = Arc::new(AtomicU64::new(0));
    let (mut w, shared) = (NodeHarness::stopped(1), paused_ms.clone());
    w.configure = Box::new(move |config| {
        let (paused_ms, system) = (shared.clone(), Clock::system());
        config.clock = Clock::custom(move || {
            let now = system.now();
            Now { mono_ms: now.mono_ms + paused_ms.load(Relaxed), ..now }
        });
    });
    let w = w.start_stopped(&[Handle::current()]).await;
    let node = w.any(0);
    node.feature_level_above(4).await;
    // The first member keeps the only partition, so no long poll has news.
    declare(node, 1).await;
    let settings = [(Setting::TakeoverTimeout, 100), (Setting::AssignmentInterval, 0)];
    let settings = settings.map(|(setting, ms)| (setting, Some(ms))).into();
    node.change_metadata(MetaCommand::SetGroupConfig { group: "g".into(), settings })
        .await
        .unwrap();
    let mut others = [Member::new("a"), Member::new("b")];

    // A busy machine pauses the node too, so this may take several attempts.
    eventually_async("a takeover", async || is_taken_over(node, &mut others, || {}).await).await;
    assert!(!is_taken_over(node, &mut others, || paused_ms.store(600, Relaxed)).await);
    w.stop_all().await;
}
