//! Measures automatic suspension: how soon it finds poison keys, and what it costs without them.
//! These runs lose no messages, and have no keys that always fail.

use super::{Plan, Run, Trouble};
use baton_checkers::{CheckResult, InvariantViolation, violation};
use baton_coordinator::types::config::ASSIGNOR_NAMES;

const CASES: [(&str, Trouble, usize); 11] = [
    ("one poison key", Trouble::Poison(1), 12),
    ("one poison key, 3 workers", Trouble::Poison(1), 3),
    ("one poison key, 2 workers", Trouble::Poison(1), 2),
    ("two poison keys", Trouble::Poison(2), 12),
    ("bad release", Trouble::CrashLoop(12), 12),
    ("bad machine", Trouble::CrashLoop(1), 12),
    ("deployment by kill -9", Trouble::Deployment { kills: true }, 12),
    ("a third crash at once", Trouble::Crash(4), 12),
    ("all crash at once", Trouble::Crash(12), 12),
    ("rolling restart", Trouble::Deployment { kills: false }, 12),
    ("Baton is down", Trouble::Outage, 12),
];

/// Prints a table. Fails if a poison key is not found, or if a harmless event suspends a key.
pub fn measure() -> CheckResult {
    println!(
        "| case | group | crashes until isolated | innocent keys | idle | without the setting |"
    );
    println!("|---|---|---|---|---|---|");
    let mut result = Ok(());
    for (case, trouble, workers) in CASES {
        let plain = Plan::plain(trouble, workers);
        let assignors = ASSIGNOR_NAMES.into_iter().zip(1..);
        let groups = assignors.map(|(name, assignor)| (name, Plan { assignor, ..plain.clone() }));
        for (group, plan) in groups.chain([
            ("takeover", Plan { has_takeover: true, ..plain.clone() }),
            ("static", Plan { is_static: true, ..plain.clone() }),
            ("prepare", Plan { prepares: true, ..plain.clone() }),
        ]) {
            let (with, without) = (run(plan.clone())?, run(Plan { suspend_after: 0, ..plan })?);
            let crashes = with.isolated_after.map_or(String::new(), |n| n.to_string());
            let [idle, otherwise] = [&with, &without].map(|run| run.checker.idle_percent());
            let innocent = with.innocent.len();
            println!(
                "| {case} | {group} | {crashes} | {innocent} | {idle:.1} % | {otherwise:.1} % |"
            );
            let is_right = match trouble {
                Trouble::Poison(_) => with.isolated_after.is_some(),
                Trouble::CrashLoop(_) | Trouble::Deployment { kills: true } => true,
                _ => innocent == 0,
            };
            if !is_right {
                result = violation("worked-on", format!("{case}, {group}"));
            }
        }
    }
    result
}

fn run(mut plan: Plan) -> Result<Run, InvariantViolation> {
    let end = plan.during.end;
    // A bad release is rolled back after ten minutes.
    if plan.trouble == Trouble::CrashLoop(plan.workers) {
        plan.during.end = plan.during.start + 600_000;
    }
    let mut run = Run::new(plan);
    run.until(end).map(|()| run)
}
