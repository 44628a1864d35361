//! A node with real files, as an operator sets it up.

mod addresses;
mod commands;
mod deletions;
mod dev;
mod files;
mod forming;
mod modes;
mod overload;
mod passwords;
mod returning_keys;
mod run;
mod stress;
mod suspend;
mod teams;
mod text;
mod values;
mod views;
mod walkthrough;

use baton_client::{
    Credentials,
    http::{HttpClient, Method, escape},
};
use baton_process_tests::launcher::{self, Process, TempDir, output};
use baton_testkit::{PATIENCE, eventually, reserve_address, reserve_ports};
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
};

struct Dir(TempDir);

impl Dir {
    fn new(name: &str) -> Dir {
        Dir(TempDir::new(&format!("serve-{name}")))
    }

    /// A command without settings of its environment.
    fn baton(&self, args: &[&str], env: &[(&str, &str)]) -> Command {
        let mut command = launcher::baton(args);
        command.envs(env.iter().copied()).current_dir(&*self.0);
        command
    }

    fn run(&self, args: &[&str], env: &[(&str, &str)]) -> (bool, String) {
        let Output { status, stdout, stderr } = output(&mut self.baton(args, env));
        (status.success(), String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned())
    }

    /// Adds a token to the file `principals`, and returns it.
    fn create_admin(&self, name: &str) -> String {
        let args = ["token", "create", name, "--role", "admin", "--file", "principals"];
        String::from_utf8(output(&mut self.baton(&args, &[])).stdout).unwrap()
    }

    fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }

    fn log(&self) -> String {
        fs::read_to_string(self.0.join("log")).unwrap_or_default()
    }
}

impl Drop for Dir {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", self.log());
        }
    }
}

struct Node(Process);

impl Node {
    fn start(dir: &Dir, env: &[(&str, &str)]) -> Node {
        let log = File::create(dir.0.join("log")).unwrap();
        let mut command = dir.baton(&["serve"], env);
        Node(Process::spawn(command.stdout(Stdio::null()).stderr(log)).unwrap())
    }

    /// A small node that shares the log with the others of the test.
    fn with_options(dir: &Dir, options: &str) -> Node {
        let mut command = dir.baton(&["serve", "--shards=1", "--wal-segment-mib=1"], &[]);
        Node(Process::start(command.args(options.split_whitespace()), &dir.0.join("log")))
    }

    /// A cluster of one node that is ready, and its address.
    fn single(dir: &Dir) -> (Node, String) {
        let [http, peer] = addresses();
        let options = format!("--node-id 1 --data d1 --http {http} --peers 1={peer}");
        let (node, client) = (Node::with_options(dir, &options), Client::plain(&http));
        eventually("the newest features", || {
            client.call(Method::GET, "/readyz").ok()?;
            client.call(Method::POST, "/v1/upgrade/finish").ok()
        });
        (node, http)
    }
}

/// A node, and an operator whose words contain no spaces.
struct Operator {
    node: Node,
    http: String,
    dir: Dir,
}

impl Operator {
    fn start(name: &str) -> Operator {
        let dir = Dir::new(name);
        let (node, http) = Node::single(&dir);
        Operator { node, http, dir }
    }

    fn command(&self, line: &str) -> Command {
        self.dir.baton(&Vec::from_iter(line.split(' ')), &[("BATON_SERVERS", &self.http)])
    }

    /// Runs a command that must print this text. Returns all that it has printed.
    #[track_caller]
    fn expect(&self, line: &str, succeeds: bool, text: &str) -> String {
        let Output { status, stdout, stderr } = output(&mut self.command(line));
        let printed = String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned();
        assert!(status.success() == succeeds && printed.contains(text), "{line}: {printed}");
        printed
    }

    /// The member `m` joins, and stays without heartbeats. Returns the path of its leave.
    fn join(&self, group: &str, mut join: Value) -> String {
        let (client, incarnation) = (Client::plain(&self.http), "1".repeat(32));
        client.extend_sessions(group);
        join["incarnation"] = json!(incarnation);
        join["member_epoch"] = json!(0);
        let member = format!("/v1/groups/{group}/members/m");
        let joined = client.send(Method::POST, &format!("{member}/heartbeat"), &join).unwrap();
        let revision = &serde_json::from_str::<Value>(&joined).unwrap()["assignment_revision"];
        format!("{member}?incarnation={incarnation}&assignment_revision={revision}")
    }
}

/// Two free addresses on loopback.
fn addresses() -> [String; 2] {
    [reserve_address(), reserve_address()]
}

struct Client(tokio::runtime::Runtime, HttpClient);

impl Client {
    fn new(address: &str, ca: &Path, token: &str) -> Client {
        let credentials = Credentials { ca: Some(ca.into()), token: Some(token.into()) };
        let http = HttpClient::new(vec![format!("https://{address}")], &credentials).unwrap();
        Client(tokio::runtime::Runtime::new().unwrap(), http)
    }

    fn plain(address: &str) -> Client {
        let http = HttpClient::new(vec![address.into()], &Credentials::default()).unwrap();
        Client(tokio::runtime::Runtime::new().unwrap(), http)
    }

    /// Lets the members of a group outlast the test without heartbeats.
    fn extend_sessions(&self, group: &str) {
        let config = json!({"consumer.session.timeout.ms": 600_000});
        self.send(Method::PATCH, &format!("/v1/groups/{}/config", escape(group)), &config).unwrap();
    }

    fn call(&self, method: Method, path: &str) -> Result<String, String> {
        self.send(method, path, &Value::Null)
    }

    fn send(&self, method: Method, path: &str, body: &Value) -> Result<String, String> {
        let body = (!body.is_null()).then(|| body.to_string().into_bytes());
        let reply = self.0.block_on(self.1.call(method, path, body, PATIENCE));
        reply.map(|r| String::from_utf8_lossy(&r.body).into_owned()).map_err(|e| e.to_string())
    }
}

#[test]
fn a_protected_node_survives_what_happens_to_its_files() {
    let dir = Dir::new("files");
    let ann = dir.create_admin("ann");
    for args in [&["certificate", "ca"][..], &["certificate", "node", "127.0.0.1", "localhost"]] {
        let (done, printed) = dir.run(args, &[]);
        assert!(done, "{printed}");
    }
    let [http, peer] = addresses();
    let peers = format!("1 = http://{peer};");
    // As an environment file of Docker passes them.
    let env = [
        ("BATON_NODE_ID", "\"1\""),
        ("BATON_DATA", "data"),
        ("BATON_HTTP", &http),
        ("BATON_PEERS", &peers),
        ("BATON_TLS_CERT", "'127.0.0.1.pem'"),
        ("BATON_TLS_KEY", "127.0.0.1.key "),
        ("BATON_TLS_CA", "ca.pem"),
        ("BATON_PRINCIPALS", "\"principals\""),
        ("BATON_WAL_SEGMENT_MIB", "16MiB"),
        ("BATON_LOG", "warning,baton=info"),
    ];
    let (done, printed) = dir.run(&["config", "check"], &env);
    assert!(done, "{printed}");

    let mut node = Node::start(&dir, &env);
    let client = Client::new(&http, &dir.0.join("ca.pem"), &ann);
    eventually("the node is ready", || client.call(Method::GET, "/readyz"));
    let metrics = client.call(Method::GET, "/metrics").unwrap();
    for file in ["127.0.0.1.pem", "ca.pem"] {
        let name = "baton_certificate_expiration_timestamp_seconds";
        assert!(metrics.contains(&format!("{name}{{file=\"{file}\"}}")), "{metrics}");
    }
    // A new cluster has nothing to return to.
    eventually("the newest features", || {
        let cluster = client.call(Method::GET, "/v1/cluster").ok()?;
        cluster.contains("\"next_feature_level\":null").then_some(())
    });
    let finished = client.call(Method::POST, "/v1/upgrade/finish").unwrap();
    assert!(finished.contains("feature_level"), "{finished}");

    edit_principals(&dir, &mut node, &http, &client);

    let status = node.0.stop();
    assert!(status.success(), "{status}: {}", dir.log());
}

/// `client` has the only token so far.
fn edit_principals(dir: &Dir, node: &mut Node, http: &str, client: &Client) {
    // SIGHUP reads the files again. An empty file locks nobody out.
    let bob = dir.create_admin("bob");
    node.0.signal(libc::SIGHUP);
    let as_bob = Client::new(http, &dir.0.join("ca.pem"), &bob);
    eventually("the new token", || as_bob.call(Method::GET, "/v1/whoami"));
    let lines = fs::read_to_string(dir.0.join("principals")).unwrap();
    fs::write(dir.0.join("principals"), "").unwrap();
    node.0.signal(libc::SIGHUP);
    eventually("a warning", || dir.log().contains("contains no principal"));
    client.call(Method::GET, "/v1/whoami").unwrap();
    eventually("the metric", || {
        let metrics = client.call(Method::GET, "/metrics").ok()?;
        metrics.contains("baton_file_refused{file=\"principals\"} 1").then_some(())
    });

    // A typo does not keep a deleted token valid.
    let of_ann = lines.lines().next().unwrap();
    fs::write(dir.0.join("principals"), format!("{of_ann}\ncy raed * certificate")).unwrap();
    eventually("the revocation", || {
        as_bob.call(Method::GET, "/v1/whoami").is_err_and(|e| e.contains("UNAUTHENTICATED"))
    });
    client.call(Method::GET, "/v1/whoami").unwrap();
}

#[test]
fn a_quoted_data_directory_is_refused_unless_the_data_is_there() {
    let dir = Dir::new("quoted");
    let [http, peer] = addresses();
    let (quoted, peers) = (format!("\"{}\"", dir.path("volume")), format!("1={peer}"));
    let env = [
        ("BATON_NODE_ID", "1"),
        ("BATON_DATA", &*quoted),
        ("BATON_HTTP", &http),
        ("BATON_PEERS", &peers),
        ("BATON_LOG", "loud"),
    ];
    fs::create_dir(dir.0.join("volume")).unwrap();
    for command in [&["serve"][..], &["config", "check"]] {
        let (done, printed) = dir.run(command, &env);
        assert!(!done && !printed.contains("no errors"), "{printed}");
    }
    let (_, printed) = dir.run(&["serve"], &env);
    assert!(
        printed.contains("is surrounded by quotes") && printed.contains("unknown level"),
        "{printed}"
    );
    assert_eq!(fs::read_dir(dir.0.join("volume")).unwrap().count(), 0);

    // An earlier version has created the directory with the quotes in its name.
    let wrong = dir.0.join(&quoted[..]);
    assert!(wrong.starts_with(&*dir.0), "the path is relative");
    let unquoted = [&env[..1], &[("BATON_DATA", "./here")], &env[2..]].concat();
    let node = Node::start(&dir, &unquoted);
    eventually("the data", || dir.0.join("here/node.json").exists());
    drop(node);
    fs::create_dir_all(wrong.parent().unwrap()).unwrap();
    fs::rename(dir.0.join("here"), &wrong).unwrap();
    let _node = Node::start(&dir, &env);
    eventually("a warning", || dir.log().contains("This node's data is there"));
    eventually("the start", || dir.log().contains("started"));
}

/// The content and the time of the last change of every file below a directory.
fn files(dir: &Path) -> Vec<(PathBuf, std::time::SystemTime, Vec<u8>)> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let read = |path: PathBuf| match path.is_dir() {
        true => files(&path),
        false => {
            let (changed, content) = (path.metadata().unwrap().modified(), fs::read(&path));
            vec![(path, changed.unwrap(), content.unwrap())]
        }
    };
    paths.flat_map(read).collect()
}

#[test]
fn the_directory_of_a_killed_node_yields_the_same_backup_and_is_not_changed() {
    let dir = Dir::new("backup");
    let [http, peer] = addresses();
    let peers = format!("1={peer}");
    let env = [
        ("BATON_NODE_ID", "1"),
        ("BATON_DATA", "data"),
        ("BATON_HTTP", &http),
        ("BATON_PEERS", &peers),
        ("BATON_WAL_SEGMENT_MIB", "1"),
        ("BATON_SERVERS", &http),
    ];
    let node = Node::start(&dir, &env);
    let run = |command: &str| dir.run(&command.split(' ').collect::<Vec<_>>(), &env);
    eventually("a topic", || run("topic declare orders --partitions 2").0);
    let client = HttpClient::new(vec![http.clone()], &Credentials::default()).unwrap();
    let body = br#"{"offsets":[{"topic":"orders","partition":1,"offset":4711}]}"#.to_vec();
    let commit = client.call(Method::PUT, "/v1/groups/g/offsets", Some(body), PATIENCE);
    tokio::runtime::Runtime::new().unwrap().block_on(commit).unwrap();
    eventually("a backup", || run("backup online").0);
    let (done, printed) = run("backup offline --data data");
    assert!(!done && printed.contains("is in use"), "{printed}");
    eventually("the cluster id", || {
        fs::read_to_string(dir.path("data/node.json")).ok()?.contains("cluster").then_some(())
    });
    drop(node);

    let before = files(&dir.0.join("data"));
    let (done, printed) = run("backup --data data offline");
    assert!(done && printed.contains("may lack the latest writes"), "{printed}");
    assert!(files(&dir.0.join("data")) == before);
    let [online, offline] = ["online", "offline"].map(|f| fs::read_to_string(dir.path(f)).unwrap());
    assert!(online.contains("4711"), "{online}");
    assert_eq!(online, offline);

    fs::write(dir.path("data/REFUSED"), "").unwrap();
    let (done, printed) = run("serve");
    assert!(!done && printed.contains("refused at an earlier start"), "{printed}");
}

#[test]
fn a_node_works_and_stops_while_its_log_is_stalled_or_closed() {
    for is_closed in [false, true] {
        let (dir, [http, peer]) = (Dir::new("log"), addresses());
        let options =
            format!("serve --node-id 1 --data d --shards 1 --http {http} --peers 1={peer}");
        let mut command = dir.baton(&Vec::from_iter(options.split(' ')), &[]);
        let mut node = Node(Process::spawn(command.stderr(Stdio::piped())).unwrap());
        node.0.child.stderr.take_if(|_| is_closed);
        let client = Client::plain(&http);
        eventually("the node is ready", || client.call(Method::GET, "/readyz"));
        // The audit log has the path of each request.
        let path = format!("/{}", "x".repeat(15_000));
        eventually("dropped lines", || {
            (0..100).for_each(|_| drop(client.call(Method::POST, &path)));
            let metrics = client.call(Method::GET, "/metrics").ok()?;
            (!metrics.contains("baton_log_dropped_lines_total 0")).then_some(())
        });
        client.send(Method::PUT, "/v1/topics/t", &json!({"partitions": 1})).unwrap();
        assert!(node.0.stop().success());
    }
}

#[test]
fn a_node_with_another_secret_says_that_it_is_refused() {
    let (dir, [first, second]) = (Dir::new("refused"), [addresses(), addresses()]);
    let start = |id: u64, http: &str| {
        fs::write(dir.0.join(format!("s{id}")), format!("the secret of node {id}")).unwrap();
        let own = format!("--node-id {id} --data d{id} --http {http} --secret-file s{id}");
        Node::with_options(&dir, &format!("{own} --peers 1={},2={}", first[1], second[1]))
    };
    let _nodes = [start(1, &first[0]), start(2, &second[0])];
    eventually("the reason", || {
        let (_, printed) = dir.run(&["health", "--local", "--servers", &first[0]], &[]);
        printed.contains(&format!("refused (node 2: {}: the peer refused", second[1])).then_some(())
    });
}
