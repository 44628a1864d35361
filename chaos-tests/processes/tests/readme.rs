//! Follows the README as a new user would, and compares the output that it shows.

use baton_process_tests::launcher::{DevCluster, Process, TempDir, command, try_output};
use baton_testkit::{PATIENCE, eventually, skip, without_package, workspace_root};
use serde_json::Value;
use std::{fs, process::Command, time::Duration};

/// A first build can be slow.
const LIMIT: Duration = Duration::from_secs(600);

/// The code blocks of one language, up to the end of "Try it".
fn blocks(language: &str) -> Vec<String> {
    let text =
        fs::read_to_string(workspace_root().join("README.md")).expect("the README can be read");
    let (text, _) = text.split_once("\n## Tests").expect("this section follows \"Try it\"");
    let start = format!("```{language}\n");
    text.split(&start).skip(1).filter_map(|rest| rest.split("```").next()).map(Into::into).collect()
}

fn commands() -> Vec<String> {
    // `cargo xtask` runs tests.
    let text = blocks("sh").concat();
    text.lines().filter(|line| !line.starts_with("cargo xtask")).map(Into::into).collect()
}

/// The shell and then cargo replace themselves with the program, so that signals reach it.
fn shell(line: &str) -> Command {
    println!("$ {line}");
    let (mut shell, line) = (command("sh"), line.replacen("cargo run", "exec cargo run", 1));
    without_package(&mut shell).args(["-c", &line]).current_dir(workspace_root());
    shell
}

/// Runs a command once, with `node` in place of the README's address. Returns its output.
fn run(line: &str, node: &str) -> String {
    let line = line.replace("127.0.0.1:7600/", "NODE/").replace("127.0.0.1:7602/", "NODE/");
    let mut command = shell(&line.replace("NODE", node));
    command.env("BATON_SERVERS", node).env("no_proxy", "*");
    let output = try_output(&mut command, LIMIT).expect("the command exits");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Numbers may differ, and `…` stands for any text.
fn assert_shown(shown: &str, printed: &str) {
    let without_digits = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
    for part in without_digits(shown).split(['\n', '…']) {
        assert!(without_digits(printed).contains(part), "README:\n{shown}\nprinted:\n{printed}");
    }
}

/// The entries of an assignment, with their owners and tokens.
fn partitions(response: &str) -> Vec<Value> {
    let body = response.rsplit("\r\n\r\n").next().unwrap_or_default();
    let body: Value = serde_json::from_str(body).expect(response);
    body["partitions"].as_array().expect(response).clone()
}

fn word_after<'a>(text: &'a str, start: &str) -> &'a str {
    text.split_once(start).and_then(|(_, rest)| rest.split_whitespace().next()).expect(text)
}

#[test]
fn every_command_of_the_readme_works() {
    if command("curl").arg("--version").output().is_err() {
        return skip("the README's commands need curl").expect("skips are allowed");
    }
    let [dev, export, add_keys, work, export_again, query, kill, add_key, query_again] =
        commands().try_into().expect("every command is tested");
    let [shown_nodes, shown_work, shown_before, shown_after] =
        blocks("text").try_into().expect("every output is compared");

    // The user's own cluster may be running with the default directory and ports.
    let (dir, mut dev) = (TempDir::new("readme"), shell(&dev));
    dev.env("BATON_DATA", dir.join("baton-data")).env("BATON_HTTP_PORT", "0");
    let mut cluster = DevCluster::wait_ready(Process::start(&mut dev, &dir.join("dev.log")), LIMIT);
    let nodes = cluster.process.printed().replace(&*dir.to_string_lossy(), ".");
    assert_shown(&shown_nodes, &nodes);

    let all = &cluster.http.join(",");
    for line in [export, export_again] {
        assert_shown(&line, &format!("export BATON_SERVERS={all}"));
    }
    let first = &cluster.http[0];
    run(&add_keys, all);
    let mut worker =
        Process::start(shell(&work).env("BATON_SERVERS", all), &dir.join("worker.log"));
    for line in shown_work.lines() {
        worker.wait_for_line(line, LIMIT);
    }
    let before = run(&query, first);
    assert_shown(&shown_before, &before);

    let leader = word_after(&before, "x-baton-leader:");
    let pid = word_after(&nodes, &format!("{leader}  pid"));
    run(&kill.replace("PID", pid), first);
    run(&add_key, all);
    let other = cluster.http.iter().rfind(|node| *node != leader).expect("three nodes");
    let after = run(&query_again, other);
    assert_shown(&shown_after, &after);
    assert!(partitions(&after).starts_with(&partitions(&before)), "{before}\n{after}");
    cluster.process.wait_for_line(&format!("(pid {pid}) was killed"), PATIENCE);
    cluster.process.wait_for_line("restarted with pid", PATIENCE);
    eventually("the worker continues with all four tenants", || {
        let printed = worker.printed();
        let (_, since) = printed.split_once("working on dune")?;
        shown_work.lines().all(|line| since.contains(line)).then_some(())
    });

    // Ctrl-C stops the worker, which releases its tenants, and then the cluster.
    worker.signal(libc::SIGINT);
    worker.wait_for_line("released", PATIENCE);
    worker.wait_for_success();
    cluster.process.signal(libc::SIGINT);
    cluster.process.wait_for_success();
}
