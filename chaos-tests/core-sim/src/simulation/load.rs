//! Load reports, true and false. No invariant may depend on them.

use super::*;
use baton_coordinator::types::load::{LoadReport, LoadUnit};

impl Simulation {
    /// Adds a report to some heartbeats. During the faults it is arbitrary: about partitions of
    /// others, in another unit, or invalid. Afterwards all partitions are equal.
    pub(super) fn add_report(&mut self, process: usize, command: &mut Command) {
        let Command::Heartbeat(h) = command else { return };
        if !self.plan.by_load || !self.rng.pct(30) {
            return;
        }
        let mut report = LoadReport { unit: LoadUnit::Own, values: Vec::new(), rest: 0.0 };
        for p in self.processes[process].owned.keys().cloned().chain([Partition::new("a", 0)]) {
            let rates = [0.0, 1.0, 1.0, 1.0, 3.0, 50.0, 1e12, -1.0];
            let rate = if self.faults_over() { None } else { self.rng.pick(&rates).copied() };
            report.values.push((p, rate.unwrap_or(1.0)));
        }
        if !self.faults_over() && self.rng.pct(10) {
            report.unit = LoadUnit::Cpu;
        }
        h.load = h.owned.is_some().then(|| report.into());
    }
}
