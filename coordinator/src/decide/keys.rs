//! Named keys: changes of a group's table, and requests that name keys.
//!
//! A change decides which keys exist, and either places them or starts a rebalance. Reconciliation
//! treats them like all partitions, and replay frees the number of a removed key when its owner has
//! released it.

use super::{
    conversion,
    errors::*,
    key_options::{self, NewOptions},
    metadata::{Bump, refresh_metadata},
    offsets,
    placement::{self, Placed, REVIEW_KEYS_MS},
    removed_keys, returning_keys, suspension,
    target::update_target,
};
use crate::{
    command::*,
    draft::{Context, Draft, Effect},
    health::HealthChange,
    records::{KeysChanged, Record},
    timer::Timer,
    types::{
        history_kind::HistoryKind, ids::*, key_history::KeyCounts, keys::*, pools::default_pool,
        state::*,
    },
};
use std::collections::BTreeSet;

pub fn change(
    draft: &mut Draft,
    group: &GroupId,
    change: &KeysChange,
) -> Result<Response, GroupError> {
    if !change.dry_run {
        return apply(draft, group, change);
    }
    let mut trial = draft.fork();
    let response = apply(&mut trial, group, change)?;
    trial.growth.check_request(trial.group(), &trial.context.room)?;
    Ok(response)
}

/// A dry run that needs `force` is not refused, so that it can show what would change.
fn apply(draft: &mut Draft, group: &GroupId, change: &KeysChange) -> Result<Response, GroupError> {
    require_current_metadata(draft)?;
    let none = KeyTable::default();
    let table = draft.group().and_then(|g| g.keys.as_deref()).unwrap_or(&none);
    let (mut record, mut view) = difference(draft.group(), table, change);
    record.kept_since = removed_keys::removal_time(draft.context, record.removed.len());
    view.keeps_removed = record.kept_since.is_some();
    let (suspend, resume) = suspensions(draft, table, change, &mut view)?;
    check_change(table, change, &view)?;
    key_options::check_limits(table, &record)?;
    key_options::check_masks(draft.group(), change)?;
    let unforced = draft.group().filter(|_| !change.force);
    view.needs_force =
        unforced.and_then(|g| key_options::reason_for_force(g, change, &record, &view));
    if view.added.count > 0 && draft.group().is_some_and(Group::has_kafka_members) {
        return invalid("group", "it has Kafka members, which cannot have keys: use another group");
    }
    if let Some(reason) = view.needs_force.take_if(|_| !change.dry_run) {
        return Err(GroupError::ForceRequired { reason, restores_other_value: false });
    }
    if let Some(g) = draft.group() {
        returning_keys::check_values(g, change)?;
        returning_keys::check_released(g, change)?;
    }
    let sender = draft.context.principal.unwrap_or("a client");
    let mut forgotten: BTreeSet<i32> =
        record.removed.iter().chain(record.values.keys()).copied().collect();
    if !record.put.is_empty() || !record.removed.is_empty() {
        if draft.group().is_none() {
            draft.create_group(group);
        }
        conversion::upgrade(draft, group, 0)?;
        let placed = placement::place(draft, &record);
        record_change(draft, group, (record, placed), &view, sender);
        removed_keys::expire(draft);
    }
    let number = |name| draft.group()?.number_of(name);
    forgotten.extend(change.resume.iter().filter_map(number));
    let [suspend, resume] =
        [suspend, resume].map(|names| names.into_iter().filter_map(number).collect());
    let suspension = Suspension {
        by: draft.context.principal.map(String::from),
        reason: error_line(&change.reason),
        at_ms: change.suspended_at_ms.unwrap_or(draft.context.wall_us / 1_000),
        ..Suspension::default()
    };
    suspension::suspend(draft, suspend, suspension);
    suspension::resume(draft, resume, sender);
    if !forgotten.is_empty() {
        draft.effects.push(Effect::NoteHealth(HealthChange::Forget(forgotten)));
    }
    if draft.is_changed() {
        update_target(draft);
    }
    Ok(Response::KeysChanged(view))
}

/// The keys to suspend and to resume, without those that are in that state already.
fn suspensions<'a>(
    draft: &Draft,
    table: &KeyTable,
    change: &'a KeysChange,
    view: &mut KeysChangeView,
) -> Result<(Vec<&'a KeyName>, Vec<&'a KeyName>), GroupError> {
    for key in change.suspend.iter().chain(&change.resume) {
        let exists = table.find(key).is_some_and(|(_, key)| !key.is_removed);
        let stays = exists && !change.replaces && !change.remove.contains(key);
        if !stays && !change.add.contains_key(key) {
            return Err(GroupError::UnknownKey { key: key.clone() });
        }
    }
    let current = |key: &KeyName| table.suspended.get(&table.find(key)?.0);
    let is_replaced = |s: &Suspension| {
        s.until_ms.is_some() || !change.reason.is_empty() && s.reason != error_line(&change.reason)
    };
    let suspend = change.suspend.iter().filter(|key| current(key).is_none_or(|s| is_replaced(s)));
    let restored = |key: &KeyName| draft.group()?.removed_keys.get(key)?.suspension.as_ref();
    let resume = change
        .resume
        .iter()
        .filter(|k| current(k).is_some() || change.restores && restored(k).is_some());
    Ok((
        suspend.inspect(|key| view.suspended.push(key)).collect(),
        resume.inspect(|key| view.resumed.push(key)).collect(),
    ))
}

fn difference(
    group: Option<&Group>,
    table: &KeyTable,
    change: &KeysChange,
) -> (KeysChanged, KeysChangeView) {
    let (mut record, mut view) = (KeysChanged::default(), KeysChangeView::default());
    let removed: Vec<(i32, &Key)> = match change.replaces {
        true => {
            table.live_from(&"".into()).filter(|(_, k)| !change.add.contains_key(&k.name)).collect()
        }
        false => change.remove.iter().filter_map(|name| table.find(name)).collect(),
    };
    for (number, key) in removed.into_iter().filter(|(_, key)| !key.is_removed) {
        record.removed.push(number);
        view.removed.push(&key.name);
    }
    let mut free = table.free_numbers();
    let mut added_pools = BTreeSet::new();
    for (name, weight) in &change.add {
        let known = table.find(name);
        let removed = group.and_then(|g| removed_keys::find(g, name));
        let restored = removed.as_ref().filter(|_| change.restores);
        let old_weight = known.map(|(_, key)| key.weight).or(restored.map(|key| key.weight));
        let weight = weight.or(old_weight).unwrap_or(1);
        let NewOptions { value, pool } = NewOptions::of(table, name, change, restored);
        match known.filter(|(_, key)| !key.is_removed) {
            Some((_, key)) if key.weight == weight && value.is_none() && pool.is_none() => continue,
            Some((_, key)) => {
                if key.weight != weight {
                    view.reweighted.push(name);
                }
                if value.is_some() {
                    view.changed.push(name);
                }
                if pool.is_some() {
                    view.moved.push(name);
                }
            }
            None => {
                view.added.push(name);
                let restored_pool = restored.and_then(|key| key.pool.as_ref());
                let pool = change.pools.get(name).or(restored_pool).unwrap_or(default_pool());
                added_pools.insert(pool.clone());
            }
        }
        record.restores |= restored.is_some();
        if let Some(key) = removed {
            note_returned(&mut view, change, key);
        }
        // A key that returns before its owner has released it gets its number again.
        let number = known.map(|(number, _)| number).or_else(|| free.next());
        record.put.extend(number.map(|number| (number, name.clone(), weight)));
        record.values.extend(number.zip(value));
        record.pools.extend(number.zip(pool));
    }
    view.count = table.count() as u64 + view.added.count - view.removed.count;
    view.unserved_pools = key_options::unserved_pools(group, added_pools);
    record.is_singleton = table.is_singleton;
    (record, view)
}

/// Reports what a returning key gets back, or what it loses by starting fresh.
fn note_returned(view: &mut KeysChangeView, change: &KeysChange, mut key: RemovedKeyView) {
    if change.restores {
        let is_replaced = |old: &mut KeyValue| {
            key_options::stated_value(change, &key.key, old.as_str()).is_some_and(|new| new != old)
        };
        key.value.take_if(is_replaced);
        key.pool.take_if(|old| change.pools.get(&key.key).is_some_and(|new| new != old));
    }
    let has_options = key.weight != 1 || key.value.is_some() || key.pool.is_some();
    if change.restores || key.offset.is_some() || key.is_suspended || has_options {
        view.returned_count += 1;
        view.returned.extend((view.returned.len() < NAMED_KEYS_MAX).then_some(key));
    }
}

fn check_change(
    table: &KeyTable,
    change: &KeysChange,
    view: &KeysChangeView,
) -> Result<(), GroupError> {
    let (count, removed) = (table.count() as u64, view.removed.count);
    if view.count > KEYS_MAX as u64 {
        let (limit, max) = ("keys of the group".into(), KEYS_MAX as u64);
        return Err(GroupError::LimitReached { limit, max });
    }
    // The members would run the job once for each key.
    if table.is_singleton && view.added.count + removed > 0 {
        return invalid("group", "it belongs to a singleton job, whose only key cannot change");
    }
    if change.replaces && !change.force && !change.dry_run && 2 * removed > count {
        return Err(GroupError::TooManyKeysRemoved { removed, count });
    }
    Ok(())
}

/// Without `placed`, the change is a rebalance.
fn record_change(
    draft: &mut Draft,
    group: &GroupId,
    (record, placed): (KeysChanged, Option<Placed>),
    view: &KeysChangeView,
    sender: &str,
) {
    let (before, history) = (draft.key_history(), describe_change(draft, &record, view, sender));
    let (added, removed) = (view.added.count, view.removed.count);
    let counts =
        KeyCounts { added, removed, changed: record.put.len() as u64 - added, forgotten: 0 };
    let is_rebalance = placed.is_none();
    key_options::revoke_changed(draft, &record, is_rebalance);
    let placed = placed.unwrap_or_default();
    if !placed.is_empty() {
        draft.effects.push(Effect::ArmIfAbsent(Timer::ReviewKeys, REVIEW_KEYS_MS));
    }
    draft.add_record(Record::Keys(Box::new(KeysChanged { placed, ..record })));
    if is_rebalance {
        draft.raise_epoch();
    }
    // No `stable` record follows a placement, so its own record says that it is complete.
    let history = HistoryRecord { took_ms: (!is_rebalance).then_some(0), ..history };
    draft.add_key_history(before, history, counts);
    if is_rebalance {
        refresh_metadata(draft, group, Bump::Done);
    }
}

fn describe_change(
    draft: &Draft,
    record: &KeysChanged,
    view: &KeysChangeView,
    sender: &str,
) -> HistoryRecord {
    let parts = [
        ("added", &view.added),
        ("removed", &view.removed),
        ("reweighted", &view.reweighted),
        ("changed the value of", &view.changed),
        ("changed the pool of", &view.moved),
    ];
    let describe = |(verb, keys): &(&str, &NamedKeys)| {
        let names = list_names(keys.first.iter().map(KeyName::as_str), keys.count);
        format!("{verb} {} {names}", if keys.count == 1 { "key" } else { "keys" })
    };
    let mut texts: Vec<String> = parts.iter().filter(|(_, k)| k.count > 0).map(describe).collect();
    if record.restores {
        let names = view.returned.iter().map(|k| k.key.as_str());
        texts.push(format!("restored {}", list_names(names, view.returned_count)));
    }
    let mut named = BTreeSet::new();
    let names = parts.iter().flat_map(|(_, keys)| &keys.first).filter(|name| named.insert(*name));
    HistoryRecord {
        keys: names.take(NAMED_KEYS_MAX).cloned().collect(),
        ..draft.history_record(HistoryKind::Keys, format!("{sender} {}", texts.join("; ")))
    }
}

/// A member joins for a singleton job. The job is the group's only key, and has the group's name.
pub fn add_singleton(
    draft: &mut Draft,
    group: &GroupId,
    member: &MemberId,
) -> Result<(), GroupError> {
    let (g, none) = (require_group(draft, group)?, KeyTable::default());
    let (table, name) = (g.keys.as_deref().unwrap_or(&none), KeyName::from(group.as_str()));
    if g.has_kafka_members() || table.all().values().any(|key| key.name != name) {
        let detail = "a group with this name has keys or Kafka members: choose another name";
        return invalid("singleton", detail);
    }
    // A removed key that still has an owner cannot start fresh.
    let restores = table.find(&name).is_some();
    let change = KeysChange { add: [(name, None)].into(), restores, ..KeysChange::default() };
    let (record, view) = difference(Some(g), table, &change);
    let record = KeysChanged { is_singleton: true, ..record };
    if view.added.count > 0 {
        record_change(draft, group, (record, None), &view, member.as_str());
    } else if !table.is_singleton {
        draft.add_record(Record::Keys(Box::new(record)));
    }
    Ok(())
}

pub fn list(
    group: &Group,
    context: &Context,
    prefix: &str,
    first: &KeyName,
    limit: u32,
    listing: Listing,
) -> Response {
    let first = first.clone().max(prefix.into());
    let Some(table) = group.keys.as_deref() else { return Response::Keys(Vec::new()) };
    let keys: Box<dyn Iterator<Item = (i32, &Key)>> = if listing == Listing::Suspended {
        let suspended = table.suspended.keys().filter_map(|n| Some((*n, table.live(*n)?)));
        let mut keys: Vec<_> = suspended.filter(|(_, key)| key.name >= first).collect();
        keys.sort_unstable_by_key(|(_, key)| &key.name);
        Box::new(keys.into_iter())
    } else {
        Box::new(table.live_from(&first))
    };
    let keys = keys.take_while(|(_, key)| key.name.as_str().starts_with(prefix));
    let view = |(number, key): (i32, &Key)| {
        let p = key_partition(number);
        let owner = group.owners.get(&p);
        KeyView {
            key: key.name.clone(),
            number,
            weight: key.weight,
            state: owner.map_or(OwnerState::Free, |o| o.state),
            owner: owner.map(|o| o.member.clone()),
            address: group.serving_member(&p).and_then(|(_, m)| m.client.address.clone()),
            token: owner.map(|o| o.token),
            offset: group.offsets.get(&p).map(|o| o.offset),
            stall: context
                .health
                .and_then(|h| h.stall(group, &p))
                .map(|x| x.view(&p, context.now_ms)),
            suspended: group.suspension(&p).cloned(),
            value: table.value(number).cloned(),
            pool: Some(group.pool_of(&p)).filter(|pool| !pool.is_default()).cloned(),
        }
    };
    Response::Keys(keys.take(limit as usize).map(view).collect())
}

/// The commit with the partitions of its keys. The last owner of a removed key may still commit.
pub fn resolve_commit(
    group: &Group,
    keys: &[KeyName],
    commit: &Commit,
) -> Result<Commit, GroupError> {
    let resolve = |(key, o): (&KeyName, &CommitOffset)| {
        let found = group.keys.as_ref().and_then(|table| table.find(key));
        let (number, _) = found.ok_or_else(|| GroupError::UnknownKey { key: key.clone() })?;
        Ok(CommitOffset { partition: key_partition(number), ..o.clone() })
    };
    let offsets = keys.iter().zip(&commit.offsets).map(resolve).collect::<Result<_, _>>()?;
    Ok(Commit { member: commit.member.clone(), offsets })
}

pub fn fetch_offset(group: &Group, key: &KeyName) -> Result<Response, GroupError> {
    let found = group.keys.as_ref().and_then(|table| table.find(key));
    let (number, _) = found.ok_or_else(|| GroupError::UnknownKey { key: key.clone() })?;
    let p = key_partition(number);
    let view = group.offsets.get(&p).map(|o| offsets::offset_view(group, &p, o));
    Ok(Response::Offsets(view.into_iter().collect()))
}

pub fn delete_offset(
    draft: &mut Draft,
    group: &GroupId,
    key: &KeyName,
) -> Result<Response, GroupError> {
    let g = require_group(draft, group)?;
    let p =
        key_partition(g.number_of(key).ok_or_else(|| GroupError::UnknownKey { key: key.clone() })?);
    if !offsets::is_parked(draft, &p) {
        offsets::require_empty(draft)?;
    }
    let count = u64::from(g.offsets.contains_key(&p));
    if count > 0 {
        draft.add_record(Record::OffsetsExpired { partitions: vec![p] });
    }
    Ok(Response::OffsetsDeleted { count })
}
