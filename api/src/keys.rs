//! Handlers of `/v1/groups/{group}/keys`: list, get, change, replace.

use crate::{
    backend::{Backend, BackendError},
    caller::Caller,
    convert,
    error::ApiError,
    extract::{InLargeBody, InPath, InQuery},
    group_request::{request_group, request_group_slowly, require_level},
    json::Json,
    limits::{KEYS_BODY_MAX, PAGE_MAX},
};
use axum::extract::State;
use baton_api_types::*;
use baton_coordinator::{
    command::{self as core, Command, GroupError, KeysChange, KeysCommand, Response},
    types::{encoding::FeatureLevel, ids::KeyName, names::check_id},
};

pub async fn list<B: Backend>(
    State(node): State<B>,
    InPath(group): InPath<String>,
    InQuery(q): InQuery<KeysQuery>,
) -> Result<Json<Page<KeyDetails>>, ApiError> {
    let limit = q.limit.map_or(PAGE_MAX, |limit| (limit as usize).clamp(1, PAGE_MAX));
    let (prefix, after) = (q.prefix.unwrap_or_default(), q.page.unwrap_or_default());
    // One more for the key that ended the last page, and one to see whether a page follows.
    let mut items = read(&node, group, prefix, after.as_str().into(), limit + 2).await?;
    items.retain(|item| item.view.key != after);
    let next = (items.len() > limit).then(|| items[limit - 1].view.key.clone());
    items.truncate(limit);
    Ok(Json(Page { items, next, as_of_index: None }))
}

pub async fn get<B: Backend>(
    State(node): State<B>,
    InPath((group, key)): InPath<(String, String)>,
) -> Result<Json<KeyDetails>, ApiError> {
    check_id(&key).map_err(|detail| ApiError::invalid_field("key", detail))?;
    let name = KeyName::from(key.as_str());
    let found = read(&node, group, String::new(), name.clone(), 1).await?.pop();
    let unknown = || BackendError::Group(GroupError::UnknownKey { key: name });
    Ok(Json(found.filter(|item| item.view.key == key).ok_or_else(unknown)?))
}

async fn read<B: Backend>(
    node: &B,
    group: String,
    prefix: String,
    first: KeyName,
    limit: usize,
) -> Result<Vec<KeyDetails>, ApiError> {
    let command = Command::Keys(KeysCommand::List { prefix, first, limit: limit as u32 });
    match request_group(node, group, command, None).await? {
        Response::Keys(keys) => Ok(keys.into_iter().map(key_view).collect()),
        _ => Err(ApiError::unexpected_response()),
    }
}

pub async fn patch<B: Backend>(
    State(node): State<B>,
    caller: Caller,
    InPath(group): InPath<String>,
    InLargeBody(b, _permit): InLargeBody<KeysPatch, KEYS_BODY_MAX>,
) -> Result<Json<KeysChangeDetails>, ApiError> {
    let reason = b.reason.unwrap_or_default();
    if b.suspend.is_empty() && !reason.is_empty() {
        return Err(ApiError::invalid_field("reason", "it requires keys in suspend"));
    }
    if !b.suspend.is_empty() || !b.resume.is_empty() {
        require_level(&node, FeatureLevel::V0_4)?;
    }
    let add = b.add.into_iter().map(|new| (new.key.into(), new.weight)).collect();
    let [remove, suspend, resume] =
        [b.remove, b.suspend, b.resume].map(|names| names.into_iter().map(KeyName::from).collect());
    let patch = KeysChange { add, remove, suspend, resume, reason, ..KeysChange::default() };
    change(&caller, &node, group, patch).await
}

pub async fn put<B: Backend>(
    State(node): State<B>,
    caller: Caller,
    InPath(group): InPath<String>,
    InQuery(SetKeysQuery { force, dry_run }): InQuery<SetKeysQuery>,
    InLargeBody(b, _permit): InLargeBody<KeysRequest, KEYS_BODY_MAX>,
) -> Result<Json<KeysChangeDetails>, ApiError> {
    let add = b.keys.into_iter().map(|key| (key.into(), None)).collect();
    let replacement = KeysChange { add, replaces: true, force, dry_run, ..KeysChange::default() };
    change(&caller, &node, group, replacement).await
}

async fn change<B: Backend>(
    caller: &Caller,
    node: &B,
    group: String,
    change: KeysChange,
) -> Result<Json<KeysChangeDetails>, ApiError> {
    let command = Command::Keys(KeysCommand::Change(change));
    let Response::KeysChanged(v) = request_group_slowly(caller, node, group, command).await? else {
        return Err(ApiError::unexpected_response());
    };
    let names = |keys: Vec<KeyName>| keys.into_iter().map(String::from).collect();
    let change = KeysChangeResponse {
        count: v.count,
        added: names(v.added.first),
        added_count: v.added.count,
        removed: names(v.removed.first),
        removed_count: v.removed.count,
        reweighted: names(v.reweighted.first),
        reweighted_count: v.reweighted.count,
    };
    Ok(Json(KeysChangeDetails {
        change,
        suspended: names(v.suspended.first),
        resumed: names(v.resumed.first),
        resumed_count: Some(v.resumed.count).filter(|count| *count > 0),
    }))
}

fn key_view(v: core::KeyView) -> KeyDetails {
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
    KeyDetails { view, stall, suspended: v.suspended.map(convert::health::suspension) }
}
