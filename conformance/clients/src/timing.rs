//! Runs each scenario directly at Kafka and through Baton at the same time, and compares how long
//! the clients take.

use crate::{
    admin::Admin,
    baton::Baton,
    kafka::Kafka,
    languages::{BOTH, CLASSIC, CLIENTS, Client, KAFKA_STREAMS, KAFKA_STREAMS_CLASSIC},
    member::{QUICK, static_member, wait_for_partitions},
    scenarios::{Case, FROM_KAFKA, PARTITIONS, SCENARIOS, Scenario, Target},
};
use anyhow::{Context, Result, anyhow, ensure};
use std::{thread, time::Duration};

const MARGIN: Duration = Duration::from_secs(1);
/// A step waits for heartbeats, whose phase differs between two runs. This is their default interval.
const PHASE: Duration = Duration::from_secs(3);
/// The first commit of a group waits for Baton's lock: Kafka's `group.initial.rebalance.delay.ms`.
const FIRST_LOCK: Duration = Duration::from_secs(3);
/// Longer than a heartbeat interval and no multiple of it, so that a heartbeat is being held.
const IDLE: Duration = Duration::from_millis(3_700);

const CLOSE: &str = "close";
const STATIC_CLOSE: &str = "static close";
const ONE_IN_FLIGHT: &str = "one in flight";
/// The clients that can limit their requests in flight.
const WITH_LIMIT: [&str; 3] = ["librdkafka", "kafka-python", "sarama"];

/// Calls of an idle member, which could wait for its held heartbeat.
static IDLE_SCENARIOS: [Scenario; 3] = [
    Scenario { steps: &[CLOSE], run: |case| close(case, QUICK) },
    Scenario { steps: &[STATIC_CLOSE], run: |case| close(case, &static_member("a")) },
    Scenario { steps: &[ONE_IN_FLIGHT], run: commit_with_one_request_in_flight },
];

fn close(case: &mut Case<'_>, options: &str) -> Result<()> {
    let mut members = vec![case.join_with(options)?];
    wait_for_partitions(&mut members, PARTITIONS)?;
    thread::sleep(IDLE);
    members.remove(0).close().map(drop)
}

fn commit_with_one_request_in_flight(case: &mut Case<'_>) -> Result<()> {
    let mut members = vec![case.join_with(&format!("{QUICK} one_in_flight=yes"))?];
    for _ in 0..3 {
        case.process_records(&mut members, 12)?;
        thread::sleep(IDLE);
    }
    members.remove(0).close().map(drop)
}

fn applies(scenario: &Scenario, client: &Client, protocol: &str) -> bool {
    let is_streams = client.name == KAFKA_STREAMS.name;
    match scenario.steps[0] {
        CLOSE => true,
        _ if is_streams => false,
        FROM_KAFKA => false,
        ONE_IN_FLIGHT => WITH_LIMIT.contains(&client.name),
        STATIC_CLOSE => SCENARIOS[1].is_possible(client, protocol),
        _ => scenario.is_possible(client, protocol),
    }
}

/// The durations of one run of a scenario.
struct Times {
    steps: Vec<Duration>,
    calls: Vec<(String, Duration)>,
}

/// One scenario of one client.
#[derive(Clone, Copy)]
struct Run {
    scenario: &'static Scenario,
    client: &'static Client,
    protocol: &'static str,
}

impl Run {
    fn measure(self, addresses: &str) -> Result<Times> {
        let target = Target { addresses: addresses.into(), protocols: BOTH, upstream: None };
        let admin = Admin::start(addresses)?;
        let mut case = Case::new(self.client, self.protocol, &target, &admin)?;
        case.run(self.scenario)?;
        Ok(Times { calls: case.owners.calls(), steps: case.steps })
    }

    /// Without `kafka`, which lacks the protocol, the scenario only has to pass through Baton.
    fn compare(self, kafka: Option<&str>, baton: &str) -> Result<String> {
        let (direct, passed) = thread::scope(|scope| {
            let direct = scope.spawn(|| kafka.map(|address| self.measure(address)).transpose());
            let passed = self.measure(baton);
            (direct.join().unwrap_or_else(|_| Err(anyhow!("a panic"))), passed)
        });
        let passed = passed.context("through Baton")?;
        let Some(direct) = direct.context("directly")? else { return Ok("passes".into()) };
        let slow = too_slow(self.scenario.steps, &direct, &passed);
        ensure!(slow.is_empty(), "{}", slow.join("; "));
        let longest = |times: &Times| times.calls.iter().map(|c| c.1).max().unwrap_or_default();
        let (all, all_direct): (Duration, Duration) =
            (passed.steps.iter().sum(), direct.steps.iter().sum());
        let (call, call_direct) = (longest(&passed), longest(&direct));
        Ok(format!(
            "{all:.1?} (Kafka {all_direct:.1?}), longest call {call:.1?} ({call_direct:.1?})"
        ))
    }
}

/// The calls and steps that take more than twice Kafka's time plus their margin.
fn too_slow(steps: &[&str], direct: &Times, passed: &Times) -> Vec<String> {
    let calls = passed.calls.iter().zip(&direct.calls).enumerate();
    let calls = calls.map(|(i, ((name, baton), (_, kafka)))| {
        let margin = match i {
            0 if name != CLOSE => MARGIN + FIRST_LOCK,
            // Baton stops holding heartbeats when the first commit has waited behind one.
            1 if steps == [ONE_IN_FLIGHT] => MARGIN + PHASE,
            _ => MARGIN,
        };
        (format!("call {} ({name})", i + 1), *baton, *kafka, margin)
    });
    let steps = steps.iter().zip(passed.steps.iter().zip(&direct.steps));
    let steps = steps
        .map(|(name, (baton, kafka))| (format!("step {name}"), *baton, *kafka, MARGIN + PHASE));
    let slow = calls.chain(steps).filter(|(_, baton, kafka, margin)| *baton > 2 * *kafka + *margin);
    slow.map(|(name, baton, kafka, _)| format!("{name} takes {baton:.1?}, at Kafka {kafka:.1?}"))
        .collect()
}

/// Compares the clients whose names contain `name`, in the scenarios with this `step` or in all.
/// Kafka and Baton use 320 ports from `port` on.
pub fn run(version: &str, name: &str, step: &str, port: u16) -> Result<()> {
    let kafka = Kafka::start(version, port, &[])?;
    let (baton, address) =
        (Baton::start_at(kafka.address, port + 8, &[]), kafka.address.to_string());
    let (is_old, mut failures) = (version.starts_with('3'), Vec::new());
    let clients = CLIENTS.iter().chain([&KAFKA_STREAMS, &KAFKA_STREAMS_CLASSIC]);
    for client in clients.filter(|client| client.name.contains(name)) {
        client.install()?;
        for protocol in client.protocols {
            let is_asked = |s: &&Scenario| step.is_empty() || s.steps.contains(&step);
            let scenarios = SCENARIOS.iter().chain(&IDLE_SCENARIOS).filter(is_asked);
            for scenario in scenarios.filter(|s| applies(s, client, protocol)) {
                let is_classic = CLASSIC.contains(protocol) && !scenario.changes_protocol();
                let direct = (is_classic || !is_old).then_some(address.as_str());
                let compare =
                    || Run { scenario, client, protocol }.compare(direct, &baton.addresses);
                let title = format!("{} {protocol}, {}", client.name, scenario.steps[0]);
                // A busy machine can delay any call once. A call that waits for Baton is slow again.
                let first = compare().inspect_err(|error| println!("{title}: {error:#}: retrying"));
                match first.or_else(|_| compare()) {
                    Ok(times) => println!("{title}: {times}"),
                    Err(error) => failures.push(format!("{title}: {error:#}")),
                }
            }
        }
    }
    ensure!(failures.is_empty(), "failed:\n{}", failures.join("\n"));
    baton.delete_files();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_may_take_twice_as_long_as_at_kafka_plus_a_second() {
        let times = |calls: [u64; 3]| Times {
            steps: vec![Duration::from_secs(5)],
            calls: calls.map(|ms| ("commit".into(), Duration::from_millis(ms))).into(),
        };
        let slow = too_slow(&["alone"], &times([100; 3]), &times([3_100, 1_200, 1_300]));
        assert_eq!(slow, ["call 3 (commit) takes 1.3s, at Kafka 100.0ms"]);
    }
}
