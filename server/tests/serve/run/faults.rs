//! Nothing that a command started is alive when its successor starts.

use super::*;

/// The key selects the shape of the process tree. All its processes inherit the key's lock.
fn locking_script() -> String {
    format!(
        "exec 9>$BATON_GROUP.$BATON_KEY; flock -n 9 || echo OVERLAP $BATON_KEY
         case $BATON_KEY in
             program) exec {SLEEPER};;
             script) {SLEEPER};;
             stubborn) trap '' TERM HUP IO; {SLEEPER};;
             setsid) setsid {SLEEPER};;
             timeout) timeout 200 {SLEEPER};;
         esac; true"
    )
}

/// The last two leave the command's process group.
const SHAPES: [&str; 5] = ["program", "script", "stubborn", "setsid", "timeout"];

fn hand_over(cluster: &Cluster, scope: &str, to_supervisor: i32, to_keepers: Option<i32>) {
    let group = format!("{scope}{to_supervisor}-{}", to_keepers.unwrap_or(0));
    let have_both_failed = to_supervisor != SIGTERM && to_keepers.is_some();
    let shapes = if have_both_failed { &SHAPES[..3] } else { &SHAPES };
    cluster.baton(&format!("group config {group} --set consumer.session.timeout.ms=8s"));
    cluster.baton(&format!("keys add {group} {}", shapes.join(" ")));
    let start = |name: &str| {
        let options = format!("--keys {group} --stop-scope {scope} --stop-timeout 500ms");
        let mut worker = cluster.worker(&format!("{group}-{name}"), &options, &locking_script());
        shapes.iter().for_each(|key| _ = started(&mut worker, key));
        worker
    };
    let mut old = start("old");
    if let Some(signal) = to_keepers {
        if have_both_failed {
            old.signal(SIGSTOP);
        }
        send(&children(old.id()), signal);
    }
    old.signal(to_supervisor);
    let printed = start("new").printed() + &old.printed();
    assert!(!printed.contains("OVERLAP"), "{group}: {printed}");
}

#[test]
fn no_signal_to_the_supervisor_or_the_keepers_causes_an_overlap() {
    let cluster = &Cluster::start();
    std::thread::scope(|scope| {
        for to_supervisor in [SIGTERM, SIGKILL, SIGSTOP] {
            for to_keepers in [None, Some(SIGKILL), Some(SIGSTOP)] {
                for stop_scope in ["group", "command"] {
                    scope.spawn(move || hand_over(cluster, stop_scope, to_supervisor, to_keepers));
                }
            }
        }
    });
}

/// A traced process stops before it exits. Like one that is stuck in I/O, it keeps its children.
#[test]
fn a_parent_that_outlives_sigkill_does_not_shield_its_children() {
    let cluster = Cluster::start();
    for victim in ["supervisor", "keeper"] {
        let script = format!("echo started parent $$; setsid timeout 200 {SLEEPER}; true");
        let mut worker = cluster.worker(victim, &format!("--singleton {victim}"), &script);
        let [parent, child] = ["parent", victim].map(|name| started(&mut worker, name));
        let options = libc::PTRACE_O_TRACEEXIT as usize;
        // SAFETY: this request accesses no memory. The tracing ends with this thread.
        if unsafe { libc::ptrace(libc::PTRACE_SEIZE, parent, 0_usize, options) } != 0 {
            return baton_testkit::skip("a stuck parent is not tested: it needs ptrace").unwrap();
        }
        let keeper = children(worker.id())[0];
        for file in ["comm", "cmdline"] {
            let name = fs::read_to_string(format!("/proc/{keeper}/{file}")).unwrap();
            assert!(!name.contains("baton"), "`pkill baton` would match {name}");
        }
        send(&[if victim == "keeper" { keeper } else { worker.id() }], SIGKILL);
        eventually("the child dies", || !is_alive(child));
        assert!(is_alive(parent));
    }
}

#[test]
fn a_killed_keeper_is_replaced_and_only_its_own_processes_die() {
    let cluster = Cluster::start();
    cluster.baton("keys add g setsid");
    let script = r#"sleep 200 & echo started sidecar $!; exec "$0" run --keys g -- sh -c "$1""#;
    let log = cluster.dir.0.join("a");
    let mut worker = Process::start(cluster.shell(script).arg(locking_script()), &log);
    let [sidecar, _] = ["sidecar", "setsid"].map(|key| started(&mut worker, key));
    let keeper = children(worker.id()).into_iter().find(|pid| *pid != sidecar).unwrap();
    cluster.baton("keys add g program");
    let other = started(&mut worker, "program");
    send(&[keeper], SIGKILL);
    eventually("a restart", || worker.printed().matches("started setsid").count() > 1);
    assert!(is_alive(sidecar) && is_alive(other) && !worker.printed().contains("OVERLAP"));
    send(&[sidecar], SIGKILL);
}

#[test]
fn a_singleton_restarts_after_a_late_renewal_and_after_a_lost_lease() {
    let mut cluster = Cluster::start();
    cluster.baton("group config job --set consumer.session.timeout.ms=6s");
    let mut worker = cluster.worker("a", "--singleton job", SLEEPER);
    let last = |worker: &Process| {
        worker.printed().rsplit_once("started job ")?.1.split_once('\n')?.0.parse().ok()
    };
    let running =
        |worker: &Process| eventually("a start", || last(worker).filter(|p| is_alive(*p)));
    for is_lost in [false, true] {
        let pid = running(&worker);
        cluster.node.0.signal(SIGSTOP);
        eventually("the command stops", || !is_alive(pid));
        if is_lost {
            worker.wait_for_line("lost job", PATIENCE);
        }
        cluster.node.0.signal(SIGCONT);
    }
    running(&worker);
    assert!(worker.stop().success());
}

/// After a checkpoint, only the wall clock has passed the deadline. The test plays the supervisor,
/// because it cannot set that clock.
#[test]
fn the_kernel_kills_a_command_when_the_wall_clock_passes_its_deadline() {
    use baton_client::clock::{self, MS};
    use std::{io::Write, os::fd::OwnedFd, os::unix::net::UnixStream};

    let dir = Dir::new("wall-clock");
    let facilities = json!({"subreaper": true, "timer": true, "tripwire": true});
    let settings = json!({"stop_timeout": 0, "stop_scope": "Group", "facilities": facilities, "huge_pages": 0});
    // On a busy machine, the keeper can notice the deadline before it has set its timer.
    let mut attempt = 0;
    eventually("the timer fires", || {
        attempt += 1;
        let (mut socket, input) = UnixStream::pair().unwrap();
        let mut send_wall_lease = |ms: u64| {
            let far = clock::now() + 3_600_000 * MS;
            let deadlines = [far, far, clock::wall() + ms * MS].map(u64::to_ne_bytes);
            socket.write_all(&deadlines.concat()).unwrap();
        };
        send_wall_lease(3_600_000);
        let arguments = ["--keeper", &settings.to_string(), "sh", "-c", SLEEPER];
        let mut command = dir.baton(&arguments, &[("BATON_KEY", "job")]);
        let log = dir.0.join(attempt.to_string());
        let mut keeper = Process::start(command.stdin(OwnedFd::from(input)), &log);
        let pid = started(&mut keeper, "job");
        send_wall_lease(300);
        let was_killed = keeper.wait().code().is_none();
        eventually("the command dies", || !is_alive(pid));
        was_killed
    });
}
