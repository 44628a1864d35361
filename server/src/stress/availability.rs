//! Whether the cluster stayed available to the healthy workers, and whether that needed a failover.
//!
//! The test's own faults make workers stall and lose their leases, which says nothing about the
//! cluster. So a worker does not count from its kill or freeze until it has recovered. A frozen
//! worker has recovered in a group when it uses one of the group's keys again.

use super::figures::{CommitTimes, commit_times};
use baton_client::clock::MS;
use baton_verdict::{
    timeline::Finding,
    worker_log::{WorkerLog, WorkerRecord},
};
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

/// A time for which the test has frozen a worker, on the clock of the records.
pub struct Freeze {
    pub worker: String,
    pub time: Range<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Status {
    /// No commit was acknowledged.
    Unknown,
    Uninterrupted,
    /// No lease was lost, but a key had no commit for longer than a lease.
    Stalled,
    /// A lease was lost.
    Interrupted,
}

#[derive(Serialize)]
pub struct Availability {
    status: Status,
    /// A worker has one lease in each group.
    pub lost_leases: usize,
    interrupted_workers: usize,
    first_lost_lease_at_ms: Option<u64>,
    longest_stall_ms: u64,
    /// Workers outlast an outage that is shorter than their lease even without a failover.
    failover_tested: bool,
    longest_node_outage_ms: u64,
    lease_ms: u64,
}

impl Availability {
    pub fn measure(
        logs: &[WorkerLog],
        freezes: &[Freeze],
        longest_node_outage: Duration,
        lease: Duration,
    ) -> Availability {
        let commits = commit_times(logs);
        let mut lost_leases = BTreeSet::new();
        let mut longest_stall = 0;
        for member in logs.iter().flat_map(|log| Member::all_of(log, freezes)) {
            lost_leases.extend(member.lost_leases().map(|at| (at, member.name)));
            longest_stall = longest_stall.max(member.longest_stall(&commits));
        }
        let workers: BTreeSet<&str> = lost_leases.iter().map(|(_, name)| worker_of(name)).collect();
        let status = if !lost_leases.is_empty() {
            Status::Interrupted
        } else if commits.is_empty() {
            Status::Unknown
        } else if Duration::from_nanos(longest_stall) > lease {
            Status::Stalled
        } else {
            Status::Uninterrupted
        };
        Availability {
            status,
            lost_leases: lost_leases.len(),
            interrupted_workers: workers.len(),
            first_lost_lease_at_ms: lost_leases.first().map(|(at, _)| at / MS),
            longest_stall_ms: longest_stall / MS,
            failover_tested: longest_node_outage > lease,
            longest_node_outage_ms: longest_node_outage.as_millis() as u64,
            lease_ms: lease.as_millis() as u64,
        }
    }

    pub fn findings(&self) -> Vec<Finding> {
        let is_warning = matches!(self.status, Status::Stalled | Status::Interrupted);
        vec![
            Finding { title: "Availability".into(), text: self.describe_status(), is_warning },
            Finding { title: "Failover".into(), text: self.describe_failover(), is_warning: false },
        ]
    }

    fn describe_status(&self) -> String {
        let status = match self.status {
            Status::Unknown => return "unknown, because no commit was acknowledged".into(),
            Status::Uninterrupted => "uninterrupted; no healthy worker lost a lease".into(),
            Status::Stalled => {
                "STALLED; no healthy worker lost a lease, but commits stopped for longer than a \
                 lease"
                    .into()
            }
            Status::Interrupted => format!(
                "INTERRUPTED at {}; {} lost {}",
                seconds(self.first_lost_lease_at_ms.unwrap_or_default()),
                count(self.interrupted_workers, "healthy worker"),
                count(self.lost_leases, "lease")
            ),
        };
        format!("{status}; longest stall {}", seconds(self.longest_stall_ms))
    }

    fn describe_failover(&self) -> String {
        let lease = format!("longer than a lease ({} s)", self.lease_ms as f64 / 1e3);
        if self.failover_tested {
            format!("tested; a node was down for {}, {lease}", seconds(self.longest_node_outage_ms))
        } else {
            format!("not tested; no node was down for {lease}")
        }
    }
}

fn seconds(ms: u64) -> String {
    format!("{:.1} s", ms as f64 / 1e3)
}

fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// `w2` for the member `g0/w2`.
pub fn worker_of(member: &str) -> &str {
    member.split_once('/').map_or(member, |(_, worker)| worker)
}

/// One worker in one group.
struct Member<'a> {
    name: &'a str,
    records: Vec<&'a WorkerRecord>,
    /// From each freeze until the recovery, in order.
    excused: Vec<Range<u64>>,
    exited_at: u64,
}

impl<'a> Member<'a> {
    fn all_of(log: &'a WorkerLog, freezes: &[Freeze]) -> Vec<Member<'a>> {
        let mut by_name: BTreeMap<&str, Vec<&WorkerRecord>> = BTreeMap::new();
        for record in &log.records {
            by_name.entry(record.member()).or_default().push(record);
        }
        let mut members = Vec::new();
        for (name, records) in by_name {
            let first_use_after = |resumed: u64| {
                records.iter().find_map(|record| match record {
                    WorkerRecord::Use { at, .. } if *at >= resumed => Some(*at),
                    _ => None,
                })
            };
            let excused = freezes
                .iter()
                .filter(|freeze| freeze.worker == worker_of(name))
                .map(|Freeze { time, .. }| {
                    time.start..first_use_after(time.end).unwrap_or(u64::MAX)
                })
                .collect();
            let exited_at = log.killed_at.expect("all workers have exited");
            members.push(Member { name, records, excused, exited_at });
        }
        members
    }

    /// When it lost a lease, once for each key that it owned then.
    fn lost_leases(&self) -> impl Iterator<Item = u64> {
        let times = self.records.iter().filter_map(|record| match record {
            WorkerRecord::Fenced { at, .. } => Some(*at),
            _ => None,
        });
        times.filter(|at| !self.excused.iter().any(|time| time.contains(at)))
    }

    /// The longest time in which one of its keys had no acknowledged commit. After a lost lease,
    /// the stall continues until any worker commits for the key.
    fn longest_stall(&self, commits: &CommitTimes) -> u64 {
        let mut waiting_since: BTreeMap<&str, u64> = BTreeMap::new();
        let mut stalls = Vec::new();
        for record in &self.records {
            match record {
                WorkerRecord::Grant { at, partition, .. } => {
                    waiting_since.insert(partition, *at);
                }
                WorkerRecord::Acked { at, partition, .. } => {
                    if let Some(since) = waiting_since.get_mut(partition.as_str()) {
                        stalls.push(*since..*at);
                        *since = *at;
                    }
                }
                WorkerRecord::Stop { at, partition, .. } => {
                    stalls.extend(waiting_since.remove(partition.as_str()).map(|since| since..*at));
                }
                WorkerRecord::Fenced { at, .. } => {
                    for (key, since) in std::mem::take(&mut waiting_since) {
                        let next = commits.get(key).into_iter().flatten().find(|time| *time > at);
                        stalls.push(since..next.copied().unwrap_or(u64::MAX));
                    }
                }
                _ => {}
            }
        }
        stalls.extend(waiting_since.into_values().map(|since| since..u64::MAX));
        stalls.into_iter().map(|stall| self.longest_healthy_part(stall)).max().unwrap_or(0)
    }

    fn longest_healthy_part(&self, stall: Range<u64>) -> u64 {
        let end = stall.end.min(self.exited_at);
        let mut start = stall.start;
        let mut longest = 0;
        for excused in self.excused.iter().filter(|excused| excused.start < end) {
            longest = longest.max(excused.start.saturating_sub(start));
            start = start.max(excused.end);
        }
        longest.max(end.saturating_sub(start))
    }
}

#[cfg(test)]
mod tests {
    use super::{super::outcome::tests::log, *};

    const LEASE: Duration = Duration::from_secs(12);
    /// `w1` is frozen from 5 s to 20 s, and recovers at 22 s.
    const FROZEN: &str = "grant 0 g0/w1 k 1, acked 4 g0/w1 k 1 4, fenced 14 g0/w1 Lapsed, \
                          grant 21 g0/w1 k 3, use 22 g0/w1 k 3, acked 23 g0/w1 k 3 22";

    fn measure(logs: &[WorkerLog]) -> Availability {
        let freeze = Freeze { worker: "w1".into(), time: 5_000 * MS..20_000 * MS };
        Availability::measure(logs, &[freeze], Duration::ZERO, LEASE)
    }

    fn figures(logs: &[WorkerLog]) -> (Status, usize, u64) {
        let availability = measure(logs);
        (availability.status, availability.lost_leases, availability.longest_stall_ms / 1_000)
    }

    #[test]
    fn the_tests_own_kill_and_freeze_do_not_count() {
        let killed = log("grant 0 g0/w2 l 1, acked 3 g0/w2 l 1 3", 5);
        let successor = log("grant 19 g0/w3 l 2, acked 20 g0/w3 l 2 20", 21);
        assert_eq!(figures(&[log(FROZEN, 24), killed, successor]), (Status::Uninterrupted, 0, 4));
    }

    #[test]
    fn a_frozen_worker_counts_before_its_freeze_and_after_its_recovery() {
        let before = "grant 0 g0/w1 k 1, acked 1 g0/w1 k 1 1, fenced 3 g0/w1 Lapsed";
        assert_eq!(figures(&[log(before, 60)]), (Status::Interrupted, 1, 4));
        let after = format!("{FROZEN}, fenced 35 g0/w1 Lapsed");
        assert_eq!(figures(&[log(&after, 60)]), (Status::Interrupted, 1, 37));
    }

    #[test]
    fn other_workers_count_during_the_freeze_with_one_lease_per_group() {
        let lost = "grant 0 g0/w2 k 1, grant 0 g0/w2 l 1, grant 0 g1/w2 m 1, \
                    fenced 13 g0/w2 Lapsed, fenced 13 g0/w2 Lapsed, fenced 14 g1/w2 Lapsed";
        let successor = "acked 16 g0/w3 k 2 0, acked 17 g0/w3 l 2 0, acked 18 g1/w3 m 2 0";
        assert_eq!(
            measure(&[log(lost, 60), log(successor, 60)]).describe_status(),
            "INTERRUPTED at 13.0 s; 1 healthy worker lost 2 leases; longest stall 18.0 s"
        );
    }

    #[test]
    fn a_run_without_commits_is_not_called_uninterrupted() {
        let stalled = "grant 0 g0/w2 k 1, acked 1 g0/w2 k 1 1, stop 30 g0/w2 k 1";
        assert_eq!(figures(&[log(stalled, 60)]), (Status::Stalled, 0, 29));
        assert_eq!(figures(&[]), (Status::Unknown, 0, 0));
    }

    #[test]
    fn only_an_outage_longer_than_a_lease_tests_failover() {
        let describe = |seconds| {
            Availability::measure(&[], &[], Duration::from_secs(seconds), LEASE).describe_failover()
        };
        assert_eq!(describe(12), "not tested; no node was down for longer than a lease (12 s)");
        assert_eq!(describe(13), "tested; a node was down for 13.0 s, longer than a lease (12 s)");
    }
}
