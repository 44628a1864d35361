//! Handler of `GET /v1/groups/{group}/routes`.

use crate::{
    backend::{Backend, BackendError},
    error::ApiError,
    extract::{InPath, InQuery},
    limits::WAIT_MS_MAX,
    payload::Payload,
    reader::{ReadResult, Reader},
    stopping::Stopping,
};
use axum::{Extension, extract::State};
use baton_api_types::{self as api, Problem, RoutesResponse, code};
use baton_coordinator::{
    command::GroupError,
    routes::{Route, Routes, Selection},
    types::{
        ids::{Partition, TopicName},
        keys::keys_topic,
        names::check_id,
        topics::MetaError,
    },
};
use baton_node::{GroupRead, ReadPurpose, RoutesQuery, SMALL_READ_MAX};
use std::future::pending;

/// A long poll takes no part of the read budget while it waits. If its response turns out to need
/// one, the routes are read again once there is room.
pub async fn get<B: Backend>(
    State(node): State<B>,
    reader: Reader,
    stopping: Option<Extension<Stopping>>,
    InPath(group): InPath<String>,
    InQuery(q): InQuery<api::RoutesQuery>,
) -> ReadResult {
    let topic = q.topic.as_deref().map(TopicName::from).filter(|topic| !topic.is_keys());
    let selection = select(&node, topic.as_ref(), &q).await?;
    let wait_ms = q.wait_ms.unwrap_or(0).min(WAIT_MS_MAX);
    let query = RoutesQuery {
        group: group.into(),
        selection,
        since: q.since,
        wait_ms,
        only_if_small: true,
    };
    let stopped = async {
        match stopping {
            Some(Extension(stopping)) => stopping.wait().await,
            None => pending().await,
        }
    };
    let found = tokio::select! { biased;
        found = node.routes(query.clone()) => found?,
        () = stopped => return Err(Problem::new(code::UNAVAILABLE,
            "the node is shutting down").after(0).into()),
    };
    let size = match found {
        Some(_) => 0,
        None => {
            SMALL_READ_MAX + 1 + node.read_size(query.group.as_str(), GroupRead::Partitions).await
        }
    };
    let read = async move {
        let query = RoutesQuery { wait_ms: 0, only_if_small: false, ..query };
        let found = match found {
            Some(found) => found,
            None => node.routes(query.clone()).await?.ok_or_else(ApiError::unexpected_response)?,
        };
        to_payload(&node, found, query.selection, topic).await
    };
    reader.with_purpose(ReadPurpose::Routes).respond(size, read).await
}

async fn to_payload<B: Backend>(
    node: &B,
    found: Routes,
    selection: Selection,
    topic: Option<TopicName>,
) -> Result<Payload, ApiError> {
    if let Selection::Key(key) = selection
        && found.is_complete
        && found.routes.is_empty()
    {
        return Err(BackendError::Group(GroupError::UnknownKey { key }).into());
    }
    Payload::json(&RoutesResponse {
        revision: found.revision,
        complete: found.is_complete,
        routes: found.routes.into_iter().map(route).collect(),
        removed: found.removed.into_iter().map(String::from).collect(),
        // The topic may have grown during the wait.
        partitions: match &topic {
            Some(topic) => Some(count_partitions(node, topic).await?),
            None => None,
        },
    })
}

async fn select<B: Backend>(
    node: &B,
    topic: Option<&TopicName>,
    q: &api::RoutesQuery,
) -> Result<Selection, ApiError> {
    if q.hash.is_some() && (topic.is_none() || q.key.is_none()) {
        return Err(ApiError::invalid_field("hash", "it requires topic and key"));
    }
    let Some(topic) = topic else {
        let Some(key) = &q.key else { return Ok(Selection::Topic(keys_topic().clone())) };
        check_id(key).map_err(|detail| ApiError::invalid_field("key", detail))?;
        return Ok(Selection::Key(key.as_str().into()));
    };
    let partitions = count_partitions(node, topic).await?;
    Ok(match &q.key {
        Some(key) => {
            let number = q.hash.unwrap_or_default().partition(key.as_bytes(), partitions);
            Selection::Partition(Partition::new(topic.clone(), number))
        }
        None => Selection::Topic(topic.clone()),
    })
}

async fn count_partitions<B: Backend>(node: &B, name: &TopicName) -> Result<i32, BackendError> {
    if let Some(topic) = node.served_metadata()?.topics.get(name) {
        return Ok(topic.partitions);
    }
    let found = node.fresh_metadata().await?.topics.get(name).map(|topic| topic.partitions);
    found.ok_or_else(|| BackendError::Meta(MetaError::UnknownTopic { name: name.clone() }))
}

fn route(r: Route) -> api::Route {
    api::Route {
        key: r.key.map(String::from),
        partition: r.partition,
        member_id: r.member.map(String::from),
        address: r.address,
        suspended: r.is_suspended,
    }
}
