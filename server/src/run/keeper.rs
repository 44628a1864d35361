//! The keeper: `baton --keeper SETTINGS COMMAND...` runs a command while deadlines keep arriving.
//!
//! Standard input is a socket. It carries [`Deadlines`] from the supervisor, and one [`Outcome`]
//! back. The keeper exits with 0 only when the command and all its descendants are gone. It has one
//! thread and never logs, so a full standard error cannot block it.

use super::{
    StopScope,
    preflight::{Facilities, NOT_EXECUTABLE, NOT_FOUND},
    sys::{self, HugePages, KillTimer, Pid, Signal, SignalQueue, Tripwire},
    tree,
};
use baton_client::clock::{self, MS, Nanos};
use serde::{Deserialize, Serialize};
use std::{
    collections::HashSet,
    env::{self, ArgsOs},
    ffi::CStr,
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
/// Without "baton", so that `pkill -9 baton` leaves the keeper alive to clean up.
pub(super) const NAME: &CStr = c"lease-keeper";
/// The signals that are passed on to the command.
pub(super) const FORWARDED: [Signal; 2] = [Signal::USR1, Signal::USR2];
/// How long descendants, such as a log filter, may outlive a command that exits by itself.
const FLUSH_TIMEOUT: Nanos = 1_000 * MS;
/// SIGKILL comes this long before the lease expires.
const KILL_MARGIN: Nanos = 250 * MS;
/// How often to look for new orphans during a stop. Adoption causes no signal.
pub(super) const SWEEP_INTERVAL: Nanos = 50 * MS;

#[derive(Serialize, Deserialize)]
pub(super) struct Settings {
    pub stop_timeout: Nanos,
    pub stop_scope: StopScope,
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
    /// The same on the wall clock, which alone advances while a container is checkpointed.
    wall_lease: Nanos,
}

impl Deadlines {
    /// Follows the lease. SIGTERM is due when a fifth of its time remains.
    pub fn renew(&mut self, read_lease: impl FnOnce() -> Nanos) {
        // In this order, a jump between the readings cannot lengthen the lease.
        let (wall, lease) = (clock::wall(), read_lease());
        if lease != self.lease {
            let left = lease.saturating_sub(clock::now());
            let terminate = lease.saturating_sub((left / 5).max(KILL_MARGIN));
            *self = Deadlines { terminate, lease, wall_lease: wall.saturating_add(left) };
        }
    }

    pub fn encode(self) -> Vec<u8> {
        [self.terminate, self.lease, self.wall_lease].map(Nanos::to_ne_bytes).concat()
    }

    fn decode(words: [[u8; 8]; 3]) -> Deadlines {
        let [terminate, lease, wall_lease] = words.map(Nanos::from_ne_bytes);
        Deadlines { terminate, lease, wall_lease }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum Outcome {
    /// The keeper stopped the command, or had no time left to start it.
    Stopped {
        /// What a shell would report, if the command has exited.
        code: Option<u8>,
        /// Processes were still running when their time after SIGTERM ended.
        is_overdue: bool,
    },
    /// The command exited by itself or could not be executed. The code is what a shell reports.
    Exited { code: u8, reason: String, has_killed_descendants: bool },
    /// The keeper itself failed.
    Failed(String),
}

fn shell_code(status: ExitStatus) -> u8 {
    status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0)) as u8
}

impl Outcome {
    pub const NOT_STARTED: Outcome = Outcome::Stopped { code: None, is_overdue: false };

    pub fn is_success(&self) -> bool {
        matches!(self, Outcome::Stopped { code: Some(0), .. } | Outcome::Exited { code: 0, .. })
    }

    fn of_exit(status: ExitStatus, has_killed_descendants: bool) -> Outcome {
        let code = shell_code(status);
        let signal = status.signal().map(|n| format!(" (signal {n})")).unwrap_or_default();
        Outcome::Exited {
            code,
            reason: format!("the command exited with status {code}{signal}"),
            has_killed_descendants,
        }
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
    let Settings { stop_timeout, stop_scope, facilities, huge_pages } = settings;
    sys::set_name(NAME);
    socket.set_nonblocking(true)?;
    if facilities.subreaper {
        sys::become_subreaper()?;
    }
    let mut keeper = Keeper {
        socket,
        signals: SignalQueue::new(&FORWARDED)?,
        timers: match facilities.timer {
            true => Some((KillTimer::on_boot_clock()?, KillTimer::on_wall_clock()?)),
            false => None,
        },
        tripwire: facilities.tripwire.then(Tripwire::new).transpose()?,
        deadlines: Deadlines::default(),
    };
    if !keeper.receive() || clock::now() >= keeper.deadlines.terminate {
        return Ok(Outcome::NOT_STARTED);
    }
    let mut command = Command::new(args.next().ok_or(ErrorKind::InvalidInput)?);
    command.args(args).stdin(Stdio::null());
    match sys::spawn_command(command, keeper.tripwire.clone(), huge_pages) {
        Ok(pid) => {
            let outcome = keeper.watch(Processes::new(pid), stop_timeout, stop_scope);
            keeper.kill_all(pid);
            Ok(outcome)
        }
        Err(e) => {
            let code = if e.kind() == ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE };
            Ok(Outcome::Exited {
                code,
                reason: format!("the command cannot be executed: {e}"),
                has_killed_descendants: false,
            })
        }
    }
}

/// The keeper's children: the command and the adopted orphans.
struct Processes {
    command: Pid,
    /// Set when the command is reaped. Its id can then be reused.
    status: Option<ExitStatus>,
    /// The unreaped children that have got their own SIGTERM.
    terminated: HashSet<Pid>,
}

impl Processes {
    fn new(command: Pid) -> Processes {
        Processes { command, status: None, terminated: HashSet::new() }
    }

    fn running_command(&self) -> Option<Pid> {
        self.status.is_none().then_some(self.command)
    }

    /// Returns whether any children are left.
    fn reap(&mut self) -> bool {
        sys::reap(|pid, status| {
            self.terminated.remove(&pid);
            self.status = self.status.or((pid == self.command).then_some(status));
        })
    }

    /// Signals no child twice, because many programs abort on a second SIGTERM.
    fn terminate_each(&mut self) {
        let children = sys::list_children().unwrap_or_default();
        for child in self.running_command().into_iter().chain(children) {
            if self.terminated.insert(child) {
                sys::signal(child, Signal::TERM);
            }
        }
    }
}

struct Keeper<'a> {
    socket: &'a UnixStream,
    signals: SignalQueue,
    /// On the boot clock and on the wall clock.
    timers: Option<(KillTimer, KillTimer)>,
    tripwire: Option<Tripwire>,
    deadlines: Deadlines,
}

impl Keeper<'_> {
    /// Reads the newest deadlines. Returns false if the command must be killed immediately.
    fn receive(&mut self) -> bool {
        let mut words = [[0; 8]; 3];
        loop {
            match self.socket.read(words.as_flattened_mut()) {
                Ok(24) => self.deadlines = Deadlines::decode(words),
                Err(e) if e.kind() == ErrorKind::WouldBlock => break,
                _ => return false,
            }
        }
        let Deadlines { lease, wall_lease, .. } = self.deadlines;
        let arm = |(boot, wall): &(KillTimer, KillTimer)| boot.set(lease).and(wall.set(wall_lease));
        clock::now() < lease
            && clock::wall() < wall_lease
            && self.timers.as_ref().is_none_or(|timers| arm(timers).is_ok())
    }

    /// Returns when whatever is left must be killed.
    fn watch(
        &mut self,
        mut processes: Processes,
        stop_timeout: Nanos,
        scope: StopScope,
    ) -> Outcome {
        // Set by SIGTERM or by the command's own exit. A later renewal does not cancel the stop.
        let mut stop_by = None;
        let (mut is_terminating, mut is_overdue) = (false, false);
        // A shell dies of SIGTERM at once, but its children still get their time.
        while self.receive() && processes.reap() {
            let now = clock::now();
            if stop_by.is_none() && processes.status.is_some() {
                stop_by = Some(now.saturating_add(FLUSH_TIMEOUT.min(stop_timeout)));
            } else if stop_by.is_none() && now >= self.deadlines.terminate {
                (stop_by, is_terminating) = (Some(now.saturating_add(stop_timeout)), true);
                if scope == StopScope::Group {
                    sys::signal_group(processes.command, Signal::TERM);
                }
            }
            let kill_at = self.deadlines.lease.saturating_sub(KILL_MARGIN);
            let next = stop_by.unwrap_or(self.deadlines.terminate).min(kill_at);
            let mut pause = next.saturating_sub(now);
            if is_terminating && scope == StopScope::Command {
                processes.terminate_each();
                pause = pause.min(SWEEP_INTERVAL);
            }
            if pause == 0 {
                is_overdue = true;
                break;
            }
            for signal in self.signals.wait(Some(self.socket.as_raw_fd()), pause) {
                if let Some(command) = processes.running_command()
                    && FORWARDED.contains(&signal)
                {
                    sys::signal(command, signal);
                }
            }
        }
        match processes.status {
            Some(status) if !is_terminating => Outcome::of_exit(status, is_overdue),
            status => Outcome::Stopped { code: status.map(shell_code), is_overdue },
        }
    }

    /// Kills the process group, and then all descendants until none is left.
    fn kill_all(self, command: Pid) {
        match self.tripwire {
            // Unlike an id, the tripwire refers to the right group after the command is reaped.
            Some(tripwire) => drop(tripwire),
            None => sys::signal_group(command, Signal::KILL),
        }
        // From here on, the timers could only interrupt the sweep.
        drop(self.timers);
        while sys::reap(|_, _| {}) {
            sys::list_children().unwrap_or_default().into_iter().for_each(tree::kill);
            self.signals.wait(None, SWEEP_INTERVAL);
        }
    }
}
