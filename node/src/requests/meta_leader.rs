//! Requests that this node executes as the leader of the meta group.

use crate::{
    messages::peer::{PeerRequest, PeerResponse},
    raft_group::META,
    replica::state_machine::{decode_meta_reply, encode_meta},
    state::inner::Inner,
};
use baton_coordinator::types::{
    change_tickets::{ChangeTicket, TicketOrder},
    ids::Term,
    topics::{MetaCommand, MetaError},
};
use std::time::Duration;

impl Inner {
    /// Executes a request for the leader of the meta group.
    pub async fn execute_meta(&self, request: &PeerRequest) -> PeerResponse {
        let executed = match request {
            PeerRequest::Meta(command) => return self.propose_meta(command, None).await,
            PeerRequest::MetaWithTicket(command, ticket) => {
                return self.propose_meta(command, Some(*ticket)).await;
            }
            PeerRequest::MetaTicket(order) => {
                self.issue_meta_ticket(*order).await.map(PeerResponse::Ticket)
            }
            PeerRequest::MetaRevision => {
                let confirmed = self.confirm_meta_leadership().await;
                confirmed.map(|_| PeerResponse::Meta(Ok(self.meta.image().revision)))
            }
            _ => Err("the request is not for the meta group: report this as a bug".into()),
        };
        executed.unwrap_or_else(PeerResponse::NotExecuted)
    }

    /// Proposes a metadata change. Returns the committed result, which can be a refusal.
    async fn propose_meta(
        &self,
        command: &MetaCommand,
        ticket: Option<ChangeTicket>,
    ) -> PeerResponse {
        let Some(group) = self.group(META) else {
            return PeerResponse::NotExecuted("this node is starting".into());
        };
        if group.no_quorum_has_space() {
            // Final, so that the caller gets the reason now.
            let reason = format!("{}. Nothing was changed", group.describe_full_disks());
            return PeerResponse::OutcomeUnknown(reason);
        }
        if !self.has_served_level() && !matches!(command, MetaCommand::RaiseFeatureLevel { .. }) {
            return PeerResponse::NotExecuted("the cluster is raising its feature level".into());
        }
        let propose = async {
            // Held until Raft has queued the change, so that no later change overtakes it.
            let mut tickets = self.meta_tickets.lock().await;
            if ticket.is_some_and(|ticket| !tickets.redeem(ticket, None, self.now())) {
                return Err(MetaError::TicketExpired);
            }
            let image = self.meta.image();
            image.check_level(command).and(self.budget.check_metadata(command))?;
            let payload = encode_meta(image.feature_level, command);
            // Waiting changes must not keep outdated images in memory.
            drop(image);
            let term = ticket.map(|ticket| ticket.term);
            Ok(group.propose_in_order(payload, term, || drop(tickets)).await)
        };
        match tokio::time::timeout(Duration::from_secs(4), propose).await {
            Ok(Ok(Ok((_, reply)))) => decode_meta_reply(&reply)
                .map_or_else(PeerResponse::OutcomeUnknown, PeerResponse::Meta),
            Ok(Ok(Err(e))) if e.outcome_unknown => PeerResponse::OutcomeUnknown(e.to_string()),
            Ok(Ok(Err(e))) => PeerResponse::NotExecuted(e.to_string()),
            Ok(Err(refusal)) => PeerResponse::Meta(Err(refusal)),
            Err(_) => PeerResponse::OutcomeUnknown("the metadata change timed out".into()),
        }
    }

    /// Only a confirmed leader may issue a ticket: the one that it replaces could otherwise still
    /// be valid at a newer leader.
    async fn issue_meta_ticket(&self, order: TicketOrder) -> Result<ChangeTicket, String> {
        let term = self.confirm_meta_leadership().await?;
        let tickets = tokio::time::timeout(Duration::from_secs(1), self.meta_tickets.lock()).await;
        let mut tickets =
            tickets.map_err(|_| "earlier metadata changes are waiting for the log")?;
        Ok(tickets.issue(term, None, order, self.now()))
    }

    /// Waits until this node has applied every change that was committed before this call. Returns
    /// the term in which it leads.
    async fn confirm_meta_leadership(&self) -> Result<Term, String> {
        let group = self.group(META).ok_or("this node is starting")?;
        match tokio::time::timeout(Duration::from_secs(1), group.barrier()).await {
            Ok(confirmed) => confirmed.map_err(|e| e.to_string()),
            Err(_) => Err("a majority of the nodes did not respond in time".into()),
        }
    }
}
