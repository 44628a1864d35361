//! Expires and lists the removed keys that can still be restored.
//!
//! A group keeps a removed key's offset, weight and suspension for a day. For example, if a faulty
//! sync removes `acme` at offset 4711, `baton keys add` brings it back at that offset.

use crate::{
    budget::Budget,
    command::{RemovedKeyView, Response},
    draft::{Context, Draft},
    records::Record,
    types::{ids::KeyName, keys::*, state::Group},
};

/// The timestamp for keys that are removed now. Returns `None` if they cannot be kept, because the
/// state budget is nearly exhausted.
pub fn removal_time(context: &Context) -> Option<RemovalTime> {
    let keeps = !context.room.budget.is_tight();
    keeps.then_some(RemovalTime { wall_ms: context.wall_us / 1_000, time_ms: context.time_ms })
}

/// Returns a cutoff in the shard's time: keys that were removed at or before it must be forgotten.
/// Returns `None` if all removed keys can stay.
///
/// - A key expires after [`REMOVED_KEY_MS`]: if it is removed at noon, it stays until the next
///   noon.
/// - All removed keys expire when the state budget is tight, to make room for live state. With a
///   budget of 128 MiB, that is when less than 8 MiB is free.
/// - Above [`KEYS_MAX`] removed keys, the oldest expire first, and keys that were removed together
///   expire together. After two removals of 60,000 keys each, only the second can be undone.
pub fn expired_until(group: &Group, budget: Budget, time_ms: u64) -> Option<u64> {
    let mut times: Vec<u64> = group.removed_keys.values().map(|key| key.at.time_ms).collect();
    let is_expired = |at: &u64| budget.is_tight() || at + REMOVED_KEY_MS <= time_ms;
    let expired = times.iter().copied().filter(is_expired).max();
    let excess = times.len().checked_sub(KEYS_MAX + 1).map(|n| *times.select_nth_unstable(n).1);
    expired.max(excess)
}

pub fn expire(draft: &mut Draft) {
    let c = draft.context;
    if let Some(time_ms) = draft.group().and_then(|g| expired_until(g, c.room.budget, c.time_ms)) {
        draft.add_record(Record::RemovedKeysExpired { time_ms });
    }
}

/// Lists up to `limit` removed keys whose names begin with `prefix`, starting at `first`.
pub fn list(group: &Group, prefix: &str, first: &KeyName, limit: u32) -> Response {
    let keys = group.removed_keys.iter_from(&first.clone().max(prefix.into()));
    let keys = keys.take_while(|(name, _)| name.as_str().starts_with(prefix));
    Response::RemovedKeys(
        keys.take(limit as usize).map(|(name, key)| view(group, name, key)).collect(),
    )
}

/// What a key with this name would get back. None if the key exists, or if nothing of it is left.
pub fn find(group: &Group, name: &KeyName) -> Option<RemovedKeyView> {
    if let Some(key) = group.removed_keys.get(name) {
        return Some(view(group, name, key));
    }
    // Even a key that the group does not keep stays in the table until its owner has released it.
    let table = group.keys.as_ref()?;
    let (number, key) = table.find(name).filter(|(_, key)| key.is_removed)?;
    Some(RemovedKeyView {
        key: name.clone(),
        weight: key.weight,
        offset: group.offsets.get(&key_partition(number)).map(|o| o.offset),
        is_suspended: false,
        removed_at_ms: 0,
        value: table.value(number).cloned(),
        pool: table.pools().get(&number).cloned(),
    })
}

/// Describes a removed key. Until its owner has released it, the owner can still commit, so the
/// offset comes from the group's live offsets.
fn view(group: &Group, name: &KeyName, key: &RemovedKey) -> RemovedKeyView {
    let of_owner = || group.offsets.get(&key_partition(group.keys.as_ref()?.find(name)?.0));
    RemovedKeyView {
        key: name.clone(),
        weight: key.weight,
        offset: key.offset.as_ref().or_else(of_owner).map(|o| o.offset),
        is_suspended: key.suspension.is_some(),
        removed_at_ms: key.at.wall_ms,
        value: key.value.clone(),
        pool: key.pool.clone(),
    }
}
