//! Runs all scenario files and compares them with their expected output.
use baton_scenarios::{ScenarioResult, all, compare, find, name, run_file, run_text};

#[test]
fn every_scenario_produces_its_expected_output() {
    let files = all().expect("the folder is readable");
    assert!(files.len() >= 20, "{} files", files.len());
    let wrong: Vec<String> = files
        .iter()
        .filter_map(|f| {
            run_file(f).expect("it runs").difference().map(|d| format!("{}:\n{d}", name(f)))
        })
        .collect();
    assert!(
        wrong.is_empty(),
        "To accept the new output: cargo xtask scenario --all --bless\n\n{}",
        wrong.join("\n")
    );
}

#[test]
fn comparison_equals_its_file_and_the_readme() {
    let table = compare::table().expect("the scenarios run");
    assert_eq!(
        std::fs::read_to_string(compare::file()).expect("it exists"),
        table,
        "To accept the new output: cargo xtask scenario compare --bless"
    );
    let page = include_str!("../README.md");
    assert!(page.contains(&table), "README.md does not contain this table:\n{table}");
    for f in all().expect("the folder is readable") {
        assert!(page.contains(&format!("`{}`", name(&f))), "README.md does not list {}", name(&f));
    }
}

fn changed(from: &str, to: &str) -> ScenarioResult {
    let path = find("revoke-before-assign").expect("it exists");
    let text = std::fs::read_to_string(path).expect("it is readable");
    assert_eq!(text.matches(from).count(), 1, "{from}");
    run_text("revoke-before-assign.scenario", text.replace(from, to)).expect("it runs")
}

#[test]
fn changed_expectation_is_reported_and_bless_restores_it() {
    let result = changed("P3: assigned to C3", "P3: assigned to C2");
    let difference = result.difference().expect("it differs");
    assert!(
        difference.contains("\n-")
            && difference.contains("P3: assigned to C2")
            && difference.contains("\n+"),
        "{difference}"
    );
    let blessed = run_text("revoke-before-assign.scenario", result.blessed()).expect("it runs");
    assert_eq!(blessed.difference(), None);
    let original = run_file(&find("revoke-before-assign").expect("it exists")).expect("it runs");
    assert_eq!(original.blessed(), result.blessed(), "nothing but the block is touched");
}

#[test]
fn changed_setup_or_step_changes_the_output() {
    assert!(changed("C2: stop-time 2s", "C2: stop-time 1s").difference().is_some());
    assert!(changed("at 10s  C3 starts", "at 11s  C3 starts").difference().is_some());
    assert!(changed("named P1 to P6", "named P0 to P5").difference().is_some());
}

#[test]
fn runs_are_deterministic() {
    for f in all().expect("the folder is readable") {
        assert_eq!(
            run_file(&f).expect("it runs").produced,
            run_file(&f).expect("it runs").produced
        );
    }
}

/// Members that stop at their lease deadline never process a partition at the same time as its next
/// owner. Kafka members have no such deadline.
#[test]
fn only_disconnected_kafka_members_cause_an_overlap() {
    for f in all().expect("the folder is readable") {
        let overlaps = !run_file(&f).expect("it runs").log.overlaps.is_empty();
        assert_eq!(overlaps, name(&f) == "session-timeout-kafka", "{}", name(&f));
    }
}
