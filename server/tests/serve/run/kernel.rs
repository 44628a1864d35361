//! Containers and emulated kernels.

use super::*;
use libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET, BPF_W};
use std::{io, os::unix::process::CommandExt};

/// A system call, the index of one of its arguments, and that argument's value.
type Call = (libc::c_long, u32, i32);

/// Makes a call do nothing in the new process. With `errno` 0, it reports success.
fn disable(command: &mut Command, (number, index, value): Call, errno: i32) {
    let op = |code: u32, k, jf| libc::sock_filter { code: code as u16, jt: 0, jf, k };
    let mut filter = [
        op(BPF_LD | BPF_W | BPF_ABS, 0, 0),
        op(BPF_JMP | BPF_JEQ, number as u32, 3),
        op(BPF_LD | BPF_W | BPF_ABS, 16 + 8 * index, 0),
        op(BPF_JMP | BPF_JEQ, value as u32, 1),
        op(BPF_RET, libc::SECCOMP_RET_ERRNO | errno as u32, 0),
        op(BPF_RET, libc::SECCOMP_RET_ALLOW, 0),
    ];
    // SAFETY: prctl is async-signal-safe, and only reads the filter.
    unsafe {
        command.pre_exec(move || {
            let program = libc::sock_fprog { len: 6, filter: filter.as_mut_ptr() };
            libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_u64, 0_u64, 0_u64, 0_u64);
            match libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &program) {
                0 => Ok(()),
                _ => Err(io::Error::last_os_error()),
            }
        })
    };
}

#[test]
fn a_missing_facility_is_named_and_best_effort_runs_without_it() {
    let cluster = Cluster::start();
    let facilities = [
        ("PR_SET_CHILD_SUBREAPER", (libc::SYS_prctl, 0, libc::PR_SET_CHILD_SUBREAPER)),
        ("timer_create", (libc::SYS_timer_settime, 1, libc::TIMER_ABSTIME)),
        ("F_SETSIG", (libc::SYS_fcntl, 1, 10)),
    ];
    for ((name, call), errno) in facilities.iter().flat_map(|f| [(f, 0), (f, libc::ENOSYS)]) {
        let group = format!("g{}-{errno}", call.0);
        let start = |option: &str| {
            let mut command = cluster.command(&format!("run --singleton {group}{option} -- sh -c"));
            disable(command.arg(format!("{SLEEPER}; true")), *call, errno);
            Process::start(&mut command, &cluster.dir.0.join(format!("{group}{option}")))
        };
        let mut refused = start("");
        assert_eq!(refused.wait().code(), Some(1));
        let printed = refused.printed();
        assert!(facilities.iter().all(|(n, _)| printed.contains(n) == (n == name)), "{printed}");
        assert!(printed.contains("--best-effort") && !cluster.baton("group list").contains(&group));

        let mut worker = start(" --best-effort");
        worker.wait_for_line(name, PATIENCE);
        let pid = started(&mut worker, &group);
        worker.kill();
        eventually("the command dies", || !is_alive(pid));
    }
}

#[test]
fn process_1_reaps_unrelated_orphans_and_obeys_sigterm() {
    let cluster = Cluster::start();
    let unshare = "exec unshare --map-current-user --pid --kill-child";
    if !output(&mut cluster.shell(&format!("{unshare} --mount-proc true"))).status.success() {
        return baton_testkit::skip("process 1 is not tested: it needs user namespaces").unwrap();
    }
    let run = format!(r#""$0" run --singleton job -- {SLEEPER}"#);
    // With the host's /proc, process ids would name the wrong processes.
    assert_eq!(output(&mut cluster.shell(&format!("{unshare} {run}"))).status.code(), Some(1));

    let script = format!(r#"{unshare} --mount-proc sh -c '(sleep 200 &); exec "$@"' sh {run}"#);
    let mut container = Process::start(&mut cluster.shell(&script), &cluster.dir.0.join("a"));
    started(&mut container, "job");
    let supervisor = children(container.id())[0];
    let orphan = children(supervisor)[0];
    send(&[orphan], SIGKILL);
    eventually("the orphan is reaped", || !children(supervisor).contains(&orphan));
    send(&[supervisor], SIGTERM);
    container.wait_for_success();
}
