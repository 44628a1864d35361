//! Handlers of `/v1/groups/{group}/keys`: list, get, change, replace.

use crate::{
    backend::{Backend, BackendError},
    caller::Caller,
    convert,
    error::ApiError,
    extract::{InLargeBody, InPath, InQuery},
    group_request::{request_group, request_group_slowly},
    json::Json,
    limits::{KEYS_BODY_MAX, PAGE_MAX},
};
use axum::extract::State;
use baton_api_types::*;
use baton_coordinator::{
    command::{self as core, Command, GroupError, KeysChange, KeysCommand, Response},
    types::{ids::KeyName, names::check_id},
};

pub async fn list<B: Backend>(
    State(node): State<B>,
    InPath(group): InPath<String>,
    InQuery(q): InQuery<KeysQuery>,
) -> Result<Json<Page<KeyView>>, ApiError> {
    let limit = q.limit.map_or(PAGE_MAX, |limit| (limit as usize).clamp(1, PAGE_MAX));
    let (prefix, after) = (q.prefix.unwrap_or_default(), q.page.unwrap_or_default());
    // One more for the key that ended the last page, and one to see whether a page follows.
    let mut items = read(&node, group, prefix, after.as_str().into(), limit + 2).await?;
    items.retain(|item| item.key != after);
    let next = (items.len() > limit).then(|| items[limit - 1].key.clone());
    items.truncate(limit);
    Ok(Json(Page { items, next, as_of_index: None }))
}

pub async fn get<B: Backend>(
    State(node): State<B>,
    InPath((group, key)): InPath<(String, String)>,
) -> Result<Json<KeyView>, ApiError> {
    check_id(&key).map_err(|detail| ApiError::invalid_field("key", detail))?;
    let name = KeyName::from(key.as_str());
    let found = read(&node, group, String::new(), name.clone(), 1).await?.pop();
    let unknown = || BackendError::Group(GroupError::UnknownKey { key: name });
    Ok(Json(found.filter(|item| item.key == key).ok_or_else(unknown)?))
}

async fn read<B: Backend>(
    node: &B,
    group: String,
    prefix: String,
    first: KeyName,
    limit: usize,
) -> Result<Vec<KeyView>, ApiError> {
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
) -> Result<Json<KeysChangeResponse>, ApiError> {
    let add = b.add.into_iter().map(|new| (new.key.into(), new.weight)).collect();
    let remove = b.remove.into_iter().map(KeyName::from).collect();
    change(&caller, &node, group, KeysChange { add, remove, ..KeysChange::default() }).await
}

pub async fn put<B: Backend>(
    State(node): State<B>,
    caller: Caller,
    InPath(group): InPath<String>,
    InQuery(SetKeysQuery { force, dry_run }): InQuery<SetKeysQuery>,
    InLargeBody(b, _permit): InLargeBody<KeysRequest, KEYS_BODY_MAX>,
) -> Result<Json<KeysChangeResponse>, ApiError> {
    let add = b.keys.into_iter().map(|key| (key.into(), None)).collect();
    let replacement = KeysChange { add, replaces: true, force, dry_run, ..KeysChange::default() };
    change(&caller, &node, group, replacement).await
}

async fn change<B: Backend>(
    caller: &Caller,
    node: &B,
    group: String,
    change: KeysChange,
) -> Result<Json<KeysChangeResponse>, ApiError> {
    let command = Command::Keys(KeysCommand::Change(change));
    let Response::KeysChanged(v) = request_group_slowly(caller, node, group, command).await? else {
        return Err(ApiError::unexpected_response());
    };
    let names = |keys: Vec<KeyName>| keys.into_iter().map(String::from).collect();
    Ok(Json(KeysChangeResponse {
        count: v.count,
        added: names(v.added.first),
        added_count: v.added.count,
        removed: names(v.removed.first),
        removed_count: v.removed.count,
        reweighted: names(v.reweighted.first),
        reweighted_count: v.reweighted.count,
    }))
}

fn key_view(v: core::KeyView) -> KeyView {
    KeyView {
        key: v.key.into(),
        partition: v.number,
        weight: v.weight,
        state: convert::owner_state(v.state),
        member_id: v.owner.map(String::from),
        address: v.address,
        token: v.token.map(|token| token.0),
        offset: v.offset,
    }
}
