//! The worker processes, and what their records say so far.

use super::{groups::parse_key_label, options::RECORD_BYTES_MAX, worker::Workload};
use crate::child::{describe_exit, end_with_parent, send_signal, tail};
use anyhow::{Context, Result, anyhow, bail, ensure};
use baton_client::clock;
use baton_verdict::worker_log::{WorkerLog, WorkerRecord};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{BufRead, BufReader, Write},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

/// A worker that has not left its groups after this time is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// A key's newest acknowledged commit.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Commit {
    pub token: u64,
    pub began: u64,
    /// Including the fetch before it.
    pub took: Duration,
}

pub struct Worker {
    pub name: String,
    /// The keys that it has not released or lost, with their fencing tokens.
    pub keys: BTreeMap<String, u64>,
    child: Child,
    errors: PathBuf,
    records: BufReader<File>,
    /// The start of a line that the worker has not completed. A kill can leave one behind.
    line: String,
    log: WorkerLog,
}

impl Worker {
    pub fn signal(&self, signal: i32) {
        if self.log.killed_at.is_none() {
            send_signal(&self.child, signal);
        }
    }

    /// Tells the worker to commit under the fencing token of one of its `keys` in each group. All
    /// of them must have committed under a higher token.
    pub fn order_stale_commits(&mut self) {
        let mut orders = BTreeMap::new();
        for (key, token) in &self.keys {
            orders.insert(parse_key_label(key).map(|(group, _)| group), format!("{key} {token}\n"));
        }
        let lines: String = orders.into_values().collect();
        if let Some(input) = &mut self.child.stdin {
            // This fails only if the worker has exited, which `watch` reports.
            let _ = input.write_all(lines.as_bytes());
        }
    }

    fn read_records(&mut self, commits: &mut BTreeMap<String, Commit>) -> Result<()> {
        while self.records.read_line(&mut self.line)? > 0 && self.line.ends_with('\n') {
            let record = self.line.trim_end().parse().map_err(|error: String| anyhow!(error))?;
            self.line.clear();
            match &record {
                WorkerRecord::Grant { partition, token, .. } => {
                    self.keys.insert(partition.clone(), *token);
                }
                WorkerRecord::Stop { partition, .. } => drop(self.keys.remove(partition)),
                WorkerRecord::Fenced { member, .. } => {
                    self.keys.retain(|key, _| key.split('/').next() != member.split('/').next());
                }
                WorkerRecord::Acked { at, partition, token, offset, .. } => {
                    let newest = commits.entry(partition.clone()).or_default();
                    let began = *offset as u64;
                    let took = Duration::from_nanos(at.saturating_sub(began));
                    *newest = Commit { token: *token, began, took }.max(*newest);
                }
                _ => {}
            }
            self.log.records.push(record);
        }
        Ok(())
    }

    /// The size of its files.
    fn bytes(&self) -> u64 {
        let files = [self.records.get_ref().metadata(), fs::metadata(&self.errors)];
        files.iter().flatten().map(|file| file.len()).sum()
    }
}

#[derive(Default)]
pub struct Workers {
    pub workload: Workload,
    /// By position.
    pub current: Vec<Worker>,
    /// By key.
    pub commits: BTreeMap<String, Commit>,
    replaced: Vec<WorkerLog>,
    replaced_bytes: u64,
}

impl Workers {
    /// The time of the records, in ns.
    pub fn now(&self) -> u64 {
        clock::now() - self.workload.origin
    }

    /// The median time of the keys' newest commits.
    pub fn usual_commit_time(&self) -> Duration {
        let mut times: Vec<Duration> = self.commits.values().map(|commit| commit.took).collect();
        times.sort_unstable();
        times.get(times.len() / 2).copied().unwrap_or_default()
    }

    /// Starts a worker at the next position.
    pub fn add(&mut self, dir: &Path) -> Result<()> {
        let name = format!("w{}", self.current.len() + self.replaced.len() + 1);
        let path = dir.join(format!("{name}.records"));
        let errors = dir.join(format!("{name}.log"));
        let create = |path: &Path| {
            File::create(path).with_context(|| format!("cannot write {}", path.display()))
        };
        let mut command = Command::new(std::env::current_exe()?);
        // With its own process group a worker does not receive Ctrl-C.
        command
            .args(["stress-worker", "--name", &name])
            .args(&self.workload.arguments)
            .env_remove("BATON_TOKEN_FILE")
            .envs(self.workload.api_token.iter().map(|token| ("BATON_TOKEN", token)))
            .stdin(Stdio::piped())
            .stdout(create(&path)?)
            .stderr(create(&errors)?)
            .process_group(0);
        end_with_parent(&mut command);
        self.current.push(Worker {
            records: BufReader::new(File::open(&path)?),
            child: command.spawn().context("cannot start a worker")?,
            name,
            keys: BTreeMap::new(),
            errors,
            line: String::new(),
            log: WorkerLog::default(),
        });
        Ok(())
    }

    /// Starts a successor for a worker that has been stopped. Returns the keys that it left behind.
    pub fn replace(&mut self, position: usize, dir: &Path) -> Result<BTreeMap<String, u64>> {
        self.read_records()?;
        self.add(dir)?;
        let worker = self.current.swap_remove(position);
        self.replaced_bytes += worker.bytes();
        self.replaced.push(worker.log);
        Ok(worker.keys)
    }

    /// Sends a signal that ends these workers, and waits until they have exited.
    pub fn stop(&mut self, positions: impl Iterator<Item = usize> + Clone, signal: i32) {
        for position in positions.clone() {
            self.current[position].signal(signal);
        }
        let end = Instant::now() + STOP_TIMEOUT;
        for position in positions {
            let child = &mut self.current[position].child;
            while matches!(child.try_wait(), Ok(None)) && Instant::now() < end {
                thread::sleep(Duration::from_millis(5));
            }
            let _ = child.kill();
            let _ = child.wait();
            let now = self.now();
            self.current[position].log.killed_at.get_or_insert(now);
        }
    }

    pub fn read_records(&mut self) -> Result<()> {
        for worker in &mut self.current {
            let result = worker.read_records(&mut self.commits);
            result.with_context(|| format!("cannot read the records of {}", worker.name))?;
        }
        Ok(())
    }

    /// Reads the new records. Fails if there are too many, or if a worker has exited by itself.
    pub fn watch(&mut self) -> Result<()> {
        self.read_records()?;
        for worker in &mut self.current {
            if let Some(status) = worker.child.try_wait()? {
                worker.log.killed_at = Some(clock::now() - self.workload.origin);
                let lines = tail(&worker.errors);
                let text = format!("worker {} {}\n{lines}", worker.name, describe_exit(status));
                bail!("{}", text.trim_end());
            }
        }
        let bytes = self.replaced_bytes + self.current.iter().map(Worker::bytes).sum::<u64>();
        ensure!(bytes <= RECORD_BYTES_MAX, "the records exceed {} MiB", RECORD_BYTES_MAX >> 20);
        Ok(())
    }

    /// Stops all workers, and returns the records of every worker that has run.
    pub fn finish(&mut self) -> Result<Vec<WorkerLog>> {
        self.stop(0..self.current.len(), libc::SIGTERM);
        let result = self.read_records();
        self.replaced.extend(self.current.drain(..).map(|worker| worker.log));
        result.map(|()| std::mem::take(&mut self.replaced))
    }
}
