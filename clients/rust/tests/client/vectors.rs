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
    for (name, kind) in
        [("member", Plain), ("member-partitions", Statements), ("member-upcoming", Upcoming)]
    {
        let recorded = recorded(name);
        assert!(recorded.len() >= 40, "{name} has {} walks", recorded.len());
        for (line, walk) in recorded.iter().zip(generator::walks(kind, recorded.len() as u64)) {
            let same = *line == walk;
            assert!(same, "{name}: the state machine has changed; run `cargo xtask vectors`");
        }
    }
}
