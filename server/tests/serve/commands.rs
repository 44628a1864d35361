//! Every subcommand honours `-o json` and the documented exit codes.

use super::*;
use std::collections::BTreeSet;

/// These have no result: they run until they are stopped and log, or they write a script.
const WITHOUT_RESULT: [&str; 4] = ["serve", "dev", "run", "completion"];

/// The subcommands that have none of their own, from the manual pages that clap writes.
fn subcommands(dir: &Dir) -> BTreeSet<String> {
    assert!(dir.run(&["manual", "man"], &[]).0);
    let name = |page: fs::DirEntry| {
        let name = page.file_name().into_string().ok()?;
        Some(name.strip_prefix("baton-")?.strip_suffix(".1")?.replace('-', " "))
    };
    let all: Vec<String> =
        dir.0.join("man").read_dir().unwrap().flatten().filter_map(name).collect();
    let is_leaf = |name: &&String| !all.iter().any(|other| other.starts_with(&format!("{name} ")));
    all.iter().filter(is_leaf).cloned().collect()
}

struct Sweep<'a> {
    dir: &'a Dir,
    /// With the scheme in capitals, which is valid in a URL.
    servers: String,
    left: BTreeSet<String>,
}

impl Sweep<'_> {
    fn command(&mut self, line: &str) -> Command {
        self.left.retain(|name| !format!("{line} ").starts_with(&format!("{name} ")));
        let words: Vec<&str> = line.split(' ').chain(["-o", "json"]).collect();
        self.dir.baton(&words, &[("BATON_SERVERS", &self.servers)])
    }

    /// A command prints one JSON value if it succeeds, and one to standard error if it fails.
    fn run(&mut self, line: &str, code: i32) -> Value {
        let Output { status, stdout, stderr } = output(&mut self.command(line));
        let (stdout, stderr) = (String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
        assert_eq!(status.code(), Some(code), "{line}: {stdout}{stderr}");
        match code {
            0 => json_of(line, &stdout),
            _ => {
                assert!(stdout.is_empty(), "{line}: {stdout}");
                failure_of(line, &stderr, code)
            }
        }
    }

    /// Starts a command that writes to the files `stdout` and `stderr`.
    fn spawn(&mut self, line: &str) -> Process {
        let [stdout, stderr] =
            ["stdout", "stderr"].map(|name| File::create(self.dir.path(name)).unwrap());
        Process::spawn(self.command(line).stdout(stdout).stderr(stderr)).unwrap()
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.dir.path(file)).unwrap()
    }

    /// Waits for the first complete line that contains `text`.
    fn wait_for_line(&self, file: &str, text: &str) -> String {
        eventually(&format!("a line with {text:?} in {file}"), || {
            let printed = self.read(file);
            let line =
                printed.split_inclusive('\n').find(|l| l.ends_with('\n') && l.contains(text));
            line.map(|line| line.trim_end().to_owned()).ok_or_else(|| self.read("stderr"))
        })
    }

    /// Starts a command without an end, and reads its first line.
    fn start(&mut self, line: &str) -> Process {
        let process = self.spawn(line);
        json_of(line, &self.wait_for_line("stdout", ""));
        process
    }

    /// Runs a command that adds a node, and starts the node as the command says.
    fn add_node(&mut self, line: &str, id: u64) -> Node {
        let [http, peer] = addresses();
        let mut adding = self.spawn(&format!("{line} {peer}"));
        let start = self.wait_for_line("stderr", "baton serve");
        let peers = start.split(' ').skip_while(|word| *word != "--peers").nth(1).unwrap();
        let options = format!("--node-id {id} --data d{id} --http {http} --peers {peers} --join");
        let node = Node::with_options(self.dir, &options);
        assert!(adding.wait().success(), "{line}: {}", self.read("stderr"));
        json_of(line, &self.read("stdout"));
        node
    }
}

fn json_of(line: &str, printed: &str) -> Value {
    serde_json::from_str(printed).unwrap_or_else(|e| panic!("{line}: {e}: {printed:?}"))
}

fn failure_of(line: &str, stderr: &str, code: i32) -> Value {
    let failure = json_of(line, stderr.lines().last().unwrap_or_default());
    assert!(failure["exit_code"] == code && failure["error"].is_string(), "{line}: {failure}");
    failure
}

/// Commands with their exit codes, in an order in which they work. `g` has the member MEMBER.
const COMMANDS: &[(&str, i32)] = &[
    ("health", 0),
    ("cluster", 0),
    ("status", 0),
    ("stress --html missing/run.html", 1),
    ("node list", 0),
    ("topic list", 0),
    ("topic describe t", 0),
    ("topic describe missing", 4),
    ("group list --sort lag", 0),
    ("group config g --set consumer.session.timeout.ms=300s", 0),
    ("group list", 0),
    ("group describe g", 0),
    ("group why g --since 1h", 0),
    ("group why g --since 1h --member MEMBER --partition t:0", 0),
    ("group history g", 0),
    ("group config g --set offsets.retention.minutes=60", 0),
    ("group config g --set offsets.retention.minutes", 2),
    ("group plan g", 0),
    ("group rebalance g", 0),
    ("group pause g --for 1m", 0),
    ("group resume g", 0),
    ("group repair g", 1),
    ("group drain g --rack r", 0),
    ("member drain g MEMBER", 0),
    ("member drain g MEMBER --cancel", 0),
    ("member remove g MEMBER", 0),
    ("offsets reset idle --topic t --to 1", 1),
    ("offsets reset idle --topic t --to 1 --partitions 0,9 --yes", 1),
    ("offsets list idle", 4),
    ("offsets reset idle --topic t --to 1 --yes", 0),
    ("offsets list idle", 0),
    ("group why idle", 0),
    ("keys add named acme bolt a/b", 0),
    ("keys remove named a/b", 0),
    ("keys set named names --dry-run", 1),
    ("keys set named names --dry-run --force", 0),
    ("keys set named names", 1),
    ("keys set named names --force", 0),
    ("keys list named", 0),
    ("keys list named --removed", 0),
    ("keys describe named cato", 0),
    ("keys describe named typo", 4),
    ("offsets reset named --key cato --to 1 --yes", 0),
    ("keys suspend named cato --reason test --wait", 0),
    ("keys suspend named typo", 4),
    ("keys list named --suspended", 0),
    ("group why named", 0),
    ("offsets delete named --key cato --yes", 0),
    ("keys resume named cato", 0),
    ("group history named --key cato", 0),
    ("group delete named --yes", 1),
    ("backup saved", 0),
    ("restore saved --data restored", 0),
    ("backup saved", 1),
    ("backup --data d1", 2),
    ("restore names --data other", 1),
    ("offsets delete idle --topic t", 0),
    ("offsets delete idle --topic t --yes", 0),
    ("group delete idle", 1),
    ("group delete idle --yes", 0),
    ("topic delete t --yes", 0),
    ("upgrade finish", 0),
    ("token create ann --role read --file principals", 0),
    ("token create ann --role read --groups a --limit-reads=false --file principals", 2),
    ("token create ann --role read --file missing/principals", 1),
    ("certificate node localhost", 1),
    ("certificate client ann", 1),
    ("certificate ca", 0),
    ("certificate ca", 1),
    ("certificate node localhost", 0),
    ("certificate client ann", 0),
    ("config check --config node.toml", 0),
    ("config check --config missing.toml", 1),
    ("health --servers http://127.0.0.1:1,https://127.0.0.1:1", 2),
    ("status --servers http://127.0.0.1:1,https://127.0.0.1:1", 2),
];

/// Commands that name something that does not exist.
const NOT_FOUND: &[&str] = &[
    "group describe x",
    "group why x",
    "group history x",
    "group watch x",
    "group plan x",
    "group rebalance x",
    "group pause x --for 1m",
    "group resume x",
    "group repair x",
    "group drain x --rack r",
    "group delete x --yes",
    "keys list x",
    "keys suspend x a",
    "keys resume x a",
    "member drain g x",
    "member remove g x",
    "offsets list x",
    "offsets reset g --topic x --to 1 --yes",
    "offsets delete x --topic t --yes",
    "topic delete x",
    "node drain 9",
    "node remove 9 --yes",
    "node replace 9 127.0.0.1:1",
];

#[test]
fn every_subcommand_prints_json_and_has_the_documented_exit_codes() {
    let dir = Dir::new("commands");
    let (_node, http) = Node::single(&dir);
    let mut s = Sweep { dir: &dir, servers: format!("HTTP://{http}"), left: subcommands(&dir) };
    fs::write(dir.0.join("node.toml"), "node-id = 1\ndata = 'd'\npeers = '1=127.0.0.1:1'").unwrap();
    fs::write(dir.0.join("names"), "cato\r\n").unwrap();
    s.run("topic declare t --partitions 2", 0);
    drop(s.start("worker --group other --topic t"));
    let join = json!({"member_epoch": 0, "incarnation": "1".repeat(32), "rack": "r",
        "subscribed_topics": ["t"]});
    let client = Client::plain(&http);
    client.extend_sessions("g");
    client.send(Method::POST, "/v1/groups/g/members/MEMBER/heartbeat", &join).unwrap();
    drop(s.start("group watch g"));
    NOT_FOUND.iter().for_each(|line| drop(s.run(line, 4)));
    assert_eq!(s.run("group describe x", 4)["code"], baton_api_types::code::UNKNOWN_GROUP);
    COMMANDS.iter().for_each(|(line, code)| drop(s.run(line, *code)));

    let full_disk = fs::File::create("/dev/full").unwrap();
    let status = Process::spawn(s.command("topic list").stdout(full_disk)).unwrap().wait();
    assert_eq!(status.code(), Some(1), "the output is lost");

    let _others = [s.add_node("node add", 2), s.add_node("node replace 2", 3)];
    s.run("node drain 3", 0);
    s.run("node remove 3 --yes", 0);
    assert_eq!(s.left, WITHOUT_RESULT.map(String::from).into(), "add these to the test");
}

#[test]
fn a_command_says_that_it_cannot_reach_a_cluster_and_keeps_trying() {
    let (dir, [http, peer]) = (Dir::new("unreachable"), addresses());
    let [mut adding, mut worker] = ["keys add g acme", "worker --group w --topic t"].map(|line| {
        let mut command = dir.baton(&Vec::from_iter(line.split(' ')), &[("BATON_SERVERS", &http)]);
        Process::start(&mut command, &dir.0.join(line))
    });
    for process in [&mut adding, &mut worker] {
        let notice = process.wait_for_line("cannot reach a cluster", PATIENCE);
        assert!(notice.contains(&http) && notice.contains("baton dev"), "{notice}");
    }
    let _node =
        Node::with_options(&dir, &format!("--node-id 1 --data d --http {http} --peers 1={peer}"));
    adding.wait_for_success();
}

#[test]
fn wrong_usage_exits_with_2() {
    let dir = Dir::new("usage");
    for name in subcommands(&dir) {
        let words: Vec<&str> = name.split(' ').chain(["--servers=ftp://127.0.0.1:1"]).collect();
        let output = output(&mut dir.baton(&words, &[]));
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{name}: {error}");
        assert!(error.contains("expected HOST:PORT") || error.contains("unexpected"), "{error}");
        for option in ["-o json", "-ojson", "-o=json", "--output json", "--output=json"] {
            let words = Vec::from_iter(words.iter().copied().chain(option.split(' ')));
            failure_of(&name, &dir.run(&words, &[]).1, 2);
        }
    }
}

#[test]
fn a_reset_may_exceed_the_limits_of_one_request() {
    let dir = Dir::new("reset");
    let (_node, servers) = Node::single(&dir);
    let mut s = Sweep { dir: &dir, servers, left: BTreeSet::new() };
    for (topic, partitions) in [("t".into(), 20_001), ("t".repeat(249), 5_000)] {
        s.run(&format!("topic declare {topic} --partitions {partitions}"), 0);
        let reset = s.run(&format!("offsets reset g --topic {topic} --to 5 --yes"), 0);
        assert_eq!(reset["results"].as_array().unwrap().len(), partitions);
        assert_eq!(s.run(&format!("offsets delete g --topic {topic}"), 0)["count"], partitions);
    }
}

#[test]
fn past_rebalances_can_be_narrowed_to_a_key() {
    let dir = Dir::new("past");
    let (_node, servers) = Node::single(&dir);
    let mut s = Sweep { dir: &dir, servers, left: BTreeSet::new() };
    s.run("keys add g acme", 0);
    assert_ne!(s.run("group why g --since 1h --key acme", 0), json!([]));
    assert_eq!(s.run("group why g --since 1h --key bolt", 0), json!([]));
}

#[test]
fn commands_mention_an_unknown_group_and_an_unserved_pool() {
    let dir = Dir::new("notes");
    let (_node, http) = Node::single(&dir);
    let stderr_of = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        let result = output(&mut dir.baton(&words, &[("BATON_SERVERS", &http)]));
        assert!(result.status.success(), "{line}: {result:?}");
        String::from_utf8(result.stderr).unwrap()
    };
    assert!(stderr_of("keys remove g acme").contains("group g does not exist"));
    stderr_of("keys add g acme");
    stderr_of("keys remove g acme");
    assert!(!stderr_of("keys remove g acme").contains("does not exist"));
    assert_eq!(stderr_of("keys add g bolt"), "");
    assert!(stderr_of("keys add g cato --pool EU").contains("No worker serves EU"));
}
