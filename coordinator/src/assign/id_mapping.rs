//! Conversion between names and numbers: `AssignmentInput` to `GroupSpec`, and `Owners` to
//! `Assignment`.

use super::{
    Assignment, AssignmentInput,
    preferences::{Loads, NO_ZONE, Zones},
    spec::{GroupSpec, Owners, UNASSIGNED},
};
use crate::types::{ids::*, keys::keys_topic};
use std::collections::{BTreeMap, BTreeSet};

/// The group in numbers. Omits topics that do not exist, and from the previous target everything
/// that no longer exists.
pub fn spec(input: &AssignmentInput) -> GroupSpec {
    let topics = in_order(input);
    let counts: Vec<u32> = topics.iter().map(|(_, n)| u32::try_from(*n).unwrap_or(0)).collect();
    let topic_numbers: BTreeMap<&TopicName, u32> =
        topics.iter().map(|(t, _)| *t).zip(0..).collect();
    let mut distinct: BTreeMap<&BTreeSet<TopicName>, u32> = BTreeMap::new();
    let mut subscriptions: Vec<Vec<u32>> = Vec::new();
    let mut subscription_of: Vec<u32> = Vec::with_capacity(input.subscriptions.len());
    let mut before: Option<&BTreeSet<TopicName>> = None;
    for wanted in input.subscriptions.values() {
        // Consecutive members usually have the same subscription. One comparison saves a search.
        let number = match before {
            Some(b) if b == wanted => subscription_of.last().copied().unwrap_or(0),
            _ => *distinct.entry(wanted).or_insert_with(|| {
                let mut numbers: Vec<u32> =
                    wanted.iter().filter_map(|t| topic_numbers.get(t).copied()).collect();
                numbers.sort_unstable();
                subscriptions.push(numbers);
                (subscriptions.len() - 1) as u32
            }),
        };
        subscription_of.push(number);
        before = Some(wanted);
    }
    GroupSpec::new(&counts, subscriptions, subscription_of)
        .and_then(|s| s.with_previous(previous(input, &topics, &topic_numbers)))
        .and_then(|s| s.with_static_first(static_first(input)))
        .and_then(|s| if input.zones.is_empty() { Ok(s) } else { s.with_zones(zones(input)) })
        .and_then(|s| {
            if input.weights.is_empty() && input.capacities.is_empty() && input.moves_max.is_none()
            {
                Ok(s)
            } else {
                s.with_loads(loads(input))
            }
        })
        .map(|s| s.with_mixed(input.mixed))
        .expect(
            "limits keep partitions below 2^32, and every number was drawn from the list that it \
             points into",
        )
}

/// The topics in the order of their numbers.
fn in_order(input: &AssignmentInput) -> Vec<(&TopicName, i32)> {
    let mut topics: Vec<(Option<u128>, &TopicName, i32)> =
        input.topics.iter().map(|(t, n)| (input.ids.get(t).copied(), t, *n)).collect();
    topics.sort_unstable();
    topics.into_iter().map(|(_, t, n)| (t, n)).collect()
}

fn previous(
    input: &AssignmentInput,
    topics: &[(&TopicName, i32)],
    topic_numbers: &BTreeMap<&TopicName, u32>,
) -> Vec<u32> {
    let mut total = 0;
    let mut ranges: Vec<(usize, i32)> = Vec::with_capacity(input.topics.len());
    for (_, count) in topics {
        ranges.push((total, *count));
        total += usize::try_from(*count).unwrap_or(0);
    }
    let mut previous = vec![UNASSIGNED; total];
    for (member, number) in input.subscriptions.keys().zip(0u32..) {
        let mut last: Option<(&TopicName, Option<u32>)> = None;
        for p in input.previous.get(member).into_iter().flatten() {
            // The partitions of a member are sorted by topic, so one search per topic is enough.
            let name = input.topic_of(p);
            let topic = match last {
                Some((t, n)) if t == name => n,
                _ => topic_numbers.get(name).copied(),
            };
            last = Some((name, topic));
            if let Some((start, count)) = topic.map(|t| ranges[t as usize])
                && let Some(index) = index_of(input, p).filter(|index| *index < count as usize)
            {
                let owner = &mut previous[start + index];
                // If the target contains a partition twice, the first member keeps it.
                if *owner == UNASSIGNED {
                    *owner = number;
                }
            }
        }
    }
    previous
}

/// The position of a partition in its topic. None if it cannot exist.
fn index_of(input: &AssignmentInput, partition: &Partition) -> Option<usize> {
    match partition.topic.is_keys() {
        true => input
            .key_numbers
            .get(input.topic_of(partition))?
            .binary_search(&partition.partition)
            .ok(),
        false => usize::try_from(partition.partition).ok(),
    }
}

/// Static members by instance id, then dynamic ones by member id.
fn static_first(input: &AssignmentInput) -> Vec<u32> {
    let mut order: Vec<(bool, Option<&InstanceId>, u32)> = input
        .subscriptions
        .keys()
        .zip(0u32..)
        .map(|(m, number)| {
            let instance = input.instances.get(m);
            (instance.is_none(), instance, number)
        })
        .collect();
    order.sort_unstable();
    order.into_iter().map(|(_, _, number)| number).collect()
}

/// Zones are numbered in the order of their names.
fn zones(input: &AssignmentInput) -> Zones {
    let names: BTreeSet<&String> =
        input.racks.values().chain(input.zones.values().flatten()).collect();
    let numbers: BTreeMap<&String, u32> = names.into_iter().zip(0..).collect();
    let nowhere = BTreeSet::new();
    let set_of = |p: &Partition| input.zones.get(p).unwrap_or(&nowhere);
    let distinct: BTreeMap<&BTreeSet<String>, u32> = partitions(input)
        .map(|p| set_of(&p))
        .collect::<BTreeSet<_>>()
        .into_iter()
        .zip(0..)
        .collect();
    Zones {
        of_member: input
            .subscriptions
            .keys()
            .map(|m| input.racks.get(m).map_or(NO_ZONE, |r| numbers[r]))
            .collect(),
        sets: distinct.keys().map(|set| set.iter().map(|z| numbers[z]).collect()).collect(),
        set_of: partitions(input).map(|p| distinct[set_of(&p)]).collect(),
    }
}

/// A weight of 0 counts as 1.
fn loads(input: &AssignmentInput) -> Loads {
    Loads {
        weights: partitions(input)
            .map(|p| input.weights.get(&p).map_or(1, |w| (*w).max(1)))
            .collect(),
        capacities: input
            .subscriptions
            .keys()
            .map(|m| input.capacities.get(m).copied().unwrap_or(1))
            .collect(),
        moves_max: input.moves_max.unwrap_or(usize::MAX),
    }
}

pub(super) fn partitions(input: &AssignmentInput) -> impl Iterator<Item = Partition> + '_ {
    in_order(input).into_iter().flat_map(move |(topic, count)| {
        let numbers = input.key_numbers.get(topic);
        let topic = if numbers.is_some() { keys_topic() } else { topic };
        let number = move |index: i32| numbers.map_or(index, |numbers| numbers[index as usize]);
        (0..count).map(move |index| Partition::new(topic.clone(), number(index)))
    })
}

/// The assignment by name. Contains all members, also those without partitions.
pub fn named(input: &AssignmentInput, owners: &Owners) -> Assignment {
    let mut lists: Vec<Vec<Partition>> = vec![Vec::new(); input.subscriptions.len()];
    for (p, owner) in partitions(input).zip(&owners.0).filter(|(_, owner)| **owner != UNASSIGNED) {
        lists[*owner as usize].push(p);
    }
    input
        .subscriptions
        .keys()
        .cloned()
        .zip(lists.into_iter().map(|l| l.into_iter().collect()))
        .collect()
}
