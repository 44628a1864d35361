//! What `baton group why` and `describe` say about planned moves, standbys and takeovers.

use crate::{
    output::{add_partition, count, duration, partition_names, partition_noun},
    text::{printable, suggest},
};
use baton_api_types::{
    GroupView, HistoryRecord, MemberView, PreparationState, PreparationView, TopicPartitions,
};
use std::collections::{BTreeMap, BTreeSet};

/// How long past moves and takeovers are mentioned.
const PERIOD_MS: u64 = 600_000;
/// A member whose last heartbeat is older has outlasted even the longest long poll.
const SILENCE_MS: u64 = 11_000;
/// The number of members or records in one list.
const SHOWN_MAX: usize = 10;

/// The member that works on each partition.
pub fn owners(g: &GroupView) -> BTreeMap<(&str, i32), &str> {
    let mut owners = BTreeMap::new();
    for m in &g.members {
        for t in m.assigned.iter().chain(&m.pending_revocation) {
            owners.extend(t.partitions.iter().map(|p| ((&*t.topic, *p), &*m.member_id)));
        }
    }
    owners
}

/// The member's planned moves, or the partitions that it is the standby of.
pub fn upcoming(m: &MemberView, standby: bool) -> impl Iterator<Item = &PreparationView> {
    m.upcoming.iter().filter(move |x| x.standby == standby)
}

pub fn by_topic<'a>(all: impl IntoIterator<Item = &'a PreparationView>) -> Vec<TopicPartitions> {
    let mut all: Vec<_> = all.into_iter().collect();
    all.sort_by_key(|x| (&x.topic, x.partition));
    let mut topics = Vec::new();
    all.iter().for_each(|x| add_partition(&mut topics, &x.topic, x.partition, x.key.as_deref()));
    topics
}

/// For example `3 partitions (orders 0-2)`.
fn name(all: &[&PreparationView]) -> String {
    let noun = partition_noun(all.iter().map(|x| x.topic.as_str()));
    format!("{} ({})", count(all.len(), noun), partition_names(&by_topic(all.iter().copied())))
}

/// The moves that wait for their next owners. The group is stable meanwhile, and nothing stalls.
pub fn moves(g: &GroupView) -> Option<String> {
    let owners = owners(g);
    let stops = |m: &MemberView| {
        format!(
            "{} is shutting down and keeps working until its successors are prepared.",
            m.member_id
        )
    };
    let prepares = |m: &MemberView| {
        let all: Vec<_> =
            upcoming(m, false).filter(|x| x.state == PreparationState::Preparing).collect();
        let from: BTreeSet<&str> =
            all.iter().filter_map(|x| owners.get(&(&*x.topic, x.partition)).copied()).collect();
        let meanwhile = match Vec::from_iter(from).as_slice() {
            [] => String::new(),
            [owner] => format!(", while {owner} keeps working"),
            few @ ([_, _] | [_, _, _]) => format!(", while {} keep working", few.join(", ")),
            many => format!(", while {} members keep working", many.len()),
        };
        let limit = all.iter().filter_map(|x| x.remaining_ms).max();
        let limit = limit.map(|ms| format!(". Preparing times out in {}", duration(ms)));
        (!all.is_empty()).then(|| {
            if m.since_heartbeat_ms > SILENCE_MS {
                return format!(
                    "{} was asked to prepare {}{meanwhile}.\n  Its last heartbeat arrived {} ago. \
                     If it stays silent, it is removed in {}.",
                    m.member_id,
                    name(&all),
                    duration(m.since_heartbeat_ms),
                    duration(m.session_remaining_ms)
                );
            }
            format!(
                "{} is preparing {}{meanwhile}.\n  Each moves when it is prepared{}.",
                m.member_id,
                name(&all),
                limit.unwrap_or_default()
            )
        })
    };
    let stopping = g.members.iter().filter(|m| m.handing_over).map(stops);
    list(stopping.chain(g.members.iter().filter_map(prepares)).collect(), &g.group, "describe")
}

pub fn standbys(g: &GroupView) -> Option<String> {
    let describe = |m: &MemberView| {
        let all: Vec<_> = upcoming(m, true).collect();
        let states = [
            (PreparationState::Prepared, "prepared"),
            (PreparationState::Preparing, "preparing"),
            (PreparationState::Failed, "failed"),
        ];
        let tally = |(state, word): (PreparationState, &str)| match all
            .iter()
            .filter(|x| x.state == state)
            .count()
        {
            0 => None,
            n if n == all.len() => Some(word.to_string()),
            n => Some(format!("{n} {word}")),
        };
        let states: Vec<String> = states.into_iter().filter_map(tally).collect();
        (!all.is_empty()).then(|| {
            format!("{} is the standby of {}: {}.", m.member_id, name(&all), states.join(", "))
        })
    };
    list(g.members.iter().filter_map(describe).collect(), &g.group, "describe")
}

pub fn unplaced(g: &GroupView) -> Option<String> {
    let topics = g.members.iter().flat_map(|m| &m.subscribed_topics).map(String::as_str);
    let unowned = count(g.unplaced? as usize, partition_noun(topics));
    Some(format!(
        "No member has room for {unowned}: all are at their `max_partitions`.\n  Start more \
         workers, or raise the limit."
    ))
}

/// The cold moves, failed standbys and takeovers of the last minutes, oldest first.
pub fn incidents(records: &[HistoryRecord], now_ms: u64) -> Vec<HistoryRecord> {
    recent(records, &["cold", "standby_failed", "takeover"], now_ms)
}

/// The records of these kinds from the last minutes.
pub fn recent(records: &[HistoryRecord], kinds: &[&str], now_ms: u64) -> Vec<HistoryRecord> {
    let is_shown = |r: &&HistoryRecord| {
        kinds.contains(&r.kind.as_str()) && now_ms.saturating_sub(r.at_ms) < PERIOD_MS
    };
    records.iter().filter(is_shown).cloned().collect()
}

pub fn describe_incidents(group: &str, records: &[HistoryRecord], now_ms: u64) -> Option<String> {
    describe_recent("Cold moves, failed standbys and takeovers", group, records, now_ms)
}

/// Lists the result of [`recent`], newest first.
pub fn describe_recent(
    title: &str,
    group: &str,
    records: &[HistoryRecord],
    now_ms: u64,
) -> Option<String> {
    let line = |r: &HistoryRecord| {
        format!("  {} ago: {}", duration(now_ms.saturating_sub(r.at_ms)), printable(&r.cause))
    };
    let lines = list(records.iter().rev().map(line).collect(), group, "history")?;
    Some(format!("{title} in the last 10 minutes:\n{lines}"))
}

/// The first items, and the `baton group` command that shows the others. None without items.
pub fn list(mut items: Vec<String>, group: &str, command: &str) -> Option<String> {
    if items.len() > SHOWN_MAX {
        let more = items.split_off(SHOWN_MAX).len();
        items
            .push(format!("  and {more} more: {}", suggest(&format!("group {command}"), &[group])));
    }
    (!items.is_empty()).then(|| items.join("\n"))
}
