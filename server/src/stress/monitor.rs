//! Watches from a thread of its own whether all nodes are ready, because a request to a frozen node
//! blocks.

use anyhow::{Context, Result, bail};
use baton_api_types::ClusterView;
use baton_cli::Security;
use baton_client::{
    Credentials, Error,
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
        let with_scheme = |server: &String| {
            let scheme = if has_tls && !server.contains("://") { "https://" } else { "" };
            format!("{scheme}{server}")
        };
        let addresses: Vec<String> = servers.iter().map(with_scheme).collect();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (sender, observations) = sync_channel(1);
        thread::spawn(move || {
            loop {
                let began = Instant::now();
                let leaders = runtime.block_on(observe(&addresses, &credentials));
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

async fn observe(addresses: &[String], credentials: &Credentials) -> Result<Vec<u64>> {
    // A client that is used again follows the leader, and no longer asks its own address.
    let get = async |address: &String, path| {
        let client = HttpClient::new(vec![address.clone()], credentials)?;
        client.call(Method::GET, path, None, TIMEOUT).await
    };
    for address in addresses {
        match get(address, "/readyz").await {
            Err(Error::Unreachable(_)) => bail!("{address} does not respond in time"),
            Err(Error::Refused(_)) => bail!("{address} is not ready"),
            // A proxy may pass on nothing but `/v1/`.
            _ => {}
        }
    }
    // The addresses need not cover all nodes.
    let address = &addresses[0];
    let reply = get(address, "/v1/cluster").await;
    let reply = reply.with_context(|| format!("{address} does not respond in time"))?;
    let cluster: ClusterView = serde_json::from_slice(&reply.body)?;
    let mut voters = cluster.nodes.iter().filter(|node| node.voter);
    if let Some(node) = voters.find(|node| !node.alive || node.stall.is_some()) {
        bail!("node {} is not ready", node.node_id);
    }
    cluster.shards.iter().map(|shard| shard.leader.context("a shard has no leader")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use baton_testkit::eventually;
    use std::{
        io::{Read, Write},
        net::TcpListener,
        sync::atomic::{AtomicBool, Ordering::SeqCst},
    };

    /// Responds to every request as a ready node does, while `is_up` says so.
    fn serve(leader: Option<String>, is_up: fn() -> bool) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let view = ClusterView { cluster_id: Some("1".repeat(32)), ..Default::default() };
        let response = format!(
            "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-type: application/json\r\n\
             x-baton-cluster: {}\r\nx-baton-leader: {}\r\n\r\n{}",
            "1".repeat(32),
            leader.unwrap_or(address.clone()),
            serde_json::to_string(&view).unwrap()
        );
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten().take_while(|_| is_up()) {
                let request = stream.read(&mut [0; 4096]);
                let _ = request.and_then(|_| stream.write_all(response.as_bytes()));
            }
        });
        address
    }

    #[test]
    fn the_leader_does_not_answer_for_a_dead_follower() {
        static IS_UP: AtomicBool = AtomicBool::new(true);
        let leader = serve(None, || true);
        let follower = serve(Some(leader.clone()), || IS_UP.load(SeqCst));
        let mut monitor =
            Monitor::start(&[leader, follower.clone()], &Security::default()).unwrap();
        for _ in 0..3 {
            let observe = || monitor.observations.recv().unwrap().leaders;
            eventually("both are ready", observe);
        }
        IS_UP.store(false, SeqCst);
        eventually("the follower is missed", || {
            monitor.update();
            monitor.problem.as_ref().is_some_and(|problem| problem.contains(&follower))
        });
    }
}
