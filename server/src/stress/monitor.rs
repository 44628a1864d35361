//! Watches whether all nodes are ready, how long a node stays down, and that all addresses lead to
//! one cluster. It uses a thread of its own, because a request to a frozen node blocks.

use anyhow::{Context, Result, bail, ensure};
use baton_api_types::ClusterView;
use baton_client::{
    Credentials, Error,
    http::{HttpClient, Method, Reply},
};
use std::{
    collections::BTreeMap,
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
    /// Addresses with the cluster ids that they have named.
    clusters: Vec<(String, String)>,
    /// Whether a node is up, by its address or its id.
    nodes: Vec<(String, bool)>,
}

pub struct Monitor {
    observations: Receiver<Observation>,
    /// When the latest observation began.
    pub observed_at: Instant,
    /// Why the cluster is not ready.
    pub problem: Option<String>,
    /// The id of each shard's leader when the cluster was last ready.
    pub leaders: Vec<u64>,
    /// The longest time for which one node was down.
    pub longest_outage: Duration,
    /// A node that is down from the start causes no failover.
    has_been_ready: bool,
    down_since: BTreeMap<String, Instant>,
    /// The first address that has named a cluster, and that cluster's id.
    first_cluster: Option<(String, String)>,
}

impl Monitor {
    pub fn start(servers: &[String], credentials: &Credentials) -> Result<Monitor> {
        let credentials = credentials.clone();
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
            while sender.send(runtime.block_on(observe(&addresses, &credentials))).is_ok() {
                thread::sleep(INTERVAL);
            }
        });
        Ok(Monitor::new(observations))
    }

    fn new(observations: Receiver<Observation>) -> Monitor {
        Monitor {
            observations,
            observed_at: Instant::now(),
            problem: None,
            leaders: Vec::new(),
            longest_outage: Duration::ZERO,
            has_been_ready: false,
            down_since: BTreeMap::new(),
            first_cluster: None,
        }
    }

    /// Waits for an observation, and fails if the addresses lead to different clusters.
    pub fn check_addresses(&mut self) -> Result<()> {
        let observation = self.observations.recv()?;
        self.compare_clusters(observation.clusters)
    }

    /// Takes the next observation. Returns true if the cluster has become or stopped being ready.
    /// Fails if the addresses lead to different clusters.
    pub fn update(&mut self) -> Result<bool> {
        let Ok(observation) = self.observations.try_recv() else { return Ok(false) };
        let Observation { began, leaders, clusters, nodes } = observation;
        self.compare_clusters(clusters)?;
        let was_ready = self.problem.is_none();
        self.observed_at = began;
        self.problem = leaders.as_ref().err().map(ToString::to_string);
        if let Ok(leaders) = leaders {
            self.leaders = leaders;
            self.has_been_ready = true;
            self.down_since.clear();
        }
        for (node, is_up) in nodes {
            if is_up {
                self.down_since.remove(&node);
            } else if self.has_been_ready {
                let since = *self.down_since.entry(node).or_insert(began);
                self.record_outage(began - since);
            }
        }
        Ok(was_ready != self.problem.is_none())
    }

    /// Observations miss both ends of an outage, so a fault of known length also calls this.
    pub fn record_outage(&mut self, length: Duration) {
        self.longest_outage = self.longest_outage.max(length);
    }

    fn compare_clusters(&mut self, clusters: Vec<(String, String)>) -> Result<()> {
        for (address, id) in clusters {
            let (first_address, first_id) =
                self.first_cluster.get_or_insert_with(|| (address.clone(), id.clone()));
            ensure!(
                id == *first_id,
                "the addresses lead to different clusters: {first_address} to cluster {first_id}, \
                 and {address} to cluster {id}. Check --servers, and that all nodes were first \
                 started with the same --peers"
            );
        }
        Ok(())
    }
}

/// What one address has responded.
struct Probe {
    address: String,
    readiness: Result<Reply, Error>,
    /// The response to `/v1/cluster`, if it was requested.
    view: Option<Result<Reply, Error>>,
    /// The cluster ids in the responses. Behind a balancer, they can differ.
    clusters: Vec<String>,
}

impl Probe {
    async fn send(address: String, credentials: Credentials, needs_view: bool) -> Probe {
        let (readiness, cluster) = get(&address, "/readyz", &credentials).await;
        let mut probe = Probe { address, readiness, view: None, clusters: Vec::from_iter(cluster) };
        // A proxy may pass on nothing but `/v1/`.
        if probe.responds() && (needs_view || probe.clusters.is_empty()) {
            let (view, cluster) = get(&probe.address, "/v1/cluster", &credentials).await;
            probe.view = Some(view);
            probe.clusters.extend(cluster);
        }
        probe
    }

    fn responds(&self) -> bool {
        !matches!(self.view.as_ref().unwrap_or(&self.readiness), Err(Error::Unreachable(_)))
    }

    fn cluster_view(&self) -> Result<ClusterView> {
        let Some(Ok(reply)) = &self.view else {
            bail!("{} does not respond in time", self.address)
        };
        Ok(serde_json::from_slice(&reply.body)?)
    }
}

/// The response, and the id of the cluster that it came from. Even a refusal names its cluster.
async fn get(
    address: &str,
    path: &str,
    credentials: &Credentials,
) -> (Result<Reply, Error>, Option<String>) {
    // A client that is used again follows the leader, and no longer asks its own address.
    let client = match HttpClient::new(vec![address.into()], credentials) {
        Ok(client) => client,
        Err(error) => return (Err(error), None),
    };
    let reply = client.call(Method::GET, path, None, TIMEOUT).await;
    (reply, client.cluster())
}

async fn observe(addresses: &[String], credentials: &Credentials) -> Observation {
    let began = Instant::now();
    let mut tasks = Vec::new();
    for (index, address) in addresses.iter().enumerate() {
        tasks.push(tokio::spawn(Probe::send(address.clone(), credentials.clone(), index == 0)));
    }
    let mut probes = Vec::new();
    for task in tasks {
        probes.push(task.await.expect("a probe does not panic"));
    }
    let mut clusters = Vec::new();
    let mut nodes = Vec::new();
    for probe in &probes {
        clusters.extend(probe.clusters.iter().map(|id| (probe.address.clone(), id.clone())));
        nodes.push((probe.address.clone(), probe.responds()));
    }
    // The addresses need not cover all nodes.
    let view = probes[0].cluster_view();
    let voters = view.iter().flat_map(|view| &view.nodes).filter(|node| node.voter);
    nodes.extend(voters.map(|node| (node.node_id.to_string(), node.alive)));
    Observation { began, leaders: leaders_if_ready(&probes, view), clusters, nodes }
}

fn leaders_if_ready(probes: &[Probe], view: Result<ClusterView>) -> Result<Vec<u64>> {
    for Probe { address, readiness, .. } in probes {
        match readiness {
            Err(Error::Unreachable(_)) => bail!("{address} does not respond in time"),
            Err(Error::Refused(_)) => bail!("{address} is not ready"),
            // Any other error comes from a proxy.
            _ => {}
        }
    }
    let cluster = view?;
    let mut voters = cluster.nodes.iter().filter(|node| node.voter);
    if let Some(node) = voters.find(|node| !node.alive || node.stall.is_some()) {
        bail!("node {} is not ready", node.node_id);
    }
    cluster.shards.iter().map(|shard| shard.leader.context("a shard has no leader")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::anyhow;
    use baton_testkit::{eventually, reserve_address};
    use std::{
        io::{Read, Write},
        net::TcpListener,
        sync::atomic::{AtomicBool, Ordering::SeqCst},
    };

    /// Responds to every request as a ready node does, while `is_up` says so. The cluster's id
    /// repeats the digit `cluster`.
    fn serve(cluster: &str, leader: Option<String>, is_up: fn() -> bool) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let view = ClusterView { cluster_id: Some(cluster.repeat(32)), ..Default::default() };
        let response = format!(
            "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-type: application/json\r\n\
             x-baton-cluster: {}\r\nx-baton-leader: {}\r\n\r\n{}",
            cluster.repeat(32),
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
        let leader = serve("1", None, || true);
        let follower = serve("1", Some(leader.clone()), || IS_UP.load(SeqCst));
        let mut monitor =
            Monitor::start(&[leader, follower.clone()], &Credentials::default()).unwrap();
        for _ in 0..3 {
            let observe = || monitor.observations.recv().unwrap().leaders;
            eventually("both are ready", observe);
        }
        IS_UP.store(false, SeqCst);
        eventually("the follower is missed", || {
            monitor.update().unwrap();
            monitor.problem.as_ref().is_some_and(|problem| problem.contains(&follower))
        });
    }

    #[test]
    fn a_silent_address_does_not_hide_two_clusters() {
        let addresses = [reserve_address(), serve("1", None, || true), serve("2", None, || true)];
        let mut monitor = Monitor::start(&addresses, &Credentials::default()).unwrap();
        let error = eventually("the clusters differ", || monitor.update().err()).to_string();
        for part in [&addresses[1], &addresses[2], &"1".repeat(32), &"2".repeat(32)] {
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn an_outage_concerns_one_node_that_has_been_up() {
        // Each character is one second, and names the node that is down.
        let longest_outage = |down: &str| {
            let (sender, observations) = sync_channel(1);
            let mut monitor = Monitor::new(observations);
            let start = Instant::now();
            for (down, second) in down.chars().zip(0..) {
                let observation = Observation {
                    began: start + Duration::from_secs(second),
                    leaders: if down == '-' { Ok(vec![1]) } else { Err(anyhow!("not ready")) },
                    clusters: Vec::new(),
                    nodes: ['a', 'b'].map(|node| (node.to_string(), node != down)).into(),
                };
                sender.send(observation).unwrap();
                monitor.update().unwrap();
            }
            monitor.longest_outage.as_secs()
        };
        assert_eq!(longest_outage("-aaaaaa-"), 5);
        assert_eq!(longest_outage("-aaabbbaaa-aaa"), 2);
        assert_eq!(longest_outage("aaaaaa-"), 0);
    }
}
