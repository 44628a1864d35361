//! Tickets, which keep a delayed attempt of an administrative change from taking effect.

use serde::{Deserialize, Serialize};

/// Request header with the ticket of an administrative change.
pub const TICKET_HEADER: &str = "x-baton-ticket";

/// Body of `POST /v1/groups/{group}/tickets` and `POST /v1/tickets`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TicketRequest {
    /// How long the ticket is valid. Choose less than the time limit of the attempt.
    pub valid_for_ms: u64,
    /// The ticket of the previous attempt, which becomes invalid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<String>,
}

/// A ticket for one attempt of an administrative change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TicketResponse {
    /// The value for the x-baton-ticket header. Null only from a node of 0.9 whose own upgrade is
    /// unfinished: send the change without the header.
    pub ticket: Option<String>,
}
