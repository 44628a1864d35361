//! Which process gets which signal, and the exit code that follows.

use super::*;

/// Prints each signal that it gets. Every argument names one more generation.
const LISTENER: &str = r#"
    name=$1; shift; all=$(seq 200)
    for signal in TERM USR1 USR2; do trap "echo $name got $signal" $signal; done
    [ $# = 0 ] || sh listener "$@" &
    echo started $name $$
    for i in $all; do sleep 1 & wait $!; done"#;

#[test]
fn each_process_gets_one_sigterm_and_only_the_command_gets_other_signals() {
    let cluster = Cluster::start();
    fs::write(cluster.dir.path("listener"), LISTENER).unwrap();
    for (scope, option) in [("group", " --stop-scope group"), ("command", "")] {
        let options = format!("--singleton job --stop-timeout 10m{option}");
        let mut worker = cluster.worker(scope, &options, "exec sh listener top middle bottom");
        let [top, middle, bottom] = ["top", "middle", "bottom"].map(|n| started(&mut worker, n));
        for (signal, name) in [(SIGUSR1, "USR1"), (SIGTERM, "TERM"), (SIGUSR2, "USR2")] {
            worker.signal(signal);
            worker.wait_for_line(&format!("top got {name}"), PATIENCE);
        }
        if scope == "group" {
            worker.wait_for_line("middle got TERM", PATIENCE);
        }
        // This makes an orphan while the command is still running.
        send(&[middle], SIGKILL);
        worker.wait_for_line("bottom got TERM", PATIENCE);
        send(&[top, bottom], SIGKILL);
        worker.wait_for_success();
        let printed = worker.printed();
        let counts = ["top got", "middle got", "bottom got"].map(|t| printed.matches(t).count());
        assert_eq!(counts, [3, usize::from(scope == "group"), 1], "{printed}");
    }
}

#[test]
fn only_an_interrupted_singleton_reports_that_its_command_did_not_succeed() {
    let cluster = Cluster::start();
    cluster.baton("keys add keys acme");
    for (mode, trap, interrupted) in [
        ("singleton", "exit 0", 0),
        ("singleton", "exit 3", 130),
        ("singleton", "-", 130),
        ("keys", "exit 3", 0),
    ] {
        for (signal, code) in [(SIGINT, interrupted), (SIGTERM, 0), (SIGQUIT, 0)] {
            let script = format!("trap '{trap}' TERM; {SLEEPER} & wait");
            let name = format!("{mode} {trap} {signal}");
            let mut worker = cluster.worker(&name, &format!("--{mode} {mode}"), &script);
            started(&mut worker, if mode == "keys" { "acme" } else { mode });
            worker.signal(signal);
            assert_eq!(worker.wait().code(), Some(code), "{name}: {}", worker.printed());
            assert_eq!(worker.printed().contains("while it was stopping"), trap == "exit 3");
        }
    }
    assert!(!cluster.baton("group why singleton").contains("exited"), "a stop is not a failure");
}
