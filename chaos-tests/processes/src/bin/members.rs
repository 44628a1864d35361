//! Workers in Python and TypeScript under random faults, with nodes that are killed meanwhile. Each
//! cluster runs for some minutes and ends with the checks of the process tests.

use anyhow::{Context, Result, bail};
use baton_process_tests::languages::{Fault, Fleet, missing};
use baton_testkit::Rng;
use std::time::{Duration, Instant};

const USAGE: &str = "\
usage: members [--minutes N] [--seed N] [--warm]

  --minutes N   how long new clusters are started [60]
  --seed N      determines the faults of the first cluster; the next one has the next seed [1]
  --warm        with prepare, standbys, quick takeover and max_partitions; adds workers in Rust,
                Go and Java, frozen nodes, and proxies that cut off one worker or all";
const ROUNDS: usize = 40;

fn main() -> Result<()> {
    let (mut minutes, mut seed, mut is_warm) = (60u64, 1u64, false);
    let mut args = std::env::args().skip(1);
    while let Some(option) = args.next() {
        if option == "--help" {
            println!("{USAGE}");
            return Ok(());
        }
        if option == "--warm" {
            is_warm = true;
            continue;
        }
        let value = args.next().with_context(|| format!("{option} needs a value\n{USAGE}"))?;
        match option.as_str() {
            "--minutes" => minutes = value.parse()?,
            "--seed" => seed = value.parse()?,
            _ => bail!("unknown option {option}\n{USAGE}"),
        }
    }
    if let Some(what) = missing() {
        bail!("the workers need {what}");
    }
    let end = Instant::now() + Duration::from_secs(60 * minutes);
    while Instant::now() < end {
        println!("\nseed {seed}");
        let start = if is_warm { Fleet::start_warm } else { Fleet::start };
        let mut fleet = start(&format!("members-{seed}"));
        let mut random = Rng(seed);
        for _ in 0..ROUNDS {
            if Instant::now() >= end {
                break;
            }
            run_round(&mut fleet, &mut random, is_warm);
        }
        let wrong = fleet.check();
        if !wrong.is_empty() {
            bail!("seed {seed}:\n{}", wrong.join("\n"));
        }
        seed += 1;
    }
    Ok(())
}

/// Each worker has a fault or none. In one of four rounds a node is killed or frozen, too.
fn run_round(fleet: &mut Fleet, random: &mut Rng, is_warm: bool) {
    if is_warm && random.one_in(6) {
        fleet.restart_proxy();
    }
    // Nobody is taken over while most workers have a fault.
    let (cuts, percent) = if is_warm { (&Fault::CUTS[..], 35) } else { (&[][..], 60) };
    let (possible, mut faults) = ([&Fault::ALL, cuts].concat(), Vec::new());
    for &kind in &fleet.kinds {
        for slot in 0..Fleet::SLOTS {
            let fault = random.pick(&possible).copied();
            if let Some(fault) = fault.filter(|f| kind.can_have(*f) && random.pct(percent)) {
                faults.push((kind, slot, fault));
            }
        }
    }
    let Some(node) = random.one_in(4).then(|| 1 + random.below(3) as usize) else {
        return fleet.round(&faults);
    };
    if is_warm && random.one_in(2) {
        println!("node {node} is frozen");
        fleet.cluster.signal_node(node, libc::SIGSTOP);
        fleet.round(&faults);
        fleet.cluster.signal_node(node, libc::SIGCONT);
    } else {
        println!("node {node} is killed");
        fleet.cluster.kill_node(node);
        fleet.round(&faults);
        fleet.cluster.start_node(node);
    }
    fleet.cluster.wait_ready(node);
}
