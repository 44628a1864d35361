//! Past rebalances of a group, read from its history: when, why, what moved and for how long
//! partitions had no owner.

use crate::output::{count, duration, partition_noun, time};
use baton_api_types::{HistoryRecord, NodeView, Outage};
use serde::Serialize;
use std::{collections::BTreeMap, fmt, mem::take};

/// Kinds of history records that start no rebalance. All others are causes.
const COURSE: &[&str] = &[
    "moved",
    "revoking",
    "assigned",
    "generation",
    "stable",
    "paused",
    "resumed",
    "preparing",
    "prepared",
    "standby_failed",
    "postponed",
    "load",
    "keys_forgotten",
    "keys_summary",
];

/// Kinds of history records that continue the last rebalance: its group was stable while members
/// prepared.
const SEQUELS: &[&str] = &["prepared", "cold"];

/// The most keys that a record names.
const NAMED_KEYS_MAX: usize = 1_000;

const NO_QUORUM: &str = "the cluster had no quorum, so nothing could move";

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Rebalance {
    /// Time of the first cause, ms since 1970.
    pub at_ms: u64,
    /// When the first partition stood still. Earlier than `at_ms` if a member was silent before it
    /// was removed: the time of its last heartbeat.
    pub since_ms: u64,
    pub causes: Vec<String>,
    /// Number of partitions with another owner.
    pub moved: usize,
    /// Number of moves that waited for their next owners to prepare, or still wait.
    pub planned: usize,
    /// Number of moves that the measured load has caused.
    pub by_load: usize,
    /// The longest time that a moved partition stood still.
    pub longest_pause_ms: u64,
    /// How long each moved partition was stalled.
    #[serde(skip)]
    pub pauses_ms: Vec<u64>,
    /// The time from the first cause. None while the rebalance runs.
    pub took_ms: Option<u64>,
    /// What moved: `task` in a Kafka Streams application.
    #[serde(skip)]
    pub noun: Option<&'static str>,
    /// Nothing moved, because the nodes had no quorum.
    #[serde(skip)]
    pub is_outage: bool,
    /// All causes are key changes.
    #[serde(skip)]
    pub is_of_keys: bool,
}

impl fmt::Display for Rebalance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_outage {
            let time = time(self.since_ms);
            return match self.took_ms {
                Some(ms) => write!(f, "{time}  {NO_QUORUM} for {}", duration(ms)),
                None => write!(f, "{time}  {NO_QUORUM} since then"),
            };
        }
        write!(
            f,
            "{}  {}",
            time(self.since_ms),
            count(self.moved, self.noun.unwrap_or("partition"))
        )?;
        match self.took_ms {
            Some(ms) => write!(f, " moved in {}", duration(ms))?,
            None => write!(f, " moved so far (not finished)")?,
        }
        if self.by_load > 0 {
            write!(f, ", {} by load", self.by_load)?;
        }
        if self.planned > 0 {
            write!(f, ", {} planned for a warm hand-over", self.planned)?;
        }
        if self.longest_pause_ms > 0 {
            // Those that a running member hands over pause only for a moment.
            let is_long = |ms: &&u64| **ms >= (self.longest_pause_ms / 2).min(1_000);
            let stalled = self.pauses_ms.iter().filter(is_long).count();
            write!(f, ", {stalled} stalled for up to {}", duration(self.longest_pause_ms))?;
        }
        // Many members often join together; the first causes tell enough.
        write!(f, "   {}", self.causes.iter().take(3).cloned().collect::<Vec<_>>().join("; "))?;
        match self.causes.len() {
            0..=3 => Ok(()),
            n => write!(f, "; and {} more", n - 3),
        }
    }
}

/// An outage of the nodes in the form of a rebalance that moved nothing.
pub fn outage(o: &Outage) -> Rebalance {
    let took_ms = o.until_ms.map(|until| until.saturating_sub(o.from_ms));
    let causes = vec![NO_QUORUM.into()];
    Rebalance {
        at_ms: o.from_ms,
        since_ms: o.from_ms,
        causes,
        took_ms,
        is_outage: true,
        ..Rebalance::default()
    }
}

/// Names the nodes that cannot know all outages since `from_ms`.
pub fn unknown_outages(nodes: &[NodeView], from_ms: u64, now_ms: u64) -> Option<String> {
    let start = |node: &NodeView| {
        let started_ms = now_ms.saturating_sub(node.uptime_ms?);
        (started_ms > from_ms).then(|| format!("node {} at {}", node.node_id, time(started_ms)))
    };
    let starts: Vec<String> = nodes.iter().filter_map(start).collect();
    (!starts.is_empty()).then(|| {
        format!(
            "outages may be missing or longer than shown, because a node knows only those since \
             it started: {}",
            starts.join(", ")
        )
    })
}

/// A member announces its leave with the time that it may still need, which is rarely of interest.
fn cause(r: &HistoryRecord) -> String {
    match &r.member_id {
        Some(member) if r.kind == "leaving" => format!("{member} is leaving"),
        _ => r.cause.clone(),
    }
}

/// A key change that needed no rebalance has a duration of its own.
fn starts_rebalance(r: &HistoryRecord) -> bool {
    !COURSE.contains(&r.kind.as_str()) && r.took_ms.is_none()
}

/// Adds the record's cause to the current rebalance, or starts one.
fn add_cause(current: &mut Option<Rebalance>, r: &HistoryRecord) {
    let current = current.get_or_insert_with(|| Rebalance {
        at_ms: r.at_ms,
        since_ms: r.at_ms,
        took_ms: (r.kind == "rejoined").then_some(0),
        is_of_keys: true,
        ..Rebalance::default()
    });
    current.causes.push(cause(r));
    current.is_of_keys &= r.kind.starts_with("keys");
}

/// The rebalances in these records, oldest first.
pub fn of(records: &[HistoryRecord]) -> Vec<Rebalance> {
    let (mut all, mut current) = (Vec::new(), None::<Rebalance>);
    let (mut owners, mut is_sequel) = (Owners::default(), false);
    for r in records {
        // A rejoin in a stable group raises no epoch, so no `stable` record follows its moves.
        all.extend(current.take_if(|c| c.took_ms.is_some() && r.kind != "moved"));
        if current.is_none() && SEQUELS.contains(&r.kind.as_str()) {
            current = all.pop().map(|last| Rebalance { took_ms: None, ..last });
            is_sequel = current.is_some();
        }
        if let Some(c) = current.as_mut().filter(|_| r.kind == "preparing") {
            c.planned += r.planned.len();
        }
        if let Some(c) = current.as_mut().filter(|_| r.kind == "load") {
            c.by_load += r.planned.len();
        }
        // The summary may include the end of a rebalance that a key change has started.
        current.take_if(|c| r.kind == "keys_summary" && c.is_of_keys);
        if starts_rebalance(r) {
            add_cause(&mut current, r);
        }
        if let Some(member) = r.removed_member() {
            owners.remove(member, last_sign_of_life(r));
        }
        if r.kind == "keys_resumed" {
            owners.resume(r);
        }
        for m in &r.moved {
            let partition = (m.topic.as_str(), m.partition);
            let stopped_at = owners.change(partition, m.to.as_deref(), last_sign_of_life(r));
            if m.to.is_some()
                && r.kind == "moved"
                && let Some(c) = &mut current
            {
                c.moved += 1;
                c.took_ms = c.took_ms.map(|_| r.at_ms.saturating_sub(c.at_ms));
                c.noun = Some(partition_noun([m.topic.as_str()]));
                let stopped_at =
                    stopped_at.unwrap_or(r.at_ms).max(owners.resumed_at(m.key.as_deref()));
                c.since_ms = c.since_ms.min(stopped_at);
                let pause_ms = r.at_ms.saturating_sub(stopped_at);
                c.longest_pause_ms = c.longest_pause_ms.max(pause_ms);
                c.pauses_ms.push(pause_ms);
            }
        }
        if r.kind == "stable" {
            owners.unknown_since = None;
            if let Some(mut c) = current.take() {
                c.took_ms = if take(&mut is_sequel) {
                    Some(r.at_ms.saturating_sub(c.at_ms))
                } else {
                    r.took_ms
                };
                all.push(c);
            }
        }
    }
    all.extend(current);
    all
}

/// When the partitions of a removed member stood still: since its last heartbeat, if it was silent
/// for a whole session.
fn last_sign_of_life(r: &HistoryRecord) -> u64 {
    r.at_ms.saturating_sub(r.silent_ms.unwrap_or(0))
}

/// Who owned each partition, as far as the records tell.
#[derive(Default)]
struct Owners<'a> {
    owned: BTreeMap<(&'a str, i32), &'a str>,
    /// When each partition without an owner stopped. It may happen before the rebalance that assigns
    /// it again.
    stopped: BTreeMap<(&'a str, i32), u64>,
    /// When the partitions of a member stopped that got them before the first record.
    unknown_since: Option<u64>,
    /// When each key was last resumed. It was not stalled while it was suspended.
    resumed: BTreeMap<&'a str, u64>,
    /// When more keys were resumed than their record names.
    unnamed_resumed_at: u64,
}

impl<'a> Owners<'a> {
    fn resume(&mut self, r: &'a HistoryRecord) {
        self.resumed.extend(r.keys.iter().map(|key| (key.as_str(), r.at_ms)));
        if r.keys.len() >= NAMED_KEYS_MAX {
            self.unnamed_resumed_at = r.at_ms;
        }
    }

    fn resumed_at(&self, key: Option<&str>) -> u64 {
        key.map_or(0, |key| self.unnamed_resumed_at.max(*self.resumed.get(key).unwrap_or(&0)))
    }

    fn remove(&mut self, member: &str, at_ms: u64) {
        let before = self.owned.len();
        let stopped = &mut self.stopped;
        self.owned.retain(|partition, owner| {
            let keeps = *owner != member;
            if !keeps {
                stopped.insert(*partition, at_ms);
            }
            keeps
        });
        if self.owned.len() == before {
            self.unknown_since = Some(self.unknown_since.map_or(at_ms, |at| at.min(at_ms)));
        }
    }

    /// Notes the new owner. Returns since when the partition stood still.
    fn change(
        &mut self,
        partition: (&'a str, i32),
        to: Option<&'a str>,
        at_ms: u64,
    ) -> Option<u64> {
        let known = self.owned.remove(&partition).is_some();
        match to {
            None => {
                self.stopped.entry(partition).or_insert(at_ms);
                None
            }
            Some(member) => {
                self.owned.insert(partition, member);
                let stopped = self.stopped.remove(&partition);
                stopped.or(self.unknown_since.filter(|_| !known))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use baton_api_types::Moved;

    fn record(at_ms: u64, kind: &str, moved: &[(Option<&str>, Option<&str>)]) -> HistoryRecord {
        let moved = moved.iter().map(|(from, to)| Moved {
            topic: "orders".into(),
            partition: 0,
            from: from.map(String::from),
            to: to.map(String::from),
            key: None,
        });
        HistoryRecord {
            revision: at_ms,
            at_ms,
            kind: kind.into(),
            cause: format!("cause of {kind}"),
            member_id: None,
            moved: moved.collect(),
            took_ms: (kind == "stable").then_some(40),
            silent_ms: None,
            incomplete: false,
            keys: Default::default(),
            planned: Default::default(),
        }
    }

    #[test]
    fn a_rebalance_has_its_causes_its_moves_and_its_longest_pause() {
        let found = of(&[
            record(1_000, "joined", &[]),
            record(1_010, "revoking", &[]),
            record(1_020, "moved", &[(Some("a"), None)]),
            record(1_035, "moved", &[(None, Some("b"))]),
            record(1_040, "stable", &[]),
            record(9_000, "expired", &[]),
        ]);
        assert_eq!(found.len(), 2);
        assert_eq!(
            found[0],
            Rebalance {
                at_ms: 1_000,
                since_ms: 1_000,
                causes: vec!["cause of joined".into()],
                moved: 1,
                planned: 0,
                by_load: 0,
                longest_pause_ms: 15,
                pauses_ms: vec![15],
                took_ms: Some(40),
                noun: Some("partition"),
                is_outage: false,
                is_of_keys: false,
            }
        );
        assert_eq!((found[1].at_ms, found[1].took_ms), (9_000, None));
    }

    #[test]
    fn a_rebalance_lasts_until_its_planned_moves_are_carried_out() {
        let moved = |at_ms| record(at_ms, "moved", &[(Some("a"), Some("b"))]);
        let found = of(&[
            record(1_000, "joined", &[]),
            HistoryRecord { planned: moved(0).moved, ..record(1_000, "preparing", &[]) },
            record(1_040, "stable", &[]),
            record(3_000, "cold", &[]),
            record(3_000, "prepared", &[]),
            moved(3_010),
            record(3_020, "stable", &[]),
            record(5_000, "standby_failed", &[]),
        ]);
        let [r] = &found[..] else { panic!("{found:?}") };
        assert_eq!((r.planned, r.moved, r.took_ms), (1, 1, Some(2_020)));
        assert_eq!(r.causes, ["cause of joined", "cause of cold"]);
    }

    #[test]
    fn moves_by_load_belong_to_one_rebalance_with_one_cause() {
        let moved = record(1_010, "moved", &[(Some("a"), Some("b"))]);
        let load = HistoryRecord { planned: moved.moved.clone(), ..record(1_000, "load", &[]) };
        let (first, last) = (record(1_000, "balancing", &[]), record(1_040, "stable", &[]));
        let found = of(&[first, load.clone(), load, moved.clone(), moved, last]);
        let [r] = &found[..] else { panic!("{found:?}") };
        assert!(r.to_string().ends_with("moved in 40 ms, 2 by load   cause of balancing"), "{r}");
    }

    #[test]
    fn a_suspension_is_no_stall_and_a_postponed_move_is_no_rebalance() {
        let mut records = [
            record(1_000, "keys_suspended", &[]),
            record(1_010, "moved", &[(Some("a"), None)]),
            record(1_010, "stable", &[]),
            HistoryRecord { keys: vec!["acme".into()], ..record(9_000, "keys_resumed", &[]) },
            record(9_020, "moved", &[(None, Some("a"))]),
            record(9_020, "stable", &[]),
            record(9_500, "postponed", &[]),
        ];
        records.iter_mut().flat_map(|r| &mut r.moved).for_each(|m| m.key = Some("acme".into()));
        let last = of(&records).pop().expect("a rebalance");
        assert_eq!((last.since_ms, last.longest_pause_ms), (9_000, 20));
    }

    #[test]
    fn placed_keys_and_their_summaries_are_no_rebalances() {
        let placed = HistoryRecord { took_ms: Some(0), ..record(1_000, "keys", &[]) };
        let granted = record(1_005, "moved", &[(None, Some("a"))]);
        let (unfinished, summary) =
            (record(2_000, "keys", &[]), record(2_010, "keys_summary", &[]));
        let (joined, stable) = (record(9_000, "joined", &[]), record(9_040, "stable", &[]));
        let all = of(&[placed, granted, unfinished, summary.clone(), joined, summary, stable]);
        assert_eq!(Vec::from_iter(all.iter().map(|r| (r.at_ms, r.causes.len()))), [(9_000, 1)]);
    }

    #[test]
    fn a_rejoin_in_a_stable_group_is_complete() {
        let records = [
            record(1_000, "rejoined", &[]),
            record(1_005, "moved", &[(Some("a"), Some("a"))]),
            record(9_000, "joined", &[]),
            record(9_010, "rejoined", &[]),
        ];
        let times = |records| Vec::from_iter(of(records).iter().map(|r| (r.at_ms, r.took_ms)));
        assert_eq!(times(&records[..2]), [(1_000, Some(5))]);
        assert_eq!(times(&records), [(1_000, Some(5)), (9_000, None)]);
    }

    #[test]
    fn a_restarted_node_does_not_know_earlier_outages() {
        let nodes = [NodeView { node_id: 2, uptime_ms: Some(4_000), ..NodeView::default() }];
        let text = unknown_outages(&nodes, 1_000, 9_000).expect("it started at 5,000");
        assert!(text.ends_with(&format!("node 2 at {}", time(5_000))), "{text}");
        assert_eq!(unknown_outages(&nodes, 6_000, 9_000), None);
    }

    #[test]
    fn an_outage_of_the_nodes_is_named() {
        let o = outage(&Outage { from_ms: 1_000, until_ms: Some(16_000) });
        assert!(
            o.to_string().ends_with("the cluster had no quorum, so nothing could move for 15.0 s"),
            "{o}"
        );
        let o = outage(&Outage { from_ms: 1_000, until_ms: None });
        assert!(o.to_string().ends_with("since then"), "{o}");
    }

    /// Regression test: the silence of the member was not part of the outage.
    #[test]
    fn an_outage_begins_with_the_last_sign_of_life() {
        let expired = HistoryRecord {
            member_id: Some("ann".into()),
            silent_ms: Some(15_000),
            ..record(40_000, "expired", &[])
        };
        let moved = record(40_020, "moved", &[(None, Some("ben"))]);
        let stable = record(40_021, "stable", &[]);
        let outage = |records: &[HistoryRecord]| {
            let r = of(records).pop().expect("a rebalance");
            (r.at_ms, r.since_ms, r.moved, r.longest_pause_ms)
        };
        let joined = record(1_000, "joined", &[]);
        let first = record(1_000, "moved", &[(None, Some("ann"))]);
        let known = [joined, first, record(1_001, "stable", &[]), expired, moved, stable];
        assert_eq!(outage(&known), (40_000, 25_000, 1, 15_020));
        // The history no longer says that ann owned the partition.
        assert_eq!(outage(&known[3..]), (40_000, 25_000, 1, 15_020));
        let text = of(&known)[1].to_string();
        assert!(text.contains("1 partition moved in 40 ms, 1 stalled for up to 15.0 s"), "{text}");
    }
}
