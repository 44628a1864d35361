//! Settings, positions, snapshots, elections and restarts of single nodes and small clusters.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use baton_raft::{GroupHandle, RaftConfig, RaftNode, RaftStartError};
use baton_storage::{
    Disk, SimDisk, SimKv,
    wal::{Wal, WalOptions},
};
use baton_testkit::{PATIENCE, eventually_async, reserve_address};

use crate::common::{self, Machine};

#[derive(Clone, Default)]
struct Disks(SimDisk, SimDisk, SimKv);

fn config(listen: &str) -> RaftConfig {
    RaftConfig {
        node: 1,
        listen: listen.into(),
        secret: "s".into(),
        guard_ms: 0,
        snapshot_every: 1_000_000,
        checkpoint_ms: 60_000,
        ..RaftConfig::default()
    }
}
async fn start(config: RaftConfig, disks: &Disks, machine: &Machine) -> RaftNode {
    let peers = BTreeMap::from([(1, config.listen.clone())]);
    common::start(
        config,
        (disks.0.mount(), disks.1.mount(), disks.2.mount()),
        &peers,
        [Machine::default(), machine.clone()],
    )
    .await
}
/// Starts a node without groups.
async fn start_without_groups(
    config: RaftConfig,
    disks: &Disks,
) -> Result<RaftNode, RaftStartError> {
    let checkpoints = baton_raft::CheckpointStore::open(&disks.2.mount(), [7; 24], 0..2).unwrap();
    let forward: baton_raft::ForwardHandler =
        std::sync::Arc::new(|_, body| Box::pin(async { body }));
    RaftNode::start(
        config,
        common::open(disks.0.mount()),
        disks.1.mount(),
        checkpoints,
        BTreeMap::new(),
        BTreeMap::new(),
        forward,
    )
    .await
}
/// Starts a node that leads group 1 start_leader.
async fn start_leader(
    config: RaftConfig,
    disks: &Disks,
    machine: &Machine,
) -> (RaftNode, GroupHandle) {
    let voters = BTreeMap::from([(1, config.listen.clone())]);
    let node = start(config, disks, machine).await;
    node.initialize(1, voters).await.unwrap();
    let group = node.group(1).unwrap();
    eventually_async("it leads", async || group.barrier().await.is_ok()).await;
    (node, group)
}
fn has_snapshot(disks: &Disks) -> bool {
    disks.1.list().unwrap().iter().any(|n| n == "snapshot-00001")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposals_return_their_position_starting_at_one() {
    let (disks, machine) = (Disks::default(), Machine::default());
    let (node, group) = start_leader(config(&reserve_address()), &disks, &machine).await;
    assert_eq!(
        (group.number(), group.leader(), node.leader(1), node.leader(7)),
        (1, Some(1), Some(1), None)
    );
    let (written, mut last) = (node.log_written(), 0);
    assert_eq!(node.log_bytes() % (1 << 16), 0);
    assert!(node.log_bytes() > 0);
    for i in 0..20u64 {
        let (index, reply) = group.propose(vec![7; 1_000]).await.unwrap();
        assert_eq!(reply, [&b"did "[..], &[7; 1_000]].concat());
        assert!(last == 0 || index == last + 1, "{index} after {last}");
        // The status may lag behind.
        eventually_async("the status is up to date", async || {
            (group.status().last_applied, group.status().last_log) == (index, index)
        })
        .await;
        let status = group.status();
        assert_eq!(group.term_and_leadership(), (status.term, true));
        assert!(
            node.log_written() >= written + 1_000 * (i + 1)
                && node.log_written() < written + 1_200 * (i + 1),
            "{} bytes",
            node.log_written()
        );
        last = index;
    }
    assert_eq!(
        (machine.state.lock().unwrap().index, node.transfer_count(1), node.transfer_count(7)),
        (last, Some(0), None)
    );
    assert!(
        !node.is_disk_full()
            && node.is_initialized(1)
            && !node.is_initialized(0)
            && !node.is_initialized(7)
    );
    node.shutdown().await;
    let leads = group.term_and_leadership().1 || group.status().is_leader;
    assert!(!leads && group.status().failed.is_none(), "a stopped group neither leads nor failed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_with_a_vote_waits_for_the_restart_guard() {
    let (disks, machine) = (Disks::default(), Machine::default());
    let guarded = RaftConfig { guard_ms: 2_500, ..config(&reserve_address()) };
    let endless = RaftConfig { guard_ms: 3_600_000, ..guarded.clone() };
    let first = tokio::time::timeout(PATIENCE, start_leader(endless, &disks, &machine));
    let (node, _) = first.await.expect("the first start does not wait for the restart guard");
    node.shutdown().await;
    let began = Instant::now();
    let node = start(guarded, &disks, &Machine::default()).await;
    assert!(began.elapsed() >= Duration::from_millis(2_500), "{:?}", began.elapsed());
    assert!(node.is_initialized(1));
    node.shutdown().await;
}

/// A log that is only marked as used contains no group.
#[tokio::test]
async fn stopped_group_is_initialized_if_its_log_is_used() {
    let disks = Disks::default();
    let empty = async |listen: &str| start_without_groups(config(listen), &disks).await.unwrap();
    let node = empty(&reserve_address()).await;
    node.mark_used().await.unwrap();
    node.shutdown().await;
    let node = empty(&reserve_address()).await;
    assert!(!node.is_initialized(0) && !node.is_initialized(1) && node.group(0).is_none());
    node.shutdown().await;
    let (node, _) = start_leader(config(&reserve_address()), &disks, &Machine::default()).await;
    node.shutdown().await;
    let node = empty(&reserve_address()).await;
    assert!(!node.is_initialized(0) && node.is_initialized(1));
    node.shutdown().await;
}

#[tokio::test]
async fn settings_that_break_leases_are_refused() {
    for (bad, expected) in [
        (
            RaftConfig { lease_age_ms: 543, ..config(&reserve_address()) },
            "lease_age_ms must be at most 542",
        ),
        (RaftConfig { lease_age_ms: 700, ..config(&reserve_address()) }, "lease_age_ms"),
        (
            RaftConfig { guard_ms: 663, ..config(&reserve_address()) },
            "guard_ms must be at least 664",
        ),
        (RaftConfig { heartbeat_ms: 400, ..config(&reserve_address()) }, "settings"),
    ] {
        match start_without_groups(bad, &Disks::default()).await {
            Err(e @ RaftStartError::Config(_)) => assert!(e.to_string().contains(expected), "{e}"),
            other => panic!("{expected}: {:?}", other.map(|_| "it starts")),
        }
    }
    // The limits themselves are valid.
    let (disks, machine) = (Disks::default(), Machine::default());
    start(
        RaftConfig { lease_age_ms: 542, guard_ms: 664, ..config(&reserve_address()) },
        &disks,
        &machine,
    )
    .await
    .shutdown()
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_is_taken_after_the_configured_bytes() {
    let (disks, machine) = (Disks::default(), Machine::default());
    let (node, group) = start_leader(
        RaftConfig { snapshot_bytes: 200_000, ..config(&reserve_address()) },
        &disks,
        &machine,
    )
    .await;
    for _ in 0..15 {
        group.propose(vec![7; 10_000]).await.unwrap();
    }
    tokio::time::sleep(Duration::from_millis(1_200)).await;
    assert!(!has_snapshot(&disks), "a snapshot after 150 kB");
    for _ in 0..60 {
        group.propose(vec![7; 10_000]).await.unwrap();
    }
    eventually_async("a snapshot", async || has_snapshot(&disks)).await;
    eventually_async("the log is purged", async || node.log_bytes() < 8 << 16).await;
    // The limit counts from the last snapshot, so 40 kB cause at most one.
    let mut snapshots = 0;
    for _ in 0..4 {
        let before = disks.1.ops();
        group.propose(vec![7; 10_000]).await.unwrap();
        tokio::time::sleep(Duration::from_millis(700)).await;
        snapshots += u64::from(disks.1.ops() > before);
    }
    assert!(snapshots <= 1, "{snapshots} snapshots");
    let at = disks.1.ops();
    for _ in 0..30 {
        group.propose(vec![7; 10_000]).await.unwrap();
    }
    eventually_async("the next snapshot", async || disks.1.ops() > at).await;
    node.shutdown().await;
    // Snapshot and log together restore all entries.
    let again = Machine::default();
    let node = start(config(&reserve_address()), &disks, &again).await;
    eventually_async("all entries are restored", async || {
        again.state.lock().unwrap().payloads.len() == 109
    })
    .await;
    assert_eq!(machine.state.lock().unwrap().chain, again.state.lock().unwrap().chain);
    node.shutdown().await;
}

/// Otherwise an idle group would pin the oldest segment, and with it all later ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_group_releases_old_segments() {
    let (disks, machine) = (Disks::default(), Machine::default());
    let listen = reserve_address();
    let (node, group) =
        start_leader(RaftConfig { snapshot_bytes: 300_000, ..config(&listen) }, &disks, &machine)
            .await;
    node.initialize(0, BTreeMap::from([(1, listen)])).await.unwrap();
    eventually_async("it leads the idle group", async || {
        node.group(0).unwrap().barrier().await.is_ok()
    })
    .await;
    node.group(0).unwrap().propose(b"single entry".to_vec()).await.unwrap();
    for _ in 0..150 {
        group.propose(vec![7; 10_000]).await.unwrap();
    }
    eventually_async("old segments are removed", async || node.log_bytes() < 10 << 16).await;
    assert!(
        disks.1.list().unwrap().iter().any(|n| n == "snapshot-00000"),
        "no snapshot of the idle group: {:?}",
        disks.1.list()
    );
    node.shutdown().await;
}

/// Starts two nodes, and disables the elections of their leader. Returns the nodes and the
/// position of that node once the other node leads.
async fn replace_leader(election_min_ms: u64) -> (Vec<RaftNode>, usize) {
    let addresses: BTreeMap<u64, String> = (1..=2).map(|n| (n, reserve_address())).collect();
    let disks: Vec<Disks> = vec![Disks::default(), Disks::default()];
    let mut nodes = Vec::new();
    for n in 1..=2u64 {
        let d = &disks[n as usize - 1];
        let config = RaftConfig {
            node: n,
            heartbeat_ms: 150,
            election_min_ms,
            election_max_ms: 2 * election_min_ms,
            lease_age_ms: 1_000,
            ..config(&addresses[&n])
        };
        nodes.push(
            common::start(
                config,
                (d.0.mount(), d.1.mount(), d.2.mount()),
                &addresses,
                [Machine::default(), Machine::default()],
            )
            .await,
        );
    }
    nodes[0].initialize(1, addresses.clone()).await.unwrap();
    let groups: Vec<GroupHandle> = nodes.iter().map(|n| n.group(1).unwrap()).collect();
    let leader = async || {
        for (i, g) in groups.iter().enumerate() {
            if g.barrier().await.is_ok() {
                return Some(i);
            }
        }
        None
    };
    let old = eventually_async("the group has a leader", async || leader().await).await;
    groups[old].allow_elections(false);
    eventually_async("the other node leads", async || {
        // A transfer is refused after a late heartbeat.
        let _ = groups[old].transfer_leadership_to(2 - old as u64).await;
        groups[1 - old].barrier().await
    })
    .await;
    (nodes, old)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_needs_no_election_timeout_and_is_counted() {
    // No election timeout expires during the test.
    let (nodes, old) = replace_leader(600_000).await;
    assert!(nodes[old].transfer_count(1).unwrap() > 0);
    for node in nodes {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_disabled_elections_leads_only_after_they_are_enabled() {
    let (nodes, old) = replace_leader(800).await;
    let groups: Vec<GroupHandle> = nodes.iter().map(|n| n.group(1).unwrap()).collect();
    // Now only the node that may not start elections is left to lead.
    groups[1 - old].allow_elections(false);
    eventually_async("a transfer begins", async || {
        groups[1 - old].transfer_leadership_to(1 + old as u64).await
    })
    .await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    groups[old].allow_elections(true);
    eventually_async("the enabled node leads", async || groups[old].barrier().await).await;
    for node in nodes {
        node.shutdown().await;
    }
}

/// Nodes that are slightly behind get entries instead of a snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recent_entries_are_kept_after_a_snapshot() {
    let (disks, machine) = (Disks::default(), Machine::default());
    let (node, group) = start_leader(
        RaftConfig { snapshot_every: 50, ..config(&reserve_address()) },
        &disks,
        &machine,
    )
    .await;
    for written in 0..50 {
        assert!(written >= 40 || !has_snapshot(&disks), "a snapshot after {written} entries");
        group.propose(b"x".to_vec()).await.unwrap();
    }
    eventually_async("a snapshot", async || has_snapshot(&disks)).await;
    eventually_async("the log is purged", async || common::open(disks.0.copy()).1[&1].purged > 0)
        .await;
    node.shutdown().await;
    let (_, logs) = Wal::open(disks.0.mount(), WalOptions::new(1 << 16, [7; 24])).unwrap();
    let (purged, last) = (logs[&1].purged, logs[&1].last);
    assert!(
        purged > 30 && (10..=20).contains(&(last - purged)),
        "expected a fifth of 50 entries and the newest ones: {purged} of {last} are purged"
    );
}

/// Starts start_three nodes with one group. Returns them and the leader once all nodes know it.
async fn start_three() -> (BTreeMap<u64, RaftNode>, u64) {
    let addresses: BTreeMap<u64, String> = (1..=3).map(|n| (n, reserve_address())).collect();
    let mut nodes = BTreeMap::new();
    for n in 1..=3u64 {
        let d = Disks::default();
        let config = RaftConfig {
            node: n,
            heartbeat_ms: 150,
            election_min_ms: 500,
            election_max_ms: 1_000,
            lease_age_ms: 800,
            ..config(&addresses[&n])
        };
        nodes.insert(
            n,
            common::start(
                config,
                (d.0, d.1, d.2),
                &addresses,
                [Machine::default(), Machine::default()],
            )
            .await,
        );
    }
    nodes[&1].initialize(1, addresses.clone()).await.unwrap();
    let group = |n: u64| nodes[&n].group(1).unwrap();
    let leader = eventually_async("all nodes know the leader", async || {
        let leader = group(1).leader()?;
        group(leader).barrier().await.ok()?;
        nodes.keys().all(|n| group(*n).leader() == Some(leader)).then_some(leader)
    })
    .await;
    (nodes, leader)
}

/// Without the restriction, the disabled node would start the first election.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_disabled_elections_still_votes() {
    let (nodes, leader) = start_three().await;
    let group = |n: u64| nodes[&n].group(1).unwrap();
    let leads = async |n: u64| group(n).barrier().await.is_ok();
    let (other, first) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let term = group(leader).status().term;
    // A node does not vote for a candidate with a shorter log.
    let has_whole_log = async || group(other).status().last_log == group(leader).status().last_log;
    eventually_async("the other node has the whole log", has_whole_log).await;
    group(first).allow_elections(false);
    nodes[&leader].shutdown().await;
    eventually_async("the other node leads", async || leads(other).await).await;
    assert_eq!(
        (group(other).status().term, group(first).term_and_leadership()),
        (term + 1, (term + 1, false)),
        "more than one election"
    );
    for (_, node) in nodes {
        node.shutdown().await;
    }
}

/// The transfer must be counted, because it invalidates earlier lease checks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_leader_transfers_its_leadership() {
    let (nodes, leader) = start_three().await;
    let group = |n: u64| nodes[&n].group(1).unwrap();
    let others: std::collections::BTreeSet<u64> =
        nodes.keys().copied().filter(|n| *n != leader).collect();
    let (term, before) = (group(leader).status().term, group(leader).transfer_count());
    group(leader).set_voters(others.clone()).await.unwrap();
    eventually_async("another node leads", async || {
        others.iter().any(|n| group(*n).status().is_leader)
    })
    .await;
    assert!(group(leader).transfer_count() > before, "the transfer was not counted");
    eventually_async("the old leader has stepped down", async || {
        !group(leader).term_and_leadership().1
    })
    .await;
    let next = others.iter().copied().find(|n| group(*n).status().is_leader).unwrap();
    assert_eq!(group(next).status().voters, others.iter().copied().collect::<Vec<_>>());
    assert!(group(next).status().term > term);
    // A leader with a vote keeps the leadership.
    let given = group(next).transfer_count();
    tokio::time::sleep(Duration::from_millis(1_200)).await;
    assert_eq!(group(next).transfer_count(), given);
    for (_, node) in nodes {
        node.shutdown().await;
    }
}

/// A shutdown writes a last checkpoint, whatever the interval is.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_writes_a_complete_checkpoint() {
    let (disks, machine) = (Disks::default(), Machine::default());
    let (node, group) = start_leader(config(&reserve_address()), &disks, &machine).await;
    for i in 0..5u8 {
        group.propose(vec![i]).await.unwrap();
    }
    node.shutdown().await;
    let checkpoints = baton_raft::CheckpointStore::open(&disks.2.mount(), [7; 24], 0..2).unwrap();
    assert_eq!(
        baton_raft::internal::group_checkpoint(&checkpoints, 1)
            .unwrap()
            .applied_position()
            .last
            .map(|id| id.index + 1),
        Some(machine.state.lock().unwrap().index)
    );
    drop(checkpoints);
    let again = Machine::default();
    let node = start(config(&reserve_address()), &disks, &again).await;
    {
        let state = again.state.lock().unwrap();
        assert_eq!((state.payloads.len(), state.restored), (5, 1));
    }
    node.shutdown().await;
}
