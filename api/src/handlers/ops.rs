//! Routes for operators: cluster state, health and the OpenAPI document.

use crate::{
    backend::Backend,
    caller::Caller,
    error::ApiError,
    json::Json,
    payload::Payload,
    reader::{ReadResult, Reader},
};
use axum::{Extension, extract::State};
use baton_api_types::{ClusterView, Problem, Whoami, code};
use serde_json::Value;

pub async fn cluster<B: Backend>(State(node): State<B>, caller: Caller) -> Json<ClusterView> {
    Json(caller.filter_cluster(node.cluster()))
}

/// The principal of the request.
pub async fn whoami(caller: Caller) -> Json<Whoami> {
    Json(caller.whoami())
}

/// Succeeds while the process runs.
pub async fn healthz() -> &'static str {
    "ok\n"
}

/// Succeeds while the node can serve requests.
pub async fn readyz<B: Backend>(State(node): State<B>) -> Result<&'static str, ApiError> {
    node.ready().map_err(|why| ApiError::from(Problem::new(code::NOT_READY, why).after(1_000)))?;
    Ok("ready\n")
}

/// Builds the OpenAPI document, which describes all handlers and therefore knows them.
#[derive(Clone, Copy)]
pub struct Document(pub fn() -> Value);

pub async fn openapi(
    Extension(Document(document)): Extension<Document>,
    reader: Reader,
) -> ReadResult {
    const SIZE: usize = 256 << 10;
    reader.respond(SIZE, async move { Payload::json(&document()) }).await
}
