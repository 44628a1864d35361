//! Assignors: pure functions that compute the target assignment of a group.
//!
//! An assignor is one file with an implementation of [`Assignor`], listed in [`SERVER_ASSIGNORS`].
//! It sees the group as dense numbers ([`GroupSpec`]) and returns one owner per partition
//! ([`Owners`]), so it cannot assign a partition twice. Only `id_mapping` converts between names
//! and numbers.
//!
//! A target takes four steps: `constraints` says which member may take which partition, the assignor
//! proposes owners, `repair` resolves violations, and `staging` holds back what members have to
//! prepare. A plan takes the first three.
//!
//! All assignors are deterministic. They visit members and partitions in ascending order, and
//! topics in the order of their ids. Stickiness refers to the previous target, not to the
//! partitions that members own now (KIP-848).

mod constraints;
pub mod id_mapping;
pub mod load;
mod pools;
pub mod preferences;
pub mod rack_aware;
pub mod range;
mod repair;
pub mod spec;
mod staging;
mod standbys;
mod subscribers;
pub mod tasks;
pub mod uniform;
pub mod weighted;

pub use crate::types::config::ASSIGNOR_NAMES;
pub use constraints::working_owner;
pub use staging::{Planned, can_wait, is_postponed};

use crate::{
    health::Findings,
    types::ids::*,
    types::keys::{KeyTable, key_partition},
    types::shared::PartitionSet,
    types::state::{Group, Member, TargetInputs},
    types::topics::{Metadata, TopicMetadata},
};
use constraints::Constraints;
use load::{Explanation, Measurements, Weighed};
use preferences::Loads;
use repair::Proposal;
use spec::{GroupSpec, Owners};
use std::collections::{BTreeMap, BTreeSet};

/// The partitions of each member.
pub type Assignment = BTreeMap<MemberId, BTreeSet<Partition>>;

/// The partitions of each member, as records contain them.
pub type Targets = BTreeMap<MemberId, PartitionSet>;

/// An assignor.
///
/// The property tests in `tests/suite/assignors.rs` check for each implementation: every partition
/// of a topic with subscribers has an owner, every owner subscribes to the topic, and the same
/// input has the same result.
pub trait Assignor: Sync {
    /// The name by which members request it.
    fn name(&self) -> &'static str;
    /// Computes the new target. Every `GroupSpec` has one.
    fn assign(&self, group: &GroupSpec) -> Owners;
    /// Whether it uses [`GroupSpec::zones`]. A change of zones or racks then starts a new target.
    fn uses_zones(&self) -> bool {
        false
    }
    /// Whether it uses [`GroupSpec::loads`]. A change of weights, capacities or the limit on moves
    /// then starts a new target.
    fn uses_loads(&self) -> bool {
        false
    }
    /// Whether measured loads, if there are any, replace its weights and put a price on each move.
    fn uses_measurements(&self) -> bool {
        false
    }
    /// What it balances: the weights of a member's partitions, relative to the member's capacity.
    fn costs(&self, group: &GroupSpec) -> Loads {
        let stated = group.loads().filter(|_| self.uses_loads()).cloned();
        stated.unwrap_or_else(|| Loads::equal(group.members(), group.partitions()))
    }
    /// Whether its unit is one partition number across topics, and not a single partition.
    fn keeps_numbers_together(&self) -> bool {
        false
    }
    /// Whether the limit on moves kept `owners` from being balanced. A next target then continues
    /// from there, so it must come closer to balance, or the group never becomes stable.
    fn has_moves_left(&self, _group: &GroupSpec, _owners: &Owners) -> bool {
        false
    }
}

/// The assignors that members can request. The first is the default; the first two are Kafka's.
pub const SERVER_ASSIGNORS: [&dyn Assignor; 5] =
    [&uniform::Uniform, &range::Range, &rack_aware::RackAware, &weighted::Weighted, &load::Load];

/// The input of an assignor, by name.
#[derive(Clone, Debug, Default)]
pub struct AssignmentInput {
    /// The topics that each member subscribes to, including topics that do not exist.
    pub subscriptions: BTreeMap<MemberId, BTreeSet<TopicName>>,
    /// The number of partitions of each existing topic.
    pub topics: BTreeMap<TopicName, i32>,
    /// The id of each topic. Assignors visit topics in the order of their ids, as Kafka does.
    /// Topics without an id come first, by name.
    pub ids: BTreeMap<TopicName, u128>,
    /// The numbers of the keys in ascending order, by the topic of their pool. Other topics have no
    /// gaps in theirs.
    pub key_numbers: BTreeMap<TopicName, Vec<i32>>,
    /// The topic of each key outside the default pool.
    pub key_topics: BTreeMap<i32, TopicName>,
    /// The number of keys that are left out, because their pools have no members.
    pub unserved: u64,
    /// The previous target.
    pub previous: Assignment,
    /// The instance id of each static member.
    pub instances: BTreeMap<MemberId, InstanceId>,
    /// The rack of each member that has one.
    pub racks: BTreeMap<MemberId, String>,
    /// The zones of each partition.
    pub zones: BTreeMap<Partition, BTreeSet<String>>,
    /// The weight of each partition. The default is 1.
    pub weights: BTreeMap<Partition, u32>,
    /// The capacity of each member. The default is 1.
    pub capacities: BTreeMap<MemberId, u32>,
    /// The maximum number of partitions that may change their owner at once. None means no limit.
    pub moves_max: Option<usize>,
    /// Partitions that members cannot work on. They get one only if no other member can have it.
    pub given_up: BTreeMap<MemberId, BTreeSet<Partition>>,
    /// The most partitions of each member that has a limit.
    pub maximums: BTreeMap<MemberId, usize>,
    /// The group's members use both names and regular expressions, or several expressions.
    pub mixed: bool,
    /// The metadata revision of the zones and weights.
    pub metadata_revision: u64,
}
impl AssignmentInput {
    /// The input for a group. `image` provides the zones and weights of partitions.
    pub fn of(
        group: &Group,
        topics: &BTreeMap<TopicName, TopicMetadata>,
        image: &Metadata,
    ) -> Self {
        let layouts = || {
            topics.iter().filter_map(|(t, topic)| {
                Some((t, image.layouts.get(t)?, usize::try_from(topic.partitions).unwrap_or(0)))
            })
        };
        let partition = |t: &TopicName, p: usize| Partition::new(t.clone(), p as i32);
        let keys =
            || group.keys.iter().flat_map(|table| table.all()).filter(|(_, k)| !k.is_removed);
        let key_weights = keys().filter(|(_, key)| key.weight != 1);
        let mut input = Self {
            zones: layouts()
                .flat_map(|(t, l, n)| {
                    l.zones
                        .iter()
                        .take(n)
                        .enumerate()
                        .map(move |(p, z)| (partition(t, p), z.clone()))
                })
                .collect(),
            weights: layouts()
                .flat_map(|(t, l, n)| {
                    l.weights.iter().take(n).enumerate().map(move |(p, w)| (partition(t, p), *w))
                })
                .chain(key_weights.map(|(number, key)| (key_partition(*number), key.weight)))
                .collect(),
            capacities: by_member(group, |m| m.capacity),
            moves_max: usize::try_from(group.config.moves_max).ok().filter(|n| *n > 0),
            subscriptions: subscriptions(group),
            topics: topics.iter().map(|(t, f)| (t.clone(), f.partitions)).collect(),
            ids: topics.iter().map(|(t, f)| (t.clone(), f.id)).collect(),
            previous: sticky(group),
            metadata_revision: image.revision,
            mixed: !group.regex_subscribers.is_empty()
                && (group.members.values().any(|m| !m.subscribed.is_empty())
                    || group.regex_subscribers.values().next()
                        != Some(&(group.members.len() as u64))),
            instances: by_member(group, |m| m.instance_id.clone()),
            given_up: by_member(group, given_up),
            racks: by_member(group, |m| m.rack.clone()),
            maximums: by_member(group, |m| Some(m.profile.max_partitions? as usize)),
            ..Self::default()
        };
        input.split_keys(group);
        staging::anticipate(group, &mut input);
        input
    }
}

/// A value for each member that has one.
fn by_member<T>(group: &Group, value: impl Fn(&Member) -> Option<T>) -> BTreeMap<MemberId, T> {
    group.members.iter().filter_map(|(id, m)| Some((id.clone(), value(m)?))).collect()
}

/// The partitions that the member has given up. None if there are none.
fn given_up(member: &Member) -> Option<BTreeSet<Partition>> {
    let given_up = &member.statements()?.given_up;
    (!given_up.is_empty()).then(|| given_up.keys().cloned().collect())
}

/// The topics of each member that stays. A draining member has only those that no other member
/// subscribes to.
fn subscriptions(group: &Group) -> BTreeMap<MemberId, BTreeSet<TopicName>> {
    let members = || group.members.iter().filter(|(_, m)| m.stays());
    let mut all: BTreeMap<MemberId, BTreeSet<TopicName>> =
        members().map(|(id, m)| (id.clone(), pools::subscription_of(group, m))).collect();
    let draining: Vec<&MemberId> =
        members().filter(|(_, m)| m.draining).map(|(id, _)| id).collect();
    let mut drained: Vec<_> = draining.iter().filter_map(|id| all.remove_entry(*id)).collect();
    if all.is_empty() {
        return drained.into_iter().collect();
    }
    for (_, topics) in &mut drained {
        topics.retain(|topic| all.values().all(|other| !other.contains(topic)));
    }
    all.extend(drained.into_iter().filter(|(_, topics)| !topics.is_empty()));
    all
}

/// The previous target without topics that were deleted and created again since.
fn sticky(group: &Group) -> Assignment {
    let same = |p: &&Partition| group.is_as_targeted(p);
    group
        .target
        .iter()
        .map(|(m, ps)| (m.clone(), ps.iter().filter(same).cloned().collect()))
        .collect()
}

/// The assignor with this name. Unknown names are refused when a request arrives; here they select
/// the default.
pub fn assignor_named(name: &str) -> &'static dyn Assignor {
    *SERVER_ASSIGNORS.iter().find(|a| a.name() == name).unwrap_or(&SERVER_ASSIGNORS[0])
}

/// Runs the assignor with this name and repairs its result. Uses the group's health, and its load if
/// the assignor asks for it and any is known.
fn balance<'a>(
    name: &str,
    group: &'a Group,
    input: &'a AssignmentInput,
    load: &'a Measurements,
) -> (Assignment, TargetInputs, Explanation, Constraints<'a>) {
    let (assignor, checkup) = (assignor_named(name), &load.checkup);
    let mut constraints = Constraints {
        input,
        group,
        checkup,
        findings: checkup.findings(group),
        probe: BTreeMap::new(),
        keeps_numbers_together: assignor.keeps_numbers_together(),
    };
    let uses_layouts = assignor.uses_zones() || assignor.uses_loads();
    let metadata_revision = if uses_layouts { input.metadata_revision } else { 0 };
    let mut inputs = TargetInputs {
        assignor: name.into(),
        metadata_revision,
        unserved: input.unserved,
        ..Default::default()
    };
    // All members leave.
    if input.subscriptions.is_empty() {
        return (Assignment::new(), inputs, Explanation::default(), constraints);
    }
    let spec = id_mapping::spec(input);
    let weighed = assignor.uses_measurements().then(|| Weighed::of(group, input, load)).flatten();
    let (owners, costs, mut explanation) = match &weighed {
        Some(weighed) => weighed.assign(&spec, &constraints),
        None => (assignor.assign(&spec), assignor.costs(&spec), Explanation::default()),
    };
    inputs.load = weighed.as_ref().map(|weighed| weighed.recorded().into());
    // With measurements, the next slot continues and evens out.
    let is_priced = weighed.is_some();
    inputs.moves_left =
        !is_priced && input.moves_max.is_some() && assignor.has_moves_left(&spec, &owners);
    let zones = spec.zones().filter(|_| assignor.uses_zones());
    let proposal = Proposal { spec: &spec, owners, costs, zones, is_priced };
    let target = repair::repair(&mut constraints, &proposal, &mut inputs);
    explanation
        .moves
        .retain(|x| x.moved.to.as_ref().is_some_and(|to| target[to].contains(&x.moved.partition)));
    (target, inputs, explanation, constraints)
}

/// A target, and what the members prepare under it.
#[derive(Clone, Debug)]
pub struct NextTarget {
    pub assignment: Targets,
    pub inputs: TargetInputs,
    pub planned: Planned,
    pub explanation: Explanation,
    pub findings: Findings,
    /// The working partition of each pool that moves although starts fail, and its current token.
    pub probe: BTreeMap<PoolName, (Partition, FencingToken)>,
    /// The static members when it was computed. One may return under another id.
    pub instances: BTreeMap<MemberId, InstanceId>,
    /// The keys when it was computed.
    pub keys: Option<Box<KeyTable>>,
}

/// Computes the next target of a group. Partitions that members have to prepare do not move yet.
pub fn next_target(
    assignor: &str,
    group: &Group,
    image: &Metadata,
    load: &Measurements,
) -> Result<NextTarget, String> {
    catch(assignor, || {
        target_of(assignor, group, AssignmentInput::of(group, &group.topics, image), load)
    })
}

/// The same for an input that the caller has.
pub fn target_of(
    name: &str,
    group: &Group,
    input: AssignmentInput,
    load: &Measurements,
) -> NextTarget {
    let (mut assignment, inputs, explanation, mut constraints) = balance(name, group, &input, load);
    let planned = staging::stage(&mut constraints, &mut assignment);
    let Constraints { findings, probe, .. } = constraints;
    let with_token = |(pool, p): (PoolName, Partition)| (pool, (p.clone(), group.owners[&p].token));
    let probe = probe.into_iter().map(with_token).collect();
    let (assignment, instances, keys) = (shared(assignment), input.instances, group.keys.clone());
    NextTarget { assignment, inputs, planned, explanation, findings, probe, instances, keys }
}

/// Where the partitions of a group would end up when all moves are done.
pub fn final_target(
    assignor: &str,
    group: &Group,
    image: &Metadata,
    load: &Measurements,
) -> Result<(Targets, TargetInputs, Explanation), String> {
    catch(assignor, || {
        let input = AssignmentInput::of(group, &group.topics, image);
        let (assignment, inputs, explanation, _) = balance(assignor, group, &input, load);
        (shared(assignment), inputs, explanation)
    })
}

fn shared(assignment: Assignment) -> Targets {
    assignment.into_iter().map(|(m, partitions)| (m, partitions.into_iter().collect())).collect()
}

fn catch<T>(assignor: &str, run: impl FnOnce() -> T) -> Result<T, String> {
    crate::panics::catch(run).map_err(|_| format!("the assignor {assignor} failed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_are_those_of_the_assignors() {
        assert_eq!(SERVER_ASSIGNORS.map(Assignor::name), ASSIGNOR_NAMES);
    }

    /// Topic `b` has the smaller id, so it is assigned first.
    #[test]
    fn topics_are_visited_in_the_order_of_their_ids() {
        let names: BTreeSet<TopicName> = ["a".into(), "b".into()].into();
        let by_name = AssignmentInput {
            subscriptions: [("m".into(), names.clone()), ("n".into(), names)].into(),
            topics: [("a".into(), 1), ("b".into(), 1)].into(),
            ..AssignmentInput::default()
        };
        let by_id =
            AssignmentInput { ids: [("a".into(), 2), ("b".into(), 1)].into(), ..by_name.clone() };
        let first = |input: &AssignmentInput| {
            let load = Measurements::default();
            let target = target_of("uniform", &Group::default(), input.clone(), &load).assignment;
            Vec::from_iter(target[&MemberId::from("m")].iter().map(|p| p.topic.to_string()))
        };
        assert_eq!(
            (first(&by_name), first(&by_id)),
            (vec!["a".to_string()], vec!["b".to_string()])
        );
    }
}
