//! Kills a process tree from the top down, without waiting for any process to die.
//!
//! A process that is stuck in I/O or runs as another user survives SIGKILL, so its children never
//! become orphans. Their ids can be reused at any time, because this process does not reap them.

use super::sys::{self, Pid, Signal};
use rustix::{fs::AtFlags, io::Errno, process};
use std::fs::{self, File};

/// Kills an unreaped child and its descendants. A pass can miss a process that has just started or
/// changed its parent, so repeat it until no child is left.
pub fn kill(child: Pid) {
    match Process::open(child) {
        Some(process) => process.kill_with_descendants(),
        None => sys::signal(child, Signal::KILL),
    }
}

struct Process {
    pid: Pid,
    /// Its directory in `/proc`, which never refers to a later process with the same id.
    directory: File,
}

impl Process {
    fn open(pid: Pid) -> Option<Process> {
        Some(Process { pid, directory: File::open(format!("/proc/{pid}")).ok()? })
    }

    fn kill_with_descendants(&self) {
        let children = self.list_children();
        let sent = process::pidfd_send_signal(&self.directory, Signal::KILL);
        // Linux before 5.1 and some sandboxes lack that call.
        if sent.is_err_and(|e| e != Errno::SRCH) && self.has_its_id() {
            let _ = process::kill_process(self.pid, Signal::KILL);
        }
        for child in children.into_iter().filter_map(Process::open) {
            let parent = child.read_parent();
            if parent == Some(process::getpid()) || parent == Some(self.pid) && self.has_its_id() {
                child.kill_with_descendants();
            }
        }
    }

    /// If so, whatever has been read under its id was about this process.
    fn has_its_id(&self) -> bool {
        rustix::fs::statat(&self.directory, "status", AtFlags::empty()).is_ok()
    }

    /// The kernel lists a child under the thread that started it.
    fn list_children(&self) -> Vec<Pid> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid)).into_iter().flatten();
        let lists = threads.flatten().flat_map(|t| sys::read_pids(&t.path().join("children")));
        lists.flatten().collect()
    }

    /// Reads `status`, because `stat` blocks while the process is stuck in `exec`.
    fn read_parent(&self) -> Option<Pid> {
        let status = fs::read(format!("/proc/{}/status", self.pid)).ok()?;
        let status = String::from_utf8_lossy(&status);
        let id = status.lines().find_map(|line| line.strip_prefix("PPid:"))?;
        Pid::from_raw(id.trim().parse().ok()?)
    }
}
