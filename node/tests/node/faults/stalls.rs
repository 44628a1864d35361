//! A node that waits for something that does not return gives its leaderships away, and says why.

use crate::common::*;
use baton_node::Node;
use baton_testkit::eventually_async;
use std::sync::{Arc, Barrier};
use tokio::runtime::{Builder, Handle};

/// Node 3 runs on `runtime`, and leads a shard.
async fn start(runtime: &Handle) -> NodeHarness {
    let mut w = NodeHarness::stopped(3);
    w.timer_scale = 1;
    w.configure = Box::new(|config| config.stall_ms = if config.node == 3 { 800 } else { 60_000 });
    let w = w.start_stopped(&[Handle::current(), Handle::current(), runtime.clone()]).await;
    declare(w.any(0), 6).await;
    wait_until_recovered(&w).await;
    w
}

fn shards_led_by_3(observer: &Node) -> Option<usize> {
    let leaders: Option<Vec<u64>> = observer.cluster().shards.iter().map(|s| s.leader).collect();
    Some(leaders?.into_iter().filter(|leader| *leader == 3).count())
}

async fn wait_until_recovered(w: &NodeHarness) {
    w.wait_until_ready().await;
    eventually_async("node 3 leads a shard", async || {
        let stall = w.any(0).cluster().nodes.remove(2).stall;
        shards_led_by_3(w.any(0)).filter(|led| *led > 0 && stall.is_none()).ok_or(stall)
    })
    .await;
}

async fn assert_others_take_over(w: &NodeHarness, reason: &str) {
    eventually_async("the others lead, and know why", async || {
        let cluster = w.any(0).cluster();
        let is_named = cluster.nodes[2].stall.as_ref().is_some_and(|why| why.contains(reason));
        let is_done = shards_led_by_3(w.any(0)) == Some(0) && cluster.meta.leader != Some(3);
        if is_named && is_done && cluster.spare_nodes == Some(0) { Ok(()) } else { Err(cluster) }
    })
    .await;
    let not_ready =
        async || w.nodes[&3].ready().err().filter(|e| e.contains(reason)).ok_or("ready");
    eventually_async("node 3 is not ready", not_ready).await;
    assert_eq!(metric(w.any(0), "baton_stalled_nodes", ""), 1.0);
    for group in 0..8 {
        ask_until_available(w.any(0), &format!("g{group}"), admin_commit(1, 1, "")).await;
    }
}

/// Blocks a thread until it is dropped, also by a failing test.
struct Blocked(Arc<Barrier>);

impl Blocked {
    fn new() -> (Blocked, impl FnOnce() + Send + 'static) {
        let barrier = Arc::new(Barrier::new(2));
        (Blocked(barrier.clone()), move || _ = barrier.wait())
    }
}

impl Drop for Blocked {
    fn drop(&mut self) {
        self.0.wait();
    }
}

#[test]
fn others_take_over_from_a_stalled_disk_shard_or_runtime() {
    let runtime =
        |threads| Builder::new_multi_thread().worker_threads(threads).enable_all().build();
    let (others, own) = (runtime(3).unwrap(), runtime(1).unwrap());
    others.block_on(async {
        let w = start(own.handle()).await;

        w.disks[&3].wal.set_hanging(true);
        declare(w.any(0), 7).await;
        assert_others_take_over(&w, "a disk write is hanging").await;
        ask_until_available(&w.nodes[&3], "g", admin_commit(1, 1, "")).await;
        w.disks[&3].wal.set_hanging(false);
        wait_until_recovered(&w).await;

        // Any task may be the first that waits for the lock, so the reason can name the threads.
        let ((blocked, wait), node) = (Blocked::new(), w.nodes[&3].clone());
        std::thread::spawn(move || node.inspect(2, |_| wait()));
        assert_others_take_over(&w, "estart").await;
        drop(blocked);
        wait_until_recovered(&w).await;

        let (blocked, wait) = Blocked::new();
        own.spawn(async move { wait() });
        assert_others_take_over(&w, "its threads are not running any tasks").await;
        drop(blocked);
        wait_until_recovered(&w).await;
        w.stop_all().await;
    });
}
