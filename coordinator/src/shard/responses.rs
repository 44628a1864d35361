//! Responses to requests.

use super::{
    actions::Action,
    leader_state::PendingResponse,
    long_polls::long_poll_until,
    queued::{CommandSource, QueuedCommand},
};
use crate::{
    command::*,
    types::{config::Limits, state::*},
};
use std::{collections::VecDeque, sync::Arc};

pub(super) fn reply(
    out: &mut VecDeque<Action>,
    ticket: Option<Ticket>,
    result: Result<Response, GroupError>,
) {
    if let Some(ticket) = ticket {
        out.push_back(Action::Reply { ticket, result });
    }
}

/// A response that waits for its entry. None if nothing waits for the response. `g` is the group
/// after the decision.
pub(super) fn pending_response(
    w: &Arc<QueuedCommand>,
    g: Option<&Group>,
    limits: &Limits,
    result: Result<Response, GroupError>,
) -> Option<PendingResponse> {
    let CommandSource::Request(_) = &w.source else { return None };
    let long_poll = long_poll_until(w, g, limits, &result).map(|until| (Arc::clone(w), until));
    Some(PendingResponse { ticket: w.ticket?, group: w.group.clone(), long_poll, result })
}

pub(super) fn is_heartbeat(response: &Response) -> bool {
    matches!(response, Response::Heartbeat(_) | Response::ConsumerGroupHeartbeat(_))
}
