//! `cargo xtask soak`: everything that a release must pass besides `cargo xtask verify`.

mod needs;
mod parts;
mod qualification;
mod results;

use crate::{
    arguments::{VALUES, values},
    cargo::target_dir,
    report::{Failed, minutes},
};
use anyhow::{Result, ensure};
use clap::{Arg, ArgAction, ArgMatches, Command, builder::PossibleValue};
use parts::{Check, PARTS, Part};
use qualification::Qualification;
use results::{FAILED, NOT_RUN, PASSED, Results, current_commit};
use std::{env, fs};

const LIST: &str = "list";

pub fn command() -> Command {
    let list = PossibleValue::new(LIST).help("print the parts and checks with their last results");
    let parts = PARTS.iter().map(|part| PossibleValue::new(part.name));
    let checks = PARTS.iter().flat_map(|part| part.checks);
    let checks = checks.map(|check| PossibleValue::new(check.name).hide(true));
    let names: Vec<_> = [list].into_iter().chain(parts).chain(checks).collect();
    let names = Arg::new(VALUES).value_name("NAME").num_args(0..).value_parser(names);
    let flag = |name: &'static str| Arg::new(name).long(name).action(ArgAction::SetTrue);
    Command::new("soak")
        .about("Qualify a release with the long tests")
        .arg(names.help("Run only these parts or checks"))
        .arg(flag("short").help("Run one case of every part"))
        .arg(flag("resume").help("Skip the checks that have passed, at whichever commit"))
}

/// Runs the named parts and checks, or all of them.
pub fn run(arguments: &ArgMatches) -> Result<()> {
    let is_short = arguments.get_flag("short");
    let logs = target_dir().join(if is_short { "soak/short" } else { "soak/full" });
    fs::create_dir_all(&logs)?;
    let results = Results::open(logs.join("results.json"))?;
    let mut names = values(arguments);
    let only_lists = names.extract_if(.., |name| name == LIST).count() > 0;
    let parts: Vec<_> = PARTS.iter().map(|part| select(part, &names, is_short)).collect();
    let checks = || parts.iter().flatten();
    ensure!(checks().next().is_some(), "none of these checks has a short case");
    if only_lists {
        print_parts(&parts, |check| format!("{}: {}", check.what, results.describe(check.name)));
        return Ok(());
    }
    if !arguments.get_flag("resume") {
        checks().try_for_each(|check| results.forget(check.name))?;
    }
    let qualification =
        Qualification { results: &results, commit: current_commit()?, is_short, logs };
    let phases = qualification.run(&parts);

    println!("\n=== summary");
    print_parts(&parts, |check| results.describe(check.name));
    let phases = phases.iter().map(|(name, took)| format!("{name} {}", minutes(*took)));
    println!("\nphases: {}", Vec::from_iter(phases).join(", ").to_lowercase());
    let count = |verdict| checks().filter(|check| results.verdict(check.name) == verdict).count();
    let [passed, failed, not_run] = [PASSED, FAILED, NOT_RUN].map(count);
    println!("{passed} passed, {failed} failed, {not_run} not run");
    let may_skip = env::var_os("BATON_NO_SKIPS").is_none();
    ensure!(failed == 0 && (not_run == 0 || may_skip), Failed);
    Ok(())
}

fn select(part: &'static Part, names: &[String], is_short: bool) -> Vec<&'static Check> {
    let is_named = |name: &str| names.iter().any(|named| named == name);
    let is_chosen =
        |check: &&Check| names.is_empty() || is_named(part.name) || is_named(check.name);
    part.checks.iter().filter(is_chosen).filter(|c| c.short.is_some() || !is_short).collect()
}

fn print_parts(selected: &[Vec<&Check>], describe: impl Fn(&Check) -> String) {
    for (part, checks) in PARTS.iter().zip(selected).filter(|(_, checks)| !checks.is_empty()) {
        println!("{}", part.name);
        for check in checks {
            println!("  {:<15}{}", check.name, describe(check));
        }
    }
}
