//! A cluster of real processes: nodes, workers and the sink. All of them end with the thread that
//! started them.

pub mod disk;
mod host;
pub mod http;
pub mod languages;
pub mod namespaces;
mod nodes;
mod programs;
mod relay;
mod sink;
mod warm;
pub mod worker;

use baton_checkers::worker_log::{WorkerLog, WorkerRecord};
use http::{boottime_ns, call};
use programs::{send_signal, spawn};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    fs,
    net::TcpListener,
    path::{Path, PathBuf},
    process::{Child, Command},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

pub use host::Host;
pub use programs::{bins, cpu_ms, free_ports};
pub use sink::Sink;

pub const GROUP: &str = "workers";
pub const TOPIC: &str = "work";
const SLOW: Duration = Duration::from_secs(3);

pub struct ProcessCluster {
    pub dir: PathBuf,
    bins: PathBuf,
    pub hosts: Vec<Host>,
    pub http: Vec<String>,
    peers: Vec<String>,
    nodes: Vec<Option<Child>>,
    workers: BTreeMap<String, Worker>,
    sink: Arc<Mutex<Sink>>,
    sink_address: String,
    partitions: usize,
    start: Instant,
    keep: bool,
}

struct Worker {
    child: Option<Child>,
    file: PathBuf,
    killed_at: Option<u64>,
}

impl ProcessCluster {
    /// Starts three nodes and a sink, and creates a topic and a group with this session. `bins` is
    /// the folder of `baton`, `worker` and `model_worker`.
    pub fn start(bins: &Path, name: &str, partitions: usize, session: Duration) -> ProcessCluster {
        ProcessCluster::start_on(
            bins,
            name,
            partitions,
            session,
            vec![Host::loopback(bins); 3],
            "127.0.0.1",
        )
    }

    /// The same on other hosts. Workers and the sink run at `here`.
    pub fn start_on(
        bins: &Path,
        name: &str,
        partitions: usize,
        session: Duration,
        hosts: Vec<Host>,
        here: &str,
    ) -> ProcessCluster {
        let dir =
            std::env::temp_dir().join(format!("baton-processes-{name}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).expect("temporary folder");
        let count = hosts.len();
        let ports = free_ports(2 * count);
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
            bins: bins.to_path_buf(),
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
        };
        for n in 1..=count {
            w.start_node(n);
        }
        for n in 1..=count {
            w.wait_ready(n, Duration::from_secs(30));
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
                let mut c = Command::new(first);
                c.args(rest).arg(&host.baton);
                c
            }
            None => Command::new(&host.baton),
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
        self.nodes[n - 1] = Some(spawn(c, &self.dir.join(format!("node-{n}.log"))));
    }
    /// Sends SIGTERM and waits for the end, at most 12 s.
    pub fn stop_node(&mut self, n: usize) {
        self.signal_node(n, libc::SIGTERM);
        let Some(mut c) = self.nodes[n - 1].take() else { return };
        let end = Instant::now() + Duration::from_secs(12);
        while !matches!(c.try_wait(), Ok(Some(_)) | Err(_)) {
            assert!(Instant::now() < end, "node {n} does not stop on SIGTERM");
            std::thread::sleep(Duration::from_millis(20));
        }
    }
    /// Whether the node has ended by itself.
    pub fn ended(&mut self, n: usize) -> bool {
        self.nodes[n - 1].as_mut().is_some_and(|c| matches!(c.try_wait(), Ok(Some(_))))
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
        if let Some(mut c) = self.nodes[n - 1].take() {
            let _ = c.kill();
            let _ = c.wait();
        }
        at
    }
    pub fn signal_node(&self, n: usize, signal: i32) {
        if let Some(c) = &self.nodes[n - 1] {
            send_signal(c, signal);
        }
    }
    pub fn wait_ready(&self, n: usize, within: Duration) {
        let end = Instant::now() + within;
        loop {
            let response = call(&self.http[n - 1], "GET", "/readyz", "", SLOW);
            if response.as_ref().is_ok_and(|a| a.0 == 200) {
                return;
            }
            assert!(
                Instant::now() < end,
                "node {n} is not ready: {response:?}; see {}",
                self.dir.display()
            );
            std::thread::sleep(Duration::from_millis(50));
        }
    }
    pub fn assert_nodes_alive(&mut self) {
        for (i, n) in self.nodes.iter_mut().enumerate() {
            let status = n.as_mut().map(|c| c.try_wait());
            assert!(
                matches!(status, Some(Ok(None))),
                "node {} ended unexpectedly: {status:?}",
                i + 1
            );
        }
    }
    pub fn pid(&self, n: usize) -> u32 {
        self.nodes[n - 1].as_ref().map_or(0, Child::id)
    }
    /// The node that leads the shard of the group.
    pub fn leader(&self) -> usize {
        self.leader_of(GROUP)
    }
    /// The leader according to a majority of the nodes. A node that was disconnected or restarted
    /// may still name an old one.
    pub fn leader_of(&self, group: &str) -> usize {
        let end = Instant::now() + Duration::from_secs(10);
        loop {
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
            if let Some((n, _)) = named.into_iter().find(|(_, votes)| 2 * votes > self.http.len()) {
                return n;
            }
            assert!(Instant::now() < end, "no majority of the nodes names the same leader");
            std::thread::sleep(Duration::from_millis(100));
        }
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
        let mut c = Command::new(self.bins.join(program));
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
        let child = spawn(c, &self.dir.join(format!("{name}.log")));
        let before =
            self.workers.insert(name.into(), Worker { child: Some(child), file, killed_at: None });
        assert!(before.is_none(), "worker {name} already exists");
    }
    pub fn signal_worker(&self, name: &str, signal: i32) {
        if let Some(c) = &self.workers[name].child {
            send_signal(c, signal);
        }
    }
    pub fn kill_worker(&mut self, name: &str) {
        let w = self.workers.get_mut(name).expect("worker");
        if let Some(mut c) = w.child.take() {
            let _ = c.kill();
            let _ = c.wait();
        }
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
            while let Some(c) = self.workers.get_mut(n).and_then(|w| w.child.as_mut()) {
                match c.try_wait() {
                    Ok(None) if Instant::now() < end => {
                        std::thread::sleep(Duration::from_millis(20))
                    }
                    Ok(Some(status)) => {
                        assert!(status.success(), "worker {n} ended with {status}");
                        self.workers.get_mut(n).expect("worker").child = None;
                    }
                    _ => {
                        println!("worker {n} does not stop and is killed");
                        self.kill_worker(n);
                    }
                }
            }
        }
    }
    /// The logs of all workers.
    pub fn worker_logs(&self) -> Vec<WorkerLog> {
        self.workers
            .values()
            .map(|w| {
                let text = fs::read_to_string(&w.file).unwrap_or_default();
                // A kill may truncate the last line.
                let complete = text.rfind('\n').map_or("", |end| &text[..end]);
                let records = complete
                    .lines()
                    .map(|l| l.parse::<WorkerRecord>().expect("a record"))
                    .collect();
                WorkerLog { records, killed_at: w.killed_at }
            })
            .collect()
    }

    /// Waits until every partition has an owner, and nearly every worker owns some. Prints `what`.
    pub fn wait_until_assigned(&self, within: Duration, what: &str) {
        let (began, mut last) = (Instant::now(), String::new());
        while began.elapsed() < within {
            if let Some(v) = self.try_ask("GET", &format!("/v1/groups/{GROUP}/assignment"), "") {
                let all = v["partitions"].as_array().cloned().unwrap_or_default();
                let owned = all
                    .iter()
                    .filter(|p| {
                        p["owner"].is_string()
                            && p["state"]
                                .as_str()
                                .is_some_and(|s| s.eq_ignore_ascii_case("assigned"))
                    })
                    .count();
                last = format!("{owned} of {}", self.partitions);
                let alive = self.workers.values().filter(|w| w.child.is_some()).count();
                let owners: std::collections::BTreeSet<&str> =
                    all.iter().filter_map(|p| p["owner"].as_str()).collect();
                if owned == self.partitions
                    && all.len() == self.partitions
                    && owners.len() >= alive.saturating_sub(4).max(1)
                {
                    println!(
                        "{what}: {owned} partitions, {} owners, after {:.1} s",
                        owners.len(),
                        began.elapsed().as_secs_f32()
                    );
                    return;
                }
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        panic!(
            "{what}: only {last} partitions assigned after {within:?}; see {}",
            self.dir.display()
        );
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

    fn try_ask(&self, method: &str, path: &str, body: &str) -> Option<Value> {
        self.http.iter().find_map(|a| match call(a, method, path, body, SLOW) {
            Ok((200 | 201, _, body)) => serde_json::from_str(&body).ok(),
            _ => None,
        })
    }
    fn ask(&self, method: &str, path: &str, body: &str) -> Value {
        let end = Instant::now() + Duration::from_secs(15);
        loop {
            if let Some(v) = self.try_ask(method, path, body) {
                return v;
            }
            assert!(
                Instant::now() < end,
                "{method} {path}: {:?}",
                self.http.iter().map(|a| call(a, method, path, body, SLOW)).collect::<Vec<_>>()
            );
            std::thread::sleep(Duration::from_millis(200));
        }
    }
    /// The run has passed, so its files are deleted unless `BATON_KEEP` is set.
    pub fn delete_files(mut self) {
        self.keep = std::env::var_os("BATON_KEEP").is_some();
    }
}

impl Drop for ProcessCluster {
    fn drop(&mut self) {
        for c in self
            .nodes
            .iter_mut()
            .flatten()
            .chain(self.workers.values_mut().filter_map(|w| w.child.as_mut()))
        {
            let _ = c.kill();
            let _ = c.wait();
        }
        if self.keep {
            println!("kept all files in {}", self.dir.display());
        } else {
            let _ = fs::remove_dir_all(&self.dir);
        }
    }
}
