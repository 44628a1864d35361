//! `cargo xtask verify`: everything that CI runs.
//!
//! After README's test command comes all other work that only needs CPU time, concurrently. The
//! tests that depend on real time come last, when no compiler runs. They mostly wait, so several
//! suites run side by side.

use crate::{
    arguments::VALUES,
    lint,
    report::Report,
    test::{self, clients},
};
use anyhow::Result;
use clap::{Arg, Command, builder::PossibleValue};
use std::thread;

pub fn command() -> Command {
    let parts = [
        PossibleValue::new("lint").help("The same as `lint`"),
        PossibleValue::new("readme").help("The same as `test`"),
        PossibleValue::new("simulations").help("The optimized simulations"),
        PossibleValue::new("clients").help("The same as `test clients`"),
        PossibleValue::new("crates").help("The same as `test system`"),
    ];
    let parts = Arg::new(VALUES).value_name("PART").num_args(0..).value_parser(parts);
    Command::new("verify")
        .about("Run everything that CI runs")
        .arg(parts.help("Run only these tests"))
}

/// Runs all steps, or only the named parts.
pub fn run(parts: &[String]) -> Result<()> {
    Report::collect(|report| {
        if parts.is_empty() {
            run_all(report);
        }
        for part in parts {
            match part.as_str() {
                "lint" => {
                    lint::check_sources(report);
                    lint::run_clippy(report);
                }
                "readme" => test::run_default(report),
                "simulations" => test::run_long_simulations(report),
                "clients" => clients::run(report, &[], false),
                "crates" => test::run_system_alone(report, &[]),
                _ => unreachable!("clap accepts no part {part}"),
            }
        }
    })
}

fn run_all(report: &Report) {
    lint::check_sources(report);
    test::run_default(report);

    let (mut system, mut suites) = (None, Vec::new());
    thread::scope(|scope| {
        scope.spawn(|| test::run_long_simulations(report));
        system = test::compile_system(report);
        if clients::compile_programs(report) {
            scope.spawn(|| suites = clients::prepare(report, &[], false));
        }
        test::run_doctests(report);
        lint::run_clippy(report);
    });

    let system = system.map(|tests| test::run_exclusive(report, tests));
    thread::scope(|scope| {
        scope.spawn(|| clients::test_kafka_clients(report, &suites, false));
        if let Some(tests) = system {
            test::run_system(report, tests);
        }
        clients::test_others(report, &suites, false);
    });
}

#[cfg(test)]
mod tests {
    #[test]
    fn github_has_a_job_for_each_part() {
        let parts = super::command().get_arguments().next().unwrap().get_possible_values();
        let names: Vec<&str> = parts.iter().map(|part| part.get_name()).collect();
        let matrix = format!("part: [{}]", names.join(", "));
        assert!(include_str!("../../.github/workflows/ci.yml").contains(&matrix), "{matrix}");
    }
}
