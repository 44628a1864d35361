//! Changes of topics and settings, and their current revision.

use crate::{
    backend::{Backend, BackendError},
    error::ApiError,
    limits::{TIMEOUT_MS, time_limits},
    ticket_header::current_ticket,
};
use baton_api_types::META_REVISION_HEADER;
use baton_coordinator::types::topics::{MetaCommand, Metadata};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// A response with the revision of the change. A client that sends it as `min_meta_revision` reads
/// its own change.
pub(crate) type WithRevision<T> = ([(&'static str, String); 1], T);
pub(crate) fn with_revision<T>(image: &Metadata, response: T) -> WithRevision<T> {
    ([(META_REVISION_HEADER, image.revision.to_string())], response)
}

/// Changes topics or settings and waits until this node has applied the change, so that the next
/// request to this node reads it.
pub(crate) async fn change_metadata<B: Backend>(
    node: &B,
    command: MetaCommand,
) -> Result<Arc<Metadata>, ApiError> {
    let change = async {
        let revision = node.change_metadata(command, current_ticket()).await?;
        loop {
            let image = node.metadata();
            if image.revision >= revision {
                return Ok(image);
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let limit = Duration::from_millis(TIMEOUT_MS);
    let result = tokio::time::timeout(limit, change).await;
    result.map_err(|_| timed_out("the change was not confirmed", TIMEOUT_MS))?
}

/// The revision of all acknowledged changes, and what is left of the request's timeout, in ms.
pub(crate) async fn current_revision<B: Backend>(
    node: &B,
    timeout_ms: Option<u64>,
) -> Result<(u64, u64), ApiError> {
    let ((budget_ms, limit), began) = (time_limits(timeout_ms, 0), Instant::now());
    let too_late = || timed_out("nothing was changed, because the topics were not read", budget_ms);
    let image =
        tokio::time::timeout(limit, node.fresh_metadata()).await.map_err(|_| too_late())??;
    match limit.saturating_sub(began.elapsed()).as_millis() as u64 {
        0 => Err(too_late()),
        left_ms => Ok((image.revision, left_ms)),
    }
}

fn timed_out(what: &str, limit_ms: u64) -> ApiError {
    let reason = format!("{what} within {limit_ms} ms");
    BackendError::Unavailable { reason, leader_http: None, retry_after_ms: 200 }.into()
}
