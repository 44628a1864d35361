//! A cluster of real processes: nodes, workers and the sink. All of them end with the thread that
//! started them.

pub mod disk;
mod host;
pub mod http;
pub mod languages;
pub mod launcher;
pub mod namespaces;
mod nodes;
pub mod relay;
mod sink;
pub mod slow_link;
pub mod transfers;
mod warm;
pub mod worker;

use baton_checkers::worker_log::{WorkerLog, WorkerRecord};
use baton_testkit::{eventually, reserve_ports, try_eventually};
use http::{boottime_ns, call};
use launcher::{Process, command, create_unique_dir, sibling};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::TcpListener,
    ops::Range,
    path::PathBuf,
    sync::{
        Arc, Mutex,
        mpsc::{Sender, channel},
    },
    time::{Duration, Instant},
};

pub use host::Host;
pub use launcher::cpu_ms;
pub use sink::Sink;

pub const GROUP: &str = "workers";
pub const TOPIC: &str = "work";
const SLOW: Duration = Duration::from_secs(3);

pub struct ProcessCluster {
    pub dir: PathBuf,
    pub hosts: Vec<Host>,
    pub http: Vec<String>,
    pub peers: Vec<String>,
    nodes: Vec<Option<Process>>,
    workers: BTreeMap<String, Worker>,
    sink: Arc<Mutex<Sink>>,
    sink_address: String,
    partitions: usize,
    start: Instant,
    keep: bool,
    node_kills: usize,
    _ports: Sender<()>,
}

/// Reserves ports until the returned sender is dropped. A soak test starts hundreds of clusters in
/// one thread, and would run out of ports otherwise.
fn reserve_until_dropped(count: u16) -> (Range<u16>, Sender<()>) {
    let ((reserved, ports), (guard, dropped)) = (channel(), channel());
    std::thread::spawn(move || {
        let _ = reserved.send(reserve_ports(count));
        let _ = dropped.recv();
    });
    (ports.recv().expect("free ports"), guard)
}

struct Worker {
    child: Option<Process>,
    file: PathBuf,
    killed_at: Option<u64>,
}

impl ProcessCluster {
    /// Starts three nodes and a sink, and creates a topic and a group with this session.
    pub fn start(name: &str, partitions: usize, session: Duration) -> ProcessCluster {
        ProcessCluster::start_on(name, partitions, session, vec![Host::loopback(); 3], "127.0.0.1")
    }

    /// The same on other hosts. Workers and the sink run at `here`.
    pub fn start_on(
        name: &str,
        partitions: usize,
        session: Duration,
        hosts: Vec<Host>,
        here: &str,
    ) -> ProcessCluster {
        let dir = create_unique_dir(&format!("processes-{name}"));
        let count = hosts.len();
        let (ports, guard) = reserve_until_dropped(2 * count as u16);
        let ports = Vec::from_iter(ports);
        let http =
            hosts.iter().zip(&ports[..count]).map(|(h, p)| format!("{}:{p}", h.ip)).collect();
        let peers =
            hosts.iter().zip(&ports[count..]).map(|(h, p)| format!("{}:{p}", h.ip)).collect();
        fs::write(dir.join("secret"), "a secret of sixteen bytes and more").expect("secret");
        let sink = Arc::new(Mutex::new(Sink::default()));
        let listener = TcpListener::bind((here, 0)).expect("sink");
        let sink_address = listener.local_addr().expect("sink address").to_string();
        let shared = sink.clone();
        std::thread::spawn(move || {
            for s in listener.incoming().flatten() {
                let sink = shared.clone();
                std::thread::spawn(move || Sink::serve(&sink, s));
            }
        });
        let mut w = ProcessCluster {
            dir,
            hosts,
            http,
            peers,
            nodes: (0..count).map(|_| None).collect(),
            workers: BTreeMap::new(),
            sink,
            sink_address,
            partitions,
            start: Instant::now(),
            keep: true,
            node_kills: 0,
            _ports: guard,
        };
        for n in 1..=count {
            w.start_node(n);
        }
        for n in 1..=count {
            w.wait_ready(n);
        }
        w.ask("PUT", &format!("/v1/topics/{TOPIC}"), &format!("{{\"partitions\":{partitions}}}"));
        w.ask(
            "PATCH",
            &format!("/v1/groups/{GROUP}/config"),
            &format!("{{\"consumer.session.timeout.ms\":{}}}", session.as_millis()),
        );
        w
    }

    pub fn mark_start(&mut self) {
        self.start = Instant::now();
    }
    /// Waits until this second of the run and prints what happens next.
    pub fn wait_for_second(&self, second: u64, what: &str) {
        std::thread::sleep(
            (self.start + Duration::from_secs(second)).saturating_duration_since(Instant::now()),
        );
        println!("{:>5.1} s  {what}", self.start.elapsed().as_secs_f32());
    }

    pub fn start_node(&mut self, n: usize) {
        let host = &self.hosts[n - 1];
        let mut c = match host.prefix.split_first() {
            Some((first, rest)) => {
                let mut c = command(first);
                c.args(rest).arg(&host.baton);
                c
            }
            None => command(&host.baton),
        };
        let data = host.data.clone().unwrap_or_else(|| self.dir.join(format!("node-{n}")));
        c.args(["serve", "--node-id", &n.to_string(), "--data"])
            .arg(data)
            .envs(host.env.iter().cloned())
            .arg("--secret-file")
            .arg(self.dir.join("secret"))
            .args([
                "--http",
                &self.http[n - 1],
                "--peer",
                &self.peers[n - 1],
                "--peers",
                &self.peer_list(),
            ]);
        if !host.env.iter().any(|(name, _)| name == "BATON_WAL_SEGMENT_MIB") {
            c.args(["--wal-segment-mib", "1"]);
        }
        if host.ip != "127.0.0.1" {
            c.arg("--insecure");
        }
        self.nodes[n - 1] = Some(Process::start(&mut c, &self.dir.join(format!("node-{n}.log"))));
    }
    /// Sends SIGTERM and waits for the exit.
    pub fn stop_node(&mut self, n: usize) {
        if let Some(mut node) = self.nodes[n - 1].take() {
            node.stop();
        }
    }
    /// Whether the node has ended by itself.
    pub fn ended(&mut self, n: usize) -> bool {
        self.nodes[n - 1].as_mut().is_some_and(|c| c.status().is_some())
    }
    /// All nodes in the format of `--peers`.
    pub fn peer_list(&self) -> String {
        self.peers
            .iter()
            .enumerate()
            .map(|(i, p)| format!("{}={p}", i + 1))
            .collect::<Vec<_>>()
            .join(",")
    }
    /// Sends SIGKILL. Returns the time before it in ns.
    pub fn kill_node(&mut self, n: usize) -> u64 {
        let at = boottime_ns();
        if let Some(mut node) = self.nodes[n - 1].take() {
            self.node_kills += usize::from(node.status().is_none());
            node.kill();
        }
        at
    }
    /// How many running nodes were killed.
    pub fn node_kills(&self) -> usize {
        self.node_kills
    }
    pub fn signal_node(&mut self, n: usize, signal: i32) {
        if let Some(c) = &mut self.nodes[n - 1] {
            c.signal(signal);
        }
    }
    pub fn wait_ready(&self, n: usize) {
        eventually(&format!("node {n} is ready"), || self.readiness(n));
    }
    /// The error is the node's response.
    pub fn readiness(&self, n: usize) -> Result<(), String> {
        match call(&self.http[n - 1], "GET", "/readyz", "", SLOW) {
            Ok((200, ..)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    }
    pub fn assert_nodes_alive(&mut self) {
        for (i, n) in self.nodes.iter_mut().enumerate() {
            let status = n.as_mut().map(Process::status);
            assert!(matches!(status, Some(None)), "node {} ended unexpectedly: {status:?}", i + 1);
        }
    }
    pub fn pid(&self, n: usize) -> u32 {
        self.nodes[n - 1].as_ref().map_or(0, Process::id)
    }
    /// The node that leads the shard of the group.
    pub fn leader(&self) -> usize {
        self.leader_of(GROUP)
    }
    /// The leader according to a majority of the nodes. A node that was disconnected or restarted
    /// may still name an old one.
    pub fn leader_of(&self, group: &str) -> usize {
        eventually("a majority of the nodes names the same leader", || {
            let mut named: BTreeMap<usize, usize> = BTreeMap::new();
            for a in &self.http {
                // The response names a leader even if the group does not exist.
                let Ok((200 | 404, head, _)) =
                    call(a, "GET", &format!("/v1/groups/{group}"), "", SLOW)
                else {
                    continue;
                };
                let leader =
                    head.lines().find_map(|l| l.strip_prefix("x-baton-leader:")).map(str::trim);
                if let Some(i) = self.http.iter().position(|h| Some(h.as_str()) == leader) {
                    *named.entry(i + 1).or_default() += 1;
                }
            }
            let majority = named.iter().find(|(_, votes)| 2 * **votes > self.http.len());
            majority.map(|(n, _)| *n).ok_or(named)
        })
    }

    /// Starts members of the client library.
    pub fn worker(&mut self, name: &str, args: &[&str]) {
        self.start_worker("worker", name, args);
    }
    /// Starts members that use plain HTTP instead of the client library, so that both cannot share
    /// a mistake.
    pub fn model_worker(&mut self, name: &str, args: &[&str]) {
        self.start_worker("model_worker", name, args);
    }
    fn start_worker(&mut self, program: &str, name: &str, args: &[&str]) {
        let file = self.dir.join(format!("{name}.records"));
        let mut c = command(sibling(program));
        c.args([
            "--name",
            name,
            "--servers",
            &self.http.join(","),
            "--group",
            GROUP,
            "--topic",
            TOPIC,
            "--sink",
            &self.sink_address,
            "--file",
        ])
        .arg(&file)
        .args(args);
        let child = Process::start(&mut c, &self.dir.join(format!("{name}.log")));
        let before =
            self.workers.insert(name.into(), Worker { child: Some(child), file, killed_at: None });
        assert!(before.is_none(), "worker {name} already exists");
    }
    pub fn signal_worker(&mut self, name: &str, signal: i32) {
        if let Some(c) = &mut self.workers.get_mut(name).expect("worker").child {
            c.signal(signal);
        }
    }
    pub fn kill_worker(&mut self, name: &str) {
        let w = self.workers.get_mut(name).expect("worker");
        drop(w.child.take());
        // The time after the end of the process: it may have used its partitions until then.
        w.killed_at = Some(boottime_ns());
    }
    /// Sends SIGTERM, so that the members leave, and does not wait.
    pub fn stop_worker(&mut self, name: &str) {
        self.signal_worker(name, libc::SIGTERM);
    }
    pub fn stop_workers(&mut self) {
        let names: Vec<String> = self.workers.keys().cloned().collect();
        for n in &names {
            self.signal_worker(n, libc::SIGTERM);
        }
        let end = Instant::now() + Duration::from_secs(10);
        for n in &names {
            let Some(c) = self.workers.get_mut(n).and_then(|w| w.child.as_mut()) else { continue };
            if c.wait_within(end.saturating_duration_since(Instant::now())).is_ok() {
                self.wait_for_exit(n);
            } else {
                println!("worker {n} does not stop and is killed");
                self.kill_worker(n);
            }
        }
    }
    /// Waits until a worker that was asked to stop has released its partitions and exited.
    pub fn wait_for_exit(&mut self, name: &str) {
        if let Some(mut worker) = self.workers.get_mut(name).and_then(|w| w.child.take()) {
            worker.wait_for_success();
        }
    }
    /// What a worker has logged so far.
    pub fn records(&self, name: &str) -> Vec<WorkerRecord> {
        let text = fs::read_to_string(&self.workers[name].file).unwrap_or_default();
        // A kill may truncate the last line.
        let complete = text.rfind('\n').map_or("", |end| &text[..end]);
        complete.lines().map(|line| line.parse().expect("a record")).collect()
    }
    /// The logs of all workers.
    pub fn worker_logs(&self) -> Vec<WorkerLog> {
        self.workers
            .iter()
            .map(|(name, w)| WorkerLog { records: self.records(name), killed_at: w.killed_at })
            .collect()
    }
    /// Waits for a worker's first acknowledged commit.
    pub fn wait_for_commit(&self, name: &str) {
        eventually(&format!("worker {name} commits"), || {
            self.records(name).iter().any(|r| matches!(r, WorkerRecord::Acked { .. }))
        });
    }
    /// The greatest fencing token with an acknowledged commit, by `topic:partition`.
    pub fn acked_tokens(&self) -> BTreeMap<String, u64> {
        let mut tokens = BTreeMap::new();
        for record in self.workers.keys().flat_map(|name| self.records(name)) {
            if let WorkerRecord::Acked { partition, token, .. } = record {
                let greatest = tokens.entry(partition).or_default();
                *greatest = token.max(*greatest);
            }
        }
        tokens
    }

    /// Waits until every partition has an owner, and nearly every worker owns some. Prints `what`.
    pub fn wait_until_assigned(&self, within: Duration, what: &str) {
        let (began, path) = (Instant::now(), format!("/v1/groups/{GROUP}/assignment"));
        let alive = self.workers.values().filter(|w| w.child.is_some()).count();
        let is_owned = |p: &&Value| {
            p["owner"].is_string()
                && p["state"].as_str().is_some_and(|s| s.eq_ignore_ascii_case("assigned"))
        };
        let state = try_eventually(what, within, || {
            let assignment = self.try_ask("GET", &path, "")?;
            let all = assignment["partitions"].as_array().map_or(&[][..], Vec::as_slice);
            let owned = all.iter().filter(is_owned).count();
            let owners: BTreeSet<&str> = all.iter().filter_map(|p| p["owner"].as_str()).collect();
            let state = format!("{owned} of {} partitions, {} owners", all.len(), owners.len());
            let is_done = owned == self.partitions
                && all.len() == self.partitions
                && owners.len() >= alive.saturating_sub(4).max(1);
            if is_done { Ok(state) } else { Err(state) }
        });
        let state = state.unwrap_or_else(|e| panic!("{e}"));
        println!("{what}: {state}, after {:.1} s", began.elapsed().as_secs_f32());
    }
    /// The committed offsets by `topic:partition`.
    pub fn committed_offsets(&self) -> BTreeMap<String, i64> {
        let v = self.ask("GET", &format!("/v1/groups/{GROUP}/offsets"), "");
        let all = v["offsets"].as_array().cloned().unwrap_or_default();
        all.iter()
            .filter_map(|o| {
                Some((
                    format!("{}:{}", o["topic"].as_str()?, o["partition"].as_i64()?),
                    o["offset"].as_i64()?,
                ))
            })
            .collect()
    }
    pub fn sink(&self) -> Sink {
        self.sink.lock().unwrap_or_else(|e| e.into_inner()).clone()
    }

    fn try_ask(&self, method: &str, path: &str, body: &str) -> Result<Value, String> {
        let mut failures = Vec::new();
        for address in &self.http {
            match call(address, method, path, body, SLOW) {
                Ok((200 | 201, _, body)) => {
                    return body.parse().map_err(|e| format!("{e}: {body}"));
                }
                other => failures.push(other),
            }
        }
        Err(format!("{failures:?}"))
    }
    /// Sends a request to the nodes in turn until it succeeds.
    pub fn ask(&self, method: &str, path: &str, body: &str) -> Value {
        eventually(&format!("{method} {path}"), || self.try_ask(method, path, body))
    }
    /// The run has passed, so its files are deleted unless `BATON_KEEP` is set. Panics if a node has
    /// ever reported diverged replicas.
    pub fn delete_files(mut self) {
        for n in 1..=self.nodes.len() {
            let log = fs::read(self.dir.join(format!("node-{n}.log"))).expect("its log");
            let log = String::from_utf8_lossy(&log);
            assert_eq!(log.lines().find(|line| line.contains("have diverged")), None);
        }
        self.keep = std::env::var_os("BATON_KEEP").is_some();
    }
}

impl Drop for ProcessCluster {
    fn drop(&mut self) {
        self.nodes.clear();
        self.workers.clear();
        if self.keep {
            println!("kept all files in {}", self.dir.display());
        } else {
            let _ = fs::remove_dir_all(&self.dir);
        }
    }
}
