//! The system calls of `baton run`: through rustix where it has them, otherwise through libc.

pub use rustix::process::{Pid, Signal};

use baton_client::clock::{MS, Nanos};
use rustix::{
    fs::{Access, OFlags},
    process::{self, WaitOptions},
};
use serde::{Deserialize, Serialize};
use std::{
    ffi::{CStr, c_int, c_ulong},
    fs::{self, File},
    io::{self, Read},
    mem::zeroed,
    os::{
        fd::{AsRawFd, FromRawFd, OwnedFd},
        unix::process::{CommandExt, ExitStatusExt},
    },
    path::Path,
    process::{Command, ExitStatus},
    ptr::{null, null_mut},
    sync::Arc,
};
use tokio::io::{Interest, unix::AsyncFd};

/// From `asm-generic/fcntl.h`. The libc crate lacks it.
const F_SETSIG: c_int = 10;

fn check(result: c_int) -> io::Result<c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// Signals an unreaped child, whose id cannot have been reused. Does nothing if the child has
/// switched to another user.
pub fn signal(child: Pid, signal: Signal) {
    let _ = process::kill_process(child, signal);
}

/// As [`signal`], for the process group that the child leads.
pub fn signal_group(child: Pid, signal: Signal) {
    let _ = process::kill_process_group(child, signal);
}

/// Makes orphaned descendants children of this process.
pub fn become_subreaper() -> io::Result<()> {
    Ok(process::set_child_subreaper(Some(process::getpid()))?)
}

/// The children of the calling thread, including zombies.
pub fn list_children() -> io::Result<Vec<Pid>> {
    // The ids of another namespace would name the wrong processes.
    if fs::read_link("/proc/self")? != Path::new(&std::process::id().to_string()) {
        return Err(io::Error::other("/proc belongs to another PID namespace"));
    }
    read_pids("/proc/thread-self/children".as_ref())
}

pub fn read_pids(file: &Path) -> io::Result<Vec<Pid>> {
    let list = fs::read_to_string(file)?;
    Ok(list.split_whitespace().filter_map(|id| Pid::from_raw(id.parse().ok()?)).collect())
}

/// Reaps every child that has exited. Returns whether any children are left.
pub fn reap(mut exited: impl FnMut(Pid, ExitStatus)) -> bool {
    loop {
        match process::wait(WaitOptions::NOHANG) {
            Ok(Some((pid, status))) => exited(pid, ExitStatus::from_raw(status.as_raw())),
            Err(rustix::io::Errno::CHILD) => return false,
            Ok(None) | Err(_) => return true,
        }
    }
}

/// Runs `body` in a child, which exits with 0 if it succeeds. Call it before any thread starts.
pub fn fork(body: impl FnOnce() -> io::Result<()>) -> io::Result<Pid> {
    // SAFETY: no other thread can hold a lock, and the child never returns to the caller.
    unsafe {
        match Pid::from_raw(check(libc::fork())?) {
            Some(child) => Ok(child),
            None => libc::_exit(body().is_err().into()),
        }
    }
}

pub fn wait_for(child: Pid) -> io::Result<ExitStatus> {
    let exited = process::waitpid(Some(child), WaitOptions::empty())?;
    Ok(ExitStatus::from_raw(exited.ok_or(io::ErrorKind::NotFound)?.1.as_raw()))
}

pub fn is_executable(path: &Path) -> bool {
    path.is_file() && rustix::fs::access(path, Access::EXEC_OK).is_ok()
}

/// Starts a keeper with all signals blocked, and out of the terminal's reach.
pub fn spawn_keeper(mut command: Command) -> io::Result<Pid> {
    let prepare = || {
        Signals::all().set_mask()?;
        process::setsid()?;
        // A stopped keeper resumes when the supervisor dies. Its timer is the fallback.
        let _ = process::set_parent_process_death_signal(Some(Signal::CONT));
        Ok(())
    };
    // SAFETY: the closure makes only async-signal-safe calls.
    Ok(Pid::from_child(&unsafe { command.pre_exec(prepare) }.spawn()?))
}

/// Sets the name that `top` shows, which would be `exe`.
pub fn set_name(name: &CStr) {
    let _ = rustix::thread::set_name(name);
}

/// Starts the user's command in a new session. The standard library restores SIGPIPE.
pub fn spawn_command(
    mut command: Command,
    tripwire: Option<Tripwire>,
    huge_pages: HugePages,
) -> io::Result<Pid> {
    let prepare = move || {
        start_session(tripwire.as_ref())?;
        huge_pages.restore();
        Signals::of(&[]).set_mask()
    };
    // SAFETY: the closure makes only async-signal-safe calls.
    Ok(Pid::from_child(&unsafe { command.pre_exec(prepare) }.spawn()?))
}

/// Both ends of a pipe. When one end closes, the kernel notifies the owner of the other end: a
/// process group, with SIGKILL. This happens when the last clone is dropped or its process dies.
///
/// A new child holds both ends until `exec`, so it is killed even if its parent dies before the
/// tripwire is armed.
#[derive(Clone)]
pub struct Tripwire(Arc<[OwnedFd; 2]>);

impl Tripwire {
    pub fn new() -> io::Result<Tripwire> {
        let (reader, writer) = io::pipe()?;
        Ok(Tripwire(Arc::new([reader.into(), writer.into()])))
    }
}

/// Moves this process into a new session and process group, and arms the tripwire for that group.
pub fn start_session(tripwire: Option<&Tripwire>) -> io::Result<()> {
    process::setsid()?;
    for end in tripwire.iter().flat_map(|tripwire| &*tripwire.0) {
        // SAFETY: these calls take no pointers.
        unsafe {
            check(libc::fcntl(end.as_raw_fd(), libc::F_SETOWN, -libc::getpid()))?;
            check(libc::fcntl(end.as_raw_fd(), F_SETSIG, libc::SIGKILL))?;
        }
        rustix::fs::fcntl_setfl(end, OFlags::ASYNC)?;
    }
    Ok(())
}

/// A kernel timer that kills this process, even while it is stopped. Dropping it cancels it.
pub struct KillTimer(libc::timer_t);

impl KillTimer {
    pub fn on_boot_clock() -> io::Result<KillTimer> {
        KillTimer::new(libc::CLOCK_BOOTTIME)
    }

    /// It also fires when the wall clock jumps past its time.
    pub fn on_wall_clock() -> io::Result<KillTimer> {
        KillTimer::new(libc::CLOCK_REALTIME)
    }

    fn new(clock: libc::clockid_t) -> io::Result<KillTimer> {
        // SAFETY: zeroes are valid for both types, and the pointers are valid during the call.
        unsafe {
            let (mut event, mut timer): (libc::sigevent, libc::timer_t) = zeroed();
            (event.sigev_notify, event.sigev_signo) = (libc::SIGEV_SIGNAL, libc::SIGKILL);
            check(libc::timer_create(clock, &mut event, &mut timer))?;
            Ok(KillTimer(timer))
        }
    }

    pub fn set(&self, at: Nanos) -> io::Result<()> {
        // Zero would disarm the timer.
        let at = std::time::Duration::from_nanos(at.max(1));
        // SAFETY: zeroes are valid, the timer exists, and the pointer is valid during the call.
        unsafe {
            let mut time: libc::itimerspec = zeroed();
            time.it_value.tv_sec = at.as_secs() as _;
            time.it_value.tv_nsec = at.subsec_nanos() as _;
            check(libc::timer_settime(self.0, libc::TIMER_ABSTIME, &time, null_mut())).map(drop)
        }
    }
}

impl Drop for KillTimer {
    fn drop(&mut self) {
        // SAFETY: the timer exists.
        unsafe { libc::timer_delete(self.0) };
    }
}

/// A process's setting for transparent huge pages.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct HugePages(c_ulong);

impl HugePages {
    const UNUSED: c_ulong = 0;

    pub fn current() -> HugePages {
        let zero = HugePages::UNUSED;
        // SAFETY: this option takes no pointers.
        let setting = unsafe { libc::prctl(libc::PR_GET_THP_DISABLE, zero, zero, zero, zero) };
        HugePages(setting.try_into().unwrap_or(0))
    }

    /// If the call fails, it has also failed to change the setting in `main`.
    fn restore(self) {
        let (disabled, flags, zero) = (self.0 & 1, self.0 & !1, HugePages::UNUSED);
        // SAFETY: this option takes no pointers.
        unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, disabled, flags, zero, zero) };
    }
}

struct Signals(libc::sigset_t);

impl Signals {
    fn of(signals: &[Signal]) -> Signals {
        // SAFETY: the calls access only the set.
        unsafe {
            let mut set = zeroed();
            libc::sigemptyset(&mut set);
            for signal in signals {
                libc::sigaddset(&mut set, signal.as_raw());
            }
            Signals(set)
        }
    }

    fn all() -> Signals {
        let mut all = Signals::of(&[]);
        // SAFETY: the call accesses only the set.
        unsafe { libc::sigfillset(&mut all.0) };
        all
    }

    fn set_mask(&self) -> io::Result<()> {
        // SAFETY: the call only reads the set.
        check(unsafe { libc::sigprocmask(libc::SIG_SETMASK, &self.0, null_mut()) }).map(drop)
    }
}

pub fn is_ignored(signal: Signal) -> bool {
    // SAFETY: the call only writes the action, for which zeroes are valid.
    unsafe {
        let mut action: libc::sigaction = zeroed();
        libc::sigaction(signal.as_raw(), null(), &mut action);
        action.sa_sigaction == libc::SIG_IGN
    }
}

/// A non-blocking `signalfd`.
pub struct SignalQueue(File);

impl SignalQueue {
    /// Queues SIGCHLD and `others`. Call it before any thread starts: threads inherit the mask.
    pub fn new(others: &[Signal]) -> io::Result<SignalQueue> {
        let Signals(set) = Signals::of(&[others, &[Signal::CHILD]].concat());
        // SAFETY: the calls only read the set, and the new descriptor has no other owner.
        unsafe {
            // If the parent left SIGCHLD ignored, the kernel would discard every exit status.
            libc::signal(libc::SIGCHLD, libc::SIG_DFL);
            check(libc::sigprocmask(libc::SIG_BLOCK, &set, null_mut()))?;
            let fd = check(libc::signalfd(-1, &set, libc::SFD_NONBLOCK | libc::SFD_CLOEXEC))?;
            Ok(SignalQueue(File::from_raw_fd(fd)))
        }
    }

    pub fn register(self) -> io::Result<AsyncFd<SignalQueue>> {
        // SAFETY: the queue owns its descriptor and never replaces it.
        Ok(unsafe { AsyncFd::register_with_interest(self, Interest::READABLE) }?)
    }

    pub fn pop(&self) -> io::Result<Signal> {
        let mut info = [0; size_of::<libc::signalfd_siginfo>()];
        (&self.0).read_exact(&mut info)?;
        let number = i32::from_ne_bytes([info[0], info[1], info[2], info[3]]);
        Ok(Signal::from_named_raw(number).ok_or(io::ErrorKind::InvalidData)?)
    }

    /// Waits at most `limit` for a signal or for `input`. Returns the queued signals.
    pub fn wait(&self, input: Option<c_int>, limit: Nanos) -> Vec<Signal> {
        let watch = |fd| libc::pollfd { fd, events: libc::POLLIN, revents: 0 };
        let mut watched = [self.as_raw_fd(), input.unwrap_or(-1)].map(watch);
        // The kernel may oversleep by 0.1 %, so a long wait is split.
        let ms = limit.div_ceil(MS).min(10_000) as c_int;
        // SAFETY: the array has two entries. After an error, the caller only wakes up early.
        unsafe { libc::poll(watched.as_mut_ptr(), 2, ms) };
        std::iter::from_fn(|| self.pop().ok()).collect()
    }
}

impl AsRawFd for SignalQueue {
    fn as_raw_fd(&self) -> c_int {
        self.0.as_raw_fd()
    }
}
