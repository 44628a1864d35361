//! Replay of changes of a group's keys, and the end of keys that were removed.

use super::{upcoming::void_preparations, violation::*};
use crate::{
    records::KeysChanged,
    types::{
        ids::*,
        keys::*,
        shared::Shared,
        shared_map::SharedMap,
        state::{CommittedOffset, Group},
        topics::TopicMetadata,
    },
};
use std::collections::BTreeSet;

pub(super) fn keys_changed(g: &mut Group, r: &KeysChanged) -> Result<(), Violation> {
    let table = g.keys.get_or_insert_default();
    let mut unused = Vec::new();
    for number in &r.removed {
        let key = table.live(*number).ok_or_else(|| missing(format!("key number {number}")))?;
        if let Some(at) = r.kept_since {
            let suspension = table.suspended.get(number).filter(|s| s.until_ms.is_none()).cloned();
            let kept = RemovedKey { at, weight: key.weight, offset: None, suspension };
            g.removed_keys.insert(key.name.clone(), kept.into());
        }
        table.put(*number, Key { is_removed: true, ..key.clone() });
        table.suspended.remove(number);
        // The name stays with its number for as long as an owner may use it (`safety.md` 42).
        if !g.owners.contains_key(&key_partition(*number)) {
            free(table, *number, &g.offsets, &mut g.removed_keys);
            unused.push(*number);
        }
    }
    for (number, name, weight) in &r.put {
        match (table.find(name), table.all().get(number)) {
            (None, None) => unused.push(*number),
            (Some((own, _)), _) if own == *number => {}
            _ => return Err(broken(format!("key {name:?} cannot have the number {number}"))),
        }
        table.put(*number, Key { name: name.clone(), weight: *weight, is_removed: false });
    }
    table.is_singleton = r.is_singleton;
    forget_numbers(g, &unused);
    restore_keys(g, r);
    Ok(())
}

/// A key that returns gets back what it had, or loses that for good.
fn restore_keys(g: &mut Group, r: &KeysChanged) {
    let Some(table) = &mut g.keys else { return };
    let mut suspended = Vec::new();
    for (number, name, _) in &r.put {
        let Some(kept) = g.removed_keys.remove(name).filter(|_| r.restores) else { continue };
        if let Some(offset) = &kept.offset {
            g.offsets.insert(key_partition(*number), offset.clone());
        }
        if let Some(suspension) = &kept.suspension {
            table.suspended.insert(*number, suspension.clone());
            suspended.push(*number);
        }
    }
    if !suspended.is_empty() {
        follow_suspensions(g, &suspended);
    }
}

pub(super) fn removed_keys_expired(g: &mut Group, time_ms: u64) {
    g.removed_keys.retain(|_, key| key.at.time_ms > time_ms);
}

/// Frees the number of a removed key, and keeps its last offset. Returns false for other numbers.
fn free(
    table: &mut KeyTable,
    number: i32,
    offsets: &SharedMap<Partition, CommittedOffset>,
    removed_keys: &mut SharedMap<KeyName, Shared<RemovedKey>>,
) -> bool {
    let key = table.all().get(&number).filter(|key| key.is_removed);
    if let Some(kept) = key.and_then(|key| removed_keys.get_mut(&key.name)) {
        kept.offset = offsets.get(&key_partition(number)).cloned();
    }
    table.free(number)
}

pub(super) fn suspended(
    g: &mut Group,
    numbers: &[i32],
    suspension: Option<&Shared<Suspension>>,
) -> Result<(), Violation> {
    let table = g.keys.as_mut().ok_or_else(|| missing("the keys"))?;
    for number in numbers {
        table.live(*number).ok_or_else(|| missing(format!("key number {number}")))?;
        match suspension {
            Some(suspension) => table.suspended.insert(*number, suspension.clone()),
            None => table.suspended.remove(number),
        };
    }
    follow_suspensions(g, numbers);
    Ok(())
}

/// A suspended key leaves the target at once, so it is revoked even during a pause.
fn follow_suspensions(g: &mut Group, numbers: &[i32]) {
    let Some(table) = &g.keys else { return };
    let is_suspended =
        |p: &Partition| p.topic.is_keys() && table.suspended.contains_key(&p.partition);
    for (_, target) in g.target.iter_mut().filter(|(_, target)| target.iter().any(is_suspended)) {
        *target = target.iter().filter(|p| !is_suspended(p)).cloned().collect();
    }
    restart_numbers(g, numbers);
}

/// These partitions have left the owner map. Frees the numbers of those that are removed keys.
pub(super) fn free_removed_keys<'a>(g: &mut Group, released: impl Iterator<Item = &'a Partition>) {
    let Some(table) = &mut g.keys else { return };
    let numbers = released.filter(|p| p.topic.is_keys()).map(|p| p.partition);
    let freed: Vec<i32> =
        numbers.filter(|n| free(table, *n, &g.offsets, &mut g.removed_keys)).collect();
    if !freed.is_empty() {
        forget_numbers(g, &freed);
    }
}

/// Deletes what the group knows of these numbers, so that their next names inherit nothing.
fn forget_numbers(g: &mut Group, numbers: &[i32]) {
    for number in numbers {
        g.offsets.remove(&key_partition(*number));
    }
    restart_numbers(g, numbers);
}

/// Deletes what members have stated about these numbers, and updates the topic of the keys.
fn restart_numbers(g: &mut Group, numbers: &[i32]) {
    let partitions: Vec<Partition> = numbers.iter().copied().map(key_partition).collect();
    void_preparations(g, &partitions);
    forget_given_up(g, numbers);
    g.keys.take_if(|table| table.all().is_empty());
    match &g.keys {
        Some(table) => {
            let partitions = (table.count() - table.suspended.len()) as i32;
            let topic = TopicMetadata { id: KEYS_TOPIC_ID, partitions };
            g.topics.insert(keys_topic().clone(), topic)
        }
        None => g.topics.remove(keys_topic()),
    };
}

fn forget_given_up(g: &mut Group, numbers: &[i32]) {
    let numbers: BTreeSet<&i32> = numbers.iter().collect();
    let is_forgotten = |p: &Partition| p.topic.is_keys() && numbers.contains(&p.partition);
    let affected: Vec<MemberId> = g
        .members
        .iter()
        .filter(|(_, m)| m.stated.as_ref().is_some_and(|s| s.given_up.keys().any(is_forgotten)))
        .map(|(id, _)| id.clone())
        .collect();
    for id in affected {
        if let Some(stated) = g.members.get_mut(&id).and_then(|m| m.stated.as_mut()) {
            stated.given_up.retain(|p, _| !is_forgotten(p));
        }
    }
}
