//! The lag of Kafka groups as text.

use crate::{
    api::{Api, Exit, Failure},
    output::{duration, table},
    text::printable,
};
use baton_api_types::{GroupLagView, Lag, LagNote, LagReason, PartitionLagView};
use baton_client::http::escape;

/// None if the group does not exist.
pub fn read(api: &Api, group: &str) -> Result<Option<GroupLagView>, Failure> {
    match api.get(&format!("/v1/groups/{}/lag", escape(group))) {
        Err(e) if e.exit == Exit::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// `12`, or `>=12` if some partitions are unknown.
pub fn amount(lag: Option<u64>, unknown_partitions: u64) -> String {
    match lag {
        Some(lag) if unknown_partitions > 0 => format!(">={lag}"),
        Some(lag) => lag.to_string(),
        None => "unknown".into(),
    }
}

/// The lag of a group in a few words.
pub fn total(lag: &Lag) -> String {
    let has_no_commits =
        lag.age_ms.is_some() && lag.problem.is_none() && lag.unknown_partitions == 0;
    match lag.lag {
        None if has_no_commits => "no commits".into(),
        known => amount(known, lag.unknown_partitions),
    }
}

pub fn reason(reason: LagReason) -> &'static str {
    match reason {
        LagReason::NoCommit => "no commit",
        LagReason::BeyondEnd => "beyond the end",
        LagReason::UnknownTopic => "no such topic",
        LagReason::NoLeader => "no leader",
        LagReason::MissingAcl => "missing ACL",
        LagReason::Unreachable => "unreachable",
        LagReason::Stale => "stale",
        LagReason::Other => "unknown",
    }
}

pub fn notes(notes: &[LagNote]) -> impl Iterator<Item = String> {
    notes.iter().map(|note| printable(&note.text))
}

/// Why the offsets cannot be read, and the last known lag.
pub fn problem(lag: &Lag) -> Option<String> {
    let last = lag.stale_lag.zip(lag.age_ms).map(|(stale, age_ms)| {
        format!("; {} ago it was {}", duration(age_ms), amount(Some(stale), lag.unknown_partitions))
    });
    Some(format!("the lag is unknown: {}{}", lag.problem.as_ref()?, last.unwrap_or_default()))
}

/// The partitions with the columns of `kafka-consumer-groups`, and why lags are unknown.
pub fn describe(view: &GroupLagView) -> String {
    let number = |n: Option<i64>| n.map_or("-".into(), |n| n.to_string());
    let row = |p: &PartitionLagView| {
        vec![
            p.topic.clone(),
            number(p.partition.map(i64::from)),
            number(p.committed_offset),
            number(p.end_offset),
            p.lag.map_or("-".into(), |lag| lag.to_string()),
            p.owner.clone().unwrap_or_default(),
            p.reason.map(reason).unwrap_or_default().into(),
        ]
    };
    let header =
        ["TOPIC", "PARTITION", "CURRENT-OFFSET", "LOG-END-OFFSET", "LAG", "MEMBER", "NOTE"];
    let rows: Vec<Vec<String>> = view.partitions.iter().map(row).collect();
    let problem =
        view.total.as_ref().and_then(problem).map(|p| printable(&format!("warning: {p}")));
    let partitions = (!rows.is_empty()).then(|| table(&header, &rows));
    let lines: Vec<_> = partitions.into_iter().chain(notes(&view.notes)).chain(problem).collect();
    match lines.is_empty() {
        true => format!("{} has no committed offsets", printable(&view.group)),
        false => lines.join("\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_current_and_complete_lag_is_a_plain_number() {
        let read = Lag { age_ms: Some(180_000), ..Lag::default() };
        let stale = Lag { stale_lag: Some(0), problem: Some("no ACL".into()), ..read.clone() };
        let texts = [
            Lag { lag: Some(0), ..read.clone() },
            Lag { lag: Some(7), unknown_partitions: 1, ..read.clone() },
            Lag { unknown_partitions: 1, ..read.clone() },
            read,
            Lag::default(),
            stale.clone(),
        ];
        let expected = ["0", ">=7", "unknown", "no commits", "unknown", "unknown"];
        assert_eq!(texts.each_ref().map(total), expected);
        let text = "the lag is unknown: no ACL; 3 min ago it was 0";
        assert_eq!(problem(&stale).as_deref(), Some(text));
    }
}
