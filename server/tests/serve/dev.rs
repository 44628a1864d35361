//! `baton dev` picks its ports.

use super::*;
use baton_process_tests::launcher::DevCluster;
use std::{
    collections::BTreeSet,
    net::{SocketAddr, TcpListener, UdpSocket},
};

fn ports(addresses: &[String]) -> Vec<u16> {
    addresses.iter().map(|address| address.parse::<SocketAddr>().unwrap().port()).collect()
}

fn peer_ports(data: &Path) -> Vec<u16> {
    let mut file: Value = fs::read_to_string(data.join("dev.json")).unwrap().parse().unwrap();
    serde_json::from_value(file["peer_ports"].take()).unwrap()
}

/// Locks the block of a port, as another `baton dev` would.
fn lock(port: u16) -> std::io::Result<UdpSocket> {
    UdpSocket::bind(("127.0.0.1", port - port % 16))
}

fn declare(address: &str, topic: &str) {
    let path = format!("/v1/topics/{topic}");
    Client::plain(address).send(Method::PUT, &path, &json!({"partitions": 1})).unwrap();
}

#[test]
fn the_printed_commands_start_a_worker() {
    let dir = TempDir::new("dev-hint");
    let cluster = DevCluster::start(&dir, &["--nodes=1"]);
    let printed = cluster.process.printed();
    let hint = printed.lines().skip_while(|line| !line.starts_with("Try this")).skip(1);
    let lines = Vec::from_iter(hint.take_while(|line| line.starts_with("  ")));
    let (worker, setup) = lines.split_last().unwrap();
    let script = format!("{}\nexec {worker}", setup.join("\n"));
    let mut worker = Process::start(launcher::command("sh").args(["-ec", &script]), &dir.join("w"));
    worker.wait_for_line("working on cato", PATIENCE);
    assert!(worker.stop().success());
}

#[test]
fn clusters_that_start_at_once_lock_different_ports() {
    let dirs = ["dev"; 4].map(TempDir::new);
    let starting = dirs.each_ref().map(|dir| DevCluster::spawn(dir, &["--nodes=1"]));
    let clusters = starting.map(|process| DevCluster::wait_ready(process, PATIENCE));
    let mut used = BTreeSet::new();
    for (cluster, dir) in clusters.iter().zip(&dirs) {
        declare(&cluster.http[0], "t");
        assert!(cluster.kafka.is_empty());
        for port in [ports(&cluster.http), peer_ports(dir)].concat() {
            assert!(used.insert(port) && lock(port).is_err(), "{port} of {used:?}");
        }
    }
}

#[test]
fn a_cluster_restarts_although_its_peer_ports_are_taken() {
    for nodes in ["--nodes=1", "--nodes=3"] {
        let dir = TempDir::new("dev-restart");
        let mut cluster = DevCluster::start(&dir, &[nodes]);
        assert!(ports(&cluster.http).windows(2).all(|pair| pair[1] == pair[0] + 1));
        declare(&cluster.http[0], "kept");
        cluster.process.stop();

        let old = peer_ports(&dir);
        // With the lock, this takes no port that another test's cluster has just picked.
        let held = eventually("the block is free", || lock(old[0]));
        let _taken = Vec::from_iter(old.iter().map(|port| TcpListener::bind(("127.0.0.1", *port))));
        drop(held);
        let fixed = format!("--http-port={}", reserve_ports(3).start);
        let mut refused = DevCluster::spawn(&dir, &[nodes, &fixed]);
        refused.wait_for_line("need it as a peer port", PATIENCE);
        assert!(!refused.wait().success());

        let cluster = DevCluster::start(&dir, &[nodes]);
        assert!(peer_ports(&dir).iter().all(|port| !old.contains(port)));
        for address in &cluster.http {
            Client::plain(address).call(Method::GET, "/v1/topics/kept").unwrap();
            declare(address, "new");
        }
    }
}

#[test]
fn kafka_ports_are_picked_unless_they_are_given() {
    // Nothing listens there, so the nodes serve only HTTP.
    let upstream = format!("--upstream={}", reserve_address());
    let http = format!("--http-port={}", reserve_ports(1).start);
    let kafka = format!("--kafka-port={}", reserve_ports(101).start);
    for (args, count) in [
        (&["--nodes=2"][..], 2),
        (&["--nodes=1", &http, "--kafka-port=0"], 1),
        (&["--nodes=1", &kafka], 0),
    ] {
        let dir = TempDir::new("dev-kafka");
        let cluster = DevCluster::start(&dir, &[args, &[&upstream]].concat());
        assert_eq!(cluster.kafka.len(), count, "{args:?}");
        let mut used = BTreeSet::from_iter([ports(&cluster.http), peer_ports(&dir)].concat());
        for port in ports(&cluster.kafka).into_iter().flat_map(|first| first..first + 101) {
            assert!(used.insert(port) && lock(port).is_err(), "{args:?}: {port}");
        }
    }
}

#[test]
fn a_cluster_starts_as_long_as_a_quorum_can() {
    let dir = TempDir::new("dev-failed-node");
    let damage = |id: u64| fs::write(dir.join(format!("node-{id}/node.json")), "damaged").unwrap();
    DevCluster::start(&dir, &[]).process.stop();
    damage(1);
    let mut cluster = DevCluster::start(&dir, &[]);
    assert!(cluster.process.printed().contains("node 1 stays down"));
    declare(&cluster.http[1], "t");
    cluster.process.stop();
    damage(2);
    assert!(!DevCluster::spawn(&dir, &[]).wait().success());
}
