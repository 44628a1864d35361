//! One-use tickets for administrative changes (`safety.md` 50).
//!
//! A client fetches a ticket for each attempt of a change, and the new ticket replaces the one of
//! the previous attempt. The leader queues a change only if it still has the ticket, so a delayed
//! attempt is refused. Tickets live in the leader's memory. Forgetting one is always safe, and
//! costs its client a round trip.

use super::ids::{GroupId, Millis, Term};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How many tickets a leader keeps. With the longest group ids, they take less than 2 MiB.
pub const CHANGE_TICKETS_MAX: usize = 4_096;

/// Permits one attempt of an administrative change. No two leaders issue the same ticket, because
/// it contains the term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ChangeTicket {
    pub term: Term,
    pub number: u64,
}

impl From<ChangeTicket> for u128 {
    fn from(ticket: ChangeTicket) -> u128 {
        u128::from(ticket.term) << 64 | u128::from(ticket.number)
    }
}

impl From<u128> for ChangeTicket {
    fn from(id: u128) -> ChangeTicket {
        ChangeTicket { term: (id >> 64) as Term, number: id as u64 }
    }
}

/// Asks a leader for a ticket.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct TicketOrder {
    pub valid_for_ms: Millis,
    /// The ticket of the call's previous attempt.
    pub replaces: Option<ChangeTicket>,
}

#[derive(Clone, Debug)]
struct Issued {
    /// None for topics and settings. Tickets are easy to guess, so a client must not be able to use
    /// up those of another team's group.
    group: Option<GroupId>,
    expires_at: Millis,
}

/// The unused tickets of one Raft group.
#[derive(Clone, Debug, Default)]
pub struct ChangeTickets {
    unused: BTreeMap<ChangeTicket, Issued>,
    last_number: u64,
}

impl ChangeTickets {
    /// Issues a ticket, and forgets the one that it replaces. If the table is full, the oldest
    /// ticket makes room.
    pub fn issue(
        &mut self,
        term: Term,
        group: Option<&GroupId>,
        order: TicketOrder,
        now: Millis,
    ) -> ChangeTicket {
        if let Some(replaced) = order.replaces {
            self.redeem(replaced, group, now);
        }
        if self.unused.len() >= CHANGE_TICKETS_MAX {
            self.unused.pop_first();
        }
        self.last_number += 1;
        let ticket = ChangeTicket { term, number: self.last_number };
        let expires_at = now.saturating_add(order.valid_for_ms);
        self.unused.insert(ticket, Issued { group: group.cloned(), expires_at });
        ticket
    }

    /// Uses up a ticket. Returns whether it was valid.
    pub fn redeem(&mut self, ticket: ChangeTicket, group: Option<&GroupId>, now: Millis) -> bool {
        self.unused.get(&ticket).is_some_and(|issued| issued.group.as_ref() == group)
            && self.unused.remove(&ticket).is_some_and(|issued| now < issued.expires_at)
    }

    /// Forgets all tickets. Their numbers are not used again.
    pub fn clear(&mut self) {
        self.unused.clear();
    }
}
