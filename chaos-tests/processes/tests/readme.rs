//! Runs every command of the README, as a new user would.

use baton_process_tests::launcher::{DevCluster, Process, TempDir, command, try_output};
use baton_testkit::{PATIENCE, eventually, without_package, workspace_root};
use std::{fs, process::Command, time::Duration};

/// Each command line of the README, and what it must print.
const COMMANDS: [(&str, &str); 5] = [
    ("cargo run -- dev", "ready http="),
    ("cargo run -- keys add billing", "cato"),
    ("cargo run -- run --keys billing", "working on cato"),
    ("cargo run -- keys list billing", "cato"),
    ("cargo run -- status", "billing"),
];
const WORKER: &str = COMMANDS[2].0;

/// A first build can be slow.
const LIMIT: Duration = Duration::from_secs(600);

fn commands() -> Vec<String> {
    let text =
        fs::read_to_string(workspace_root().join("README.md")).expect("the README can be read");
    let blocks = text.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    // These commands run tests.
    let lines = blocks.flat_map(str::lines).filter(|line| !line.starts_with("cargo xtask"));
    lines.map(str::to_owned).collect()
}

/// The shell and then cargo replace themselves with the program, so that signals reach it.
fn shell(line: &str) -> Command {
    println!("$ {line}");
    let mut shell = command("sh");
    without_package(&mut shell).args(["-c", &format!("exec {line}")]).current_dir(workspace_root());
    shell
}

#[test]
fn every_command_of_the_readme_works() {
    let lines = commands();
    let tested: Vec<&str> = COMMANDS.iter().map(|(start, _)| *start).collect();
    let known = lines.iter().zip(&tested).all(|(line, start)| line.starts_with(start));
    assert!(known && lines.len() == tested.len(), "README: {lines:#?}\ntested: {tested:#?}");

    // The user's own cluster may be running with the default directory and ports.
    let (dir, mut dev) = (TempDir::new("readme"), shell(&lines[0]));
    dev.env("BATON_DATA", dir.join("data")).env("BATON_HTTP_PORT", "0");
    let mut cluster = DevCluster::wait_ready(Process::start(&mut dev, &dir.join("dev.log")), LIMIT);
    let mut worker = None;
    for (line, (start, expected)) in lines.iter().zip(COMMANDS).skip(1) {
        let mut command = shell(line);
        command.env("BATON_SERVERS", cluster.http.join(","));
        if start == WORKER {
            let started = Process::start(&mut command, &dir.join("worker.log"));
            worker.insert(started).wait_for_line(expected, LIMIT);
            continue;
        }
        // The worker may still be joining.
        eventually(line, || {
            let output = try_output(&mut command, LIMIT).expect("the command exits");
            let is_printed = [&output.stdout, &output.stderr]
                .iter()
                .any(|text| String::from_utf8_lossy(text).contains(expected));
            (output.status.success() && is_printed).then_some(()).ok_or(output)
        });
    }
    // Ctrl-C stops the worker, which releases its tenants, and then the cluster.
    let mut worker = worker.expect("the worker runs");
    worker.signal(libc::SIGINT);
    worker.wait_for_line("released", PATIENCE);
    worker.wait_for_success();
    cluster.process.signal(libc::SIGINT);
    cluster.process.wait_for_success();
}
