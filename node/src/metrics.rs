//! The metrics of a node, in base units.
//!
//! Sums over all nodes are correct for groups and for counters: only the leader of a shard reports
//! its groups, and a node counts only what it has done or decided itself. The help text of every
//! other metric says that it describes this node.

mod groups;
mod lag;
mod load;

use crate::{
    inner::{Inner, META},
    latency::ShardLatency,
    replicas::ShardReport,
    state_machine::lock,
};
use baton_coordinator::shard::ShardStats;
use baton_raft::{Histogram, Observations, RaftNode};
use groups::GroupTotals;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeGaugeValue, EncodeLabelSet},
    metrics::{MetricType, exemplar::Exemplar},
};
use std::{
    fmt::{self, Result},
    sync::Arc,
};

/// Collects the metrics at each scrape.
pub struct NodeMetrics(pub Arc<Inner>);

impl fmt::Debug for NodeMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> Result {
        f.write_str("NodeMetrics")
    }
}

impl Collector for NodeMetrics {
    fn encode(&self, encoder: DescriptorEncoder) -> Result {
        let (inner, mut samples) = (&*self.0, Samples(encoder));
        add_node(&mut samples, inner)?;
        add_health(&mut samples, inner)?;
        add_raft_groups(&mut samples, inner)?;
        if let Some(raft) = inner.raft.get() {
            add_log(&mut samples, raft)?;
            add_disk(&mut samples, inner)?;
        }
        // The rest needs the locks of the shards, which may never become free.
        if inner.is_stalled() {
            return Ok(());
        }
        add_shards(&mut samples, inner)?;
        GroupTotals::of(inner).add_to(&mut samples)?;
        lag::add_lag(&mut samples, inner)?;
        load::add_load(&mut samples, inner)?;
        add_counters(&mut samples, inner)?;
        add_latencies(&mut samples, inner)
    }
}

/// Writes metrics under their whole names, so that a search for a name finds it in the code.
struct Samples<'a>(DescriptorEncoder<'a>);

impl Samples<'_> {
    fn gauge(&mut self, name: &str, help: &str, value: impl EncodeGaugeValue) -> Result {
        self.0.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)
    }

    fn labeled_gauge<L: EncodeLabelSet, V: EncodeGaugeValue>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (L, V)>,
    ) -> Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (labels, value) in values {
            metric.encode_family(&labels)?.encode_gauge(&value)?;
        }
        Ok(())
    }

    fn counter(&mut self, name: &str, help: &str, value: u64) -> Result {
        // The encoder adds the suffix.
        let name = name.strip_suffix("_total").unwrap_or(name);
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
        metric.encode_counter(&value, None::<&Exemplar<[(&str, &str); 0], u64>>)
    }

    fn labeled_counter<L: EncodeLabelSet>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (L, u64)>,
    ) -> Result {
        let name = name.strip_suffix("_total").unwrap_or(name);
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (labels, value) in values {
            let mut sample = metric.encode_family(&labels)?;
            sample.encode_counter(&value, None::<&Exemplar<[(&str, &str); 0], u64>>)?;
        }
        Ok(())
    }

    fn histogram(&mut self, name: &str, help: &str, observed: &Observations) -> Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Histogram)?;
        let Observations { sum_seconds, count, buckets } = observed;
        metric.encode_histogram::<[(&str, &str); 0]>(*sum_seconds, *count, buckets, None)
    }
}

fn add_node(samples: &mut Samples, inner: &Inner) -> Result {
    let image = inner.meta.image();
    samples.gauge(
        "baton_ready",
        "1 if this node can serve requests, and has caught up with the others since its start.",
        u64::from(inner.ready().is_ok()),
    )?;
    let alive = 1 + inner.other_nodes().filter(|node| inner.is_available(*node)).count();
    samples.gauge(
        "baton_nodes_alive",
        "Nodes that are alive and not draining, as this node sees it.",
        alive,
    )?;
    samples.gauge(
        "baton_feature_level",
        "Feature level of the cluster that this node has applied. It rises after an upgrade of all \
         nodes.",
        u64::from(image.feature_level.0),
    )?;
    samples.gauge(
        "baton_metadata_revision",
        "Revision of topics and settings that this node has applied.",
        image.revision,
    )
}

fn add_health(samples: &mut Samples, inner: &Inner) -> Result {
    samples.gauge(
        "baton_stalled_nodes",
        "Nodes whose disk, shards or threads make no progress, as this node sees it.",
        inner.cluster().nodes.iter().filter(|node| node.stall.is_some()).count(),
    )?;
    samples.gauge(
        "baton_clock_offset_seconds",
        "How far the wall clock of this node is ahead of that of the cluster.",
        inner.clock_offset_ms(inner.config.node).unwrap_or(0) as f64 / 1e3,
    )?;
    samples.gauge(
        "baton_state_bytes",
        "Estimated memory of the groups, offsets and topics on this node.",
        inner.budget.used(),
    )?;
    samples.gauge(
        "baton_state_budget_bytes",
        "State that this node accepts. Above it, requests that add state are refused.",
        inner.config.state_budget,
    )
}

fn add_raft_groups(samples: &mut Samples, inner: &Inner) -> Result {
    let groups: Vec<(u16, ShardReport)> =
        (0..=inner.config.shards).map(|no| (no, inner.report(no))).collect();
    let mut gauge = |name, help, only_hosted: bool, value: &dyn Fn(&ShardReport) -> u64| {
        let reported = groups.iter().filter(|(no, _)| !only_hosted || inner.hosts(*no));
        let named = reported.map(|(no, report)| {
            let name = if *no == 0 { "meta".into() } else { format!("shard-{}", no - 1) };
            ([("raft_group", name)], value(report))
        });
        samples.labeled_gauge(name, help, named)
    };
    gauge("baton_raft_term", "Raft term that this node knows.", false, &|r| r.term)?;
    gauge(
        "baton_raft_has_quorum",
        "1 if a quorum of the voters answers the leader of the Raft group, as this node sees it.",
        false,
        &|r| r.quorum.into(),
    )?;
    gauge(
        "baton_raft_is_leader",
        "1 if this node leads the Raft group and a quorum answers it.",
        false,
        &|r| (r.quorum && r.leader == Some(inner.config.node)).into(),
    )?;
    gauge(
        "baton_raft_has_leader",
        "1 if this node knows a leader of the Raft group that a quorum answers.",
        false,
        &|r| (r.quorum && r.leader.is_some()).into(),
    )?;
    gauge(
        "baton_raft_applied_index",
        "Last log index applied on this node, for the Raft groups whose data it has.",
        true,
        &|r| r.applied,
    )?;
    gauge(
        "baton_raft_last_index",
        "Last log index on this node, for the Raft groups whose data it has.",
        true,
        &|r| r.last_log,
    )
}

fn add_log(samples: &mut Samples, raft: &RaftNode) -> Result {
    samples.gauge("baton_log_size_bytes", "Size of the log of this node.", raft.log_bytes())?;
    samples.counter(
        "baton_log_written_bytes_total",
        "Size of the entries that this node has written to its log. Each entry is written by every \
         node that has the shard.",
        raft.log_written(),
    )?;
    samples.histogram(
        "baton_log_fsync_duration_seconds",
        "Time to write a batch of records to the log of this node and sync it to disk.",
        &raft.log_sync_time(),
    )
}

fn add_disk(samples: &mut Samples, inner: &Inner) -> Result {
    samples.gauge(
        "baton_disk_full",
        "1 while this node accepts no changes because its disk is full.",
        u64::from(inner.is_disk_full()),
    )?;
    let Some((_, free, wanted)) = inner.group(META).and_then(|group| group.disk_space()) else {
        return Ok(());
    };
    samples.gauge(
        "baton_disk_free_bytes",
        "Free space for the data directory of this node.",
        free,
    )?;
    samples.gauge(
        "baton_disk_wanted_bytes",
        "Free space that this node should have. With less, its disk may soon be full.",
        wanted,
    )
}

fn add_shards(samples: &mut Samples, inner: &Inner) -> Result {
    let (mut active, mut loading, mut stopped) = (0, 0, 0);
    let (mut queued, mut unwritten_history) = (0, 0);
    for (no, shared) in (1..).zip(&inner.shards) {
        let is_stopped = shared.stopped().is_some();
        let is_leader = inner.has_quorum(no) && inner.leads(no);
        let shard = shared.shard();
        let is_serving = is_leader && shard.leading_term().is_some();
        queued += shard.queue_length();
        drop(shard);
        unwritten_history += lock(&shared.history).in_memory();
        stopped += u64::from(is_stopped);
        active += u64::from(is_serving && !is_stopped);
        loading += u64::from(is_leader && !is_serving && !is_stopped);
    }
    samples.labeled_gauge(
        "baton_shards",
        "Shards that this node leads: active (serves requests) or loading (does not yet).",
        [([("state", "active")], active), ([("state", "loading")], loading)],
    )?;
    samples.gauge(
        "baton_stopped_shards",
        "Shards that have stopped on this node, because it cannot apply a log entry.",
        stopped,
    )?;
    let queues = inner.shards.iter().filter_map(|shard| lock(&shard.requests).clone());
    queued += queues.map(|queue| queue.max_capacity() - queue.capacity()).sum::<usize>();
    samples.gauge(
        "baton_queued_requests",
        "Requests in the queues of the shards that this node leads.",
        queued,
    )?;
    samples.gauge(
        "baton_history_unwritten_records",
        "History records that are not in a checkpoint of this node yet.",
        unwritten_history,
    )?;
    let longest = inner.shards.iter().map(|s| s.longest_step.seconds()).fold(0.0, f64::max);
    samples.gauge(
        "baton_shard_longest_step_seconds",
        "Longest CPU time that a shard has worked without a pause since the start of this node. \
         Other groups may wait that long.",
        longest,
    )
}

fn add_counters(samples: &mut Samples, inner: &Inner) -> Result {
    let stats: Vec<ShardStats> = inner.shards.iter().map(|s| s.shard().stats()).collect();
    let mut counter = |name, help, value: fn(&ShardStats) -> u64| {
        samples.counter(name, help, stats.iter().map(value).sum())
    };
    counter(
        "baton_heartbeats_total",
        "Heartbeats that this node has accepted as leader. A long poll counts once.",
        |s| s.heartbeats,
    )?;
    counter(
        "baton_offset_commits_total",
        "Committed offsets that this node has decided as leader.",
        |s| s.commits,
    )?;
    counter(
        "baton_rebalances_total",
        "Rebalances that this node has started as leader: increases of a group epoch.",
        |s| s.rebalances,
    )?;
    counter(
        "baton_members_expired_total",
        "Members that this node has removed as leader because a timeout expired.",
        |s| s.expired,
    )?;
    counter(
        "baton_assignor_failures_total",
        "Failed runs of an assignor on this node. The group keeps its previous assignment.",
        |s| s.failed_assignments,
    )?;
    counter("baton_proposals_total", "Log entries that this node has proposed as leader.", |s| {
        s.proposals
    })?;
    counter(
        "baton_batches_refused_total",
        "Changes of a group that this node has refused as leader because they violate an \
         invariant. Each one is a bug.",
        |s| s.refused_batches,
    )?;
    counter(
        "baton_batches_skipped_total",
        "Changes of a group that this node has proposed as leader and that had no effect, because \
         the group had changed since.",
        |s| s.skipped,
    )
}

fn add_latencies(samples: &mut Samples, inner: &Inner) -> Result {
    let mut histogram = |name, help, of: fn(&ShardLatency) -> &Histogram| {
        let observed = Histogram::sum(inner.shards.iter().map(|s| of(&s.latency)));
        samples.histogram(name, help, &observed)
    };
    histogram(
        "baton_request_duration_seconds",
        "Time from the arrival of a request at the leader of its group until the response. Without \
         long polls.",
        |l| &l.request,
    )?;
    histogram(
        "baton_long_poll_duration_seconds",
        "Time from the arrival of a heartbeat whose response may wait for news until the response.",
        |l| &l.long_poll,
    )?;
    histogram(
        "baton_request_queue_duration_seconds",
        "Time from the arrival of a request at the leader of its group until the shard takes it \
         from the queue.",
        |l| &l.queue,
    )?;
    histogram(
        "baton_shard_step_duration_seconds",
        "Time that a shard needs for one iteration of its loop.",
        |l| &l.step,
    )?;
    histogram(
        "baton_commit_duration_seconds",
        "Time from the proposal of a log entry until it is committed and applied.",
        |l| &l.commit,
    )?;
    histogram(
        "baton_rebalance_duration_seconds",
        "Time from the change of a group until every member has its new partitions.",
        |l| &l.rebalance,
    )?;
    histogram(
        "baton_shard_takeover_duration_seconds",
        "Time from the election of this node as leader of a shard until it serves requests.",
        |l| &l.takeover,
    )
}
