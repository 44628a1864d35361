//! The admin API while requests are lost or delayed. Cutting links between nodes needs root and `ip`.

mod abandoned;
mod changes;
mod held;
mod outdated;
mod trial;

use baton_process_tests::{
    Host, ProcessCluster,
    http::call,
    namespaces::{HUB, Network, address},
};
use baton_testkit::skip;
use serde_json::Value;
use std::{thread, time::Duration};

const TIMEOUT: Duration = Duration::from_secs(40);

/// Starts three nodes in a network of their own. None if the test is skipped.
fn start(name: &str) -> Option<(Network, ProcessCluster)> {
    let Ok(network) = Network::create(&format!("{name}{}", std::process::id())) else {
        skip("cut links are not tested, they need root and `ip`").expect("nothing may be skipped");
        return None;
    };
    network.enter_hub().unwrap();
    let host = |node| Host { ip: address(node), prefix: network.exec(node), ..Host::loopback() };
    let hosts = (1..=3).map(host).collect();
    let cluster = ProcessCluster::start_on(name, 2, Duration::from_secs(15), hosts, &address(HUB));
    Some((network, cluster))
}

fn cut(network: &Network, a: usize, b: usize) {
    network.disconnect(a, b).unwrap();
    network.disconnect(b, a).unwrap();
}

fn heal(network: &Network, a: usize, b: usize) {
    network.reconnect(a, b).unwrap();
    network.reconnect(b, a).unwrap();
}

/// Sends a request of the form `METHOD PATH [BODY]`. The status is 0 without a response.
fn send(server: &str, request: &str, timeout: Duration) -> (u16, Value) {
    let (method, rest) = request.split_once(' ').unwrap();
    let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
    match call(server, method, path, body, timeout) {
        Ok((status, _, body)) => (status, body.parse().unwrap_or_default()),
        Err(error) => (0, error.to_string().into()),
    }
}

/// All operations of the API, as `METHOD PATH`.
fn operations(cluster: &ProcessCluster) -> Vec<String> {
    let mut all = Vec::new();
    for (path, item) in cluster.ask("GET", "/openapi.json", "")["paths"].as_object().unwrap() {
        let methods = item.as_object().unwrap().keys();
        all.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    all
}

fn in_parallel<T: Sync, R: Send>(items: &[T], run: impl Fn(&T) -> R + Sync) -> Vec<R> {
    thread::scope(|scope| {
        let threads: Vec<_> = items.iter().map(|item| scope.spawn(|| run(item))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}
