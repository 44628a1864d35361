//! Helpers for the processes that this program starts.

use std::{
    fs,
    os::unix::process::{CommandExt, ExitStatusExt},
    path::Path,
    process::{Child, Command, ExitStatus},
};

/// Makes the kernel kill the child when the thread that starts it ends. Only Linux does this;
/// elsewhere a child survives if this process is killed.
pub fn end_with_parent(command: &mut Command) {
    let parent = std::process::id();
    // SAFETY: between fork and exec the closure makes async-signal-safe calls only.
    unsafe {
        command.pre_exec(move || {
            #[cfg(target_os = "linux")]
            if libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) != 0 {
                return Err(std::io::Error::last_os_error());
            }
            // The parent may have ended before `prctl` took effect.
            if libc::getppid() as u32 != parent {
                return Err(std::io::Error::from_raw_os_error(libc::ESRCH));
            }
            Ok(())
        });
    }
}

/// Sends `signal` to a child that has not been waited for.
pub fn send_signal(child: &Child, signal: i32) {
    // SAFETY: the call accesses no memory. The kernel does not reuse the process id before the
    // child has been waited for.
    unsafe { libc::kill(child.id() as i32, signal) };
}

/// For example `exited with code 1`.
pub fn describe_exit(status: ExitStatus) -> String {
    match (status.signal(), status.code()) {
        (Some(s), _) => format!("was killed by signal {s}"),
        (None, Some(c)) => format!("exited with code {c}"),
        _ => "ended".into(),
    }
}

/// The last lines of a log file, indented.
pub fn tail(path: &Path) -> String {
    let text = fs::read(path).map(|b| String::from_utf8_lossy(&b).into_owned()).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(8)..]
        .iter()
        .map(|l| format!("  {l}"))
        .collect::<Vec<_>>()
        .join("\n")
}
