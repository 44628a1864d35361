//! `baton cluster` and `baton status`.

use crate::{
    api::{Api, Exit, Failure, print_json},
    group_list,
    output::{bytes, count, duration, print, ranges, table, time},
    text::{printable, suggest},
};
use baton_api_types::{ClusterProblem, ClusterView, NodeView, ShardView, Usage};
use serde::Deserialize;
use serde_json::Value;

/// The same as in the alert BatonClockWrong.
const CLOCK_OFFSET_MAX_MS: u64 = 5_000;
/// The same as in the alert BatonStateNearBudget.
const BUDGET_WARNING_PERCENT: u64 = 80;

pub fn show(api: &Api) -> Result<Exit, Failure> {
    let (response, cluster) = read(api)?;
    if api.json {
        print_json(&response);
    } else {
        print(&describe(&cluster));
    }
    Ok(exit(&cluster))
}

/// The response with all its fields, and those that this version knows.
fn read(api: &Api) -> Result<(Value, ClusterView), Failure> {
    let response: Value = api.get("/v1/cluster")?;
    let cluster = ClusterView::deserialize(&response)
        .map_err(|e| Failure::new(format!("cannot parse the response: {e}")))?;
    Ok((response, cluster))
}

/// Only the nodes.
pub fn nodes(api: &Api) -> Result<Exit, Failure> {
    let cluster: ClusterView = api.get("/v1/cluster")?;
    if api.json {
        print_json(&cluster.nodes);
    } else {
        print(&node_table(&cluster));
    }
    Ok(exit(&cluster))
}

/// Nodes, shards and groups.
pub fn status(api: &Api) -> Result<Exit, Failure> {
    let (mut response, cluster) = read(api)?;
    let exit = exit(&cluster);
    let groups = || group_list::read_with_lag(api, &Default::default());
    if api.json {
        response["groups"] = serde_json::json!(groups()?);
        print_json(&response);
        return Ok(exit);
    }
    print(&describe(&cluster));
    if let Some(problems) = problems_text(&cluster) {
        print(&format!("\n{problems}"));
    }
    // Without a quorum the list is the last state of one node.
    let stale = exit == Exit::NoQuorum;
    print(if stale { "\nGroups, as last known to this node:" } else { "" });
    print(&group_list::overview(groups()?));
    Ok(exit)
}

pub fn exit(cluster: &ClusterView) -> Exit {
    if lost_quorum(cluster).is_some() {
        Exit::NoQuorum
    } else if is_removed(cluster)
        || has_diverged(cluster)
        || cluster.nodes.iter().any(|n| !n.alive || n.stall.is_some() || n.principals_differ)
    {
        Exit::Unhealthy
    } else {
        Exit::Success
    }
}

fn has_diverged(cluster: &ClusterView) -> bool {
    cluster.nodes.iter().any(|n| n.divergence.is_some())
}

/// Whether the responding node knows that it is no longer part of the cluster.
fn is_removed(cluster: &ClusterView) -> bool {
    !cluster.nodes.is_empty() && cluster.nodes.iter().all(|n| n.node_id != cluster.node_id)
}

/// Which requests fail because no quorum answers, and what to do. None: every shard has one. The
/// node knows it sooner than which nodes are dead.
pub fn lost_quorum(cluster: &ClusterView) -> Option<String> {
    let is_lost = |s: &&ShardView| !s.quorum || s.leader.is_none();
    let shards: Vec<i32> =
        cluster.shards.iter().filter(is_lost).map(|s| i32::from(s.shard)).collect();
    let meta = is_lost(&&cluster.meta);
    // A removed node hears no leader, but the others may have a quorum.
    if is_removed(cluster) || shards.is_empty() && !meta {
        return None;
    }
    let what = if shards.len() == cluster.shards.len() {
        "requests fail".into()
    } else {
        let groups = format!("requests for the groups of shards {} fail", ranges(&shards));
        let topics = "changes to topics and settings fail";
        match (shards.is_empty(), meta) {
            (false, false) => groups,
            (false, true) => format!("{groups}, and {topics}"),
            (true, _) => topics.into(),
        }
    };
    let dead: Vec<String> =
        cluster.nodes.iter().filter(|n| !n.alive).map(|n| n.node_id.to_string()).collect();
    let start = if dead.is_empty() {
        "Wait for a leader to be elected".into()
    } else {
        format!("Start the dead nodes ({})", dead.join(", "))
    };
    Some(format!(
        "NO QUORUM: {what}. {start}, or repair the network between the nodes. If other nodes are \
         ready, use them."
    ))
}

/// Whether another node can fail, and what to do if not.
fn spare_text(cluster: &ClusterView) -> String {
    if is_removed(cluster) {
        return format!(
            "Node {} was REMOVED from the cluster. Stop its process, and ask another node.",
            cluster.node_id
        );
    }
    if let Some(lost) = lost_quorum(cluster) {
        return lost;
    }
    let spare = cluster.spare_nodes.unwrap_or(0);
    let has_dead = cluster.nodes.iter().any(|n| !n.alive);
    match spare {
        1.. if cluster.nodes.iter().any(|n| n.sickness.is_some()) => {
            "Another node can fail: yes, but repair the sick nodes first.".into()
        }
        1.. => "Another node can fail: yes".into(),
        _ if has_diverged(cluster) => "Another node can fail: NO. Replicas have diverged.".into(),
        _ if has_dead => {
            "Another node can fail: NO. Start the dead nodes, or run `baton node replace`.".into()
        }
        _ if cluster.nodes.iter().any(|n| n.stall.is_some()) => {
            "Another node can fail: NO. Repair the stalled nodes.".into()
        }
        _ if cluster.nodes.iter().any(|n| !n.voter) => {
            "Another node can fail: NO. Some nodes have no vote yet.".into()
        }
        _ if cluster.nodes.len() < 3 => format!(
            "Another node can fail: NO. The cluster has {}, and it takes three to tolerate a \
             failure: run `baton node add`.",
            count(cluster.nodes.len(), "node")
        ),
        _ => "Another node can fail: NO. Some shards are not fully replicated yet: wait, and run \
              this command again."
            .into(),
    }
}

/// Whether a zone can fail. None if the question does not arise.
fn zone_text(cluster: &ClusterView) -> Option<String> {
    let advice = cluster.zone_advice.as_deref().map(printable);
    let answer = match cluster.zone_can_fail {
        Some(true) => "yes".into(),
        Some(false) => format!("NO. {}", advice.unwrap_or_default()),
        None => format!("unknown. {}", advice?),
    };
    Some(format!("A zone can fail: {answer}"))
}

/// After an upgrade: until when the nodes can return to the earlier version.
fn upgrade_text(cluster: &ClusterView) -> Option<String> {
    let next = cluster.next_feature_level?;
    Some(format!(
        "All nodes are upgraded. They can be rolled back until {}. `baton upgrade finish` closes \
         the rollback window now and enables the new features.",
        time(next.begins_at_ms)
    ))
}

/// The nodes whose settings give the cluster another name.
fn names_text(cluster: &ClusterView) -> Option<String> {
    let other = cluster
        .nodes
        .iter()
        .find(|n| n.cluster_name.is_some() && n.cluster_name != cluster.name)?;
    let name = printable(other.cluster_name.as_ref()?);
    let node = other.node_id;
    Some(format!(
        "Node {node} calls the cluster {name}: set the same --cluster-name on every node."
    ))
}

/// What is wrong with a node, and what to do.
pub fn node_problems(n: &NodeView) -> impl Iterator<Item = String> {
    let stall = n.stall.as_ref().map(|why| format!("Node {} is stalled: {why}.", n.node_id));
    let sickness = n.sickness.as_ref().map(|why| format!("Node {} is sick: {why}.", n.node_id));
    let shedding = n.shedding_load.then(|| {
        format!(
            "Node {} is shedding load to keep its leases: give it more CPU, or commit less often.",
            n.node_id
        )
    });
    let clock = n.clock_offset_ms.filter(|ms| ms.unsigned_abs() > CLOCK_OFFSET_MAX_MS).map(|ms| {
        let direction = if ms > 0 { "ahead of" } else { "behind" };
        let seconds = ms.unsigned_abs() / 1_000;
        format!(
            "The clock of node {} is {seconds} s {direction} the others: synchronize it.",
            n.node_id
        )
    });
    let principals = n.principals_differ.then(|| {
        format!(
            "The principals of node {} differ from those of the other nodes: give all nodes the \
             same --principals file, and check their logs for a refused one.",
            n.node_id
        )
    });
    let divergence = n.divergence.as_ref().map(|data| {
        format!(
            "Node {} has DIVERGED from other nodes in {data}. It may hold the only copy of some \
             writes: keep its data directory, and follow BatonReplicaDiverged in the runbook.",
            n.node_id
        )
    });
    let joining = (!n.voter && n.alive && !n.draining).then(|| {
        format!(
            "Node {} has no vote yet. If {} or `baton node replace` was interrupted, run it again.",
            n.node_id,
            suggest("node add", &[&n.peer])
        )
    });
    divergence
        .into_iter()
        .chain(stall)
        .chain(sickness)
        .chain(shedding)
        .chain(clock)
        .chain(principals)
        .chain(joining)
}

/// The shards that cannot be copied to a node, and what to do.
fn stuck_moves_text(cluster: &ClusterView, node: u64) -> Option<String> {
    let stuck = cluster.shards.iter().filter(|shard| shard.stuck_targets.contains(&node));
    let shards: Vec<i32> = stuck.map(|shard| i32::from(shard.shard)).collect();
    let noun = if shards.len() == 1 { "shard" } else { "shards" };
    (!shards.is_empty()).then(|| {
        format!(
            "Copying {noun} {} to node {node} is stuck. Check that node {node} accepts new \
             connections on its peer port, and read its log.",
            ranges(&shards)
        )
    })
}

/// What keeps groups from working outside Baton.
fn problems_text(cluster: &ClusterView) -> Option<String> {
    let line = |p: &ClusterProblem| match &p.group {
        Some(group) => format!("  {group}: {}", p.text),
        None => format!("  {}", p.text),
    };
    let lines: Vec<String> = cluster.problems.iter().map(|p| printable(&line(p))).collect();
    (!lines.is_empty()).then(|| format!("Needs attention:\n{}", lines.join("\n")))
}

/// A warning if most of the state budget is in use.
pub fn budget_text(cluster: &ClusterView) -> Option<String> {
    let Usage { used_bytes, total_bytes } = cluster.state_budget?;
    let percent = used_bytes.saturating_mul(100).checked_div(total_bytes)?;
    (percent >= BUDGET_WARNING_PERCENT).then(|| {
        format!(
            "The state budget of {} is {percent} % full. Groups that do not fit cannot start or \
             grow. `baton group list --sort size` shows which groups use it.",
            bytes(total_bytes)
        )
    })
}

fn describe(cluster: &ClusterView) -> String {
    let id = cluster.cluster_id.as_deref().unwrap_or("(not formed yet)");
    let id = cluster.name.as_ref().map_or(id.into(), |name| format!("{} ({id})", printable(name)));
    let shards: Vec<Vec<String>> = cluster.shards.iter().map(shard_row).collect();
    [
        format!("cluster {id}, as seen by node {}", cluster.node_id),
        node_table(cluster),
        [
            Some(spare_text(cluster)),
            zone_text(cluster),
            upgrade_text(cluster),
            names_text(cluster),
            budget_text(cluster),
        ]
        .into_iter()
        .flatten()
        .chain(cluster.nodes.iter().flat_map(node_problems))
        .chain(cluster.nodes.iter().filter_map(|node| stuck_moves_text(cluster, node.node_id)))
        .collect::<Vec<_>>()
        .join("\n"),
        String::new(),
        table(&["SHARD", "LEADER", "TERM", "VOTERS", "APPLIED", "PROBLEM"], &shards),
    ]
    .join("\n")
}

fn node_table(cluster: &ClusterView) -> String {
    let mut rows: Vec<Vec<String>> = cluster.nodes.iter().map(|n| node_row(cluster, n)).collect();
    let mut header = vec![
        "NODE",
        "HTTP",
        "PEER",
        "STATE",
        "VOTES IN",
        "LEADS",
        "UPTIME",
        "DISK FREE",
        "MEMORY",
        "VERSION",
    ];
    if cluster.nodes.iter().any(|n| n.zone.is_some()) {
        header.push("ZONE");
        for (row, n) in rows.iter_mut().zip(&cluster.nodes) {
            row.push(n.zone.as_deref().map(printable).unwrap_or_default());
        }
    }
    table(&header, &rows)
}

fn node_row(cluster: &ClusterView, n: &NodeView) -> Vec<String> {
    let state = match (n.alive, n.draining) {
        _ if !n.voter => "joining",
        (false, _) => "DEAD",
        _ if n.divergence.is_some() => "DIVERGED",
        _ if n.stall.is_some() => "STALLED",
        (true, true) => "draining",
        (true, false) => "ok",
    };
    let votes = cluster.shards.iter().filter(|s| s.voters.contains(&n.node_id)).count();
    let leads = cluster.shards.iter().filter(|s| s.leader == Some(n.node_id)).count();
    let free = |disk: Usage| bytes(disk.total_bytes.saturating_sub(disk.used_bytes));
    vec![
        n.node_id.to_string(),
        n.http.clone().unwrap_or_default(),
        n.peer.clone(),
        state.into(),
        count(votes, "shard"),
        count(leads, "shard"),
        n.uptime_ms.map(duration).unwrap_or_default(),
        n.disk.map(free).unwrap_or_default(),
        n.memory.map(|memory| bytes(memory.used_bytes)).unwrap_or_default(),
        n.version.clone().unwrap_or_default(),
    ]
}

fn shard_row(s: &ShardView) -> Vec<String> {
    let voters: Vec<String> = s.voters.iter().map(u64::to_string).collect();
    vec![
        s.shard.to_string(),
        s.leader.map_or("NONE".into(), |l| l.to_string()),
        s.term.to_string(),
        voters.join(","),
        s.applied.to_string(),
        s.stopped.clone().unwrap_or_default(),
    ]
}

#[cfg(test)]
mod tests;
