//! Notices that this node cannot work, and gives its leaderships away (`safety.md` 41).
//!
//! Raft has a thread of its own, which keeps the leader leases while everything else is stalled. So
//! the watchdog runs on that thread, and takes no lock that a stalled task could hold. It counts its
//! own turns instead of time: a process that was suspended as a whole is not stalled.

use crate::{cluster::leaders, locks::lock, raft_group::META, state::inner::Inner};
use baton_raft::RaftNode;
use std::{sync::Arc, time::Duration};

/// Turns of the watchdog without progress after which the node is stalled.
const TURNS: u64 = 8;

/// The progress of a shard's loop, which takes a step at every tick.
#[derive(Clone, Copy, Default)]
struct Loop {
    steps: u64,
    idle_turns: u64,
    is_in_step: bool,
}

/// Runs until the node stops.
pub async fn watch(inner: Arc<Inner>, raft: RaftNode) {
    let turn = Duration::from_millis(inner.config.stall_ms / TURNS);
    let mut loops = vec![Loop::default(); inner.shards.len()];
    let (mut disk, mut disk_turns) = (Box::pin(raft.log_writer_answers()), 0);
    loop {
        disk_turns += 1;
        if tokio::time::timeout(turn, disk.as_mut()).await.is_ok() {
            (disk, disk_turns) = (Box::pin(raft.log_writer_answers()), 0);
            baton_raft::tick::sleep(turn).await;
        }
        for (known, shard) in loops.iter_mut().zip(&inner.shards) {
            let (steps, is_in_step) = shard.longest_step.progress();
            let idle_turns = if steps == known.steps { known.idle_turns + 1 } else { 0 };
            *known = Loop { steps, idle_turns, is_in_step };
        }
        let stall = if disk_turns >= TURNS { Some(stalled_disk(&inner)) } else { stalled(&loops) };
        report(&inner, stall);
        if inner.is_stalled() {
            // A Raft group that waits for the disk takes no commands, so this may never return.
            let _ = tokio::time::timeout(TURNS as u32 * turn, give_way(&inner)).await;
        }
    }
}

fn stalled_disk(inner: &Inner) -> String {
    let disk = inner.group(META).and_then(|group| group.disk_space());
    let place = disk.map_or(String::new(), |(directory, ..)| format!(" ({directory})"));
    format!("a disk write is hanging{place}. Check the disk or its volume")
}

fn stalled(loops: &[Loop]) -> Option<String> {
    let mut stalled = loops.iter().enumerate().filter(|(_, l)| l.idle_turns >= TURNS).peekable();
    stalled.peek()?;
    Some(match stalled.find(|(_, l)| l.is_in_step) {
        Some((shard, _)) => {
            format!("a step of shard {shard} is hanging. Restart the node, and report this")
        }
        None => {
            "its threads are not running any tasks. Check its CPU and memory, or restart it".into()
        }
    })
}

fn report(inner: &Inner, stall: Option<String>) {
    let before = std::mem::replace(&mut *lock(&inner.stall), stall.clone());
    match &stall {
        Some(reason) if stall != before => {
            tracing::error!(%reason, "this node is stalled: other nodes take over its shards")
        }
        None if before.is_some() => tracing::info!("this node is making progress again"),
        None => return,
        Some(_) => {}
    }
    leaders::set_campaigns(inner, &inner.view());
}

/// Tells the peers why, and asks those that can work to take over.
async fn give_way(inner: &Inner) {
    let view = leaders::fresh_view(inner, inner.brief_status()).await;
    leaders::hand_over(inner, &view).await;
}
