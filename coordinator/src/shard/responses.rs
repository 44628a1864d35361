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

/// A response that waits for its entry. None if nothing waits for the response. `group` is the group
/// after the decision.
pub(super) fn pending_response(
    queued: &Arc<QueuedCommand>,
    group: Option<&Group>,
    limits: &Limits,
    result: Result<Response, GroupError>,
) -> Option<PendingResponse> {
    let CommandSource::Request(_) = &queued.source else { return None };
    let long_poll =
        long_poll_until(queued, group, limits, &result).map(|until| (Arc::clone(queued), until));
    Some(PendingResponse { ticket: queued.ticket?, group: queued.group.clone(), long_poll, result })
}

pub(super) fn is_heartbeat(response: &Response) -> bool {
    matches!(response, Response::Heartbeat(_) | Response::ConsumerGroupHeartbeat(_))
}
