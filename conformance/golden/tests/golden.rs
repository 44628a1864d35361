//! Runs the comparison of `cargo xtask golden` on the recorded data in this repository.
use baton_golden::{own_data, report, run};

/// Files that must be compared. Without this list an empty or skipped file would pass.
const COMPARED: [&str; 2] = ["assignors/server-range.jsonl", "assignors/server-uniform.jsonl"];

/// Files with traces and the minimum number of traces in each. `walk-late` contains walks that once
/// differed. `walk-slips` contains walks for the rules `renamed-instance` and `kind-before`.
const REPLAYED: [(&str, usize); 7] = [
    ("traces/walk-slips.jsonl", 28),
    ("traces/walk-late.jsonl", 27),
    ("traces/walk-classic.jsonl", 30),
    ("traces/scripted.jsonl", 71),
    ("traces/walk-range.jsonl", 70),
    ("traces/walk-uniform.jsonl", 40),
    ("traces/walk-interval.jsonl", 10),
];
/// The same for groups of Kafka Streams applications, with the number of single assignments.
const STREAMS: [(&str, usize); 3] = [
    ("streams/assignor-streams.jsonl", 500),
    ("streams/streams-scripted.jsonl", 54),
    ("streams/streams-walk.jsonl", 102),
];
/// Maximum number of rules for traces.
const RULES_MAX: usize = 14;

#[test]
fn every_difference_from_kafka_is_explained_by_a_rule() {
    let reports = run(&own_data()).expect("the golden data can be read");
    let text = report::render(&reports);
    println!("{text}");
    for report in &reports {
        assert_eq!(report.unexplained, 0, "{text}");
    }
    for (file, least) in REPLAYED.into_iter().chain(STREAMS) {
        let report =
            reports.iter().find(|r| r.file == file).unwrap_or_else(|| panic!("{file} is missing"));
        assert!(report.agreed + report.explained >= least, "{file}: {text}");
    }
    let slips = reports
        .iter()
        .find(|r| r.file == "traces/walk-slips.jsonl")
        .map(|r| r.rules.clone())
        .unwrap_or_default();
    assert!(
        slips.get("renamed-instance").is_some_and(|n| *n >= 10)
            && slips.get("kind-before").is_some_and(|n| *n >= 10),
        "the walks cover their rules: {slips:?}"
    );
    let rules: std::collections::BTreeSet<&str> = reports
        .iter()
        .filter(|r| r.file.starts_with("traces/"))
        .flat_map(|r| r.rules.keys().copied())
        .collect();
    assert!(rules.len() <= RULES_MAX, "too many rules: {rules:?}");
    for file in COMPARED {
        let report =
            reports.iter().find(|r| r.file == file).unwrap_or_else(|| panic!("{file} is missing"));
        assert!(
            report.agreed >= 300 && report.skipped == 0,
            "{file} has too few compared cases: {text}"
        );
        assert!(report.explained <= 3, "too many explained differences: {text}");
    }
}
