//! Three nodes of Baton in front of Kafka.

use crate::proxy::{self, Proxy};
use anyhow::Result;
use baton_process_tests::{Host, ProcessCluster, launcher::baton_path};
use baton_testkit::reserve_ports;
use std::{fs, net::SocketAddr, path::Path, sync::Arc, time::Duration};

const SESSION: Duration = Duration::from_secs(15);

/// A running cluster. Dropping it stops the nodes.
pub struct Baton {
    cluster: ProcessCluster,
    /// The Kafka port of the first node.
    port: u16,
    /// The addresses for Kafka clients, separated by commas.
    pub addresses: String,
}

impl Baton {
    pub fn start(kafka: SocketAddr) -> Self {
        Self::start_with(kafka, &[])
    }

    /// Starts the nodes with further settings in their environment.
    pub fn start_with(kafka: SocketAddr, env: &[(&str, &str)]) -> Self {
        Self::start_at(kafka, reserve_ports(Host::KAFKA_PORTS).start, env)
    }

    /// Starts nodes that tell their clients the addresses of a proxy.
    pub fn start_behind_proxy(kafka: SocketAddr) -> Result<(Self, Arc<Proxy>)> {
        let first = reserve_ports(Host::KAFKA_PORTS).start;
        let proxy = Proxy::start(Self::kafka_ports(first).into_iter().flatten())?;
        Ok((Self::start_advertising_proxy(kafka, first), proxy))
    }

    /// Each node's own port, and its port for the broker with the id 1.
    pub fn kafka_ports(first: u16) -> [[u16; 2]; 3] {
        [0, 1, 2].map(|n| first + 101 * n).map(|port| [port, port + 2])
    }

    /// Starts nodes whose [`Self::kafka_ports`] the caller forwards from [`proxy::HOST`].
    pub fn start_advertising_proxy(kafka: SocketAddr, first: u16) -> Self {
        let [a, b, c] = Self::kafka_ports(first).map(|[port, _]| format!("{}:{port}", proxy::HOST));
        let advertise = format!("1={a},2={b},3={c}");
        let baton = Self::start_at(kafka, first, &[("BATON_KAFKA_ADVERTISE", &advertise)]);
        Self { addresses: [a, b, c].join(","), ..baton }
    }

    /// Starts the build in another folder.
    pub fn start_build(kafka: SocketAddr, folder: &Path) -> Self {
        Self::start_binary(
            kafka,
            &folder.join("baton"),
            reserve_ports(Host::KAFKA_PORTS).start,
            &[],
        )
    }

    /// Starts the nodes with further settings. They use 303 ports from `port` on.
    pub fn start_at(kafka: SocketAddr, port: u16, env: &[(&str, &str)]) -> Self {
        Self::start_binary(kafka, &baton_path(), port, env)
    }

    fn start_binary(kafka: SocketAddr, binary: &Path, port: u16, env: &[(&str, &str)]) -> Self {
        let (mut hosts, addresses) = Host::with_kafka(port, &kafka.to_string());
        for host in &mut hosts {
            host.baton = binary.into();
        }
        Self::start_on(hosts, port, addresses.join(","), env)
    }

    /// Starts nodes that already have their Kafka settings.
    pub fn start_on(
        mut hosts: Vec<Host>,
        port: u16,
        addresses: String,
        env: &[(&str, &str)],
    ) -> Self {
        for host in &mut hosts {
            host.env.extend(env.iter().map(|(name, value)| ((*name).into(), (*value).into())));
        }
        let cluster =
            ProcessCluster::start_on(&format!("kafka-{port}"), 1, SESSION, hosts, "127.0.0.1");
        Self { cluster, port, addresses }
    }

    /// The address that clients learn for the broker with the id 1, which is at the second node.
    pub fn broker_address(&self) -> String {
        format!("127.0.0.1:{}", self.port + 101 + 2)
    }

    /// The HTTP addresses of the nodes.
    pub fn http(&self) -> &[String] {
        &self.cluster.http
    }

    /// The response to `GET /v1/cluster`.
    pub fn cluster(&self) -> serde_json::Value {
        self.cluster.ask("GET", "/v1/cluster", "")
    }

    /// Kills each node in turn, and starts it again after `while_down`.
    pub fn kill_each_node(&mut self, mut while_down: impl FnMut()) {
        for node in 1..=self.cluster.hosts.len() {
            self.kill_node(node);
            while_down();
            self.start_node(node);
        }
    }

    pub fn kill_node(&mut self, node: usize) {
        self.cluster.kill_node(node);
    }

    /// Starts a killed node, and waits until it is ready.
    pub fn start_node(&mut self, node: usize) {
        self.cluster.start_node(node);
        self.cluster.wait_ready(node);
    }

    /// Makes the group remove members whose connection stays closed for this long.
    pub fn set_disconnect_timeout(&self, group: &str, timeout: Duration) {
        let config = format!(r#"{{"consumer.disconnect.timeout.ms":{}}}"#, timeout.as_millis());
        self.cluster.ask("PATCH", &format!("/v1/groups/{group}/config"), &config);
    }

    pub fn copy_logs(&self, folder: &Path) -> Result<()> {
        for name in (1..=self.cluster.hosts.len()).map(|n| format!("node-{n}.log")) {
            fs::copy(self.cluster.dir.join(&name), folder.join(&name))?;
        }
        Ok(())
    }

    /// What all nodes have logged.
    pub fn logs(&self) -> String {
        let log = |n| fs::read_to_string(self.cluster.dir.join(format!("node-{n}.log")));
        (1..=self.cluster.hosts.len()).filter_map(|n| log(n).ok()).collect()
    }

    /// Everything has passed, so the data and logs are not needed.
    pub fn delete_files(self) {
        self.cluster.delete_files();
    }
}
