//! `baton stress` passes a short run, and cleans up after itself. The soak has the full runs.

use super::*;
use std::io::Write;

fn start(dir: &Dir, args: &[&str], env: &[(&str, &str)]) -> Process {
    let mut command = dir.baton(&["stress", "--workers=2", "--rate=5", "--dir=runs"], env);
    Process::start(command.args(args), &dir.0.join("stress.log"))
}

fn groups(http: &str) -> Vec<Value> {
    let list = output(&mut launcher::baton(&["group", "list", "-ojson", "--servers", http]));
    serde_json::from_slice(&list.stdout).unwrap()
}

#[test]
fn a_short_run_passes_and_leaves_no_logs() {
    let dir = Dir::new("stress-passed");
    // On a busy machine, a failover can outlast a lease.
    let options = ["--keys=2", "--duration=21s", "--seed=14", "--require-availability=false"];
    let mut stress = start(&dir, &options, &[]);
    let status = stress.wait_within(3 * PATIENCE).unwrap();
    let printed = stress.printed();
    assert!(status.success() && printed.ends_with("verdict: passed\n"), "{printed}");
    let fenced = " 1  commits refused for an old fencing token";
    for part in ["kill worker", "freeze worker", "kill node", fenced, "failover: tested"] {
        assert!(printed.contains(part), "{part}: {printed}");
    }
    assert_eq!(fs::read_dir(dir.path("runs")).unwrap().count(), 0);
}

#[test]
fn the_environment_does_not_select_a_cluster() {
    let dir = Dir::new("stress-temporary");
    let (_node, http) = Node::single(&dir);
    let env = [("BATON_SERVERS", &*http), ("BATON_TOKEN_FILE", "missing"), ("BATON_CA", "missing")];
    let mut stress = start(&dir, &["--keys=2", "--html=run.html"], &env);
    let servers = stress.wait_for_line("temporary cluster at ", PATIENCE);
    stress.wait_for_line("freeze worker", PATIENCE);
    assert!(!servers.contains(&http) && groups(&http).is_empty());
    assert_eq!(stress.stop().code(), Some(1));
    assert!(stress.printed().ends_with("verdict: inconclusive\n"), "{}", stress.printed());
    let page = fs::read_to_string(dir.path("run.html")).unwrap();
    for part in ["Inconclusive", "kill worker", "g0/key-1", "Failover:</b> not tested"] {
        assert!(page.contains(part), "{part}: {page}");
    }
}

#[test]
fn ctrl_c_deletes_only_the_groups_of_the_run() {
    let dir = Dir::new("stress-own");
    let (_node, http) = Node::single(&dir);
    assert!(dir.run(&["keys", "add", "stress-mine", "acme", "--servers", &http], &[]).0);
    let mut stress = start(&dir, &["--servers", &http, "--fault", "touch injected"], &[]);
    eventually("the run has a group", || groups(&http).len() == 2);
    stress.signal(libc::SIGINT);
    assert_eq!(stress.wait().code(), Some(1), "{}", stress.printed());
    let remaining = groups(&http);
    assert_eq!(Vec::from_iter(remaining.iter().map(|group| &group["group"])), ["stress-mine"]);
    assert!(!dir.0.join("injected").exists());
}

#[test]
fn separate_clusters_do_not_pass() {
    let dirs = ["stress-first", "stress-second"].map(Dir::new);
    let [(_first, first), (_second, second)] = dirs.each_ref().map(Node::single);
    let mut stress = start(&dirs[0], &["--servers", &format!("{first},{second}")], &[]);
    let status = stress.wait();
    let printed = stress.printed();
    assert!(status.code() == Some(1) && printed.contains("different clusters"), "{printed}");
    assert!(groups(&first).is_empty() && groups(&second).is_empty());
}

#[test]
fn the_api_token_can_come_from_a_pipe() {
    let dir = Dir::new("stress-pipe");
    let (_node, http) = Node::single(&dir);
    let args = ["stress", "--workers=2", "--rate=5", "--dir=runs", "--servers", &http];
    let mut command = dir.baton(&args, &[("BATON_TOKEN_FILE", "/dev/stdin")]);
    let mut stress = Process::start(command.stdin(Stdio::piped()), &dir.0.join("stress.log"));
    stress.child.stdin.take().unwrap().write_all(b"token\n").unwrap();
    // The first fault waits until the workers have committed.
    stress.wait_for_line("kill worker", PATIENCE);
}

#[test]
fn a_run_that_cannot_start_keeps_the_previous_page() {
    let dir = Dir::new("stress-page");
    fs::write(dir.path("run.html"), "previous").unwrap();
    assert!(!dir.run(&["stress", "--html=run.html", "--dir=run.html"], &[]).0);
    assert_eq!(fs::read_to_string(dir.path("run.html")).unwrap(), "previous");
}
