//! Long polls when the leader changes.
#![cfg(not(madsim))]

mod common;

use baton_coordinator::{
    command::*,
    shard::{Timer, shard_of},
};
use baton_node::RequestError;
use common::*;
use std::time::Duration;
use tokio::{task::JoinSet, time::sleep};

/// More than two steps of the driver refuse.
const MEMBERS: usize = 120;

/// Sends heartbeats until there is no news for any member.
async fn settle(w: &NodeHarness, members: &mut [Member]) {
    for _ in 0..100 {
        let mut has_news = false;
        for m in members.iter_mut() {
            let before = (m.epoch, m.revision);
            has_news |= m.heartbeat(w.any(0)).await.is_err() || before != (m.epoch, m.revision);
        }
        let is_one_epoch = members.iter().all(|m| m.epoch == members[0].epoch);
        if !has_news && is_one_epoch {
            return;
        }
        sleep(Duration::from_millis(50)).await;
    }
    panic!("the group does not settle");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn all_long_polls_end_with_the_leadership() {
    let w = NodeHarness::start(3).await;
    declare(w.any(0), 6).await;
    let mut members: Vec<_> = (0..MEMBERS).map(|n| Member::new(&format!("m{n}"))).collect();
    settle(&w, &mut members).await;
    let shard = shard_of(&"g".into(), 4);
    // The leadership may also move by itself, before all members wait.
    eventually("all long polls are refused", async || {
        let leader = w.leader_of("g").await;
        let (node, mut polls) = (&w.nodes[&leader], JoinSet::new());
        for member in &members {
            let poll = Heartbeat { wait_ms: 60_000, ..member.next_heartbeat() };
            let (node, poll) = (node.clone(), request("g", Command::Heartbeat(poll)));
            polls.spawn(async move { node.request(poll, Duration::from_secs(10)).await });
        }
        let waiting = || {
            let timers = node.inspect(shard, |shard| shard.due_timers(u64::MAX)).unwrap().1;
            timers.iter().filter(|(.., t)| matches!(t, Timer::EndLongPoll { .. })).count()
        };
        while waiting() < MEMBERS {
            if let Some(ended) = polls.try_join_next() {
                return Err(format!("too early: {ended:?}"));
            }
            sleep(Duration::from_millis(10)).await;
        }
        node.transfer(shard, leader % 3 + 1).await?;
        polls.join_all().await.into_iter().try_for_each(|result| match result {
            Err(RequestError::Unavailable { reason, .. }) if reason.contains("leadership") => {
                Ok(())
            }
            other => Err(format!("{other:?}")),
        })
    })
    .await;
    w.stop_all().await;
}
