//! The partitions that the members of a group have given up, from the group's history.

use crate::{
    clock::now_ms,
    output::{count, duration},
    text::{printable, suggest},
    warm,
};
use baton_api_types::{GroupView, HistoryRecord};
use std::collections::BTreeSet;

/// How long a partition stays away from the member that gave it up.
const PERIOD_MS: u64 = 600_000;
/// The number of members whose newest record is shown.
const SHOWN_MAX: usize = 3;

/// The recent records in which present members gave partitions up, oldest first.
pub fn recent(records: &[HistoryRecord], g: &GroupView) -> Vec<HistoryRecord> {
    let is_recent = |r: &&HistoryRecord| {
        r.kind == "given_up"
            && now_ms().saturating_sub(r.at_ms) < PERIOD_MS
            && g.members.iter().any(|m| Some(&m.member_id) == r.member_id.as_ref())
    };
    records.iter().filter(is_recent).cloned().collect()
}

/// The failures of a singleton's former members: `baton run` leaves when its command fails.
pub fn describe_departed(records: &[HistoryRecord], g: &GroupView, now_ms: u64) -> Option<String> {
    let mut records = warm::recent(records, &["given_up"], now_ms);
    let has_left =
        |r: &HistoryRecord| g.members.iter().all(|m| Some(&m.member_id) != r.member_id.as_ref());
    records.retain(|r| g.keys == Some(1) && has_left(r));
    warm::describe_recent("Workers that failed and left", &g.group, &records, now_ms)
}

/// The newest record of the members that gave partitions up last. None if there are no records.
pub fn describe(group: &str, records: &[HistoryRecord], now_ms: u64) -> Option<String> {
    let mut members = BTreeSet::new();
    let newest = records.iter().rev().filter(|r| members.insert(&r.member_id));
    let shown: Vec<&HistoryRecord> = newest.take(SHOWN_MAX).collect();
    let mut lines = vec!["Partitions given up in the last 10 minutes:".to_string()];
    for r in &shown {
        let age = duration(now_ms.saturating_sub(r.at_ms));
        lines.push(format!("  {age} ago: {}", printable(&r.cause)));
    }
    if records.len() > shown.len() {
        let more = count(records.len() - shown.len(), "other record");
        lines.push(format!("  and {more}: {}", suggest("group history", &[group])));
    }
    let rebalance = suggest("group rebalance", &[group]);
    lines.push(format!("  Once the cause is fixed, {rebalance} lets members own them again."));
    (!records.is_empty()).then(|| lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_record_of_a_few_members_is_shown_as_plain_text() {
        let record = |member: &str, n: u64| HistoryRecord {
            incomplete: false,
            revision: n,
            at_ms: n * 1_000,
            kind: "given_up".into(),
            cause: format!("{member} gives up t-{n}: one\ntwo\x1b[2J"),
            member_id: Some(member.into()),
            moved: Vec::new(),
            took_ms: None,
            silent_ms: None,
            keys: Default::default(),
            planned: Default::default(),
        };
        let mut records = ["d", "c", "b"].map(|member| record(member, 0)).to_vec();
        records.extend((1..=7).map(|n| record("a", n)));
        let text = describe("billing", &records, 9_000).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[1], r"  2.0 s ago: a gives up t-7: one\ntwo\u{1b}[2J");
        assert!(lines[2].contains("b gives up t-0"), "{text}");
        assert!(lines[4].starts_with("  and 7 other records"), "{text}");
        assert_eq!(describe("billing", &[], 0), None);
    }
}
