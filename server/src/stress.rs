//! `baton stress`: injects faults into real processes, and judges the run by what its workers saw.
//!
//! | module | purpose |
//! |---|---|
//! | `options` | the command line and its limits |
//! | `schedule` | draws the faults from the seed |
//! | `faults` | injects one fault and undoes it |
//! | `run` | the state of a run, and waiting for its progress |
//! | `groups` | creates, reads and deletes the groups |
//! | `monitor` | watches whether the nodes are ready, and belong to one cluster |
//! | `node_exit` | tells a temporary node's crash from a problem of this machine |
//! | `workers` | starts and stops the workers, and reads their records |
//! | `worker` | the worker process |
//! | `availability` | the healthy workers' lost leases and stalls |
//! | `figures` | other measurements |
//! | `outcome` | the verdict, as text, JSON and a timeline |

mod availability;
mod faults;
mod figures;
mod groups;
mod monitor;
mod node_exit;
mod options;
mod outcome;
mod run;
mod schedule;
pub mod worker;
mod workers;

pub use options::{HELP, Options};

use crate::{
    data_dir::random_bytes,
    dev::{node, ports::Ports},
    signals,
};
use anyhow::{Context, Result, bail};
use baton_cli::{Security, print_error};
use baton_verdict::summary::Verdict;
use groups::Groups;
use monitor::Monitor;
use outcome::Outcome;
use run::Run;
use std::{
    env,
    fs::{self, DirBuilder, File},
    os::unix::fs::DirBuilderExt,
    path::Path,
    process::ExitCode,
};
use worker::Workload;

/// The size of the temporary cluster.
const NODES: u16 = 3;

pub fn run(mut options: Options) -> Result<ExitCode> {
    if options.is_temporary() {
        options.security = Security::default();
        clear_environment();
    }
    let seed = options.seed.unwrap_or(u32::from_le_bytes(random_bytes()?).into());
    let id = format!("{:08x}", u32::from_le_bytes(random_bytes()?));
    let dir = options.dir.clone().unwrap_or_else(env::temp_dir).join(format!("baton-stress-{id}"));
    // A wrong path must not waste a whole run.
    if let Some(path) = &options.html {
        let opened = File::options().append(true).create(true).open(path);
        opened.with_context(|| format!("cannot write {}", path.display()))?;
    }
    DirBuilder::new().recursive(true).mode(0o700).create(&dir).with_context(|| {
        format!("cannot create {}; choose another directory with --dir", dir.display())
    })?;

    let result = test_cluster(&options, seed, &id, &dir);
    let keeps_logs = result.as_ref().is_ok_and(|outcome| outcome.verdict() != Verdict::Passed);
    if !keeps_logs && let Err(error) = fs::remove_dir_all(&dir) {
        print_error(&format!("cannot remove {}: {error}", dir.display()));
    }
    let outcome = result?;
    let logs = keeps_logs.then_some(&*dir);
    options.output.print(&outcome.json(seed, logs), &outcome.text(logs));
    let written = write_page(&options, || outcome.html(seed, options.repeat_command(seed)));
    match written.and_then(|()| check_output()) {
        Err(error) if outcome.verdict() == Verdict::Violated => print_error(&format!("{error:#}")),
        written => written?,
    }
    Ok(outcome.verdict().exit_code().into())
}

/// Keeps the settings for the user's own cluster away from the temporary cluster and its workers.
fn clear_environment() {
    for (name, _) in env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"BATON_") {
            // SAFETY: this process has no other thread yet.
            unsafe { env::remove_var(name) };
        }
    }
}

fn write_page(options: &Options, page: impl FnOnce() -> String) -> Result<()> {
    let Some(path) = &options.html else { return Ok(()) };
    fs::write(path, page()).with_context(|| format!("cannot write {}", path.display()))
}

fn check_output() -> Result<()> {
    baton_cli::write_error().map_or(Ok(()), |error| bail!("cannot write the output: {error}"))
}

/// Fails only before it has changed the user's cluster. Later failures are part of the outcome.
fn test_cluster(options: &Options, seed: u64, id: &str, dir: &Path) -> Result<Outcome> {
    let stop = signals::stop_signals()?;
    let ports = options.is_temporary().then(|| Ports::pick(NODES)).transpose()?;
    let servers = ports.as_ref().map_or(&options.servers, |ports| &ports.http);
    let credentials = options.security.credentials()?;
    let api = groups::connect(servers, &options.security, &credentials)?;
    let monitor = Monitor::start(servers, &credentials)?;
    let mut run = Run::new(options, dir, stop, monitor);
    if let Some(ports) = &ports {
        options.print_progress(&format!("starting a temporary cluster at {}", servers.join(",")));
        run.start_nodes(node::nodes(dir, ports)?)?;
    } else {
        run.monitor.check_addresses()?;
    }
    let groups = Groups::choose(&api, options, &credentials, id)?;
    options.print_progress(&format!(
        "seed {seed}: {} workers share {} keys in {} of {} shards for about {} s",
        options.workers,
        groups.keys,
        groups.names.len(),
        groups.shards,
        options.duration.as_secs()
    ));
    if !options.is_temporary() {
        let command = groups.delete_command(&groups.names);
        options.print_progress(&format!("if this process is killed, clean up with: {command}"));
    }

    let steps = schedule::draw(options, seed, groups.lease());
    let result = groups.create().and_then(|()| {
        let workload = Workload::new(&groups, options.rate, credentials.token);
        run.start_workers(workload, groups.session)?;
        faults::inject_all(&mut run, &steps, options.duration)
    });
    run.observations.incomplete.extend(result.err().map(|error| format!("{error:#}")));
    let (logs, offsets) = run.finish(&groups);
    let leftovers = if options.is_temporary() { Vec::new() } else { groups.delete() };
    let observations = std::mem::take(&mut run.observations);
    Ok(Outcome::judge(options, observations, logs, offsets.as_ref(), leftovers))
}
