//! A table with the minimum and median time and the peak memory of every assignor, size,
//! subscription and event.

use crate::{
    groups::{AssignmentTrigger, SIZES, Subscriptions, assignors, group, input},
    memory,
};
use baton_coordinator::assign::run_assignor;
use std::{hint::black_box, num::NonZeroUsize, time::Instant};

#[derive(clap::Args)]
pub struct Options {
    /// Runs of each measurement
    #[arg(default_value = "15")]
    runs: NonZeroUsize,
}

pub fn run(options: Options) {
    memory::start_counting();
    let runs = options.runs.get();
    println!(
        "| assignor | members × topics × partitions | subscriptions | event | minimum ms | median ms \
         | memory MiB |\n| --- | --- | --- | --- | --- | --- | --- |"
    );
    for assignor in assignors() {
        for size in SIZES {
            for subscriptions in Subscriptions::ALL {
                for event in AssignmentTrigger::ALL {
                    let spec = group(assignor, size, subscriptions, event);
                    measure(
                        runs,
                        &format!(
                            "{} | {size} | {} | {}",
                            assignor.name(),
                            subscriptions.name(),
                            event.name()
                        ),
                        || assignor.assign(black_box(&spec)),
                    );
                }
            }
        }
    }
    for size in SIZES {
        for subscriptions in [Subscriptions::Same, Subscriptions::RandomTenth] {
            let input = input(size, subscriptions);
            measure(
                runs,
                &format!("uniform, including names | {size} | {} | initial", subscriptions.name()),
                || run_assignor("uniform", black_box(&input)),
            );
        }
    }
}

/// Measures the memory of one run, then the time of `runs` runs.
fn measure<T>(runs: usize, what: &str, run: impl Fn() -> T) {
    let (_, peak) = memory::peak_of(|| black_box(run()));
    let mut times: Vec<f64> = (0..runs)
        .map(|_| {
            let start = Instant::now();
            let out = black_box(run());
            let elapsed = start.elapsed();
            drop(out);
            elapsed.as_secs_f64() * 1e3
        })
        .collect();
    times.sort_by(f64::total_cmp);
    println!(
        "| {what} | {:.3} | {:.3} | {:.2} |",
        times[0],
        times[runs / 2],
        peak as f64 / f64::from(1 << 20)
    );
}
