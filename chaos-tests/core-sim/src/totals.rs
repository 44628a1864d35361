//! Adds up what the runs of a simulation have counted, with the strict runs apart. The simulated
//! cluster uses this too.

use crate::plan::EventCounts;
use baton_checkers::{InvariantViolation, state::Waiver};
use baton_testkit::{Count, Counts};
use std::collections::BTreeMap;

/// The event for a rejected write of a member that had already lost the partition.
pub const STALE_WRITE: &str = "stale write rejected";
/// The event for a rejected write that was sent under a valid lease.
pub const LATE_WRITE: &str = "late write rejected";

/// I1 to I3. A run ends with its first violation, so it counts as one overlap.
const OWNERSHIP: [&str; 3] = ["one-owner", "one-believer", "fencing"];

/// What one run has counted.
pub struct RunCounts<'a> {
    pub strict: bool,
    pub events: &'a EventCounts,
    pub grants: u64,
    /// The cause of each overlap that was waived.
    pub waived: &'a [Waiver],
    pub broken: Option<&'a InvariantViolation>,
}

/// The sum of several runs.
#[derive(Default)]
pub struct Totals {
    pub events: EventCounts,
    pub strict_events: EventCounts,
    waived: BTreeMap<Waiver, u64>,
    counts: Counts,
}

impl Totals {
    /// Adds a run. `faults` names the events that are faults.
    pub fn add(&mut self, run: RunCounts, faults: &[&str]) {
        self.events.add(run.events);
        let counts = &mut self.counts;
        counts.add(Count::SimulatedFaults, run.events.total(faults));
        let overlaps = u64::from(run.broken.is_some_and(|why| OWNERSHIP.contains(&why.invariant)));
        if run.strict {
            self.strict_events.add(run.events);
            counts.add(Count::StrictRuns, 1);
            counts.add(Count::StrictGrants, run.grants);
            counts.add(Count::StrictFaults, run.events.total(faults));
            counts.add(Count::StrictOverlaps, overlaps + run.waived.len() as u64);
            counts.add(Count::LateWrites, run.events.total(&[LATE_WRITE]));
            return;
        }
        counts.add(Count::OtherRuns, 1);
        counts.add(Count::UnexpectedOverlaps, overlaps);
        counts.add(Count::StaleWrites, run.events.total(&[STALE_WRITE, LATE_WRITE]));
        for waiver in run.waived {
            *self.waived.entry(*waiver).or_default() += 1;
            let is_kafka = waiver.is_for_kafka();
            counts.add(if is_kafka { Count::KafkaOverlaps } else { Count::WorkerOverlaps }, 1);
        }
    }

    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Prints the events, the waived overlaps by cause, and the summary.
    pub fn print(&self) {
        for (event, n) in &self.events.0 {
            println!("  {n:>8}  {event}");
        }
        if !self.waived.is_empty() {
            println!("overlaps that were waived because:");
        }
        for (waiver, n) in &self.waived {
            println!("  {n:>8}  {}", waiver.cause());
        }
        println!("\n{}", self.counts);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strict_runs_and_kafka_clients_are_counted_apart() {
        let events = &EventCounts([("crash", 2), (LATE_WRITE, 3), ("commit", 100)].into());
        let run = || RunCounts { strict: true, events, grants: 5, waived: &[], broken: None };
        let second_owner = InvariantViolation { invariant: "one-believer", details: String::new() };
        let stall = InvariantViolation { invariant: "live", details: String::new() };
        let waived = &[Waiver::KafkaRemoved, Waiver::KafkaUnreported, Waiver::Takeover];

        let mut totals = Totals::default();
        totals.add(run(), &["crash"]);
        totals.add(RunCounts { broken: Some(&second_owner), ..run() }, &["crash"]);
        totals.add(RunCounts { broken: Some(&stall), ..run() }, &["crash"]);
        totals.add(RunCounts { strict: false, waived, ..run() }, &["crash"]);

        use Count::*;
        let strict = [StrictRuns, StrictGrants, StrictFaults, StrictOverlaps, LateWrites];
        assert_eq!(strict.map(|count| totals.counts().get(count)), [3, 15, 6, 1, 9]);
        let others = [OtherRuns, UnexpectedOverlaps, WorkerOverlaps, KafkaOverlaps, StaleWrites];
        assert_eq!(others.map(|count| totals.counts().get(count)), [1, 0, 1, 2, 3]);
        assert_eq!(totals.counts().get(SimulatedFaults), 8);
    }
}
