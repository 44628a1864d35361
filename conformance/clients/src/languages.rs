//! The clients, and the installation of their languages.

use crate::{
    kafka::{self, COMMAND_TIMEOUT, target_dir},
    scenarios::{EXACTLY_ONCE, NEW_TOPIC, OTHER_PROTOCOL, STATIC_RESTART},
};
use anyhow::{Result, bail};
use baton_process_tests::launcher::{Process, try_output};
use std::{
    collections::BTreeMap,
    fs, iter,
    path::{Path, PathBuf},
    process::{Command, ExitStatus, Stdio},
};

/// A client library.
pub struct Client {
    pub name: &'static str,
    pub version: &'static str,
    pub protocols: &'static [&'static str],
    language: Language,
    pub lacks: &'static [Lack],
}

/// A step that a client cannot execute with these protocols, and the reason.
pub type Lack = (&'static [&'static str], &'static str, &'static str);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Language {
    Python,
    Java,
    Go,
    JavaScript,
}

pub const BOTH: &[&str] = &["consumer", "classic"];
const CONSUMER: &[&str] = &["consumer"];
pub const CLASSIC: &[&str] = &["classic"];

/// All clients. The name is the argument of the host.
pub static CLIENTS: [Client; 9] = [
    client("librdkafka", "2.17.0", BOTH, Language::Python, &[]),
    client("java", kafka::DEFAULT_VERSION, BOTH, Language::Java, &[]),
    client(
        "franz-go",
        "1.22.6",
        BOTH,
        Language::Go,
        &[(CONSUMER, STATIC_RESTART, "leaves without its instance id, which is refused")],
    ),
    client(
        "sarama",
        "1.63.0",
        CLASSIC,
        Language::Go,
        &[(CLASSIC, NEW_TOPIC, "has no regular expressions")],
    ),
    client(
        "kafka-go",
        "0.4.51",
        CLASSIC,
        Language::Go,
        &[
            (CLASSIC, STATIC_RESTART, "has no static members"),
            (CLASSIC, NEW_TOPIC, "has no regular expressions"),
            (CLASSIC, EXACTLY_ONCE, "has no transactional producer"),
        ],
    ),
    client("kafka-python", "3.0.13", CLASSIC, Language::Python, &[]),
    client("aiokafka", "0.15.0", CLASSIC, Language::Python, &[]),
    client(
        "kafkajs",
        "2.2.4",
        CLASSIC,
        Language::JavaScript,
        &[
            (CLASSIC, STATIC_RESTART, "has no static members"),
            (CLASSIC, NEW_TOPIC, "evaluates regular expressions only once"),
        ],
    ),
    client(
        "platformatic-kafka",
        "2.20.0",
        BOTH,
        Language::JavaScript,
        &[
            (BOTH, STATIC_RESTART, "static members leave when they close"),
            (BOTH, NEW_TOPIC, "has no regular expressions"),
            (CONSUMER, EXACTLY_ONCE, "does not send its member epoch in transactions"),
            (BOTH, OTHER_PROTOCOL, "classic members cannot read offsets"),
        ],
    ),
];

/// An application without state. Its partitions are tasks.
pub static KAFKA_STREAMS: Client =
    client("kafka-streams", kafka::DEFAULT_VERSION, &["streams"], Language::Java, &[]);

/// The same application with the classic protocol.
pub static KAFKA_STREAMS_CLASSIC: Client =
    client("kafka-streams", kafka::DEFAULT_VERSION, CLASSIC, Language::Java, &[]);

const fn client(
    name: &'static str,
    version: &'static str,
    protocols: &'static [&'static str],
    language: Language,
    lacks: &'static [Lack],
) -> Client {
    Client { name, version, protocols, language, lacks }
}

fn version(name: &str) -> &'static str {
    CLIENTS.iter().find(|c| c.name == name).map_or("", |c| c.version)
}

/// The folder with the hosts.
pub fn sources() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("members")
}

impl Client {
    /// Installs the client. Fails with a message if its language is missing.
    pub fn install(&self) -> Result<()> {
        self.host().map(drop)
    }

    /// Installs the client, and returns the command that runs its members.
    pub fn host(&self) -> Result<Command> {
        let mut command = match self.language {
            Language::Python => {
                let mut command = Command::new(python()?);
                command.arg("-B").arg(sources().join("host.py"));
                command
            }
            Language::Java => {
                let jars = kafka::streams_jars()?.join("*");
                kafka::java(&[&jars, &java_classes()?], "Host")
            }
            Language::Go => Command::new(go_host()?),
            Language::JavaScript => {
                let mut command = Command::new("node");
                command.arg(node_host()?);
                command
            }
        };
        command.arg(self.name);
        Ok(command)
    }

    /// The same command, for a script.
    pub fn host_words(&self) -> Result<Vec<String>> {
        let host = self.host()?;
        let words = iter::once(host.get_program()).chain(host.get_args());
        Ok(words.map(|word| word.to_string_lossy().into_owned()).collect())
    }
}

/// Downloads and compiles all clients and these versions of Kafka.
pub fn install_all(versions: &[String]) -> Result<()> {
    versions.iter().try_for_each(|version| kafka::jars(version).map(drop))?;
    kafka::connect_jars()?;
    CLIENTS.iter().try_for_each(Client::install)
}

fn comparisons() -> PathBuf {
    sources().with_file_name("comparisons")
}

/// The command that runs a script in `comparisons/`.
pub fn comparison(script: &str) -> Result<Command> {
    let mut command = Command::new(python()?);
    command.args(["-B", "-u"]).arg(comparisons().join(script));
    command.env("PYTHONPATH", sources().with_file_name("answers"));
    Ok(command)
}

/// The command that runs the groups of a churn run.
pub fn churn() -> Result<Command> {
    let mut command = Command::new(python()?);
    command.args(["-B", "-u"]).arg(sources().with_file_name("churn").join("main.py"));
    command.env("PYTHONPATH", sources().with_file_name("answers"));
    Ok(command)
}

/// The command that executes the steps of `admin.py`.
pub fn admin(addresses: &str) -> Result<Command> {
    let mut command = Command::new(python()?);
    command.arg(sources().join("admin.py")).arg(addresses);
    Ok(command)
}

/// The command that compares the rights of users.
pub fn secured() -> Result<Command> {
    let mut command = Command::new(python()?);
    command.arg(sources().join("secured.py"));
    Ok(command)
}

/// The command that checks the lag of groups.
pub fn lag() -> Result<Command> {
    let mut command = Command::new(python()?);
    command.arg(sources().join("lag.py"));
    Ok(command)
}

/// Runs `install` once for each version of the clients.
pub fn installed(
    name: &str,
    versions: &str,
    install: impl FnOnce(&Path) -> Result<()>,
) -> Result<PathBuf> {
    let dir = target_dir().join("kafka").join(name);
    let _lock = kafka::lock(&dir)?;
    let marker = dir.join("installed");
    if fs::read_to_string(&marker).is_ok_and(|text| text == versions) {
        return Ok(dir);
    }
    println!("installing {name} ...");
    install(&dir)?;
    fs::write(marker, versions)?;
    Ok(dir)
}

fn python() -> Result<PathBuf> {
    let packages = [
        format!("confluent-kafka=={}", version("librdkafka")),
        format!("kafka-python=={}", version("kafka-python")),
        format!("aiokafka=={}", version("aiokafka")),
    ];
    let dir = installed("python", &packages.join(" "), |dir| {
        succeed(Command::new("python3").args(["-m", "venv"]).arg(dir))?;
        let mut pip = Command::new(dir.join("bin/python"));
        succeed(pip.args(["-m", "pip", "install", "--quiet"]).args(&packages))
    })?;
    Ok(dir.join("bin/python"))
}

/// The names and texts of the files in `members/` that have this extension.
fn read_sources(extension: &str) -> Result<BTreeMap<String, String>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(sources())? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name.ends_with(extension) {
            let text = fs::read_to_string(sources().join(&name))?;
            files.insert(name, text);
        }
    }
    Ok(files)
}

/// The folder with the compiled Java programs. They need the jars of Kafka Streams.
pub fn java_classes() -> Result<PathBuf> {
    let files = read_sources(".java")?;
    let jars = kafka::streams_jars()?.join("*");
    installed("java", &format!("{files:?}"), |dir| {
        let mut javac = Command::new("javac");
        javac.current_dir(sources()).arg("-cp").arg(jars).arg("-d").arg(dir);
        succeed(javac.args(files.keys()))
    })
}

/// The path and version of a client's Go module.
pub fn go_module(client: &str) -> String {
    let owner = match client {
        "franz-go" => "twmb",
        "sarama" => "IBM",
        _ => "segmentio",
    };
    format!("github.com/{owner}/{client}@v{}", version(client))
}

fn go_host() -> Result<PathBuf> {
    Ok(go_module_with("go-build", &["build", "-o", "host", "."])?.join("host"))
}

/// Lints the Go host, which has no module in the repository.
pub fn vet_go() -> Result<()> {
    go_module_with("go-vet", &["vet", "."]).map(drop)
}

/// Creates a module from the Go files, and runs a command of `go` in it. Returns its directory.
fn go_module_with(name: &str, command: &[&str]) -> Result<PathBuf> {
    let modules = ["franz-go", "sarama", "kafka-go"].map(go_module);
    let files = read_sources(".go")?;
    installed(name, &format!("{modules:?}{files:?}"), |dir| {
        let go = |args: &[&str]| succeed(Command::new("go").current_dir(dir).args(args));
        files.iter().try_for_each(|(file, text)| fs::write(dir.join(file), text))?;
        fs::write(dir.join("go.mod"), "module host\n\ngo 1.27\n")?;
        go(&["get", &modules[0], &modules[1], &modules[2]])?;
        go(&["mod", "tidy"])?;
        go(command)
    })
}

fn node_host() -> Result<PathBuf> {
    let packages = [
        format!("kafkajs@{}", version("kafkajs")),
        format!("@platformatic/kafka@{}", version("platformatic-kafka")),
    ];
    let files = read_sources(".mjs")?;
    let dir = installed("node", &format!("{packages:?}{files:?}"), |dir| {
        // Node.js looks for packages beside the script.
        files.iter().try_for_each(|(file, text)| fs::write(dir.join(file), text))?;
        fs::write(dir.join("package.json"), "{}")?;
        let mut npm = Command::new("npm");
        succeed(npm.current_dir(dir).args(["install", "--no-audit", "--no-fund"]).args(&packages))
    })?;
    Ok(dir.join("host.mjs"))
}

/// Runs a series of tests that prints its own progress.
pub fn run_series(command: &mut Command) -> Result<ExitStatus> {
    Ok(Process::spawn(command)?.wait_within(6 * COMMAND_TIMEOUT)?)
}

pub fn succeed(command: &mut Command) -> Result<()> {
    output(command).map(drop)
}

/// Runs a command to its end, and returns its output.
pub fn output(command: &mut Command) -> Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = try_output(command.stdin(Stdio::null()), COMMAND_TIMEOUT)?;
    if !output.status.success() {
        let text = [&output.stdout[..], &output.stderr].map(String::from_utf8_lossy).concat();
        bail!("{program} has failed: {}", text.trim_end());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
