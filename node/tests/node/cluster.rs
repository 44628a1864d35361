//! Three nodes in one process: requests through any node, loss of a leader, restarts, leadership
//! transfers and cluster formation.

use crate::common::*;
use baton_coordinator::{command::*, types::ids::*, types::topics::MetaCommand};
use baton_node::{MetaRequestError, Node, NodeConfig, RequestError, StartError};
use baton_storage::{Crash, SimDisk};
use baton_testkit::{PATIENCE, eventually_async, reserve_address};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};
use tokio::runtime::Handle;

async fn assert_offset(node: &Node, expected: i64) {
    let response = ask_until_available(node, "g", fetch_offsets()).await;
    assert!(
        matches!(&response, Response::Offsets(o) if o.len() == 1 && o[0].offset == expected),
        "{response:?}"
    );
}

async fn history(node: &Node, since: u64) -> Vec<HistoryRecord> {
    match ask_until_available(node, "g", Command::History { since, key: None, until: None }).await {
        Response::History(records) => records,
        other => panic!("unexpected response: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_answers_requests() {
    let w = NodeHarness::start(3).await;
    declare(w.any(1), 6).await;
    for node in w.nodes.values() {
        let metadata = node.fresh_metadata().await.unwrap();
        assert_eq!(metadata.topics[&"orders".into()].partitions, 6);
    }
    let shrink = MetaCommand::DeclareTopic { name: "orders".into(), partitions: 2, id_if_new: 1 };
    let refused = w.any(2).change_metadata(shrink).await;
    assert!(matches!(refused, Err(MetaRequestError::Meta(_))), "{refused:?}");

    let mut members = vec![Member::new("m1")];
    rebalance(&w, &mut members).await;
    members.push(Member::new("m2"));
    rebalance(&w, &mut members).await;

    let (partition, token) = members[0].owned.clone().pop_first().unwrap();
    let commit = |offset, token| members[0].commit(1, [(partition.clone(), token)], offset, "");
    let done = ask_until_available(w.any(2), "g", commit(41, token)).await;
    assert!(matches!(&done, Response::Committed(c) if c[0].1.is_ok()), "{done:?}");
    let stale = ask_until_available(w.any(1), "g", commit(42, FencingToken(token.0 - 1))).await;
    assert!(
        matches!(&stale, Response::Committed(c) if c[0].1 == Err(CommitError::StaleToken)),
        "{stale:?}"
    );
    for node in w.nodes.values() {
        assert_offset(node, 41).await;
    }
    let unknown = ask(w.any(0), Command::RemoveMember { member: "unknown".into() }).await;
    assert!(
        matches!(unknown, Err(RequestError::Group(GroupError::UnknownMember { .. }))),
        "{unknown:?}"
    );

    let all = history(w.any(1), 0).await;
    assert!(
        all.iter().any(|h| h.kind.as_str() == "joined" && h.member == Some("m2".into())),
        "{all:?}"
    );
    let since = all[all.len() / 2].revision;
    let newer: Vec<_> = all.into_iter().filter(|h| h.revision >= since).collect();
    assert_eq!(history(w.any(2), since).await, newer);
    w.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_keep_their_partitions_when_the_leader_dies() {
    let mut w = NodeHarness::start(3).await;
    extend_sessions(w.any(0), "g").await;
    declare(w.any(1), 6).await;
    let mut members = vec![Member::new("m1"), Member::new("m2")];
    rebalance(&w, &mut members).await;
    let first = members[0].owned.clone().pop_first();
    ask_until_available(w.any(2), "g", members[0].commit(1, first, 41, "")).await;
    let records = history(w.any(1), 0).await;

    let owned: Vec<_> = members.iter().map(|m| m.owned.clone()).collect();
    let leader = w.leader_of("g").await;
    w.stop(leader).await;
    let stopped = Instant::now();
    for m in &mut members {
        let heartbeat = Command::Heartbeat(m.next_heartbeat());
        m.receive(ask_until_available(w.any(0), "g", heartbeat).await);
    }
    println!("failover took {:?}", stopped.elapsed());
    assert_eq!(owned, members.iter().map(|m| m.owned.clone()).collect::<Vec<_>>());
    assert_offset(w.any(1), 41).await;
    assert!(history(w.any(0), 0).await.starts_with(&records));

    w.restart(leader).await.unwrap();
    let restarted = w.nodes[&leader].clone();
    eventually_async("the restarted node is ready", async || restarted.ready()).await;
    rebalance(&w, &mut members).await;
    eventually_async("the restarted node has the group", async || {
        let groups = restarted.list_groups().await.unwrap();
        if groups.len() == 1 && groups[0].members == 2 { Ok(()) } else { Err(groups) }
    })
    .await;
    w.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaderships_are_balanced_and_drained() {
    let w = NodeHarness::start(3).await;
    eventually_async("no node leads more than 2 of the 4 shards", async || {
        let shards = w.any(0).cluster().shards;
        let most = (1..=3).map(|n| shards.iter().filter(|s| s.leader == Some(n)).count()).max();
        if shards.iter().all(|s| s.leader.is_some()) && most <= Some(2) {
            Ok(())
        } else {
            Err(shards)
        }
    })
    .await;
    extend_sessions(w.any(0), "g").await;
    declare(w.any(0), 6).await;
    let mut members = vec![Member::new("m1"), Member::new("m2")];
    rebalance(&w, &mut members).await;
    let leader = w.leader_of("g").await;
    let start = Instant::now();
    w.nodes[&leader].drain().await;
    println!("drained in {:?}", start.elapsed());
    let shards = w.nodes[&leader].cluster().shards;
    assert!(shards.iter().all(|s| s.leader != Some(leader)), "{shards:?}");
    assert!(w.nodes[&leader].ready().is_err());
    let owned: Vec<_> = members.iter().map(|m| m.owned.clone()).collect();
    rebalance(&w, &mut members).await;
    assert_eq!(owned, members.iter().map(|m| m.owned.clone()).collect::<Vec<_>>());
    w.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_an_empty_directory_cannot_rejoin() {
    let mut w = NodeHarness::start(3).await;
    w.stop(3).await;
    w.disks.insert(3, Disks::new());
    let result = w.restart(3).await;
    assert!(matches!(result, Err(StartError::ClusterExists { node: 3, .. })), "{result:?}");
    w.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_node_restarts_with_its_state() {
    let mut w = NodeHarness::start(1).await;
    extend_sessions(w.any(0), "g").await;
    declare(w.any(0), 6).await;
    let mut members = vec![Member::new("m1"), Member::new("m2")];
    rebalance(&w, &mut members).await;
    w.stop(1).await;
    w.restart(1).await.unwrap();
    w.wait_until_ready().await;
    rebalance(&w, &mut members).await;
    w.stop(1).await;
}

/// Forms a cluster while the log disk of node 3 fails at its `operation`-th operation, and restarts
/// node 3. Returns whether the cluster already existed after the restart.
async fn form_cluster_with_disk_failure(operation: u64) -> bool {
    let mut w = NodeHarness::stopped(3);
    w.disks[&3].wal.crash_at(operation);
    let [first, second, third] = [1, 2, 3].map(|id| tokio::spawn(w.start_node(id)));
    // The start can fail. Until it has ended, it keeps the port that the restart needs.
    let started = tokio::time::timeout(PATIENCE, third).await;
    if let Ok(node) = started.expect("the start ends").unwrap() {
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        node.shutdown().await;
    }
    w.disks[&3].wal.crash(Crash::LoseUnsynced, &mut |_| 0);
    w.restart(3).await.unwrap_or_else(|e| panic!("operation {operation}: {e}"));
    let mut formed = false;
    for (id, start) in [(2, second), (1, first)] {
        let started = tokio::time::timeout(PATIENCE, start).await;
        let node = started.expect("the node starts in time").unwrap().unwrap();
        formed |= node.cluster().cluster_id != 0;
        w.nodes.insert(id, node);
    }
    w.wait_until_ready().await;
    w.stop_all().await;
    formed
}

/// After its restart, node 3 must not count as a node that has lost its disk (`safety.md` 22).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_dies_during_cluster_formation_restarts() {
    // The first 69 operations create the first segment. The mark of use, the next segment and the
    // first votes follow.
    let mut formed = 0;
    for [a, b, c, d] in [[69, 70, 71, 72], [136, 137, 138, 139], [140, 141, 142, 144]] {
        let (a, b, c, d) = tokio::join!(
            form_cluster_with_disk_failure(a),
            form_cluster_with_disk_failure(b),
            form_cluster_with_disk_failure(c),
            form_cluster_with_disk_failure(d)
        );
        formed += [a, b, c, d].into_iter().filter(|f| *f).count();
    }
    println!("the cluster was formed without node 3 in {formed} of 12 runs");
    assert!(formed >= 2, "{formed}: the failures came too early or too late");
}

async fn try_start(config: NodeConfig) -> Result<Node, StartError> {
    let start = Node::start(config, SimDisk::new(), SimDisk::new());
    tokio::time::timeout(PATIENCE, start).await.expect("the start ends")
}

#[tokio::test]
async fn invalid_configuration_is_refused() {
    let w = NodeHarness::stopped(1);
    let valid = w.config(1);
    let other_peer = BTreeMap::from([(2, reserve_address())]);
    for (invalid, message) in [
        (NodeConfig { node: 0, ..valid.clone() }, "node id"),
        (NodeConfig { directory: 0, ..valid.clone() }, "directory"),
        (NodeConfig { shards: 0, ..valid.clone() }, "not 0"),
        (NodeConfig { shards: 257, ..valid.clone() }, "not 257"),
        (NodeConfig { peers: other_peer, ..valid.clone() }, "does not contain this node"),
    ] {
        match try_start(invalid).await {
            Err(StartError::Config(reason)) => assert!(reason.contains(message), "{reason}"),
            other => panic!("{message}: {:?}", other.map(|_| "started")),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn initial_nodes_with_different_settings_form_no_cluster() {
    for different in ["shards", "initial nodes"] {
        let w = NodeHarness::stopped(3);
        let two: BTreeMap<u64, String> =
            w.peers.iter().take(2).map(|(n, a)| (*n, a.clone())).collect();
        let first = NodeConfig { peers: two.clone(), ..w.config(1) };
        let second = if different == "shards" {
            NodeConfig { peers: two, shards: 5, ..w.config(2) }
        } else {
            w.config(2)
        };
        // The node that hears of the other one first fails. The other one may wait for it.
        let mut starts = tokio::task::JoinSet::from_iter([try_start(first), try_start(second)]);
        match starts.join_next().await.unwrap().unwrap() {
            Err(StartError::Config(reason)) => {
                assert!(reason.contains("use the same settings") && reason.contains(different))
            }
            other => panic!("{different}: {:?}", other.map(|_| "started")),
        }
        starts.shutdown().await;
    }
}

/// Waits until every running node says whether a quorum answers, in all its reports.
async fn wait_for_quorum(w: &NodeHarness, expected: bool) {
    for node in w.nodes.values() {
        eventually_async(&format!("quorum: {expected}"), async || {
            let (status, ready) = (node.cluster(), node.ready());
            let is_expected = ready.is_ok() == expected
                && metric(node, "baton_ready", "") == f64::from(u8::from(expected))
                && status.shards.iter().chain([&status.meta]).all(|s| {
                    s.quorum == expected
                        && s.leader.is_some() == expected
                        && (expected || !s.serving)
                })
                && [("baton_raft_has_quorum", 5.0), ("baton_raft_has_leader", 5.0)]
                    .iter()
                    .all(|(name, all)| metric(node, name, "") == if expected { *all } else { 0.0 })
                && (expected || metric(node, "baton_shards", "") == 0.0);
            if is_expected { Ok(()) } else { Err((ready, status)) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_without_a_quorum_are_not_ready() {
    let mut w = NodeHarness::start(3).await;
    declare(w.any(3), 6).await;
    rebalance(&w, &mut [Member::new("m1")]).await;
    eventually_async("node 3 has the group", async || {
        let groups = w.nodes[&3].list_groups().await.unwrap_or_default();
        if groups.iter().any(|g| !g.lacks_quorum) { Ok(()) } else { Err(format!("{groups:?}")) }
    })
    .await;
    w.stop(1).await;
    wait_for_quorum(&w, true).await;
    w.stop(2).await;
    wait_for_quorum(&w, false).await;
    let group = w.nodes[&3].list_groups().await.unwrap().remove(0);
    assert!(group.lacks_quorum && group.problem.is_some());
    eventually_async("the reason names the nodes", async || {
        let reason = w.nodes[&3].ready().unwrap_err();
        if reason.contains("no quorum") && reason.contains("(1, 2)") { Ok(()) } else { Err(reason) }
    })
    .await;
    w.restart(1).await.unwrap();
    wait_for_quorum(&w, true).await;
    w.stop_all().await;
}

/// A follower that still hears from its leader: two of five nodes are no quorum.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_of_a_leader_without_a_quorum_is_not_ready() {
    let w = NodeHarness { place_shards: false, ..NodeHarness::stopped(5) };
    let mut w = w.start_stopped(&vec![Handle::current(); 5]).await;
    let leader = w.leader_of("g").await;
    let stopped: Vec<u64> = w.nodes.keys().copied().filter(|n| *n != leader).take(3).collect();
    for node in stopped {
        w.stop(node).await;
    }
    wait_for_quorum(&w, false).await;
    w.stop_all().await;
}

/// KAFKA-18655.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_are_counted_by_one_node_and_not_again_after_a_restart() {
    const COUNTERS: [&str; 2] = ["baton_rebalances_total", "baton_offset_commits_total"];
    let mut w = NodeHarness::start(3).await;
    declare(w.any(0), 6).await;
    ask_until_available(w.any(0), "offsets", admin_commit(5, 7, "")).await;
    for n in 0..10 {
        let join = Member::new(&format!("m{n}")).next_heartbeat();
        ask_until_available(w.any(n), "g", Command::Heartbeat(join)).await;
    }
    let total = |name| w.nodes.values().map(|node| metric(node, name, "")).sum::<f64>();
    assert_eq!([total(COUNTERS[0]), total(COUNTERS[1])], [10.0, 5.0]);
    let follower = w.leader_of("g").await % 3 + 1;
    w.stop(follower).await;
    w.restart(follower).await.unwrap();
    let restarted = w.nodes[&follower].clone();
    eventually_async("the restarted node is ready", async || restarted.ready()).await;
    assert_eq!(
        [metric(&restarted, COUNTERS[0], ""), metric(&restarted, COUNTERS[1], "")],
        [0.0; 2]
    );
    w.stop_all().await;
}
