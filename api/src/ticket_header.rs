//! Passes the ticket of a request to the change that its handler sends (`safety.md` 50).
//!
//! The ticket is task-local instead of an argument, so that no handler can forget it.

use crate::{backend::Backend, error::ApiError};
use axum::extract::Request;
use baton_api_types::{Problem, TICKET_HEADER, code, parse_hex128};
use baton_coordinator::types::{change_tickets::ChangeTicket, encoding::FeatureLevel};

tokio::task_local! {
    static TICKET: Option<ChangeTicket>;
}

/// Runs a handler with the ticket of its request.
pub(crate) fn scope<F: Future>(
    ticket: Option<ChangeTicket>,
    handler: F,
) -> impl Future<Output = F::Output> {
    TICKET.scope(ticket, handler)
}

/// The ticket of the request that this task handles.
pub(crate) fn current_ticket() -> Option<ChangeTicket> {
    TICKET.try_with(|ticket| *ticket).ok().flatten()
}

pub(crate) fn ticket_of<B: Backend>(
    node: &B,
    request: &Request,
) -> Result<Option<ChangeTicket>, ApiError> {
    let header = request.headers().get(TICKET_HEADER);
    header.map(|text| parse(node, TICKET_HEADER, text.to_str().unwrap_or_default())).transpose()
}

/// Reads a ticket. A node that has not seen the feature level of tickets yet could not forward it.
pub(crate) fn parse<B: Backend>(
    node: &B,
    field: &str,
    text: &str,
) -> Result<ChangeTicket, ApiError> {
    let invalid = || ApiError::invalid_field(field, "a ticket has 32 hexadecimal digits");
    let ticket = parse_hex128(text).ok_or_else(invalid)?;
    if node.metadata().feature_level < FeatureLevel::V0_9 {
        return Err(not_enabled_yet());
    }
    Ok(ticket.into())
}

pub(crate) fn not_enabled_yet() -> ApiError {
    Problem::new(code::NOT_READY, "this node has not enabled tickets yet").after(200).into()
}
