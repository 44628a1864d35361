//! The machines of the nodes.

use crate::launcher::baton_path;
use std::path::PathBuf;

/// Where and how a node runs. Changes take effect at its next start.
#[derive(Clone)]
pub struct Host {
    /// An address other than loopback needs a separate network.
    pub ip: String,
    /// Arguments before the command, for example `ip netns exec NAME`.
    pub prefix: Vec<String>,
    pub baton: PathBuf,
    pub env: Vec<(String, String)>,
    /// The data directory. `None` selects one beside those of the other nodes.
    pub data: Option<PathBuf>,
}
impl Host {
    /// How many ports [`Host::with_kafka`] uses.
    pub const KAFKA_PORTS: u16 = 3 * 101;

    pub fn loopback() -> Host {
        Host {
            ip: "127.0.0.1".into(),
            prefix: Vec::new(),
            baton: baton_path(),
            env: Vec::new(),
            data: None,
        }
    }

    /// Three hosts on this machine that serve Kafka clients, and the addresses for these clients.
    /// Each uses 101 ports, from `port` on.
    pub fn with_kafka(port: u16, upstream: &str) -> (Vec<Host>, Vec<String>) {
        let addresses = [0, 1, 2].map(|n| format!("127.0.0.1:{}", port + 101 * n));
        let advertise: Vec<String> =
            (1..).zip(&addresses).map(|(n, a)| format!("{n}={a}")).collect();
        let host = |address: &String| {
            let kafka = [
                ("BATON_KAFKA", address.clone()),
                ("BATON_KAFKA_ADVERTISE", advertise.join(",")),
                ("BATON_UPSTREAM", upstream.into()),
            ];
            Host { env: kafka.map(|(name, value)| (name.into(), value)).into(), ..Host::loopback() }
        };
        (addresses.iter().map(host).collect(), addresses.into())
    }
}
