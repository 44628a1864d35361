//! A node that is far behind catches up over a slow link, and the leader keeps its lease meanwhile.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use baton_raft::RaftConfig;

use crate::common::cluster::Cluster;
use crate::common::link::Link;
use crate::common::{self, Machine};

const LIMIT: Duration = Duration::from_secs(60);

/// Three nodes. The last one is behind a link.
struct Setup {
    cluster: Cluster,
    link: Link,
    snapshot_every: u64,
}

impl Setup {
    /// Starts two nodes and writes entries of the given sizes. The third node has none of them.
    async fn new(bytes_per_second: u64, snapshot_every: u64, sizes: &[usize]) -> Setup {
        let cluster = Cluster::new();
        let link = Link::open(cluster.addresses[&3].clone(), bytes_per_second).await;
        let mut setup = Setup { cluster, link, snapshot_every };
        for id in 1..=2 {
            setup.start(id).await;
        }
        setup.cluster.nodes[&1].0.initialize(1, setup.peers()).await.unwrap();
        for size in sizes {
            setup.write(*size).await;
        }
        setup
    }

    /// A node that knew the third one's own address would bypass the link after a failed connection.
    fn peers(&self) -> BTreeMap<u64, String> {
        let mut peers = self.cluster.addresses.clone();
        peers.insert(3, self.link.address.clone());
        peers
    }

    async fn start(&mut self, id: u64) {
        let machines = [Machine::default(), Machine::default()];
        let config = RaftConfig {
            snapshot_every: self.snapshot_every,
            // Copies take longer than a checkpoint, which would only slow the test down.
            checkpoint_ms: 60_000,
            ..self.cluster.config(id)
        };
        let (wal, snapshots, state) = &self.cluster.disks[&id];
        let disks = (wal.mount(), snapshots.mount(), state.mount());
        let (peers, segment) = (&self.peers(), 4 << 20);
        let node =
            common::start_with_segments(segment, config, disks, peers, machines.clone()).await;
        self.cluster.nodes.insert(id, (node, machines));
    }

    async fn write(&self, size: usize) {
        let leader = self.cluster.leader(1).await;
        self.cluster.group(leader, 1).propose(vec![7; size]).await.unwrap();
    }

    fn applied(&self, id: u64) -> u64 {
        self.cluster.nodes[&id].1[1].state.lock().unwrap().index
    }

    /// Waits until the third node has everything up to the last entries. Calls `each` every 20 ms.
    async fn catch_up(&self, mut each: impl AsyncFnMut()) {
        let began = Instant::now();
        while self.applied(3) + 5 < self.applied(1).max(self.applied(2)) {
            each().await;
            assert!(
                began.elapsed() < LIMIT,
                "node 3 is at {} of {}, after {} bytes",
                self.applied(3),
                self.applied(1),
                self.link.carried.load(Relaxed)
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn stop(mut self) {
        for id in self.cluster.nodes.keys().copied().collect::<Vec<_>>() {
            self.cluster.stop(id).await;
        }
    }
}

/// The group is in use all the time. openraft would remove the log that the third node needs after
/// the copy, and copy the next snapshot, and so on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_catches_up_although_the_log_grows_and_the_connection_breaks() {
    let size = 100_000;
    let mut setup = Setup::new(2_500_000, 10, &[size; 60]).await;
    let leader = setup.cluster.leader(1).await;
    let term = setup.cluster.group(leader, 1).status().term;
    setup.start(3).await;
    let cuts = AtomicU64::new(0);
    // Beside the writes, which may take longer than the copy. It has 6 MB.
    let cut_twice = async {
        while cuts.load(Relaxed) < 2 {
            if setup.link.carried.load(Relaxed) > 2_000_000 * (cuts.load(Relaxed) + 1) {
                setup.link.cut();
                cuts.fetch_add(1, Relaxed);
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        std::future::pending().await
    };
    tokio::select! {
        () = cut_twice => {}
        () = setup.catch_up(async || setup.write(10).await) => {}
    }
    assert_eq!(cuts.into_inner(), 2);
    // A snapshot that was being built at the beginning may cost a second copy.
    let copies = setup.cluster.nodes[&3].1[1].state.lock().unwrap().restored;
    assert!((1..=2).contains(&copies), "{copies} copies");
    let (carried, all) = (setup.link.carried.load(Relaxed), copies * 60 * size as u64);
    assert!(carried < all * 3 / 2, "{carried} bytes for {all}");
    assert_eq!(setup.cluster.group(leader, 1).status().term, term, "the leader changed");
    setup.stop().await;
}

/// The leader needs the answers of the third node for its lease.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_keeps_its_lease_during_a_backlog() {
    let sizes: Vec<usize> = [[300_000; 8], [20_000; 8], [1_500_000, 1, 1, 1, 1, 1, 1, 1]].concat();
    let mut setup = Setup::new(1_250_000, 1_000, &sizes).await;
    let leader = setup.cluster.leader(1).await;
    let term = setup.cluster.group(leader, 1).status().term;
    setup.start(3).await;
    while setup.link.carried.load(Relaxed) < 10_000 {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    setup.cluster.stop(3 - leader).await;
    let (mut held, mut lost) = (0, 0);
    let last = setup.applied(leader);
    let began = Instant::now();
    while setup.applied(3) < last {
        match setup.cluster.group(leader, 1).check_lease().await {
            Ok(_) => held += 1,
            Err(_) => lost += 1,
        }
        assert!(began.elapsed() < LIMIT, "node 3 is at {} of {last}", setup.applied(3));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(held > 10 * lost, "the lease was valid {held} times, and not valid {lost} times");
    assert_eq!(setup.cluster.group(leader, 1).status().term, term, "the leader changed");
    let (carried, all) = (setup.link.carried.load(Relaxed), sizes.iter().sum::<usize>() as u64);
    assert!(carried < all * 5 / 4, "{carried} bytes for {all}");
    setup.stop().await;
}
