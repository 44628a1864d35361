//! Runs the clients, and writes down what works.

use crate::{
    admin::Admin,
    baton::Baton,
    kafka::Kafka,
    languages::{BOTH, CLASSIC, CLIENTS, Client},
    lost_node, one_port,
    scenarios::{Case, FROM_KAFKA, SCENARIOS, Scenario, Target, Upstream},
    secured, together, versions,
};
use anyhow::{Result, ensure};
use std::{fmt::Write as _, fs, path::PathBuf, time::Duration};

/// Runs only the groups with several clients.
const TOGETHER: &str = "together";
/// Runs only the comparison of the rights of users.
const SECURED: &str = "secured";
/// Runs only the clients through one port with TLS, or with `one-port:NAME` one of them.
const ONE_PORT: &str = "one-port";

/// The options of a run.
#[derive(Default)]
pub struct Options {
    /// Versions of Kafka.
    pub versions: Vec<String>,
    /// Connect to Kafka itself, so that a difference between the two shows.
    pub direct: bool,
    /// Only clients whose name contains this text, or [`TOGETHER`] or [`SECURED`].
    pub client: String,
    /// Only scenarios with this step. Empty: all.
    pub step: String,
    /// Kafka and Baton use 320 ports from this one on.
    pub port: u16,
}

/// The outcome of a step.
enum Outcome {
    Passed(Duration),
    /// With the step and its error.
    Failed(String),
    /// An earlier step of the scenario has failed, or the client cannot do it.
    NotRun,
}

/// A line of a table.
struct Row {
    title: String,
    outcomes: Vec<Outcome>,
}

impl Row {
    fn failures(&self) -> impl Iterator<Item = String> {
        self.outcomes.iter().filter_map(|outcome| match outcome {
            Outcome::Failed(error) => Some(format!("{} {error}", self.title)),
            _ => None,
        })
    }

    /// Adds and prints the outcomes of the steps of a scenario.
    fn add(&mut self, steps: &[&str], times: &[Duration], result: &Result<()>) {
        for (i, step) in steps.iter().enumerate() {
            let outcome = match (times.get(i), result) {
                (Some(time), _) => Outcome::Passed(*time),
                (None, Err(error)) if i == times.len() => {
                    Outcome::Failed(format!("{step}: {error:#}"))
                }
                (None, _) => Outcome::NotRun,
            };
            match &outcome {
                Outcome::Passed(time) => {
                    println!("{} {step}: {:.1} s", self.title, time.as_secs_f32())
                }
                Outcome::Failed(error) => println!("{} FAILED: {error}", self.title),
                Outcome::NotRun => {}
            }
            self.outcomes.push(outcome);
        }
    }
}

/// Runs all clients, and writes `docs/kafka/clients.md` if all of them went through Baton.
pub fn run(options: &Options) -> Result<()> {
    if !options.direct && (options.client.is_empty() || options.client == SECURED) {
        options.versions.iter().try_for_each(|version| secured::run(version, options.port))?;
    }
    if let Some(client) = options.client.strip_prefix(ONE_PORT) {
        let client = client.trim_start_matches(':');
        return options.versions.iter().try_for_each(|v| one_port::run(v, options.port, client));
    }
    if options.client == SECURED { Ok(()) } else { run_clients(options) }
}

fn run_clients(options: &Options) -> Result<()> {
    let (mut alone, mut together) = (Vec::new(), Vec::new());
    let mut is_complete = !options.direct && options.client.is_empty() && options.step.is_empty();
    for version in &options.versions {
        println!("| {version} | starting the servers ...");
        let mut kafka = Kafka::start(version, options.port, &[])?;
        let upstream = kafka.address.to_string();
        let protocols = if version.starts_with('3') { CLASSIC } else { BOTH };
        let start = || Baton::start_at(kafka.address, options.port + 8, &[]);
        let mut baton = (!options.direct).then(start);
        if let Some(baton) = baton.as_ref().filter(|_| options.client != TOGETHER) {
            versions::compare(version, kafka.address, &baton.broker_address())?;
        }
        let target = match &baton {
            Some(baton) => Target {
                addresses: baton.addresses.clone(),
                protocols: BOTH,
                upstream: Some(Upstream {
                    admin: Admin::start(&upstream)?,
                    address: upstream,
                    protocols,
                }),
            },
            None => Target { addresses: upstream, protocols, upstream: None },
        };
        let admin = Admin::start(&target.addresses)?;
        for client in CLIENTS.iter().filter(|c| c.name.contains(&options.client)) {
            if let Err(e) = client.install() {
                baton_testkit::skip(&format!("{} is not tested: {e:#}", client.name))
                    .map_err(anyhow::Error::msg)?;
                is_complete = false;
                continue;
            }
            for protocol in client.protocols.iter().filter(|p| target.protocols.contains(p)) {
                let title =
                    format!("| {version} | {} | {} | {protocol} |", client.name, client.version);
                let mut row = Row { title, outcomes: Vec::new() };
                let is_asked =
                    |s: &&Scenario| options.step.is_empty() || s.steps.contains(&&*options.step);
                for scenario in SCENARIOS.iter().filter(is_asked) {
                    run_scenario(scenario, client, protocol, &target, &admin, &mut row)?;
                }
                alone.push(row);
            }
        }
        if options.client == TOGETHER || is_complete {
            for group in together::run(&mut kafka, baton.as_mut(), &target, &admin)? {
                let title =
                    format!("| {version} | {} | {} |", group.names.join(", "), group.protocol());
                let mut row = Row { title, outcomes: Vec::new() };
                row.add(&together::STEPS, group.steps(), &group.result);
                together.push(row);
            }
        }
        let has_passed = alone.iter().chain(&together).flat_map(Row::failures).next().is_none();
        if let Some(baton) = baton.filter(|_| has_passed) {
            baton.delete_files();
        }
    }
    if is_complete {
        fs::write(page(), document(&alone, &together, &lost_node::read_table()?))?;
    }
    // Again at the end, because the nodes and clients have printed a lot since.
    let failures: Vec<String> = alone.iter().chain(&together).flat_map(Row::failures).collect();
    ensure!(failures.is_empty(), "failed:\n{}", failures.join("\n"));
    Ok(())
}

fn run_scenario(
    scenario: &Scenario,
    client: &'static Client,
    protocol: &'static str,
    target: &Target,
    admin: &Admin,
    row: &mut Row,
) -> Result<()> {
    let upstream = target.upstream.as_ref();
    let is_impossible = !scenario.is_possible(client, protocol)
        || scenario.steps.contains(&FROM_KAFKA)
            && !upstream.is_some_and(|u| u.protocols.contains(&protocol))
        || scenario.changes_protocol() && target.protocols.len() < 2;
    if is_impossible {
        row.outcomes.extend(scenario.steps.iter().map(|_| Outcome::NotRun));
        return Ok(());
    }
    let mut case = Case::new(client, protocol, target, admin)?;
    let result = case.run(scenario);
    row.add(scenario.steps, &case.steps, &result);
    Ok(())
}

pub(crate) fn page() -> PathBuf {
    baton_testkit::workspace_root().join("docs/kafka/clients.md")
}

/// The document with all results.
fn document(alone: &[Row], together: &[Row], lost_node: &str) -> String {
    let steps: Vec<&str> = SCENARIOS.iter().flat_map(|s| s.steps).copied().collect();
    let mut text = format!(
        "{INTRODUCTION}\n{}\n{FAILURES}\n{}\n{LOST_NODE}\n{lost_node}\n\n{NOTES}\n",
        table("| Kafka | client | version | protocol |", &steps, alone),
        table("| Kafka | clients in one group | protocol |", &together::STEPS, together),
    );
    for client in &CLIENTS {
        for (protocols, step, reason) in client.lacks {
            let protocols = protocols.join(" and ");
            let _ = writeln!(text, "- {}, {protocols}, {step}: {reason}.", client.name);
        }
    }
    text
}

const INTRODUCTION: &str = "\
# Tested Kafka clients

Each client below runs unmodified against three Baton nodes in front of Apache Kafka. A dash means
that the client or the Kafka version lacks a feature that the step needs. See also
[what each step does](../../conformance/clients/README.md#steps) and
[which clients rebalance faster](gateway.md#quick-rebalances).

`cargo xtask clients` generates this page.
";
const FAILURES: &str = "\
## Failures

These groups keep running while each Baton node is killed in turn, and then Kafka.
";
const LOST_NODE: &str = "\
### A node stays away

Each node in turn is killed, and stays down until every client commits again. The table shows the
longest time without a commit, in seconds, on a busy machine with two cores. It covers both
[address schemes](addresses.md); *proxy* means `--upstream-groups`. Kafka coordinates all of these
groups, and has three brokers. The time for share groups includes assigning a new partition.
`cargo xtask soak lost-node` generates the table.

A lost node may cost a client 15 s beyond its own timeouts. These clients have such a timeout:

- **kafkajs** consumers retry the lost coordinator for up to 40 s.
- **kafka-go** rejoins as a new member, and waits 30 s for its old session to expire.
- **kafka-python** producers hang until the application replaces them, here after 10 s.

The producers of kafka-python, kafkajs and @platformatic/kafka recover only with the workarounds
under [Known issues](#known-issues). If a node's host vanishes without closing its connections,
clients first wait for their request timeouts.
";
const NOTES: &str = "\
## Known issues

- **@platformatic/kafka:** after a rebalance, the client still delivers records from a fetch that
  started earlier, although the partition has a new owner. This also happens without Baton, but with
  the consumer protocol Kafka's next owner usually starts later. A short `maxWaitTime` makes it
  rare. With the classic protocol, the client also keeps fetching until it has rejoined.
- **@platformatic/kafka**, consumer protocol: when an offset fetch has used up its `retries`, the
  client reports no error. It later reads its new partitions from `fallbackMode`, and so skips or
  repeats records. This also happens without Baton. The default of 3 lasts only a few seconds, so
  set `retries` high enough to outlast an outage. The tests use 30.
- **@platformatic/kafka** starts a partition from `fallbackMode` if it gains the partition during a
  Metadata request, before it has read the committed offset. This also happens without Baton.
- **@platformatic/kafka**, classic protocol: if lost connections delay a commit until its partition
  has moved, the stream ends with an error. This also happens without Baton. Start a new consumer.
- **@platformatic/kafka:** if its last commit fails, `close` fails too, and the member stays in its
  group. Call `close` again.
- **@platformatic/kafka**, one port per broker: a transactional producer can retry a lost node
  forever, because it does not refresh its coordinator's address. With Kafka alone, the new
  coordinator has an address that the client already knows. Use one port, or add this line:
  `producer.on('client:performWithRetry:retry', () => producer.clearMetadata())`.
- **aiokafka** takes a refused offset fetch for a missing offset, and applies `auto_offset_reset`.
  Baton avoids this by adding an error code to each partition.
- **kafkajs** fetches its previous partitions if its connection closes while it rejoins, and its
  commits fail until the next rebalance. This also happens without Baton. With one port per broker,
  a broker's return to a restarted node can cause it too, and can delay a rebalance by 30 s.
- **kafkajs** retries a killed coordinator until it runs out of retries, 40 s by default. Until it
  has rejoined, `commitOffsets` either fails or silently does nothing.
- **kafka-python:** a member ends up without partitions if a rebalance outlasts the timeout of
  `poll`. This also happens without Baton.
- **kafka-python:** `poll` can raise `KafkaConnectionError` if a node or broker is down while the
  client looks for its coordinator. Call `poll` again.
- **kafka-python:** a transaction hangs forever if its coordinator is unreachable when the client
  sends a request. Run transactions under a timeout, and then create a new producer. This also
  happens without Baton.
- **kafkajs** cannot abort a transaction whose commit has failed. Create a new producer. This also
  happens without Baton.
- **Sarama:** `Commit` reports no error if another node has become the coordinator. The next
  `Commit` resends the offsets. If the coordinator is killed, Sarama ends its session and rejoins.
- **Sarama and kafkajs:** while a heartbeat is outstanding, Sarama does not commit and kafkajs does
  not process records. Baton therefore answers their heartbeats immediately, and they learn of a
  rebalance from the next heartbeat.
- **librdkafka:** if the coordinator refuses an offset fetch, a member waits forever and releases no
  partitions. Baton avoids this by adding an error code to each partition, so the member retries.
- **librdkafka** does not retry an offset fetch if the connection closes and its assignment has
  changed meanwhile. It reports `Failed to fetch committed offsets for partitions` with
  `_TRANSPORT`, hangs in its next rebalance, and can keep reading partitions that have a new owner.
  This also happens without Baton. Restart the consumer after this error.
- **librdkafka**, consumer protocol: a member that unsubscribes and subscribes again while it still
  commits a revocation never rejoins. One that closes while it joins may not leave, so its
  partitions wait for its session. Both also happen without Baton.
- **librdkafka**, classic protocol: a joining member does not retry its Metadata request if the
  broker that it asked leaves the broker list at that moment, as a drained node does. It joins after
  `topic.metadata.refresh.interval.ms`, 5 minutes by default, so consider lowering that.
- **librdkafka:** the admin client crashes when it fetches the offsets of a group whose coordinator
  has changed. Users [report this](https://github.com/confluentinc/librdkafka/issues/5040) with
  Kafka too. With Baton it can happen after any node restart, so restart such programs on failure.

## Steps that a client cannot run

These limitations are the same without Baton.
";

fn table(title: &str, steps: &[&str], rows: &[Row]) -> String {
    let mut text = format!("{title} {} |\n", steps.join(" | "));
    let columns = text.matches('|').count() - 1;
    let _ = writeln!(text, "|{}", "---|".repeat(columns));
    for row in rows {
        text.push_str(&row.title);
        for outcome in &row.outcomes {
            text.push_str(match outcome {
                Outcome::Passed(_) => " yes |",
                Outcome::Failed(_) => " **no** |",
                Outcome::NotRun => " – |",
            });
        }
        text.push('\n');
    }
    text
}
