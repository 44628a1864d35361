//! Nodes return with other addresses, as after a move to another network. Takes about 15 s.

use baton_process_tests::*;
use baton_testkit::PATIENCE;
use std::time::Duration;

#[test]
fn nodes_return_with_other_addresses() {
    let session = Duration::from_secs(30);
    let mut w = ProcessCluster::start("addresses", 12, session);
    w.worker("one", &["--members", "2"]);
    w.wait_until_assigned(PATIENCE, "the worker has joined");

    println!("node 3 moves: only its own settings name the new address");
    w.stop_node(3);
    w.move_nodes(&[3]);
    w.start_node(3);
    w.wait_until_found();

    println!("all nodes move together");
    for n in 1..=3 {
        w.kill_node(n);
    }
    w.move_nodes(&[1, 2, 3]);
    (1..=3).for_each(|n| w.start_node(n));
    w.wait_until_found();

    println!("another node can fail, as the nodes say");
    w.kill_node(w.leader());
    w.wait_until_assigned(PATIENCE, "two nodes are left");
    w.stop_workers();
    let sink = w.sink();
    assert!(sink.violations.is_empty(), "{:?}", sink.violations);
    w.delete_files();
}
