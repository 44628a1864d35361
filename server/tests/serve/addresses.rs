//! What the command does if its addresses do not agree on a cluster.

use super::*;
use std::{
    io::{Read, Write},
    net::TcpListener,
    sync::{Arc, Mutex},
};

/// The clusters that have received a request other than `/healthz`.
type Asked = Arc<Mutex<Vec<String>>>;

/// An address that gives one of the answers in `clients/vectors/cluster-choice.jsonl`.
fn address(answer: &str, asked: &Asked) -> String {
    let header = match answer {
        "failed" => return reserve_address(),
        "unnamed" => String::new(),
        digit => format!("x-baton-cluster: {}\r\n", digit.repeat(32)),
    };
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, answer, asked) = (listener.local_addr(), answer.to_string(), asked.clone());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let mut request = [0; 4096];
            let _ = stream.read(&mut request);
            if request.starts_with(b"GET /v1/") {
                asked.lock().unwrap().push(answer.clone());
            }
            let head = format!("HTTP/1.1 200 OK\r\nconnection: close\r\n{header}\r\n");
            let _ = stream.write_all(format!(r#"{head}{{"items":[],"next":null}}"#).as_bytes());
        }
    });
    address.unwrap().to_string()
}

fn check_command(answers: &[&str], may_choose: bool) {
    let asked = Asked::default();
    let servers: Vec<String> = answers.iter().map(|answer| address(answer, &asked)).collect();
    let done = output(&mut launcher::baton(&["topic", "list", "--servers", &servers.join(",")]));
    let (asked, printed) = (asked.lock().unwrap(), String::from_utf8_lossy(&done.stderr));
    assert_eq!(done.status.success(), may_choose, "{answers:?}: {printed}");
    assert_eq!(asked.is_empty(), !may_choose, "{answers:?}: {asked:?}");
    // On a busy machine, an address can also be too slow.
    let is_described = |server: &String| printed.contains(&format!("{server} "));
    assert!(may_choose || servers.iter().all(is_described), "{answers:?}: {printed}");
}

/// A dissenter must answer in time, so `two_clusters_stop_commands_but_not_reports` tests that case
/// with retries. The client's unit tests cover every order of arrival.
#[test]
fn a_command_needs_half_of_its_addresses() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../clients/vectors/cluster-choice.jsonl");
    let vectors = fs::read_to_string(file).unwrap();
    let cases: Vec<Value> = vectors.lines().map(|line| line.parse().unwrap()).collect();
    std::thread::scope(|scope| {
        for (number, case) in cases.iter().enumerate() {
            let mut answers =
                Vec::from_iter(case["answers"].as_array().unwrap().iter().flat_map(Value::as_str));
            let count = |answer| answers.iter().filter(|given| **given == answer).count();
            let is_enough = 2 * count("a") >= answers.len();
            // One address needs no survey.
            if answers.len() > 1 && count("pending") == 0 && (count("b") == 0 || !is_enough) {
                let first = number % answers.len();
                answers.rotate_left(first);
                scope.spawn(move || check_command(&answers, case["verdict"] == "choose"));
            }
        }
    });
}

#[test]
fn two_clusters_stop_commands_but_not_reports() {
    let dirs = ["choice-first", "choice-second"].map(Dir::new);
    let [(_first, one), (_second, other)] = dirs.each_ref().map(Node::single);
    let run = |command: &[&str], servers: &str| dirs[0].run(command, &[("BATON_SERVERS", servers)]);
    let names = |text: &str, http: &str| text.contains(&format!("{http} names cluster "));
    let both = format!("{one},{other}");
    // A dissent that takes longer than half a second comes too late.
    for command in [&["topic", "list"][..], &["health"], &["cluster"], &["status"]] {
        let (is_done, printed) = eventually("both addresses answer in time", || {
            Some(run(command, &both)).filter(|(_, text)| names(text, &one) && names(text, &other))
        });
        assert_eq!(is_done, matches!(command[0], "cluster" | "status"), "{printed}");
        assert_eq!(printed.contains("NODE"), command[0] != "topic", "{printed}");
    }
    let mostly_down = format!("{},{one},{}", reserve_address(), reserve_address());
    for command in ["health", "cluster", "status"] {
        let (_, printed) = run(&[command], &mostly_down);
        assert!(printed.contains("NODE") && printed.contains("does not respond"), "{printed}");
    }
}
