//! The nodes of a cluster are replaced, added and removed while workers use it. Takes about a minute.

use baton_checkers::process_run;
use baton_process_tests::*;
use baton_testkit::{PATIENCE, eventually};
use std::{
    fs,
    net::TcpListener,
    time::{Duration, Instant},
};

const SESSION: Duration = Duration::from_secs(6);

#[test]
fn nodes_are_replaced_added_and_removed_under_load() {
    let mut w = ProcessCluster::start("nodes", 40, SESSION);
    for name in ["one", "two", "three"] {
        w.worker(name, &["--members", "2"]);
    }
    w.wait_until_assigned(PATIENCE, "the workers have joined");

    println!("node 2 loses its disk");
    w.lose_node(2);
    w.start_node(2);
    let log = w.dir.join("node-2.log");
    let refusal = "baton node replace 2";
    eventually("node 2 exits", || w.ended(2));
    let log = fs::read_to_string(log).expect("its log");
    assert!(log.contains(refusal), "the error does not name the command that helps: {log}");
    w.kill_node(2);
    assert_eq!(w.add_node(Some(2)), 4);

    println!("the cluster grows to five nodes and survives the loss of two, one after the other");
    assert_eq!((w.add_node(None), w.add_node(None)), (5, 6));
    let mut nodes = vec![1, 3, 4, 5, 6];
    w.wait_for_votes(&nodes);
    let leader = w.leader();
    w.kill_node(leader);
    nodes.retain(|n| *n != leader);
    w.wait_for_votes(&nodes);
    let other = nodes[0];
    w.kill_node(other);
    w.wait_until_assigned(PATIENCE, "three of five nodes are left");
    for n in [leader, other] {
        w.start_node(n);
        w.wait_ready(n);
    }

    println!("it shrinks to three again, without the nodes that it began with");
    w.remove_node(1);
    w.remove_node(3);
    w.wait_until_assigned(PATIENCE, "nodes 4, 5 and 6 are left");
    w.stop_workers();

    let replaced = TcpListener::bind(&w.peers[1]).expect("node 2 is gone");
    replaced.set_nonblocking(true).expect("a socket");
    let mut dialed = Instant::now();
    eventually("nobody dials the replaced node", || {
        if replaced.accept().is_ok() {
            dialed = Instant::now();
        }
        dialed.elapsed() > Duration::from_secs(3)
    });

    let report = process_run::check_run(&w.worker_logs(), &w.committed_offsets());
    let sink = w.sink();
    assert!(report.violations.is_empty(), "{:?}", report.violations);
    assert!(sink.violations.is_empty(), "{:?}", sink.violations);
    // No member lost a partition because of these changes.
    assert!(report.committed > 10, "too few commits for a valid test");
    w.delete_files();
}
