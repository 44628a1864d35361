//! `baton stress` raises no false alarm. `bugs run` checks that it reports seeded bugs.

use crate::cargo::{built, cargo};
use anyhow::{Result, ensure};
use std::{env, ops::Range, path::PathBuf, process::Command, thread};

pub fn run() -> Result<()> {
    if chosen_server().is_none() {
        cargo(super::SERVER)?;
    }
    let mut failed = run_seeds(0..2, &[])?;
    println!("with all cores busy:");
    // On busy cores, the restart of all nodes can outlast a lease.
    let runs = thread::spawn(|| run_seeds(2..3, &["--require-availability=false"]));
    let cores = thread::available_parallelism()?.get();
    thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                while !runs.is_finished() {
                    std::hint::spin_loop();
                }
            });
        }
    });
    failed.extend(runs.join().expect("the thread does not panic")?);
    ensure!(failed.is_empty(), "these seeds did not pass: {failed:?}");
    Ok(())
}

/// Returns the seeds whose runs were violated or inconclusive.
fn run_seeds(seeds: Range<u64>, options: &[&str]) -> Result<Vec<u64>> {
    let mut failed = Vec::new();
    for seed in seeds {
        let mut stress = Command::new(chosen_server().unwrap_or_else(|| built("baton")));
        if !stress.args(["stress", "--seed", &seed.to_string()]).args(options).status()?.success() {
            failed.push(seed);
        }
    }
    Ok(failed)
}

/// The tutorials set `BATON` to the checkout.
fn chosen_server() -> Option<PathBuf> {
    env::var_os("BATON").map(PathBuf::from).filter(|path| path.is_file())
}
