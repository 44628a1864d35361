//! Heartbeats that a client has sent again while the first one still waits for its decision.
//!
//! A client repeats a join or a heartbeat if no response arrives in time. If every copy were
//! decided by itself, a shard that is slow because many members join would become slower with every
//! retry. So a copy takes the place of the earlier request in the queue, and both get the same
//! response.

use super::{actions::Now, queued::QueuedCommand};
use crate::{command::*, types::ids::*};
use std::{collections::BTreeMap, sync::Arc};

/// The heartbeats that wait for a response, without long polls.
#[derive(Clone, Default)]
pub(super) struct HeartbeatCopies {
    waiting: BTreeMap<Ticket, WaitingHeartbeat>,
    /// The last heartbeat of each member that is not a copy, until it is decided.
    undecided: BTreeMap<(GroupId, MemberId), Ticket>,
}

#[derive(Clone)]
struct WaitingHeartbeat {
    member: (GroupId, MemberId),
    /// The last copy, and when it arrived.
    request: Request,
    arrived: Millis,
    copies: Vec<Ticket>,
}

impl HeartbeatCopies {
    /// Takes a request that has arrived. Returns true if it is a copy and must not be queued.
    pub(super) fn add(&mut self, ticket: Ticket, request: &Request, now: Now) -> bool {
        let Some(member) = sender(&request.command) else { return false };
        let member = (request.group.clone(), member.clone());
        let (request, arrived) = (request.clone(), now.mono_ms);
        if let Some(first) = self.undecided.get(&member).and_then(|t| self.waiting.get_mut(t))
            && is_copy(&first.request, &request)
        {
            first.copies.push(ticket);
            (first.request, first.arrived) = (request, arrived);
            return true;
        }
        self.undecided.insert(member.clone(), ticket);
        self.waiting
            .insert(ticket, WaitingHeartbeat { member, request, arrived, copies: Vec::new() });
        false
    }

    /// The queued command with the time limit and the arrival of its last copy. The lease in the
    /// response starts when that copy was sent, so the session must not start before it arrived
    /// (`safety.md` 10).
    pub(super) fn latest(&self, w: &Arc<QueuedCommand>) -> Arc<QueuedCommand> {
        match w.ticket.and_then(|ticket| self.waiting.get(&ticket)) {
            Some(first) if !first.copies.is_empty() => Arc::new(QueuedCommand {
                arrived: first.arrived,
                budget_ms: first.request.budget_ms,
                ..(**w).clone()
            }),
            _ => Arc::clone(w),
        }
    }

    /// The command is decided. A later copy is a new request: a removal that was decided in between
    /// would count its hold from an earlier time (`safety.md` 12).
    pub(super) fn close(&mut self, w: &QueuedCommand) {
        if let Some(ticket) = w.ticket
            && let Some(first) = self.waiting.get(&ticket)
            && self.undecided.get(&first.member) == Some(&ticket)
        {
            self.undecided.remove(&first.member);
        }
    }

    /// A request gets its response. Returns the copies that get the same one.
    pub(super) fn finish(&mut self, ticket: Ticket) -> Vec<Ticket> {
        let Some(first) = self.waiting.remove(&ticket) else { return Vec::new() };
        if self.undecided.get(&first.member) == Some(&ticket) {
            self.undecided.remove(&first.member);
        }
        first.copies
    }
}

/// The member that sends a join or a heartbeat. The joins of classic members are not included:
/// their responses wait for the other members, and a copy replaces the earlier join.
fn sender(command: &Command) -> Option<&MemberId> {
    match command {
        Command::Heartbeat(h) if h.wait_ms == 0 => Some(&h.member),
        Command::ConsumerGroupHeartbeat(h) if h.epoch >= 0 && !h.member.as_str().is_empty() => {
            Some(&h.member)
        }
        Command::StreamsHeartbeat(h) if h.epoch >= 0 => Some(&h.member),
        _ => None,
    }
}

/// Whether both requests are equal except for their time limit, and for the id that the server has
/// generated for members without one.
fn is_copy(a: &Request, b: &Request) -> bool {
    let same_command = match (&a.command, &b.command) {
        (Command::ConsumerGroupHeartbeat(a), Command::ConsumerGroupHeartbeat(b)) => {
            **a == ConsumerHeartbeat { made_id: a.made_id.clone(), ..(**b).clone() }
        }
        (a, b) => a == b,
    };
    same_command && a.min_meta_revision == b.min_meta_revision
}
