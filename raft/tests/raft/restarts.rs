//! A node with intact data starts again after a slow disk, a full disk or a power loss.

use std::time::Duration;

use baton_raft::RaftConfig;

use crate::common::cluster::Cluster;
use crate::common::{self, Machine};

/// The metadata value of group 0 with the number of starts.
const SLOT_STARTS: u8 = 64;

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
