//! Handlers for keys: list, search, get, change, replace.

use crate::{
    backend::{Backend, BackendError},
    caller::Caller,
    convert,
    error::ApiError,
    extract::{InBody, InPath, InQuery},
    group_request::{request_group, request_group_slowly},
    json::Json,
    limits::{KEYS_BODY_MAX, PAGE_MAX},
    outdated::{OutdatedMark, mark_if_outdated},
    payload::Payload,
    reader::{ReadResult, Reader},
};
use axum::extract::State;
use baton_api_types::*;
use baton_coordinator::{
    command::{self as core, Command, GroupError, KeysChange, KeysCommand, Listing, Response},
    credentials::mask,
    types::{
        ids::{KeyName, KeyValue},
        names::check_id,
    },
};
use baton_node::{GroupRead, KEY_ITEM_BYTES, KeySearch, Replicas};

pub async fn list<B: Backend>(
    State(node): State<B>,
    caller: Caller,
    reader: Reader,
    InPath(group): InPath<String>,
    InQuery(q): InQuery<KeysQuery>,
) -> ReadResult {
    let (limit, after) = (page_size(q.limit), q.page.unwrap_or_default());
    let prefix = q.prefix.unwrap_or_default();
    let size = node.read_size(&group, GroupRead::Partitions).await.min(limit * KEY_ITEM_BYTES);
    let read = async move {
        let listing = if q.suspended { Listing::Suspended } else { Listing::All };
        let first = after.as_str().into();
        let items = read(&caller, &node, group, prefix, first, limit + LOOKAHEAD, listing).await?;
        Payload::json(&page(items, |item| &item.view.key, &after, limit))
    };
    reader.respond(size, read).await
}

pub async fn list_removed<B: Backend>(
    State(node): State<B>,
    caller: Caller,
    reader: Reader,
    InPath(group): InPath<String>,
    InQuery(q): InQuery<RemovedKeysQuery>,
) -> ReadResult {
    let (limit, after) = (page_size(q.limit), q.page.unwrap_or_default());
    let (prefix, first) = (q.prefix.unwrap_or_default(), after.as_str().into());
    let list = KeysCommand::ListRemoved { prefix, first, limit: (limit + LOOKAHEAD) as u32 };
    let may_join = caller.may_join(&group);
    let read = async move {
        let Response::RemovedKeys(keys) =
            request_group(&node, group, Command::Keys(list), None).await?
        else {
            return Err(ApiError::unexpected_response());
        };
        let items = keys.into_iter().map(|key| removed_key(key, may_join)).collect();
        Payload::json(&page(items, |item| &item.key, &after, limit))
    };
    reader.respond(limit * KEY_ITEM_BYTES, read).await
}

pub async fn search<B: Backend>(
    State(node): State<B>,
    caller: Caller,
    reader: Reader,
    InQuery(q): InQuery<KeySearchQuery>,
) -> (OutdatedMark, ReadResult) {
    let mark = mark_if_outdated(&node, Replicas::AllShards);
    let (group_prefixes, limit) = (caller.prefixes(), page_size(q.limit));
    // The response is short, but the search reads all keys.
    let size = node.state_bytes();
    let read = async move {
        let found = node.search_keys(KeySearch { text: q.search, group_prefixes, limit }).await;
        let items =
            found.keys.into_iter().map(|(k, g)| FoundKey { group: g.into(), key: k.into() });
        Payload::json(&KeySearchResponse { items: items.collect(), more: found.has_more })
    };
    (mark, reader.respond(size, read).await)
}

/// One more key for the one that ended the last page, and one to see whether a page follows.
const LOOKAHEAD: usize = 2;

fn page_size(limit: Option<u32>) -> usize {
    limit.map_or(PAGE_MAX, |limit| (limit as usize).clamp(1, PAGE_MAX))
}

fn page<T>(mut items: Vec<T>, name: fn(&T) -> &String, after: &str, limit: usize) -> Page<T> {
    items.retain(|item| name(item) != after);
    let next = (items.len() > limit).then(|| name(&items[limit - 1]).clone());
    items.truncate(limit);
    Page { items, next, as_of_index: None }
}

pub async fn get<B: Backend>(
    State(node): State<B>,
    caller: Caller,
    InPath((group, key)): InPath<(String, String)>,
) -> Result<Json<KeyDetails>, ApiError> {
    check_id(&key).map_err(|detail| ApiError::invalid_field("key", detail))?;
    let name = KeyName::from(key.as_str());
    let found =
        read(&caller, &node, group, String::new(), name.clone(), 1, Listing::All).await?.pop();
    let unknown = || BackendError::Group(GroupError::UnknownKey { key: name });
    Ok(Json(found.filter(|item| item.view.key == key).ok_or_else(unknown)?))
}

async fn read<B: Backend>(
    caller: &Caller,
    node: &B,
    group: String,
    prefix: String,
    first: KeyName,
    limit: usize,
    listing: Listing,
) -> Result<Vec<KeyDetails>, ApiError> {
    let command = Command::Keys(KeysCommand::List { prefix, first, limit: limit as u32, listing });
    let may_join = caller.may_join(&group);
    match request_group(node, group, command, None).await? {
        Response::Keys(keys) => Ok(keys.into_iter().map(|key| key_view(key, may_join)).collect()),
        _ => Err(ApiError::unexpected_response()),
    }
}

pub async fn patch<B: Backend>(
    State(node): State<B>,
    caller: Caller,
    InPath(group): InPath<String>,
    InQuery(PatchKeysQuery { force, dry_run, restore: restores, .. }): InQuery<PatchKeysQuery>,
    InBody(b, _claim): InBody<KeysPatch, KEYS_BODY_MAX>,
) -> Result<Json<KeysChangeDetails>, ApiError> {
    let reason = mask(b.reason.unwrap_or_default());
    if b.suspend.is_empty() && !reason.is_empty() {
        return Err(ApiError::invalid_field("reason", "it requires keys in suspend"));
    }
    let [remove, suspend, resume] =
        [b.remove, b.suspend, b.resume].map(|names| names.into_iter().map(KeyName::from).collect());
    let patch =
        KeysChange { remove, suspend, resume, reason, force, dry_run, restores, ..addition(b.add) };
    change(&caller, &node, group, patch).await
}

pub async fn put<B: Backend>(
    State(node): State<B>,
    caller: Caller,
    InPath(group): InPath<String>,
    InQuery(SetKeysQuery { force, dry_run, restore: restores }): InQuery<SetKeysQuery>,
    InBody(b, _claim): InBody<KeysRequest, KEYS_BODY_MAX>,
) -> Result<Json<KeysChangeDetails>, ApiError> {
    let keys = b.keys.into_iter().map(NewKey::from);
    let replacement = KeysChange { replaces: true, force, dry_run, restores, ..addition(keys) };
    change(&caller, &node, group, replacement).await
}

/// The change that adds these keys.
fn addition(keys: impl IntoIterator<Item = NewKey>) -> KeysChange {
    let mut change = KeysChange::default();
    for NewKey { key, weight, value, pool } in keys {
        let key = KeyName::from(key);
        change.values.extend(value.map(|value| (key.clone(), value.into())));
        change.pools.extend(pool.map(|pool| (key.clone(), pool.into())));
        change.add.insert(key, weight);
    }
    change
}

async fn change<B: Backend>(
    caller: &Caller,
    node: &B,
    group: String,
    change: KeysChange,
) -> Result<Json<KeysChangeDetails>, ApiError> {
    let restores = change.restores;
    let may_join = caller.may_join(&group);
    let v = send_audited(caller, node, group, change).await?;
    let keys = v.returned.into_iter().map(|key| removed_key(key, may_join)).collect();
    let returned = Some(RemovedKeys { count: v.returned_count, keys }).filter(|k| k.count > 0);
    let (restored, not_restored) = if restores { (returned, None) } else { (None, returned) };
    let names = |keys: Vec<KeyName>| keys.into_iter().map(String::from).collect();
    let change = KeysChangeResponse {
        count: v.count,
        added: names(v.added.first),
        added_count: v.added.count,
        removed: names(v.removed.first),
        removed_count: v.removed.count,
        reweighted: names(v.reweighted.first),
        reweighted_count: v.reweighted.count,
        ..KeysChangeResponse::default()
    };
    Ok(Json(KeysChangeDetails {
        change,
        suspended: names(v.suspended.first),
        resumed: names(v.resumed.first),
        resumed_count: Some(v.resumed.count).filter(|count| *count > 0),
        removed_kept: v.keeps_removed,
        restored,
        not_restored,
        changed: names(v.changed.first),
        changed_count: Some(v.changed.count).filter(|count| *count > 0),
        moved: names(v.moved.first),
        moved_count: Some(v.moved.count).filter(|count| *count > 0),
        needs_force: v.needs_force,
        unserved_pools: v.unserved_pools.into_iter().map(String::from).collect(),
    }))
}

/// Sends the change, and audits it unless it has only added or reweighted keys.
async fn send_audited<B: Backend>(
    caller: &Caller,
    node: &B,
    group: String,
    change: KeysChange,
) -> Result<core::KeysChangeView, ApiError> {
    let action = format!("change keys of group {group}");
    let (audit, restores) =
        ((!change.dry_run).then(|| caller.audit(action.clone())), change.restores);
    let command = Command::Keys(KeysCommand::Change(change));
    let result = match request_group_slowly(caller, node, group, command).await {
        Ok(Response::KeysChanged(view)) => Ok(view),
        Ok(_) => Err(ApiError::unexpected_response()),
        Err(error) => Err(error),
    };
    if let Some(mut audit) = audit {
        if let Ok(view) = &result {
            audit.action =
                describe_for_audit(view, restores).map(|text| format!("{action}: {text}"));
        }
        audit.finish(&result.as_ref().map_or_else(ApiError::status, |_| 200).to_string());
    }
    result
}

fn describe_for_audit(v: &core::KeysChangeView, restores: bool) -> Option<String> {
    let first = v.returned.iter().map(|returned| returned.key.clone()).collect();
    let returned = core::NamedKeys { count: v.returned_count, first };
    let parts = [
        ("removed", &v.removed),
        (if restores { "restored" } else { "added without restoring" }, &returned),
        ("changed the value of", &v.changed),
        ("changed the pool of", &v.moved),
        ("suspended", &v.suspended),
        ("resumed", &v.resumed),
    ];
    let texts = parts.iter().filter(|(_, keys)| keys.count > 0).map(|(verb, keys)| {
        format!("{verb} {}", core::list_names(keys.first.iter().map(KeyName::as_str), keys.count))
    });
    texts.reduce(|all, text| format!("{all}; {text}"))
}

/// The value as the caller may see it, and whether that is masked.
fn visible_value(value: Option<KeyValue>, may_join: bool) -> (Option<String>, bool) {
    let Some(value) = value else { return (None, false) };
    let shown = if may_join { value.to_string() } else { mask(value.to_string()) };
    let is_masked = shown != value.as_str();
    (Some(shown), is_masked)
}

fn removed_key(v: core::RemovedKeyView, may_join: bool) -> RemovedKey {
    let (value, value_masked) = visible_value(v.value, may_join);
    RemovedKey {
        key: v.key.into(),
        weight: v.weight,
        offset: v.offset,
        suspended: v.is_suspended,
        removed_at_ms: v.removed_at_ms,
        value,
        value_masked,
        pool: v.pool.map(String::from),
    }
}

fn key_view(v: core::KeyView, may_join: bool) -> KeyDetails {
    let (value, value_masked) = visible_value(v.value, may_join);
    let stall = v.stall.map(|stall| convert::health::stall(Some(v.key.to_string()), stall));
    let view = KeyView {
        key: v.key.into(),
        partition: v.number,
        weight: v.weight,
        state: convert::owner_state(v.state),
        member_id: v.owner.map(String::from),
        address: v.address,
        token: v.token.map(|token| token.0),
        offset: v.offset,
    };
    KeyDetails {
        view,
        stall,
        suspended: v.suspended.map(convert::health::suspension),
        value,
        value_masked,
        pool: v.pool.map(String::from),
    }
}
