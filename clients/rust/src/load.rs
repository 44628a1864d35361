//! Adds load reports to heartbeats, while the group balances by load.

use crate::{
    clock::{MS, Nanos},
    guard::Table,
    meter::{per_second, unattributed_cpu},
    partition::Partition,
};
use baton_api_types::{HeartbeatRequest, LoadReport, LoadUnit, RequestField, TopicLoad};
use std::sync::atomic::Ordering::Relaxed;

const INTERVAL: Nanos = 10_000 * MS;
/// The coordinator ignores a report with more partitions, or with a higher rate.
const NAMED_MAX: usize = 1_000;
const RATE_MAX: f64 = 1e12;

#[derive(Default)]
pub(crate) struct Reporter {
    /// The start of the present period, and the unattributed CPU time then. None without reports.
    period: Option<(Nanos, Nanos)>,
}

impl Reporter {
    /// Starts or stops measuring, as the last response says.
    pub fn follow(&mut self, accepts: &[RequestField], table: &Table, now: Nanos) {
        let is_on = accepts.contains(&RequestField::Load);
        if is_on == self.period.is_some() {
            return;
        }
        table.metering().is_on.store(is_on, Relaxed);
        self.period = is_on.then(|| {
            table.take_loads(now);
            (now, unattributed_cpu())
        });
    }

    /// Adds a report if one is due.
    pub fn add_to(&mut self, request: &mut HeartbeatRequest, table: &Table, now: Nanos) {
        let is_due = |(start, _): &(Nanos, Nanos)| now.saturating_sub(*start) >= INTERVAL;
        let Some((start, cpu_before)) = self.period.filter(is_due) else { return };
        if request.member_epoch == 0 {
            return;
        }
        let (loads, cpu) = (table.take_loads(now).into_iter(), unattributed_cpu());
        self.period = Some((now, cpu));
        request.load = Some(if table.metering().has_counts.load(Relaxed) {
            report(LoadUnit::Own, loads.map(|(p, rates)| (p, rates.count)).collect(), 0.0)
        } else {
            let rest = per_second(cpu.saturating_sub(cpu_before), now - start) / 1e9;
            report(LoadUnit::Cpu, loads.map(|(p, rates)| (p, rates.cores)).collect(), rest)
        });
    }
}

fn report(unit: LoadUnit, mut loads: Vec<(Partition, f64)>, mut rest: f64) -> LoadReport {
    // With a listener, all CPU time is in `rest`, which is divided among the unnamed partitions.
    if loads.iter().all(|(_, load)| *load == 0.0) {
        loads.clear();
    }
    if loads.len() > NAMED_MAX {
        loads.select_nth_unstable_by(NAMED_MAX, |a, b| b.1.total_cmp(&a.1));
        rest += loads.drain(NAMED_MAX..).map(|(_, load)| load).sum::<f64>();
        loads.sort_unstable_by(|a, b| a.0.cmp(&b.0));
    }
    let topics = loads.chunk_by(|a, b| a.0.topic == b.0.topic).map(|all| TopicLoad {
        topic: all[0].0.topic.clone(),
        partitions: all.iter().map(|(p, _)| p.partition).collect(),
        values: all.iter().map(|(_, load)| Some(load.min(RATE_MAX))).collect(),
    });
    LoadReport { unit, topics: topics.collect(), rest: rest.min(RATE_MAX) }
}

#[cfg(all(test, target_os = "linux"))]
mod tests;
