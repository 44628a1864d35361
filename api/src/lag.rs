//! Handlers for the lag of groups, and for the status of a topic.

use crate::{
    backend::{Backend, BackendError},
    caller::Caller,
    convert::lag as convert,
    error::ApiError,
    extract::InPath,
    json::Json,
};
use axum::extract::State;
use baton_api_types::{GroupLagView, LagList, TopicStatus, hex128};
use baton_coordinator::types::{ids::TopicName, topics::MetaError};
use baton_node::GroupTotals;
use futures_util::future::join;

pub async fn of_group<B: Backend>(
    State(node): State<B>,
    InPath(group): InPath<String>,
) -> Result<Json<GroupLagView>, ApiError> {
    let lag = node.group_lag(group.as_str().into()).await?;
    Ok(Json(convert::group(group, lag)))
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

pub async fn list<B: Backend>(State(node): State<B>, caller: Caller) -> Json<LagList> {
    let all = visible_totals(&node, &caller, None).await;
    let groups = all.groups.into_iter().map(convert::summary).collect();
    Json(LagList { groups, problems: all.problems })
}

pub async fn topic_status<B: Backend>(
    State(node): State<B>,
    caller: Caller,
    InPath(topic): InPath<String>,
) -> Result<Json<TopicStatus>, ApiError> {
    let (image, name) = (node.fresh_metadata().await?, TopicName::from(topic.as_str()));
    let unknown = || BackendError::Meta(MetaError::UnknownTopic { name: name.clone() });
    let facts = image.topics.get(&name).ok_or_else(unknown)?;
    let layout = image.layouts.get(&name).cloned().unwrap_or_default();
    let (ends, users) =
        join(node.end_offsets(name.clone()), visible_totals(&node, &caller, Some(name.clone())))
            .await;
    let partitions: Vec<_> =
        (0..facts.partitions).map(|p| convert::partition(p, &layout, ends.as_ref())).collect();
    Ok(Json(TopicStatus {
        topic_id: hex128(facts.id),
        upstream: image.upstream_topics.contains(&name),
        notes: convert::notes(partitions.iter().map(|p| (topic.as_str(), p.reason))),
        partitions,
        groups: users.groups.into_iter().map(convert::summary).collect(),
        problems: users.problems,
        topic,
    }))
}
