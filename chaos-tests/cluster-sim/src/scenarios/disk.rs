//! Scenarios between two steps of a disk operation. These moments are too short for random faults.

use super::super::{disks, harness::Cluster, plan::Ms, runner::pause};
use baton_raft::faults;
use baton_storage::Crash;
use std::sync::Arc;

/// Failpoints of checkpoints, snapshots and the removal of log segments.
pub const POINTS: [&str; 7] = [
    "checkpoint about to be written",
    "checkpoint written",
    "snapshot about to be saved",
    "snapshot saved",
    "installation announced",
    "installation saved",
    "log about to be purged",
];

/// All nodes are slow between the steps of checkpoints, snapshots and installations, while a node
/// that was disconnected receives a snapshot. Then all lose power and must continue from what is on
/// their disks.
pub async fn delay_persistence(cluster: &Arc<Cluster>, node: u64, ms: Ms, most: Ms) -> bool {
    let Some(all) = cluster.reserve_all() else { return false };
    let set_delay = |most: Ms| {
        for &n in &all {
            faults::change(cluster.host(n), |h| h.failpoint_delay = (&POINTS, most));
        }
    };
    let before = faults::counted("node dawdles");
    set_delay(most);
    cluster.set_connected(node, false);
    pause(ms).await;
    cluster.set_connected(node, true);
    // The node receives the missing entries.
    pause(2_500).await;
    for &n in &all {
        cluster.kill_as(n, Crash::LoseUnsynced);
    }
    set_delay(0);
    pause(50).await;
    for &n in &all {
        cluster.restart(n);
    }
    cluster.release(&all);
    faults::counted("node dawdles") > before
}

/// The disk of a follower fails while the other follower is disconnected. The failed write must not
/// count, even if the leader is disconnected at that moment and the two others elect without it.
/// The scenario runs three times, because a commit must be acknowledged within a short time.
pub async fn fail_lone_follower_disk(cluster: &Arc<Cluster>, s: u16, clean: bool) -> bool {
    let mut done = false;
    for _ in 0..3 {
        done |= fails_once(cluster, s, clean).await;
        pause(1_500).await;
    }
    done
}
async fn fails_once(cluster: &Arc<Cluster>, s: u16, clean: bool) -> bool {
    let Some(leader) = cluster.leader(s) else { return false };
    let Some([fails, other]) = cluster.followers(s, leader) else { return false };
    let Some(all) = cluster.reserve_all() else { return false };
    cluster.set_connected(other, false);
    pause(300).await;
    let failed = disks::fail_next_sync(cluster, fails, false).await;
    // If the leader counts the failed write, the commit is acknowledged by now.
    pause(30).await;
    cluster.set_connected(other, true);
    cluster.set_connected(leader, false);
    if failed {
        cluster.kill_as(fails, if clean { Crash::CleanPages } else { Crash::LoseUnsynced });
        pause(50).await;
        cluster.restart(fails);
    }
    let until = cluster.now() + 4_000;
    while cluster.now() < until && cluster.leader(s).is_none_or(|l| l == leader) {
        pause(20).await;
    }
    let elected = cluster.leader(s).is_some_and(|l| l != leader);
    cluster.set_connected(leader, true);
    cluster.release(&all);
    failed && elected
}
