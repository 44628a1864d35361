//! Suspends and resumes keys. The caller computes the next target.

use crate::{
    command::NAMED_KEYS_MAX,
    draft::{Draft, Effect},
    records::Record,
    timer::Timer,
    types::{history_kind::HistoryKind, ids::*, keys::*},
};

pub fn suspend(draft: &mut Draft, numbers: Vec<i32>, suspension: Suspension) {
    let mut who = suspension.by.as_deref().unwrap_or("a client");
    if let Some(until_ms) = suspension.until_ms {
        who = "Baton";
        let timer = Timer::EndSuspensions { until_ms };
        draft.effects.push(Effect::Arm(timer, until_ms - suspension.at_ms));
    }
    let words = (format!("{who} suspended"), suspension.reason.clone());
    record(draft, numbers, Some(suspension), words);
}

pub fn resume(draft: &mut Draft, numbers: Vec<i32>, who: &str) {
    record(draft, numbers, None, (format!("{who} resumed"), String::new()));
}

/// Ends the automatic suspensions for which `is_over` is true.
pub fn end_automatic(draft: &mut Draft, reason: &str, is_over: impl Fn(&Suspension) -> bool) {
    let all = draft.group().into_iter().flat_map(|g| g.suspensions());
    let numbers = all.filter(|(_, s)| s.until_ms.is_some() && is_over(s)).map(|(n, _)| n).collect();
    record(draft, numbers, None, ("Baton resumed".into(), reason.into()));
}

fn record(
    draft: &mut Draft,
    numbers: Vec<i32>,
    suspension: Option<Suspension>,
    (action, reason): (String, String),
) {
    let Some(group) = draft.group().filter(|_| !numbers.is_empty()) else { return };
    let partitions: Vec<Partition> = numbers.iter().copied().map(key_partition).collect();
    let separator = if reason.is_empty() { "" } else { ": " };
    let cause = format!("{action} {}{separator}{reason}", group.labels(&partitions));
    let names = group.key_names(partitions.iter().take(NAMED_KEYS_MAX)).into_values();
    let kind =
        if suspension.is_some() { HistoryKind::KeysSuspended } else { HistoryKind::KeysResumed };
    draft.add_record(Record::Suspended { numbers, suspension: suspension.map(Into::into) });
    draft.bump_epoch(kind, cause, None);
    draft.name_keys(names);
}
