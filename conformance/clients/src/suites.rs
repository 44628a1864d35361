//! The integration tests that franz-go and kafka-go ship in their Go modules. Each test that passes
//! directly at Kafka must pass through Baton.

use crate::{
    baton::Baton,
    kafka::{DEFAULT_VERSION, Kafka, target_dir},
    languages::{go_module, output, succeed},
};
use anyhow::{Context, Result, ensure};
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

struct Suite {
    client: &'static str,
    package: &'static str,
    /// The files whose tests run. Empty: all.
    files: &'static [&'static str],
    /// Tests with one of these words in their names need a secured cluster, use other addresses,
    /// or take minutes.
    skipped: &'static [&'static str],
    env: &'static [(&'static str, &'static str)],
    /// The tests expect broker 1 at their address, so they use its address at Baton.
    is_at_broker: bool,
    /// The beginnings of the names of tests and subtests that hit a limit in
    /// `docs/kafka/limits.md`.
    limits: &'static [&'static str],
}

const SUITES: [Suite; 2] = [
    Suite {
        client: "franz-go",
        package: "pkg/kgo",
        files: &["client", "consumer", "group", "produce_request", "share", "txn"],
        skipped: &["SASL", "SCRAM", "OAuth"],
        env: &[
            ("KGO_TEST_RF", "1"),
            ("KGO_TEST_RECORDS", "1000"),
            ("KGO_TEST_MAX_TOPIC_PARTS", "7"),
        ],
        is_at_broker: false,
        // It expects partitions of an internal topic.
        limits: &["Test848RegexBrokerResolves"],
    },
    Suite {
        client: "kafka-go",
        package: ".",
        files: &[],
        skipped: &[
            "SASL",
            "ACL",
            "TLS",
            "TestWriter",
            "CannotConnect",
            "DialerResolver",
            "NetworkAddress",
        ],
        env: &[("KAFKA_VERSION", DEFAULT_VERSION), ("KAFKA_SKIP_NETTEST", "1")],
        is_at_broker: true,
        limits: &[],
    },
];

/// These subtests of kafka-go fail with Kafka too. The last one expects two readers to get equal
/// shares of three partitions. The others panic, which would end the subtests that run in parallel.
const BROKEN: &str =
    "TestReaderConsumerGroup/(commits_on_close|verify_offset_committed|group_rebalance$)";

/// How often a test that fails only through Baton is run again. Some are flaky with Kafka too.
const RETRIES: usize = 3;

/// The compiled tests of a suite, for one address.
struct Tests<'a> {
    suite: &'a Suite,
    dir: PathBuf,
    address: &'a str,
}

impl<'a> Tests<'a> {
    /// Compiles a copy of the module, because kafka-go has the address and the default port in its
    /// source.
    fn build(suite: &'a Suite, address: &'a str) -> Result<Self> {
        let root = target_dir().join("kafka/suites").join(suite.client);
        let _ = fs::remove_dir_all(&root);
        fs::create_dir_all(&root)?;
        let mut download = Command::new("go");
        download.current_dir(&root).args(["mod", "download", "-json", &go_module(suite.client)]);
        let described = output(&mut download)?;
        let source = described.lines().find_map(|line| line.trim().strip_prefix("\"Dir\": \""));
        let source = source.context("Go names no directory")?.trim_end_matches(['"', ',']);
        succeed(Command::new("cp").args(["-rT", "--no-preserve=mode", source]).arg(&root))?;
        let dir = root.join(suite.package);
        let port = address.rsplit(':').next().unwrap_or_default();
        for file in files(&dir, ".go")?.iter().filter(|_| suite.client == "kafka-go") {
            let text = fs::read_to_string(file)?.replace("localhost", "127.0.0.1");
            fs::write(file, text.replace("9092", port))?;
        }
        succeed(
            Command::new("go")
                .current_dir(&dir)
                .args(["test", "-mod=mod", "-vet=off", "-c", "-o", "tests"]),
        )?;
        Ok(Self { suite, dir, address })
    }

    fn selection(&self) -> Result<BTreeSet<String>> {
        let (mut names, Suite { files, skipped, .. }) = (BTreeSet::new(), self.suite);
        for file in self::files(&self.dir, "_test.go")? {
            if files.is_empty() || files.iter().any(|f| file.ends_with(format!("{f}_test.go"))) {
                let text = fs::read_to_string(file)?;
                let tests =
                    text.lines().filter_map(|l| l.strip_prefix("func Test")?.split_once('('));
                names.extend(tests.map(|(name, _)| format!("Test{name}")));
            }
        }
        names.retain(|name| name != "TestMain" && !skipped.iter().any(|word| name.contains(word)));
        Ok(names)
    }

    /// Runs the tests to which these tests or subtests belong, each in a process of its own because
    /// some panic. Returns what has passed: the subtests, or the test itself if it has none.
    fn run(&self, names: &BTreeSet<String>) -> Result<BTreeSet<String>> {
        let mut passed = BTreeSet::new();
        for name in names.iter().map(|name| test_of(name)).collect::<BTreeSet<_>>() {
            let mut test = Command::new(self.dir.join("tests"));
            test.current_dir(&self.dir).envs(self.suite.env.iter().copied());
            test.env("KGO_SEEDS", self.address).args(["-test.v", "-test.timeout=3m"]);
            test.args(["-test.skip", BROKEN]);
            let result = output(test.arg(format!("-test.run=^{name}$")));
            let printed = result.as_ref().map_or_else(ToString::to_string, String::clone);
            if result.is_err() {
                let port = self.address.rsplit(':').next().unwrap_or_default();
                let log = target_dir().join(format!("kafka/suites/{name}-{port}.log"));
                fs::write(&log, &printed)?;
                println!("{name} fails at {}: see {}", self.address, log.display());
            }
            let lines = printed.lines().filter_map(|line| line.trim().strip_prefix("--- PASS: "));
            let names = lines.filter_map(|rest| rest.split(' ').next());
            let leaves = names.filter(|name| !printed.contains(&format!(": {name}/")));
            passed.extend(leaves.map(String::from));
        }
        Ok(passed)
    }
}

/// The test to which a subtest belongs.
fn test_of(name: &str) -> &str {
    name.split('/').next().unwrap_or(name)
}

fn files(dir: &Path, suffix: &str) -> Result<Vec<PathBuf>> {
    let files = fs::read_dir(dir)?.map(|entry| entry.map(|e| e.path()));
    let mut files = files.collect::<Result<Vec<_>, _>>()?;
    files.retain(|file| file.to_string_lossy().ends_with(suffix));
    Ok(files)
}

/// Runs the suites of the clients whose names contain `name`. Kafka and Baton use 320 ports from
/// `port` on.
pub fn run(name: &str, port: u16) -> Result<()> {
    let mut failures = Vec::new();
    for suite in SUITES.iter().filter(|suite| suite.client.contains(name)) {
        let (selection, direct) = {
            let kafka = Kafka::start(DEFAULT_VERSION, port, &[])?;
            let address = kafka.address.to_string();
            let tests = Tests::build(suite, &address)?;
            let selection = tests.selection()?;
            (selection.len(), tests.run(&selection)?)
        };
        ensure!(direct.len() > selection / 2, "only {} tests pass at Kafka", direct.len());
        let kafka = Kafka::start(DEFAULT_VERSION, port, &[])?;
        let baton = Baton::start_at(kafka.address, port + 8, &[]);
        let (broker, node) = (baton.broker_address(), baton.addresses.split(',').next());
        let address = node.filter(|_| !suite.is_at_broker).unwrap_or(&broker);
        let tests = Tests::build(suite, address)?;
        let mut failed = &direct - &tests.run(&direct)?;
        let (client, directly, at_once) = (suite.client, direct.len(), direct.len() - failed.len());
        println!("{client}: {directly} tests and subtests pass directly, {at_once} through Baton");
        failed.retain(|name| !suite.limits.iter().any(|limit| name.starts_with(limit)));
        for _ in 0..RETRIES {
            failed = &failed - &tests.run(&failed)?;
        }
        failures.extend(failed.into_iter().map(|name| format!("{client} {name}")));
        baton.delete_files();
    }
    ensure!(failures.is_empty(), "these fail only through Baton: {}", failures.join(", "));
    Ok(())
}
