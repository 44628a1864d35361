//! Tickets, which keep an abandoned attempt of an administrative change from taking effect later
//! (`safety.md` 50).

use super::{
    HttpClient, Method, Outgoing, Reply,
    failure::{ATTEMPT_TIMEOUT, Failure},
    nodes::Address,
};
use crate::clock::{self, Nanos};
use baton_api_types::{TicketResponse, code};
use std::time::Duration;

/// The pause between attempts to cancel a ticket.
const CANCEL_PAUSE: Duration = Duration::from_millis(100);

/// Where a request gets its tickets. None if it needs none. A member's commit needs none either,
/// but only its sender can tell it from an administrator's.
fn issuer(method: &Method, path: &str) -> Option<String> {
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let has = |parameter: &str| query.split('&').any(|given| given.starts_with(parameter));
    let segments: Vec<&str> = path.trim_start_matches('/').split('/').collect();
    match segments[..] {
        _ if method.is_safe() || has("dry_run=true") => None,
        // A leave.
        _ if has("assignment_revision=") => None,
        ["v1", "groups", _, "plan" | "tickets"] => None,
        ["v1", "groups", _, "members", _, "heartbeat"] => None,
        ["v1", "topics", _, ..] | ["v1", "groups", _, "config"] => Some("/v1/tickets".into()),
        ["v1", "groups", group, ..] => Some(format!("/v1/groups/{group}/tickets")),
        _ => None,
    }
}

/// None for a proxy's page. Only a node's explicit null means that the cluster has no tickets.
fn read_ticket(body: &[u8]) -> Option<TicketResponse> {
    let json: serde_json::Value = serde_json::from_slice(body).ok()?;
    json.get("ticket")?;
    serde_json::from_value(json).ok()
}

/// The tickets of one call.
pub(super) struct Tickets {
    issuer: String,
    /// The newest ticket, which the next one replaces.
    last: Option<String>,
    /// When it has certainly expired.
    expired_at: Nanos,
    /// An attempt with this ticket may still be on its way.
    is_unsettled: bool,
}

impl Tickets {
    /// None if the request needs no ticket.
    pub fn of(request: &Outgoing) -> Option<Tickets> {
        let issuer = issuer(&request.method, &request.path)?;
        Some(Tickets { issuer, last: None, expired_at: 0, is_unsettled: false })
    }

    /// The ticket for the next attempt. None if the cluster has no tickets.
    pub fn current(&self) -> Option<String> {
        self.last.clone()
    }

    /// Replaces the ticket with one that expires within `lifetime`. The error is the result of a
    /// request that has brought none.
    pub async fn replace(
        &mut self,
        http: &HttpClient,
        address: &Address,
        lifetime: Duration,
        timeout: Duration,
    ) -> Result<(), Result<Reply, Failure>> {
        // The margin covers the drift of both clocks.
        let valid_for_ms = (lifetime.as_millis() as u64 * 9 / 10).max(1);
        let body = serde_json::json!({"valid_for_ms": valid_for_ms, "replaces": self.last});
        let order = Outgoing::new(Method::POST, &self.issuer, Some(body.to_string().into()));
        let result = http.send(address, &order, timeout).await;
        http.record_result(address, &result);
        let reply = result.map_err(Err)?;
        let ticket = match reply.is_success() {
            true => match read_ticket(&reply.body) {
                Some(response) => response.ticket,
                None => return Err(Err(Failure::not_sent(address, "the response has no ticket"))),
            },
            // A mock server may lack the route.
            false if reply.problem().code == code::NOT_FOUND => None,
            false => return Err(Ok(reply)),
        };
        if ticket.is_none() && self.is_unsettled {
            return Err(Err(Failure::not_sent(address, "the node has not replaced the ticket")));
        }
        self.last = ticket;
        self.expired_at = clock::now().saturating_add(lifetime.as_nanos() as u64);
        self.is_unsettled = false;
        Ok(())
    }

    /// Notes the result of an attempt with the current ticket.
    pub fn note_attempt(&mut self, result: &Result<Reply, Failure>) {
        let is_open = result.as_ref().map_or_else(|f| f.is_uncertain, |reply| reply.status >= 500);
        self.is_unsettled = is_open && self.last.is_some();
    }

    /// Returns once no attempt of this call can be accepted: its ticket is settled, replaced or
    /// expired.
    pub async fn settle(mut self, http: &HttpClient) {
        let expired_at = self.expired_at;
        let left = || Duration::from_nanos(expired_at.saturating_sub(clock::now()));
        while self.is_unsettled && !left().is_zero() {
            let timeout = left().min(ATTEMPT_TIMEOUT);
            if self.replace(http, &http.target(), Duration::ZERO, timeout).await.is_err() {
                tokio::time::sleep(left().min(CANCEL_PAUSE)).await;
            }
        }
    }
}
