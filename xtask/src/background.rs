//! A command that runs in the background and writes its output to a file.

use anyhow::{Context, Result, bail, ensure};
use std::{
    fs::{self, File},
    io::{self, Write},
    path::PathBuf,
    process::{Child, Command, ExitStatus},
    thread::sleep,
    time::Duration,
};

pub struct Background {
    child: Child,
    log: PathBuf,
}

impl Background {
    pub fn start(command: &mut Command, log: impl Into<PathBuf>) -> Result<Background> {
        let log = log.into();
        let file = File::create(&log).with_context(|| log.display().to_string())?;
        command.stdout(file.try_clone()?).stderr(file);
        let child = command.spawn().with_context(|| format!("{command:?} cannot be started"))?;
        Ok(Background { child, log })
    }

    /// Waits for the command and copies its output to `out`. Gives up on a command that has been
    /// silent for `silence_max`, so that the output shows where it hangs.
    pub fn finish(mut self, silence_max: Duration, mut out: impl Write) -> Result<()> {
        let status = self.wait(silence_max)?;
        io::copy(&mut File::open(&self.log)?, &mut out)?;
        let Some(status) = status else {
            self.child.kill()?;
            self.child.wait()?;
            bail!("no output for {silence_max:?}: the last test above hangs, and may still run");
        };
        ensure!(status.success(), "a test in the background failed: see the output above");
        Ok(())
    }

    fn wait(&mut self, silence_max: Duration) -> Result<Option<ExitStatus>> {
        loop {
            let status = self.child.try_wait()?;
            let silence = fs::metadata(&self.log)?.modified()?.elapsed().unwrap_or_default();
            if status.is_some() || silence > silence_max {
                return Ok(status);
            }
            sleep(Duration::from_millis(200));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_command_fails_with_its_output() {
        let log = std::env::temp_dir().join(format!("baton-background-{}", std::process::id()));
        let run = |script: &str, silence_max: u64| {
            let started = Background::start(Command::new("sh").args(["-c", script]), &log).unwrap();
            while fs::read(&log).unwrap().is_empty() {
                sleep(Duration::from_millis(10));
            }
            let mut out = Vec::new();
            let result = started.finish(Duration::from_secs(silence_max), &mut out);
            assert_eq!(out, b"step\n");
            result.map_err(|e| e.to_string())
        };
        assert_eq!(run("echo step", 600), Ok(()));
        assert!(run("echo step; exit 1", 600).unwrap_err().contains("failed"));
        assert!(run("echo step; exec sleep 60", 0).unwrap_err().contains("hangs"));
        fs::remove_file(log).unwrap();
    }
}
