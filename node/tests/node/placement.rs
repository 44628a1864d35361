//! More nodes than voters of a shard: votes and leaderships move when nodes come and go, and every
//! node knows all groups.

use crate::common::*;
use baton_node::{Node, NodeChange, NodeConfig, StoppedNodes};
use baton_testkit::eventually_async;
use tokio::runtime::Handle;

/// Repeats a change of the nodes until it is done.
async fn change(w: &NodeHarness, change: NodeChange) {
    eventually_async("the change is done", async || {
        match w.any(0).change_nodes(change.clone()).await {
            Ok(Ok(status)) if status.done => Ok(()),
            other => Err(other),
        }
    })
    .await
}

/// Waits until the shards are distributed evenly over these nodes, in the view of every node.
async fn wait_until_even(w: &NodeHarness, nodes: &[u64]) {
    w.wait_until_on_three_nodes().await;
    for node in w.nodes.values() {
        eventually_async("shards and leaderships are distributed evenly", async || {
            let shards = node.cluster().shards;
            let votes = |n: &u64| shards.iter().filter(|s| s.voters.contains(n)).count();
            let led = |n: &u64| shards.iter().filter(|s| s.leader == Some(*n)).count();
            let spread = |of: &dyn Fn(&u64) -> usize| {
                nodes.iter().map(of).max().unwrap() - nodes.iter().map(of).min().unwrap()
            };
            let placed = shards.iter().all(|s| {
                s.quorum && s.voters.len() == 3 && s.voters.iter().all(|n| nodes.contains(n))
            });
            let is_even = placed && spread(&votes) <= 1 && spread(&led) <= 1;
            if is_even { Ok(()) } else { Err(shards) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shards_move_when_nodes_come_and_go() {
    let mut w = NodeHarness::stopped(5);
    w.configure = Box::new(|config| config.steady_ms = 0);
    let later = w.peers.split_off(&4);
    let mut w = w.start_stopped(&vec![Handle::current(); 3]).await;
    extend_sessions(w.any(0), "g").await;
    declare(w.any(0), 6).await;
    let mut members = [Member::new("m1"), Member::new("m2")];
    rebalance(&w, &mut members).await;
    let owned = members.clone().map(|m| m.owned);

    for (id, address) in later {
        w.peers.insert(id, address.clone());
        let config = NodeConfig { join: true, ..w.config(id) };
        let (wal, snapshots) = (w.disks[&id].wal.clone(), w.disks[&id].snapshots.clone());
        let start = tokio::spawn(Node::start(config, wal, snapshots));
        change(&w, NodeChange { add: Some((id, address)), remove: None }).await;
        w.nodes.insert(id, start.await.unwrap().unwrap());
    }
    wait_until_even(&w, &[1, 2, 3, 4, 5]).await;
    rebalance(&w, &mut members).await;
    for node in w.nodes.values() {
        eventually_async("every node knows the group", async || {
            let groups = node.list_groups().await.unwrap();
            if groups.len() == 1 && groups[0].members == 2 { Ok(()) } else { Err(groups) }
        })
        .await;
    }

    // A backup from one directory lacks the shards that have moved away, or have never been there.
    for (id, node) in &w.nodes {
        eventually_async("the shards of other nodes are missing", async || {
            let (mut stopped, disks) = (StoppedNodes::default(), &w.disks[id]);
            let (wal, snapshots) = (disks.wal.copy(), disks.snapshots.copy());
            stopped.add((*id, disks.directory), 1 << 20, &wal, &snapshots)?;
            let elsewhere: Vec<u16> = (0..4).filter(|s| !node.data_and_vote(*s).1).collect();
            let missing = stopped.missing_shards(4);
            if missing == elsewhere { Ok(()) } else { Err(format!("{missing:?}, {elsewhere:?}")) }
        })
        .await;
    }

    // The votes of a lost node move, so a second one can be lost.
    w.stop(1).await;
    wait_until_even(&w, &[2, 3, 4, 5]).await;
    w.stop(4).await;
    rebalance(&w, &mut members).await;
    assert_eq!(owned, members.clone().map(|m| m.owned), "the members kept their partitions");
    w.restart(1).await.unwrap();
    w.restart(4).await.unwrap();
    wait_until_even(&w, &[1, 2, 3, 4, 5]).await;

    for gone in [2, 3] {
        change(&w, NodeChange { add: None, remove: Some(gone) }).await;
        w.stop(gone).await;
    }
    wait_until_even(&w, &[1, 4, 5]).await;
    rebalance(&w, &mut members).await;
    w.stop_all().await;
}

/// A cluster of five nodes whose shards are in place.
async fn start_five() -> NodeHarness {
    let mut w = NodeHarness::stopped(5);
    w.configure = Box::new(|config| config.steady_ms = 0);
    let w = w.start_stopped(&vec![Handle::current(); 5]).await;
    wait_until_even(&w, &[1, 2, 3, 4, 5]).await;
    w
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_full_disk_is_replaced_until_it_has_room() {
    let w = start_five().await;
    declare(w.any(0), 6).await;
    w.disks[&5].wal.set_full(true);
    eventually_async("the disk is full", async || {
        for n in 0..8 {
            let commit = request(&format!("fill-{n}"), admin_commit(6, 1, &"x".repeat(4_000)));
            let _ = w.nodes[&1].request(commit, WAIT).await;
        }
        metric(&w.nodes[&5], "baton_disk_full", "") > 0.0
    })
    .await;
    eventually_async("the other nodes have its replicas", async || {
        let cluster = w.nodes[&1].cluster();
        let has_moved = cluster.shards.iter().all(|s| s.quorum && !s.voters.contains(&5));
        if has_moved && cluster.spare_nodes == Some(1) { Ok(()) } else { Err(cluster.shards) }
    })
    .await;
    w.disks[&5].wal.set_full(false);
    wait_until_even(&w, &[1, 2, 3, 4, 5]).await;
    w.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_a_shard_without_a_quorum_needs_is_not_removed() {
    let mut w = start_five().await;
    let [first, second, survivor] = w.any(0).cluster().shards[0].voters[..] else { panic!() };
    w.stop(first).await;
    w.stop(second).await;
    let new_node = Some((6, baton_testkit::reserve_address()));
    let replace = NodeChange { add: new_node, remove: Some(survivor) };
    for change in [NodeChange { add: None, remove: Some(first) }, replace] {
        let refusal = eventually_async("the change is refused", async || {
            w.any(0).change_nodes(change.clone()).await.ok()?.err()
        });
        let refusal = refusal.await;
        assert!(refusal.contains("is needed to restore the quorum of shard"), "{refusal}");
    }
    assert_eq!(w.any(0).cluster().nodes.len(), 5, "nothing has changed");

    w.restart(second).await.unwrap();
    change(&w, NodeChange { add: None, remove: Some(first) }).await;
    w.stop_all().await;
}
