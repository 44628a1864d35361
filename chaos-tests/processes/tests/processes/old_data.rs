//! The data of every release opens whole, and its backup restores (`safety.md` 27). Each release
//! has written its own fixture with `chaos-tests/soak/fixture.py`.

use baton_process_tests::{
    http::call,
    launcher::{Process, TempDir, baton, command, output},
};
use baton_testkit::{PATIENCE, eventually, reserve_address, workspace_root};
use serde_json::{Value, json};
use std::{collections::BTreeMap, fs, path::Path, thread};

/// The member that every fixture has in its groups.
const INCARNATION: &str = "0123456789abcdef0123456789abcdef";

/// Nodes at new addresses, on the data in `node-1` and so on.
struct Cluster<'a> {
    dir: &'a Path,
    /// The HTTP address and the peer address of each node.
    addresses: BTreeMap<usize, (String, String)>,
    running: BTreeMap<usize, Process>,
}

impl Cluster<'_> {
    fn new(dir: &Path, nodes: usize) -> Cluster<'_> {
        let addresses = (1..=nodes).map(|node| (node, (reserve_address(), reserve_address())));
        Cluster { dir, addresses: addresses.collect(), running: BTreeMap::new() }
    }

    fn start(&mut self, nodes: &[usize]) {
        let peers = self.addresses.iter().map(|(node, (_, peer))| format!("{node}={peer}"));
        let peers = peers.collect::<Vec<_>>().join(",");
        for node in nodes {
            let http = &self.addresses[node].0;
            let line = format!(
                "serve --node-id {node} --data node-{node} --http {http} --peers {peers} \
                 --shards 2 --wal-segment-mib 1"
            );
            let mut serve = baton(&Vec::from_iter(line.split_whitespace()));
            let log = self.dir.join(format!("node-{node}.log"));
            self.running.insert(*node, Process::start(serve.current_dir(self.dir), &log));
        }
        for node in nodes {
            self.ask(*node, "GET", "/readyz", "");
        }
    }

    fn ask(&self, node: usize, method: &str, path: &str, body: &str) -> Value {
        eventually(&format!("{method} {path} at node {node}"), || {
            match call(&self.addresses[&node].0, method, path, body, PATIENCE) {
                Ok((200, _, body)) => Ok(body.parse().unwrap_or_default()),
                other => Err(other),
            }
        })
    }

    /// Compares the responses to the paths in `expected`.
    fn check_reads(&self, node: usize, expected: &Value) {
        for (path, part) in expected.as_object().unwrap() {
            let found = self.ask(node, "GET", path, "");
            assert!(contains(&found, part), "{path}\nexpected {part}\nfound {found}");
        }
    }

    /// The member continues with the epoch and the partitions that the old release gave it.
    fn check_member(&self, group: &str, expected: &Value) {
        let path = format!("/v1/groups/{group}");
        let epoch = &expected[&path]["members"][0]["member_epoch"];
        let heartbeat = json!({"incarnation": INCARNATION, "member_epoch": epoch}).to_string();
        let response = self.ask(1, "POST", &format!("{path}/members/worker/heartbeat"), &heartbeat);
        let tokens = |partitions: &Value| -> Vec<Value> {
            partitions.as_array().unwrap().iter().map(|p| p["token"].clone()).collect()
        };
        let granted = &expected[format!("{path}/assignment")]["partitions"];
        assert_eq!(tokens(&response["assignment"][0]["partitions"]), tokens(granted));
    }

    /// Waits until all replicas have applied the same entries, and have compared their checksums.
    fn check_replicas_agree(&self) {
        eventually("the replicas have applied the same entries", || {
            let applied = self.running.keys().map(|node| {
                let view = self.ask(*node, "GET", "/v1/cluster", "");
                let groups = view["shards"].as_array().unwrap().iter().chain([&view["meta"]]);
                groups.map(|group| group["applied"].clone()).collect::<Vec<_>>()
            });
            let applied: Vec<_> = applied.collect();
            applied.iter().all(|other| *other == applied[0]).then_some(()).ok_or(applied)
        });
        // Nodes exchange their checksums every second.
        thread::sleep(std::time::Duration::from_secs(3));
        for process in self.running.values() {
            assert_eq!(process.printed().lines().find(|line| line.contains("diverged")), None);
        }
    }
}

/// Whether `found` has all that `expected` has. Later versions may add fields.
fn contains(found: &Value, expected: &Value) -> bool {
    match (found, expected) {
        (Value::Object(_), Value::Object(fields)) => {
            fields.iter().all(|(name, part)| contains(&found[name], part))
        }
        (Value::Array(found), Value::Array(expected)) => {
            found.len() == expected.len() && found.iter().zip(expected).all(|(a, b)| contains(a, b))
        }
        _ => found == expected,
    }
}

fn check_directories(dir: &Path, expected: &Value) {
    let mut cluster = Cluster::new(dir, 3);
    cluster.start(&[1, 2]);
    cluster.check_reads(1, expected);
    for group in ["orders-working", "payments-working"] {
        cluster.check_member(group, expected);
    }
    cluster.start(&[3]);
    cluster.ask(3, "POST", "/v1/upgrade/finish", "");

    // These two groups are in different shards.
    let groups = ["/v1/groups/new-1/offsets", "/v1/groups/new-3/offsets"];
    let written = json!({"offsets": [{"topic": "orders", "partition": 0, "offset": 7}]});
    for path in groups {
        cluster.ask(3, "PUT", path, &written.to_string());
    }
    cluster.running.clear();
    fs::remove_dir_all(dir.join("node-2/state")).unwrap();
    cluster.start(&[1, 2, 3]);
    cluster.check_reads(2, expected);
    cluster.check_reads(2, &Value::from_iter(groups.map(|path| (path, written.clone()))));
    cluster.check_replicas_agree();
}

fn check_backup(dir: &Path, expected: &Value) {
    let restored = dir.join("restored");
    let mut restore = baton(&["restore", "backup.jsonl", "--data", "restored/node-1"]);
    let done = output(restore.current_dir(dir));
    assert!(done.status.success(), "{done:?}");
    let mut cluster = Cluster::new(&restored, 1);
    cluster.start(&[1]);
    cluster.check_reads(1, expected);
}

fn check(version: &str) {
    let dir = TempDir::new(&format!("fixture-{version}"));
    let archive = workspace_root().join(format!("chaos-tests/fixtures/{version}.tar.gz"));
    let unpacked = output(command("tar").arg("-xzf").arg(archive).current_dir(&*dir));
    assert!(unpacked.status.success(), "{unpacked:?}");
    let expected: Value = fs::read_to_string(dir.join("expected.json")).unwrap().parse().unwrap();
    thread::scope(|scope| {
        // A restored cluster waits for one session, so the two run side by side.
        if let Some(restored) = expected.get("restored") {
            scope.spawn(|| check_backup(&dir, restored));
        }
        check_directories(&dir, &expected["opened"]);
    });
}

macro_rules! releases {
    ($($test:ident $version:literal)*) => {
        const VERSIONS: &[&str] = &[$($version),*];
        $(#[test]
        fn $test() {
            check($version);
        })*
    };
}

releases! {
    data_of_level_1_opens "0.1.0-dev"
    data_of_0_1_opens "0.1.0"
    data_of_0_2_opens "0.2.0"
    data_of_0_3_opens "0.3.0"
    data_of_0_4_opens "0.4.0"
    data_of_0_5_opens "0.5.0"
    data_of_0_6_opens "0.6.0"
    data_of_0_7_opens "0.7.0"
    data_of_0_8_opens "0.8.0"
    data_of_0_9_opens "0.9.0"
}

#[test]
fn every_release_has_a_fixture() {
    let releases = fs::read_to_string(workspace_root().join("xtask/releases.txt")).unwrap();
    let lines = releases.lines().filter(|line| !line.starts_with('#'));
    let released = Vec::from_iter(lines.filter_map(|line| line.split(' ').next()));
    // A version writes its fixture before it is released.
    assert!(VERSIONS.starts_with(&released), "{released:?}");
}
