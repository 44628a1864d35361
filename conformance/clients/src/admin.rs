//! A running `admin.py`: creates topics, produces records and checks groups.

use crate::languages;
use anyhow::{Context, Result, bail};
use std::{
    cell::RefCell,
    io::{BufRead, BufReader, Write},
    process::{Child, ChildStdin, ChildStdout, Stdio},
};

pub struct Admin {
    addresses: String,
    running: RefCell<Running>,
}

struct Running {
    process: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Admin {
    pub fn start(addresses: &str) -> Result<Self> {
        let running = RefCell::new(Running::start(addresses)?);
        Ok(Self { addresses: addresses.to_owned(), running })
    }

    /// Executes one of the functions of `admin.py`. librdkafka crashes when it reads offsets at a
    /// former coordinator, and waits for a dead one until the time is over. Then another process
    /// tries again.
    pub fn execute(&self, command: &str) -> Result<()> {
        for _ in 0..3 {
            match self.running.borrow_mut().execute(command).as_deref() {
                Ok("ok") => return Ok(()),
                Ok("") | Err(_) => {}
                Ok(error) if error.contains("_TIMED_OUT") => {}
                Ok(error) => bail!("{error}"),
            }
            eprintln!("admin.py has crashed or timed out, and starts again: {command}");
            let running = Running::start(&self.addresses)?;
            self.running.replace(running);
        }
        bail!("admin.py has failed three times during {command}")
    }
}

impl Running {
    fn start(addresses: &str) -> Result<Self> {
        let mut command = languages::admin(addresses)?;
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let input = process.stdin.take().context("the process has an input")?;
        let output = process.stdout.take().context("the process has an output")?;
        Ok(Self { process, input, output: BufReader::new(output) })
    }

    /// Returns the answer. It is empty if the process has ended.
    fn execute(&mut self, command: &str) -> Result<String> {
        writeln!(self.input, "{command}")?;
        let mut answer = String::new();
        self.output.read_line(&mut answer)?;
        Ok(answer.trim_end().to_owned())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
