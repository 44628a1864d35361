//! `baton run` with real processes. `bench/run_faults.py` measures the same faults.

mod faults;
mod kernel;
mod signals;

use super::*;
use libc::{SIGCONT, SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGSTOP, SIGTERM, SIGUSR1, SIGUSR2};
use std::{
    ffi::OsStr,
    os::unix::{ffi::OsStrExt, fs::PermissionsExt},
    time::Instant,
};

/// Prints its process id and waits. It outlasts every wait of a test.
const SLEEPER: &str = "sh -c 'echo \"started $BATON_KEY $$\"; exec sleep 200'";

struct Cluster {
    node: Node,
    http: String,
    dir: Dir,
}

impl Cluster {
    fn start() -> Cluster {
        let dir = Dir::new("run");
        let (node, http) = Node::single(&dir);
        Cluster { node, http, dir }
    }

    fn command(&self, line: &str) -> Command {
        self.dir.baton(&Vec::from_iter(line.split(' ')), &[("BATON_SERVERS", &self.http)])
    }

    fn baton(&self, line: &str) -> String {
        let output = output(&mut self.command(line));
        assert!(matches!(output.status.code(), Some(0 | 3)), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn worker(&self, name: &str, options: &str, script: &str) -> Process {
        let mut command = self.command(&format!("run {options} -- sh -c"));
        Process::start(command.arg(script), &self.dir.0.join(name))
    }

    /// A shell in which `$0` is the binary.
    fn shell(&self, script: &str) -> Command {
        let mut shell = launcher::command("sh");
        shell.args(["-c", script]).arg(launcher::baton_path());
        shell.env("BATON_SERVERS", &self.http).current_dir(&*self.dir.0);
        shell
    }
}

/// The id of the key's first [`SLEEPER`].
fn started(worker: &mut Process, key: &str) -> u32 {
    worker.wait_for_line(&format!("started {key} "), PATIENCE).parse().unwrap()
}

fn is_alive(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

fn children(pid: u32) -> Vec<u32> {
    let list = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap();
    list.split_whitespace().map(|id| id.parse().unwrap()).collect()
}

fn send(pids: &[u32], signal: i32) {
    for pid in pids {
        // SAFETY: the call accesses no memory.
        unsafe { libc::kill(*pid as i32, signal) };
    }
}

#[test]
fn a_singleton_exits_with_the_status_of_its_command_and_leaves_nothing_behind() {
    let cluster = Cluster::start();
    for (end, code) in [("exit 0", 0), ("exit 7", 7), ("kill -9 $$", 137)] {
        let script = format!("setsid sleep 200 & echo started job $!; {end}");
        let mut worker = cluster.worker(&code.to_string(), "--singleton job", &script);
        assert_eq!(worker.wait().code(), Some(code), "{}", worker.printed());
        assert!(!is_alive(started(&mut worker, "job")));
        assert!(worker.printed().contains("killed processes that outlived the command"));
        let group = Client::plain(&cluster.http).call(Method::GET, "/v1/groups/job").unwrap();
        assert_eq!(group.parse::<Value>().unwrap()["members"], json!([]));
        let why = cluster.baton("group why job");
        assert_eq!(why.contains(&format!("exited with status {code}")), code != 0, "{why}");
    }
}

#[test]
fn a_standby_says_that_it_waits_and_the_failure_of_its_predecessor_is_reported() {
    let cluster = Cluster::start();
    let mut owner = cluster.worker("a", "--singleton job", SLEEPER);
    let pid = started(&mut owner, "job");
    let [mut standby, mut interrupted] = ["b", "c"].map(|name| {
        let mut worker = cluster.worker(name, "--singleton job", SLEEPER);
        worker.wait_for_line("waiting as a standby", PATIENCE);
        worker.signal(SIGUSR1);
        worker
    });
    interrupted.signal(SIGINT);
    assert_eq!(interrupted.wait().code(), Some(130));
    send(&[pid], SIGKILL);
    eventually("a failing key", || cluster.baton("keys list job").contains("with status 137"));
    started(&mut standby, "job");
}

#[test]
fn a_descendant_can_flush_after_the_command_has_exited() {
    let cluster = Cluster::start();
    let script = "(while kill -0 $$; do sleep 0.05; done; echo flushed) & exit 3";
    // A busy machine can use up the time of one attempt.
    eventually("the last line", || {
        let output = output(cluster.command("run --singleton job -- sh -c").arg(script));
        assert_eq!(output.status.code(), Some(3));
        output.stdout == b"flushed\n"
    });
}

#[test]
fn a_command_gets_only_keys_of_its_pool_and_restarts_with_a_new_value() {
    let cluster = Cluster::start();
    cluster.baton("keys add tenants acme --pool eu --value $(false)*");
    cluster.baton("keys add tenants bolt");
    let script = "echo \"started $BATON_KEY=$BATON_VALUE $$\"; exec sleep 200";
    let mut worker = cluster.worker("a", "--keys tenants --pool eu,us", script);
    let old = started(&mut worker, "acme=$(false)*");
    cluster.baton("keys add tenants acme --value blue");
    started(&mut worker, "acme=blue");
    assert!(!is_alive(old) && !worker.printed().contains("started bolt"));
}

#[test]
fn max_backoff_limits_the_pause_before_a_restart() {
    let cluster = Cluster::start();
    cluster.baton("keys add tenants acme");
    // With the default, these starts take over two minutes.
    let worker = cluster.worker("a", "--keys tenants --max-backoff 10ms", "echo attempt");
    eventually("20 starts", || worker.printed().matches("attempt\n").count() >= 20);
}

#[test]
fn mistakes_are_reported_with_their_exit_codes() {
    let cluster = Cluster::start();
    cluster.baton("keys add tenants acme");
    fs::write(cluster.dir.path("script"), "#!/no/such/interpreter\n").unwrap();
    fs::set_permissions(cluster.dir.path("script"), PermissionsExt::from_mode(0o755)).unwrap();
    for (line, code, text) in [
        ("--keys unused -- no-such-program", 127, "was not found"),
        ("--keys unused -- ./log", 126, "not an executable"),
        ("--keys unused -- /", 126, "not an executable"),
        ("--keys unused", 2, "COMMAND"),
        ("-- true", 2, "--singleton"),
        ("--keys unused --singleton unused -- true", 2, "cannot be used with"),
        ("--keys unused --stop-timeout 10 -- true", 2, "30s"),
        ("--keys unused --max-backoff 0s -- true", 2, "above 0"),
        ("--keys unused --max-keys 0 -- true", 2, "--max-keys"),
        ("--singleton tenants -- true", 1, "keys"),
        ("--singleton job -- ./script", 127, "cannot be executed"),
    ] {
        let output = output(&mut cluster.command(&format!("run {line}")));
        let is_explained = String::from_utf8_lossy(&output.stderr).contains(text);
        assert!(output.status.code() == Some(code) && is_explained, "{line}: {output:?}");
    }
    assert!(!cluster.baton("group list").contains("unused"));
}

#[test]
fn the_command_gets_what_it_would_have_without_baton() {
    let cluster = Cluster::start();
    for program in [
        "grep -E '^(SigBlk|SigIgn|THP_enabled|Umask)' /proc/self/status",
        "ls /proc/self/fd",
        "readlink /proc/self/fd/0 /proc/self/cwd",
        "printenv BATON_SERVERS BATON_CA",
        r#"printf '%s|' "$1" '' -- --help '$BATON_KEY'"#,
    ] {
        let [direct, wrapped] = ["", r#""$0" run --singleton job --"#].map(|wrapper| {
            let mut shell = cluster.shell(&format!("trap '' HUP; exec {wrapper} {program}"));
            shell.env("BATON_SERVERS", format!("'{}' ", cluster.http)).env("BATON_CA", "");
            let output = output(shell.arg(OsStr::from_bytes(b"caf\xe9")));
            assert!(output.status.success(), "{program}: {output:?}");
            output.stdout.escape_ascii().to_string()
        });
        assert_eq!(direct, wrapped, "{program}");
    }
}

#[test]
fn a_key_is_only_text_and_limits_are_logged() {
    let (cluster, key) = (Cluster::start(), "a/$(>made);'`>made`");
    cluster.baton(&format!("keys add g {key}"));
    cluster.baton("group config g --set consumer.takeover.timeout.ms=250");
    let script = r#"echo "got $BATON_GROUP $BATON_KEY $BATON_RESOURCE $BATON_FENCING_TOKEN"
                    exec sleep 200"#;
    let mut worker = cluster.worker("a", "--keys g --max-keys 1 --rack east", script);
    let line = format!("got g {key} g/@{} ", key.replace('/', "%2F"));
    let token = worker.wait_for_line(&line, PATIENCE);
    for text in [&format!("(token {token})"), "--max-keys 1", "quick takeover"] {
        worker.wait_for_line(text, PATIENCE);
    }
    let group = Client::plain(&cluster.http).call(Method::GET, "/v1/groups/g").unwrap();
    assert!(group.contains(r#""east""#) && group.contains(r#""max_partitions":1"#), "{group}");
    assert!(!cluster.dir.0.join("made").exists());
}

#[test]
fn a_key_whose_command_exits_is_failing_and_can_be_suspended() {
    let cluster = Cluster::start();
    cluster.baton("keys add g good 0 3");
    let script = format!("[ $BATON_KEY = good ] || exit $BATON_KEY; {SLEEPER}");
    let mut worker = cluster.worker("a", "--keys g", &script);
    let good = started(&mut worker, "good");
    for line in ["keys list g", "group why g"] {
        eventually(line, || {
            let printed = cluster.baton(line);
            let has_both = printed.contains("with status 0") && printed.contains("with status 3");
            has_both.then_some(()).ok_or(printed)
        });
    }
    cluster.baton("keys suspend --wait g 0 3");
    assert!(is_alive(good));
    cluster.baton("keys suspend --wait g good");
    assert!(!is_alive(good) && worker.status().is_none());
}

#[test]
fn children_of_a_shell_get_the_stop_timeout_unless_ctrl_c_is_repeated() {
    let cluster = Cluster::start();
    // `seq` runs first, because SIGTERM would kill it and leave the loop empty.
    let script = r#"sh -c 'all=$(seq 200); trap "echo stopping $$" TERM; echo started job $$
                           for i in $all; do sleep 1 & wait; done'; true"#;
    for (signal, scope, seconds, code) in [
        (SIGTERM, "group", 1, 0),
        (SIGHUP, "group", 1, 0),
        (SIGQUIT, "command", 2, 0),
        (SIGINT, "group", 600, 130),
    ] {
        let options = format!("--singleton job --stop-scope {scope} --stop-timeout {seconds}s");
        // The tests may run under `nohup`.
        let line = format!(r#"exec env --default-signal "$0" run {options} -- sh -c "$1""#);
        let log = cluster.dir.0.join(signal.to_string());
        let mut worker = Process::start(cluster.shell(&line).arg(script), &log);
        let (pid, began) = (started(&mut worker, "job"), Instant::now());
        worker.signal(signal);
        worker.wait_for_line("stopping the commands", PATIENCE);
        if signal == SIGINT {
            worker.wait_for_line(&format!("stopping {pid}"), PATIENCE);
        }
        worker.signal(signal);
        assert_eq!(worker.wait().code(), Some(code));
        assert_eq!(fs::read_to_string(&log).unwrap().contains("did not exit in time"), code == 0);
        assert!(!is_alive(pid) && (signal == SIGINT || began.elapsed().as_secs() >= seconds));
    }
}

#[test]
fn keepers_start_after_the_binary_is_deleted() {
    let cluster = Cluster::start();
    let script = format!(r#"cp "$0" old; exec ./old run --keys g -- {SLEEPER}"#);
    let mut worker = Process::start(&mut cluster.shell(&script), &cluster.dir.0.join("a"));
    cluster.baton("keys add g acme");
    started(&mut worker, "acme");
    fs::remove_file(cluster.dir.path("old")).unwrap();
    cluster.baton("keys add g bolt");
    started(&mut worker, "bolt");
}
