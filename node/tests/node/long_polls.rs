//! Long polls when the leader changes, and those for routes.

use crate::common::*;
use baton_coordinator::{command::*, routes::Selection, shard::shard_of, types::keys::keys_topic};
use baton_node::{
    GroupPage, GroupRead, MEDIUM_READ_MAX, RequestError, RoutesQuery, SMALL_READ_MAX,
};
use baton_testkit::{PATIENCE, eventually_async};
use std::time::Duration;
use tokio::task::JoinSet;

/// More than two steps of the driver refuse.
const MEMBERS: usize = 120;

/// Sends heartbeats until every member is at the group's epoch and has no news. Members can agree on
/// an earlier epoch while the next target is deferred.
async fn settle(w: &NodeHarness, members: &mut [Member]) {
    eventually_async("the group settles", async || {
        let mut has_news = false;
        // Concurrent heartbeats share their log entries.
        for batch in members.chunks_mut(30) {
            let sent = batch.iter().map(|m| {
                let (node, heartbeat) = (w.any(0).clone(), Command::Heartbeat(m.next_heartbeat()));
                tokio::spawn(async move { ask_until_available(&node, "g", heartbeat).await })
            });
            let sent: Vec<_> = sent.collect();
            for (m, response) in batch.iter_mut().zip(sent) {
                let before = (m.epoch, m.revision);
                let response = response.await.unwrap();
                has_news |= matches!(&response, Response::Heartbeat(v) if v.group_epoch != m.epoch);
                m.receive(response);
                has_news |= before != (m.epoch, m.revision);
            }
        }
        !has_news
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn all_long_polls_end_with_the_leadership() {
    let w = NodeHarness::start(3).await;
    extend_sessions(w.any(0), "g").await;
    declare(w.any(0), 6).await;
    let mut members: Vec<_> = (0..MEMBERS).map(|n| Member::new(&format!("m{n}"))).collect();
    settle(&w, &mut members).await;
    let shard = shard_of(&"g".into(), 4);
    // The leadership may also move by itself, before all members wait.
    eventually_async("all long polls are refused", async || {
        let leader = w.leader_of("g").await;
        let (node, mut polls) = (&w.nodes[&leader], JoinSet::new());
        for member in &members {
            let poll = Heartbeat { wait_ms: 60_000, ..member.next_heartbeat() };
            let (node, poll) = (node.clone(), request("g", Command::Heartbeat(poll)));
            polls.spawn(async move { node.request(poll, PATIENCE).await });
        }
        eventually_async("all members wait", async || match polls.try_join_next() {
            Some(ended) => Some(Err(format!("too early: {ended:?}"))),
            None => (count_long_polls(node) >= MEMBERS).then_some(Ok(())),
        })
        .await?;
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
        eventually_async("the key is added", async || send().await.map_err(|e| format!("{e:?}")))
            .await;
    };
    add("first").await;
    for (id, node) in &w.nodes {
        let routes = async |since| {
            let (group, selection) = ("g".into(), Selection::Topic(keys_topic().clone()));
            let query =
                RoutesQuery { group, selection, since, wait_ms: 20_000, only_if_small: true };
            node.routes(query).await.map(Option::unwrap).map_err(|e| format!("{e:?}"))
        };
        let round = std::cell::Cell::new(0);
        // A replica that lags or moves meanwhile responds with other keys.
        eventually_async("only the new key is listed", async || {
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
            let query = RoutesQuery {
                group: "g".into(),
                selection,
                since: None,
                wait_ms: 0,
                only_if_small: true,
            };
            let found =
                eventually_async("the node responds", async || node.routes(query.clone()).await);
            assert_eq!(found.await.unwrap().routes.len(), 1, "node {id} knows {key} at once");
        }
    }
    w.stop_all().await;
}

/// With four nodes, each lacks some shards.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn every_node_tells_large_reads_from_small_ones_and_lists_pages() {
    let w = NodeHarness::start(4).await;
    let groups = Vec::from_iter((10..30).map(|n| format!("g{n}")));
    for (group, keys) in groups.iter().zip([9_000].into_iter().chain(std::iter::repeat(1))) {
        let add = (0..keys).map(|n| (n.to_string().into(), None)).collect();
        let change = KeysCommand::Change(KeysChange { add, ..KeysChange::default() });
        let command = request(group, Command::Keys(change));
        let send = async || w.any(0).request(command.clone(), Duration::from_secs(30)).await;
        eventually_async("the keys are added", send).await;
    }
    for node in w.nodes.values() {
        for (group, is_large) in [("g10", true), ("g11", false)] {
            eventually_async("the node knows the size", async || {
                let size = node.read_size(group.into(), GroupRead::Partitions).await;
                if is_large { size > MEDIUM_READ_MAX } else { (1..=SMALL_READ_MAX).contains(&size) }
            })
            .await;
            let routes = async |only_if_small| {
                let (group, selection) = (group.into(), Selection::Topic(keys_topic().clone()));
                node.routes(RoutesQuery {
                    group,
                    selection,
                    since: None,
                    wait_ms: 0,
                    only_if_small,
                })
                .await
            };
            let small = eventually_async("the node responds", async || routes(true).await).await;
            assert_eq!(small.is_none(), is_large);
            let all = eventually_async("the node responds", async || routes(false).await).await;
            assert_eq!(all.unwrap().routes.len(), if is_large { 9_000 } else { 1 });
        }
        let (after, prefixes) = (Some("g12".into()), vec!["g".into()]);
        let page = GroupPage { after, prefixes, state: None, classic: None, limit: 9 };
        eventually_async("the page has the next groups of all shards", async || {
            let listed = node.list_page(page.clone()).await.unwrap_or_default();
            listed.iter().map(|g| g.group.as_str()).eq(&groups[3..12])
        })
        .await;
    }
    w.stop_all().await;
}
