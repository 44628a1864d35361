//! The rule `first-seen`: Baton revokes no partition that its member has yet to report (`safety.md`
//! 46), and Kafka does.
//!
//! The groups differ from then on. So each trace is replayed in full at a feature level without the
//! rule, and again at the newest level until the rule applies.

use baton_coordinator::types::state::Group;

pub const FIRST_SEEN: &str = "first-seen";

/// Whether a rebalance is waiting for a member that has not reported all its grants.
pub fn applies(group: Option<&Group>) -> bool {
    group.is_some_and(|g| {
        let mut behind =
            g.members.values().filter(|m| m.epoch != g.target_epoch || !m.pending.is_empty());
        behind.any(|m| m.unseen_grants().next().is_some())
    })
}
