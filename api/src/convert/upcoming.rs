//! Converts what members prepare.

use super::{KeyNames, KeyValues, key_of, value_of};
use baton_api_types as api;
use baton_coordinator::{
    command as core,
    credentials::mask,
    types::{ids::*, upcoming::Readiness},
};
use std::collections::BTreeMap;

pub fn reports(prepared: Vec<api::Prepared>) -> BTreeMap<Partition, core::PreparationReport> {
    let report = |x: api::Prepared| {
        let report =
            core::PreparationReport { id: AssignmentRevision(x.id), error: x.error.map(mask) };
        (Partition::new(x.topic, x.partition), report)
    };
    prepared.into_iter().map(report).collect()
}

pub(super) fn topics(
    upcoming: BTreeMap<Partition, core::UpcomingView>,
    ids: &BTreeMap<TopicName, u128>,
    keys: &KeyNames,
    values: &KeyValues,
) -> Vec<api::UpcomingTopic> {
    let mut out: Vec<api::UpcomingTopic> = Vec::new();
    for (p, x) in upcoming {
        let one = api::UpcomingPartition {
            partition: p.partition,
            key: key_of(&p, keys),
            id: x.id.0,
            standby: x.is_standby,
            from: x.from,
            value: value_of(&p, values),
        };
        match out.last_mut() {
            Some(t) if t.topic == p.topic.as_str() => t.partitions.push(one),
            _ => out.push(api::UpcomingTopic {
                topic: p.topic.to_string(),
                topic_id: api::hex128(ids.get(&p.topic).copied().unwrap_or(0)),
                partitions: vec![one],
            }),
        }
    }
    out
}

pub(super) fn preparation(x: &core::PreparationView, keys: &KeyNames) -> api::PreparationView {
    api::PreparationView {
        topic: x.partition.topic.to_string(),
        partition: x.partition.partition,
        key: key_of(&x.partition, keys),
        standby: x.is_standby,
        state: match x.state {
            Readiness::Preparing => api::PreparationState::Preparing,
            Readiness::Prepared => api::PreparationState::Prepared,
            Readiness::Failed | Readiness::Void => api::PreparationState::Failed,
        },
        remaining_ms: x.remaining_ms,
    }
}
