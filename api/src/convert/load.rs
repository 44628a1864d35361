//! Converts measured load.

use baton_api_types as api;
use baton_coordinator::{
    command as core,
    types::{ids::*, load::*},
};

/// A value that is missing makes the report invalid. JavaScript writes NaN as null.
pub fn report(r: api::LoadReport) -> LoadReport {
    let values = r.topics.into_iter().flat_map(|t| {
        let (topic, is_complete) = (TopicName::from(t.topic), t.partitions.len() == t.values.len());
        let rates = t.values.into_iter().chain(std::iter::repeat(None));
        t.partitions.into_iter().zip(rates).map(move |(p, rate)| {
            let rate = rate.filter(|_| is_complete).unwrap_or(-1.0);
            (Partition::new(topic.clone(), p), rate as f32)
        })
    });
    let (unit, rest) = match r.unit {
        api::LoadUnit::Cpu => (LoadUnit::Cpu, r.rest as f32),
        api::LoadUnit::Own => (LoadUnit::Own, r.rest as f32),
        api::LoadUnit::Records => (LoadUnit::Own, -1.0), // only Baton measures it
    };
    LoadReport { unit, values: values.take(NAMED_LOADS_MAX + 1).collect(), rest }
}

/// The shortest decimal number with this value, instead of its binary expansion.
fn decimal(x: f32) -> f64 {
    x.to_string().parse().unwrap_or(0.0)
}

pub fn group(v: core::LoadView) -> api::GroupLoad {
    let member = |m: core::MemberLoad| api::MemberLoad {
        member_id: m.member.into(),
        load: decimal(m.load),
        share: decimal(m.share),
        partitions: m.partitions,
        overloaded_since_ms: m.overloaded_since_ms,
        limit: m.limit.map(decimal),
    };
    let partition = |x: core::PartitionLoad| api::PartitionLoad {
        topic: x.partition.topic.to_string(),
        partition: x.partition.partition,
        key: x.key.map(String::from),
        member_id: x.member.map(String::from),
        load: decimal(x.load),
        share: decimal(x.share),
    };
    let peak = |(at_ms, share)| api::LoadPeak { at_ms, share: decimal(share) };
    api::GroupLoad {
        unit: v.unit.map(|unit| match unit {
            LoadUnit::Cpu => api::LoadUnit::Cpu,
            LoadUnit::Own => api::LoadUnit::Own,
            LoadUnit::Records => api::LoadUnit::Records,
        }),
        total: decimal(v.total as f32),
        members_needed: v.members_needed,
        members: v.members.into_iter().map(member).collect(),
        largest: v.largest.into_iter().map(partition).collect(),
        peaks: v.peaks.into_iter().map(peak).collect(),
        problems: v.problems.into_iter().map(problem).collect(),
    }
}

fn problem(p: core::LoadProblem) -> api::LoadProblem {
    let code = match p.kind {
        core::LoadProblemKind::OtherAssignor => api::LoadProblemCode::OtherAssignor,
        core::LoadProblemKind::ClientsAssign => api::LoadProblemCode::ClassicGroup,
        core::LoadProblemKind::NoReports => api::LoadProblemCode::NoReports,
        core::LoadProblemKind::OtherUnit => api::LoadProblemCode::OtherUnit,
        core::LoadProblemKind::OffsetsUnreadable => api::LoadProblemCode::OffsetsUnreadable,
        core::LoadProblemKind::HotPartition => api::LoadProblemCode::HotPartition,
    };
    api::LoadProblem { code, detail: p.detail }
}

pub(super) fn moved(x: core::LoadMove) -> api::LoadMove {
    api::LoadMove {
        moved: super::moved(x.moved),
        size: decimal(x.size),
        from_before: decimal(x.from.0),
        from_after: decimal(x.from.1),
        to_before: decimal(x.to.0),
        to_after: decimal(x.to.1),
        gain_percent: x.gain_percent,
    }
}
