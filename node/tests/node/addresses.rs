//! Nodes that return with another address, and two processes of one node (`safety.md` 34).

use crate::common::*;
use baton_node::{Node, NodeConfig};
use baton_storage::wal::{Wal, WalOptions};
use baton_testkit::{PATIENCE, eventually_async, reserve_address};
use std::time::Duration;

/// Waits until every node shows the present addresses, and all groups are served through all nodes.
async fn wait_until_found(w: &NodeHarness) {
    w.wait_until_ready().await;
    for node in w.nodes.values() {
        eventually_async("the cluster knows the addresses, and any node can fail", async || {
            let cluster = node.cluster();
            let stored = cluster.nodes.iter().map(|n| (n.id, n.peer.clone()));
            let found = stored.collect::<std::collections::BTreeMap<_, _>>() == w.peers
                && cluster.nodes.iter().all(|n| n.alive);
            if found && cluster.spare_nodes == Some(1) { Ok(()) } else { Err(cluster) }
        })
        .await;
        for group in ["a", "b", "c", "d", "e", "f"] {
            ask_until_available(node, group, admin_commit(1, 1, "")).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn moved_nodes_serve_again_by_themselves() {
    let mut w = NodeHarness::start(3).await;
    declare(w.any(1), 6).await;
    wait_until_found(&w).await;
    // Only the settings of the moved node name its new address.
    w.stop(3).await;
    w.peers.insert(3, reserve_address());
    w.restart(3).await.unwrap();
    wait_until_found(&w).await;

    // All nodes move. One of them has outdated settings: its own address is right, and it looks for
    // node 2 at the address of node 3.
    for id in 1..=3 {
        w.stop(id).await;
    }
    w.peers = reserve_peers(3);
    let mut outdated = w.config(1);
    outdated.peers.insert(2, w.peers[&3].clone());
    outdated.peers.insert(3, reserve_address());
    for id in 1..=3 {
        let disks = w.disks.get_mut(&id).unwrap();
        (disks.wal, disks.snapshots) = (disks.wal.mount(), disks.snapshots.mount());
        let config = if id == 1 { outdated.clone() } else { w.config(id) };
        let (wal, snapshots) = (w.disks[&id].wal.clone(), w.disks[&id].snapshots.clone());
        w.nodes.insert(id, Node::start(config, wal, snapshots).await.unwrap());
    }
    wait_until_found(&w).await;
    w.stop_all().await;
}

/// All nodes move, and the last one to return knows only its own new address.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quorum_finds_a_moved_node_through_its_settings() {
    let mut w = NodeHarness::start(3).await;
    declare(w.any(1), 6).await;
    wait_until_found(&w).await;
    let mut outdated = w.config(3);
    for id in 1..=3 {
        w.stop(id).await;
    }
    w.peers = reserve_peers(3);
    for id in 1..=2 {
        w.restart(id).await.unwrap();
    }
    eventually_async("nodes 1 and 2 have stored their new addresses", async || {
        let nodes = w.nodes[&1].cluster().nodes;
        let is_stored = nodes.iter().all(|n| n.id == 3 || n.peer == w.peers[&n.id]);
        if is_stored { Ok(()) } else { Err(nodes) }
    })
    .await;

    outdated.peers.insert(3, w.peers[&3].clone());
    let config = NodeConfig { peers: outdated.peers, ..w.config(3) };
    let disks = &w.disks[&3];
    let node = Node::start(config, disks.wal.mount(), disks.snapshots.mount()).await.unwrap();
    w.nodes.insert(3, node);
    wait_until_found(&w).await;
    w.stop_all().await;
}

/// Neither of the two can announce its address to the other, and the leader is one of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_moved_nodes_find_each_other_through_the_third() {
    let mut w = NodeHarness::start(3).await;
    declare(w.any(1), 6).await;
    wait_until_found(&w).await;
    w.stop(2).await;
    w.stop(3).await;
    let old_address = w.peers.insert(2, reserve_address()).unwrap();
    w.restart(2).await.unwrap();
    w.wait_until_ready().await;
    eventually_async("node 2 leads the meta group", async || {
        w.nodes[&1].drain().await;
        w.nodes[&1].cluster().meta.leader == Some(2)
    })
    .await;

    w.peers.insert(3, reserve_address());
    let mut outdated = w.config(3);
    outdated.peers.insert(2, old_address);
    let disks = &w.disks[&3];
    let node = Node::start(outdated, disks.wal.mount(), disks.snapshots.mount()).await.unwrap();
    w.nodes.insert(3, node);
    eventually_async("node 3 learns that its new address is stored", async || {
        let cluster = w.nodes[&3].cluster();
        let is_found = cluster.nodes.iter().all(|n| n.alive && n.peer == w.peers[&n.id]);
        if is_found { Ok(()) } else { Err(cluster.nodes) }
    })
    .await;
    w.stop_all().await;
}

/// The disk of a node returns on another machine, while the former process still runs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn later_process_of_a_node_waits_until_the_earlier_one_has_stopped() {
    let mut w = NodeHarness::start(3).await;
    declare(w.any(1), 6).await;
    wait_until_found(&w).await;
    eventually_async("node 3 counts its starts, from feature level 4 on", async || {
        let mut ident = w.disks[&3].directory.to_be_bytes().to_vec();
        ident.extend(3_u64.to_be_bytes());
        let options = WalOptions::new(1 << 20, ident.try_into().unwrap());
        let (_, logs) = Wal::open(w.disks[&3].wal.copy(), options).unwrap();
        if logs[&0].meta.contains_key(&64) { Ok(()) } else { Err("not yet") }
    })
    .await;
    // Otherwise the earlier process could acknowledge entries that the copy lacks.
    eventually_async("no leadership is left to move", async || {
        let shards = w.any(0).cluster().shards;
        let led = [1, 2, 3].map(|id| shards.iter().filter(|s| s.leader == Some(id)).count());
        if led.iter().sum::<usize>() == shards.len() && !led.contains(&0) {
            Ok(())
        } else {
            Err(led)
        }
    })
    .await;
    wait_until_found(&w).await;
    eventually_async("node 3 has applied all entries", async || {
        let positions = |id| {
            let cluster = w.nodes[&id].cluster();
            let groups = cluster.shards.into_iter().chain([cluster.meta]);
            groups.map(|group| (group.applied, group.last_log)).collect::<Vec<_>>()
        };
        let all = [1, 2, 3].map(positions);
        let is_applied = all[2].iter().all(|(applied, last)| applied == last);
        if is_applied && all[0] == all[2] && all[1] == all[2] { Ok(()) } else { Err(all) }
    })
    .await;

    let earlier = w.nodes.remove(&3).unwrap();
    let (wal, snapshots) = (w.disks[&3].wal.copy(), w.disks[&3].snapshots.copy());
    w.peers.insert(3, reserve_address());
    w.nodes.insert(3, Node::start(w.config(3), wal, snapshots).await.unwrap());
    let failure = tokio::time::timeout(Duration::from_secs(3), earlier.wait_for_failure()).await;
    assert!(failure.is_err(), "{failure:?}");
    assert!(w.nodes[&3].ready().is_err());
    earlier.shutdown().await;
    wait_until_found(&w).await;
    w.stop_all().await;
}

/// Node 1 restarts alone, and finds another cluster at the addresses of its peers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_cluster_at_outdated_addresses_stops_no_node() {
    let mut w = NodeHarness::start(3).await;
    declare(w.any(1), 6).await;
    wait_until_found(&w).await;
    for id in 1..=3 {
        w.stop(id).await;
    }
    let other = NodeHarness::start(3).await;
    let outdated = [2, 3].map(|id| (id, other.peers[&id].clone()));
    let mut config = w.config(1);
    config.peers.extend(outdated.clone());
    let disks = &w.disks[&1];
    let node = Node::start(config, disks.wal.mount(), disks.snapshots.mount()).await.unwrap();
    eventually_async("node 1 names both addresses", async || {
        let reason = node.ready().err().unwrap_or_default();
        let is_named = outdated.iter().all(|(_, address)| reason.contains(address));
        if is_named { Ok(()) } else { Err(reason) }
    })
    .await;

    w.nodes.insert(1, node);
    for id in [2, 3] {
        w.restart(id).await.unwrap();
    }
    wait_until_found(&w).await;
    w.stop_all().await;
    other.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopped_node_is_unreachable_until_it_returns() {
    let mut w = NodeHarness::start(3).await;
    declare(w.any(1), 6).await;
    wait_until_found(&w).await;
    w.stop(3).await;
    let node = w.nodes[&1].clone();
    tokio::time::timeout(PATIENCE, node.wait_for_lost_peer()).await.expect("a notification");
    let unreachable = || [1, 2, 3].map(|id| node.is_unreachable(id));
    eventually_async("node 3 is away", async || unreachable() == [false, false, true]).await;
    w.start_node(3).await.unwrap();
    eventually_async("node 3 is back", async || unreachable() == [false; 3]).await;
    w.stop_all().await;
}

/// A node whose outgoing connections alone work: nobody reaches it at the address that it announces.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_cannot_be_reached_is_not_spare() {
    let mut w = NodeHarness::start(3).await;
    declare(w.any(1), 6).await;
    wait_until_found(&w).await;
    w.stop(3).await;
    let mut config = NodeConfig { ..w.config(3) };
    config.raft.listen = reserve_address();
    config.peers.insert(3, reserve_address());
    let disks = &w.disks[&3];
    let node = Node::start(config, disks.wal.mount(), disks.snapshots.mount()).await.unwrap();
    w.nodes.insert(3, node);
    for id in [1, 2] {
        eventually_async("node 3 counts as dead", async || !w.nodes[&id].cluster().nodes[2].alive)
            .await;
    }
    // Its own messages do not revive it.
    tokio::time::sleep(Duration::from_secs(2)).await;
    for id in [1, 2] {
        let cluster = w.nodes[&id].cluster();
        assert_eq!((cluster.spare_nodes, cluster.nodes[2].alive), (Some(0), false), "{cluster:?}");
        ask_until_available(&w.nodes[&id], "a", admin_commit(1, 1, "")).await;
    }
    w.stop_all().await;
}
