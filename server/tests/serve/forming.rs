//! How a cluster forms, and mistakes while it forms or grows.

use super::*;

fn wait_ready(http: &str) {
    let client = Client::plain(http);
    eventually("the node is ready", || client.call(Method::GET, "/readyz").ok());
}

#[test]
fn an_initial_node_refuses_to_join() {
    let dir = Dir::new("initial-join");
    let http = addresses();
    let [first, second] = addresses();
    let start = |id: usize, more: &str| {
        let own = format!("--node-id {id} --data d{id} --http {}", http[id - 1]);
        Node::with_options(&dir, &format!("{own} --peers 1={first},2={second} {more}"))
    };
    let _first = start(1, "");
    assert!(!start(2, "--join").0.wait().success());
    assert!(dir.log().contains("without --join"));
    let _second = start(2, "");
    wait_ready(&http[1]);
}

#[test]
fn nodes_without_a_vote_cannot_stop_the_only_voter() {
    let dir = Dir::new("strangers");
    let (mut voter, http) = Node::single(&dir);
    let _strangers = [2, 3].map(|id| {
        let own_dir = Dir::new("stranger");
        let [own, peer] = addresses();
        let options = format!("--node-id {id} --data d --http {own} --peers {id}={peer}");
        let node = Node::with_options(&own_dir, &options);
        wait_ready(&own);
        let mut add = dir.baton(&["node", "add", &peer, "--servers", &http], &[]);
        let _add = Process::start(&mut add, &dir.0.join("add.log"));
        voter.0.wait_for_line(&format!("a peer refuses this node by={id}"), PATIENCE);
        (node, own_dir)
    });
    assert!(dir.run(&["keys", "add", "billing", "acme", "--servers", &http], &[]).0);
    assert!(voter.0.stop().success());
}

#[test]
fn only_a_new_cluster_waits_and_reports_work_meanwhile() {
    let dir = Dir::new("new-cluster");
    let [http, peer] = addresses();
    let start = |wait: &str| {
        let own = format!("--node-id 1 --data d --http {http} --peers 1={peer}");
        Node::with_options(&dir, &format!("{own} --new-cluster-wait-ms {wait}"))
    };
    let waits = || dir.log().matches("waits for that cluster's leases").count();
    // An interrupted wait starts over.
    for starts in 1..=2 {
        let _node = start("1800000");
        eventually("the node waits", || waits() == starts);
    }
    let node = start("1800000");
    eventually("the node waits", || waits() == 3 && dir.log().contains("wait_s=1800"));
    let servers = format!("{},{http}", reserve_address());
    for command in ["health", "cluster", "status"] {
        for (format, part) in [("-otable", "NODE"), ("-ojson", "\"nodes\"")] {
            let (_, printed) = dir.run(&[command, format, "--servers", &servers], &[]);
            assert!(printed.contains(part), "{command}: {printed}");
        }
    }
    assert!(!dir.log().contains("cluster created"));
    drop(node);

    let mut node = start("100");
    wait_ready(&http);
    assert!(node.0.stop().success());
    let _node = start("1800000");
    wait_ready(&http);
}
