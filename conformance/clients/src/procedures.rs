//! Follows the procedures of `docs/kafka/migrate.md`, and runs Kafka's tools beside HTTP workers.

mod connect;
mod http_workers;

use crate::{
    admin::Admin,
    baton::Baton,
    kafka::{self, DEFAULT_VERSION, Kafka},
    languages::{BOTH, CLIENTS, output},
    member::{static_member, wait_for_partitions},
    scenarios::{Case, PARTITIONS, Target},
};
use anyhow::{Context, Result, ensure};
use baton_process_tests::http::call;
use baton_testkit::{reserve_ports, try_eventually, workspace_root};
use serde_json::Value;
use std::{
    fs,
    process::Command,
    thread,
    time::{Duration, Instant},
};

/// Longer than a session and the lock together.
const PATIENCE: Duration = Duration::from_secs(240);

/// The addresses of the servers.
struct Servers {
    kafka: String,
    baton: String,
    http: String,
}

pub fn run() -> Result<()> {
    let kafka = Kafka::start(DEFAULT_VERSION, reserve_ports(1).start, &[])?;
    let baton = Baton::start(kafka.address);
    let servers = Servers {
        kafka: kafka.address.to_string(),
        baton: baton.addresses.clone(),
        http: baton.http()[0].clone(),
    };
    http_workers::run_tools(&servers)?;
    thread::scope(|scope| {
        let connect = scope.spawn(|| connect::move_and_roll_back(&servers));
        let consumers = roll_back_static_members(&servers);
        connect.join().ok().context("the test of Kafka Connect has panicked")?.and(consumers)
    })?;
    baton.delete_files();
    Ok(())
}

/// Runs `kafka-consumer-groups`, and returns all its output. Its exit code is 0 even after most errors.
fn run_tool(arguments: &str) -> Result<String> {
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("./kafka-consumer-groups.sh {arguments} 2>&1 || true")]);
    output(shell.current_dir(kafka::tools()?))
}

fn ask(address: &str, method: &str, path: &str, body: &str) -> Result<Value> {
    let (status, _, text) = call(address, method, path, body, PATIENCE)?;
    ensure!(status < 300, "{method} {path}: {status} {text}");
    Ok(serde_json::from_str(&text)?)
}

impl Servers {
    /// Runs the manual's check before a rollback.
    fn is_unlocked(&self, group: &str) -> Result<bool> {
        let page = fs::read_to_string(workspace_root().join("docs/kafka/migrate.md"))?;
        let check = page.lines().find_map(|l| l.trim().strip_prefix("kafka-consumer-groups.sh "));
        let check = check.context("migrate.md has no command that checks the lock")?;
        let printed = run_tool(&check.replace("$BROKER", &self.kafka).replace("GROUP", group))?;
        Ok(printed.contains(" Empty ") || printed.contains("not found"))
    }

    fn wait_until_unlocked(&self, group: &str) -> Result<()> {
        let began = Instant::now();
        try_eventually(&format!("{group} is unlocked"), PATIENCE, || {
            let result = self.is_unlocked(group);
            if matches!(result, Ok(false)) {
                // Each check starts a JVM.
                thread::sleep(Duration::from_secs(5));
                return None;
            }
            Some(result)
        })??;
        println!("{group} is unlocked after {:.0?}", began.elapsed());
        Ok(())
    }
}

/// Static members close without leaving, so their groups stay locked the longest.
fn roll_back_static_members(servers: &Servers) -> Result<()> {
    let java = CLIENTS.iter().find(|c| c.name == "java").context("Java is a client")?;
    let admin = Admin::start(&servers.kafka)?;
    let target = Target { addresses: servers.baton.clone(), protocols: BOTH, upstream: None };
    let consume = |case: &mut Case<'_>, address: &str| {
        let mut members = vec![case.join_at(address, &static_member("a"))?];
        wait_for_partitions(&mut members, PARTITIONS)?;
        case.process_records(&mut members, 60)?;
        members.remove(0).close()
    };
    let mut cases = Vec::new();
    for protocol in BOTH {
        let mut case = Case::new(java, protocol, &target, &admin)?;
        consume(&mut case, &servers.baton)?;
        ensure!(!servers.is_unlocked(&case.group)?, "the check does not show the lock");
        cases.push(case);
    }
    for mut case in cases {
        servers.wait_until_unlocked(&case.group)?;
        consume(&mut case, &servers.kafka)?;
        println!("a static {} member has rolled back", case.protocol);
    }
    Ok(())
}
