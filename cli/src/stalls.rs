//! What commands say about failing and loading partitions, postponed moves, crashes and suspensions.

use crate::{
    output::{count, duration, key_names, list_names, partition_noun, time},
    text::{printable, suggest},
    warm,
};
use baton_api_types::{
    GroupHealth, GroupView, PostponedMoves, StallView, SuspendedKey, Suspension,
};

/// The number of lines in one list.
const SHOWN_MAX: usize = 5;

/// None if the group's health has nothing to add to its problem.
pub fn explain(g: &GroupView) -> Option<String> {
    let (group, h) = (&g.group, g.health.as_ref()?);
    let (failing, loading): (Vec<_>, Vec<_>) = h.stalls.iter().partition(|s| s.error.is_some());
    let owners = warm::owners(g);
    let new_owner = |s: &StallView| {
        owners.get(&(s.topic.as_str(), s.partition)).copied().filter(|id| *id != s.member_id)
    };
    let line = |s: &&StallView| {
        let name = s.key.clone().unwrap_or_else(|| format!("{}:{}", s.topic, s.partition));
        let moved = new_owner(s).map(|id| format!(" (no error yet from its new owner, {id})"));
        format!("{name} on {} {}{}", s.member_id, describe_stall(s), moved.unwrap_or_default())
    };
    let list_stalls = |title: &str, stalls: &[&StallView], total: u64| {
        let number = count(total as usize, partition_noun(stalls.iter().map(|s| s.topic.as_str())));
        let lines = list_lines(stalls.iter().map(line), total);
        (total > 0).then(|| format!("{title}: {number}{lines}"))
    };
    let mut texts: Vec<String> = list_stalls("Failing", &failing, h.failing).into_iter().collect();
    // A key that has moved may be working.
    if let [only @ StallView { key: Some(key), .. }] = failing[..]
        && new_owner(only).is_none()
    {
        texts.push(format!(
            "  To stop the retries, run {}.",
            suggest("keys suspend", &[group, key])
        ));
    }
    texts.extend(list_stalls("Loading", &loading, h.loading));
    texts.extend(warm::list(
        h.postponed.iter().map(describe_postponed).collect(),
        group,
        "describe -o json",
    ));
    for (title, members) in [
        ("Members that get no working partition because of recent failures", &h.failing_members),
        ("New members on probation after recent crashes, for about 5 s", &h.on_probation),
    ] {
        if !members.is_empty() {
            texts.push(format!("{title}: {}.", list_names(members)));
        }
    }
    texts.extend(describe_suspects(group, h));
    texts.extend(list_suspended(group, h));
    (!texts.is_empty()).then(|| texts.join("\n"))
}

/// The first of `total` lines, indented.
fn list_lines(lines: impl Iterator<Item = String>, total: u64) -> String {
    let mut lines: Vec<String> = lines.take(SHOWN_MAX).collect();
    if total > lines.len() as u64 {
        lines.push(format!("and {} more", total - lines.len() as u64));
    }
    lines.iter().flat_map(|line| ["\n  ".into(), printable(line)]).collect()
}

/// For example `for 3 min: no such table`.
pub fn describe_stall(s: &StallView) -> String {
    let error = s.error.as_ref().map(|error| format!(": {}", printable(error)));
    format!("for {}{}", duration(s.for_ms), error.unwrap_or_default())
}

pub fn describe_postponed(p: &PostponedMoves) -> String {
    let retry = match p.retry_in_ms {
        0 => "is running".into(),
        ms => format!("starts in {}", duration(ms)),
    };
    format!(
        "Postponed: {} to {}, which is not prepared: {}\n  The current owners keep working. The \
         next attempt {retry}.",
        count(p.partitions as usize, "move"),
        p.member_id,
        printable(&p.reason)
    )
}

fn describe_suspects(group: &str, h: &GroupHealth) -> Option<String> {
    let s = h.suspects.as_ref()?;
    let names = key_names(s.keys.iter().map(String::as_str), s.keys_count as usize);
    let is_parked =
        |key: &String| h.suspended.iter().any(|k| k.key == *key && k.suspension.until_ms.is_none());
    let (finding, advice) = match &s.keys[..] {
        [key] => {
            let who = if s.strikes == s.crashes {
                format!("All {}", s.strikes)
            } else {
                format!("{} of them", s.strikes)
            };
            let advice = match is_parked(key) {
                true => format!("{names} is suspended now."),
                false => format!(
                    "If {names} is the cause, run: {}",
                    suggest("keys suspend", &[group, key])
                ),
            };
            (format!("{who} had the key {names}"), advice)
        }
        _ => (
            format!("{} keys are tied, each on {} of them: {names}", s.keys_count, s.strikes),
            "Suspend some of them to tell them apart. The cause can also be a faulty machine."
                .into(),
        ),
    };
    Some(format!(
        "{} members have crashed in the last {} minutes. {finding}; no other key was on more than \
         {}.\n  {advice}",
        s.crashes,
        s.within_ms.div_ceil(60_000),
        s.other_strikes
    ))
}

fn list_suspended(group: &str, h: &GroupHealth) -> Option<String> {
    let advice = match &h.suspended[..] {
        [] => return None,
        [only] => format!("{} resumes it", suggest("keys resume", &[group, &only.key])),
        _ => format!("{} shows all", suggest("keys list --suspended", &[group])),
    };
    let line = |k: &SuspendedKey| format!("{} {}", k.key, describe_suspension(&k.suspension));
    let lines = list_lines(h.suspended.iter().map(line), h.suspended_count);
    Some(format!("Suspended: {}{lines}\n  {advice}.", count(h.suspended_count as usize, "key")))
}

/// For example `since 2026-12-24 09:30:00 CET by ann: runs out of memory`.
pub fn describe_suspension(s: &Suspension) -> String {
    let who = match (s.until_ms, &s.by) {
        (Some(until_ms), _) => format!(" by Baton until {}", time(until_ms)),
        (None, Some(principal)) => format!(" by {principal}"),
        (None, None) => String::new(),
    };
    let separator = if s.reason.is_empty() { "" } else { ": " };
    printable(&format!("since {}{who}{separator}{}", time(s.at_ms), s.reason))
}
