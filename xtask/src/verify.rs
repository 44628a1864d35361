//! `cargo xtask verify`: everything that CI runs. The long tests are in `cargo xtask soak`.
//!
//! After README's test command comes all other work that only needs CPU time, concurrently. The
//! tests that depend on real time come last, when no compiler runs. They mostly wait, so several
//! suites run side by side.

use crate::{
    arguments::VALUES,
    lanes, lint,
    report::Report,
    test::{
        self,
        clients::{self, Scope},
    },
};
use anyhow::Result;
use clap::{Arg, Command, builder::PossibleValue};
use std::thread;

pub fn command() -> Command {
    let parts = [
        PossibleValue::new("lint").help("The same as `lint`"),
        PossibleValue::new("readme").help("The same as `test`"),
        PossibleValue::new("clients").help("`test clients`, with fewer scenarios"),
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
                "clients" => clients::prepare_and_test(report, &[], Scope::Quick),
                "crates" => test::run_system_alone(report, &[]),
                _ => unreachable!("clap accepts no part {part}"),
            }
        }
    })
}

fn run_all(report: &Report) {
    lint::check_sources(report);
    test::run_default(report);

    let mut suites = Vec::new();
    let system = thread::scope(|scope| {
        let system = test::compile_system(report);
        if clients::compile_programs(report) {
            scope.spawn(|| suites = clients::prepare(report, &[]));
        }
        test::run_doctests(report);
        lint::run_clippy(report);
        system
    });

    let system = system.map(|tests| test::run_exclusive(report, tests)).unwrap_or_default();
    let services = clients::start_services(report, &suites);
    // The system tests take longest, so they start first.
    let all: Vec<_> = [None].into_iter().chain(suites.into_iter().map(Some)).collect();
    lanes::run(&all, clients::LANES, |suite| match suite {
        None => test::run_system(report, &system),
        Some(suite) => suite.test(report, &services, Scope::Quick),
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
