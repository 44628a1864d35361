//! The state of a run, and waiting for its progress. An error ends the faults, and keeps the run
//! from passing.

use super::{
    Options,
    groups::{Groups, Offsets, key_label},
    monitor::Monitor,
    node_exit,
    outcome::{Event, EventKind, Observations},
    worker::Workload,
    workers::{Commit, Workers},
};
use crate::{
    child::{describe_exit, tail},
    dev::node::Node,
};
use anyhow::{Result, bail};
use baton_cli::text::printable;
use baton_client::clock::MS;
use baton_verdict::{InvariantViolation, seconds, worker_log::WorkerLog};
use std::{
    path::Path,
    sync::mpsc::Receiver,
    time::{Duration, Instant},
};

const TICK: Duration = Duration::from_millis(50);
/// How long a wait lasts if the nodes do not stay ready. A machine can reboot in this time.
const PATIENCE: Duration = Duration::from_secs(180);
/// If most keys need this long to fetch and commit, many requests time out, and a key can stay idle
/// by chance.
const OVERLOADED: Duration = Duration::from_secs(1);

pub struct Run<'a> {
    options: &'a Options,
    pub dir: &'a Path,
    /// Empty for the user's cluster.
    pub nodes: Vec<Node>,
    pub workers: Workers,
    pub monitor: Monitor,
    pub observations: Observations,
    session: Duration,
    stop: Receiver<&'static str>,
}

impl<'a> Run<'a> {
    pub fn new(
        options: &'a Options,
        dir: &'a Path,
        stop: Receiver<&'static str>,
        monitor: Monitor,
    ) -> Run<'a> {
        Run {
            options,
            dir,
            nodes: Vec::new(),
            workers: Workers::default(),
            monitor,
            observations: Observations::default(),
            session: Duration::ZERO,
            stop,
        }
    }

    pub fn start_nodes(&mut self, nodes: Vec<Node>) -> Result<()> {
        self.nodes = nodes;
        self.nodes.iter_mut().try_for_each(Node::start)?;
        self.wait_for_nodes()
    }

    pub fn start_workers(&mut self, workload: Workload, session: Duration) -> Result<()> {
        self.session = session;
        self.workers.workload = workload;
        for _ in 0..self.options.workers {
            self.workers.add(self.dir)?;
        }
        if !self.wait_for(|run| run.idle_keys(0).is_empty())? {
            bail!("not every key has committed, even without a fault; see the workers' logs");
        }
        Ok(())
    }

    /// Prints an event, and keeps it for the timeline.
    pub fn report(&mut self, kind: EventKind, text: String) {
        let at_ms = self.workers.now() / MS;
        let seconds = at_ms as f64 / 1e3;
        self.options.print_progress(&format!("{seconds:>6.1} s  {}", printable(&text)));
        self.observations.events.push(Event { at_ms, kind, text });
    }

    /// Waits a moment, and looks at the signals and at all processes.
    pub fn tick(&mut self) -> Result<()> {
        if let Ok(signal) = self.stop.recv_timeout(TICK) {
            let text = format!("{signal}: cleaning up; a second signal exits at once");
            self.options.print_progress(&text);
            bail!("interrupted by {signal}");
        }
        // This is how the faults that the user injects reach the timeline.
        if self.monitor.update()? && !self.options.is_temporary() {
            match self.monitor.problem.clone() {
                Some(problem) => self.report(EventKind::Outage, problem),
                None => self.report(EventKind::Recovery, "all nodes are ready".into()),
            }
        }
        self.watch_nodes()?;
        self.workers.watch()
    }

    fn watch_nodes(&mut self) -> Result<()> {
        for node in &mut self.nodes {
            let Some(child) = &mut node.child else { continue };
            let Some(status) = child.try_wait()? else { continue };
            node.child = None;
            if let Some(cause) = node_exit::local_cause(node, status) {
                bail!("node {} is down for a reason outside Baton: {cause}", node.id);
            }
            self.observations.violations.push(node_exit::crash(
                node.id,
                status,
                self.workers.now(),
            ));
            let exit = describe_exit(status);
            bail!("node {} {exit}; its log ends with:\n{}", node.id, tail(&node.log));
        }
        Ok(())
    }

    pub fn sleep_until(&mut self, end: Instant) -> Result<()> {
        while Instant::now() < end {
            self.tick()?;
        }
        Ok(())
    }

    pub fn wait_for_nodes(&mut self) -> Result<()> {
        let began = Instant::now();
        while self.monitor.observed_at <= began || self.monitor.problem.is_some() {
            self.tick()?;
            self.check_patience(began)?;
        }
        Ok(())
    }

    /// Returns false if the condition stays false for three sessions in which all nodes are ready.
    pub fn wait_for(&mut self, condition: impl Fn(&Run) -> bool) -> Result<bool> {
        let began = Instant::now();
        let mut ready_for = Duration::ZERO;
        while ready_for < 3 * self.session {
            self.tick()?;
            if condition(self) {
                return Ok(true);
            }
            self.check_patience(began)?;
            // Counting ticks leaves out the time in which this process was suspended.
            ready_for = self.monitor.problem.as_ref().map_or(ready_for + TICK, |_| Duration::ZERO);
        }
        let usual = self.workers.usual_commit_time();
        if usual > OVERLOADED {
            bail!(
                "the cluster or this machine is too slow to judge: most keys take {usual:.1?} to \
                 read and commit; lower --keys and --rate"
            );
        }
        Ok(false)
    }

    fn check_patience(&self, began: Instant) -> Result<()> {
        match &self.monitor.problem {
            Some(problem) if began.elapsed() > PATIENCE => {
                bail!("the cluster has not recovered after {} s: {problem}", PATIENCE.as_secs())
            }
            _ => Ok(()),
        }
    }

    /// Waits until every key has a commit that began after this call.
    pub fn wait_for_recovery(&mut self) -> Result<()> {
        let since = self.workers.now();
        if self.wait_for(|run| run.idle_keys(since).is_empty())? {
            return Ok(());
        }
        let now = self.workers.now();
        for key in self.idle_keys(since) {
            let last = self.workers.commits.get(&key);
            self.observations.violations.push(idle_key(&key, last, now, 3 * self.session));
        }
        bail!("the run ended because keys did not recover");
    }

    fn idle_keys(&self, since: u64) -> Vec<String> {
        let Workload { groups, keys, .. } = self.workers.workload;
        let all = (0..keys).map(|index| key_label(index % groups, (index / groups) as i32));
        all.filter(|key| self.workers.commits.get(key).is_none_or(|last| last.began < since))
            .collect()
    }

    /// Stops the workers. Returns their records, and the final offsets if they can be read.
    pub fn finish(&mut self, groups: &Groups) -> (Vec<WorkerLog>, Option<Offsets>) {
        // Records with gaps would show violations that never happened.
        let logs = self.workers.finish();
        let offsets = groups.read_offsets().map_err(|e| e.context("cannot read the final offsets"));
        let nodes = self.watch_nodes();
        let errors = [logs.as_ref().err(), offsets.as_ref().err(), nodes.as_ref().err()];
        self.observations
            .incomplete
            .extend(errors.iter().flatten().map(|error| format!("{error:#}")));
        self.observations.longest_node_outage = self.monitor.longest_outage;
        self.observations.lease = groups.lease();
        (logs.unwrap_or_default(), offsets.ok())
    }
}

impl Drop for Run<'_> {
    fn drop(&mut self) {
        kill_nodes(&mut self.nodes);
    }
}

/// The violation by a key that has not recovered, although all nodes were ready for `ready_for`.
pub fn idle_key(
    key: &str,
    last: Option<&Commit>,
    now: u64,
    ready_for: Duration,
) -> InvariantViolation {
    let last = match last {
        Some(Commit { token, began, .. }) => {
            format!("since its commit at {} under fencing token {token}", seconds(*began))
        }
        None => "since the start".into(),
    };
    let details = format!(
        "{key}: at {}, it had made no progress {last}, although all nodes had been ready for {} s",
        seconds(now),
        ready_for.as_secs()
    );
    InvariantViolation { invariant: "live", details }
}

/// Kills the nodes at the same moment, and waits for their exit.
pub fn kill_nodes(nodes: &mut [Node]) {
    for child in nodes.iter_mut().filter_map(|node| node.child.as_mut()) {
        let _ = child.kill();
    }
    for mut child in nodes.iter_mut().filter_map(|node| node.child.take()) {
        let _ = child.wait();
    }
}
