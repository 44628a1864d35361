//! The values and pools in a change of keys (`safety.md` 51).
//!
//! A new value restarts the key: its grant is revoked together with the change. A new pool only
//! starts a rebalance, so the key is handed over like any other.

use super::{errors::invalid, metadata::revoke, removed_keys};
use crate::{
    command::*,
    credentials::{has_masked_secret, is_mask_of},
    draft::Draft,
    reconcile::unchanged_step,
    records::{KeysChanged, Reconciled, Record},
    types::{ids::*, keys::*, pools::*, state::*},
};
use std::collections::{BTreeMap, BTreeSet};

/// What a change does to the value and the pool of one key. None: it stays as it is.
pub struct NewOptions {
    pub value: Option<KeyValue>,
    pub pool: Option<PoolName>,
}

impl NewOptions {
    /// `restored` is what the key gets back, unless the change states something else.
    pub fn of(
        table: &KeyTable,
        name: &KeyName,
        change: &KeysChange,
        restored: Option<&RemovedKeyView>,
    ) -> Self {
        let number = table.find(name).map(|(number, _)| number);
        let old_value = number.and_then(|number| table.value(number));
        let old_pool = number.map_or(default_pool(), |number| table.pool(number));
        let restored_value = restored.and_then(|key| key.value.as_ref());
        let stored = old_value.or(restored_value).map_or("", KeyValue::as_str);
        let value = stated_value(change, name, stored).or(restored_value);
        let pool = change.pools.get(name).or(restored.and_then(|key| key.pool.as_ref()));
        Self {
            value: value
                .filter(|new| new.as_str() != old_value.map_or("", KeyValue::as_str))
                .cloned(),
            pool: pool.filter(|pool| *pool != old_pool).cloned(),
        }
    }
}

/// The value that the change states for a key. The masked form of the stored value counts as none,
/// because it comes from a list that somebody has read without permission to see the credential.
pub fn stated_value<'a>(
    change: &'a KeysChange,
    name: &KeyName,
    stored: &str,
) -> Option<&'a KeyValue> {
    change.values.get(name).filter(|value| !is_mask_of(value.as_str(), stored))
}

/// Refuses a new value that has a mask in the place of its credential.
pub fn check_masks(group: Option<&Group>, change: &KeysChange) -> Result<(), GroupError> {
    if change.is_from_backup {
        return Ok(());
    }
    let stored = |name: &KeyName| {
        let group = group?;
        match group.number_of(name) {
            Some(number) => group.keys.as_ref()?.value(number).cloned(),
            None => removed_keys::find(group, name).filter(|_| change.restores)?.value,
        }
    };
    for (name, value) in change.values.iter().filter(|(_, v)| has_masked_secret(v.as_str())) {
        let is_same = |old: KeyValue| old == *value || is_mask_of(value.as_str(), old.as_str());
        if !stored(name).is_some_and(is_same) {
            let detail = format!(
                "the value of \"{name}\" has only asterisks as its credential, as Baton shows it \
                 to those who may not join the group: state the real credential"
            );
            return invalid("value", detail);
        }
    }
    Ok(())
}

/// Those of the added keys' pools that no member serves. Users often add keys before they start
/// any worker, so the default pool counts only if the group has members.
pub fn unserved_pools(group: Option<&Group>, mut pools: BTreeSet<PoolName>) -> BTreeSet<PoolName> {
    if !pools.is_empty() {
        let served = group.map(Group::served_pools).unwrap_or_default();
        pools.retain(|pool| !served.contains(pool) && !(served.is_empty() && pool.is_default()));
    }
    pools
}

/// Refuses values and pools that the group cannot have.
pub fn check_limits(table: &KeyTable, record: &KeysChanged) -> Result<(), GroupError> {
    let exceeded = |limit: &str, max: usize| {
        Err(GroupError::LimitReached { limit: limit.into(), max: max as u64 })
    };
    if table.is_singleton && !record.pools.is_empty() {
        return invalid("pool", "the key of a singleton job has no pool");
    }
    if record.values.is_empty() && record.pools.is_empty() {
        return Ok(());
    }
    let removed: BTreeSet<i32> = record.removed.iter().copied().collect();
    let size = |value: &KeyValue| value.as_str().len();
    let dropped = removed.iter().chain(record.values.keys()).filter_map(|n| table.value(*n));
    let dropped: usize = dropped.map(size).sum();
    let added: usize = record.values.values().map(size).sum();
    if table.value_bytes() + added - dropped > VALUES_MAX {
        return exceeded("the size in bytes of the group's values", VALUES_MAX);
    }
    if record.pools.is_empty() {
        return Ok(());
    }
    let mut growth: BTreeMap<&PoolName, isize> = BTreeMap::new();
    for pool in removed.iter().chain(record.pools.keys()).filter_map(|n| table.pools().get(n)) {
        *growth.entry(pool).or_default() -= 1;
    }
    record.pools.values().for_each(|pool| *growth.entry(pool).or_default() += 1);
    let sizes = table.pool_sizes();
    let size = |pool: &PoolName| sizes.get(pool).map_or(0, |size| *size as isize);
    let before = growth.keys().filter(|pool| size(pool) > 0).count();
    let after = growth.iter().filter(|(pool, more)| size(pool) + **more > 0).count();
    if sizes.len() - before + after > GROUP_POOLS_MAX {
        return exceeded("pools of the group", GROUP_POOLS_MAX);
    }
    Ok(())
}

/// Why the change looks like a mistake: a list with a wrong column, or a misspelled pool.
pub fn reason_for_force(
    group: &Group,
    change: &KeysChange,
    record: &KeysChanged,
    view: &KeysChangeView,
) -> Option<String> {
    let (changed, count) = (view.changed.count, group.keys_count() as u64);
    if change.replaces && 2 * changed > count {
        return Some(format!("the list changes the values of {changed} of {count} keys"));
    }
    let is_in_use = |p: &Partition| group.is_assignable(p) && group.owners.contains_key(p);
    let mut moving = record.pools.iter().filter(|(n, _)| is_in_use(&key_partition(**n))).peekable();
    moving.peek()?;
    let served = group.served_pools();
    let (number, pool) = moving.find(|(_, pool)| !served.contains(pool))?;
    let key = group.label(&key_partition(*number));
    Some(format!("no member serves the pool {pool}, so the key \"{key}\" would stop"))
}

/// Revokes the keys whose values are about to change. A static member that is away gets new tokens
/// when it returns. The members keep their states unless the change is a rebalance.
pub fn revoke_changed(draft: &mut Draft, record: &KeysChanged, is_rebalance: bool) {
    let Some(group) = draft.group() else { return };
    let mut revocations: BTreeMap<MemberId, Vec<Partition>> = BTreeMap::new();
    for partition in record.values.keys().copied().map(key_partition) {
        if let Some((id, member)) = group.serving_member(&partition)
            && member.assigned.contains_key(&partition)
        {
            revocations.entry(id.clone()).or_default().push(partition);
        }
    }
    for (member, revoked) in revocations {
        match draft.member(&member).filter(|_| !is_rebalance) {
            Some(m) => {
                let revision = AssignmentRevision(draft.next_token(0));
                let step = Reconciled { revision, revoked, ..unchanged_step(&member, m) };
                draft.add_record(Record::Reconciled(Box::new(step)));
            }
            None => revoke(draft, member, revoked),
        }
    }
}
