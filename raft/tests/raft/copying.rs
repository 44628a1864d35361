//! A node that is far behind catches up over a slow link, and the leader keeps its lease meanwhile.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use baton_raft::RaftConfig;
use baton_testkit::eventually_async;

use crate::common::cluster::Cluster;
use crate::common::link::Link;
use crate::common::{self, Machine};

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
        eventually_async("the entry is accepted", async || {
            self.cluster.group(self.cluster.leader(1).await, 1).propose(vec![7; size]).await
        })
        .await;
    }

    fn applied(&self, id: u64) -> u64 {
        self.cluster.nodes[&id].1[1].state.lock().unwrap().index
    }

    async fn wait_until_carried(&self, bytes: u64) {
        eventually_async(&format!("the link has carried {bytes} bytes"), async || {
            let carried = self.link.carried.load(Relaxed);
            if carried >= bytes { Ok(()) } else { Err(carried) }
        })
        .await
    }

    /// Waits until the third node has applied the entry `target()`. Calls `each` every 20 ms.
    async fn catch_up(&self, target: impl Fn() -> u64, mut each: impl AsyncFnMut()) {
        let caught_up = eventually_async("node 3 catches up", async || {
            let (at, target, bytes) = (self.applied(3), target(), self.link.carried.load(Relaxed));
            (at >= target).then_some(()).ok_or(format!("at {at} of {target}, after {bytes} bytes"))
        });
        let meanwhile = async {
            loop {
                each().await;
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::select! {
            () = caught_up => {}
            () = meanwhile => {}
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
    let mut cuts = 0;
    // Beside the writes, which may take longer than the copy. It has 6 MB.
    let cut_twice = async {
        for bytes in [2_000_000, 4_000_000] {
            setup.wait_until_carried(bytes).await;
            setup.link.cut();
            cuts += 1;
        }
        std::future::pending().await
    };
    let nearly_all = || setup.applied(1).max(setup.applied(2)) - 5;
    tokio::select! {
        () = cut_twice => {}
        () = setup.catch_up(nearly_all, async || setup.write(10).await) => {}
    }
    assert_eq!(cuts, 2);
    // A snapshot that was being built at the beginning may cost a second copy.
    let copies = setup.cluster.nodes[&3].1[1].state.lock().unwrap().restored;
    assert!((1..=2).contains(&copies), "{copies} copies");
    let (carried, all) = (setup.link.carried.load(Relaxed), copies * 60 * size as u64);
    assert!(carried < all * 3 / 2, "{carried} bytes for {all}");
    assert_eq!(setup.cluster.group(leader, 1).status().term, term, "the leader changed");
    setup.stop().await;
}

/// openraft postpones a purge only while it is sending the entries, so a broken connection would
/// cost another copy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_is_kept_until_the_node_has_caught_up_after_its_copy() {
    let mut setup = Setup::new(1_000_000, 10, &[120_000; 25]).await;
    setup.start(3).await;
    setup.wait_until_carried(100_000).await;
    futures_util::future::join_all((0..20).map(|_| setup.write(100_000))).await;
    // The copy has 3 MB, and the entries after it have 2 MB.
    setup.wait_until_carried(4_000_000).await;
    let copies = || setup.cluster.nodes[&3].1[1].state.lock().unwrap().restored;
    setup.link.cut();
    let last = setup.applied(1).max(setup.applied(2));
    setup.catch_up(|| last, async || {}).await;
    assert_eq!(copies(), 1);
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
    setup.wait_until_carried(10_000).await;
    setup.cluster.stop(3 - leader).await;
    let (mut held, mut lost) = (0, 0);
    let last = setup.applied(leader);
    let check_lease = async || match setup.cluster.group(leader, 1).check_lease().await {
        Ok(_) => held += 1,
        Err(_) => lost += 1,
    };
    setup.catch_up(|| last, check_lease).await;
    assert!(held > 10 * lost, "the lease was valid {held} times, and not valid {lost} times");
    assert_eq!(setup.cluster.group(leader, 1).status().term, term, "the leader changed");
    let (carried, all) = (setup.link.carried.load(Relaxed), sizes.iter().sum::<usize>() as u64);
    assert!(carried < all * 5 / 4, "{carried} bytes for {all}");
    setup.stop().await;
}
