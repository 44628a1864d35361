//! Injects the faults one at a time. Each is undone, even if the run is interrupted.

use super::{
    availability::Freeze,
    outcome::EventKind,
    run::{Run, kill_nodes},
    schedule::{Fault, Step, Target},
};
use crate::{
    child::{describe_exit, send_signal, tail},
    dev::node::Node,
};
use anyhow::{Context, Result, bail, ensure};
use baton_cli::print_note;
use std::{
    fs::File,
    iter::once,
    ops::Range,
    os::unix::process::CommandExt,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

/// How long the other nodes may take to miss a node that `--servers` does not name.
const DETECTION: Duration = Duration::from_secs(4);
/// How often a command that keeps running is reported.
const REMINDER: Duration = Duration::from_secs(60);

pub fn inject_all(run: &mut Run, steps: &[Step], duration: Duration) -> Result<()> {
    let began = Instant::now();
    for (at, fault) in steps {
        run.sleep_until(began + *at)?;
        inject(run, fault)?;
        run.wait_for_recovery()?;
    }
    // The user may inject faults by hand until the end.
    run.sleep_until(began + duration)?;
    run.wait_for_nodes()?;
    run.wait_for_recovery()?;
    run.report(EventKind::Recovery, "every key has committed since the last fault".into());
    Ok(())
}

fn inject(run: &mut Run, fault: &Fault) -> Result<()> {
    match *fault {
        Fault::Takeover { killed, frozen } => take_over(run, killed, frozen),
        Fault::RestartWorker(position) => {
            report_worker(run, "restart", position);
            run.workers.stop(once(position), libc::SIGTERM);
            run.workers.replace(position, run.dir).map(drop)
        }
        Fault::KillNode(target, length) => {
            let index = choose_node(run, "kill", target, length)?;
            restart_nodes(run, index..index + 1, length)
        }
        Fault::FreezeNode(target, length) => {
            let index = choose_node(run, "freeze", target, length)?;
            signal_node(&run.nodes[index], libc::SIGSTOP);
            let slept = run.sleep_until(Instant::now() + length);
            signal_node(&run.nodes[index], libc::SIGCONT);
            slept.and_then(|()| run.wait_for_nodes())
        }
        Fault::KillAllNodes => {
            run.report(EventKind::Fault, "kill all nodes".into());
            restart_nodes(run, 0..run.nodes.len(), Duration::ZERO)
        }
        Fault::Command(ref command) => run_command(run, command),
    }
}

fn report_worker(run: &mut Run, verb: &str, position: usize) {
    run.report(EventKind::Fault, format!("{verb} worker {}", run.workers.current[position].name));
}

/// Kills one worker, and freezes another until the keys of both have committed under new owners.
/// The resumed worker then tries to commit under its old fencing tokens.
fn take_over(run: &mut Run, killed: usize, frozen: usize) -> Result<()> {
    let is_balanced = |run: &Run| {
        run.workers.current.iter().all(|worker| worker.keys.len() >= run.workers.workload.groups)
    };
    ensure!(run.wait_for(is_balanced)?, "not every worker got its share of the keys");
    report_worker(run, "kill", killed);
    run.workers.stop(once(killed), libc::SIGKILL);
    report_worker(run, "freeze", frozen);
    let frozen_at = run.workers.now();
    run.workers.current[frozen].signal(libc::SIGSTOP);
    let moved = wait_for_new_owners(run, killed, frozen);
    let worker = run.workers.current[frozen].name.clone();
    let time = frozen_at..run.workers.now();
    run.observations.freezes.push(Freeze { worker: worker.clone(), time });
    run.workers.current[frozen].signal(libc::SIGCONT);
    let Some(keys) = moved? else {
        // It is a violation only if they stay idle without the fault.
        run.wait_for_recovery()?;
        bail!("the keys of the killed and the frozen worker did not move within three sessions");
    };
    run.workers.current[frozen].order_stale_commits();
    run.report(
        EventKind::Recovery,
        format!("their {keys} keys have moved; resume worker {worker}"),
    );
    Ok(())
}

/// Returns the number of keys if they all move.
fn wait_for_new_owners(run: &mut Run, killed: usize, frozen: usize) -> Result<Option<usize>> {
    let mut keys = run.workers.replace(killed, run.dir)?;
    let frozen_keys = run.workers.current[frozen].keys.clone();
    ensure!(!keys.is_empty() && !frozen_keys.is_empty(), "an injured worker had no key to move");
    keys.extend(frozen_keys);
    let have_moved = |run: &Run| {
        let commits = &run.workers.commits;
        keys.iter().all(|(key, token)| commits.get(key).is_some_and(|last| last.token > *token))
    };
    Ok(run.wait_for(have_moved)?.then_some(keys.len()))
}

/// Reports the fault, and returns the index of its node.
fn choose_node(run: &mut Run, verb: &str, target: Target, length: Duration) -> Result<usize> {
    run.wait_for_nodes()?;
    let groups = run.workers.workload.groups;
    let leaders = &run.monitor.leaders[..groups];
    let id = match target {
        Target::Node(index) => run.nodes[index].id,
        Target::Leader(group) => leaders[group % groups],
    };
    let led = leaders.iter().filter(|leader| **leader == id).count();
    let seconds = length.as_secs_f32();
    let text = format!("{verb} node {id} for {seconds:.1} s: it leads {led} of {groups} groups");
    run.report(EventKind::Fault, text);
    Ok(id as usize - 1)
}

fn signal_node(node: &Node, signal: i32) {
    if let Some(child) = &node.child {
        send_signal(child, signal);
    }
}

fn restart_nodes(run: &mut Run, indices: Range<usize>, downtime: Duration) -> Result<()> {
    kill_nodes(&mut run.nodes[indices.clone()]);
    let slept = run.sleep_until(Instant::now() + downtime);
    if slept.is_ok() {
        run.monitor.record_outage(downtime);
    }
    run.nodes[indices].iter_mut().try_for_each(Node::start)?;
    slept.and_then(|()| run.wait_for_nodes())
}

/// The command always runs to its end, because only it can undo its fault.
fn run_command(run: &mut Run, text: &str) -> Result<()> {
    run.wait_for_nodes()?;
    run.report(EventKind::Fault, format!("run {text}"));
    // If the command wrote to a pipe that closes, it would die before undoing its fault.
    let log = run.dir.join("fault.log");
    let output = File::create(&log).with_context(|| format!("cannot create {}", log.display()))?;
    let spawned = shell(text).stdout(output.try_clone()?).stderr(output).spawn();
    let mut child = spawned.context("cannot start `sh` for --fault")?;
    let waiting = format!("waiting for the command to finish (process {})", child.id());
    let mut reminded_at = Instant::now();
    while child.try_wait()?.is_none() {
        if reminded_at.elapsed() > REMINDER {
            reminded_at = Instant::now();
            print_note(&waiting);
        }
        if let Err(error) = run.tick() {
            run.report(EventKind::Recovery, waiting);
            run.observations.incomplete.push(format!("{error:#}"));
            run.workers.stop(0..run.workers.current.len(), libc::SIGTERM);
            bail!("the last fault, `{text}`, {}", describe_exit(child.wait()?));
        }
    }
    let status = child.wait()?;
    tail(&log).lines().for_each(print_note);
    ensure!(status.success(), "`{text}` {}; check that its fault is undone", describe_exit(status));
    run.report(EventKind::Recovery, "the command has finished".into());
    run.sleep_until(Instant::now() + DETECTION)?;
    run.wait_for_nodes()
}

/// In a session of its own, the command does not receive Ctrl-C, and a prompt for a password fails
/// instead of blocking.
fn shell(text: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", text]).stdin(Stdio::null());
    // SAFETY: the calls are async-signal-safe, and `sigemptyset` initializes the set.
    unsafe {
        command.pre_exec(|| {
            libc::setsid();
            // The command would inherit the signals that this process blocks.
            let mut none: libc::sigset_t = std::mem::zeroed();
            libc::sigemptyset(&mut none);
            libc::sigprocmask(libc::SIG_SETMASK, &none, std::ptr::null_mut());
            Ok(())
        });
    }
    command
}
