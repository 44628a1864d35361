//! Checks the command and the kernel before the supervisor joins.

use super::sys::{self, KillTimer, Signal, Tripwire};
use baton_client::clock::{self, MS};
use serde::{Deserialize, Serialize};
use std::{
    env, ffi::OsStr, io, os::unix::process::ExitStatusExt, path::PathBuf, thread::sleep,
    time::Duration,
};

/// A shell's exit codes for a command that it cannot start.
pub const NOT_EXECUTABLE: u8 = 126;
pub const NOT_FOUND: u8 = 127;

/// How long a dummy child waits to be killed.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Looks the program up as `execvp` does. The error has the exit code and the reason.
pub fn find_program(program: &OsStr) -> Result<(), (u8, &'static str)> {
    let candidates = if program.is_empty() || program.as_encoded_bytes().contains(&b'/') {
        vec![PathBuf::from(program)]
    } else {
        let path = env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
        env::split_paths(&path).map(|dir| dir.join(program)).collect()
    };
    if candidates.iter().any(|path| sys::is_executable(path)) {
        Ok(())
    } else if candidates.iter().any(|path| path.exists()) {
        Err((NOT_EXECUTABLE, "is not an executable file; check its permissions"))
    } else {
        Err((NOT_FOUND, "was not found; check PATH, or use `sh -c` for a shell command"))
    }
}

/// Which kernel facilities work. Only `--best-effort` runs without all of them.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Facilities {
    pub subreaper: bool,
    pub timer: bool,
    pub tripwire: bool,
}

impl Facilities {
    /// Tries each facility on a dummy child, because an emulated kernel can accept a call and
    /// ignore it. Call it before any thread starts.
    pub fn probe() -> io::Result<Facilities> {
        let run = |probe: fn() -> io::Result<()>| sys::wait_for(sys::fork(probe)?);
        let killed = Some(Signal::KILL.as_raw());
        Ok(Facilities {
            subreaper: run(adopt_orphan)?.success(),
            timer: run(die_by_timer)?.signal() == killed,
            tripwire: run(die_by_tripwire)?.signal() == killed,
        })
    }

    /// Names each missing facility and its consequence. None if all of them work.
    pub fn describe_missing(self) -> Option<String> {
        let all = [
            (
                self.subreaper,
                "PR_SET_CHILD_SUBREAPER or /proc/thread-self/children does not work, so a \
                 process that leaves the command's process group is never stopped",
            ),
            (
                self.timer,
                "timer_create with CLOCK_BOOTTIME does not work, so the command keeps running if \
                 both Baton processes are frozen",
            ),
            (
                self.tripwire,
                "O_ASYNC with F_SETSIG does not work on pipes, so the command can keep running if \
                 Baton's processes are killed or frozen",
            ),
        ];
        let missing: Vec<_> = all.iter().filter(|(works, _)| !works).map(|f| f.1).collect();
        (!missing.is_empty()).then(|| format!("on this system, {}", missing.join("; ")))
    }
}

fn adopt_orphan() -> io::Result<()> {
    sys::become_subreaper()?;
    sys::wait_for(sys::fork(|| sys::fork(|| Ok(())).map(drop))?)?;
    sys::wait_for(sys::list_children()?.pop().ok_or(io::ErrorKind::NotFound)?).map(drop)
}

fn die_by_timer() -> io::Result<()> {
    let timer = KillTimer::on_boot_clock()?;
    timer.set(clock::now().saturating_add(MS))?;
    sleep(PROBE_TIMEOUT);
    Ok(())
}

fn die_by_tripwire() -> io::Result<()> {
    let tripwire = Tripwire::new()?;
    sys::start_session(Some(&tripwire))?;
    drop(tripwire);
    sleep(PROBE_TIMEOUT);
    Ok(())
}
