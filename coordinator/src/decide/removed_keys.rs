//! Expires and lists the removed keys that can still be restored.
//!
//! A group keeps a removed key's offset, weight and suspension for a day. For example, if a faulty
//! sync removes `acme` at offset 4711, `baton keys add` brings it back at that offset.

use crate::{
    command::{RemovedKeyView, Response},
    draft::{Context, Draft},
    records::Record,
    types::{
        history_kind::HistoryKind, ids::KeyName, key_history::KeyCounts, keys::*,
        sizes::OFFSET_BYTES, state::Group,
    },
};

/// The timestamp for this number of keys that are removed now. Returns `None` if they cannot be kept,
/// because live state leaves no room for them. A key needs room for an offset even if it has none.
pub fn removal_time(context: &Context, keys: usize) -> Option<RemovalTime> {
    let keeps = keys > 0 && keys as u64 * OFFSET_BYTES <= context.room.budget.free;
    keeps.then_some(RemovalTime { wall_ms: context.wall_us / 1_000, time_ms: context.time_ms })
}

/// Returns a cutoff in the shard's time: keys that were removed at or before it must be forgotten.
/// Returns `None` if all removed keys can stay.
///
/// - A key expires after [`REMOVED_KEY_MS`]: if it is removed at noon, it stays until the next
///   noon.
/// - Above [`KEYS_MAX`] removed keys, or [`VALUES_MAX`] bytes of their values, the oldest expire
///   first, and keys that were removed together expire together. After two removals of 60,000 keys
///   each, only the second can be undone.
pub fn expired_until(group: &Group, time_ms: u64) -> Option<u64> {
    let mut kept = group.removed_keys.total();
    let expired = group.removed_keys.oldest_first().take_while(|(at, amount)| {
        let is_excess = kept.keys > KEYS_MAX || kept.value_bytes > VALUES_MAX;
        kept.subtract(*amount);
        is_excess || at.time_ms + REMOVED_KEY_MS <= time_ms
    });
    expired.last().map(|(at, _)| at.time_ms)
}

pub fn expire(draft: &mut Draft) {
    if let Some(time_ms) = draft.group().and_then(|g| expired_until(g, draft.context.time_ms)) {
        draft.add_record(Record::RemovedKeysExpired { time_ms });
    }
}

/// Makes room for live state: forgets the keys that were removed by this wall-clock time.
pub fn forget(draft: &mut Draft, until_ms: u64) {
    let Some(group) = draft.group() else { return };
    let old = group.removed_keys.oldest_first().take_while(|(at, _)| at.wall_ms <= until_ms);
    let Some((last, (at, _))) = old.enumerate().last() else { return };
    let cause = format!("the state budget needs the room of removed keys: {} forgotten", last + 1);
    let record = draft.history_record(HistoryKind::KeysForgotten, cause);
    let counts = KeyCounts { forgotten: last as u64 + 1, ..KeyCounts::default() };
    draft.add_key_history(draft.key_history(), record, counts);
    draft.add_record(Record::RemovedKeysExpired { time_ms: at.time_ms });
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
