//! Replay of changes of a group's keys, and the end of keys that were removed.

use super::{upcoming::void_preparations, violation::*};
use crate::{
    records::KeysChanged,
    types::{
        ids::*,
        keys::*,
        removed_keys::RemovedKeys,
        shared::Shared,
        shared_map::SharedMap,
        state::{CommittedOffset, Group},
        topics::TopicMetadata,
    },
};
use std::collections::BTreeSet;

pub(super) fn keys_changed(group: &mut Group, change: &KeysChanged) -> Result<(), Violation> {
    let table = group.keys.get_or_insert_default();
    let mut unused = Vec::new();
    for number in &change.removed {
        let key = table.live(*number).ok_or_else(|| missing(format!("key number {number}")))?;
        if let Some(at) = change.kept_since {
            let suspension = table.suspended.get(number).filter(|s| s.until_ms.is_none()).cloned();
            let value = table.value(*number).cloned();
            let pool = table.pools().get(number).cloned();
            let kept = RemovedKey { at, weight: key.weight, offset: None, suspension, value, pool };
            group.removed_keys.insert(key.name.clone(), kept.into());
        }
        table.put(*number, Key { is_removed: true, ..key.clone() });
        table.suspended.remove(number);
        // The name stays with its number for as long as an owner may use it (`safety.md` 42).
        if !group.owners.contains_key(&key_partition(*number)) {
            free(table, *number, &group.offsets, &mut group.removed_keys);
            unused.push(*number);
        }
    }
    for (number, name, weight) in &change.put {
        match (table.find(name), table.all().get(number)) {
            (None, None) => unused.push(*number),
            (Some((own, _)), _) if own == *number => {}
            _ => return Err(broken(format!("key {name:?} cannot have the number {number}"))),
        }
        table.put(*number, Key { name: name.clone(), weight: *weight, is_removed: false });
    }
    table.is_singleton = change.is_singleton;
    forget_numbers(group, &unused);
    restore_keys(group, change);
    set_values(group, change);
    set_pools(group, change);
    place_keys(group, change)
}

/// A target gains the keys that exist after the change, and loses the others (`safety.md` 54).
fn place_keys(group: &mut Group, change: &KeysChanged) -> Result<(), Violation> {
    for (id, numbers) in &change.placed {
        let partitions = Vec::from_iter(numbers.iter().copied().map(key_partition));
        group.members.get(id).ok_or_else(|| missing(format!("member {id} of the target")))?;
        let mut target = group.target.get(id).cloned().unwrap_or_default();
        for p in &partitions {
            let exists = group.has_partition(p);
            if target.contains(p) == exists {
                return Err(broken(format!("the target of {id} cannot gain or lose {p}")));
            }
            target.set(p, exists);
        }
        group.target.insert(id.clone(), target);
        group.update_unsettled(id, partitions.iter());
    }
    // The last target may be from before the group's first key.
    if let Some(topic) = group.topics.get(keys_topic()).filter(|_| !change.placed.is_empty()) {
        group.target_topics.insert(keys_topic().clone(), *topic);
    }
    Ok(())
}

/// A key with a new value starts afresh. Its revocation precedes this record (`safety.md` 51).
fn set_values(group: &mut Group, change: &KeysChanged) {
    let Some(table) = group.keys.as_mut().filter(|_| !change.values.is_empty()) else { return };
    for (number, value) in &change.values {
        table.set_value(*number, value.clone());
        let partition = key_partition(*number);
        if let Some(owner) = group.owners.get(&partition)
            && let Some(member) = group.members.get_mut(&owner.member)
            && let Some(pending) = member.pending.get_mut(&partition)
        {
            pending.is_outdated = true;
        }
    }
    restart_numbers(group, &Vec::from_iter(change.values.keys().copied()));
}

/// During a pause, a key that changes its pool leaves a free place, which would fit nobody with it.
fn set_pools(group: &mut Group, change: &KeysChanged) {
    let Some(table) = group.keys.as_mut().filter(|_| !change.pools.is_empty()) else { return };
    for (number, pool) in &change.pools {
        table.set_pool(*number, pool.clone());
    }
    let stays = |p: &&Partition| !(p.topic.is_keys() && change.pools.contains_key(&p.partition));
    for (_, place) in group.target.iter_mut().filter(|(id, _)| !group.members.contains_key(id)) {
        *place = place.iter().filter(stays).cloned().collect();
    }
}

/// A key that returns gets back what it had, or loses that for good.
fn restore_keys(group: &mut Group, change: &KeysChanged) {
    let Some(table) = &mut group.keys else { return };
    let mut suspended = Vec::new();
    for (number, name, _) in &change.put {
        let Some(kept) = group.removed_keys.remove(name).filter(|_| change.restores) else {
            continue;
        };
        if let Some(offset) = &kept.offset {
            group.offsets.insert(key_partition(*number), offset.clone());
        }
        if let Some(suspension) = &kept.suspension {
            table.suspended.insert(*number, suspension.clone());
            suspended.push(*number);
        }
    }
    if !suspended.is_empty() {
        follow_suspensions(group, &suspended);
    }
}

pub(super) fn removed_keys_expired(group: &mut Group, time_ms: u64) {
    group.removed_keys.expire(time_ms);
}

/// Frees the number of a removed key, and keeps its last offset. Returns false for other numbers.
fn free(
    table: &mut KeyTable,
    number: i32,
    offsets: &SharedMap<Partition, CommittedOffset>,
    removed_keys: &mut RemovedKeys,
) -> bool {
    let key = table.all().get(&number).filter(|key| key.is_removed);
    let offset = offsets.get(&key_partition(number));
    if let Some(Key { name, .. }) = key
        && let Some(kept) = removed_keys.get(name).filter(|kept| kept.offset.as_ref() != offset)
    {
        let kept = RemovedKey { offset: offset.cloned(), ..RemovedKey::clone(kept) };
        removed_keys.insert(name.clone(), kept.into());
    }
    table.free(number)
}

pub(super) fn suspended(
    group: &mut Group,
    numbers: &[i32],
    suspension: Option<&Shared<Suspension>>,
) -> Result<(), Violation> {
    let table = group.keys.as_mut().ok_or_else(|| missing("the keys"))?;
    for number in numbers {
        table.live(*number).ok_or_else(|| missing(format!("key number {number}")))?;
        match suspension {
            Some(suspension) => table.suspended.insert(*number, suspension.clone()),
            None => table.suspended.remove(number),
        };
    }
    follow_suspensions(group, numbers);
    Ok(())
}

/// A suspended key leaves the target at once, so it is revoked even during a pause.
fn follow_suspensions(group: &mut Group, numbers: &[i32]) {
    let Some(table) = &group.keys else { return };
    let is_suspended =
        |p: &Partition| p.topic.is_keys() && table.suspended.contains_key(&p.partition);
    for (_, target) in group.target.iter_mut().filter(|(_, target)| target.iter().any(is_suspended))
    {
        *target = target.iter().filter(|p| !is_suspended(p)).cloned().collect();
    }
    group.rebuild_unsettled();
    restart_numbers(group, numbers);
}

/// These partitions have left the owner map. Frees the numbers of those that are removed keys.
pub(super) fn free_removed_keys<'a>(
    group: &mut Group,
    released: impl Iterator<Item = &'a Partition>,
) {
    let Some(table) = &mut group.keys else { return };
    let numbers = released.filter(|p| p.topic.is_keys()).map(|p| p.partition);
    let freed: Vec<i32> =
        numbers.filter(|n| free(table, *n, &group.offsets, &mut group.removed_keys)).collect();
    if !freed.is_empty() {
        forget_numbers(group, &freed);
    }
}

/// Deletes what the group knows of these numbers, so that their next names inherit nothing.
fn forget_numbers(group: &mut Group, numbers: &[i32]) {
    for number in numbers {
        group.offsets.remove(&key_partition(*number));
    }
    restart_numbers(group, numbers);
}

/// Deletes what members have stated about these numbers, and updates the topic of the keys.
fn restart_numbers(group: &mut Group, numbers: &[i32]) {
    let partitions: Vec<Partition> = numbers.iter().copied().map(key_partition).collect();
    void_preparations(group, &partitions);
    forget_given_up(group, numbers);
    group.keys.take_if(|table| table.all().is_empty());
    match &group.keys {
        Some(table) => {
            let partitions = (table.count() - table.suspended.len()) as i32;
            let topic = TopicMetadata { id: KEYS_TOPIC_ID, partitions };
            group.topics.insert(keys_topic().clone(), topic)
        }
        None => group.topics.remove(keys_topic()),
    };
}

fn forget_given_up(group: &mut Group, numbers: &[i32]) {
    let numbers: BTreeSet<&i32> = numbers.iter().collect();
    let is_forgotten = |p: &Partition| p.topic.is_keys() && numbers.contains(&p.partition);
    let affected: Vec<MemberId> = group
        .members
        .iter()
        .filter(|(_, m)| m.stated.as_ref().is_some_and(|s| s.given_up.keys().any(is_forgotten)))
        .map(|(id, _)| id.clone())
        .collect();
    for id in affected {
        if let Some(stated) = group.members.get_mut(&id).and_then(|m| m.stated.as_mut()) {
            stated.given_up.retain(|p, _| !is_forgotten(p));
        }
    }
}
