//! Starts with a checkpoint that has to be replaced.

use baton_raft::internal::Removal;
use futures_util::FutureExt;
use openraft::{StorageHelper, impls::leader_id_std::LeaderId};

use super::*;

/// A power loss can undo the deletion of a checkpoint (`safety.md` 33).
#[tokio::test]
async fn removal_explains_only_a_checkpoint_of_the_removed_entries() {
    let disks = Disks::default();
    let mut process = disks.start().await.unwrap();
    process.run(9, &mut Rng(1)).await.unwrap();
    process.adapter.checkpoint().await.unwrap();
    process.store.barrier().await.unwrap();
    let removed = Disks { log: disks.log.copy(), state: disks.state.copy(), ..Disks::default() };
    process.run(3, &mut Rng(1)).await.unwrap();
    process.adapter.checkpoint().await.unwrap();

    let log = removed.start().await.unwrap().store.announce_removal().await.unwrap();
    let writer = LogWriter::start(open(removed.log.mount()).0, 4, Arc::default()).unwrap();
    Removal::pending(&log).unwrap().unwrap().finish(0, None, &writer).await.unwrap();
    writer.stop().await;
    assert_eq!(stored(&removed), Some(8));
    assert_eq!(removed.start().await.unwrap().last().await, 0);
    assert_eq!(stored(&removed), None);
    let rewound = Disks { state: disks.state.copy(), ..removed };
    assert!(matches!(rewound.start().await, Err(RaftStartError::LogBehindState { .. })));
}

/// sled does not survive a full disk.
#[tokio::test]
async fn start_waits_for_the_space_to_rebuild_a_checkpoint() {
    let disks = Disks { state: SimKv::default(), ..disks_after_a_run().await };
    disks.state.set_full(true);
    let mut start = std::pin::pin!(disks.start());
    assert!(start.as_mut().now_or_never().is_none());
    disks.state.set_full(false);
    assert_eq!(start.await.unwrap().machine.state.lock().unwrap().chain, chain(50));
}

/// The follower crashes before its log is purged. That log ends with an entry of a deposed leader,
/// whose term is above the snapshot's (`safety.md` 28).
#[tokio::test]
async fn installed_snapshot_replaces_a_shorter_log_of_a_later_term() {
    let mut leader = disks_after_a_run().await.start().await.unwrap();
    let snapshot = leader.adapter.get_snapshot_builder().await.build_snapshot().await.unwrap();
    let disks = Disks::default();
    let mut follower = disks.start().await.unwrap();
    let stale = Entry { log_id: LogId::new(LeaderId::new(2, 3).to_committed(), 1), ..entry(1) };
    follower.store.append([entry(0), stale], IOFlushed::noop()).await.unwrap();
    follower.adapter.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
    drop(follower);
    disks.crash(&mut Rng(1));

    let Process { mut store, mut adapter, .. } = disks.load().await.unwrap();
    StorageHelper::new(&mut store, &mut adapter).with_id(1).get_initial_state().await.unwrap();
    store.append([entry(50)], IOFlushed::noop()).await.unwrap();
    store.barrier().await.expect("the log continues after the snapshot");
    drop((store, adapter));
    assert_eq!(disks.start().await.unwrap().machine.state.lock().unwrap().chain, chain(51));
}
