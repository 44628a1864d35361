//! Moves a Kafka Connect cluster to Baton and back.

use super::{PATIENCE, Servers, ask};
use crate::{admin::Admin, kafka};
use anyhow::{Result, ensure};
use baton_process_tests::launcher::{Process, TempDir};
use baton_testkit::{reserve_address, try_eventually};
use serde_json::json;
use std::{collections::BTreeSet, fs};

/// The groups of the workers and of the sink.
const GROUPS: [&str; 2] = ["workers", "connect-archive"];

struct Connect {
    dir: TempDir,
    /// The workers' REST addresses.
    addresses: [String; 2],
    workers: Vec<Process>,
    admin: Admin,
    produced: usize,
}

pub fn move_and_roll_back(servers: &Servers) -> Result<()> {
    let mut connect = Connect {
        dir: TempDir::new("connect"),
        addresses: [reserve_address(), reserve_address()],
        workers: Vec::new(),
        admin: Admin::start(&servers.kafka)?,
        produced: 0,
    };
    connect.admin.execute("create archived 4")?;
    connect.start_workers(&servers.kafka)?;
    connect.run_sink(2)?;

    connect.stop_workers();
    connect.start_workers(&servers.baton)?;
    connect.run_sink(3)?;
    for group in GROUPS {
        let described = ask(&servers.http, "GET", &format!("/v1/groups/{group}"), "")?;
        ensure!(described["members"][1].is_object(), "Baton does not coordinate {described}");
        ensure!(!servers.is_unlocked(group)?, "the check does not show the lock of {group}");
    }
    println!("Kafka Connect has moved to Baton");

    connect.stop_workers();
    GROUPS.iter().try_for_each(|group| servers.wait_until_unlocked(group))?;
    connect.start_workers(&servers.kafka)?;
    connect.run_sink(4)?;
    println!("Kafka Connect has rolled back");
    Ok(())
}

impl Connect {
    fn start_workers(&mut self, bootstrap: &str) -> Result<()> {
        let jars = kafka::connect_jars()?.join("*");
        for (n, address) in self.addresses.iter().enumerate() {
            let mut settings = vec![
                format!("bootstrap.servers={bootstrap}"),
                format!("group.id={}", GROUPS[0]),
                format!("listeners=http://{address}"),
                "key.converter=org.apache.kafka.connect.storage.StringConverter".into(),
                "value.converter=org.apache.kafka.connect.storage.StringConverter".into(),
                "plugin.discovery=service_load".into(),
            ];
            for store in ["config", "offset", "status"] {
                settings.push(format!("{store}.storage.topic=connect-{store}"));
                settings.push(format!("{store}.storage.replication.factor=1"));
            }
            let file = self.dir.join(format!("worker-{n}.properties"));
            fs::write(&file, settings.join("\n"))?;
            let mut java = kafka::java(&[&jars], "org.apache.kafka.connect.cli.ConnectDistributed");
            self.workers.push(Process::start(java.arg(&file), &file.with_extension("log")));
        }
        for address in &self.addresses {
            try_eventually("the worker is ready", PATIENCE, || ask(address, "GET", "/health", ""))?;
        }
        Ok(())
    }

    fn stop_workers(&mut self) {
        for mut worker in self.workers.drain(..) {
            worker.stop();
        }
    }

    /// Spreads this many tasks over both workers. The sink must then write every record once.
    fn run_sink(&mut self, tasks: usize) -> Result<()> {
        let file = self.dir.join("archive");
        let config = json!({
            "connector.class": "FileStreamSink",
            "tasks.max": tasks,
            "topics": "archived",
            "file": file,
        });
        let address = &self.addresses[0];
        try_eventually("the sink is configured", PATIENCE, || {
            ask(address, "PUT", "/connectors/archive/config", &config.to_string())
        })?;
        try_eventually("all tasks run", PATIENCE, || {
            let status = ask(address, "GET", "/connectors/archive/status", "")?;
            let all = status["tasks"].as_array().into_iter().flatten();
            let running: Vec<_> = all.filter(|task| task["state"] == "RUNNING").collect();
            let workers: BTreeSet<_> = running.iter().map(|t| t["worker_id"].as_str()).collect();
            ensure!(running.len() == tasks && workers.len() == 2, "{status}");
            Ok(())
        })?;
        self.admin.execute(&format!("produce archived 4 {} 40", self.produced))?;
        self.produced += 40;
        try_eventually("every record is written once", PATIENCE, || {
            let text = fs::read_to_string(&file)?;
            let mut written: Vec<usize> = text.lines().filter_map(|l| l.parse().ok()).collect();
            written.sort_unstable();
            ensure!(written.iter().copied().eq(0..self.produced), "{written:?}");
            Ok(())
        })?;
        Ok(())
    }
}
