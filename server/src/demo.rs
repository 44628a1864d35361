//! `baton dev --demo`: runs some `baton worker` processes and prints the owner of each partition.
//!
//! One worker leaves and rejoins periodically, which causes rebalances. The member id of a worker
//! ends in its process id, so that the user can kill it.

use crate::{
    LINES_PRINTED, config,
    dev::{describe_exit, end_with_parent, send_signal},
    print_line, worker,
};
use anyhow::{Context, Result, bail};
use baton_api_types::{AssignmentResponse, OwnerState, OwnerView, TopicRequest};
use baton_cli::{Api, Connection, Format, Security};
use baton_client::http::Method;
use std::{
    collections::BTreeMap,
    io::IsTerminal,
    path::Path,
    process::{Command, Stdio},
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

const TOPIC: &str = "orders";
const PARTITIONS: i32 = 12;
const GROUP: &str = "demo";
/// Time between two reads of the assignment.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The worker that leaves and rejoins stays this long in the group, and this long away.
const LEAVE_INTERVAL: Duration = Duration::from_secs(8);
/// Time until a killed worker is replaced.
const RESTART_DELAY: Duration = Duration::from_secs(20);

/// Runs until the process ends. `servers` are the HTTP addresses of the nodes; any of them may be
/// down at any time.
pub fn run(servers: Vec<String>, security: Security) -> Result<()> {
    let api = api(&servers, security.clone())?;
    let topic = TopicRequest { partitions: PARTITIONS };
    api.call(Method::PUT, &format!("/v1/topics/{TOPIC}"), Some(&topic))?;
    let program = std::env::current_exe().context("cannot find the path of this program")?;
    for name in ["ann", "ben", "cem", "dan"] {
        let (program, servers) = (program.clone(), servers.join(","));
        let security = security.clone();
        // The kernel kills a worker when the thread that started it ends, so this thread never
        // ends.
        std::thread::spawn(move || keep_worker_running(&program, &servers, &security, name));
    }
    watch_assignment(&api)
}

/// A client for the API of these nodes.
pub fn api(servers: &[String], security: Security) -> Result<Api> {
    Ok(Api::new(Connection { servers: servers.to_vec(), security, output: Format::Table })?)
}

fn keep_worker_running(program: &Path, servers: &str, security: &Security, name: &str) {
    let leave_after = (name == "dan").then_some(LEAVE_INTERVAL);
    loop {
        let pause = match run_worker(program, servers, security, name, leave_after) {
            Ok(()) => leave_after,
            Err(e) => {
                print_line(&format!(
                    "worker {e:#}; a new one starts in {} s",
                    RESTART_DELAY.as_secs()
                ));
                None
            }
        };
        std::thread::sleep(pause.unwrap_or(RESTART_DELAY));
    }
}

/// Runs a worker process and stops it after `leave_after`. Fails if the process ends by itself, for
/// example because the user kills it.
fn run_worker(
    program: &Path,
    servers: &str,
    security: &Security,
    name: &str,
    leave_after: Option<Duration>,
) -> Result<()> {
    let mut command = Command::new(program);
    command
        .args(["worker", "--servers", servers, "--group", GROUP, "--topic", TOPIC, "--name", name])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    for name in config::variables::<worker::Options>() {
        command.env_remove(name);
    }
    if let (Some(ca), Some(token)) = (&security.ca, &security.token_file) {
        command.arg("--ca").arg(ca).arg("--token-file").arg(token);
    }
    end_with_parent(&mut command);
    let mut child = command.spawn().with_context(|| format!("{name} does not start"))?;
    let began = Instant::now();
    let mut stopping = false;
    loop {
        if let Some(status) = child.try_wait()? {
            if stopping {
                return Ok(());
            }
            bail!(
                "{name}-{} {}, its partitions move when its session expires",
                child.id(),
                describe_exit(status)
            );
        }
        if !stopping && leave_after.is_some_and(|limit| began.elapsed() > limit) {
            send_signal(&child, libc::SIGTERM);
            stopping = true;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Prints the assignment whenever it changes.
fn watch_assignment(api: &Api) -> Result<()> {
    let terminal = std::io::stdout().is_terminal();
    let (mut last, mut height, mut printed, began) = (Vec::new(), 0, 0, Instant::now());
    loop {
        std::thread::sleep(POLL_INTERVAL);
        let rows = match api.get::<AssignmentResponse>(&format!("/v1/groups/{GROUP}/assignment")) {
            Ok(assignment) => rows(&assignment.partitions),
            Err(_) => vec!["  no node responds".to_string()],
        };
        if rows == last {
            continue;
        }
        let title =
            format!("{:>6.1} s  topic {TOPIC}, group {GROUP}", began.elapsed().as_secs_f32());
        if terminal {
            // If nothing was printed since, move the cursor up and replace the previous table.
            let replace = if height > 0 && printed == LINES_PRINTED.load(Ordering::Relaxed) {
                format!("\x1b[{height}A\x1b[J")
            } else {
                String::new()
            };
            height = rows.len() + 1;
            let table = baton_cli::text::printable_lines(&rows.join("\n"));
            let _ = baton_cli::print_raw(&format!("{replace}{title}\n{table}"));
            printed = LINES_PRINTED.load(Ordering::Relaxed);
        } else {
            let rows: Vec<String> =
                rows.iter().map(|r| r.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
            print_line(&format!("{title}: {}", rows.join(" | ")));
        }
        last = rows;
    }
}

/// One row for each owner with its partitions.
fn rows(partitions: &[OwnerView]) -> Vec<String> {
    let mut by_owner: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for p in partitions {
        let mark = match p.state {
            OwnerState::Assigned | OwnerState::Free => "",
            OwnerState::PendingRevocation => " (revoking)",
            OwnerState::Held => " (held)",
        };
        let owner = p.owner.as_deref().unwrap_or("(no owner)");
        by_owner.entry(owner).or_default().push(format!("{}{mark}", p.partition));
    }
    by_owner.into_iter().map(|(owner, list)| format!("  {owner:<28} {}", list.join(", "))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    #[test]
    fn rows_show_owners_and_pending_revocations() {
        let view = |partition, owner: Option<&str>, state| OwnerView {
            topic: TOPIC.into(),
            partition,
            owner: owner.map(String::from),
            token: None,
            state,
            key: None,
        };
        let lines = rows(&[
            view(0, Some("w"), OwnerState::Assigned),
            view(1, Some("w"), OwnerState::PendingRevocation),
            view(2, None, OwnerState::Free),
        ]);
        assert!(
            lines[0].contains("(no owner)")
                && lines[0].ends_with("2")
                && lines[1].ends_with("0, 1 (revoking)"),
            "{lines:?}"
        );
    }
}
