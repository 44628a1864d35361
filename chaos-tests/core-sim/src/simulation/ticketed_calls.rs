//! An administrator who uses tickets, as the libraries do (`safety.md` 50).
//!
//! Each call sets one offset to the call's number, and starts after the previous call has returned.
//! The network delays and duplicates the attempts, yet the offset must never go back.

use super::{clients::offset_to_commit, *};
use baton_coordinator::{
    records::{LogEntry, Record},
    types::change_tickets::{ChangeTicket, TicketOrder},
};

const GROUP: &str = "ticketed";
/// The time limit of a request.
const ATTEMPT_MS: Ms = 1_500;
const ATTEMPTS_PER_CALL: u32 = 3;
/// The share of requests that the network holds back, and for how long at most.
const HELD_PCT: u64 = 25;
const HELD_MS: Ms = 8_000;

pub(super) struct TicketedAdmin {
    rng: Rng,
    /// The number of the current call.
    number: i64,
    attempts: u32,
    /// The newest ticket of the current call.
    ticket: Option<ChangeTicket>,
    /// The request whose response it waits for.
    awaited: Option<usize>,
    /// When it stops waiting, and acts again.
    acts_at: Ms,
    /// The highest number in the log.
    applied: i64,
}

impl TicketedAdmin {
    /// Half of the strict runs have one, and half of the others.
    pub(super) fn of(seed: u64) -> Option<TicketedAdmin> {
        (seed % 4 >= 2).then_some(TicketedAdmin {
            rng: Rng(seed ^ 0x71c7),
            number: 1,
            attempts: 0,
            ticket: None,
            awaited: None,
            acts_at: 0,
            applied: 0,
        })
    }

    fn begin_next_call(&mut self) {
        self.number += 1;
        self.attempts = 0;
        self.ticket = None;
    }

    pub(super) fn check_entry(&mut self, entry: &LogEntry) -> CheckResult {
        let batches = entry.batches.iter().filter(|batch| batch.group.as_str() == GROUP);
        for record in batches.flat_map(|batch| &batch.records) {
            let Record::Offset(commit) = record else { continue };
            let (number, applied) = (commit.committed.offset, self.applied);
            if number < applied {
                let text = format!("an attempt of call {number} took effect after call {applied}");
                return violation("linearizable", text);
            }
            self.applied = number;
        }
        Ok(())
    }
}

impl Simulation {
    /// Starts the next attempt once the last one has succeeded or timed out.
    pub(super) fn ticketed_calls(&mut self) {
        let Some(admin) = self.ticketed_admin.as_mut().filter(|a| a.acts_at <= self.now) else {
            return;
        };
        if admin.attempts == ATTEMPTS_PER_CALL {
            // The last ticket has expired by now.
            self.event_counts.hit("call with a ticket given up");
            admin.begin_next_call();
        }
        admin.attempts += 1;
        let order = TicketOrder { valid_for_ms: ATTEMPT_MS * 9 / 10, replaces: admin.ticket };
        self.send_ticketed(Command::IssueTicket(order), None);
    }

    pub(super) fn deliver_to_ticketed_admin(
        &mut self,
        call: usize,
        result: &Result<Response, GroupError>,
    ) {
        if *result == Err(GroupError::TicketExpired) {
            self.event_counts.hit("late attempt refused");
        }
        let Some(admin) = self.ticketed_admin.as_mut().filter(|a| a.awaited == Some(call)) else {
            return;
        };
        admin.awaited = None;
        match result {
            Ok(Response::TicketIssued(ticket)) => {
                admin.ticket = Some(*ticket);
                let offsets = vec![offset_to_commit(Partition::new("a", 0), admin.number)];
                self.send_ticketed(
                    Command::Commit(Commit { member: None, offsets }),
                    Some(*ticket),
                );
            }
            Ok(_) => {
                admin.begin_next_call();
                admin.acts_at = self.now + admin.rng.below(ATTEMPT_MS);
            }
            // A quick retry leaves the earlier ticket unexpired, so only its replacement protects.
            Err(_) if admin.attempts < ATTEMPTS_PER_CALL => admin.acts_at = self.now,
            Err(_) => {}
        }
    }

    fn send_ticketed(&mut self, command: Command, ticket: Option<ChangeTicket>) {
        let call = self.new_call(None, command);
        self.calls[call].group = GROUP.into();
        self.calls[call].change_ticket = ticket;
        let Some(admin) = &mut self.ticketed_admin else { return };
        admin.awaited = Some(call);
        admin.acts_at = self.now + ATTEMPT_MS;
        let node = admin.rng.pct(30).then(|| admin.rng.below(3) as usize);
        let longest = if admin.rng.pct(50) { HELD_MS } else { ATTEMPT_MS };
        let held_ms = admin.rng.pct(HELD_PCT).then(|| admin.rng.below(longest));
        let is_duplicated = admin.rng.pct(50);
        let soon = self.now + TICK;
        let Some(held_ms) = held_ms else {
            return self.schedule(soon, Event::Request { node, call });
        };
        let mut held = call;
        if is_duplicated {
            self.schedule(soon, Event::Request { node, call });
            held = self.copy_call(call);
        } else if held_ms < ATTEMPT_MS {
            // A proxy reports a failure, and still delivers the request.
            let reason = "a proxy has failed".into();
            let result = Err(GroupError::Unavailable { reason });
            self.schedule(soon, Event::Response { call, result });
        }
        if soon + held_ms < self.plan.chaos_ms + 5_000 {
            self.schedule(soon + held_ms, Event::Request { node, call: held });
        }
    }
}
