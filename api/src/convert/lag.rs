//! The lag of groups and the end offsets of topics as JSON.

use baton_api_types::{self as api, LagReason};
use baton_coordinator::types::topics::Layout;
use baton_node::{GroupLag, GroupTotal, LagTotal, TopicOffsets, UnknownOffset};
use std::collections::{BTreeMap, BTreeSet};

/// Topics that a note names.
const NAMED_MAX: usize = 3;

fn reason(unknown: UnknownOffset) -> LagReason {
    match unknown {
        UnknownOffset::NoCommit => LagReason::NoCommit,
        UnknownOffset::BeyondEnd => LagReason::BeyondEnd,
        UnknownOffset::UnknownTopic => LagReason::UnknownTopic,
        UnknownOffset::NoLeader => LagReason::NoLeader,
        UnknownOffset::NotAuthorized => LagReason::MissingAcl,
        UnknownOffset::Unreachable => LagReason::Unreachable,
    }
}

/// A stale value never stands in the place of the current one.
fn total(total: LagTotal, age_ms: Option<u64>, problem: Option<String>) -> api::Lag {
    api::Lag {
        lag: total.lag().filter(|_| problem.is_none()),
        stale_lag: total.lag().filter(|_| problem.is_some()),
        unknown_partitions: total.unknown,
        age_ms,
        problem,
    }
}

pub fn summary(g: GroupTotal) -> api::GroupLagSummary {
    let total = g.is_kafka.then(|| total(g.total, g.age_ms, g.problem));
    api::GroupLagSummary { group: g.group.into(), members: g.members, total }
}

pub fn group(group: String, lag: Option<GroupLag>) -> api::GroupLagView {
    let total = lag.as_ref().map(|l| total(l.total(), l.age_ms, l.problem.clone()));
    let lag = lag.unwrap_or_default();
    let is_stale = lag.problem.is_some();
    let members = lag.members().into_iter().map(|(member, total)| api::MemberLag {
        member_id: member.to_string(),
        lag: total.lag().filter(|_| !is_stale),
        unknown_partitions: total.unknown,
    });
    let known = lag.partitions().map(|p| {
        let result = if is_stale { Err(LagReason::Stale) } else { p.offsets.lag().map_err(reason) };
        api::PartitionLagView {
            topic: p.topic.to_string(),
            partition: Some(p.offsets.partition),
            owner: p.owner.map(ToString::to_string),
            committed_offset: p.offsets.committed,
            end_offset: p.offsets.end.ok(),
            lag: result.ok(),
            reason: result.err(),
        }
    });
    let mut partitions: Vec<_> = known.chain(lag.topics.iter().filter_map(whole_topic)).collect();
    partitions.sort_by(|a, b| a.topic.cmp(&b.topic));
    let notes = notes(partitions.iter().map(|p| (p.topic.as_str(), p.reason)));
    api::GroupLagView { group, total, members: members.collect(), partitions, notes }
}

/// The row of a topic whose partitions are unknown.
fn whole_topic(topic: &TopicOffsets) -> Option<api::PartitionLagView> {
    Some(api::PartitionLagView {
        reason: Some(reason(topic.problem?)),
        topic: topic.topic.to_string(),
        partition: None,
        owner: None,
        committed_offset: None,
        end_offset: None,
        lag: None,
    })
}

/// `ends` is None if only Baton has the topic.
pub fn partition(
    partition: i32,
    layout: &Layout,
    ends: Option<&TopicOffsets>,
) -> api::PartitionStatus {
    let index = partition as usize;
    let end = ends.map(|t| match t.partitions.binary_search_by_key(&partition, |p| p.partition) {
        Ok(i) => t.partitions[i].end,
        Err(_) => Err(t.problem.unwrap_or(UnknownOffset::NoLeader)),
    });
    api::PartitionStatus {
        partition,
        zones: layout.zones.get(index).into_iter().flatten().cloned().collect(),
        weight: layout.weights.get(index).copied().unwrap_or(1),
        end_offset: end.and_then(Result::ok),
        reason: end.and_then(Result::err).map(reason),
    }
}

/// One note for each reason that these partitions of topics have.
pub fn notes<'a>(
    partitions: impl Iterator<Item = (&'a str, Option<LagReason>)>,
) -> Vec<api::LagNote> {
    let mut found: BTreeMap<LagReason, (usize, BTreeSet<&str>)> = BTreeMap::new();
    for (topic, reason) in partitions.filter_map(|(topic, reason)| Some((topic, reason?))) {
        let (count, topics) = found.entry(reason).or_default();
        *count += 1;
        topics.insert(topic);
    }
    let note =
        |(reason, (count, topics))| api::LagNote { reason, text: explain(reason, count, topics) };
    found.into_iter().map(note).collect()
}

fn explain(reason: LagReason, count: usize, topics: BTreeSet<&str>) -> String {
    let mut names = topics.iter().copied().take(NAMED_MAX).collect::<Vec<_>>().join(", ");
    if topics.len() > NAMED_MAX {
        names += &format!(" and {} more", topics.len() - NAMED_MAX);
    }
    let topics = format!("topic{} {names}", if topics.len() == 1 { "" } else { "s" });
    let partitions = format!("{count} partition{} of {names}", if count == 1 { "" } else { "s" });
    match reason {
        LagReason::NoCommit => format!("The group has no commit for {partitions}."),
        LagReason::BeyondEnd => format!(
            "The committed offset is beyond the end of {partitions}, for example after a truncation."
        ),
        LagReason::UnknownTopic => format!("The upstream does not have {topics}."),
        LagReason::NoLeader => format!("The upstream has no leader for {partitions}."),
        LagReason::MissingAcl => format!(
            "Baton's account (--upstream-user) lacks the DESCRIBE ACL on {topics}: grant it in the \
             Kafka cluster."
        ),
        LagReason::Unreachable => format!("No broker returns the end offsets of {topics}."),
        LagReason::Stale => "The offsets are from the last successful read.".into(),
        LagReason::Other => format!("The lag of {partitions} is unknown."),
    }
}
