//! The clients, and the installation of their languages.

use crate::{
    kafka::{self, COMMAND_TIMEOUT, target_dir},
    scenarios::{EXACTLY_ONCE, NEW_TOPIC, OTHER_PROTOCOL, STATIC_RESTART},
};
use anyhow::{Result, bail};
use baton_process_tests::launcher::{Process, try_output};
use std::{
    fs,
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
    JavaStreams,
    Go,
    JavaScript,
}

pub const BOTH: &[&str] = &["consumer", "classic"];
const CONSUMER: &[&str] = &["consumer"];
pub const CLASSIC: &[&str] = &["classic"];

/// All clients. The name is the argument of the member program.
pub static CLIENTS: [Client; 9] = [
    client("librdkafka", "2.16.2", BOTH, Language::Python, &[]),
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
    client("kafka-streams", kafka::DEFAULT_VERSION, &["streams"], Language::JavaStreams, &[]);

/// The same application with the classic protocol.
pub static KAFKA_STREAMS_CLASSIC: Client =
    client("kafka-streams", kafka::DEFAULT_VERSION, CLASSIC, Language::JavaStreams, &[]);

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

/// The folder with the member programs.
pub fn sources() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("members")
}

impl Client {
    /// Installs the client. Fails with a message if its language is missing.
    pub fn install(&self) -> Result<()> {
        match self.language {
            Language::Python => python().map(drop),
            Language::Java => java_class().map(drop),
            Language::JavaStreams => streams_class("Tasks").map(drop),
            Language::Go => go_program().map(drop),
            Language::JavaScript => node_script(&sources(), "member.mjs").map(drop),
        }
    }

    /// The command that starts a member of a group.
    pub fn member(
        &self,
        protocol: &str,
        addresses: &str,
        group: &str,
        topic: &str,
    ) -> Result<Command> {
        let mut command = match self.language {
            Language::Python => {
                let mut command = Command::new(python()?);
                command.arg("-B").arg(sources().join("member.py"));
                command
            }
            Language::Java => {
                let jars = kafka::jars(kafka::DEFAULT_VERSION)?;
                let mut command = kafka::java(&[&jars.join("*"), &java_class()?], "Member");
                command.args([protocol, addresses, group, topic]);
                return Ok(command);
            }
            Language::JavaStreams => {
                let jars = kafka::streams_jars()?.join("*");
                let mut command = kafka::java(&[&jars, &streams_class("Tasks")?], "Tasks");
                command.args([protocol, addresses, group, topic]);
                return Ok(command);
            }
            Language::Go => Command::new(go_program()?),
            Language::JavaScript => node(&node_script(&sources(), "member.mjs")?),
        };
        command.args([self.name, protocol, addresses, group, topic]);
        Ok(command)
    }

    /// Installs the client, and returns the command that runs many members in one process.
    pub fn churn_host(&self) -> Result<Command> {
        let hosts = sources().with_file_name("churn").join("hosts");
        let mut command = match self.language {
            Language::Python => {
                let mut command = Command::new(python()?);
                command.arg(hosts.join("members.py"));
                command
            }
            Language::Java | Language::JavaStreams => {
                let jars = kafka::streams_jars()?.join("*");
                kafka::java(&[&jars, &compile_with_streams(&hosts, "Members")?], "Members")
            }
            Language::Go => {
                Command::new(build_go("go-host", &hosts, &["members.go", "clients.go"])?)
            }
            Language::JavaScript => node(&node_script(&hosts, "members.mjs")?),
        };
        command.arg(self.name);
        Ok(command)
    }

    /// Installs the client, and returns the command that runs consumers with its default settings.
    pub fn consumers_host(&self) -> Result<Command> {
        let mut command = match self.language {
            Language::Python => comparison("consumers.py")?,
            Language::Java => {
                let jars = kafka::streams_jars()?.join("*");
                let class = compile_with_streams(&comparisons(), "Consumers")?;
                kafka::java(&[&jars, &class], "Consumers")
            }
            Language::Go => Command::new(build_go("go-consumers", &comparisons(), &GO_CONSUMERS)?),
            Language::JavaStreams | Language::JavaScript => bail!("{} has no host", self.name),
        };
        command.arg(self.name);
        Ok(command)
    }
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

fn java_class() -> Result<PathBuf> {
    let source = sources().join("Member.java");
    installed("java", &fs::read_to_string(&source)?, |dir| {
        let jars = kafka::jars(kafka::DEFAULT_VERSION)?.join("*");
        succeed(Command::new("javac").arg("-cp").arg(jars).arg("-d").arg(dir).arg(&source))
    })
}

/// The folder with a compiled program for Kafka Streams.
pub fn streams_class(name: &str) -> Result<PathBuf> {
    compile_with_streams(&sources(), name)
}

fn compile_with_streams(folder: &Path, name: &str) -> Result<PathBuf> {
    let source = folder.join(name).with_extension("java");
    installed(name, &fs::read_to_string(&source)?, |dir| {
        let jars = kafka::streams_jars()?.join("*");
        succeed(Command::new("javac").arg("-cp").arg(jars).arg("-d").arg(dir).arg(&source))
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

const GO_MEMBER_FILES: [&str; 3] = ["member.go", "kafka_go.go", "transactions.go"];
const GO_CONSUMERS: [&str; 1] = ["consumers.go"];

fn go_program() -> Result<PathBuf> {
    build_go("go", &sources(), &GO_MEMBER_FILES)
}

/// Lints the Go members, which have no module in the repository.
pub fn vet_go() -> Result<()> {
    go_module_with("go-vet", &sources(), &GO_MEMBER_FILES, &["vet", "."])?;
    go_module_with("go-vet-consumers", &comparisons(), &GO_CONSUMERS, &["vet", "."]).map(drop)
}

fn build_go(name: &str, folder: &Path, files: &[&str]) -> Result<PathBuf> {
    Ok(go_module_with(name, folder, files, &["build", "-o", "member", "."])?.join("member"))
}

/// Creates a module from these files, and runs a command of `go` in it. Returns its directory.
fn go_module_with(name: &str, folder: &Path, files: &[&str], command: &[&str]) -> Result<PathBuf> {
    let modules = ["franz-go", "sarama", "kafka-go"].map(go_module);
    let texts = files.iter().map(|file| fs::read_to_string(folder.join(file)));
    let texts = texts.collect::<Result<Vec<_>, _>>()?;
    installed(name, &format!("{modules:?}{texts:?}"), |dir| {
        let go = |args: &[&str]| succeed(Command::new("go").current_dir(dir).args(args));
        files.iter().zip(&texts).try_for_each(|(file, text)| fs::write(dir.join(file), text))?;
        fs::write(dir.join("go.mod"), "module member\n\ngo 1.27\n")?;
        go(&["get", &modules[0], &modules[1], &modules[2]])?;
        go(&["mod", "tidy"])?;
        go(command)
    })
}

fn node(script: &Path) -> Command {
    let mut command = Command::new("node");
    command.arg(script);
    command
}

fn node_script(folder: &Path, file: &str) -> Result<PathBuf> {
    let packages = [
        format!("kafkajs@{}", version("kafkajs")),
        format!("@platformatic/kafka@{}", version("platformatic-kafka")),
    ];
    let dir = installed("node", &packages.join(" "), |dir| {
        fs::write(dir.join("package.json"), "{}")?;
        let mut npm = Command::new("npm");
        succeed(npm.current_dir(dir).args(["install", "--no-audit", "--no-fund"]).args(&packages))
    })?;
    let _lock = kafka::lock(&dir)?;
    // Node looks for packages beside the script.
    let (script, source) = (dir.join(file), fs::read(folder.join(file))?);
    if !fs::read(&script).is_ok_and(|copy| copy == source) {
        fs::write(&script, source)?;
    }
    Ok(script)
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
