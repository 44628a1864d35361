//! `baton dev --demo`: runs some `baton worker` processes and prints the owner of each partition.
//!
//! Periodically one worker is restarted, as in a deployment, and another one crashes. The group has
//! warm hand-over, standbys and quick takeover, so no partition stalls for long. The member id of a
//! worker ends in its process id, so that the user can kill it.

use crate::{
    LINES_PRINTED,
    child::{describe_exit, end_with_parent, send_signal},
    config, print_line, worker,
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
/// How long a worker pretends to load a partition.
const PREPARE_MS: &str = "1000";
const TAKEOVER_MS: u64 = 250;
/// The incidents repeat after this many seconds.
const PERIOD_S: u64 = 24;
/// How long a worker is away after its incident.
const ABSENCE: Duration = Duration::from_secs(3);
/// Time until a killed worker is replaced.
const RESTART_DELAY: Duration = Duration::from_secs(20);

/// Runs until the process ends. `servers` are the HTTP addresses of the nodes; any of them may be
/// down at any time.
pub fn run(servers: Vec<String>, security: Security) -> Result<()> {
    let api = api(&servers, security.clone())?;
    let topic = TopicRequest { partitions: PARTITIONS };
    api.call(Method::PUT, &format!("/v1/topics/{TOPIC}"), Some(&topic))?;
    let settings = serde_json::json!({"consumer.standby.replicas": 1, "consumer.takeover.timeout.ms": TAKEOVER_MS});
    api.call(Method::PATCH, &format!("/v1/groups/{GROUP}/config"), Some(&settings))?;
    let program = std::env::current_exe().context("cannot find the path of this program")?;
    let workers = [("ann", None), ("ben", None), ("cem", Some(CRASH)), ("dan", Some(DEPLOYMENT))];
    for (name, incident) in workers {
        let mut worker = worker_command(&program, &servers.join(","), &security, name);
        // The kernel kills a worker when the thread that started it ends, so this thread never
        // ends.
        std::thread::spawn(move || keep_worker_running(&mut worker, name, incident));
    }
    watch_assignment(&api)
}

/// A client for the API of these nodes.
pub fn api(servers: &[String], security: Security) -> Result<Api> {
    Ok(Api::new(Connection { servers: servers.to_vec(), security, output: Format::Table })?)
}

/// What happens to a worker once in each period.
#[derive(Clone, Copy)]
struct Incident {
    second: u64,
    signal: i32,
    text: &'static str,
}

const DEPLOYMENT: Incident = Incident {
    second: 8,
    signal: libc::SIGTERM,
    text: "is restarted: it keeps working until the others have loaded its partitions",
};
const CRASH: Incident = Incident {
    second: 18,
    signal: libc::SIGKILL,
    text: "crashes: the standbys of its partitions take over",
};

fn keep_worker_running(worker: &mut Command, name: &str, incident: Option<Incident>) {
    let began = Instant::now();
    loop {
        let next = incident.map(|incident| {
            let periods = (began.elapsed().as_secs() + PERIOD_S - incident.second) / PERIOD_S;
            (began + Duration::from_secs(periods * PERIOD_S + incident.second), incident)
        });
        let pause = match run_worker(worker, name, next) {
            Ok(()) => ABSENCE,
            Err(e) => {
                print_line(&format!(
                    "worker {e:#}; restarting it in {} s",
                    RESTART_DELAY.as_secs()
                ));
                RESTART_DELAY
            }
        };
        std::thread::sleep(pause);
    }
}

fn worker_command(program: &Path, servers: &str, security: &Security, name: &str) -> Command {
    let mut command = Command::new(program);
    command
        .args(["worker", "--servers", servers, "--group", GROUP, "--topic", TOPIC, "--name", name])
        .args(["--prepare-ms", PREPARE_MS])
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
    command
}

/// Runs a worker process until its incident. Fails if the process ends earlier, for example because
/// the user kills it.
fn run_worker(
    command: &mut Command,
    name: &str,
    mut next: Option<(Instant, Incident)>,
) -> Result<()> {
    let mut child = command.spawn().with_context(|| format!("{name} failed to start"))?;
    let mut stopping = false;
    loop {
        if let Some(status) = child.try_wait()? {
            if stopping {
                return Ok(());
            }
            bail!("{name}-{} {}", child.id(), describe_exit(status));
        }
        if let Some((_, incident)) = next.take_if(|(at, _)| Instant::now() >= *at) {
            print_line(&format!("{name}-{} {}", child.id(), incident.text));
            send_signal(&child, incident.signal);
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
