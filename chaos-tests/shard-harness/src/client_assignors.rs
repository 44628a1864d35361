//! The assignors of Kafka's classic clients.
//!
//! In a classic group the assigning member computes the assignment, and the coordinator only
//! distributes it. The tests' model clients play that member.
//!
//! These assignors resemble the server's, but members report what they own in their subscriptions
//! and user data.

mod racks;
pub mod range;
pub mod round_robin;
pub mod sticky;

use baton_coordinator::assign::{
    Assignment, AssignmentInput, id_mapping,
    spec::{GroupSpec, Owners},
};
use baton_coordinator::{consumer_protocol::ConsumerProtocolSubscription, types::ids::*};
use std::collections::{BTreeMap, BTreeSet};

/// A member as the assigning member sees it.
#[derive(Clone, Debug, Default)]
pub struct ClientMember {
    pub instance: Option<InstanceId>,
    pub subscription: ConsumerProtocolSubscription,
}

/// An existing topic.
#[derive(Clone, Debug, Default)]
pub struct ClientTopic {
    pub partitions: i32,
    /// The racks of each partition's replicas. Partitions beyond the end have none.
    pub racks: Vec<BTreeSet<String>>,
}

/// The input of a client-side assignor.
#[derive(Clone, Debug, Default)]
pub struct ClientGroup {
    pub members: BTreeMap<MemberId, ClientMember>,
    pub topics: BTreeMap<TopicName, ClientTopic>,
}

/// A client-side assignor, with the same properties as [`Assignor`](baton_coordinator::assign::Assignor). One
/// exception: `cooperative-sticky` needs two rounds, and leaves a partition that changes its owner
/// unassigned in the first.
pub trait ClientAssignor: Sync {
    /// The name of the strategy.
    fn name(&self) -> &'static str;
    /// Computes the owners for a group with at least one member.
    fn owners(&self, group: &ClientGroup, spec: &GroupSpec) -> Owners;
    /// The user data in the subscription of a member that was assigned `owned` in `generation`.
    fn user_data(&self, _owned: &[Partition], _generation: i32) -> Option<Vec<u8>> {
        None
    }
}

/// All client-side assignors.
pub const CLIENT_ASSIGNORS: [&dyn ClientAssignor; 4] =
    [&range::ClientRange, &round_robin::RoundRobin, &sticky::Sticky, &sticky::CooperativeSticky];

/// Runs the assignor with this name. None if there is no such assignor. A group without members
/// gets an empty assignment.
pub fn assign(name: &str, group: &ClientGroup) -> Option<Assignment> {
    let assignor = CLIENT_ASSIGNORS.iter().find(|a| a.name() == name)?;
    if group.members.is_empty() {
        return Some(Assignment::new());
    }
    let input = AssignmentInput {
        subscriptions: group
            .members
            .iter()
            .map(|(id, m)| (id.clone(), m.subscription.topics.iter().cloned().collect()))
            .collect(),
        topics: group.topics.iter().map(|(name, t)| (name.clone(), t.partitions)).collect(),
        instances: group
            .members
            .iter()
            .filter_map(|(id, m)| Some((id.clone(), m.instance.clone()?)))
            .collect(),
        ..AssignmentInput::default()
    };
    Some(id_mapping::named(&input, &assignor.owners(group, &id_mapping::spec(&input))))
}

/// The subscribers of each topic, in ascending order.
fn subscribers(spec: &GroupSpec) -> Vec<Vec<u32>> {
    let mut subscribers = vec![Vec::new(); spec.topics()];
    for m in 0..spec.members() as u32 {
        for t in spec.subscription(m) {
            subscribers[*t as usize].push(m);
        }
    }
    subscribers
}
