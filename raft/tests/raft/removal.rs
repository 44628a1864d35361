//! A node that has left a group removes its data.

use crate::common::cluster::{Cluster, expected};

/// A node leaves a group, removes its data, and returns later (`safety.md` 33).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_left_a_group_removes_its_data_and_can_return() {
    let mut c = Cluster::new();
    for id in 1..=3 {
        c.start(id).await;
    }
    c.nodes[&1].0.initialize(1, c.addresses.clone()).await.unwrap();
    c.write(1, 0, 30).await;
    c.agreed(1).await;
    let leader = c.leader(1).await;
    let gone = leader % 3 + 1;
    let remove = async |c: &Cluster| {
        let (node, machines) = c.nodes[&gone].clone();
        let group = c.group(c.leader(1).await, 1);
        let has_left = async move { group.term_without(gone).await };
        let start_empty = move || {
            *machines[1].state.lock().unwrap() = Default::default();
            Box::new(machines[1].clone()) as _
        };
        node.remove_data(1, has_left, start_empty).await.unwrap()
    };
    assert!(!remove(&c).await, "a member keeps its data");
    c.write(1, 30, 1).await;

    c.nodes[&gone].0.checkpoint().await.unwrap();
    c.disks[&gone].2.write_back();
    c.group(leader, 1).set_voters((1..=3).filter(|n| *n != gone).collect()).await.unwrap();
    c.disks[&gone].2.set_full(true);
    assert!(!remove(&c).await, "the checkpoint store needs space to delete");
    c.disks[&gone].2.set_full(false);
    assert!(remove(&c).await && !c.group(gone, 1).has_data());
    c.write(1, 31, 30).await;
    c.stop(gone).await;
    // The power fails, and the deleted checkpoint returns.
    c.disks[&gone].2.crash(0);
    c.start(gone).await;
    let (node, machines) = &c.nodes[&gone];
    let index = machines[1].state.lock().unwrap().index;
    assert!(node.is_initialized(1) && index == 0, "only the vote is left");

    let group = c.group(c.leader(1).await, 1);
    group.add_learner(gone, c.addresses[&gone].clone()).await.unwrap();
    group.set_voters((1..=3).collect()).await.unwrap();
    assert_eq!(c.agreed(1).await, expected(1, 61));
    // The returned node has a vote that counts.
    c.stop(c.leader(1).await).await;
    c.write(1, 61, 1).await;
    let running: Vec<u64> = c.nodes.keys().copied().collect();
    for id in running {
        c.stop(id).await;
    }
}
