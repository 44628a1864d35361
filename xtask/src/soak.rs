//! `cargo xtask soak`: longer runs of what `cargo xtask verify` tests, and what needs a release build
//! or a second version of Kafka.

mod age;
mod compatibility;
mod results;
mod runbook;
mod stress;

use crate::{
    arguments::{VALUES, values},
    bugs, build_commit,
    cargo::{
        BINARIES, cargo, cargo_command, run as run_command, run_package, simulated_command,
        target_dir,
    },
    install, kubernetes, platforms, releases, simulate_cluster,
    test::{
        clients::{LIBRARIES, SOAK, build_typescript},
        soak_simulations,
    },
    test_clients, upgrade,
};
use anyhow::{Result, bail};
use clap::{Arg, ArgAction, ArgMatches, Command, builder::PossibleValue, value_parser};
use results::{Results, current_commit};
use std::{
    thread,
    time::{Instant, UNIX_EPOCH},
};

struct Part {
    name: &'static str,
    what: &'static str,
    run: fn() -> Result<()>,
}

const SEED_MINUTES: u32 = 10;

const PARTS: &[Part] = &[
    Part {
        name: "simulations",
        what: "more seeds, rewinds, node commands, and failing workers",
        run: simulations,
    },
    Part {
        name: "seeds",
        what: "both simulations on seeds that no run has used",
        run: || seeds(SEED_MINUTES),
    },
    Part { name: "bugs", what: "every seeded bug is found", run: bugs::detect },
    Part { name: "upgrade", what: "a rolling upgrade and rollback under load", run: upgrades },
    Part {
        name: "compatibility",
        what: "the tests of released libraries pass with today's",
        run: compatibility::run,
    },
    Part { name: "nemesis", what: "100 killed nodes", run: nemesis },
    Part { name: "stress", what: "`baton stress` passes 20 seeds", run: stress::run },
    Part { name: "steps", what: "no shard step exceeds a tenth of the leader lease", run: steps },
    Part { name: "members", what: "an hour of faults in Python and Node.js", run: members },
    Part { name: "warm", what: "an hour of hand-overs, standbys and takeovers", run: warm },
    Part { name: "copy", what: "1 GiB of state over 20 Mbit/s to a new node", run: copy },
    Part { name: "state", what: "size of state/ after 30 minutes of commits", run: state },
    Part { name: "clients", what: "Kafka clients, also without connections", run: clients },
    Part {
        name: "churn",
        what: "no overlap, stall or skip in 530 Kafka groups",
        run: || with_kafka_clients("churn"),
    },
    Part {
        name: "lost-node",
        what: "Kafka clients commit while a node stays away",
        run: || with_kafka_clients("lost-node"),
    },
    Part {
        name: "procedures",
        what: "moving Kafka Connect, rolling back, and Kafka's tools",
        run: || with_kafka_clients("procedures"),
    },
    Part {
        name: "gateway",
        what: "consumers stop together, 1,000 groups, a node without Kafka",
        run: || {
            ["shutdowns", "many-groups", "upstream-cuts"]
                .into_iter()
                .try_for_each(with_kafka_clients)
        },
    },
    Part {
        name: "timing",
        what: "no Kafka client is slower through Baton",
        run: || with_kafka_clients("timing"),
    },
    Part {
        name: "answers",
        what: "edge cases of group requests, as in Kafka",
        run: || with_kafka_clients("answers"),
    },
    Part {
        name: "lag",
        what: "lag as in kafka-consumer-groups, and its failures",
        run: || with_kafka_clients("lag"),
    },
    Part { name: "locks", what: "no offset expires under a lock in Kafka", run: locks },
    Part {
        name: "suites",
        what: "the tests of franz-go and kafka-go",
        run: || with_kafka_clients("suites"),
    },
    Part {
        name: "streams",
        what: "Kafka Streams on an old Kafka, under faults",
        run: || with_kafka_clients("streams"),
    },
    Part {
        name: "runbook",
        what: "failures that docs/operations/runbook.md repairs",
        run: runbook::run,
    },
    Part {
        name: "memory",
        what: "no operation exhausts a node of 1 GiB",
        run: || runbook::script("exhaust"),
    },
    Part { name: "readers", what: "no read exhausts a node or delays others", run: age::readers },
    Part {
        name: "views",
        what: "no cursor misses a record, and no table has endless lines",
        run: || runbook::script("views"),
    },
    Part { name: "overload", what: "workers survive a lack of CPU time", run: age::overload },
    Part { name: "age", what: "memory and disk level off over a year of use", run: age::run },
    Part {
        name: "dns",
        what: "nodes restart and move without DNS",
        run: || runbook::script("names"),
    },
    Part { name: "alerts", what: "every alert in Prometheus", run: || runbook::script("alerts") },
    Part {
        name: "balancers",
        what: "every command through nginx and HAProxy",
        run: || runbook::script("balancers"),
    },
    Part { name: "packages", what: "each package starts in a fresh root", run: install::check },
    Part {
        name: "kubernetes",
        what: "the manual's procedures on the cluster in BATON_KUBECONFIG",
        run: || kubernetes::check(releases::previous()),
    },
    Part { name: "platforms", what: "macOS and Windows pass the compiler", run: platforms::check },
];

/// The parts that run every night or week, and those that need what a hosted runner
/// lacks: a Kubernetes cluster, and micromamba.
const NOT_ROTATED: [&str; 6] =
    ["simulations", "seeds", "bugs", "upgrade", "kubernetes", "platforms"];
const PARTS_PER_WEEK: usize = 3;
const WEEK_SECONDS: u64 = 7 * 24 * 60 * 60;

/// The parts whose turn it is. Long parts are listed together, so a week takes none that are
/// adjacent.
fn rotation(week: usize) -> impl Iterator<Item = &'static Part> {
    let rotated = PARTS.iter().filter(|part| !NOT_ROTATED.contains(&part.name));
    let weeks = rotated.clone().count().div_ceil(PARTS_PER_WEEK);
    rotated.skip(week % weeks).step_by(weeks)
}

pub fn command() -> Command {
    let rotation = PossibleValue::new("rotation").help("this week's share of the parts");
    let list = PossibleValue::new("list").help("print the parts with their last results");
    let parts = PARTS.iter().map(|part| PossibleValue::new(part.name).help(part.what));
    let parts: Vec<_> = parts.chain([rotation, list]).collect();
    let parts = Arg::new(VALUES).value_name("PART").num_args(0..).value_parser(parts);
    let minutes = Arg::new("minutes").long("minutes").value_name("N");
    let minutes = minutes.value_parser(value_parser!(u32).range(1..));
    let resume = Arg::new("resume").long("resume").action(ArgAction::SetTrue);
    Command::new("soak")
        .about("Run longer versions of the tests")
        .arg(parts.help("Run only these parts"))
        .arg(resume.help("Skip the parts that have passed, at whichever commit"))
        .arg(minutes.help(format!("How long `seeds` runs [default: {SEED_MINUTES}]")))
}

/// Runs the named parts, or all of them.
pub fn run(arguments: &ArgMatches) -> Result<()> {
    let names = values(arguments);
    let mut results = Results::open(target_dir().join("soak.json"))?;
    if names.iter().any(|name| name == "list") {
        for Part { name, what, .. } in PARTS {
            println!("{name:<15}{what} ({})", results.describe(name));
        }
        return Ok(());
    }
    let find = |name: &String| PARTS.iter().find(|part| part.name == name);
    let mut parts: Vec<_> = names.iter().filter_map(find).collect();
    if names.iter().any(|name| name == "rotation") {
        parts.extend(rotation((UNIX_EPOCH.elapsed()?.as_secs() / WEEK_SECONDS) as usize));
    }
    if parts.is_empty() {
        parts = PARTS.iter().collect();
    }
    if !arguments.get_flag("resume") {
        parts.iter().try_for_each(|part| results.forget(part.name))?;
    }
    run_parts(&parts, &mut results, |part| match (part.name, arguments.get_one("minutes")) {
        ("seeds", Some(minutes)) => seeds(*minutes),
        _ => (part.run)(),
    })
}

/// Runs the parts that have not passed yet, and prints the results of all.
fn run_parts(
    parts: &[&Part],
    results: &mut Results,
    mut run: impl FnMut(&Part) -> Result<()>,
) -> Result<()> {
    for part in parts {
        if results.has_passed(part.name) {
            continue;
        }
        println!("\n=== {}: {}", part.name, part.what);
        let (commit, began) = (current_commit()?, Instant::now());
        let result = run(part).inspect_err(|error| println!("{}: {error:#}", part.name));
        results.record(part.name, &commit, result.is_ok(), began.elapsed())?;
    }
    println!();
    let names = || parts.iter().map(|part| part.name);
    names().for_each(|name| println!("{name:<15}{}", results.describe(name)));
    let failed: Vec<_> = names().filter(|name| !results.has_passed(name)).collect();
    if failed.is_empty() { Ok(()) } else { bail!("failed: {}", failed.join(", ")) }
}

fn simulations() -> Result<()> {
    soak_simulations()?;
    simulate_cluster(&["rewinds".into(), "0..1000".into()])?;
    let command = "test -p baton-cluster-sim --test simulated node_commands";
    run_command(simulated_command(command).env("BATON_ALL_CASES", "1"))?;
    run_command(simulated_command(bugs::CORE_SIM).args(["work", "--seeds", "0..2000"]))?;
    run_command(simulated_command(bugs::CORE_SIM).arg("crashes"))
}

/// The first seed is the time in microseconds. A seed takes far longer than that to run, so every
/// earlier run has stopped below it, in any checkout.
fn seeds(minutes: u32) -> Result<()> {
    let first = UNIX_EPOCH.elapsed()?.as_micros();
    let (hours, jobs) = (f64::from(minutes) / 60.0, thread::available_parallelism()?);
    let line = format!("soak --hours {hours:.3} --jobs {jobs} --first {first} --state");
    let state = target_dir().join(format!("seeds-{first}.json")).display().to_string();
    simulate_cluster(&Vec::from_iter(line.split(' ').map(String::from).chain([state])))
}

/// The libraries' tests with the frameworks, native clients and stores that `verify` leaves out, then
/// an hour of faults.
pub fn members() -> Result<()> {
    test_clients(&LIBRARIES, true)?;
    cargo(BINARIES)?;
    run_package("baton-process-tests --bin members", &[])
}

fn upgrades() -> Result<()> {
    // The last release that this version does not serve beside.
    let old = build_commit(releases::commit("0.8.0")?, "dev")?.join("debug/baton");
    cargo("build -p baton-server")?;
    runbook::python(
        std::process::Command::new("python3")
            .arg(format!("{SOAK}/old_peer.py"))
            .env("OLD_BATON", old),
    )?;
    upgrade(releases::previous())
}

fn nemesis() -> Result<()> {
    cargo(BINARIES)?;
    run_package("baton-process-tests --bin nemesis", &["--kills".into(), "100".into()])
}

fn steps() -> Result<()> {
    cargo(BINARIES)?;
    let command = "test -p baton-process-tests --test processes steps:: -- --nocapture";
    run_command(cargo_command(command).env("BATON_SOAK", "1"))
}

fn warm() -> Result<()> {
    cargo(BINARIES)?;
    build_typescript()?;
    run_package("baton-process-tests --bin members", &["--warm".into()])
}

fn copy() -> Result<()> {
    let options = "--mib 1024 --mbit 20 --dir target";
    cargo(&format!("run --release -p baton-raft --example copy -- {options}"))
}

fn state() -> Result<()> {
    cargo("run --release -p baton-bench -- state 1800")
}

fn clients() -> Result<()> {
    cargo("build -p baton-server")?;
    run_package("baton-kafka-clients", &["clients".into(), "4.4.0".into(), "3.6.2".into()])?;
    run_package("baton-kafka-clients", &["held".into()])?;
    run_package("baton-kafka-clients", &["disconnects".into()])
}

fn locks() -> Result<()> {
    cargo("build -p baton-server")?;
    run_package("baton-kafka-clients", &["locks".into(), "3.6.2".into(), "4.4.0".into()])
}

fn with_kafka_clients(command: &str) -> Result<()> {
    cargo("build -p baton-server")?;
    run_package("baton-kafka-clients", &[command.into()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_has_its_turn_within_a_quarter() {
        let rotated: Vec<_> = (3_000..3_013).flat_map(rotation).map(|part| part.name).collect();
        assert!(rotated.len() <= 13 * PARTS_PER_WEEK);
        for Part { name, .. } in PARTS {
            assert_ne!(rotated.contains(name), NOT_ROTATED.contains(name), "{name}");
        }
    }

    #[test]
    fn resumed_run_skips_only_the_parts_that_have_passed() {
        let file = std::env::temp_dir().join(format!("baton-soak-{}.json", std::process::id()));
        let [passes, fails, new] = [&PARTS[0], &PARTS[1], &PARTS[2]];
        let mut results = Results::open(file.clone()).unwrap();
        let run = |part: &Part| if part.name == fails.name { bail!("broken") } else { Ok(()) };
        assert!(run_parts(&[passes, fails], &mut results, run).is_err());

        let (mut results, mut repeated) = (Results::open(file.clone()).unwrap(), Vec::new());
        let commit = current_commit().unwrap();
        assert!(results.describe(fails.name).starts_with(&format!("FAILED at {commit} in ")));
        let run = |part: &Part| {
            repeated.push(part.name);
            Ok(())
        };
        run_parts(&[passes, fails, new], &mut results, run).unwrap();
        assert_eq!(repeated, [fails.name, new.name]);

        results.forget(passes.name).unwrap();
        assert_eq!(Results::open(file.clone()).unwrap().describe(passes.name), "not run");
        std::fs::remove_file(file).unwrap();
    }
}
