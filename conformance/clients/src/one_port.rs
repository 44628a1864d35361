//! Every client through one port with TLS: the host name that it asks for selects the broker.
//!
//! The names must lead to this machine. So this runs again in a mount namespace with another
//! `/etc/hosts`, which needs root.

use crate::{
    admin::Admin,
    baton::Baton,
    kafka::Kafka,
    languages::{BOTH, CLIENTS, run_series, succeed},
    scenarios::{Case, SCENARIOS, Target},
};
use anyhow::{Result, bail};
use baton_process_tests::{
    Host,
    launcher::{TempDir, baton},
};
use std::{env, fs, path::Path, process::Command, time::Duration};

/// The CA that the member programs trust.
pub const CA: &str = "KAFKA_CA";
const DOMAIN: &str = "kafka.test";

/// Runs the scenario in which members come and go, for each client whose name contains `client`.
pub fn run(version: &str, kafka_port: u16, client: &str) -> Result<()> {
    match env::var_os(CA) {
        None => run_again_with_names(),
        Some(ca) => run_clients(version, kafka_port, client, Path::new(&ca)),
    }
}

/// Runs this program again, with [`CA`] set.
pub fn run_again_with_names() -> Result<()> {
    if !Command::new("unshare").args(["--mount", "true"]).status().is_ok_and(|s| s.success()) {
        return baton_testkit::skip("one port is not tested, that needs root")
            .map_err(anyhow::Error::msg);
    }
    let dir = TempDir::new("one-port");
    let baton = |args: &[&str]| succeed(baton(&["certificate"]).args(args).arg("--out").arg(&*dir));
    baton(&["ca"])?;
    baton(&["node", DOMAIN, &format!("*.{DOMAIN}"), "--ca", &dir.to_string_lossy()])?;
    let shared = ["bootstrap", "b1", "b2", "b3"].map(|name| format!("{name}.{DOMAIN}")).join(" ");
    let host = |n: u8| format!("127.0.0.{n} {DOMAIN} {shared}\n127.0.0.{n} n{n}.{DOMAIN}\n");
    let hosts = dir.join("hosts");
    let known = fs::read_to_string("/etc/hosts")?;
    fs::write(&hosts, format!("{known}\n{}", [1, 2, 3].map(host).concat()))?;
    let mut again = Command::new("unshare");
    again
        .args(["--mount", "sh", "-c", "mount --bind \"$0\" /etc/hosts && exec \"$@\""])
        .arg(hosts)
        .arg(env::current_exe()?)
        .args(env::args_os().skip(1))
        .env(CA, dir.join("ca.pem"));
    let status = run_series(&mut again)?;
    if status.success() { Ok(()) } else { bail!("a client has failed") }
}

/// Starts three nodes that Kafka clients reach at different addresses, but at the same port.
pub fn start_baton(kafka: &Kafka, port: u16, ca: &Path, env: &[(&str, &str)]) -> Baton {
    let (mut hosts, _) = Host::with_kafka(port, &kafka.address.to_string());
    let file = |name: &str| ca.with_file_name(name).to_string_lossy().into_owned();
    for (n, host) in (1..).zip(&mut hosts) {
        let settings = [
            ("BATON_KAFKA", format!("127.0.0.{n}:{port}")),
            ("BATON_KAFKA_ADVERTISE", String::new()),
            ("BATON_KAFKA_DOMAIN", format!("{DOMAIN}:{port}")),
            ("BATON_KAFKA_CERT", file(&format!("{DOMAIN}.pem"))),
            ("BATON_KAFKA_KEY", file(&format!("{DOMAIN}.key"))),
        ];
        host.env.extend(settings.map(|(name, value)| (name.into(), value)));
    }
    Baton::start_on(hosts, port, format!("bootstrap.{DOMAIN}:{port}"), env)
}

fn run_clients(version: &str, kafka_port: u16, client: &str, ca: &Path) -> Result<()> {
    let kafka = Kafka::start(version, kafka_port, &[])?;
    let port = kafka_port + 8;
    let cluster = start_baton(&kafka, port, ca, &[]);
    let addresses = cluster.addresses.clone();
    let admin = Admin::start(&addresses)?;
    let target = Target { addresses, protocols: BOTH, upstream: None };
    let mut failed = Vec::new();
    for client in CLIENTS.iter().filter(|c| c.name.contains(client)) {
        if let Err(e) = client.install() {
            baton_testkit::skip(&format!("{} is not tested: {e:#}", client.name))
                .map_err(anyhow::Error::msg)?;
            continue;
        }
        for protocol in client.protocols {
            let mut case = Case::new(client, protocol, &target, &admin)?;
            let result = case.run(&SCENARIOS[0]);
            let seconds = case.steps.iter().sum::<Duration>().as_secs_f32();
            let title = format!("| {version} | {} | {protocol} | one port", client.name);
            match result {
                Ok(()) => println!("{title}: {seconds:.1} s"),
                Err(e) => {
                    println!("{title}: FAILED after {} steps: {e:#}", case.steps.len());
                    failed.push(format!("{} {protocol}", client.name));
                }
            }
        }
    }
    if !failed.is_empty() {
        bail!("{}", failed.join(", "));
    }
    cluster.delete_files();
    Ok(())
}
