//! Handlers of `/v1/nodes`: add, replace, remove and drain nodes.

use crate::{
    backend::Backend,
    error::ApiError,
    extract::{InBody, InPath},
    json::Json,
};
use axum::{extract::State, http::StatusCode};
use baton_api_types::{NodeChangeResponse, NodeRequest, code};
use baton_node::NodeChange;

/// Adds a node, or lets it replace another one.
pub async fn put<B: Backend>(
    State(node): State<B>,
    InPath(id): InPath<u64>,
    InBody(request, _claim): InBody<NodeRequest>,
) -> Result<Json<NodeChangeResponse>, ApiError> {
    let port = request.peer.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    if port.is_none_or(|p| p == 0) || id == 0 {
        return Err(ApiError::invalid_field("peer", "expected host:port, and a node id from 1"));
    }
    change(&node, NodeChange { add: Some((id, request.peer)), remove: request.replaces }).await
}

/// Removes a node.
pub async fn delete<B: Backend>(
    State(node): State<B>,
    InPath(id): InPath<u64>,
) -> Result<Json<NodeChangeResponse>, ApiError> {
    change(&node, NodeChange { add: None, remove: Some(id) }).await
}

async fn change<B: Backend>(
    node: &B,
    change: NodeChange,
) -> Result<Json<NodeChangeResponse>, ApiError> {
    let status = node.change_nodes(change).await?.map_err(refused)?;
    Ok(Json(NodeChangeResponse { done: status.done, detail: status.detail }))
}

/// Starts to transfer all leaderships of a node to others, for example before its machine restarts.
pub async fn drain<B: Backend>(
    State(node): State<B>,
    InPath(id): InPath<u64>,
) -> Result<StatusCode, ApiError> {
    node.set_draining(id, true).await?.map_err(refused)?;
    Ok(StatusCode::NO_CONTENT)
}

/// Lets a drained node accept leaderships again.
pub async fn cancel_drain<B: Backend>(
    State(node): State<B>,
    InPath(id): InPath<u64>,
) -> Result<StatusCode, ApiError> {
    node.set_draining(id, false).await?.map_err(refused)?;
    Ok(StatusCode::NO_CONTENT)
}

fn refused(reason: String) -> ApiError {
    ApiError::new(code::INVALID_REQUEST, reason)
}
