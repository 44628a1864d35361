//! Long polls when the leader changes, and those for routes.

use crate::common::*;
use baton_coordinator::{
    command::*,
    routes::Selection,
    shard::{Timer, shard_of},
    types::keys::keys_topic,
};
use baton_node::{RequestError, RoutesQuery};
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

/// With four nodes, one has no replica of the group.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn every_node_serves_routes_and_waits_for_their_changes() {
    let w = NodeHarness::start(4).await;
    let add = async |name: &str| {
        let change = KeysChange { add: [(name.into(), None)].into(), ..KeysChange::default() };
        let command = request("g", Command::Keys(KeysCommand::Change(change)));
        let send = async || w.any(0).request(command.clone(), Duration::from_secs(5)).await;
        eventually("the key is added", async || send().await.map_err(|e| format!("{e:?}"))).await;
    };
    add("first").await;
    for (id, node) in &w.nodes {
        let routes = async |since| {
            let (group, selection) = ("g".into(), Selection::Topic(keys_topic().clone()));
            let query = RoutesQuery { group, selection, since, wait_ms: 20_000 };
            node.routes(query).await.map_err(|e| format!("{e:?}"))
        };
        let round = std::cell::Cell::new(0);
        // A replica that lags or moves meanwhile responds with other keys.
        eventually("only the new key is listed", async || {
            let (all, key) = (routes(None).await?, format!("key-{id}-{}", round.get()));
            round.set(round.get() + 1);
            let (changes, ()) = tokio::join!(routes(Some(all.revision)), add(&key));
            let listed: Vec<_> = changes?.routes.into_iter().map(|r| r.key).collect();
            let is_right = all.is_complete && listed == [Some(key.into())];
            is_right.then_some(()).ok_or(format!("{listed:?}"))
        })
        .await;
        for key in (0..10).map(|n| format!("new-{id}-{n}")) {
            add(&key).await;
            let selection = Selection::Key(key.as_str().into());
            let query = RoutesQuery { group: "g".into(), selection, since: None, wait_ms: 0 };
            let found = eventually("the node responds", async || node.routes(query.clone()).await);
            assert_eq!(found.await.routes.len(), 1, "node {id} knows {key} at once");
        }
    }
    w.stop_all().await;
}
