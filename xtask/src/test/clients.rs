//! `cargo xtask test clients`: the worker libraries, Kafka clients and the dashboard.
//!
//! Each language's test runner limits single tests and names the one that hangs. The limit here
//! covers the runner itself.

use super::{services::Service, tools::Tool};
use crate::{
    cargo::{built, target_dir},
    dashboard,
    job::{self, Job, command, command_line},
    lanes,
    report::Report,
    skip,
};
use anyhow::{Result, ensure};
use std::{
    process::Command,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

const PYTHON: &str = "clients/python";
pub const TYPESCRIPT: &str = "clients/typescript";
const GO: &str = "clients/go";
const GO_WORKER: &str = "clients/scenarios/workers/go";
pub const JAVA: &str = "clients/java";
pub const SCENARIOS: &str = "clients/scenarios";
const CHAOS_TESTS: &str = "chaos-tests";
pub const SOAK: &str = "chaos-tests/soak";
const KAFKA_CLIENTS: &str = "conformance/clients";
const MEMBERS: &str = "conformance/clients/members";
const CHURN: &str = "conformance/clients/churn";
const COMPARISONS: &str = "conformance/clients/comparisons";

/// Two faults of `cargo xtask soak churn`.
const SHORT_CHURN: &str = "churn --client librdkafka --protocol consumer --groups 12 --seed 1 \
                           --fault slow-offsets,reads-loading --no-control";

/// The Rust programs that the suites start.
pub const PROGRAMS: &str = "build --workspace --bin baton --bin baton-kafka-clients \
                            --example scenario --example counters";

const SUITE_LIMIT: Duration = Duration::from_secs(25 * 60);
/// How many suites run side by side.
pub const LANES: usize = 2;

/// How much of the scenarios and of librdkafka's tests runs.
#[derive(Clone, Copy, PartialEq)]
pub enum Scope {
    /// What `cargo xtask verify` has time for.
    Quick,
    All,
}

/// The tests of one language or product.
pub struct Suite {
    name: &'static str,
    needs: &'static [Tool],
    /// Whether its tests use PostgreSQL and Kafka.
    uses_services: bool,
    /// Installs, compiles and lints. A linter's failure is recorded, and does not stop the tests.
    prepare: fn(&Report) -> Result<()>,
    tests: fn(Scope) -> Vec<Command>,
}

/// The longest come first.
const SUITES: &[Suite] = &[
    Suite {
        name: "dashboard",
        needs: &[Tool::Node, Tool::Chromium],
        uses_services: false,
        prepare: prepare_dashboard,
        tests: |_| vec![command("dashboard", "npm", "run test:browser")],
    },
    Suite {
        name: "kafka",
        needs: &[Tool::Java, Tool::Python],
        uses_services: false,
        prepare: prepare_kafka,
        // `cargo xtask clients` runs all clients.
        tests: |scope| {
            let kafka = |args| command(".", built("baton-kafka-clients"), args);
            let mut tests =
                vec![python(CHURN, "pytest --quiet"), kafka("clients --client secured")];
            tests.extend(match scope {
                Scope::Quick => vec![kafka("clients --client librdkafka --step exactly-once")],
                Scope::All => vec![kafka("clients --client librdkafka"), kafka(SHORT_CHURN)],
            });
            tests
        },
    },
    Suite {
        name: "scenarios",
        needs: &[Tool::Python],
        uses_services: true,
        prepare: prepare_scenarios,
        tests: |scope| {
            // The scenarios mostly wait.
            let mut pytest = python(SCENARIOS, "pytest --quiet -ra --numprocesses 5");
            pytest.args((scope == Scope::Quick).then_some("--quick"));
            pytest.env("BATON_INSTALLED", target_dir().join("scenarios"));
            vec![pytest]
        },
    },
    Suite {
        name: "typescript",
        needs: &[Tool::Node],
        uses_services: true,
        prepare: prepare_typescript,
        tests: |_| vec![command(TYPESCRIPT, "npm", "test")],
    },
    Suite {
        name: "python",
        needs: &[Tool::Python],
        uses_services: true,
        prepare: prepare_python,
        tests: |_| {
            let mut pytest = python(PYTHON, "pytest --quiet -ra --numprocesses 3");
            pytest.env("PYTHONPATH", "src");
            vec![pytest]
        },
    },
    Suite {
        name: "go",
        needs: &[Tool::Go],
        uses_services: false,
        prepare: prepare_go,
        // The test cache does not notice a new server or new vectors.
        tests: |_| vec![command(GO, "go", "test -race -count=1 -p 1 -timeout 3m ./...")],
    },
    Suite {
        name: "java",
        needs: &[Tool::Java],
        uses_services: false,
        // Compiles with all warnings as errors, and builds the Javadoc.
        prepare: |_| job::run(&mut command(JAVA, "mvn", "-B -q verify -DskipTests")).map(drop),
        tests: |_| vec![command(JAVA, "mvn", "-B -q surefire:test -DfailIfNoTests")],
    },
    Suite {
        name: "readers",
        needs: &[Tool::Python],
        uses_services: false,
        prepare: |_| Ok(()),
        // One case of `cargo xtask soak readers`.
        tests: |_| vec![command(SOAK, "python3", "-B readers.py --small")],
    },
];

pub fn names() -> Vec<&'static str> {
    SUITES.iter().map(|suite| suite.name).collect()
}

/// Runs the named suites, or all of them.
pub fn run(names: &[String], scope: Scope) -> Result<()> {
    Report::collect(|report| prepare_and_test(report, names, scope))
}

pub fn prepare_and_test(report: &Report, names: &[String], scope: Scope) {
    if compile_programs(report) {
        let suites = prepare(report, names);
        let services = start_services(report, &suites);
        lanes::run(&suites, LANES, |suite| suite.test(report, &services, scope));
    }
}

pub fn compile_programs(report: &Report) -> bool {
    report.step("compile programs for client tests", || super::build(PROGRAMS)).is_some()
}

/// Returns the suites that can run.
pub fn prepare(report: &Report, names: &[String]) -> Vec<&'static Suite> {
    let is_chosen = |suite: &&Suite| names.is_empty() || names.iter().any(|n| n == suite.name);
    let is_prepared = |suite: &&Suite| {
        let step = format!("prepare {}", suite.name);
        has_tools(report, suite.name, suite.needs)
            && report.step(&step, || (suite.prepare)(report)).is_some()
    };
    SUITES.iter().filter(is_chosen).filter(is_prepared).collect()
}

impl Suite {
    pub fn test(&self, report: &Report, services: &[Service], scope: Scope) {
        for mut command in (self.tests)(scope) {
            let name = format!("{}: {}", self.name, command_line(&command));
            command.env("BATON", built("baton"));
            if self.uses_services {
                command.envs(services.iter().map(|service| service.variable.clone()));
            }
            let run = || Job::start(&mut command)?.finish(SUITE_LIMIT);
            if let Some(output) = report.step(&name, run) {
                print!("{output}");
                report.test(&name, Ok(output));
            }
        }
    }
}

pub fn start_services(report: &Report, suites: &[&Suite]) -> Vec<Service> {
    let mut services = Vec::new();
    if !suites.iter().any(|suite| suite.uses_services) {
        return services;
    }
    if has_tools(report, "the PostgreSQL fence", &[Tool::Postgres]) {
        services.extend(report.step("start PostgreSQL", Service::postgres));
    }
    if has_tools(report, "the Kafka adapters", &[Tool::Java]) {
        let start = || Service::kafka(&built("baton-kafka-clients"));
        services.extend(report.step("start Kafka", start));
    }
    services
}

fn has_tools(report: &Report, name: &str, tools: &[Tool]) -> bool {
    let missing = tools.iter().find_map(|tool| tool.missing());
    missing.inspect(|what| report.skip(name, &format!("the tests need {what}"))).is_none()
}

fn lint(report: &Report, mut command: Command) {
    let directory = command.get_current_dir().map(|path| path.display().to_string());
    report.test(&directory.unwrap_or_default(), job::run(&mut command));
}

fn prepare_kafka(report: &Report) -> Result<()> {
    install_python_packages(false)?;
    for linter in ["ruff format --check .", "ruff check ."] {
        lint(report, python(KAFKA_CLIENTS, linter));
    }
    for typed in [MEMBERS, CHURN, COMPARISONS] {
        lint(report, python(typed, "mypy"));
    }
    Ok(())
}

/// Builds the Node.js library once, unless Node.js is missing.
pub fn build_typescript() -> Result<()> {
    static IS_BUILT: AtomicBool = AtomicBool::new(false);
    if IS_BUILT.swap(true, Relaxed) {
        return Ok(());
    }
    if let Some(what) = Tool::Node.missing() {
        return skip(&format!("the Node.js library is not built, it needs {what}"));
    }
    job::run(&mut command(TYPESCRIPT, "npm", "ci --no-audit --no-fund"))?;
    job::run(&mut command(TYPESCRIPT, "npm", "run build")).map(drop)
}

fn prepare_typescript(report: &Report) -> Result<()> {
    build_typescript()?;
    lint(report, command(TYPESCRIPT, "npm", "run lint"));
    lint(report, command(TYPESCRIPT, "npm", "run test:types"));
    let prettier = format!("prettier --config .prettierrc.json --check ../../{MEMBERS}/*.mjs");
    lint(report, command(TYPESCRIPT, "npx", &prettier));
    Ok(())
}

fn prepare_dashboard(report: &Report) -> Result<()> {
    // Installs ESLint.
    build_typescript()?;
    lint(report, command("dashboard", "npm", "run lint"));
    dashboard::check(report)
}

fn prepare_go(report: &Report) -> Result<()> {
    for directory in [GO, GO_WORKER, KAFKA_CLIENTS] {
        let formatted = job::run(&mut command(directory, "gofmt", "-l .")).and_then(|files| {
            ensure!(files.is_empty(), "run gofmt on {files}");
            Ok(files)
        });
        report.test(directory, formatted);
    }
    for directory in [GO, GO_WORKER] {
        lint(report, command(directory, "go", "vet ./..."));
    }
    lint(report, command(".", built("baton-kafka-clients"), "vet"));
    // Fills the build cache.
    job::run(&mut command(GO, "go", "test -race -run ^$ ./...")).map(drop)
}

/// A command line whose program is in the tests' virtual environment.
fn python(directory: &str, line: &str) -> Command {
    let (program, args) = line.split_once(' ').unwrap_or((line, ""));
    command(directory, target_dir().join("python/bin").join(program), args)
}

/// The soak also needs frameworks and the clients of more stores.
pub fn install_python_packages(soak: bool) -> Result<()> {
    let venv = target_dir().join("python");
    if !venv.join("bin/pytest").exists() {
        job::run(command(".", "python3", "-m venv").arg(venv))?;
    }
    for file in ["requirements.txt"].into_iter().chain(soak.then_some("requirements-soak.txt")) {
        job::run(python(PYTHON, "pip install --quiet --requirement").arg(file))?;
    }
    Ok(())
}

fn prepare_python(report: &Report) -> Result<()> {
    install_python_packages(false)?;
    for directory in [PYTHON, SCENARIOS, CHAOS_TESTS, "bench"] {
        lint(report, python(directory, "ruff format --check ."));
        lint(report, python(directory, "ruff check ."));
    }
    lint(report, python(PYTHON, "mypy"));
    lint(report, python(CHAOS_TESTS, "mypy runbook soak"));
    Ok(())
}

fn prepare_scenarios(report: &Report) -> Result<()> {
    install_python_packages(false)?;
    report.check(TYPESCRIPT, build_typescript());
    let mut install = python(SCENARIOS, "python install.py");
    install.arg(target_dir().join("scenarios"));
    // If one package fails, the others are still tested.
    report.test("install the libraries", job::run(install.env("BATON", built("baton"))));
    Ok(())
}
