//! Suspends and resumes keys. The caller computes the next target.

use crate::{
    command::NAMED_KEYS_MAX,
    draft::{Draft, Effect},
    records::Record,
    timer::Timer,
    types::{history::HistoryRecord, history_kind::HistoryKind, ids::*, keys::*},
};

#[derive(Clone, Copy)]
enum Actor {
    Baton,
    Client,
}

pub fn suspend(draft: &mut Draft, numbers: Vec<i32>, suspension: Suspension) {
    let (mut actor, mut who) = (Actor::Client, suspension.by.as_deref().unwrap_or("a client"));
    if let Some(until_ms) = suspension.until_ms {
        (actor, who) = (Actor::Baton, "Baton");
        let timer = Timer::EndSuspensions { until_ms };
        draft.effects.push(Effect::Arm(timer, until_ms - suspension.at_ms));
    }
    let words = (format!("{who} suspended"), suspension.reason.clone());
    record(draft, actor, numbers, Some(suspension), words);
}

pub fn resume(draft: &mut Draft, numbers: Vec<i32>, who: &str) {
    record(draft, Actor::Client, numbers, None, (format!("{who} resumed"), String::new()));
}

/// Ends the automatic suspensions for which `is_over` is true.
pub fn end_automatic(draft: &mut Draft, reason: &str, is_over: impl Fn(&Suspension) -> bool) {
    let all = draft.group().into_iter().flat_map(|g| g.suspensions());
    let numbers = all.filter(|(_, s)| s.until_ms.is_some() && is_over(s)).map(|(n, _)| n).collect();
    record(draft, Actor::Baton, numbers, None, ("Baton resumed".into(), reason.into()));
}

fn record(
    draft: &mut Draft,
    actor: Actor,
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
    let (before, count) = (draft.key_history(), numbers.len() as u64);
    draft.add_record(Record::Suspended { numbers, suspension: suspension.map(Into::into) });
    draft.raise_epoch();
    match actor {
        Actor::Baton => {
            draft.add_history(kind, cause, None);
            draft.name_keys(names);
        }
        Actor::Client => {
            let record =
                HistoryRecord { keys: names.collect(), ..draft.history_record(kind, cause) };
            draft.add_suspension_history(before, record, count);
        }
    }
}
