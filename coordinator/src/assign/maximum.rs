//! Corrects a target for the members' `max_partitions`.

use super::{Assignment, AssignmentInput};
use crate::types::ids::*;
use std::collections::{BTreeMap, BTreeSet};

/// The member that had each partition in the previous target.
type Holders<'a> = BTreeMap<&'a Partition, &'a MemberId>;

/// Moves what exceeds a member's maximum to members with room. Returns the number of partitions that
/// fit nowhere, or None if the target respected every maximum.
pub(super) fn correct(input: &AssignmentInput, target: &mut Assignment) -> Option<u64> {
    let exceeds = |(m, max): (&MemberId, &usize)| target.get(m).is_some_and(|t| t.len() > *max);
    if !input.maximums.iter().any(exceeds) {
        return None;
    }
    let held = input.previous.iter().filter(|(m, _)| input.subscriptions.contains_key(*m));
    let holders: Holders = held.flat_map(|(m, own)| own.iter().map(move |p| (p, m))).collect();
    let mut unplaced = 0;
    for (topic, mut excess) in trim(input, target, &holders) {
        excess.sort_by_key(|p| !holders.contains_key(p));
        excess.retain(|p| !place_given_up(input, target, p));
        let slots = slots(input, target, &topic, excess.len());
        let left = excess.split_off(slots.values().sum());
        fill(target, slots, excess, &holders);
        unplaced += left.len() as u64;
        displace_new(input, target, left, &holders);
    }
    Some(unplaced)
}

/// Places those of `all` that the target lacks, after a later correction has made room. Returns how
/// many it has placed.
pub(super) fn use_room(
    input: &AssignmentInput,
    target: &mut Assignment,
    all: BTreeSet<Partition>,
) -> u64 {
    let placed: BTreeSet<&Partition> = target.values().flatten().collect();
    let left: Vec<Partition> = all.into_iter().filter(|p| !placed.contains(p)).collect();
    let mut count = 0;
    for of_topic in left.chunk_by(|a, b| a.topic == b.topic) {
        let slots = slots(input, target, &of_topic[0].topic, of_topic.len());
        count += slots.values().sum::<usize>() as u64;
        fill(target, slots, of_topic.to_vec(), &Holders::new());
    }
    count
}

/// Takes the excess from each member: first what nobody had, last what it had itself.
fn trim(
    input: &AssignmentInput,
    target: &mut Assignment,
    holders: &Holders,
) -> BTreeMap<TopicName, Vec<Partition>> {
    let mut excess: BTreeMap<TopicName, Vec<Partition>> = BTreeMap::new();
    for (m, max) in &input.maximums {
        let Some(own) = target.get_mut(m).filter(|own| own.len() > *max) else { continue };
        let mut ranked: Vec<Partition> = own.iter().cloned().collect();
        ranked.sort_by_cached_key(|p| holders.get(p).map_or(2, |h| u8::from(*h != m)));
        for p in ranked.split_off(*max) {
            own.remove(&p);
            excess.entry(p.topic.clone()).or_default().push(p);
        }
    }
    excess
}

fn count(assignment: &Assignment, m: &MemberId) -> usize {
    assignment.get(m).map_or(0, BTreeSet::len)
}

fn subscribers<'a>(
    input: &'a AssignmentInput,
    topic: &'a TopicName,
) -> impl Iterator<Item = &'a MemberId> {
    input.subscriptions.iter().filter(move |(_, topics)| topics.contains(topic)).map(|(m, _)| m)
}

/// Gives a partition that a member has given up to another one, if one has room.
fn place_given_up(input: &AssignmentInput, target: &mut Assignment, p: &Partition) -> bool {
    if !input.given_up.values().any(|partitions| partitions.contains(p)) {
        return false;
    }
    let fits = |m: &&MemberId| input.has_room(m, count(target, m)) && !input.has_given_up(m, p);
    let next = subscribers(input, &p.topic).filter(fits).min_by_key(|m| count(target, m));
    next.is_some_and(|m| target.entry(m.clone()).or_default().insert(p.clone()))
}

/// How many of `wanted` partitions each member takes. The one with the fewest goes first, and among
/// equals one that had more before.
fn slots<'a>(
    input: &'a AssignmentInput,
    target: &Assignment,
    topic: &'a TopicName,
    wanted: usize,
) -> BTreeMap<&'a MemberId, usize> {
    let rank = |m: &'a MemberId, has: usize| {
        input.has_room(m, has).then(|| (has, has >= count(&input.previous, m), m))
    };
    let mut queue: BTreeSet<_> =
        subscribers(input, topic).filter_map(|m| rank(m, count(target, m))).collect();
    let mut slots = BTreeMap::new();
    for _ in 0..wanted {
        let Some((has, _, m)) = queue.pop_first() else { break };
        *slots.entry(m).or_default() += 1;
        queue.extend(rank(m, has + 1));
    }
    slots
}

/// Fills the slots. A partition returns to its previous member if that has one.
fn fill<'a>(
    target: &mut Assignment,
    mut slots: BTreeMap<&'a MemberId, usize>,
    mut partitions: Vec<Partition>,
    holders: &Holders<'a>,
) {
    let mut give = |m: &MemberId, p: Partition| target.entry(m.clone()).or_default().insert(p);
    partitions.retain(|p| {
        let Some(m) = holders.get(p) else { return true };
        let Some(free) = slots.get_mut(*m).filter(|free| **free > 0) else { return true };
        *free -= 1;
        !give(m, p.clone())
    });
    let members = slots.into_iter().flat_map(|(m, free)| std::iter::repeat_n(m, free));
    for (m, p) in members.zip(partitions) {
        give(m, p);
    }
}

/// A partition that had an owner does not lose its place to one of its topic that had none. `left`
/// are of one topic.
fn displace_new(
    input: &AssignmentInput,
    target: &mut Assignment,
    mut left: Vec<Partition>,
    holders: &Holders,
) {
    left.retain(|p| holders.contains_key(p));
    let Some(topic) = left.first().map(|p| p.topic.clone()) else { return };
    let (mut slots, mut wanted) = (BTreeMap::new(), left.len());
    for m in subscribers(input, &topic) {
        let Some(own) = target.get_mut(m) else { continue };
        let had = own.len();
        let new = own.iter().filter(|p| p.topic == topic && !holders.contains_key(p)).take(wanted);
        for p in new.cloned().collect::<Vec<_>>() {
            own.remove(&p);
        }
        wanted -= had - own.len();
        slots.insert(m, had - own.len());
    }
    fill(target, slots, left, holders);
}
