//! The recorded steps in `clients/vectors/` are those of this state machine.

#[path = "../../examples/vectors/main.rs"]
mod generator;

use std::process::Command;

/// The lines of a recorded file.
fn recorded(name: &str) -> Vec<String> {
    let file = format!("{}/../vectors/{name}.jsonl.gz", env!("CARGO_MANIFEST_DIR"));
    let out = Command::new("gzip").args(["-dc", &file]).output().expect("gzip is installed");
    assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    String::from_utf8(out.stdout).expect("JSON").lines().map(String::from).collect()
}

#[test]
fn recorded_steps_are_up_to_date() {
    use generator::Kind::*;
    if Command::new("gzip").arg("--version").output().is_err() {
        return baton_testkit::skip("the steps are not compared, gzip is not installed").unwrap();
    }
    for (name, kind) in [
        ("member", Plain),
        ("member-partitions", Statements),
        ("member-upcoming", Upcoming),
        ("member-values", Values),
        ("member-differences", Differences),
    ] {
        let recorded = recorded(name);
        assert!(recorded.len() >= 40, "{name} has {} walks", recorded.len());
        for (line, walk) in recorded.iter().zip(generator::walks(kind, recorded.len() as u64)) {
            let same = *line == walk;
            assert!(same, "{name}: the state machine has changed; run `cargo xtask vectors`");
        }
    }
    let errors: Vec<String> = generator::errors::walks().map(|walk| walk.to_string()).collect();
    let same = recorded("member-errors") == errors;
    assert!(same, "the state machine or the error codes have changed; run `cargo xtask vectors`");
}

/// Only the first join after a lost membership may follow an error at once.
#[test]
fn no_error_in_any_state_causes_requests_without_a_pause() {
    const SHORTEST_PAUSE_NS: u64 = 25_000_000;
    let mut pauses = 0;
    for walk in generator::errors::walks() {
        let (mut failed_at, mut was_member) = (None, false);
        for step in walk["steps"].as_array().unwrap() {
            let now = step["now"].as_u64().unwrap();
            if step["do"] == "response" && step["outcome"]["response"].is_null() {
                failed_at = Some(now);
            }
            let Some(epoch) = step["returns"]["body"]["member_epoch"].as_u64() else { continue };
            let rejoins = was_member && epoch == 0;
            if let Some(failed_at) = failed_at.filter(|_| !rejoins) {
                assert!(now - failed_at >= SHORTEST_PAUSE_NS, "{}: {step}", walk["case"]);
                pauses += 1;
            }
            was_member = epoch > 0;
        }
    }
    assert!(pauses > 1_000, "only {pauses} pauses were checked");
}
