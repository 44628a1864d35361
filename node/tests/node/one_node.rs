//! The behavior of a node under load and faults: late requests, a full queue, a full or failed disk,
//! jobs, expired members.

use crate::common::*;
use baton_coordinator::{
    command::*, shard::shard_of, types::config::Setting, types::topics::MetaCommand,
};
use baton_node::{Node, NodeConfig, RequestError};
use baton_testkit::{PATIENCE, eventually_async};
use std::{
    collections::BTreeSet,
    sync::mpsc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};
use tokio::{runtime::Builder, task::JoinSet};

/// Starts a cluster of one node.
async fn start_one(change: impl FnOnce(&mut NodeConfig)) -> (NodeHarness, Node) {
    let mut w = NodeHarness::stopped(1);
    let mut config = w.config(1);
    change(&mut config);
    // `block_shard` blocks a thread of the node's runtime, which can be the one that drives its
    // timers. The test needs timers of its own. The runtime is leaked, so nothing waits for it.
    let runtime = Box::leak(Box::new(
        Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap(),
    ));
    let start = Node::start(config, w.disks[&1].wal.clone(), w.disks[&1].snapshots.clone());
    let node = runtime.spawn(start).await.unwrap().unwrap();
    w.nodes.insert(1, node.clone());
    w.wait_until_ready().await;
    declare(&node, 6).await;
    (w, node)
}

/// Sends an administrator's commit to the group "g".
async fn commit(node: &Node, offset: i64) -> Result<Response, RequestError> {
    ask(node, admin_commit(1, offset, "")).await
}

#[track_caller]
fn assert_unavailable(result: Result<Response, RequestError>, expected: &str) {
    match result {
        Err(RequestError::Unavailable { reason, .. }) => {
            assert!(reason.contains(expected), "{reason}")
        }
        other => panic!("{other:?}"),
    }
}

/// Blocks the shard of the group "g" until the result is dropped. Returns when its driver is
/// blocked too.
async fn block_shard(node: &Node) -> mpsc::Sender<()> {
    let (node, (locked, is_locked)) = (node.clone(), mpsc::channel());
    let (blocked, released) = mpsc::channel();
    std::thread::spawn(move || {
        node.inspect(shard_of(&"g".into(), 4), |_| {
            locked.send(()).unwrap();
            let _ = released.recv_timeout(PATIENCE);
        });
    });
    is_locked.recv().unwrap();
    // The driver uses its shard at least once per tick.
    tokio::time::sleep(2 * baton_raft::tick::TICK).await;
    blocked
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn targets_are_computed_in_jobs() {
    let (mut w, _) = start_one(|c| c.limits.offload_from = 1).await;
    let mut members = vec![Member::new("m1")];
    rebalance(&w, &mut members).await;
    members.push(Member::new("m2"));
    rebalance(&w, &mut members).await;
    w.stop(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn request_is_not_executed_after_its_time_budget() {
    let (mut w, node) = start_one(|c| c.stall_ms = 600_000).await;
    commit(&node, 1).await.unwrap();
    let blocked = block_shard(&node).await;
    let with_budget = |budget_ms, offset| {
        let request = request("g", admin_commit(1, offset, ""));
        node.request(Request { budget_ms: Some(budget_ms), ..request }, PATIENCE)
    };
    let release = async move {
        tokio::time::sleep(Duration::from_millis(600)).await;
        drop(blocked);
    };
    let (late, in_time, ()) = tokio::join!(with_budget(100, 2), with_budget(30_000, 3), release);
    assert_unavailable(late, "nothing was changed");
    assert!(in_time.is_ok(), "{in_time:?}");
    let offsets = ask(&node, fetch_offsets()).await;
    assert!(matches!(&offsets, Ok(Response::Offsets(o)) if o[0].offset == 3), "{offsets:?}");

    let blocked = block_shard(&node).await;
    let request = request("g", admin_commit(1, 4, ""));
    let impatient = node.request(request, Duration::from_millis(200)).await;
    assert_unavailable(impatient, "the request timed out");
    drop(blocked);
    w.stop(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn full_queue_refuses_requests_and_executes_the_others() {
    let (mut w, node) = start_one(|c| c.stall_ms = 600_000).await;
    commit(&node, 1).await.unwrap();
    let mut blocked = Some(block_shard(&node).await);
    let mut requests: JoinSet<_> = (0..5_000)
        .map(|offset| {
            let (node, request) = (node.clone(), request("g", admin_commit(1, offset, "")));
            async move { node.request(request, PATIENCE).await }
        })
        .collect();
    let (mut done, mut refused) = (0, 0);
    while let Some(result) = requests.join_next().await {
        match result.unwrap() {
            Ok(_) => done += 1,
            Err(RequestError::Unavailable { reason, leader_http, retry_after_ms }) => {
                assert!(reason.contains("request queue is full"), "{reason}");
                assert!(leader_http == Some("http-1".into()) && retry_after_ms > 0);
                refused += 1;
                if refused > 500 {
                    drop(blocked.take());
                }
            }
            Err(e) => panic!("{e}"),
        }
    }
    assert!(done > 4_000 && refused > 500, "{done} done, {refused} refused");
    w.stop(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn node_with_a_full_disk_refuses_changes_until_there_is_space() {
    let (mut w, node) = start_one(|_| {}).await;
    w.disks[&1].wal.set_full(true);
    eventually_async("the disk is full", async || {
        let request = request("g", admin_commit(6, 0, &"x".repeat(4_000)));
        let _ = node.request(request, Duration::from_millis(150)).await;
        metric(&node, "baton_disk_full", "") > 0.0
    })
    .await;
    assert_unavailable(commit(&node, 1).await, "the disk of node 1 is full");
    ask_until_available(&node, "g", fetch_offsets()).await;
    assert_eq!(node.ready(), Ok(()), "it still serves heartbeats and reads");
    w.disks[&1].wal.set_full(false);
    ask_until_available(&node, "g", admin_commit(1, 1, "")).await;
    ask_until_available(&node, "g", fetch_offsets()).await;
    w.stop(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn failed_disk_stops_the_node() {
    let (w, node) = start_one(|_| {}).await;
    w.disks[&1].wal.fail_syncs(1);
    let refused = commit(&node, 1).await;
    assert!(matches!(refused, Err(RequestError::Unavailable { .. })), "{refused:?}");
    let reason = tokio::time::timeout(PATIENCE, node.wait_for_failure())
        .await
        .expect("the node reports the failure");
    assert!(reason.contains("the log cannot be written"), "{reason}");
    assert_eq!(node.ready(), Err(reason.clone()));
    let later = tokio::time::timeout(PATIENCE, node.wait_for_failure()).await;
    assert_eq!(later, Ok(reason), "later callers receive the failure too");
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn groups_are_listed_by_id() {
    let (mut w, node) = start_one(|_| {}).await;
    for group in ["b", "a", "d", "c"] {
        node.request(request(group, admin_commit(1, 1, "")), WAIT).await.unwrap();
    }
    rebalance(&w, &mut [Member::new("m1"), Member::new("m2")]).await;
    let list = node.list_groups().await.unwrap();
    let listed: Vec<_> =
        list.iter().map(|g| (g.group.as_str(), g.members, g.state, g.classic)).collect();
    let empty = |group| (group, 0, GroupState::Empty, false);
    let stable = ("g", 2, GroupState::Stable, false);
    assert_eq!(listed, [empty("a"), empty("b"), empty("c"), empty("d"), stable]);
    let shards = node.cluster().shards;
    for g in &list {
        assert_eq!(g.shard, shard_of(&g.group, 4));
        let applied = shards[usize::from(g.shard)].applied;
        assert!(g.as_of_index > 0 && g.as_of_index <= applied, "{g:?}: {applied} applied");
    }
    w.stop(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn single_node_leads_all_shards() {
    let (mut w, node) = start_one(|_| {}).await;
    // A ready node may still be preparing to serve a shard.
    let status = eventually_async("the node serves every shard", async || {
        let status = node.cluster();
        let is_served = status.shards.iter().all(|s| s.serving && s.leader == Some(1));
        if is_served { Ok(status) } else { Err(status.shards) }
    })
    .await;
    for s in &status.shards {
        assert!(s.voters == [1] && s.stopped.is_none() && s.applied <= s.last_log, "{s:?}");
    }
    assert_eq!((status.node, status.meta.leader, status.nodes.len()), (1, Some(1), 1));
    assert!(status.nodes[0].alive && !status.nodes[0].draining);
    assert_eq!(status.nodes[0].http, Some("http-1".into()));
    assert_eq!(node.leader_http(&"g".into()), Some("http-1".into()));
    assert!(status.cluster_id != 0 && status.cluster_id == node.cluster_id().await);
    for (shard, to, message) in [
        (4, 1, "shard 4 does not exist: the cluster has shards 0 to 3"),
        (9, 1, "does not exist"),
        (0, 2, "not a voter"),
    ] {
        let e = node.transfer(shard, to).await.unwrap_err();
        assert!(e.contains(message), "{e}");
    }
    assert_eq!(node.transfer(3, 1).await, Ok(()), "a transfer to the leader itself succeeds");
    w.stop(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn silent_members_expire() {
    let (mut w, node) = start_one(|_| {}).await;
    let settings =
        [(Setting::SessionTimeout, Some(3_000)), (Setting::HeartbeatInterval, Some(300))].into();
    let configure = MetaCommand::SetGroupConfig { group: "g".into(), settings };
    node.change_metadata(configure).await.unwrap();
    rebalance(&w, &mut [Member::new("m1"), Member::new("m2")]).await;
    let counts =
        || ["baton_members_expired_total", "baton_members"].map(|name| metric(&node, name, ""));
    assert_eq!(counts(), [0.0, 2.0]);
    eventually_async("both members expire", async || {
        if counts() == [2.0, 0.0] { Ok(()) } else { Err(counts()) }
    })
    .await;
    assert_eq!(metric(&node, "baton_batches_refused_total", ""), 0.0);

    // The commit succeeds when the holds of the expired members have ended.
    let wall_ms = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    let before = wall_ms();
    eventually_async("the partitions are free", async || commit(&node, 1).await).await;
    let Ok(Response::Offsets(offsets)) = ask(&node, fetch_offsets()).await else {
        panic!("no offsets")
    };
    assert!((before..=wall_ms()).contains(&offsets[0].committed_at_ms), "{offsets:?}");
    w.stop(1).await;
}

/// A known node id starts with the directory of another cluster, in which it is the only voter.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn data_directory_of_another_cluster_is_refused() {
    let mut w = NodeHarness::start(3).await;
    w.stop(3).await;
    let mut other = NodeHarness {
        peers: [(3, w.peers[&3].clone())].into(),
        disks: [(3, Disks::new())].into(),
        ..NodeHarness::stopped(0)
    };
    let node = other.start_node(3).await.unwrap();
    eventually_async("the node forms a cluster of its own", async || node.ready()).await;
    node.shutdown().await;
    w.disks.insert(3, other.disks.remove(&3).unwrap());
    w.restart(3).await.unwrap();
    let reason = tokio::time::timeout(PATIENCE, w.nodes[&3].wait_for_failure())
        .await
        .expect("the node is refused");
    assert!(
        reason.contains("refuses this node") && reason.contains("belongs to cluster"),
        "{reason}"
    );
    w.stop_all().await;
}

/// Heartbeats that change nothing take the fast path while the last lease check is valid.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn unchanged_heartbeats_bypass_the_queue() {
    let (mut w, node) = start_one(|_| {}).await;
    let mut members = [Member::new("m1")];
    rebalance(&w, &mut members).await;
    let count = |name| metric(&node, name, "") as i64;
    let counts = || {
        (
            count("baton_request_queue_duration_seconds_count"),
            count("baton_request_duration_seconds_count"),
        )
    };
    let (queued, answered) = counts();
    for _ in 0..300 {
        members[0].heartbeat(&node).await.unwrap();
    }
    let (now_queued, now_answered) = counts();
    assert_eq!(now_answered - answered, 300, "each heartbeat is answered once");
    // A lease check is valid for 62 ms. The next heartbeat then goes through the queue, which
    // happens often on a busy machine.
    assert!(now_queued - queued < 280, "{} of 300 were queued", now_queued - queued);
    let (queued, answered) = counts();
    for offset in 0..20 {
        node.request(request("other", admin_commit(1, offset, "")), WAIT).await.unwrap();
    }
    assert_eq!((counts().0 - queued, counts().1 - answered), (20, 20));
    w.stop(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn long_polls_of_closed_callers_are_dropped() {
    let (mut w, node) = start_one(|_| {}).await;
    let mut members = [Member::new("m1")];
    rebalance(&w, &mut members).await;
    let long_poll = Heartbeat { wait_ms: 60_000, ..members[0].next_heartbeat() };
    let caller = tokio::spawn({
        let (node, request) = (node.clone(), request("g", Command::Heartbeat(long_poll)));
        async move { node.request(request, Duration::from_secs(70)).await }
    });
    let long_polls = || count_long_polls(&node);
    let becomes = async |count| if long_polls() == count { Ok(()) } else { Err(long_polls()) };
    eventually_async("the shard keeps the long poll", async || becomes(1).await).await;
    caller.abort();
    eventually_async("the shard drops the long poll", async || becomes(0).await).await;
    w.stop(1).await;
}

fn alive_and_draining(w: &NodeHarness, node: u64) -> Vec<(bool, bool)> {
    w.nodes[&node].cluster().nodes.iter().map(|n| (n.alive, n.draining)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn any_node_can_request_a_leadership_transfer() {
    let w = NodeHarness::start(3).await;
    for (asked, to) in [(1, 3), (2, 1), (3, 2), (1, 2)] {
        eventually_async("shard 2 has the requested leader", async || {
            let result = w.nodes[&asked].transfer(2, to).await;
            if (1..=3).all(|n| w.nodes[&n].cluster().shards[2].leader == Some(to)) {
                Ok(())
            } else {
                Err(result)
            }
        })
        .await;
    }
    assert!(w.nodes[&1].transfer(2, 9).await.unwrap_err().contains("not a voter"));
    w.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn nodes_report_draining_and_dead_peers() {
    let mut w = NodeHarness::start(3).await;
    eventually_async("all nodes are alive", async || {
        let status = [1, 2].map(|n| alive_and_draining(&w, n));
        if status.iter().all(|s| *s == [(true, false); 3]) { Ok(()) } else { Err(status) }
    })
    .await;
    assert!(w.nodes[&1].cluster().nodes.iter().all(|n| n.http == Some(format!("http-{}", n.id))));
    let draining = w.nodes[&2].clone();
    draining.drain().await;
    eventually_async("node 1 reports that node 2 is draining", async || {
        let status = alive_and_draining(&w, 1);
        if status[1] == (true, true) { Ok(()) } else { Err(status) }
    })
    .await;
    assert!(draining.ready().unwrap_err().contains("draining"));
    assert!(draining.cluster().nodes[1].draining);
    let stopped = Instant::now();
    w.stop(3).await;
    eventually_async("node 1 reports that node 3 is dead", async || {
        let status = alive_and_draining(&w, 1);
        if status[2].0 { Err(status) } else { Ok(()) }
    })
    .await;
    let elapsed = stopped.elapsed();
    assert!(elapsed >= Duration::from_millis(1_500), "one late status is no failure: {elapsed:?}");
    let status = alive_and_draining(&w, 1);
    assert!(status[0].0 && status[1].0);
    assert_eq!(metric(&w.nodes[&1], "baton_nodes_alive", ""), 1.0, "one is dead, one is draining");
    w.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn metrics_match_the_state() {
    // No checkpoint is written, so the history stays in memory.
    let (mut w, node) = start_one(|c| c.raft.checkpoint_ms = 3_600_000).await;
    let mut members = vec![Member::new("m1"), Member::new("m2")];
    rebalance(&w, &mut members).await;
    for (group, partitions) in [("empty-1", 3), ("empty-2", 2)] {
        node.request(request(group, admin_commit(partitions, 7, "")), WAIT).await.unwrap();
    }
    let heartbeats = metric(&node, "baton_heartbeats_total", "");
    for m in &mut members {
        m.heartbeat(&node).await.unwrap();
    }
    for (name, label, expected) in [
        ("baton_groups", "consumer", 3.0),
        ("baton_groups", "stable", 1.0),
        ("baton_groups", "empty", 2.0),
        ("baton_groups", "reconciling", 0.0),
        ("baton_members", "", 2.0),
        ("baton_committed_offsets", "", 5.0),
        ("baton_offset_commits_total", "", 5.0),
        ("baton_heartbeats_total", "", heartbeats + 2.0),
        ("baton_quarantined_groups", "", 0.0),
        ("baton_problem_groups", "", 0.0),
        ("baton_unowned_partitions", "", 0.0),
        ("baton_shards", "active", 4.0),
        ("baton_stopped_shards", "", 0.0),
        ("baton_shards", "loading", 0.0),
        ("baton_raft_is_leader", "", 5.0),
        ("baton_raft_has_leader", "meta", 1.0),
        ("baton_nodes_alive", "", 1.0),
        ("baton_ready", "", 1.0),
        ("baton_queued_requests", "", 0.0),
        ("baton_members_expired_total", "", 0.0),
        ("baton_batches_refused_total", "", 0.0),
        ("baton_metadata_revision", "", node.metadata().revision as f64),
    ] {
        assert_eq!(metric(&node, name, label), expected, "{name} {label}");
    }
    for (name, least) in [
        ("baton_history_unwritten_records", 2.0),
        ("baton_proposals_total", 4.0),
        ("baton_rebalances_total", 2.0),
    ] {
        assert!(metric(&node, name, "") >= least, "{name}");
    }
    for shard in ["shard-0", "shard-1", "shard-2", "shard-3"] {
        let [term, last, applied] =
            ["baton_raft_term", "baton_raft_last_index", "baton_raft_applied_index"]
                .map(|name| metric(&node, name, shard));
        assert!(term >= 1.0 && last >= applied, "{shard}: {term}, {last}, {applied}");
    }
    let missing_topic = Heartbeat {
        subscribed_topics: Some(BTreeSet::from(["x".into()])),
        ..Member::new("m").next_heartbeat()
    };
    node.request(request("h", Command::Heartbeat(missing_topic)), WAIT).await.unwrap();
    assert_eq!(metric(&node, "baton_problem_groups", ""), 1.0);
    w.stop(1).await;
}
