//! The lease check that goes to the Raft thread with a proposal of offsets (`safety.md` 3).
//!
//! The responses to the commits in that entry then need no second trip to the thread.

use super::ShardDriver;
use baton_coordinator::{
    shard::Ticket,
    types::ids::{Millis, Term},
};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

/// An older check would soon expire, and each response would then need a check of its own.
const USABLE_FOR_MS: Millis = 30;

pub(super) struct ProposalCheck {
    term: Term,
    began: Millis,
    /// The last request that had arrived when the check began.
    last_ticket: Ticket,
    /// The number of leadership transfers when this node began to serve the term.
    transfers: u64,
    has_passed: Arc<AtomicBool>,
    /// How many more responses may leave at once. The others are paced like all responses.
    room: usize,
}

impl ProposalCheck {
    /// Whether a response may leave under this check. It then takes up room.
    fn cover(&mut self, ticket: Ticket, term: Term, transfers: u64, now: Millis) -> bool {
        let covers = ticket <= self.last_ticket
            && term == self.term
            && transfers == self.transfers
            && now < self.began + USABLE_FOR_MS
            && self.room > 0
            && self.has_passed.load(Ordering::Acquire);
        self.room -= usize::from(covers);
        covers
    }
}

impl ShardDriver {
    /// Returns the check, which must be polled together with the proposal.
    pub(super) fn begin_proposal_check(&mut self, term: Term) -> impl Future<Output = ()> + use<> {
        let (group, has_passed) = (self.group.clone(), Arc::<AtomicBool>::default());
        self.proposal_check = Some(ProposalCheck {
            term,
            began: self.clock.mono_ms(),
            last_ticket: Ticket(self.last_ticket),
            transfers: self.transfers_before,
            has_passed: has_passed.clone(),
            room: self.decided.batch_size(),
        });
        async move {
            let checked = group.check_lease().await;
            has_passed.store(checked.is_ok_and(|checked| checked == term), Ordering::Release);
        }
    }

    /// Returns when the last proposal's check began, if it covers the response to a commit.
    pub(super) fn use_proposal_check(
        &mut self,
        ticket: Ticket,
        term: Term,
        now: Millis,
    ) -> Option<Millis> {
        if self.lapsed_at.is_some() || self.decided.has_backlog() {
            return None;
        }
        let check = self.proposal_check.as_mut()?;
        check.cover(ticket, term, self.group.transfer_count(), now).then_some(check.began)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passed() -> ProposalCheck {
        ProposalCheck {
            term: 3,
            began: 100,
            last_ticket: Ticket(7),
            transfers: 1,
            has_passed: Arc::new(true.into()),
            room: 2,
        }
    }

    #[test]
    fn check_covers_only_requests_that_arrived_before_it() {
        assert!(passed().cover(Ticket(7), 3, 1, 100));
        assert!(!passed().cover(Ticket(8), 3, 1, 100));
    }

    #[test]
    fn check_covers_nothing_in_another_term_or_after_a_transfer() {
        assert!(!passed().cover(Ticket(7), 4, 1, 100));
        assert!(!passed().cover(Ticket(7), 3, 2, 100));
    }

    #[test]
    fn check_covers_nothing_before_it_has_passed_or_when_it_is_old() {
        let mut running = ProposalCheck { has_passed: Arc::default(), ..passed() };
        assert!(!running.cover(Ticket(7), 3, 1, 100));
        assert!(passed().cover(Ticket(7), 3, 1, 99 + USABLE_FOR_MS));
        assert!(!passed().cover(Ticket(7), 3, 1, 100 + USABLE_FOR_MS));
    }

    #[test]
    fn check_covers_one_batch_of_responses() {
        let mut check = passed();
        let covered = [8, 1, 2, 3].map(|ticket| check.cover(Ticket(ticket), 3, 1, 100));
        assert_eq!(covered, [false, true, true, false]);
    }
}
