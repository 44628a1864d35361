//! A node with intact data starts again after a slow disk, a full disk or a power loss.

use std::time::Duration;

use baton_raft::RaftConfig;
use baton_raft::internal::TypeConfig;
use baton_storage::wal::WalRecord;
use baton_storage::{Crash, Disk};
use baton_testkit::eventually_async;

use crate::common::cluster::{Cluster, expected};
use crate::common::{self, Machine};

/// The metadata value of group 0 with the number of starts.
const SLOT_STARTS: u8 = 64;
const SLOT_COMMITTED: u8 = 2;

/// Starts three nodes that agree on five entries of group 1. Also returns a follower.
async fn start_cluster() -> (Cluster, u64) {
    let mut c = Cluster::new();
    for id in 1..=3 {
        c.start(id).await;
    }
    c.nodes[&1].0.initialize(1, c.addresses.clone()).await.unwrap();
    c.write(1, 0, 5).await;
    c.agreed(1).await;
    let follower = c.leader(1).await % 3 + 1;
    (c, follower)
}

async fn stop_cluster(mut c: Cluster) {
    for id in c.nodes.keys().copied().collect::<Vec<_>>() {
        c.stop(id).await;
    }
}

/// Peers would refuse a process that counts from 1 again (`safety.md` 34).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn start_is_counted_however_long_the_disk_takes() {
    let mut c = Cluster::new();
    c.start(1).await;
    c.nodes[&1].0.begin_to_count_starts().await.unwrap();
    c.stop(1).await;

    let (wal, snapshots, state) = c.disks[&1].clone();
    let log = common::open(wal.mount());
    wal.set_hanging(true);
    let config = RaftConfig { guard_ms: 0, ..c.config(1) };
    let machines = [Machine::default(), Machine::default()];
    let start = common::start_with_log(config, log, (snapshots, state), &c.addresses, machines);
    let recover = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        wal.set_hanging(false);
    };
    let (node, ()) = tokio::join!(start, recover);
    node.begin_to_count_starts().await.unwrap();
    node.shutdown().await;
    let (_, logs) = common::open(wal.mount());
    assert_eq!(logs[&0].meta[&SLOT_STARTS], 2u64.to_be_bytes());
}

/// Version 0.5.0 could store a committed position beyond the end of the log (`safety.md` 48).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_whose_log_ends_before_its_committed_position_catches_up_and_votes() {
    let (mut c, behind) = start_cluster().await;
    c.stop(behind).await;
    c.write(1, 5, 5).await;
    let leader = c.group(c.leader(1).await, 1);
    let status = eventually_async("the status is up to date", async || {
        Some(leader.status()).filter(|status| status.last_applied > 11)
    })
    .await;
    let committed = openraft::alias::LogIdOf::<TypeConfig>::new(
        openraft::vote::leader_id_std::CommittedLeaderId::new(status.term),
        status.last_applied - 1,
    );
    let body = bincode::serialize(&committed).unwrap();
    let (mut wal, _) = common::open(c.disks[&behind].0.mount());
    wal.commit(&[WalRecord::Meta { group: 1, slot: SLOT_COMMITTED, body }]).unwrap();
    drop(wal);

    c.start(behind).await;
    assert_eq!(c.agreed(1).await, expected(1, 10));
    let other = if c.leader(1).await == behind { behind % 3 + 1 } else { c.leader(1).await };
    c.stop(other).await;
    c.write(1, 10, 1).await;
    stop_cluster(c).await;
}

/// The node purges its log up to the snapshots that it finds, so they must survive a power loss.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn start_syncs_the_file_names_that_a_killed_process_has_left() {
    let mut c = Cluster::new();
    let snapshots = c.disks[&1].1.clone();
    snapshots.create("snapshot-00007").unwrap();
    snapshots.crash(Crash::KillProcess, &mut |_| 0);
    c.start(1).await;
    c.stop(1).await;
    snapshots.crash(Crash::LoseUnsynced, &mut |_| 0);
    assert_eq!(snapshots.mount().list().unwrap(), ["snapshot-00007"]);
}
