//! `metrics.md`, from `/metrics`. A node describes every metric, even one that has no samples yet.

use super::{program::Node, table};
use anyhow::{Context, Result, bail, ensure};
use baton_testkit::{PATIENCE, source_files, try_eventually, workspace_root};
use std::{collections::BTreeMap, fs};

const INTRODUCTION: &str = "\
# Metrics

Every node serves these metrics in the Prometheus text format at
[`GET /metrics`](http.md#get-metrics), which requires the read role if authentication is on. Scrape
all nodes: each node reports only the groups that it leads, so sum group metrics over the nodes.
[`deploy/alerts.yml`](../../deploy/alerts.yml) has alerting rules, and
[`deploy/grafana.json`](../../deploy/grafana.json) a Grafana dashboard.

A metric with labels has no samples until there is something to report: lag requires the Kafka
gateway, load the `load` assignor, and certificate expiry TLS. A stalled node omits its shard and
group metrics. `process_*` metrics are available on Linux only.
";

const LABELS: &[(&str, &str)] = &[
    ("cause", "Why keys are suspended: `manual` or `crashes`"),
    ("client", "The client's IP address"),
    ("code", "The HTTP status code"),
    ("commit", "The commit that the server was built from; empty if unknown"),
    ("file", "The file's path"),
    ("group", "The group id"),
    ("kind", "What was refused: `connection`, `join`, `commit` or `read`"),
    ("method", "The HTTP method in lower case, or `other` for a request that is not in the API"),
    ("node_id", "The node that the sample is about"),
    ("protocol", "`consumer` or `classic`"),
    ("raft_group", "`meta` for topics and settings, or `shard-N`"),
    ("reason", "Why a node is [sick](../operations/runbook.md#batonnodesick)"),
    ("route", "The operation's path, such as `/v1/groups/{group}`, or `other`"),
    ("state", "The [group's state](http.md#groupstate); for shards, `active` or `loading`"),
    ("version", "The server's version"),
];

/// The labels of metrics that have no samples on a new node, by the prefix of their names.
const WITHOUT_SAMPLES: &[(&str, &[&str])] = &[
    ("baton_group_suspended_keys", &["group", "cause"]),
    ("baton_group_", &["group"]),
    ("baton_node_sickness", &["node_id", "reason"]),
    ("baton_certificate_", &["file"]),
    ("baton_file_", &["file"]),
];

pub fn page() -> Result<String> {
    let node = Node::start();
    node.get("/v1/whoami")?;
    // A node can be ready before it has measured its disk.
    let text = try_eventually("the node reports its disk", PATIENCE, || {
        let text = node.send("GET", "/metrics", "")?.text()?;
        ensure!(text.contains("baton_disk_free_bytes"), "not yet");
        Ok(text)
    })?;
    let after = |prefix| text.lines().filter_map(move |l| l.strip_prefix(prefix)?.split_once(' '));
    let (helps, types): (BTreeMap<_, _>, BTreeMap<_, _>) =
        (after("# HELP ").collect(), after("# TYPE ").collect());
    for name in names_in_code()? {
        let is_described = |known: &&str| known.starts_with(&name) || is_part(&name, known);
        ensure!(types.keys().any(is_described), "a new node does not describe the metric {name}");
    }
    let mut rows = Vec::new();
    for (name, kind) in types {
        let help = helps.get(name).with_context(|| format!("{name} has no help text"))?;
        rows.push(vec![format!("`{name}`"), kind.into(), labels(&text, name)?, help.to_string()]);
    }
    let labels = LABELS.iter().map(|(name, text)| vec![format!("`{name}`"), text.to_string()]);
    let parts = [
        INTRODUCTION.into(),
        table(&["Metric", "Type", "Labels", "Description"], rows),
        "## Labels\n".into(),
        table(&["Label", "Value"], labels),
    ];
    Ok(parts.join("\n"))
}

/// Whether a sample belongs to a metric. A histogram has samples with other names.
fn is_part(sample: &str, metric: &str) -> bool {
    sample.strip_prefix(metric).is_some_and(|end| ["", "_count"].contains(&end))
}

fn labels(text: &str, metric: &str) -> Result<String> {
    let is_sample = |line: &&str| line.split(['{', ' ']).next().is_some_and(|s| is_part(s, metric));
    let known = WITHOUT_SAMPLES.iter().find(|(prefix, _)| metric.starts_with(prefix));
    let names: Vec<&str> = match (text.lines().find(is_sample), known) {
        (Some(sample), _) => {
            let before_values = sample.split('"').filter_map(|part| part.strip_suffix('='));
            before_values.filter_map(|part| part.rsplit(['{', ',']).next()).collect()
        }
        (None, Some((_, labels))) => labels.to_vec(),
        (None, None) => bail!("{metric} has no samples: add its labels to WITHOUT_SAMPLES"),
    };
    for name in &names {
        ensure!(LABELS.iter().any(|(label, _)| label == name), "add {name} to LABELS");
    }
    Ok(names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", "))
}

/// Finds metrics that only some nodes register, which the page would lack.
fn names_in_code() -> Result<Vec<String>> {
    let is_code = |file: &&str| {
        file.contains("/src/") && file.ends_with(".rs") && !file.starts_with("xtask/")
    };
    let mut names = Vec::new();
    for file in source_files().iter().filter_map(|file| file.to_str()).filter(is_code) {
        let code = fs::read_to_string(workspace_root().join(file))?;
        if !code.contains("prometheus_client") && !code.contains("Samples") {
            continue;
        }
        let rests = code.split("\"baton_").skip(1).filter_map(|rest| rest.split('"').next());
        let rests = rests.filter(|rest| rest.chars().all(|c| c.is_ascii_lowercase() || c == '_'));
        names.extend(rests.map(|rest| format!("baton_{rest}")));
    }
    ensure!(!names.is_empty(), "no metric was found in the code");
    Ok(names)
}
