//! The rule `first-seen`: Baton revokes no partition that its member has yet to report (`safety.md`
//! 46), and Kafka does.
//!
//! The groups differ from then on. So each trace is replayed in full as if members reported
//! every grant at once, and again with the rule until it applies.

use baton_coordinator::{
    records::Record,
    types::{state::Group, topics::Metadata},
};
use baton_shard_harness::ShardHarness;

pub const FIRST_SEEN: &str = "first-seen";

/// One replay of a trace.
#[derive(Clone, Copy, Debug)]
pub enum Pass {
    WithoutRule,
    WithRule,
}

pub const PASSES: [Pass; 2] = [Pass::WithoutRule, Pass::WithRule];

impl Pass {
    pub fn prepare(self, mut harness: ShardHarness) -> ShardHarness {
        if let Pass::WithoutRule = self {
            harness.omits = |record| matches!(record, Record::Unseen { .. });
        }
        harness
    }
}

/// Whether a rebalance is waiting for a member that has not reported all its grants.
pub fn applies(group: Option<&Group>) -> bool {
    group.is_some_and(|g| {
        let mut behind =
            g.members.values().filter(|m| m.epoch != g.target_epoch || !m.pending.is_empty());
        behind.any(|m| m.unseen_grants().next().is_some())
    })
}

/// Whether a step has freed an unseen partition of a deleted topic. Kafka waits for its release.
pub fn frees_deleted(before: &Group, after: &Group, metadata: &Metadata) -> bool {
    before.members.values().flat_map(|m| m.unseen_grants()).any(|(p, grant)| {
        metadata.topics.get(&p.topic).is_none_or(|topic| topic.id != grant.topic_id)
            && after.owners.get(p).is_none_or(|owner| owner.token != grant.token)
    })
}
