//! The size of a data directory does not grow with the number of commits. The example `million`
//! runs the same workload with a million commits, and `cargo run -p baton-bench -- state` commits
//! the offsets of large groups for half an hour.

mod workload;

use crate::common::*;
use baton_coordinator::{command::*, types::encoding::FeatureLevel};
use baton_node::NodeConfig;
use baton_storage::{Kv, SledKv};
use baton_testkit::eventually_async;
use workload::{SLED_FACTOR, SLED_FLOOR};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_directory_stays_within_its_bounds() {
    let dir = std::env::temp_dir().join(format!("baton-bound-{}", std::process::id()));
    let workload =
        workload::Workload { dir: dir.clone(), commits: 50_000, segment_bytes: 256 << 10 };
    let report = workload::run(workload).await;
    report.print();
    let _ = std::fs::remove_dir_all(&dir);
    let written = report.written;
    assert!(written > 3 * report.log_bound, "{written} bytes are too few to test the bound");
    report.check();
}

/// The member has all partitions. Joining and every commit change values of more than 128 KiB, which
/// sled would write to files of their own and keep for long.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_groups_leave_no_files_behind() {
    const PARTITIONS: i32 = 5_000;
    let dir = std::env::temp_dir().join(format!("baton-bound-large-{}", std::process::id()));
    let mut config = NodeConfig { shards: 2, ..NodeHarness::stopped(1).config(1) };
    config.raft.checkpoint_ms = 20;
    let node = workload::start(&config, &dir).await;
    extend_sessions(&node, "g").await;
    declare(&node, PARTITIONS).await;
    eventually_async("the feature level is raised", async || {
        let level = node.metadata().feature_level;
        if level == FeatureLevel::NEWEST { Ok(()) } else { Err(level) }
    })
    .await;
    let mut member = Member::new("m");
    let mut commits = 0;
    eventually_async("five commits of all partitions", async || {
        let heartbeat = Command::Heartbeat(member.next_heartbeat());
        member.receive(ask_until_available(&node, "g", heartbeat).await);
        if member.owned.len() == PARTITIONS as usize {
            commits += 1;
            let commit = member.commit(commits, member.owned.clone(), commits as i64, "");
            let response = ask_until_available(&node, "g", commit).await;
            let Response::Committed(results) = response else { panic!("{response:?}") };
            assert!(results.iter().all(|(_, result)| result.is_ok()), "{:?}", results[0]);
        }
        if commits == 5 { Ok(()) } else { Err((commits, member.owned.len())) }
    })
    .await;
    node.shutdown().await;
    drop(node);

    let (state, mut content) = (dir.join("state"), 0);
    let stored = SledKv::open(&state).unwrap();
    let largest = stored.scan(b"").unwrap().into_iter().map(|(k, v)| {
        content += (k.len() + v.len()) as u64;
        v.len()
    });
    assert!(largest.max() < Some(8 << 10), "a value is not stored in parts");
    drop(stored);
    assert!(content > 300_000, "{content} bytes are too few to test the bound");
    assert_eq!(workload::size(&state.join("blobs")), 0);
    assert!(workload::size(&state) < SLED_FACTOR * content + SLED_FLOOR);

    let node = workload::start(&config, &dir).await;
    let Response::Offsets(offsets) = ask_until_available(&node, "g", fetch_offsets()).await else {
        panic!("no offsets")
    };
    assert_eq!(offsets.len(), PARTITIONS as usize);
    let other = offsets.iter().find(|o| o.offset != 5);
    assert!(other.is_none(), "{other:?}");
    node.shutdown().await;
    let _ = std::fs::remove_dir_all(&dir);
}
