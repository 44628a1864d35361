//! Measures this node's work, for the leadership policy.
//!
//! Nothing here takes a shard's lock, because the stall watchdog needs these facts too.

use crate::{
    locks::lock,
    messages::status::Vitals,
    raft_group::{META, RaftGroup},
    state::{inner::Inner, work::Sample},
    voters::VOTERS,
};
use baton_coordinator::types::ids::Millis;
use baton_raft::NodeId;
use futures_util::future::join_all;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// A node that has failed to commit must deliver this much in this time before it leads again.
const PROBE_BYTES: usize = 1 << 20;
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

impl Inner {
    pub fn measure_work(&self) {
        let samples =
            self.raft_groups().filter_map(|group| Some((group, self.sample(group)?))).collect();
        let (is_disk_full, now) = (self.is_disk_full(), self.now());
        let meta_age = self.group(META).and_then(|meta| meta.quorum_age());
        let mut work = lock(&self.work);
        work.record(&samples, now);
        work.record_silence(meta_age.unwrap_or_default().as_millis() as Millis);
        work.record_disk(is_disk_full, now);
    }

    fn sample(&self, raft_group: RaftGroup) -> Option<Sample> {
        let group = self
            .group(raft_group)
            .filter(|_| self.hosts(raft_group) && self.quorum_answers(raft_group))?;
        if group.no_quorum_has_space() {
            return None;
        }
        let status = group.status();
        if status.is_leader {
            let time_to_deliver_ms = group.time_to_deliver().map(|time| time.as_millis() as Millis);
            let (committed, last) = (status.committed, status.last_log);
            return Some(Sample::Leader { committed, last, time_to_deliver_ms });
        }
        let (leader, reported_at) = self.peers.last_status(status.leader?)?;
        // Nodes do not report their position in the meta group.
        let report = leader.hosted_shards.get(&raft_group);
        Some(Sample::Follower {
            applied: status.last_applied,
            applied_by_leader: report.map_or(0, |report| report.applied),
            reported_at,
        })
    }

    pub fn own_vitals(&self) -> Option<Vitals> {
        let (raft, now) = (self.raft.get()?, self.now());
        let has_meta_leader = self.quorum_answers(META);
        let meta_age = self.group(META).and_then(|meta| meta.quorum_age());
        let uptime_ms = now.saturating_sub(self.started);
        let meta_silence_ms = meta_age.map_or(uptime_ms, |age| age.as_millis() as Millis);
        let stopped_shards = self.shards.iter().filter(|shard| shard.stopped().is_some());
        let stopped = stopped_shards.map(|shard| RaftGroup::of(shard.id));
        let stopped = stopped.chain(self.meta.stopped().map(|_| META)).collect();
        let (disk, links) = (raft.disk_condition(), raft.link_conditions());
        let mut work = lock(&self.work);
        Some(Vitals {
            disk,
            links,
            has_meta_leader,
            meta_silence_ms: (!has_meta_leader).then_some(meta_silence_ms),
            overdue: work.overdue.clone(),
            behind: work.behind.clone(),
            stopped,
            failed_write: work.failed_write(now),
            is_new: work.is_new(now),
            is_shedding: self.admission.is_shedding(),
            is_starved: lock(&self.pauses).is_starved(now),
            upstream_link: work.upstream.as_mut().map(|history| history.link(Instant::now())),
        })
    }
}

/// Clears a failed write once a large probe gets through. Time alone proves nothing, because a node
/// that leads no group sends no entries. Runs until the node stops.
pub async fn probe_after_failed_writes(inner: Arc<Inner>) {
    for turn in 0..usize::MAX {
        baton_raft::tick::sleep(PROBE_INTERVAL).await;
        let began = inner.now();
        let failed = lock(&inner.work).failed_write(began);
        let needs_probe = failed.is_some_and(|failed| failed.cleared_ms_ago.is_none());
        let Some(raft) = inner.raft.get().filter(|_| needs_probe) else { continue };
        // As for an entry: two followers share this node's link, and one of them must get it.
        let mut peers: Vec<NodeId> = inner.other_nodes().collect();
        let first = turn % peers.len().max(1);
        peers.rotate_left(first);
        peers.truncate(VOTERS - 1);
        let probe = |to| tokio::time::timeout(PROBE_TIMEOUT, raft.probe_bandwidth(to, PROBE_BYTES));
        let results = join_all(peers.into_iter().map(probe)).await;
        if results.is_empty() || results.iter().any(|result| matches!(result, Ok(true))) {
            tracing::info!("large entries are getting through again");
            lock(&inner.work).clear_failed_write(began, inner.now());
        }
    }
}
