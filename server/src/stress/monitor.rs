//! Watches from a thread of its own whether all nodes are ready, because a request to a frozen node
//! blocks.

use anyhow::{Context, Result, bail};
use baton_api_types::ClusterView;
use baton_cli::Security;
use baton_client::{
    Error,
    http::{HttpClient, Method},
};
use std::{
    sync::mpsc::{Receiver, sync_channel},
    thread,
    time::{Duration, Instant},
};

const INTERVAL: Duration = Duration::from_millis(400);
const TIMEOUT: Duration = Duration::from_secs(1);

struct Observation {
    began: Instant,
    /// The id of each shard's leader, or why the cluster is not ready.
    leaders: Result<Vec<u64>>,
}

pub struct Monitor {
    observations: Receiver<Observation>,
    /// When the latest observation began.
    pub observed_at: Instant,
    /// Why the cluster is not ready.
    pub problem: Option<String>,
    /// The id of each shard's leader when the cluster was last ready.
    pub leaders: Vec<u64>,
}

impl Monitor {
    pub fn start(servers: &[String], security: &Security) -> Result<Monitor> {
        let credentials = security.credentials()?;
        // One address with `https://` turns TLS on for all.
        let has_tls = servers.iter().any(|server| server.starts_with("https://"));
        let mut nodes = Vec::new();
        for server in servers {
            let scheme = if has_tls && !server.contains("://") { "https://" } else { "" };
            let client = HttpClient::new(vec![format!("{scheme}{server}")], &credentials)?;
            nodes.push((server.clone(), client));
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (sender, observations) = sync_channel(1);
        thread::spawn(move || {
            loop {
                let began = Instant::now();
                let leaders = runtime.block_on(observe(&nodes));
                if sender.send(Observation { began, leaders }).is_err() {
                    return;
                }
                thread::sleep(INTERVAL);
            }
        });
        Ok(Monitor {
            observations,
            observed_at: Instant::now(),
            problem: None,
            leaders: Vec::new(),
        })
    }

    /// Takes the next observation. Returns true if the cluster has become or stopped being ready.
    pub fn update(&mut self) -> bool {
        let Ok(Observation { began, leaders }) = self.observations.try_recv() else { return false };
        let was_ready = self.problem.is_none();
        self.observed_at = began;
        self.problem = leaders.as_ref().err().map(ToString::to_string);
        if let Ok(leaders) = leaders {
            self.leaders = leaders;
        }
        was_ready != self.problem.is_none()
    }
}

async fn observe(nodes: &[(String, HttpClient)]) -> Result<Vec<u64>> {
    for (address, client) in nodes {
        match client.call(Method::GET, "/readyz", None, TIMEOUT).await {
            Err(Error::Unreachable(_)) => bail!("{address} does not respond in time"),
            Err(Error::Refused(_)) => bail!("{address} is not ready"),
            // A proxy may pass on nothing but `/v1/`.
            _ => {}
        }
    }
    // The addresses need not cover all nodes.
    let (address, client) = &nodes[0];
    let reply = client.call(Method::GET, "/v1/cluster", None, TIMEOUT).await;
    let reply = reply.with_context(|| format!("{address} does not respond in time"))?;
    let cluster: ClusterView = serde_json::from_slice(&reply.body)?;
    let mut voters = cluster.nodes.iter().filter(|node| node.voter);
    if let Some(node) = voters.find(|node| !node.alive || node.stall.is_some()) {
        bail!("node {} is not ready", node.node_id);
    }
    cluster.shards.iter().map(|shard| shard.leader.context("a shard has no leader")).collect()
}
