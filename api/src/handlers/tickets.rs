//! Handlers that issue tickets for administrative changes (`safety.md` 50).

use crate::{
    backend::Backend,
    error::ApiError,
    extract::{InBody, InPath},
    group_request::request_group,
    json::Json,
    ticket_header::parse,
};
use axum::extract::State;
use baton_api_types::{Problem, TicketRequest, TicketResponse, code, hex128};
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
    let order = order(&node, request)?;
    match request_group(&node, group, Command::IssueTicket(order), None).await? {
        Response::TicketIssued(ticket) => Ok(response(ticket)),
        _ => Err(ApiError::unexpected_response()),
    }
}

pub async fn for_metadata<B: Backend>(
    State(node): State<B>,
    InBody(request, _claim): InBody<TicketRequest>,
) -> Result<Json<TicketResponse>, ApiError> {
    let order = order(&node, request)?;
    Ok(response(node.metadata_ticket(order).await?))
}

fn order<B: Backend>(node: &B, request: TicketRequest) -> Result<TicketOrder, ApiError> {
    let replaces = request.replaces.map(|text| parse("replaces", &text)).transpose()?;
    // A new cluster has such a level for a moment.
    if node.metadata().feature_level < FeatureLevel::OLDEST_SERVED {
        let problem = Problem::new(code::NOT_READY, "this node has not enabled tickets yet");
        return Err(problem.after(200).into());
    }
    Ok(TicketOrder { valid_for_ms: request.valid_for_ms, replaces })
}

fn response(ticket: ChangeTicket) -> Json<TicketResponse> {
    Json(TicketResponse { ticket: Some(hex128(ticket.into())) })
}
