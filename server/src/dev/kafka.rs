//! What `baton dev --upstream` adds for Kafka clients.

use super::{Node, Ports};
use crate::{kafka::UpstreamSecurity, print_line};
use std::{
    net::TcpStream,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

/// After this time the user learns why clients cannot connect.
const PATIENCE: Duration = Duration::from_secs(10);
const INTERVAL: Duration = Duration::from_millis(300);

/// Adds the options for Kafka clients to the commands of the nodes.
pub fn serve_clients(
    nodes: &mut [Node],
    ports: &Ports,
    upstream: &str,
    security: &UpstreamSecurity,
) {
    let advertise: Vec<String> =
        ports.kafka.iter().zip(1..).map(|(address, id)| format!("{id}={address}")).collect();
    let advertise = advertise.join(",");
    for (node, address) in nodes.iter_mut().zip(&ports.kafka) {
        let listen = ports.listen_address(address);
        let options = ["--upstream", upstream, "--kafka", &listen, "--kafka-advertise", &advertise];
        node.command.extend(options.map(String::from));
        node.command.extend(security.arguments());
    }
}

/// Says where Kafka clients can connect once they can: the nodes listen when the Kafka cluster has
/// answered.
pub fn announce(addresses: Vec<String>, upstream: String, log: PathBuf) {
    thread::spawn(move || {
        wait_until_open(&addresses, PATIENCE, || {
            print_line(&format!(
                "Kafka clients cannot connect yet: the Kafka cluster at {upstream} cannot be used. \
                 The reason is in {}",
                log.display()
            ));
        });
        print_line(&format!("Kafka clients connect to {}", addresses.join(",")));
    });
}

/// Calls `on_delay` if it takes longer than `patience`.
fn wait_until_open(addresses: &[String], patience: Duration, on_delay: impl FnOnce()) {
    let (began, mut on_delay) = (Instant::now(), Some(on_delay));
    while !addresses.iter().all(|address| TcpStream::connect(address).is_ok()) {
        if began.elapsed() > patience
            && let Some(on_delay) = on_delay.take()
        {
            on_delay();
        }
        thread::sleep(INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn a_cluster_that_cannot_be_used_is_reported_once() {
        let addresses = [baton_testkit::reserve_address()];
        let mut listener = None;
        wait_until_open(&addresses, Duration::ZERO, || {
            listener = Some(TcpListener::bind(&addresses[0]).expect("still free"));
        });
        assert!(listener.is_some());
        wait_until_open(&addresses, Duration::ZERO, || panic!("the port is open"));
    }
}
