//! A running `admin.py`: creates topics, produces records and checks groups.

use crate::{languages, member::forward_lines};
use anyhow::{Context, Result, bail};
use baton_process_tests::launcher::Process;
use std::{
    cell::RefCell,
    io::Write,
    process::{ChildStdin, Stdio},
    sync::mpsc::{Receiver, RecvTimeoutError, channel},
    thread,
    time::Duration,
};

/// Longer than the longest wait in `admin.py`.
const TIMEOUT: Duration = Duration::from_secs(300);
const ATTEMPTS: u32 = 5;
const BACKOFF: Duration = Duration::from_secs(2);

pub struct Admin {
    addresses: String,
    running: RefCell<Running>,
}

struct Running {
    process: Process,
    input: ChildStdin,
    output: Receiver<String>,
}

impl Admin {
    pub fn start(addresses: &str) -> Result<Self> {
        let running = RefCell::new(Running::start(addresses)?);
        Ok(Self { addresses: addresses.to_owned(), running })
    }

    /// Executes one of the functions of `admin.py`. librdkafka crashes when it reads offsets at a
    /// former coordinator, waits for a dead one until it times out, and does not retry after
    /// NOT_COORDINATOR. In these cases a new process retries.
    pub fn execute(&self, command: &str) -> Result<()> {
        for _ in 0..ATTEMPTS {
            match self.running.borrow_mut().execute(command)?.as_str() {
                "ok" => return Ok(()),
                "" => {}
                error if error.contains("_TIMED_OUT") => {}
                error if error.contains("NOT_COORDINATOR") => thread::sleep(BACKOFF),
                error => bail!("{error}"),
            }
            eprintln!("restarting admin.py to retry: {command}");
            let running = Running::start(&self.addresses)?;
            self.running.replace(running);
        }
        bail!("admin.py has failed {ATTEMPTS} times during {command}")
    }
}

impl Running {
    fn start(addresses: &str) -> Result<Self> {
        let mut command = languages::admin(addresses)?;
        let mut process = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
        let input = process.child.stdin.take().context("the process has an input")?;
        let output = process.child.stdout.take().context("the process has an output")?;
        let (sender, lines) = channel();
        forward_lines(output, sender, "");
        Ok(Self { process, input, output: lines })
    }

    /// Returns the answer. It is empty if the process has ended.
    fn execute(&mut self, command: &str) -> Result<String> {
        if writeln!(self.input, "{command}").is_err() {
            return Ok(String::new());
        }
        match self.output.recv_timeout(TIMEOUT) {
            Ok(answer) => Ok(answer.trim_end().to_owned()),
            Err(RecvTimeoutError::Disconnected) => Ok(String::new()),
            Err(RecvTimeoutError::Timeout) => {
                // A late answer must not be taken for that of the next command.
                self.process.kill();
                bail!("admin.py did not answer within {TIMEOUT:?}: {command}")
            }
        }
    }
}
