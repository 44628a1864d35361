//! Converts stalled partitions and suspended keys.

use super::{KeyNames, key_of};
use baton_api_types as api;
use baton_coordinator::{command as core, credentials::mask, types::keys::Suspension};

pub fn reports(stalled: Vec<api::StallReport>) -> Vec<core::StallReport> {
    let report = |r: api::StallReport| core::StallReport {
        topic: r.topic.into(),
        partitions: r.partitions,
        error: r.error.map(mask),
    };
    core::StallReport::limit(stalled.into_iter().map(report))
}

pub fn stall(key: Option<String>, s: core::StallView) -> api::StallView {
    api::StallView {
        topic: s.partition.topic.to_string(),
        partition: s.partition.partition,
        key,
        member_id: s.member.into(),
        error: s.error,
        for_ms: s.for_ms,
    }
}

pub fn suspension(s: Suspension) -> api::Suspension {
    api::Suspension {
        cause: if s.until_ms.is_some() { "crashes" } else { "manual" }.into(),
        by: s.by,
        reason: s.reason,
        at_ms: s.at_ms,
        until_ms: s.until_ms,
        trial: s.is_trial,
    }
}

pub(super) fn group(v: core::HealthView, keys: &KeyNames) -> Option<api::GroupHealth> {
    if v.is_empty() {
        return None;
    }
    let suspended = v
        .suspended
        .into_iter()
        .map(|(key, s)| api::SuspendedKey { key: key.into(), suspension: suspension(s) });
    let postponed = |p: core::PostponedView| api::PostponedMoves {
        member_id: p.member.into(),
        partitions: p.partitions,
        reason: p.reason,
        retry_in_ms: p.retry_in_ms,
    };
    let suspects = |s: core::Suspects| api::Suspects {
        crashes: s.crashes,
        within_ms: s.within_ms,
        keys: s.keys.first.into_iter().map(String::from).collect(),
        keys_count: s.keys.count,
        strikes: s.strikes,
        other_strikes: s.other_strikes,
    };
    Some(api::GroupHealth {
        problem: v.problem,
        failing: v.failing,
        loading: v.loading,
        stalls: v.stalls.into_iter().map(|s| stall(key_of(&s.partition, keys), s)).collect(),
        suspended_count: v.suspended_count,
        suspended: suspended.collect(),
        postponed: v.postponed.into_iter().map(postponed).collect(),
        failing_members: v.failing_members.into_iter().map(String::from).collect(),
        on_probation: v.on_probation.into_iter().map(String::from).collect(),
        suspects: v.suspects.map(suspects),
    })
}
