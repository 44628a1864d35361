//! Passes the ticket of a request to the change that its handler sends (`safety.md` 50).
//!
//! The ticket is task-local instead of an argument, so that no handler can forget it.

use crate::error::ApiError;
use axum::extract::Request;
use baton_api_types::{TICKET_HEADER, parse_hex128};
use baton_coordinator::types::change_tickets::ChangeTicket;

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

pub(crate) fn ticket_of(request: &Request) -> Result<Option<ChangeTicket>, ApiError> {
    let header = request.headers().get(TICKET_HEADER);
    header.map(|text| parse(TICKET_HEADER, text.to_str().unwrap_or_default())).transpose()
}

pub(crate) fn parse(field: &str, text: &str) -> Result<ChangeTicket, ApiError> {
    let invalid = || ApiError::invalid_field(field, "a ticket has 32 hexadecimal digits");
    parse_hex128(text).map(ChangeTicket::from).ok_or_else(invalid)
}
