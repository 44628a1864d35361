//! Simple strategies for the model clients of classic groups.
//!
//! In a classic group one member computes the assignment, and the coordinator only distributes it.
//! The strategies have Kafka's names but use the server's assignors, because the coordinator depends
//! on only one of their properties: a moving partition has no owner until it is released.

use crate::run_assignor;
use baton_coordinator::{
    assign::{Assignment, AssignmentInput},
    consumer_protocol::{COOPERATIVE_STRATEGY, ConsumerProtocolSubscription},
    types::ids::*,
};
use std::collections::BTreeMap;

pub const STRATEGIES: [&str; 4] = ["range", "roundrobin", "sticky", COOPERATIVE_STRATEGY];

/// A member as the assigning member sees it.
#[derive(Clone, Debug, Default)]
pub struct ClientMember {
    pub instance: Option<InstanceId>,
    pub subscription: ConsumerProtocolSubscription,
}

/// The input of a strategy.
#[derive(Clone, Debug, Default)]
pub struct ClientGroup {
    pub members: BTreeMap<MemberId, ClientMember>,
    /// The number of partitions of each existing topic.
    pub topics: BTreeMap<TopicName, i32>,
}

/// Runs the strategy with this name. None if there is no such strategy.
pub fn assign(strategy: &str, group: &ClientGroup) -> Option<Assignment> {
    if !STRATEGIES.contains(&strategy) {
        return None;
    }
    let mut input = AssignmentInput { topics: group.topics.clone(), ..Default::default() };
    for (id, member) in &group.members {
        let topics = member.subscription.topics.iter().cloned().collect();
        input.subscriptions.insert(id.clone(), topics);
        input.instances.extend(member.instance.clone().map(|instance| (id.clone(), instance)));
    }
    let owners =
        if strategy == COOPERATIVE_STRATEGY { reported_owners(group) } else { BTreeMap::new() };
    for (&partition, &owner) in &owners {
        input.previous.entry(owner.clone()).or_default().insert(partition.clone());
    }
    let assignor = if strategy == "range" { "range" } else { "uniform" };
    let mut assignment = run_assignor(assignor, &input);
    for (member, partitions) in &mut assignment {
        partitions.retain(|partition| owners.get(partition).is_none_or(|owner| *owner == member));
    }
    Some(assignment)
}

/// If several members report a partition, the one with the newest generation owns it.
fn reported_owners(group: &ClientGroup) -> BTreeMap<&Partition, &MemberId> {
    let mut members = Vec::from_iter(&group.members);
    members.sort_by_key(|(_, member)| member.subscription.generation);
    let mut owners = BTreeMap::new();
    for (id, member) in members {
        owners.extend(member.subscription.owned.iter().map(|partition| (partition, id)));
    }
    owners
}
