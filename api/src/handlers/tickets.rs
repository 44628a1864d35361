//! Handlers that issue tickets for administrative changes (`safety.md` 50).

use crate::{
    backend::Backend,
    error::ApiError,
    extract::{InBody, InPath},
    group_request::request_group,
    json::Json,
    ticket_header::{not_enabled_yet, parse},
};
use axum::extract::State;
use baton_api_types::{TicketRequest, TicketResponse, hex128};
use baton_coordinator::{
    command::{Command, Response},
    types::{
        change_tickets::{ChangeTicket, TicketOrder},
        encoding::FeatureLevel,
    },
};

pub async fn for_group<B: Backend>(
    State(node): State<B>,
    InPath(group): InPath<String>,
    InBody(request, _claim): InBody<TicketRequest>,
) -> Result<Json<TicketResponse>, ApiError> {
    let Some(order) = order(&node, request)? else { return Ok(response(None)) };
    match request_group(&node, group, Command::IssueTicket(order), None).await? {
        Response::TicketIssued(ticket) => Ok(response(Some(ticket))),
        _ => Err(ApiError::unexpected_response()),
    }
}

pub async fn for_metadata<B: Backend>(
    State(node): State<B>,
    InBody(request, _claim): InBody<TicketRequest>,
) -> Result<Json<TicketResponse>, ApiError> {
    let Some(order) = order(&node, request)? else { return Ok(response(None)) };
    Ok(response(Some(node.metadata_ticket(order).await?)))
}

/// None while a leader may run a version without tickets.
fn order<B: Backend>(node: &B, request: TicketRequest) -> Result<Option<TicketOrder>, ApiError> {
    let replaces = request.replaces.map(|text| parse(node, "replaces", &text)).transpose()?;
    match node.metadata().feature_level {
        level if level >= FeatureLevel::V0_9 => {
            Ok(Some(TicketOrder { valid_for_ms: request.valid_for_ms, replaces }))
        }
        // A new cluster has such a level for a moment.
        level if level < FeatureLevel::OLDEST_SERVED => Err(not_enabled_yet()),
        _ => Ok(None),
    }
}

fn response(ticket: Option<ChangeTicket>) -> Json<TicketResponse> {
    Json(TicketResponse { ticket: ticket.map(|ticket| hex128(ticket.into())) })
}
