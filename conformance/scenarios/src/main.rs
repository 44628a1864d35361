//! `cargo xtask scenario`: runs scenario files and compares their output with the `expect` block.
//! The exit code is 1 if an output differs and 2 if a file cannot be run. `--bless` writes the
//! produced output to the files.

use anyhow::{Context, Result, bail};
use baton_scenarios::{all, compare, diff_lines, find, name, run_file};
use std::{path::Path, process::ExitCode};

const USAGE: &str = "usage: scenario [NAME|FILE] [--bless] | --all [--bless] | compare [--bless]";

fn main() -> ExitCode {
    match run() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(e) => {
            eprintln!("error: {e:#}");
            ExitCode::from(2)
        }
    }
}

fn run() -> Result<bool> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let bless = args.iter().any(|a| a == "--bless");
    let rest: Vec<&str> = args.iter().map(String::as_str).filter(|a| *a != "--bless").collect();
    match rest.as_slice() {
        [] => list(),
        ["--all"] => run_all(bless),
        ["compare"] => run_comparison(bless),
        [what] if !what.starts_with('-') => run_one(&find(what)?, bless),
        _ => bail!("{USAGE}"),
    }
}

fn list() -> Result<bool> {
    println!("{USAGE}\n");
    for path in all()? {
        println!("{:<28} {}", name(&path), run_file(&path)?.scenario.title);
    }
    Ok(true)
}

fn run_all(bless: bool) -> Result<bool> {
    let mut passed = true;
    for path in all()? {
        let result = run_file(&path)?;
        let difference = result.difference();
        if bless && difference.is_some() {
            std::fs::write(&path, result.blessed())
                .with_context(|| format!("cannot write {}", path.display()))?;
        }
        let outcome = match (&difference, bless) {
            (None, _) => "ok".to_string(),
            (Some(_), true) => "updated".to_string(),
            (Some(d), false) => {
                format!("DIFFERS (- expected, + produced):\n{d}")
            }
        };
        passed &= difference.is_none() || bless;
        println!("{:<28} {outcome}", name(&path));
    }
    Ok(run_comparison(bless)? && passed)
}

fn run_one(path: &Path, bless: bool) -> Result<bool> {
    let result = run_file(path)?;
    println!("{}\n\n{}\n\n{}", result.scenario.title, result.scenario.about, result.produced);
    match result.difference() {
        None => println!("ok: the output is as expected"),
        Some(_) if bless => {
            std::fs::write(path, result.blessed())
                .with_context(|| format!("cannot write {}", path.display()))?;
            println!("updated {}", path.display());
        }
        Some(d) => {
            println!(
                "DIFFERS (- expected, + produced). To accept the new output, run again with --bless.\n\n{d}"
            );
            return Ok(false);
        }
    }
    Ok(true)
}

fn run_comparison(bless: bool) -> Result<bool> {
    let (table, path) = (compare::table()?, compare::file());
    print!("\n{table}");
    if bless {
        std::fs::write(&path, &table)
            .with_context(|| format!("cannot write {}", path.display()))?;
        return Ok(true);
    }
    let expected = std::fs::read_to_string(&path).unwrap_or_default();
    if let Some(d) = diff_lines(&expected, &table) {
        println!("\nDIFFERS from {} (- expected, + produced):\n{d}", path.display());
        return Ok(false);
    }
    Ok(true)
}
