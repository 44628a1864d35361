//! The metrics of a node, in base units.
//!
//! Sums over all nodes are correct for groups and for counters: only the leader of a shard reports
//! its groups, and a node counts only what it has done or decided itself. The help text of every
//! other metric says that it describes this node.

mod groups;
mod lag;
mod load;

use crate::{
    locks::lock,
    messages::status::ShardReport,
    raft_group::{META, RaftGroup},
    replica::latency::ShardLatency,
    state::inner::Inner,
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
        "1 if this node can serve requests and has caught up with the others since it started.",
        u64::from(inner.ready().is_ok()),
    )?;
    let view = inner.view();
    let running = view.others().filter_map(|(_, facts)| facts.current());
    let alive = 1 + running.filter(|status| !status.draining).count();
    samples.gauge(
        "baton_nodes_alive",
        "Nodes that are alive and not draining, as seen by this node.",
        alive,
    )?;
    samples.gauge(
        "baton_feature_level",
        "Cluster feature level applied on this node. It increases after all nodes are upgraded.",
        u64::from(image.feature_level.0),
    )?;
    samples.gauge(
        "baton_metadata_revision",
        "Revision of topics and settings that this node has applied.",
        image.revision,
    )
}

fn add_health(samples: &mut Samples, inner: &Inner) -> Result {
    let nodes = inner.cluster().nodes;
    samples.gauge(
        "baton_stalled_nodes",
        "Nodes whose disk, shards or threads are stalled, as seen by this node.",
        nodes.iter().filter(|node| node.stall.is_some()).count(),
    )?;
    samples.labeled_gauge(
        "baton_node_sick",
        "1 if the node is slow or unsteady, cannot commit or stays behind, as seen by this node.",
        nodes.iter().map(|n| ([("node_id", n.id.to_string())], u64::from(n.sickness.is_some()))),
    )?;
    let reasons = nodes.iter().filter_map(|node| {
        let reason = node.sickness.as_ref()?.code.to_string();
        Some(([("node_id", node.id.to_string()), ("reason", reason)], 1_u64))
    });
    samples.labeled_gauge(
        "baton_node_sickness",
        "1 for each sick node, with the code of its sickness, as seen by this node.",
        reasons,
    )?;
    samples.labeled_counter(
        "baton_shed_total",
        "Connections and requests that this node has refused during an overload.",
        inner.admission.refusals().map(|(kind, count)| ([("kind", kind)], count)),
    )?;
    samples.gauge(
        "baton_diverged_replicas",
        "Raft groups in which this node's data differs from a peer's, and no quorum agrees with it.",
        inner.view().own().diverged_groups().count(),
    )?;
    samples.gauge(
        "baton_clock_offset_seconds",
        "How far this node's wall clock is ahead of the cluster's.",
        inner.clock_offset_ms(inner.config.node).unwrap_or(0) as f64 / 1e3,
    )?;
    samples.gauge(
        "baton_history_bytes",
        "Size of the groups' history records on this node.",
        inner.history_bytes().sum::<u64>(),
    )?;
    samples.gauge(
        "baton_history_budget_bytes",
        "The cluster's history budget. A shard above its equal share drops old records.",
        inner.history_budget(),
    )?;
    samples.gauge(
        "baton_state_bytes",
        "Estimated memory used by the groups, offsets and topics on this node.",
        inner.budget.used(),
    )?;
    samples.gauge(
        "baton_state_budget_bytes",
        "This node's state budget. Above it, requests that add state are rejected.",
        inner.config.state_budget,
    )
}

fn add_raft_groups(samples: &mut Samples, inner: &Inner) -> Result {
    let groups: Vec<(RaftGroup, ShardReport)> =
        inner.raft_groups().map(|group| (group, inner.report(group))).collect();
    let mut gauge = |name, help, only_hosted: bool, value: &dyn Fn(&ShardReport) -> u64| {
        let reported = groups.iter().filter(|(group, _)| !only_hosted || inner.hosts(*group));
        let named = reported.map(|(group, report)| {
            let name =
                if *group == META { "meta".into() } else { format!("shard-{}", group.shard()) };
            ([("raft_group", name)], value(report))
        });
        samples.labeled_gauge(name, help, named)
    };
    gauge("baton_raft_term", "Current Raft term known to this node.", false, &|r| r.term)?;
    gauge(
        "baton_raft_has_quorum",
        "1 if the Raft group's leader has a quorum, as seen by this node.",
        false,
        &|r| r.quorum.into(),
    )?;
    gauge(
        "baton_raft_is_leader",
        "1 if this node leads the Raft group and has a quorum.",
        false,
        &|r| (r.quorum && r.leader == Some(inner.config.node)).into(),
    )?;
    gauge(
        "baton_raft_has_leader",
        "1 if this node knows a leader of the Raft group that has a quorum.",
        false,
        &|r| (r.quorum && r.leader.is_some()).into(),
    )?;
    gauge(
        "baton_raft_applied_index",
        "Last log index applied on this node, for the Raft groups it hosts.",
        true,
        &|r| r.applied,
    )?;
    gauge(
        "baton_raft_last_index",
        "Last log index on this node, for the Raft groups it hosts.",
        true,
        &|r| r.last_log,
    )
}

fn add_log(samples: &mut Samples, raft: &RaftNode) -> Result {
    samples.gauge(
        "baton_log_size_bytes",
        "Size of this node's write-ahead log.",
        raft.log_bytes(),
    )?;
    samples.counter(
        "baton_log_written_bytes_total",
        "Bytes of entries written to this node's log. Every node that hosts the shard writes each \
         entry.",
        raft.log_written(),
    )?;
    samples.histogram(
        "baton_log_fsync_duration_seconds",
        "Time to write a batch of records to this node's log and fsync it.",
        &raft.log_sync_time(),
    )
}

fn add_disk(samples: &mut Samples, inner: &Inner) -> Result {
    samples.gauge(
        "baton_disk_full",
        "1 while this node rejects changes because its disk is full.",
        u64::from(inner.is_disk_full()),
    )?;
    let Some((_, free, wanted)) = inner.group(META).and_then(|group| group.disk_space()) else {
        return Ok(());
    };
    samples.gauge(
        "baton_disk_free_bytes",
        "Free space available to this node's data directory.",
        free,
    )?;
    samples.gauge(
        "baton_disk_wanted_bytes",
        "Free space that this node should have. Below it, the disk may fill up soon.",
        wanted,
    )
}

fn add_shards(samples: &mut Samples, inner: &Inner) -> Result {
    let (mut active, mut loading, mut stopped) = (0, 0, 0);
    let (mut queued, mut unwritten_history) = (0, 0);
    for (group, shared) in inner.shard_groups().zip(&inner.shards) {
        let is_stopped = shared.stopped().is_some();
        let is_leader = inner.has_quorum(group) && inner.leads(group);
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
        "Shards that this node leads: active (serving requests) or loading (not serving yet).",
        [([("state", "active")], active), ([("state", "loading")], loading)],
    )?;
    samples.gauge(
        "baton_stopped_shards",
        "Shards that have stopped on this node because it cannot apply a log entry.",
        stopped,
    )?;
    queued += inner.shards.iter().map(|shard| shard.queue.count_waiting()).sum::<usize>();
    samples.gauge(
        "baton_queued_requests",
        "Requests queued for the shards that this node leads.",
        queued,
    )?;
    samples.gauge(
        "baton_history_unwritten_records",
        "History records not yet written to a checkpoint on this node.",
        unwritten_history,
    )?;
    let longest = inner.shards.iter().map(|s| s.longest_step.seconds()).fold(0.0, f64::max);
    samples.gauge(
        "baton_shard_longest_step_seconds",
        "Longest uninterrupted CPU time of a shard step since this node started. Other groups may \
         have to wait that long.",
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
        "Heartbeats accepted by this node as leader. A long poll counts once.",
        |s| s.heartbeats,
    )?;
    counter("baton_offset_commits_total", "Offset commits decided by this node as leader.", |s| {
        s.commits
    })?;
    counter(
        "baton_rebalances_total",
        "Rebalances (group epoch increases) started by this node as leader, without key changes.",
        |s| s.rebalances,
    )?;
    counter(
        "baton_key_changes_total",
        "Keys added, removed or changed by this node as leader.",
        |s| s.key_changes,
    )?;
    counter(
        "baton_members_expired_total",
        "Members removed by this node as leader because a timeout expired.",
        |s| s.expired,
    )?;
    counter(
        "baton_assignor_failures_total",
        "Failed assignor runs on this node. The group keeps its previous assignment.",
        |s| s.failed_assignments,
    )?;
    counter("baton_proposals_total", "Log entries proposed by this node as leader.", |s| {
        s.proposals
    })?;
    counter(
        "baton_batches_refused_total",
        "Group changes rejected by this node as leader because they violate an invariant. Each one \
         is a bug.",
        |s| s.refused_batches,
    )?;
    counter(
        "baton_batches_skipped_total",
        "Group changes proposed by this node as leader that had no effect because the group had \
         changed in the meantime.",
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
        "Time from a request's arrival at its group's leader until the response, excluding long \
         polls.",
        |l| &l.request,
    )?;
    histogram(
        "baton_long_poll_duration_seconds",
        "Duration of long-polling heartbeats, from arrival until the response.",
        |l| &l.long_poll,
    )?;
    histogram(
        "baton_request_queue_duration_seconds",
        "Time that a request waits in the shard's queue at its group's leader.",
        |l| &l.queue,
    )?;
    histogram(
        "baton_shard_step_duration_seconds",
        "Duration of one iteration of a shard's loop.",
        |l| &l.step,
    )?;
    histogram(
        "baton_commit_duration_seconds",
        "Time from proposing a log entry until it is committed and applied.",
        |l| &l.commit,
    )?;
    histogram(
        "baton_rebalance_duration_seconds",
        "Time from a group change until every member has its new partitions.",
        |l| &l.rebalance,
    )?;
    histogram(
        "baton_shard_takeover_duration_seconds",
        "Time from this node's election as a shard's leader until it serves requests.",
        |l| &l.takeover,
    )
}
