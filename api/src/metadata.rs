//! Changes of topics and settings.

use crate::{
    backend::{Backend, BackendError},
    error::ApiError,
    limits::TIMEOUT_MS,
    ticket_header::current_ticket,
};
use baton_api_types::META_REVISION_HEADER;
use baton_coordinator::types::topics::{MetaCommand, Metadata};
use std::{sync::Arc, time::Duration};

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
    let timed_out = || BackendError::Unavailable {
        reason: format!("the change was not confirmed within {TIMEOUT_MS} ms"),
        leader_http: None,
        retry_after_ms: 200,
    };
    tokio::time::timeout(Duration::from_millis(TIMEOUT_MS), change)
        .await
        .unwrap_or_else(|_| Err(timed_out().into()))
}
