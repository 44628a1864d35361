//! Clusters of three nodes in one process, connected over loopback, on simulated disks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use baton_raft::{PeerError, RaftConfig};
use baton_storage::{SimDisk, SimKv};
use baton_testkit::{PATIENCE, eventually_async};

use crate::common::cluster::{Cluster, expected};
use crate::common::{self, Machine};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_survives_leader_failure_and_restarts() {
    let mut c = Cluster::new();
    for id in 1..=3 {
        c.start(id).await;
    }
    assert!(!c.nodes[&1].0.is_initialized(0));
    for group in 0..2 {
        c.nodes[&1].0.initialize(group, c.addresses.clone()).await.unwrap();
        c.nodes[&1].0.initialize(group, c.addresses.clone()).await.unwrap();
    }
    assert!(c.nodes[&1].0.is_initialized(0));
    c.write(0, 0, 3).await;
    c.write(1, 0, 50).await;
    assert_eq!(c.agreed(0).await, expected(0, 3));
    assert_eq!(c.agreed(1).await, expected(1, 50));

    // Only the leader has a lease. The other nodes name the leader.
    let leader = c.leader(1).await;
    let status = c.group(leader, 1).status();
    assert_eq!(status.voters, [1, 2, 3]);
    assert_eq!(c.group(leader, 1).check_lease().await.unwrap(), status.term);
    let follower = leader % 3 + 1;
    assert_eq!(c.group(follower, 1).check_lease().await.unwrap_err().leader, Some(leader));
    assert_eq!(c.group(follower, 1).propose(b"x".to_vec()).await.unwrap_err().leader, Some(leader));

    // Opaque calls to another node and to the node itself.
    let node = c.nodes[&leader].0.clone();
    let answer = node.call(follower, b"hello".to_vec(), PATIENCE).await.unwrap();
    assert_eq!(answer, format!("{leader} to {follower}: hello").into_bytes());
    assert!(node.call(leader, b"hello".to_vec(), PATIENCE).await.is_ok());
    assert!(matches!(node.call(9, Vec::new(), PATIENCE).await, Err(PeerError::NotSent(_))));
    drop(node);

    // The other nodes elect a new leader.
    let watch = c.group(follower, 1);
    c.stop(leader).await;
    tokio::time::timeout(PATIENCE, watch.changed()).await.expect("a change");
    c.write(1, 50, 50).await;
    assert_ne!(c.leader(1).await, leader);

    // The old leader restarts and catches up, with a snapshot if the log is purged.
    c.start(leader).await;
    assert_eq!(c.agreed(1).await, expected(1, 100));

    // Snapshots and logs restore the state of a stopped cluster.
    for id in 1..=3 {
        c.stop(id).await;
    }
    for id in 1..=3 {
        c.start(id).await;
    }
    c.write(1, 100, 1).await;
    assert_eq!(c.agreed(1).await, expected(1, 101));
    c.leader(0).await;
    assert_eq!(c.agreed(0).await, expected(0, 3));
    for (_, machines) in c.nodes.values() {
        assert_eq!(machines[1].state.lock().unwrap().restored, 1, "the snapshot was not used");
    }
    for id in 1..=3 {
        c.stop(id).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_transferred_on_request() {
    let mut c = Cluster::new();
    for id in 1..=3 {
        c.start(id).await;
    }
    c.nodes[&1].0.initialize(1, c.addresses.clone()).await.unwrap();
    c.write(1, 0, 5).await;
    let old = c.leader(1).await;
    let new = old % 3 + 1;
    assert_eq!(c.agreed(1).await.len(), 5);
    // On an overloaded machine the transfer may be refused because of a late heartbeat.
    eventually_async("the leadership moves", async || match c.leader(1).await {
        leader if leader == new => Ok(()),
        leader => Err(c.group(leader, 1).transfer_leadership_to(new).await),
    })
    .await;
    assert!(c.group(old, 1).check_lease().await.is_err());
    // A transfer to a stopped node is refused: the leader would serve nothing for an election
    // timeout.
    let away = new % 3 + 1;
    c.stop(away).await;
    // The node counts as stopped after 300 ms of silence.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let (leader, term) = (c.leader(1).await, c.group(new, 1).status().term);
    assert_eq!(leader, new);
    let refused = c.group(leader, 1).transfer_leadership_to(away).await.unwrap_err();
    assert!(refused.contains("has not answered"), "{refused}");
    c.group(leader, 1).barrier().await.unwrap();
    assert_eq!(c.group(leader, 1).status().term, term);
    for id in (1..=3).filter(|id| *id != away) {
        c.stop(id).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peer_with_a_wrong_secret_is_refused() {
    let mut c = Cluster::new();
    c.start(1).await;
    let config = RaftConfig { secret: "another secret".into(), ..c.config(2) };
    let outsider = common::start(
        config,
        (SimDisk::new(), SimDisk::new(), SimKv::default()),
        &c.addresses,
        [Machine::default(), Machine::default()],
    )
    .await;
    let answer = outsider.call(1, b"hello".to_vec(), PATIENCE).await;
    assert!(matches!(answer, Err(PeerError::NotSent(_))), "{answer:?}");
    let answer = c.nodes[&1].0.call(2, b"hello".to_vec(), PATIENCE).await;
    assert!(matches!(answer, Err(PeerError::NotSent(_))), "{answer:?}");
    outsider.shutdown().await;
    c.stop(1).await;
}

/// The proof covers a nonce of the accepting side, so it is valid for one connection only.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replayed_handshake_is_refused() {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpStream},
    };
    let mut c = Cluster::new();
    c.start(1).await;
    let first = c.addresses[&1].clone();
    // A proxy between node 2 and node 1 records the proof of node 2.
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    c.addresses.insert(1, proxy.local_addr().unwrap().to_string());
    c.start(2).await;
    c.addresses.insert(1, first.clone());
    let (mut from, mut to) =
        (proxy.accept().await.unwrap().0, TcpStream::connect(&first).await.unwrap());
    let mut hello = [0; 24];
    to.read_exact(&mut hello).await.unwrap();
    from.write_all(&hello).await.unwrap();
    let mut proof = [0; 8 + 8 + 8 + 16 + 32 + 32];
    from.read_exact(&mut proof).await.unwrap();
    to.write_all(&proof).await.unwrap();
    let first_byte = async |s: &mut TcpStream| {
        tokio::time::timeout(PATIENCE, s.read_u8()).await.expect("a reply or a closed connection")
    };
    assert!(first_byte(&mut to).await.is_ok(), "the original proof is refused");

    let mut again = TcpStream::connect(&first).await.unwrap();
    let mut other = [0; 24];
    again.read_exact(&mut other).await.unwrap();
    assert_eq!(hello[..8], other[..8], "different versions");
    assert_ne!(hello[8..], other[8..], "another number");
    again.write_all(&proof).await.unwrap();
    assert!(first_byte(&mut again).await.is_err(), "a replayed proof is accepted");
    c.stop(2).await;
    c.stop(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_failure_stops_only_its_node() {
    let mut c = Cluster::new();
    for id in 1..=3 {
        c.start(id).await;
    }
    for group in 0..2 {
        c.nodes[&1].0.initialize(group, c.addresses.clone()).await.unwrap();
        c.write(group, 0, 5).await;
    }
    let leader = c.leader(1).await;
    let group = c.group(leader, 1);
    c.disks[&leader].0.fail_syncs(1);
    // The two followers may commit the entry before the leader's sync fails.
    let proposed = group.propose(b"lost?".to_vec()).await;
    assert!(proposed.as_ref().err().is_none_or(|e| e.outcome_unknown), "{proposed:?}");
    // The log is shared, so all groups of the node must stop.
    eventually_async("all groups stop", async || {
        let statuses = [0, 1].map(|group| c.group(leader, group).status());
        if statuses.iter().all(|status| status.failed.is_some()) {
            return Ok(());
        }
        // An idle group notices the failure at its next write.
        let _ = c.group(leader, 0).propose(b"x".to_vec()).await;
        let _ = c.nodes[&(leader % 3 + 1)].0.group(0).unwrap().propose(b"x".to_vec()).await;
        Err(statuses)
    })
    .await;
    let why = tokio::time::timeout(PATIENCE, c.nodes[&leader].0.wait_for_failure())
        .await
        .expect("the failure is reported");
    assert!(why.contains("the log cannot be written") && why.contains("restart the node"), "{why}");
    assert!(!group.status().is_leader);
    assert!(group.check_lease().await.is_err());
    c.stop(leader).await;
    c.write(1, 5, 5).await;
    let mut payloads = c.agreed(1).await;
    assert!(proposed.is_err() || payloads.iter().any(|p| p == b"lost?"), "it was acknowledged");
    payloads.retain(|p| p != b"lost?");
    assert_eq!(payloads, expected(1, 10));
    for id in c.nodes.keys().copied().collect::<Vec<_>>() {
        c.stop(id).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voters_are_added_and_removed() {
    let mut c = Cluster::new();
    for id in 1..=3 {
        c.start(id).await;
    }
    c.nodes[&1].0.initialize(1, BTreeMap::from([(1, c.addresses[&1].clone())])).await.unwrap();
    c.write(1, 0, 60).await;
    let group = c.group(1, 1);
    for id in 2..=3 {
        group.add_learner(id, c.addresses[&id].clone()).await.unwrap();
    }
    group.set_voters(BTreeSet::from([1, 2, 3])).await.unwrap();
    assert_eq!(group.status().voters, [1, 2, 3]);
    assert_eq!(c.agreed(1).await, expected(1, 60));
    c.group(1, 1).set_voters(BTreeSet::from([2, 3])).await.unwrap();
    c.stop(1).await;
    c.write(1, 60, 5).await;
    assert_eq!(c.agreed(1).await, expected(1, 65));
    for id in 2..=3 {
        c.stop(id).await;
    }
}

/// Such a node refuses entries, but can still transfer its leadership and vote. It catches up
/// without a restart when space is free.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_a_full_disk_hands_over_and_votes() {
    let mut c = Cluster::new();
    for id in 1..=3 {
        c.start(id).await;
    }
    c.nodes[&1].0.initialize(1, c.addresses.clone()).await.unwrap();
    c.write(1, 0, 5).await;
    let full = c.leader(1).await;
    let (wal, snapshots, state) = c.disks[&full].clone();
    let set_full = |on: bool| {
        wal.set_full(on);
        snapshots.set_full(on);
        state.set_full(on);
    };
    set_full(true);
    let (mut written, mut refused) = (0, None);
    eventually_async("the full node steps down", async || {
        if !c.group(full, 1).status().is_leader {
            return Ok(());
        }
        if c.nodes[&full].0.is_disk_full() {
            c.group(full, 1).allow_elections(false);
            // An error means that the successor's last reply is late.
            let _ = c.group(full, 1).transfer_leadership_to(full % 3 + 1).await;
        }
        // The last entry may stay pending until the node learns of the new leader.
        match tokio::time::timeout(Duration::from_secs(1), c.group(full, 1).propose(vec![7; 2_000]))
            .await
        {
            Ok(Ok(_)) => written += 1,
            Ok(Err(e)) => refused = refused.take().or(Some(e)).filter(|e| e.leader.is_none()),
            Err(_) => {}
        }
        Err(format!("it leads after {written} entries"))
    })
    .await;
    assert!(written > 5 && c.nodes[&full].0.is_disk_full(), "{written} entries");
    assert!(
        refused.as_ref().is_none_or(|e| e.reason.contains("disk") && !e.outcome_unknown),
        "{refused:?}"
    );
    // The other nodes continue. The full node follows their terms and votes, but has none of the
    // new entries.
    let others: Vec<u64> = (1..=3).filter(|id| *id != full).collect();
    c.write(1, 100, 10).await;
    let second = c.leader(1).await;
    assert_ne!(second, full);
    let third = *others.iter().find(|id| **id != second).unwrap();
    c.stop(second).await;
    // A majority now needs the vote of the full node.
    eventually_async("a leader with the vote of the full node", async || {
        assert!(!c.group(full, 1).term_and_leadership().1, "the full node leads");
        let [leader, voter] = [third, full].map(|id| c.group(id, 1).status());
        if leader.is_leader && leader.term == voter.term { Ok(()) } else { Err([leader, voter]) }
    })
    .await;
    assert!(c.group(full, 1).status().failed.is_none());
    c.start(second).await;
    c.write(1, 110, 10).await;
    let (have, all) =
        (c.group(full, 1).status().last_log, c.group(c.leader(1).await, 1).status().last_log);
    assert!(have + 20 <= all, "the full node has {have} of {all}");
    set_full(false);
    let agreed = c.agreed(1).await;
    assert!(agreed.ends_with(&expected(1, 120)[100..]));
    eventually_async("free space is reported", async || !c.nodes[&full].0.is_disk_full()).await;
    for id in 1..=3 {
        c.stop(id).await;
    }
}

/// An old copy is consistent in itself. Only the peers can detect it (`safety.md` 22).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_directory_is_refused_by_peers() {
    let mut c = Cluster::new();
    for id in 1..=3 {
        c.start(id).await;
    }
    c.nodes[&1].0.initialize(1, c.addresses.clone()).await.unwrap();
    c.write(1, 0, 10).await;
    let old = c.leader(1).await % 3 + 1;
    c.stop(old).await;
    let (log, snapshots, _) = &c.disks[&old];
    let copy = (log.copy(), snapshots.copy(), SimKv::default());
    // The original directory continues, and its peers record the new positions.
    c.start(old).await;
    c.write(1, 10, 10).await;
    c.agreed(1).await;
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    c.stop(old).await;
    c.disks.insert(old, copy);
    c.start(old).await;
    let why = tokio::time::timeout(PATIENCE, c.nodes[&old].0.wait_for_failure())
        .await
        .expect("the node is refused");
    assert!(why.contains("restored from an old copy") && why.contains("new node id"), "{why}");
    // The refused node receives no Raft messages.
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(c.nodes[&old].1[1].state.lock().unwrap().payloads.len() <= 10);
    assert!(c.group(old, 1).status().last_log < 15, "{:?}", c.group(old, 1).status());
    c.stop(old).await;
    c.write(1, 20, 5).await;
    for id in c.nodes.keys().copied().collect::<Vec<_>>() {
        c.stop(id).await;
    }
}
