//! `cargo xtask test clients`: the worker libraries, Kafka clients and the dashboard.
//!
//! Each language's test runner limits single tests and names the one that hangs. The limit here
//! covers the runner itself.

use super::{services::Service, tools::Tool};
use crate::{
    cargo::{built, target_dir},
    dashboard,
    job::{self, Job, command, command_line},
    report::Report,
    skip,
};
use anyhow::{Result, ensure};
use std::{
    process::Command,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::Duration,
};

const PYTHON: &str = "clients/python";
const TYPESCRIPT: &str = "clients/typescript";
const GO: &str = "clients/go";
const GO_WORKER: &str = "clients/scenarios/workers/go";
const JAVA: &str = "clients/java";
const SCENARIOS: &str = "clients/scenarios";
const CHAOS_TESTS: &str = "chaos-tests";
pub const SOAK: &str = "chaos-tests/soak";
const KAFKA_CLIENTS: &str = "conformance/clients";
const CHURN: &str = "conformance/clients/churn";
const COMPARISONS: &str = "conformance/clients/comparisons";

/// Two faults of `cargo xtask soak churn`.
const SHORT_CHURN: &str = "churn --client librdkafka --protocol consumer --groups 12 --seed 1 \
                           --fault slow-offsets,reads-loading --no-control";

/// The Rust programs that the suites start.
pub const PROGRAMS: &str = "build --workspace --bin baton --bin baton-kafka-clients \
                            --example scenario --example counters";
pub const LIBRARIES: [&str; 5] = ["typescript", "python", "go", "java", "scenarios"];

const SUITE_LIMIT: Duration = Duration::from_secs(15 * 60);
const SOAK_LIMIT: Duration = Duration::from_secs(3 * 60 * 60);

/// The tests of one language or product. The `bool` arguments say whether the run is a soak.
pub struct Suite {
    name: &'static str,
    needs: &'static [Tool],
    /// Whether its tests use PostgreSQL and Kafka.
    uses_services: bool,
    /// Installs, compiles and lints. A linter's failure is recorded, and does not stop the tests.
    prepare: fn(&Report, bool) -> Result<()>,
    tests: fn(bool) -> Vec<Command>,
}

const SUITES: &[Suite] = &[
    Suite {
        name: "kafka",
        needs: &[Tool::Java, Tool::Python],
        uses_services: false,
        prepare: prepare_kafka,
        // `cargo xtask clients` runs all clients.
        tests: |_| {
            let churn = command(".", built("baton-kafka-clients"), SHORT_CHURN);
            let judge = python(CHURN, "pytest --quiet");
            vec![judge, kafka_client("secured"), kafka_client("librdkafka"), churn]
        },
    },
    Suite {
        name: "typescript",
        needs: &[Tool::Node],
        uses_services: true,
        prepare: prepare_typescript,
        tests: |soak| vec![command(TYPESCRIPT, "npm", if soak { "run soak" } else { "test" })],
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
        prepare: |_, _| job::run(&mut command(JAVA, "mvn", "-B -q verify -DskipTests")).map(drop),
        tests: |_| vec![command(JAVA, "mvn", "-B -q surefire:test -DfailIfNoTests")],
    },
    Suite {
        name: "dashboard",
        needs: &[Tool::Node, Tool::Chromium],
        uses_services: false,
        prepare: prepare_dashboard,
        tests: |_| vec![command("dashboard", "npm", "run test:browser")],
    },
    Suite {
        name: "readers",
        needs: &[Tool::Python],
        uses_services: false,
        prepare: |_, _| Ok(()),
        // One case of `cargo xtask soak readers`.
        tests: |_| vec![command(SOAK, "python3", "-B readers.py --small")],
    },
    Suite {
        name: "scenarios",
        needs: &[Tool::Python],
        uses_services: true,
        prepare: prepare_scenarios,
        tests: |soak| {
            // The scenarios mostly wait. Those of the soak measure CPU time and use three nodes.
            let mut pytest = python(SCENARIOS, "pytest --quiet -ra --numprocesses");
            pytest.arg(if soak { "0" } else { "5" });
            pytest.env("BATON_INSTALLED", target_dir().join("scenarios"));
            vec![pytest]
        },
    },
];

pub fn names() -> Vec<&'static str> {
    SUITES.iter().map(|suite| suite.name).collect()
}

/// Runs the named suites, or all of them. A soak adds frameworks, native clients and more stores.
pub fn run(report: &Report, names: &[String], soak: bool) {
    if compile_programs(report) {
        let suites = prepare(report, names, soak);
        thread::scope(|scope| {
            scope.spawn(|| test_kafka_clients(report, &suites, soak));
            test_others(report, &suites, soak);
        });
    }
}

pub fn compile_programs(report: &Report) -> bool {
    report.step("compile programs for client tests", || super::build(PROGRAMS)).is_some()
}

/// Returns the suites that can run.
pub fn prepare(report: &Report, names: &[String], soak: bool) -> Vec<&'static Suite> {
    let is_chosen = |suite: &&Suite| names.is_empty() || names.iter().any(|n| n == suite.name);
    let is_prepared = |suite: &&Suite| {
        let step = format!("prepare {}", suite.name);
        has_tools(report, suite.name, suite.needs)
            && report.step(&step, || (suite.prepare)(report, soak)).is_some()
    };
    SUITES.iter().filter(is_chosen).filter(is_prepared).collect()
}

/// The Kafka clients spend minutes waiting for timeouts, so other tests should run beside them.
pub fn test_kafka_clients(report: &Report, suites: &[&Suite], soak: bool) {
    test_in_order(report, suites.iter().filter(|suite| suite.name == "kafka"), &[], soak);
}

/// The scenarios take as long as all other suites, and run beside them. Those of a soak measure CPU
/// time, and run last.
pub fn test_others(report: &Report, suites: &[&Suite], soak: bool) {
    let needs_services = suites.iter().any(|suite| suite.uses_services);
    let services = if needs_services { start_services(report) } else { Vec::new() };
    let suites = suites.iter().filter(|suite| suite.name != "kafka");
    let (beside, others): (Vec<_>, Vec<_>) = suites.partition(|s| s.name == "scenarios" && !soak);
    thread::scope(|scope| {
        scope.spawn(|| test_in_order(report, beside, &services, soak));
        test_in_order(report, others, &services, soak);
    });
}

fn test_in_order<'a>(
    report: &Report,
    suites: impl IntoIterator<Item = &'a &'a Suite>,
    services: &[Service],
    soak: bool,
) {
    for suite in suites {
        for mut command in (suite.tests)(soak) {
            let name = format!("{}: {}", suite.name, command_line(&command));
            command.envs(services.iter().map(|service| service.variable.clone()));
            let limit = if soak { SOAK_LIMIT } else { SUITE_LIMIT };
            let run = || Job::start(with_settings(&mut command, soak))?.finish(limit);
            if let Some(output) = report.step(&name, run) {
                print!("{output}");
                report.test(&name, Ok(output));
            }
        }
    }
}

fn with_settings(command: &mut Command, soak: bool) -> &mut Command {
    command.env("BATON", built("baton")).envs(soak.then_some(("BATON_SOAK", "1")))
}

fn start_services(report: &Report) -> Vec<Service> {
    let mut services = Vec::new();
    if has_tools(report, "the PostgreSQL fence", &[Tool::Postgres]) {
        services.extend(report.step("start PostgreSQL", Service::postgres));
    }
    if has_tools(report, "the Kafka adapters", &[Tool::Java]) {
        services.extend(report.step("start Kafka", Service::kafka));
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

fn prepare_kafka(report: &Report, soak: bool) -> Result<()> {
    install_python_packages(soak)?;
    for linter in ["ruff format --check .", "ruff check ."] {
        lint(report, python(KAFKA_CLIENTS, linter));
    }
    for typed in [CHURN, COMPARISONS] {
        lint(report, python(typed, "mypy"));
    }
    Ok(())
}

fn kafka_client(name: &str) -> Command {
    command(".", built("baton-kafka-clients"), &format!("clients --client {name}"))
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

fn prepare_typescript(report: &Report, _soak: bool) -> Result<()> {
    build_typescript()?;
    lint(report, command(TYPESCRIPT, "npm", "run lint"));
    lint(report, command(TYPESCRIPT, "npm", "run test:types"));
    let prettier =
        format!("prettier --config .prettierrc.json --check ../../{CHURN}/hosts/members.mjs");
    lint(report, command(TYPESCRIPT, "npx", &prettier));
    Ok(())
}

fn prepare_dashboard(report: &Report, _soak: bool) -> Result<()> {
    // Installs ESLint.
    build_typescript()?;
    lint(report, command("dashboard", "npm", "run lint"));
    dashboard::check(report)
}

fn prepare_go(report: &Report, _soak: bool) -> Result<()> {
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

fn prepare_python(report: &Report, soak: bool) -> Result<()> {
    install_python_packages(soak)?;
    for directory in [PYTHON, SCENARIOS, CHAOS_TESTS, "bench"] {
        lint(report, python(directory, "ruff format --check ."));
        lint(report, python(directory, "ruff check ."));
    }
    lint(report, python(PYTHON, "mypy"));
    lint(report, python(CHAOS_TESTS, "mypy runbook soak"));
    Ok(())
}

fn prepare_scenarios(report: &Report, soak: bool) -> Result<()> {
    install_python_packages(soak)?;
    report.check(TYPESCRIPT, build_typescript());
    let mut install = python(SCENARIOS, "python install.py");
    install.arg(target_dir().join("scenarios"));
    // If one package fails, the others are still tested.
    report.test("install the libraries", job::run(with_settings(&mut install, soak)));
    Ok(())
}
