//! Full disks: what needs no disk goes on, and everything continues when there is room.

use crate::common::*;
use baton_coordinator::{command::*, types::topics::MetaCommand};
use baton_node::{Node, RequestError};
use baton_testkit::eventually_async;

fn set_full(w: &NodeHarness, nodes: impl IntoIterator<Item = u64>, full: bool) {
    for id in nodes {
        w.disks[&id].wal.set_full(full);
        w.disks[&id].snapshots.set_full(full);
    }
}

/// Commits offsets of other groups until `count` nodes report a full disk.
async fn fill_logs(w: &NodeHarness, count: usize) {
    eventually_async("the disks are full", async || {
        let mut commits = tokio::task::JoinSet::new();
        for n in 0..8 {
            let node = w.any(n).clone();
            commits.spawn(async move {
                let commit = admin_commit(6, 1, &"x".repeat(4_000));
                node.request(request(&format!("fill-{n}"), commit), WAIT).await.map(drop)
            });
        }
        let results = commits.join_all().await;
        let full = w.nodes.values().map(|node| metric(node, "baton_disk_full", ""));
        if full.sum::<f64>() >= count as f64 { Ok(()) } else { Err(results) }
    })
    .await;
}

async fn heartbeats_succeed(w: &NodeHarness, members: &mut [Member]) {
    for (i, member) in members.iter_mut().enumerate() {
        for k in 0..3 {
            let before = member.owned.clone();
            eventually_async("a heartbeat", async || member.clone().heartbeat(w.any(i + k)).await)
                .await;
            member.heartbeat(w.any(i + k)).await.expect("the next one too");
            assert_eq!(member.owned, before);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn heartbeats_and_reads_go_on_while_all_disks_are_full() {
    let mut w = NodeHarness::start(3).await;
    extend_sessions(w.any(0), "g").await;
    declare(w.any(0), 6).await;
    let mut members = vec![Member::new("m1"), Member::new("m2")];
    rebalance(&w, &mut members).await;
    ask_until_available(w.any(0), "other", admin_commit(1, 7, "")).await;
    set_full(&w, [1, 2, 3], true);
    // Changes are refused from the second full disk on, so the third node may never notice.
    fill_logs(&w, 2).await;
    let refused = eventually_async("the group's leader knows of the full disks", async || {
        let result = ask(w.any(0), admin_commit(1, 8, "")).await;
        if result.as_ref().is_err_and(|e| e.to_string().contains("full")) {
            Ok(result)
        } else {
            Err(result)
        }
    });
    assert_refused(refused.await);
    heartbeats_succeed(&w, &mut members).await;
    let leader = w.leader_of("g").await;
    for node in w.nodes.values() {
        // A node has to hear first that the other disks are full too.
        let ready = async || node.ready();
        eventually_async("full disks everywhere do not empty a load balancer", ready).await;
        let fetched = ask(node, fetch_offsets()).await;
        assert!(matches!(fetched, Ok(Response::Offsets(_))), "{fetched:?}");
        let poll = || Heartbeat { wait_ms: 300, ..members[0].next_heartbeat() };
        // On a busy machine another node may take over meanwhile.
        eventually_async("a long poll", async || ask(node, Command::Heartbeat(poll())).await).await;
    }
    let join = Command::Heartbeat(Member::new("m3").next_heartbeat());
    assert_refused(ask(w.any(0), join).await);
    let delete = MetaCommand::DeleteTopic { name: "x".into() };
    let refused = w.any(1).change_metadata(delete).await.unwrap_err().to_string();
    assert!(refused.contains("full"), "{refused}");

    // Another node can take over, although it cannot store more than that.
    w.stop(leader).await;
    heartbeats_succeed(&w, &mut members).await;

    set_full(&w, [1, 2, 3], false);
    w.restart(leader).await.unwrap();
    ask_until_available(w.any(0), "other", admin_commit(1, 8, "")).await;
    rebalance(&w, &mut members).await;
    w.stop_all().await;
}

fn assert_refused(result: Result<Response, RequestError>) {
    match result {
        Err(RequestError::Unavailable { reason, leader_http, .. }) => {
            assert!(reason.contains("full") && reason.contains("free some space"), "{reason}");
            assert!(leader_http.is_some(), "{reason}");
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn node_with_the_only_full_disk_gives_its_leaderships_away() {
    let w = NodeHarness::start(3).await;
    declare(w.any(0), 6).await;
    let full = w.leader_of("g").await;
    set_full(&w, [full], true);
    fill_logs(&w, 1).await;
    eventually_async("others lead", async || {
        let shards = w.nodes[&full].cluster().shards;
        let ready = w.nodes[&full].ready();
        match ready {
            Err(reason) if shards.iter().all(|s| s.leader.is_some_and(|l| l != full)) => {
                assert!(reason.contains("is full") && reason.contains(&full.to_string()));
                Ok(())
            }
            _ => Err(shards),
        }
    })
    .await;
    ask_until_available(&w.nodes[&full], "g", admin_commit(6, 2, "")).await;
    for (id, node) in &w.nodes {
        assert!(*id == full || node.ready().is_ok());
    }
    set_full(&w, [full], false);
    w.wait_until_ready().await;
    w.stop_all().await;
}

/// A new leader probes with old entries, which are larger than the free space here.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn follower_with_a_full_disk_needs_no_space_for_entries_that_it_has() {
    let mut w = NodeHarness::start(3).await;
    declare(w.any(0), 30).await;
    let full = w.leader_of("g").await % 3 + 1;
    set_full(&w, [full], true);
    let applied = |node: &Node| metric(node, "baton_raft_applied_index", "");
    let is_full = || metric(&w.nodes[&full], "baton_disk_full", "") > 0.0;
    for offset in 0.. {
        let misses_entry = is_full();
        ask_until_available(w.any(0), "g", admin_commit(30, offset, &"x".repeat(4_000))).await;
        if misses_entry {
            break;
        }
        eventually_async("the follower keeps up", async || {
            let own = applied(&w.nodes[&full]);
            let keeps_up = w.nodes.values().all(|node| applied(node) <= own);
            if keeps_up || is_full() { Ok(()) } else { Err(own) }
        })
        .await;
    }
    // The follower stops first, or it would catch up with the old leader.
    let next = full % 3 + 1;
    for id in [full, next, next % 3 + 1] {
        w.stop(id).await;
    }
    w.restart(full).await.unwrap();
    w.restart(next).await.unwrap();
    let fetched = ask_until_available(w.any(0), "g", fetch_offsets()).await;
    assert!(matches!(fetched, Response::Offsets(_)), "{fetched:?}");
    set_full(&w, [full], false);
    w.stop_all().await;
}
