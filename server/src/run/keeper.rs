//! The keeper: `baton --keeper SETTINGS COMMAND...` runs a command while deadlines keep arriving.
//!
//! Standard input is a socket. It carries [`Deadlines`] from the supervisor, and one [`Outcome`]
//! back. The keeper exits with 0 only when the command and all its descendants are gone. It has one
//! thread and never logs, so a full standard error cannot block it.

use super::{
    preflight::{Facilities, NOT_EXECUTABLE, NOT_FOUND},
    sys::{self, HugePages, KillTimer, Pid, Signal, SignalQueue, Tripwire},
};
use baton_client::clock::{self, MS, Nanos};
use serde::{Deserialize, Serialize};
use std::{
    env::{self, ArgsOs},
    io::{self, ErrorKind, Read},
    os::{
        fd::{AsFd, AsRawFd},
        unix::{net::UnixStream, process::ExitStatusExt},
    },
    process::{Command, ExitCode, ExitStatus, Stdio},
};

/// This binary, even after a package upgrade has replaced its file.
pub(super) const PROGRAM: &str = "/proc/self/exe";
pub(super) const FLAG: &str = "--keeper";
/// SIGKILL comes this long before the lease expires.
const KILL_MARGIN: Nanos = 250 * MS;
/// How often to look for new orphans while killing. Adoption causes no signal.
pub(super) const SWEEP_INTERVAL: Nanos = 50 * MS;

#[derive(Serialize, Deserialize)]
pub(super) struct Settings {
    pub stop_timeout: Nanos,
    pub facilities: Facilities,
    pub huge_pages: HugePages,
}

/// Absolute times, so that a delayed message extends nothing.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct Deadlines {
    /// When to send SIGTERM.
    pub terminate: Nanos,
    /// When everything must be dead.
    pub lease: Nanos,
}

impl Deadlines {
    /// Follows the lease. SIGTERM is due when a fifth of its time remains.
    pub fn renew(&mut self, lease: Nanos) {
        if lease != self.lease {
            let notice = (lease.saturating_sub(clock::now()) / 5).max(KILL_MARGIN);
            *self = Deadlines { terminate: lease.saturating_sub(notice), lease };
        }
    }

    pub fn encode(self) -> [u8; 16] {
        (u128::from(self.terminate) << 64 | u128::from(self.lease)).to_ne_bytes()
    }

    fn decode(bytes: [u8; 16]) -> Deadlines {
        let both = u128::from_ne_bytes(bytes);
        Deadlines { terminate: (both >> 64) as Nanos, lease: both as Nanos }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum Outcome {
    /// The keeper stopped the command, or had no time left to start it.
    Stopped,
    /// As `Stopped`, but processes were still running when their time after SIGTERM ended.
    Killed,
    /// The command exited by itself or could not be executed. The code is what a shell reports.
    Exited { code: u8, reason: String },
    /// The keeper itself failed.
    Failed(String),
}

impl Outcome {
    fn of_exit(status: ExitStatus) -> Outcome {
        let code = status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0)) as u8;
        let signal = status.signal().map(|n| format!(" (signal {n})")).unwrap_or_default();
        Outcome::Exited { code, reason: format!("the command exited with status {code}{signal}") }
    }
}

/// Runs the keeper. Returns None if this process is not one.
pub fn run_if_requested() -> Option<ExitCode> {
    let mut args = env::args_os();
    args.nth(1).filter(|flag| flag == FLAG)?;
    let settings = serde_json::from_slice(args.next()?.as_encoded_bytes()).ok()?;
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned().ok()?);
    let (outcome, code) = match run(&socket, settings, args) {
        Ok(outcome) => (outcome, ExitCode::SUCCESS),
        Err(e) => (Outcome::Failed(e.to_string()), ExitCode::FAILURE),
    };
    // The supervisor may be dead.
    let _ = serde_json::to_writer(&socket, &outcome);
    Some(code)
}

fn run(socket: &UnixStream, settings: Settings, mut args: ArgsOs) -> io::Result<Outcome> {
    let Settings { stop_timeout, facilities, huge_pages } = settings;
    sys::name_keeper();
    socket.set_nonblocking(true)?;
    if facilities.subreaper {
        sys::become_subreaper()?;
    }
    let mut keeper = Keeper {
        socket,
        signals: SignalQueue::new(&[])?,
        timer: facilities.timer.then(KillTimer::new).transpose()?,
        tripwire: facilities.tripwire.then(Tripwire::new).transpose()?,
        deadlines: Deadlines::default(),
    };
    if !keeper.receive() || clock::now() >= keeper.deadlines.terminate {
        return Ok(Outcome::Stopped);
    }
    let mut command = Command::new(args.next().ok_or(ErrorKind::InvalidInput)?);
    command.args(args).stdin(Stdio::null());
    match sys::spawn_command(command, keeper.tripwire.clone(), huge_pages) {
        Ok(pid) => {
            let outcome = keeper.watch(pid, stop_timeout);
            keeper.kill_all(pid);
            Ok(outcome)
        }
        Err(e) => {
            let code = if e.kind() == ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE };
            Ok(Outcome::Exited { code, reason: format!("the command cannot be executed: {e}") })
        }
    }
}

struct Keeper<'a> {
    socket: &'a UnixStream,
    signals: SignalQueue,
    timer: Option<KillTimer>,
    tripwire: Option<Tripwire>,
    deadlines: Deadlines,
}

impl Keeper<'_> {
    /// Reads the newest deadlines. Returns false if the command must be killed immediately.
    fn receive(&mut self) -> bool {
        let mut bytes = [0; 16];
        loop {
            match self.socket.read(&mut bytes) {
                Ok(16) => self.deadlines = Deadlines::decode(bytes),
                Err(e) if e.kind() == ErrorKind::WouldBlock => break,
                _ => return false,
            }
        }
        let lease = self.deadlines.lease;
        clock::now() < lease && self.timer.as_ref().is_none_or(|timer| timer.set(lease).is_ok())
    }

    /// Returns when whatever is left must be killed.
    fn watch(&mut self, command: Pid, stop_timeout: Nanos) -> Outcome {
        // Set by SIGTERM. A later renewal does not cancel the stop.
        let mut stop_by = None;
        while self.receive() {
            let mut exit = None;
            let has_children = sys::reap(|pid, s| exit = exit.or((pid == command).then_some(s)));
            // A shell dies of SIGTERM at once, but its children still get their time.
            if let (Some(status), None) = (exit, stop_by) {
                return Outcome::of_exit(status);
            }
            let now = clock::now();
            if stop_by.is_none() && now >= self.deadlines.terminate {
                sys::signal_group(command, Signal::TERM);
                stop_by = Some(now.saturating_add(stop_timeout));
            }
            let kill_at = self.deadlines.lease.saturating_sub(KILL_MARGIN);
            let next = stop_by.unwrap_or(self.deadlines.terminate).min(kill_at);
            if !has_children {
                break;
            } else if now >= next {
                return Outcome::Killed;
            }
            self.signals.wait(Some(self.socket.as_raw_fd()), next - now);
        }
        Outcome::Stopped
    }

    /// Kills the process group, and then its own children until it has none. Each death makes the
    /// next generation its children.
    fn kill_all(self, command: Pid) {
        match self.tripwire {
            // Unlike an id, the tripwire refers to the right group after the command is reaped.
            Some(tripwire) => drop(tripwire),
            None => sys::signal_group(command, Signal::KILL),
        }
        // From here on, the timer could only interrupt the sweep.
        drop(self.timer);
        while sys::reap(|_, _| {}) {
            for child in sys::list_children().unwrap_or_default() {
                sys::signal(child, Signal::KILL);
            }
            self.signals.wait(None, SWEEP_INTERVAL);
        }
    }
}
