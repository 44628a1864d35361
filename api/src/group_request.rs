//! Requests to the leader of a group.

use crate::{
    backend::Backend,
    caller::Caller,
    error::ApiError,
    limits::{LARGE_READ_TIMEOUT_MS, TIMEOUT_MS_MAX, time_limits},
    ticket_header::current_ticket,
};
use baton_api_types::MetaQuery;
use baton_coordinator::{
    command::{Command, Request, Response},
    types::ids::GroupId,
};
use baton_node::is_in_large_read;

/// Sends a command to a group and waits for the response.
pub(crate) async fn request_group<B: Backend>(
    node: &B,
    group: String,
    command: Command,
    timeout_ms: Option<u64>,
) -> Result<Response, ApiError> {
    send(node, request(group, command), timeout_ms).await
}

/// Like `request_group`, with the authenticated sender for the history of the group.
pub(crate) async fn request_group_as<B: Backend>(
    caller: &Caller,
    node: &B,
    group: String,
    command: Command,
) -> Result<Response, ApiError> {
    let principal = caller.authenticated_name().map(String::from);
    send(node, Request { principal, ..request(group, command) }, None).await
}

/// Like `request_group_as`, with the longest time limit, for a command that may be large.
pub(crate) async fn request_group_slowly<B: Backend>(
    caller: &Caller,
    node: &B,
    group: String,
    command: Command,
) -> Result<Response, ApiError> {
    let principal = caller.authenticated_name().map(String::from);
    send(node, Request { principal, ..request(group, command) }, Some(TIMEOUT_MS_MAX)).await
}

/// As `request_group`, but the leader must know the revision of topics and settings in `q`.
pub(crate) async fn request_group_at<B: Backend>(
    node: &B,
    group: String,
    command: Command,
    q: MetaQuery,
    timeout_ms: Option<u64>,
) -> Result<Response, ApiError> {
    let min_meta_revision = q.min_meta_revision.unwrap_or(0);
    send(node, Request { min_meta_revision, ..request(group, command) }, timeout_ms).await
}

fn request(group: String, command: Command) -> Request {
    let change_ticket = current_ticket().filter(|_| command.is_administrative_change());
    Request { change_ticket, ..Request::new(GroupId::from(group), command) }
}

async fn send<B: Backend>(
    node: &B,
    request: Request,
    timeout_ms: Option<u64>,
) -> Result<Response, ApiError> {
    let timeout_ms = timeout_ms.or(is_in_large_read().then_some(LARGE_READ_TIMEOUT_MS));
    let (budget_ms, deadline) = time_limits(timeout_ms, 0);
    let response = node.request(Request { budget_ms: Some(budget_ms), ..request }, deadline).await;
    Ok(response?)
}
