//! The metrics of a running cluster follow the conventions of Prometheus. The alert rules and the
//! Grafana board in `deploy/` are valid and use only metrics that exist.

use baton_process_tests::{Host, ProcessCluster, http::call, launcher::output};
use baton_testkit::{PATIENCE, eventually, skip};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

fn deploy(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy").join(file)
}

#[test]
fn metrics_follow_the_conventions_of_prometheus() {
    let mut host = Host::loopback();
    host.env.push(("BATON_LOG_FORMAT".into(), "json".into()));
    let (hosts, session) = (vec![host; 3], Duration::from_secs(45));
    let w = ProcessCluster::start_on("metrics", 4, session, hosts, "127.0.0.1");
    let mut sent = 0.0;
    for group in ["a", "b", "c", "d"] {
        let path = format!("/v1/groups/{group}/members/m/heartbeat");
        let join = json!({
            "member_epoch": 0,
            "incarnation": "00000000000000000000000000000001",
            "subscribed_topics": ["work"],
        });
        eventually("the member joins", || {
            sent += 1.0;
            let joined = call(&w.http[0], "POST", &path, &join.to_string(), PATIENCE);
            matches!(joined, Ok((200, ..))).then_some(()).ok_or(joined)
        });
    }
    let scrape = |node: &String| call(node, "GET", "/metrics", "", PATIENCE).expect("an answer").2;
    // A node measures its disk when its Raft groups run.
    eventually("every node measures its disk", || {
        w.http.iter().all(|node| scrape(node).contains("baton_disk_free_bytes"))
    });
    let scraped = eventually("each group and each event is reported by one node", || {
        let scraped: Vec<String> = w.http.iter().map(scrape).collect();
        let sums = ["baton_groups", "baton_members", "baton_heartbeats_total"]
            .map(|name| (name, scraped.iter().map(|text| sum(text, name)).sum::<f64>()));
        let [groups, members, heartbeats] = sums.map(|(_, sum)| sum);
        // A join that an election interrupted may be counted too.
        let is_right = groups == 4.0 && members == 4.0 && (4.0..=sent).contains(&heartbeats);
        is_right.then_some(scraped).ok_or(sums)
    });
    for text in &scraped {
        check_names(text);
    }
    eventually("four joins are logged", || {
        let joins: usize =
            (1..=3).map(|n| logged_joins(&w.dir.join(format!("node-{n}.log")))).sum();
        (joins == 4).then_some(()).ok_or(joins)
    });

    let expressions = board_expressions();
    let rules = fs::read_to_string(deploy("alerts.yml")).expect("the alert rules");
    let known: BTreeSet<&str> = types(&scraped[0]).map(|(name, _)| name).collect();
    for name in expressions.iter().chain([&rules]).flat_map(|text| metric_names(text)) {
        let family = name.strip_suffix("_bucket").unwrap_or(name);
        assert!(known.contains(family), "{name} is used in deploy/, but no node has it");
    }
    let file = w.dir.join("metrics");
    fs::write(&file, &scraped[0]).expect("the metrics can be written");
    check_with_promtool(&file, &expressions);
    w.delete_files();
}

/// The number of members that joined according to a log in JSON.
fn logged_joins(log: &Path) -> usize {
    let text = fs::read_to_string(log).expect("the log");
    let events = text.lines().map(|line| serde_json::from_str::<Value>(line).expect(line));
    events.filter(|e| e["kind"] == "joined" && e["group"].is_string()).count()
}

/// Name and type of each metric.
fn types(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '))
}

/// The value of a metric, summed over its labels.
fn sum(text: &str, name: &str) -> f64 {
    let value = |line: &str| {
        let (series, value) = line.rsplit_once(' ')?;
        (series.split('{').next() == Some(name)).then(|| value.parse::<f64>().expect("a number"))
    };
    text.lines().filter_map(value).sum()
}

/// The most important rules of `promtool check metrics`, which is not installed everywhere.
fn check_names(text: &str) {
    let mut names = BTreeSet::new();
    for (name, kind) in types(text) {
        assert!(names.insert(name), "{name} is listed twice");
        assert!(name.starts_with("baton_") || name.starts_with("process_"), "{name}");
        let help = text.lines().find_map(|l| l.strip_prefix("# HELP ")?.strip_prefix(name));
        assert!(help.is_some_and(|text| text.len() > 10), "{name} has no help text");
        assert_eq!(name.ends_with("_total"), kind == "counter", "{name} is a {kind}");
        let reserved = ["_count", "_sum", "_bucket", "_info"];
        assert!(name == "baton_build_info" || !reserved.iter().any(|end| name.ends_with(end)));
        let other_units = ["ms", "us", "milliseconds", "minutes", "kb", "mb", "kib", "mib"];
        assert!(!name.split('_').any(|word| other_units.contains(&word)), "{name}: base units");
    }
}

fn metric_names(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("baton_") || word.starts_with("process_"))
}

/// The queries of the Grafana board, as Grafana sends them.
fn board_expressions() -> Vec<String> {
    let file = File::open(deploy("grafana.json")).expect("the board");
    let board: Value = serde_json::from_reader(file).expect("the board is JSON");
    let panels = board["panels"].as_array().expect("the board has panels");
    let targets = panels.iter().flat_map(|panel| {
        assert!(panel["title"].is_string() && panel["type"].is_string(), "{panel}");
        panel["targets"].as_array().expect("the panel has queries")
    });
    let expression = |target: &Value| {
        let text = target["expr"].as_str().expect("the query has an expression");
        text.replace("$__rate_interval", "5m").replace("$job", "baton")
    };
    targets.map(expression).collect()
}

fn check_with_promtool(metrics: &Path, expressions: &[String]) {
    if Command::new("promtool").arg("--version").output().is_err() {
        return skip("metrics are not checked, they need promtool of Debian's package prometheus")
            .expect("nothing may be skipped");
    }
    let rules = (1..).zip(expressions).map(|(n, e)| json!({"record": format!("r{n}"), "expr": e}));
    let group = json!({"name": "board", "rules": rules.collect::<Vec<_>>()});
    let board = metrics.with_file_name("board.yml");
    fs::write(&board, json!({"groups": [group]}).to_string()).expect("the rules can be written");
    let run = |arguments: &[&str], file: &Path| {
        let mut promtool = Command::new("promtool");
        // `check metrics` reads the standard input.
        let promtool = promtool.args(arguments).stdin(File::open(file).expect("the file exists"));
        let output = match arguments {
            ["check", "metrics"] => output(promtool),
            _ => output(promtool.arg(file)),
        };
        let printed = [output.stdout, output.stderr].concat();
        let printed = String::from_utf8_lossy(&printed);
        assert!(output.status.success(), "promtool {arguments:?} {}: {printed}", file.display());
    };
    run(&["check", "metrics"], metrics);
    run(&["check", "rules"], &board);
    run(&["check", "rules"], &deploy("alerts.yml"));
    run(&["test", "rules"], &deploy("alerts.test.yml"));
}
