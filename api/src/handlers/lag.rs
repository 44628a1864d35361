//! Handlers for the lag of groups, and for the status of a topic.

use crate::{
    backend::{Backend, BackendError},
    caller::Caller,
    convert::lag as convert,
    error::ApiError,
    extract::InPath,
    outdated::{OutdatedMark, mark_if_outdated},
    payload::Payload,
    reader::{ReadResult, Reader},
};
use axum::extract::State;
use baton_api_types::{LagList, TopicStatus, hex128};
use baton_coordinator::types::{
    ids::TopicName,
    topics::{MetaError, Metadata},
};
use baton_node::{GroupRead, GroupTotals, ITEM_BYTES, Replicas};
use futures_util::future::join;
use std::sync::Arc;

pub async fn of_group<B: Backend>(
    State(node): State<B>,
    reader: Reader,
    InPath(group): InPath<String>,
) -> (OutdatedMark, ReadResult) {
    let mark = mark_if_outdated(&node, Replicas::ShardOf(group.as_str().into()));
    let size = node.read_size(&group, GroupRead::Partitions).await;
    let read = async move {
        let lag = node.group_lag(group.as_str().into()).await?;
        Payload::json(&convert::group(group, lag))
    };
    (mark, reader.respond(size, read).await)
}

async fn visible_totals(
    node: &impl Backend,
    caller: &Caller,
    topic: Option<TopicName>,
) -> GroupTotals {
    let mut all = node.lag_totals(topic).await;
    all.groups.retain(|g| caller.visible_groups().contains(g.group.as_str()));
    all
}

pub async fn list<B: Backend>(
    State(node): State<B>,
    caller: Caller,
    reader: Reader,
) -> (OutdatedMark, ReadResult) {
    let mark = mark_if_outdated(&node, Replicas::AllShards);
    let size = node.estimated_groups() * ITEM_BYTES;
    let read = async move {
        let all = visible_totals(&node, &caller, None).await;
        let groups = all.groups.into_iter().map(convert::summary).collect();
        Payload::json(&LagList { groups, problems: all.problems })
    };
    (mark, reader.respond(size, read).await)
}

pub async fn topic_status<B: Backend>(
    State(node): State<B>,
    caller: Caller,
    reader: Reader,
    InPath(topic): InPath<String>,
) -> ReadResult {
    let image = node.fresh_metadata().await?;
    let partitions = image.topics.get(&topic.as_str().into()).map_or(0, |t| t.partitions as usize);
    let size = (partitions + node.estimated_groups()) * ITEM_BYTES;
    reader.respond(size, read_status(node, caller, image, topic)).await
}

async fn read_status<B: Backend>(
    node: B,
    caller: Caller,
    image: Arc<Metadata>,
    topic: String,
) -> Result<Payload, ApiError> {
    let name = TopicName::from(topic.as_str());
    let unknown = || BackendError::Meta(MetaError::UnknownTopic { name: name.clone() });
    let facts = image.topics.get(&name).ok_or_else(unknown)?;
    let layout = image.layouts.get(&name).cloned().unwrap_or_default();
    let (ends, users) =
        join(node.end_offsets(name.clone()), visible_totals(&node, &caller, Some(name.clone())))
            .await;
    let partitions: Vec<_> =
        (0..facts.partitions).map(|p| convert::partition(p, &layout, ends.as_ref())).collect();
    Payload::json(&TopicStatus {
        topic_id: hex128(facts.id),
        upstream: image.upstream_topics.contains(&name),
        notes: convert::notes(partitions.iter().map(|p| (topic.as_str(), p.reason))),
        partitions,
        groups: users.groups.into_iter().map(convert::summary).collect(),
        problems: users.problems,
        topic,
    })
}
