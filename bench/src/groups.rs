//! Input for benchmarks of assignors: groups of several sizes and subscriptions in the dense form
//! that assignors use, so that names and maps are not measured. The input depends only on its
//! parameters.

use baton_coordinator::{
    assign::{
        AssignmentInput, Assignor, SERVER_ASSIGNORS,
        preferences::{Loads, Zones},
        spec::{GroupSpec, UNASSIGNED},
    },
    types::ids::{MemberId, TopicName},
};
use std::fmt;

/// The size of a group.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    pub members: u32,
    pub topics: u32,
    /// Partitions of each topic.
    pub partitions: u32,
}
impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}x{}x{}", self.members, self.topics, self.partitions)
    }
}

/// Members × topics × partitions of each topic.
pub const SIZES: [Size; 5] = [
    size(100, 100, 10),
    size(1_000, 100, 10),
    size(1_000, 1_000, 10),
    size(10_000, 1_000, 10),
    size(10_000, 1_000, 100),
];
const fn size(members: u32, topics: u32, partitions: u32) -> Size {
    Size { members, topics, partitions }
}

/// The subscriptions of the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subscriptions {
    /// All members subscribe to all topics.
    Same,
    /// Topics and members form five groups. Members subscribe to the topics of their group.
    FiveGroups,
    /// Every member subscribes to a random tenth of the topics, so no two subscriptions are equal.
    RandomTenth,
    /// Every member subscribes to a random half of the topics.
    RandomHalf,
}
impl Subscriptions {
    pub const ALL: [Self; 4] = [Self::Same, Self::FiveGroups, Self::RandomTenth, Self::RandomHalf];
    pub fn name(self) -> &'static str {
        match self {
            Self::Same => "same",
            Self::FiveGroups => "five-groups",
            Self::RandomTenth => "random-tenth",
            Self::RandomHalf => "random-half",
        }
    }
}

/// The event that requires an assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AssignmentTrigger {
    /// The group has no target yet.
    Initial,
    /// The last member has just joined, and the target is that of the group without it.
    Joining,
}
impl AssignmentTrigger {
    pub const ALL: [Self; 2] = [Self::Initial, Self::Joining];
    pub fn name(self) -> &'static str {
        match self {
            Self::Initial => "initial",
            Self::Joining => "joining",
        }
    }
}

/// The input of an assignor.
pub fn group(
    assignor: &dyn Assignor,
    size: Size,
    subscriptions: Subscriptions,
    event: AssignmentTrigger,
) -> GroupSpec {
    let whole = spec(size, subscriptions, size.members);
    match event {
        AssignmentTrigger::Initial => whole,
        AssignmentTrigger::Joining => {
            let before = assignor.assign(&spec(size, subscriptions, size.members - 1)).0;
            assert!(before.iter().any(|o| *o != UNASSIGNED), "the previous target is not empty");
            whole.with_previous(before).expect("the previous owners are members")
        }
    }
}

fn spec(size: Size, subscriptions: Subscriptions, members: u32) -> GroupSpec {
    let counts = vec![size.partitions; size.topics as usize];
    let (distinct, of_member): (Vec<Vec<u32>>, Vec<u32>) = match subscriptions {
        Subscriptions::Same => (vec![(0..size.topics).collect()], vec![0; members as usize]),
        Subscriptions::FiveGroups => (
            (0..5).map(|g| (0..size.topics).filter(|t| t % 5 == g).collect()).collect(),
            (0..members).map(|m| m % 5).collect(),
        ),
        Subscriptions::RandomTenth => (random(size.topics, members, 10), (0..members).collect()),
        Subscriptions::RandomHalf => (random(size.topics, members, 2), (0..members).collect()),
    };
    let partitions = size.topics * size.partitions;
    // Three zones with replicas in two of them, weights from 1 to 7, capacities from 1 to 3.
    // Kafka's assignors ignore them.
    let zones = Zones {
        of_member: (0..members).map(|m| m % 3).collect(),
        sets: vec![vec![0, 1], vec![1, 2], vec![0, 2]],
        set_of: (0..partitions).map(|p| p % 3).collect(),
    };
    let loads = Loads {
        weights: (0..partitions).map(|p| p % 7 + 1).collect(),
        capacities: (0..members).map(|m| m % 3 + 1).collect(),
        moves_max: usize::MAX,
    };
    GroupSpec::new(&counts, distinct, of_member)
        .and_then(|s| s.with_zones(zones))
        .and_then(|s| s.with_loads(loads))
        .expect("a consistent group")
}

/// The same group with names, as the coordinator passes it, without a target.
pub fn input(size: Size, subscriptions: Subscriptions) -> AssignmentInput {
    let (group, topics) = (
        spec(size, subscriptions, size.members),
        (0..size.topics).map(|t| TopicName::from(format!("topic-{t:04}"))).collect::<Vec<_>>(),
    );
    let of_member =
        |m: u32| group.subscription(m).iter().map(|t| topics[*t as usize].clone()).collect();
    AssignmentInput {
        subscriptions: (0..size.members)
            .map(|m| (MemberId::from(format!("member-{m:05}")), of_member(m)))
            .collect(),
        topics: topics
            .iter()
            .map(|t| (t.clone(), i32::try_from(size.partitions).unwrap_or(i32::MAX)))
            .collect(),
        ..AssignmentInput::default()
    }
}

/// All assignors of the coordinator.
pub fn assignors() -> impl Iterator<Item = &'static dyn Assignor> {
    SERVER_ASSIGNORS.into_iter()
}

/// Each member subscribes to each topic with a probability of 1 in `one_in`.
fn random(topics: u32, members: u32, one_in: u64) -> Vec<Vec<u32>> {
    let mut state = 0x9e37_79b9_7f4a_7c15u64;
    let mut next = move || {
        // xorshift64*
        state ^= state >> 12;
        state ^= state << 25;
        state ^= state >> 27;
        state.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33
    };
    (0..members).map(|_| (0..topics).filter(|_| next() % one_in == 0).collect()).collect()
}
