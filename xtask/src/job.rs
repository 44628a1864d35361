//! Runs a command with a deadline, and kills every process that it leaves behind.
//!
//! A process group would not do: tests start groups of their own, and Ctrl-C would not reach it.
//! Instead, each job has an environment variable that its processes inherit, even as orphans.

use crate::{cargo::target_dir, cpu};
use anyhow::{Context, Result, bail, ensure};
use baton_testkit::{PATIENCE, try_eventually};
use std::{
    collections::BTreeSet,
    fs::{self, File},
    mem,
    path::{Path, PathBuf},
    process::{self, Child, Command, ExitStatus, Stdio},
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::Duration,
};

/// For compilers, linters and downloads.
pub const BUILD_LIMIT: Duration = Duration::from_secs(45 * 60);

/// A running command. Dropping it kills all its processes.
pub struct Job {
    child: Child,
    name: String,
    marker: String,
    log: PathBuf,
    keeps_log: bool,
}

impl Job {
    /// Starts a command and captures all its output.
    pub fn start(command: &mut Command) -> Result<Job> {
        Job::spawn(command, false, None)
    }

    /// Starts a command whose progress on stderr the user sees.
    pub fn start_with_progress(command: &mut Command) -> Result<Job> {
        Job::spawn(command, true, None)
    }

    /// Starts a command whose output stays in a file.
    pub fn start_with_log(command: &mut Command, log: PathBuf) -> Result<Job> {
        Job::spawn(command, false, Some(log))
    }

    fn spawn(command: &mut Command, shows_stderr: bool, log: Option<PathBuf>) -> Result<Job> {
        static STARTED: AtomicU32 = AtomicU32::new(0);
        let id = format!("{}_{}", process::id(), STARTED.fetch_add(1, Relaxed));
        let logs = target_dir().join("running");
        fs::create_dir_all(&logs).with_context(|| format!("cannot create {}", logs.display()))?;
        let (name, marker) = (command_line(command), format!("XTASK_{id}_JOB"));
        let keeps_log = log.is_some();
        let log = log.unwrap_or_else(|| logs.join(format!("{id}.log")));
        let file = File::create(&log)?;
        if !shows_stderr {
            command.stderr(file.try_clone()?);
        }
        command.stdin(Stdio::null()).stdout(file).env(&marker, "1");
        let child = command.spawn().with_context(|| format!("cannot start `{name}`"))?;
        Ok(Job { child, name, marker, log, keeps_log })
    }

    pub fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Returns the output. If the command fails or exceeds `limit`, the error contains the output.
    pub fn finish(mut self, limit: Duration) -> Result<String> {
        let Some(status) = self.wait(limit)? else {
            bail!("`{}` timed out after {} s\n{}", self.name, limit.as_secs(), self.output());
        };
        ensure!(status.success(), "`{}` failed ({status})\n{}", self.name, self.output());
        Ok(self.output())
    }

    /// Returns None if the command exceeds `limit`.
    pub fn wait(&mut self, limit: Duration) -> Result<Option<ExitStatus>> {
        if try_eventually("exit", limit, || self.has_exited()).is_err() {
            return Ok(None);
        }
        cpu::count(cpu::of_process(self.child.id()));
        Ok(Some(self.child.wait()?))
    }

    /// Waits until a server prints `text`.
    pub fn wait_for_output(&mut self, text: &str, limit: Duration) -> Result<()> {
        let _ = try_eventually(text, limit, || self.has_exited() || self.output().contains(text));
        let output = self.output();
        ensure!(output.contains(text), "`{}` did not start\n{output}", self.name);
        Ok(())
    }

    /// Unlike `try_wait`, this leaves the process in `/proc`, where its CPU time is.
    fn has_exited(&self) -> bool {
        status_field(self.child.id(), 0).is_none_or(|state| state == "Z")
    }

    /// The processes that have the marker, and their descendants, which may have another
    /// environment.
    fn processes(&self) -> BTreeSet<u32> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let all: Vec<u32> = entries.filter_map(|e| e.file_name().to_str()?.parse().ok()).collect();
        let is_marked = |pid: &u32| read_proc(*pid, "environ").contains(&self.marker);
        let mut found: BTreeSet<u32> = all.iter().copied().filter(is_marked).collect();
        let mut known = 0;
        while found.len() > known {
            known = found.len();
            for pid in &all {
                if parent_of(*pid).is_some_and(|parent| found.contains(&parent)) {
                    found.insert(*pid);
                }
            }
        }
        found
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        let mut is_first_search = true;
        // A process may fork between the search and the signal.
        let killed = try_eventually(&format!("`{}` is killed", self.name), PATIENCE, || {
            let processes = self.processes();
            if mem::take(&mut is_first_search) {
                cpu::count(processes.iter().copied().map(cpu::of_process).sum());
            }
            signal("KILL", &processes);
            if processes.is_empty() { Ok(()) } else { Err(processes) }
        });
        killed.unwrap_or_else(|timeout| eprintln!("{timeout}"));
        let _ = self.child.kill();
        let _ = self.child.wait();
        if !self.keeps_log {
            let _ = fs::remove_file(&self.log);
        }
    }
}

/// Uses the shell's `kill`, because minimal systems have no such program.
pub fn signal(name: &str, processes: &BTreeSet<u32>) {
    if !processes.is_empty() {
        let ids = processes.iter().map(u32::to_string);
        let _ = Command::new("sh").args(["-c", r#"kill -s "$0" "$@""#, name]).args(ids).output();
    }
}

fn read_proc(pid: u32, file: &str) -> String {
    String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default()).into()
}

/// A field of `/proc/PID/stat`, counted from the one after the name.
fn status_field(pid: u32, index: usize) -> Option<String> {
    read_proc(pid, "stat").rsplit(')').next()?.split_whitespace().nth(index).map(String::from)
}

fn parent_of(pid: u32) -> Option<u32> {
    status_field(pid, 1)?.parse().ok()
}

pub fn command_line(command: &Command) -> String {
    let program = Path::new(command.get_program()).file_name().unwrap_or_default();
    let words = [program].into_iter().chain(command.get_args());
    words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ")
}

/// A command that runs in `directory`. Spaces separate its arguments.
pub fn command(directory: &str, program: impl AsRef<Path>, args: &str) -> Command {
    let mut command = Command::new(program.as_ref());
    command.args(args.split_whitespace()).current_dir(directory);
    command
}

/// Runs a compiler, linter or download, and returns its output.
pub fn run(command: &mut Command) -> Result<String> {
    Job::start(command)?.finish(BUILD_LIMIT)
}

#[cfg(test)]
mod tests {
    use super::*;
    use baton_testkit::eventually;

    fn start(script: &str) -> Job {
        Job::start(Command::new("sh").args(["-c", script])).unwrap()
    }

    #[test]
    fn a_failure_has_the_output() {
        assert_eq!(start("echo out; echo err >&2").finish(PATIENCE).unwrap(), "out\nerr\n");
        let error = start("echo out; exit 3").finish(PATIENCE).unwrap_err().to_string();
        assert!(error.ends_with("failed (exit status: 3)\nout\n"), "{error}");
    }

    #[test]
    fn a_timeout_kills_orphans_and_children_with_another_environment() {
        let orphan = "($(command -v setsid) sleep 600 & echo $!)";
        let mut job = start(&format!("{orphan}; env -i sleep 600 & echo $! $$ started; wait"));
        job.wait_for_output("started", PATIENCE).unwrap();
        let ids: Vec<u32> = job.output().split_whitespace().flat_map(str::parse).collect();
        for pid in &ids[..2] {
            eventually("sleep runs", || read_proc(*pid, "cmdline").starts_with("sleep"));
        }
        let error = job.finish(Duration::ZERO).unwrap_err().to_string();
        assert!(error.contains("timed out") && error.ends_with("started\n"), "{error}");
        for pid in ids {
            eventually("the process is dead", || read_proc(pid, "cmdline").is_empty());
        }
    }
}
