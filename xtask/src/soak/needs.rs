//! What the checks need: tools that the machine must have, builds, and servers.

use crate::{
    bugs,
    cargo::{built, cargo, only_build, run, simulated_command, target_dir},
    job::{self, command},
    kubernetes, release, releases,
    test::{
        SIMULATED,
        clients::{self, JAVA, SCENARIOS, TYPESCRIPT},
        services::Service,
        tools::Tool,
    },
};
use anyhow::{Context, Result};
use std::{env, fs, path::PathBuf, process::Command};

/// The release that this version no longer serves beside.
const TOO_OLD: &str = "0.8.0";
const OPTIMIZED: &str = "build --release -p baton-server -p baton-client -p baton-raft \
                         --bin baton --example fleet --example copy";
const UNOPTIMIZED: &str = "build --workspace --bin baton-kafka-clients --bin nemesis --bin worker \
                           --example scenario --example counters";

/// In the order of their builds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Need {
    Root,
    Kubeconfig,
    /// The optimized server, and the test programs beside it.
    Server,
    /// The tests' Python environment.
    Python,
    KafkaClients,
    /// A running broker, in `BATON_KAFKA`.
    Kafka,
    /// A running database, in `BATON_POSTGRES`.
    Postgres,
    /// The worker libraries, installed for the scenarios.
    Libraries,
    /// The same with the workers of each release.
    OldWorkers,
    ProcessTests,
    Simulator,
    /// Its server, in `LAST_RELEASE`.
    LastRelease,
    /// The server of [`TOO_OLD`], in `OLD_BATON`.
    OldRelease,
    Packages,
}

impl Need {
    /// These needs and all that they build on, in order.
    pub fn with_dependencies(needs: &[Need]) -> Vec<Need> {
        let mut all: Vec<Need> =
            needs.iter().flat_map(|need| Need::with_dependencies(need.dependencies())).collect();
        all.extend(needs);
        all.sort();
        all.dedup();
        all
    }

    fn dependencies(self) -> &'static [Need] {
        match self {
            Need::KafkaClients => &[Need::Server],
            Need::Kafka => &[Need::KafkaClients],
            Need::Libraries => &[Need::Server, Need::Python],
            Need::OldWorkers => &[Need::Libraries],
            _ => &[],
        }
    }

    /// What this machine lacks, if anything.
    pub fn missing(self, is_short: bool) -> Option<String> {
        let first = |tools: &[Tool]| tools.iter().find_map(|tool| tool.missing());
        match self {
            Need::Root => first(&[Tool::Root]),
            Need::Kubeconfig => kubernetes::missing(),
            Need::Python => first(&[Tool::Python]),
            Need::Postgres => first(&[Tool::Postgres]),
            Need::KafkaClients | Need::Libraries => {
                first(&[Tool::Python, Tool::Node, Tool::Go, Tool::Java])
            }
            Need::Packages => release_options(is_short)
                .missing_tools()
                .or_else(|| first(&[Tool::Program("mmdebstrap"), Tool::Program("rpm")])),
            _ => None,
        }
    }

    /// A short run leaves out what only the full commands use.
    pub fn build(self, is_short: bool) -> Result<()> {
        match self {
            Need::Root | Need::Kubeconfig | Need::Kafka | Need::Postgres => Ok(()),
            Need::Server => build_programs(),
            Need::Python => clients::install_python_packages(!is_short),
            Need::KafkaClients => {
                let versions = if is_short { "4.4.0" } else { "4.4.0 3.6.2" };
                execute(&format!("baton-kafka-clients install {versions}"))
            }
            Need::Libraries => install_libraries(is_short),
            Need::OldWorkers => execute("python clients/scenarios/compatibility.py build"),
            Need::ProcessTests => cargo("test -p baton-process-tests --test processes --no-run"),
            Need::Simulator => {
                run(simulated_command(SIMULATED).arg("--no-run"))?;
                let programs = [bugs::CORE_SIM, bugs::CLUSTER_SIM].map(only_build);
                programs.iter().try_for_each(|program| run(&mut simulated_command(program)))
            }
            Need::LastRelease => releases::build_server(releases::previous(), "release").map(drop),
            Need::OldRelease => releases::build_server(releases::commit(TOO_OLD)?, "dev").map(drop),
            Need::Packages => release::run(&release_options(is_short)),
        }
    }

    /// Starts the server that this need stands for, if any.
    pub fn start(self) -> Option<Result<Service>> {
        match self {
            Need::Kafka => Some(Service::kafka(&programs().join("baton-kafka-clients"))),
            Need::Postgres => Some(Service::postgres()),
            _ => None,
        }
    }
}

/// A shell with the environment of the checks. It stops at the first command that fails.
pub fn shell(script: &str) -> Result<Command> {
    let inherited = env::var_os("PATH").unwrap_or_default();
    let own = [programs(), target_dir().join("python/bin")];
    let mut shell = Command::new("sh");
    baton_testkit::without_package(&mut shell).args(["-ec", script]);
    shell.env("PATH", env::join_paths(own.into_iter().chain(env::split_paths(&inherited)))?);
    shell.env("PYTHONUNBUFFERED", "1");
    shell.env("BATON", programs().join("baton"));
    shell.env("BATON_INSTALLED", target_dir().join("soak/scenarios"));
    shell.env("LAST_RELEASE", releases::server_path(releases::previous(), "release"));
    shell.env("OLD_BATON", releases::server_path(releases::commit(TOO_OLD)?, "dev"));
    Ok(shell)
}

fn execute(script: &str) -> Result<()> {
    job::run(&mut shell(script)?).map(drop)
}

fn programs() -> PathBuf {
    target_dir().join("soak/bin")
}

/// Copies the programs, so that no later build can replace one while a check runs.
fn build_programs() -> Result<()> {
    cargo(OPTIMIZED)?;
    cargo(UNOPTIMIZED)?;
    let _ = fs::remove_dir_all(programs());
    fs::create_dir_all(programs().join("examples"))?;
    let optimized = ["baton", "examples/fleet", "examples/copy"];
    let optimized = optimized.map(|name| (name, target_dir().join("release").join(name)));
    let others =
        ["baton-kafka-clients", "nemesis", "worker", "examples/scenario", "examples/counters"];
    for (name, path) in optimized.into_iter().chain(others.map(|name| (name, built(name)))) {
        fs::copy(&path, programs().join(name)).with_context(|| path.display().to_string())?;
    }
    Ok(())
}

fn install_libraries(is_short: bool) -> Result<()> {
    clients::build_typescript()?;
    job::run(&mut command(JAVA, "mvn", "-B -q test-compile"))?;
    let install = format!("cd {SCENARIOS}; python install.py $BATON_INSTALLED");
    if is_short {
        return execute(&install);
    }
    job::run(&mut command(TYPESCRIPT, "node", "soak.js"))?;
    execute(&format!("export BATON_SOAK=1; {install}"))
}

/// A short run packages an unoptimized server, only for this machine.
fn release_options(is_short: bool) -> release::Options {
    if is_short { release::Options::native("dev") } else { release::Options::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_need_comes_after_those_that_it_builds_on() {
        let all = Need::with_dependencies(&[Need::OldWorkers, Need::Kafka]);
        assert_eq!(all.len(), 6, "{all:?}");
        for (position, need) in all.iter().enumerate() {
            assert!(need.dependencies().iter().all(|d| all[..position].contains(d)), "{need:?}");
        }
    }
}
