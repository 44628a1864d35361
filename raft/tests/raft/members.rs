//! Changes of the members of a group.

use baton_testkit::eventually_async;
use std::collections::BTreeSet;
use std::time::Duration;

use crate::common::cluster::Cluster;

/// A node with a full disk votes, but takes no entries. With its vote a leader is elected that cannot
/// commit its first entry. It must not change the voters (`safety.md` 35).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_without_a_committed_entry_does_not_change_the_members() {
    let mut c = Cluster::new();
    for id in 1..=3 {
        c.start(id).await;
    }
    c.nodes[&1].0.initialize(1, c.addresses.clone()).await.unwrap();
    let first = c.leader(1).await;
    let (next, full) = (first % 3 + 1, (first + 1) % 3 + 1);
    c.group(full, 1).allow_elections(false);
    c.disks[&full].0.set_full(true);
    eventually_async("the disk is full", async || {
        let leader = c.leader(1).await;
        // An error means that the leader changes.
        let _ = c.group(leader, 1).propose(vec![7; 2_000]).await;
        c.nodes[&full].0.is_disk_full()
    })
    .await;
    c.write(1, 0, 1).await;
    // Only `next` has all entries.
    if c.leader(1).await == next {
        c.group(next, 1).transfer_leadership_to(first).await.unwrap();
    }
    c.stop(first).await;
    let group = c.group(next, 1);
    eventually_async("the next node leads", async || {
        let status = group.status();
        if status.is_leader { Ok(()) } else { Err(status) }
    })
    .await;

    let voters: BTreeSet<u64> = (1..=3).collect();
    let address = c.addresses[&full].clone();
    let wait = Duration::from_millis(300);
    let changes = async {
        assert!(tokio::time::timeout(wait, group.set_voters([next].into())).await.is_err());
        assert!(tokio::time::timeout(wait, group.finish_voter_change()).await.is_err());
        assert!(tokio::time::timeout(wait, group.add_learner(9, address)).await.is_err());
    };
    changes.await;
    assert_eq!((group.voters(), group.members().len()), (voters, 3), "nothing is written");

    c.disks[&full].0.set_full(false);
    group.set_voters([next, full].into()).await.unwrap();
    assert_eq!(group.settled_voters(), Some([next, full].into()));
    for id in [next, full] {
        c.stop(id).await;
    }
}
