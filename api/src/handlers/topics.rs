//! Handlers of `/v1/topics`: create or extend, get, delete, list, layout.

use crate::{
    backend::{Backend, BackendError},
    error::ApiError,
    extract::{InBody, InPath, InQuery},
    json::Json,
    limits::{LARGE_BODY_MAX, PAGE_MAX},
    metadata::{WithRevision, change_metadata, with_revision},
    outdated::{OutdatedMark, mark_if_outdated},
    page::paginate,
    payload::Payload,
    reader::{ReadResult, Reader},
};
use axum::{extract::State, http::StatusCode};
use baton_api_types::*;
use baton_coordinator::{
    types::ids::TopicName,
    types::topics::{Layout, MetaCommand, MetaError, Metadata, TopicMetadata},
};
use baton_node::{ITEM_BYTES, Replicas};

pub async fn put<B: Backend>(
    State(node): State<B>,
    InPath(topic): InPath<String>,
    InBody(b, _claim): InBody<TopicRequest>,
) -> Result<WithRevision<Json<TopicView>>, ApiError> {
    let mut id = [0; 16];
    getrandom::fill(&mut id).map_err(|e| {
        ApiError::new(
            code::INTERNAL,
            format!("cannot get random bytes from the operating system: {e}"),
        )
    })?;
    let name = TopicName::from(topic);
    let command = MetaCommand::DeclareTopic {
        name: name.clone(),
        partitions: b.partitions,
        id_if_new: u128::from_be_bytes(id),
    };
    let image = change_metadata(&node, command).await?;
    Ok(with_revision(&image, topic_view(&image, &name)?))
}

pub async fn get<B: Backend>(
    State(node): State<B>,
    InPath(topic): InPath<String>,
) -> Result<WithRevision<Json<TopicView>>, ApiError> {
    let image = node.fresh_metadata().await?;
    Ok(with_revision(&image, topic_view(&image, &TopicName::from(topic))?))
}

pub async fn delete<B: Backend>(
    State(node): State<B>,
    InPath(topic): InPath<String>,
) -> Result<WithRevision<StatusCode>, ApiError> {
    let image =
        change_metadata(&node, MetaCommand::DeleteTopic { name: TopicName::from(topic) }).await?;
    Ok(with_revision(&image, StatusCode::NO_CONTENT))
}

/// Returns the zones and weights of the partitions.
pub async fn layout<B: Backend>(
    State(node): State<B>,
    reader: Reader,
    InPath(topic): InPath<String>,
) -> ReadResult {
    let (image, name) = (node.fresh_metadata().await?, TopicName::from(topic));
    // A topic that does not exist has no layout either.
    let _exists = topic_view(&image, &name)?;
    let partitions = image.layouts.get(&name).map_or(0, |l| l.zones.len().max(l.weights.len()));
    let read = async move { Payload::json(&topic_layout(&image, &name)) };
    reader.respond(partitions * ITEM_BYTES, read).await
}

/// Replaces all zones and weights of a topic.
pub async fn put_layout<B: Backend>(
    State(node): State<B>,
    InPath(topic): InPath<String>,
    InBody(b, _claim): InBody<TopicLayout, LARGE_BODY_MAX>,
) -> Result<WithRevision<Json<TopicLayout>>, ApiError> {
    let name = TopicName::from(topic);
    // The layout takes far more memory than its lists, and on every node.
    let Json(TopicView { partitions, .. }) = topic_view(&*node.fresh_metadata().await?, &name)?;
    Layout::check_lengths(b.zones.len(), b.weights.len(), partitions)
        .map_err(BackendError::Meta)?;
    let layout = Layout {
        zones: b.zones.into_iter().map(|z| z.into_iter().collect()).collect(),
        weights: b.weights,
    };
    let image =
        change_metadata(&node, MetaCommand::SetLayout { name: name.clone(), layout }).await?;
    Ok(with_revision(&image, Json(topic_layout(&image, &name))))
}
fn topic_layout(image: &Metadata, name: &TopicName) -> TopicLayout {
    let l = image.layouts.get(name).cloned().unwrap_or_default().take();
    TopicLayout {
        zones: l.zones.into_iter().map(|z| z.into_iter().collect()).collect(),
        weights: l.weights,
    }
}

pub async fn list<B: Backend>(
    State(node): State<B>,
    reader: Reader,
    InQuery(q): InQuery<ListQuery>,
) -> Result<(OutdatedMark, ReadResult), ApiError> {
    if q.state.is_some() {
        return Err(ApiError::invalid_field("state", "topics have no state and no type"));
    }
    if q.kind.is_some() {
        return Err(ApiError::invalid_field("type", "topics have no state and no type"));
    }
    let mark = mark_if_outdated(&node, Replicas::Metadata);
    let image = node.served_metadata()?;
    let size = image.topics.len().min(PAGE_MAX) * ITEM_BYTES;
    let read = async move {
        let (prefix, after) = (q.prefix.unwrap_or_default(), q.page.unwrap_or_default());
        let topics = (image.topics.iter_from(&prefix.as_str().max(after.as_str()).into()))
            .filter(|(name, _)| name.as_str() != after)
            .take_while(|(name, _)| name.as_str().starts_with(&prefix))
            .map(|(name, facts)| view(&image, name, facts));
        Payload::json(&paginate(topics, |t| &t.topic, Some(image.revision)))
    };
    Ok((mark, reader.respond(size, read).await))
}

fn view(image: &Metadata, name: &TopicName, facts: &TopicMetadata) -> TopicView {
    TopicView {
        topic: name.to_string(),
        topic_id: hex128(facts.id),
        partitions: facts.partitions,
        upstream: image.upstream_topics.contains(name),
    }
}

fn topic_view(image: &Metadata, name: &TopicName) -> Result<Json<TopicView>, ApiError> {
    let facts = image.topics.get(name).ok_or_else(|| {
        ApiError::from(BackendError::Meta(MetaError::UnknownTopic { name: name.clone() }))
    })?;
    Ok(Json(view(image, name, facts)))
}
