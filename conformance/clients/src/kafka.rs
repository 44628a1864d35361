//! A real Apache Kafka in KRaft mode, for development, tests and comparisons. Maven fetches its jars.

use anyhow::{Context, Result, bail};
use baton_process_tests::launcher::{Process, try_output};
use baton_testkit::{reserve_ports, try_eventually};
use std::{
    env,
    ffi::{OsStr, OsString},
    fs::{self, Permissions},
    net::{SocketAddr, TcpStream},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

/// The version that is started if none is given.
pub const DEFAULT_VERSION: &str = "4.4.0";
const START_TIMEOUT: Duration = Duration::from_secs(90);
/// The time limit of a download, a build or a script.
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(600);

/// A running broker. Dropping it stops the process and deletes its data.
pub struct Kafka {
    process: Process,
    /// The program `java` that runs the broker.
    runtime: OsString,
    /// Options of Java.
    jvm: &'static [&'static str],
    jars: PathBuf,
    data_dir: PathBuf,
    pub address: SocketAddr,
}

impl Kafka {
    /// Starts a broker on the loopback address and waits until it accepts connections.
    /// `settings` are lines for the file `server.properties`.
    pub fn start(version: &str, port: u16, settings: &[String]) -> Result<Self> {
        let mut brokers = Self::start_cluster(version, port, 1, SMALL_JVM, settings)?;
        brokers.pop().context("one broker was started")
    }

    /// Starts a cluster. The brokers use the ports from `port` on. The controller runs in the
    /// first broker's process. `jvm` are options of Java.
    pub fn start_cluster(
        version: &str,
        port: u16,
        brokers: u16,
        jvm: &'static [&'static str],
        settings: &[String],
    ) -> Result<Vec<Self>> {
        let jars = jars(version)?.join("*");
        let (cluster, controller) = (cluster_id()?, controller_port(settings));
        let mut started = Vec::new();
        for n in 0..brokers {
            let data_dir = target_dir().join(format!("kafka/data-{}", port + n));
            let _ = fs::remove_dir_all(&data_dir);
            fs::create_dir_all(&data_dir)?;
            let properties = data_dir.join("server.properties");
            let text = server_properties(port, controller, n, brokers, &data_dir, settings);
            fs::write(&properties, text)?;
            let mut format = java(&[&jars], "kafka.tools.StorageTool");
            format.args(["format", "--cluster-id", &cluster, "--config"]).arg(&properties);
            let format = try_output(&mut format, START_TIMEOUT)
                .context("java cannot be started: install Java 25 or newer")?;
            if !format.status.success() {
                bail!(
                    "Kafka's storage cannot be formatted: {}",
                    String::from_utf8_lossy(&format.stderr)
                );
            }
            let runtime = runtime_for(version);
            let process = run_broker(&runtime, jvm, &jars, &data_dir)?;
            let address = ([127, 0, 0, 1], port + n).into();
            started.push(Self { process, runtime, jvm, jars: jars.clone(), data_dir, address });
        }
        started.iter_mut().try_for_each(Self::wait_until_ready)?;
        Ok(started)
    }

    /// The id of the process.
    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// What the broker has logged since it last started.
    pub fn log(&self) -> Result<String> {
        Ok(fs::read_to_string(self.data_dir.join("server.log"))?)
    }

    /// Kills the broker and starts it again with its data after a while.
    pub fn interrupt(&mut self, pause: Duration) -> Result<()> {
        self.process.kill();
        thread::sleep(pause);
        self.process = run_broker(&self.runtime, self.jvm, &self.jars, &self.data_dir)?;
        self.wait_until_ready()
    }

    fn wait_until_ready(&mut self) -> Result<()> {
        let waited = try_eventually("Kafka listens or exits", START_TIMEOUT, || {
            self.process.status().is_some() || TcpStream::connect(self.address).is_ok()
        });
        if waited.is_err() || self.process.status().is_some() {
            bail!("Kafka did not start at {}: {}", self.address, self.log().unwrap_or_default());
        }
        Ok(())
    }

    /// Waits until the process ends.
    pub fn wait(&mut self) -> Result<()> {
        self.process.child.wait()?;
        Ok(())
    }
}
impl Drop for Kafka {
    fn drop(&mut self) {
        self.process.kill();
        let _ = fs::remove_dir_all(&self.data_dir);
    }
}

/// Options of Java for a quick start.
pub(crate) const SMALL_JVM: &[&str] = &["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"];

/// The variable that names the `java` for Kafka 3, whose SASL code fails on Java 25.
pub(crate) const OLD_JAVA: &str = "KAFKA3_JAVA";

fn runtime_for(version: &str) -> OsString {
    env::var_os(OLD_JAVA).filter(|_| version.starts_with('3')).unwrap_or_else(|| "java".into())
}

fn run_broker(runtime: &OsStr, jvm: &[&str], jars: &Path, data_dir: &Path) -> Result<Process> {
    let log = fs::File::create(data_dir.join("server.log"))?;
    let mut broker = java_on(runtime, jvm, &[jars], "kafka.Kafka");
    broker
        .arg(data_dir.join("server.properties"))
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log);
    Process::spawn(&mut broker).context("java cannot be started")
}

/// A command that runs a class of Kafka, for example one of its command-line tools.
pub fn java(class_path: &[&Path], class: &str) -> Command {
    java_with(SMALL_JVM, class_path, class)
}

/// The same with other options of Java.
pub fn java_with(jvm: &[&str], class_path: &[&Path], class: &str) -> Command {
    java_on(OsStr::new("java"), jvm, class_path, class)
}

fn java_on(runtime: &OsStr, jvm: &[&str], class_path: &[&Path], class: &str) -> Command {
    let mut command = Command::new(runtime);
    command.args(jvm);
    command.arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=error");
    let class_path: Vec<_> = class_path.iter().map(|p| p.to_string_lossy()).collect();
    command.arg("-cp").arg(class_path.join(":")).arg(class);
    command
}

/// Kafka's command-line tools with their classes.
const TOOLS: [(&str, &str); 11] = [
    ("kafka-acls", "AclCommand"),
    ("kafka-configs", "ConfigCommand"),
    ("kafka-console-consumer", "consumer.ConsoleConsumer"),
    ("kafka-console-producer", "ConsoleProducer"),
    ("kafka-console-share-consumer", "consumer.ConsoleShareConsumer"),
    ("kafka-consumer-groups", "consumer.group.ConsumerGroupCommand"),
    ("kafka-reassign-partitions", "reassign.ReassignPartitionsCommand"),
    ("kafka-share-groups", "consumer.group.ShareGroupCommand"),
    ("kafka-streams-groups", "streams.StreamsGroupCommand"),
    ("kafka-topics", "TopicCommand"),
    ("kafka-verifiable-producer", "VerifiableProducer"),
];

/// The folder with the tools of the default version, under the names that they have in an
/// installation of Kafka.
pub fn tools() -> Result<PathBuf> {
    let jars = jars(DEFAULT_VERSION)?;
    fs::create_dir_all(jars.with_file_name("bin"))?;
    let dir = jars.with_file_name("bin").canonicalize()?;
    for (name, class) in TOOLS {
        let file = dir.join(format!("{name}.sh"));
        let script = format!(
            "#!/bin/sh\nexec java -Dorg.slf4j.simpleLogger.defaultLogLevel=error -cp '{}/*' \
             org.apache.kafka.tools.{class} \"$@\"\n",
            jars.display()
        );
        // Another run may be executing the script.
        if !fs::read_to_string(&file).is_ok_and(|old| old == script) {
            fs::write(&file, script)?;
        }
        fs::set_permissions(file, Permissions::from_mode(0o755))?;
    }
    Ok(dir)
}

/// The folder with the jars of a version. Fetches them on first use.
pub fn jars(version: &str) -> Result<PathBuf> {
    let (group, tools) = ("org.apache.kafka", "kafka-tools");
    fetch(version, &[(group, "kafka_2.13", version), (group, tools, version)])
}

/// The folder with the jars of Kafka Streams.
pub fn streams_jars() -> Result<PathBuf> {
    fetch("streams", &[("org.apache.kafka", "kafka-streams", DEFAULT_VERSION)])
}

/// The folder with the jars of Kafka Connect and its file connectors.
pub fn connect_jars() -> Result<PathBuf> {
    let artifact = |name| ("org.apache.kafka", name, DEFAULT_VERSION);
    fetch("connect", &[artifact("connect-runtime"), artifact("connect-file")])
}

/// Group, name and version of an artifact.
type Artifact<'a> = (&'a str, &'a str, &'a str);
/// Kafka asks for an older API, which would not find this logger.
const LOGGING: [Artifact<'_>; 2] =
    [("org.slf4j", "slf4j-api", "2.0.20"), ("org.slf4j", "slf4j-simple", "2.0.20")];

fn fetch(folder: &str, artifacts: &[Artifact<'_>]) -> Result<PathBuf> {
    let dir = target_dir().join("kafka").join(folder);
    let jars = dir.join("jars");
    let complete = dir.join("complete");
    let _lock = lock(&dir)?;
    let pom = pom(&[artifacts, &LOGGING].concat());
    if fs::read_to_string(&complete).is_ok_and(|fetched| fetched == pom) {
        return Ok(jars);
    }
    let _ = fs::remove_dir_all(&jars);
    fs::write(dir.join("pom.xml"), &pom)?;
    let mut maven = Command::new("mvn");
    maven.args(["--quiet", "--batch-mode", "dependency:copy-dependencies"]);
    maven.args(["-DincludeScope=runtime", "-DoutputDirectory=jars"]).current_dir(&dir);
    let status = Process::spawn(&mut maven)
        .context("install Maven 3.10 and Java 25")?
        .wait_within(COMMAND_TIMEOUT)?;
    if !status.success() {
        bail!("Maven cannot fetch {artifacts:?}: check the versions and the network");
    }
    fs::write(complete, pom)?;
    Ok(jars)
}

/// Creates a directory and locks it, so that two runs do not install into it at the same time.
pub(crate) fn lock(dir: &Path) -> Result<fs::File> {
    fs::create_dir_all(dir)?;
    let (file, what) = (fs::File::open(dir)?, format!("{} is unlocked", dir.display()));
    try_eventually(&what, COMMAND_TIMEOUT, || file.try_lock())?;
    Ok(file)
}

fn pom(artifacts: &[Artifact<'_>]) -> String {
    let dependency = |(group, name, version): &Artifact<'_>| {
        format!(
            "<dependency><groupId>{group}</groupId><artifactId>{name}</artifactId>\
             <version>{version}</version><exclusions><exclusion><groupId>org.slf4j</groupId>\
             <artifactId>slf4j-reload4j</artifactId></exclusion></exclusions></dependency>"
        )
    };
    let dependencies: String = artifacts.iter().map(dependency).collect();
    format!(
        "<project><modelVersion>4.0.0</modelVersion><groupId>baton</groupId>\
         <artifactId>kafka</artifactId><version>1</version><dependencies>{dependencies}\
         </dependencies></project>"
    )
}

/// The port of the controller's listener in `settings`, or else a reserved port.
fn controller_port(settings: &[String]) -> u16 {
    let named = settings.iter().rev().find_map(|setting| {
        let (_, rest) = setting.split_once("CONTROLLER://")?;
        rest.split([':', ',', '\n']).nth(1)?.trim().parse().ok()
    });
    named.unwrap_or_else(|| reserve_ports(1).start)
}

/// The settings of broker `n`, from 0.
fn server_properties(
    port: u16,
    controller: u16,
    n: u16,
    brokers: u16,
    data_dir: &Path,
    settings: &[String],
) -> String {
    let listener = port + n;
    let (roles, controller_listener) = match n {
        0 => ("broker,controller", format!(",CONTROLLER://127.0.0.1:{controller}")),
        _ => ("broker", String::new()),
    };
    let replicas = brokers.min(3);
    format!(
        "node.id={}\n\
         process.roles={roles}\n\
         controller.quorum.voters=1@127.0.0.1:{controller}\n\
         listeners=PLAINTEXT://127.0.0.1:{listener}{controller_listener}\n\
         controller.listener.names=CONTROLLER\n\
         log.dirs={}\n\
         num.partitions=3\n\
         offsets.topic.num.partitions=5\n\
         offsets.topic.replication.factor={replicas}\n\
         transaction.state.log.num.partitions=5\n\
         transaction.state.log.replication.factor={replicas}\n\
         transaction.state.log.min.isr=1\n\
         share.coordinator.state.topic.num.partitions=5\n\
         share.coordinator.state.topic.replication.factor={replicas}\n\
         share.coordinator.state.topic.min.isr=1\n\
         {}\n",
        n + 1,
        data_dir.join("log").display(),
        settings.join("\n")
    )
}

/// A new id: 22 characters of Base64, of which the last encodes two bits.
fn cluster_id() -> Result<String> {
    Ok(format!("{:021x}A", SystemTime::now().duration_since(UNIX_EPOCH)?.as_nanos()))
}

/// The folder for everything that is built or fetched.
pub fn target_dir() -> PathBuf {
    baton_testkit::workspace_root().join("target")
}
