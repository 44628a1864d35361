//! What the chaos tests count. A test prints its counts, and `cargo xtask` adds them up.

use std::{collections::BTreeMap, fmt};

/// Precedes the name and the value of a count in a test's output.
const PREFIX: &str = "counted: ";

/// A figure of the summary. `docs/internals/testing.md` defines the strict runs.
#[derive(Clone, Copy, Debug)]
pub enum Count {
    SimulatedFaults,
    /// Faults that hit real processes.
    RealFaults,
    StrictRuns,
    StrictGrants,
    StrictFaults,
    /// Second owners in strict runs. Each fails its test.
    StrictOverlaps,
    /// Writes in strict runs that were sent under a valid lease, and rejected when they arrived.
    LateWrites,
    OtherRuns,
    /// Second owners in the other runs that no documented limit explains. Each fails its test.
    UnexpectedOverlaps,
    /// Waived overlaps of HTTP members.
    WorkerOverlaps,
    /// Writes in the other runs that a fence rejected.
    StaleWrites,
    /// Waived overlaps of Kafka clients.
    KafkaOverlaps,
}

impl Count {
    /// Prints a value for [`Counts::read`].
    pub fn report(self, n: u64) {
        println!("{PREFIX}{self:?} {n}");
    }
}

/// The sum of each count, by name. It is displayed as the summary.
#[derive(Clone, Debug, Default)]
pub struct Counts(BTreeMap<String, u64>);

impl Counts {
    pub fn add(&mut self, count: Count, n: u64) {
        *self.0.entry(format!("{count:?}")).or_default() += n;
    }

    pub fn get(&self, count: Count) -> u64 {
        self.0.get(&format!("{count:?}")).copied().unwrap_or_default()
    }

    /// Prints all values for [`Counts::read`].
    pub fn report(&self) {
        for (name, n) in &self.0 {
            println!("{PREFIX}{name} {n}");
        }
    }

    /// Adds the values that a test has reported.
    pub fn read(&mut self, output: &str) {
        let reported = output.lines().filter_map(|line| line.split_once(PREFIX)?.1.split_once(' '));
        for (name, value) in reported {
            if let Ok(n) = value.parse::<u64>() {
                *self.0.entry(name.into()).or_default() += n;
            }
        }
    }

    fn write_section(
        &self,
        f: &mut fmt::Formatter,
        title: &str,
        rows: &[(Count, &str)],
    ) -> fmt::Result {
        if rows.iter().all(|(count, _)| self.get(*count) == 0) {
            return Ok(());
        }
        writeln!(f, "{title}")?;
        rows.iter().try_for_each(|(count, text)| writeln!(f, "{:>8}  {text}", self.get(*count)))
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        use Count::*;
        let strict = [
            (StrictRuns, "runs"),
            (StrictFaults, "faults"),
            (StrictGrants, "grants of a partition"),
            (StrictOverlaps, "times a partition had two owners"),
            (
                LateWrites,
                "writes that were sent in time, arrived late, and were rejected by a fence",
            ),
        ];
        self.write_section(f, "With default settings, and nothing waived:", &strict)?;
        let others = [
            (OtherRuns, "runs"),
            (UnexpectedOverlaps, "overlaps without a documented cause"),
            (WorkerOverlaps, "overlaps of workers that ignore their lease or use a risky option"),
            (StaleWrites, "stale writes that were rejected by a fence"),
            (KafkaOverlaps, "overlaps of Kafka clients, which have neither a lease nor a fence"),
        ];
        self.write_section(f, "With the risks in docs/concepts/guarantees.md:", &others)?;
        let faults = [(SimulatedFaults, "simulated"), (RealFaults, "in real processes")];
        self.write_section(f, "Faults in total:", &faults)
    }
}
