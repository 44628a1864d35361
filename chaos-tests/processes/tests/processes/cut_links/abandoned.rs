//! A change fails at the node that should forward it. The client retries elsewhere and reverses the
//! change. When the forwarder returns, the reversal must stand (`safety.md` 5).

use super::{
    TIMEOUT,
    changes::{Change, EXEMPT, OF_GROUPS_AND_TOPICS, OF_NODES},
    cut, heal, in_parallel, operations, send, start,
    trial::Trial,
};
use baton_process_tests::{ProcessCluster, http::boottime_ns, namespaces::Network};
use baton_testkit::eventually;
use std::{fs, slice, thread::sleep, time::Duration};

const FORWARDER: usize = 3;
/// These fit into one packet. A closed socket delivers no more, because the first reply resets it.
const CHANGES_PER_ROUND: usize = 6;
const ATTEMPTS_PER_ROUND: usize = 5;

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    CutLink,
    Freeze,
}

/// Makes node 1 the leader of everything.
fn drain_others(cluster: &ProcessCluster) {
    eventually("node 1 leads everything", || {
        for node in [2, FORWARDER] {
            send(&cluster.http[0], &format!("POST /v1/nodes/{node}/drain"), TIMEOUT);
        }
        let (_, view) = send(&cluster.http[FORWARDER - 1], "GET /v1/cluster", TIMEOUT);
        let mut groups = view["shards"].as_array().into_iter().flatten().chain([&view["meta"]]);
        groups.all(|group| group["leader"] == 1 && group["quorum"] == true)
    });
}

/// On a busy machine, threads keep running for a while after the signal.
fn freeze_forwarder(cluster: &mut ProcessCluster) {
    cluster.signal_node(FORWARDER, libc::SIGSTOP);
    eventually("all threads have stopped", || {
        let threads = fs::read_dir(format!("/proc/{}/task", cluster.pid(FORWARDER))).unwrap();
        threads.flatten().all(|thread| {
            let status = fs::read_to_string(thread.path().join("status"));
            status.is_ok_and(|status| status.contains("(stopped)"))
        })
    });
}

/// Waits until everything that the forwarder may still deliver has arrived.
fn wait_for_late_attempts(cluster: &ProcessCluster) {
    const FIN_WAIT_1: &str = "04";
    eventually("no closed socket is retransmitting", || {
        let sockets = fs::read_to_string(format!("/proc/{}/net/tcp", cluster.pid(FORWARDER)));
        sockets.unwrap().lines().all(|line| line.split_whitespace().nth(3) != Some(FIN_WAIT_1))
    });
    eventually("the forwarder reaches the leader", || {
        send(&cluster.http[FORWARDER - 1], "GET /v1/topics/work", TIMEOUT).0 == 200
    });
    sleep(Duration::from_secs(1));
}

/// Returns the requests whose reversals were undone. `target` is the node that executes them.
///
/// On a busy machine, an election can let the attempts through. Such a round proves nothing, and is
/// repeated.
fn run_round(
    network: &Network,
    cluster: &mut ProcessCluster,
    fault: Fault,
    target: usize,
    changes: &[Change],
) -> Vec<&'static str> {
    let failure = if fault == Fault::Freeze { 0 } else { 503 };
    let mut seen = Vec::new();
    for _ in 0..ATTEMPTS_PER_ROUND {
        let (statuses, undone) = attempt_round(network, cluster, fault, target, changes);
        if statuses.contains(&failure) || !undone.is_empty() {
            return undone;
        }
        seen.push(statuses);
    }
    panic!("the fault had no effect on {}: statuses {seen:?}", changes[0].request);
}

/// Returns the statuses at the forwarder, and the requests whose reversals were undone.
fn attempt_round(
    network: &Network,
    cluster: &mut ProcessCluster,
    fault: Fault,
    target: usize,
    changes: &[Change],
) -> (Vec<u16>, Vec<&'static str>) {
    drain_others(cluster);
    let mut trials = Vec::new();
    for change in changes {
        let servers =
            [target, if target == 1 { 2 } else { 1 }].map(|n| cluster.http[n - 1].clone());
        let trial = Trial { change, name: format!("case-{}", boottime_ns()), servers };
        trials.push((trial.execute_all(change.reversal), trial));
    }

    let timeout = if fault == Fault::Freeze {
        freeze_forwarder(cluster);
        Duration::from_millis(200)
    } else {
        cut(network, FORWARDER, target);
        TIMEOUT
    };
    let forwarder = &cluster.http[FORWARDER - 1];
    let results = in_parallel(&trials, |(before, trial)| {
        let Change { request, reversal, .. } = trial.change;
        let (status, _) = send(forwarder, &trial.fill_in(request), timeout);
        let changed = trial.move_from(before, &[request]);
        (status, trial.move_from(&changed, reversal))
    });
    match fault {
        Fault::CutLink => heal(network, FORWARDER, target),
        Fault::Freeze => cluster.signal_node(FORWARDER, libc::SIGCONT),
    }
    wait_for_late_attempts(cluster);

    let statuses = results.iter().map(|(status, _)| *status).collect();
    let undone = trials.iter().zip(results).filter(|((_, trial), (_, kept))| trial.read() != *kept);
    (statuses, undone.map(|((_, trial), _)| trial.change.request).collect())
}

fn is_instance_of(request: &str, operation: &str) -> bool {
    let target = request.split(" {").next().unwrap().split('?').next().unwrap();
    target.split('/').count() == operation.split('/').count()
        && target.split('/').zip(operation.split('/')).all(|(a, b)| a == b || b.starts_with('{'))
}

fn check_reversals(name: &str, fault: Fault) {
    let Some((network, mut cluster)) = start(name) else { return };
    for operation in operations(&cluster) {
        let mut all = OF_GROUPS_AND_TOPICS.iter().chain(OF_NODES.iter().map(|(_, change)| change));
        let is_exempt = operation.starts_with("GET ") || EXEMPT.contains(&&*operation);
        let has_row = all.any(|change| is_instance_of(change.request, &operation));
        assert!(is_exempt || has_row, "{operation} needs a row in changes.rs");
    }
    let mut undone = Vec::new();
    for changes in OF_GROUPS_AND_TOPICS.chunks(CHANGES_PER_ROUND) {
        undone.extend(run_round(&network, &mut cluster, fault, 1, changes));
    }
    for (target, change) in OF_NODES {
        undone.extend(run_round(&network, &mut cluster, fault, *target, slice::from_ref(change)));
    }
    assert!(undone.is_empty(), "{} abandoned attempts took effect: {undone:#?}", undone.len());
    cluster.delete_files();
}

#[test]
fn reversal_stands_when_a_cut_link_heals() {
    check_reversals("heal", Fault::CutLink);
}

#[test]
fn reversal_stands_when_a_frozen_forwarder_resumes() {
    check_reversals("thaw", Fault::Freeze);
}
