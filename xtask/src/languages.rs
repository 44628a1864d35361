//! The worker libraries: linters, types and tests of those in other languages, and the scenarios
//! that all libraries share. They need the built server, PostgreSQL, Redis and Kafka.

use crate::{
    cargo::{cargo, run_package},
    skip, verify,
};
use anyhow::{Context, Result, bail};
use std::{
    env, fs,
    net::{TcpListener, TcpStream},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command},
    thread::sleep,
    time::{Duration, Instant},
};

const PYTHON: &str = "clients/python";
const TYPESCRIPT: &str = "clients/typescript";
const GO: &str = "clients/go";
const JAVA: &str = "clients/java";
const SCENARIOS: &str = "clients/scenarios";
pub const RUST_WORKER: &str = "build -p baton-client --example scenario --example counters";

/// The variables of the tests, for example with the address of a server that runs.
type Variables = Vec<(&'static str, String)>;

pub fn test() -> Result<()> {
    test_with(Vec::new())
}

/// The same with the frameworks, native clients and stores that `verify` leaves out, then an hour of
/// faults.
pub fn soak() -> Result<()> {
    test_with(vec![("BATON_SOAK", "1".into())])?;
    run_package("baton-process-tests --bin members", &[])
}

fn test_with(mut variables: Variables) -> Result<()> {
    let is_soak = variables.iter().any(|(name, _)| *name == "BATON_SOAK");
    cargo(verify::BINARIES)?;
    cargo(RUST_WORKER)?;
    let postgres = Postgres::start()?;
    variables.extend(postgres.as_ref().map(|p| ("BATON_POSTGRES", p.address.clone())));
    let kafka = Kafka::start()?;
    variables.extend(kafka.as_ref().map(|k| ("BATON_KAFKA", k.address.clone())));
    if build_typescript()? {
        npm(if is_soak { &["run", "soak"] } else { &["test"] }, &variables)?;
    }
    test_go()?;
    test_java()?;
    test_python(&variables, is_soak)
}

fn test_go() -> Result<()> {
    if !succeeds("go", &["version"]) {
        return skip("the Go client is not tested, it needs Go");
    }
    let worker = format!("{SCENARIOS}/workers/go");
    let unformatted = Command::new("gofmt").args(["-l", GO, &worker]).output()?.stdout;
    if !unformatted.is_empty() {
        bail!("run gofmt on {}", String::from_utf8_lossy(&unformatted));
    }
    for folder in [GO, &worker] {
        run(Command::new("go").args(["vet", "./..."]).current_dir(folder))?;
    }
    // The test cache does not notice a new server or new vectors.
    run(Command::new("go").args(["test", "-race", "-count=1", "./..."]).current_dir(GO))
}

/// Compiles with all warnings as errors, runs the tests and builds the Javadoc.
fn test_java() -> Result<()> {
    if !succeeds("mvn", &["--version"]) {
        return skip("the Java client is not tested, it needs a JDK and Maven");
    }
    run(Command::new("mvn").args(["--batch-mode", "--quiet", "verify"]).current_dir(JAVA))
}

/// The tests of the Python library, and the scenarios, whose harness is written in Python.
fn test_python(variables: &Variables, is_soak: bool) -> Result<()> {
    if !succeeds("python3", &["-c", "import ensurepip, venv"]) {
        return skip("Python and the scenarios are not tested, they need python3 with venv");
    }
    let venv = env::current_dir()?.join("target/python");
    let program = |name: &str| Command::new(venv.join("bin").join(name));
    if !venv.join("bin/pytest").exists() {
        run(Command::new("python3").args(["-m", "venv"]).arg(&venv))?;
    }
    let files = ["requirements.txt", "requirements-soak.txt"];
    for file in &files[..1 + usize::from(is_soak)] {
        run(program("pip").args(["install", "--quiet", "--requirement", file]))?;
    }
    for folder in [PYTHON, SCENARIOS, "bench"] {
        run(program("ruff").args(["format", "--check", "."]).current_dir(folder))?;
        run(program("ruff").args(["check", "."]).current_dir(folder))?;
    }
    run(&mut program("mypy"))?;
    run(program("pytest").arg("--quiet").env("PYTHONPATH", "src").envs(variables.clone()))?;
    // The scenarios mostly wait. Those of the soak measure CPU time and use three nodes.
    let jobs = if is_soak { "0" } else { "3" };
    let options = ["--quiet", "--numprocesses", jobs];
    run(program("pytest").args(options).current_dir(SCENARIOS).envs(variables.clone()))
}

fn succeeds(program: &str, args: &[&str]) -> bool {
    Command::new(program).args(args).output().is_ok_and(|out| out.status.success())
}

/// Builds and checks the TypeScript client. False if Node.js is missing.
pub fn build_typescript() -> Result<bool> {
    if !crate::dashboard::node_is_usable("the TypeScript client is not tested")? {
        return Ok(false);
    }
    for args in [&["ci", "--no-audit", "--no-fund"][..], &["run", "build"], &["run", "lint"]] {
        npm(args, &Vec::new())?;
    }
    Ok(true)
}

fn npm(args: &[&str], variables: &Variables) -> Result<()> {
    run(Command::new("npm").args(args).current_dir(TYPESCRIPT).envs(variables.clone()))
}

fn free_port() -> Result<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

/// A real Kafka. It ends with this value.
struct Kafka {
    broker: Child,
    address: String,
}

impl Kafka {
    fn start() -> Result<Option<Kafka>> {
        if !succeeds("java", &["-version"]) || !succeeds("mvn", &["--version"]) {
            skip("the Kafka adapters are not tested, they need Java and Maven")?;
            return Ok(None);
        }
        let port = free_port()?;
        cargo("build -p baton-kafka-clients")?;
        let program = env::current_dir()?.join("target/debug/baton-kafka-clients");
        let mut command = Command::new(program);
        command.args(["kafka", "--port", &port.to_string()]).process_group(0);
        let kafka = Kafka { broker: command.spawn()?, address: format!("127.0.0.1:{port}") };
        let end = Instant::now() + Duration::from_secs(300);
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            if Instant::now() > end {
                bail!("Kafka does not start");
            }
            sleep(Duration::from_millis(200));
        }
        Ok(Some(kafka))
    }
}

impl Drop for Kafka {
    fn drop(&mut self) {
        // The group includes the broker. SIGINT would not do: a background job ignores it.
        let group = format!("-{}", self.broker.id());
        let _ = Command::new("kill").args(["-TERM", "--", &group]).status();
        let _ = self.broker.wait();
    }
}

/// Runs a command in the folder of the Python client, unless it has another one.
fn run(command: &mut Command) -> Result<()> {
    if command.get_current_dir().is_none() {
        command.current_dir(PYTHON);
    }
    println!("> {command:?}");
    let status = command.status().with_context(|| format!("{command:?} cannot be started"))?;
    if status.success() { Ok(()) } else { bail!("{command:?} failed") }
}

/// A PostgreSQL server with an empty database. It ends with this value.
struct Postgres {
    server: Child,
    folder: PathBuf,
    address: String,
}

impl Postgres {
    fn start() -> Result<Option<Postgres>> {
        let (Some(initdb), Some(server)) = (program("initdb"), program("postgres")) else {
            skip("the fence for PostgreSQL is not tested, it needs a PostgreSQL server")?;
            return Ok(None);
        };
        let folder = env::temp_dir().join(format!("baton-postgres-{}", std::process::id()));
        let _ = fs::remove_dir_all(&folder);
        fs::create_dir(&folder)?;
        // The server refuses to run as root.
        let is_root = Command::new("id").arg("-u").output()?.stdout == b"0\n";
        let command = |program: &Path| {
            let mut command = Command::new(if is_root { "runuser".as_ref() } else { program });
            if is_root {
                command.args(["-u", "postgres", "--"]).arg(program);
            }
            command.current_dir("/");
            command
        };
        if is_root {
            run(Command::new("chown").arg("postgres").arg(&folder))?;
        }
        let data = folder.join("data");
        run(command(&initdb).args(["-A", "trust", "-U", "test", "-D"]).arg(&data))?;
        let port = free_port()?.to_string();
        let server = command(&server)
            .arg("-D")
            .arg(&data)
            .args(["-p", &port, "-c", "fsync=off", "-k"])
            .arg(&folder)
            .spawn()?;
        let address = format!("postgresql://test@127.0.0.1:{port}/postgres");
        let started = Postgres { server, folder, address };
        let end = Instant::now() + Duration::from_secs(30);
        // The last line of this file says that the server accepts connections.
        while !fs::read_to_string(data.join("postmaster.pid")).is_ok_and(|s| s.contains("ready")) {
            if Instant::now() > end {
                bail!("PostgreSQL does not start");
            }
            sleep(Duration::from_millis(100));
        }
        Ok(Some(started))
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // Its first line is the process id of the server, which may run below `runuser`.
        let file = fs::read_to_string(self.folder.join("data/postmaster.pid")).unwrap_or_default();
        if let Some(process) = file.lines().next() {
            let _ = Command::new("kill").args(["-INT", process]).status();
        }
        let _ = self.server.wait();
        let _ = fs::remove_dir_all(&self.folder);
    }
}

/// A program of the PostgreSQL server, which Debian does not put on the `PATH`.
fn program(name: &str) -> Option<PathBuf> {
    let on_path =
        env::var_os("PATH").into_iter().flat_map(|p| env::split_paths(&p).collect::<Vec<_>>());
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let installed = versions.map(|version| version.path().join("bin"));
    on_path.chain(installed).map(|folder| folder.join(name)).find(|file| file.is_file())
}
