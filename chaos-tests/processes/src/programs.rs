//! Starts programs and finds free ports for them.

use std::{
    fs::OpenOptions,
    net::TcpListener,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU16, Ordering},
};

pub(crate) fn spawn(mut c: Command, log: &Path) -> Child {
    let out = OpenOptions::new().create(true).append(true).open(log).expect("log");
    c.stdin(Stdio::null()).stdout(out.try_clone().expect("log")).stderr(out);
    // SAFETY: prctl is async-signal-safe. The kernel kills the child when the thread of the test
    // ends.
    unsafe {
        c.pre_exec(|| {
            libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
            Ok(())
        })
    };
    c.spawn().unwrap_or_else(|e| panic!("{c:?}: {e}"))
}

pub(crate) fn send_signal(c: &Child, signal: i32) {
    // SAFETY: no memory is involved; the child has not been waited for, so the pid is still its
    // own.
    unsafe { libc::kill(c.id() as i32, signal) };
}

/// The folder of the binaries. Builds `baton` if necessary.
pub fn bins(one_of_them: &str) -> PathBuf {
    let folder = Path::new(one_of_them).parent().expect("target folder").to_path_buf();
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    // Cargo also runs if the file exists, because an outdated binary would be tested otherwise.
    let built = baton_testkit::without_package(&mut Command::new(cargo))
        .args(["build", "-q", "-p", "baton-server"])
        .status();
    assert!(
        folder.join("baton").exists(),
        "{} is missing; run cargo build -p baton-server ({built:?})",
        folder.join("baton").display()
    );
    folder
}

/// Free ports below the range of outgoing connections, so that a killed node finds its port free
/// again. They are also below 29,000, where the tests with Kafka have fixed ports.
/// `BATON_FIRST_PORT` sets where the search begins.
pub fn free_ports(n: usize) -> Vec<u16> {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let chosen = std::env::var("BATON_FIRST_PORT").ok().and_then(|port| port.parse().ok());
    let first = chosen.unwrap_or(17_000 + (std::process::id() as u16 % 853) * 14).max(17_000);
    let mut ports = Vec::new();
    while ports.len() < n {
        // Never returns a port twice, because it may not be in use yet.
        let port = 17_000 + (first - 17_000 + NEXT.fetch_add(1, Ordering::Relaxed)) % 12_000;
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            ports.push(port);
        }
    }
    ports
}

/// User and system time of a process, ms.
pub fn cpu_ms(pid: u32) -> f64 {
    let text = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let fields: Vec<&str> = text.rsplit(')').next().unwrap_or("").split_whitespace().collect();
    let ticks = |i: usize| fields.get(i).and_then(|f| f.parse::<f64>().ok()).unwrap_or(0.0);
    // Fields 14 and 15 of the whole line; the clock tick is 10 ms on Linux.
    (ticks(11) + ticks(12)) * 10.0
}
