//! Faulty disks: a small one that can be filled, and slow syncs.

use std::{
    fs,
    io::{Error, Result, Write},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

/// A small file system in memory, unmounted on drop.
pub struct SmallDisk(PathBuf);
impl SmallDisk {
    /// Returns `None` if this machine does not permit the mount.
    pub fn mount(dir: &Path, mib: u32) -> Option<SmallDisk> {
        fs::create_dir_all(dir).ok()?;
        let done = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={mib}m"), "tmpfs"])
            .arg(dir)
            .stderr(Stdio::null())
            .status();
        done.is_ok_and(|s| s.success()).then(|| SmallDisk(dir.to_path_buf()))
    }
    fn ballast(&self) -> PathBuf {
        self.0.join("ballast")
    }
    /// Writes until the file system is full.
    pub fn fill(&self) -> Result<()> {
        let mut file = fs::File::create(self.ballast())?;
        for size in [1 << 20, 4_096] {
            while file.write_all(&vec![7; size]).and_then(|()| file.sync_data()).is_ok() {}
        }
        Ok(())
    }
    pub fn resize(&self, mib: u32) -> Result<()> {
        let options = format!("remount,size={mib}m");
        let status = Command::new("mount").args(["-o", &options]).arg(&self.0).status()?;
        status.success().then_some(()).ok_or_else(|| Error::other(format!("mount: {status}")))
    }
    /// Makes room again.
    pub fn free(&self) -> Result<()> {
        fs::remove_file(self.ballast())
    }
}
impl Drop for SmallDisk {
    fn drop(&mut self) {
        // A lazy unmount, because a node of a failed test may still have files open.
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Delays every sync of a process until it is dropped. Needs `strace` and the permission to trace.
pub struct SlowSyncs(Child);
impl SlowSyncs {
    pub fn possible() -> bool {
        Command::new("strace")
            .arg("--version")
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status()
            .is_ok_and(|s| s.success())
    }
    pub fn start(pid: u32, delay: Duration) -> Result<SlowSyncs> {
        let inject =
            format!("inject=fdatasync,fsync,sync_file_range:delay_enter={}", delay.as_micros());
        let mut child = Command::new("strace")
            .args([
                "-f",
                "-q",
                "-o",
                "/dev/null",
                "-p",
                &pid.to_string(),
                "-e",
                "trace=fdatasync,fsync,sync_file_range",
                "-e",
                &inject,
            ])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        // strace ends at once if it may not trace.
        std::thread::sleep(Duration::from_millis(100));
        match child.try_wait()? {
            Some(status) => Err(Error::other(format!("strace ended with {status}"))),
            None => Ok(SlowSyncs(child)),
        }
    }
}
impl Drop for SlowSyncs {
    fn drop(&mut self) {
        // SIGTERM lets strace detach from the process. SAFETY: no memory is involved; the child has
        // not been waited for, so its pid is still its own.
        unsafe { libc::kill(self.0.id() as i32, libc::SIGTERM) };
        let _ = self.0.wait();
    }
}
