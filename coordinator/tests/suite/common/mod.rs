//! What the tests share: the harness, the names of the coordinator that they use, and fixtures.
#![allow(dead_code)]

pub use baton_coordinator::{
    assign::AssignmentInput,
    command::{classic::*, *},
    consumer_protocol::*,
    decide::offload::*,
    decide::regexes,
    invariants,
    records::*,
    replay::{self, BatchOutcome, HistoryChange},
    shard::*,
    types::classic::*,
    types::config::*,
    types::encoding::FeatureLevel,
    types::ids::*,
    types::shared::{PartitionSet, Shared},
    types::state::{ClientInfo, Group, Member, Owner, STATIC_LEAVE_EPOCH, ShardState},
    types::topics::*,
};
pub use baton_shard_harness::*;
pub use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

pub use baton_testkit::Rng;

/// The default session timeout of members that use Kafka's consumer protocol.
pub const KAFKA_SESSION_MS: u64 = 45_000;

pub fn partition_set(parts: &[(&str, i32)]) -> BTreeSet<Partition> {
    parts.iter().map(|(t, p)| Partition::new(*t, *p)).collect()
}
/// The commit of an administrator.
pub fn admin_commit(topic: &str, partition: i32, offset: i64) -> Command {
    Command::Commit(Commit { member: None, offsets: vec![commit_offset(topic, partition, offset)] })
}
/// Limits with which every target is computed by a job.
pub fn offload_all() -> Limits {
    Limits { offload_from: 0, ..Limits::default() }
}

/// A layout. Each string of `zones` lists the zones of one partition, separated by commas.
pub fn layout(zones: &[&str], weights: &[u32]) -> Layout {
    Layout {
        zones: zones
            .iter()
            .map(|z| z.split(',').filter(|z| !z.is_empty()).map(String::from).collect())
            .collect(),
        weights: weights.to_vec(),
    }
}

/// The field that is invalid.
pub fn invalid_field<T: std::fmt::Debug>(r: Result<T, GroupError>) -> Option<String> {
    match r {
        Err(GroupError::Invalid { field, .. }) => Some(field),
        _ => None,
    }
}

/// Members a and b share the partitions of topic t, and the group is stable.
pub fn two_stable_members(partitions: i32) -> (ShardHarness, HttpMember, HttpMember) {
    let mut w = ShardHarness::new(&[("t", partitions)]);
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    w.join(&mut a);
    w.join(&mut b);
    w.settle(&mut [&mut a, &mut b]);
    (w, a, b)
}

/// Member a owns four partitions and has to release two of them, for which b waits.
pub fn rebalance_in_progress() -> (ShardHarness, HttpMember, HttpMember) {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    w.join(&mut a);
    w.advance(200);
    w.join(&mut b);
    let v = w.renew(&mut a);
    assert_eq!(v.pending_revocation.len(), 2);
    (w, a, b)
}
