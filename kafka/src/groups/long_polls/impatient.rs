//! Members whose clients close the connection during a long poll, because they wait for less time
//! than others. Their heartbeats are answered at once for a while.

use super::locked;
use baton_coordinator::types::ids::MemberId;
use std::{
    collections::BTreeMap,
    sync::Mutex,
    time::{Duration, Instant},
};

/// One closed connection can have other reasons.
const CLOSED_MAX: u32 = 2;
/// A closed connection is forgotten after this time.
const FORGET_AFTER: Duration = Duration::from_secs(3_600);

#[derive(Debug, Default)]
pub struct ImpatientMembers(Mutex<Members>);

#[derive(Debug, Default)]
struct Members {
    /// How often each has closed its connection, and when it did so last.
    closed: BTreeMap<MemberId, (u32, Instant)>,
    swept: Option<Instant>,
}

impl ImpatientMembers {
    /// The client has closed the connection during a long poll of the member.
    pub fn add(&self, member: &MemberId, now: Instant) {
        let mut members = locked(&self.0);
        // Not at each call: a proxy that restarts closes thousands of connections at once.
        if members.swept.is_none_or(|at| now - at >= FORGET_AFTER) {
            members.swept = Some(now);
            members.closed.retain(|_, (_, last)| now - *last < FORGET_AFTER);
        }
        let (closed, last) = members.closed.entry(member.clone()).or_insert((0, now));
        (*closed, *last) = (*closed + 1, now);
    }

    /// The client has waited for nearly the whole time.
    pub fn remove(&self, member: &MemberId) {
        locked(&self.0).closed.remove(member);
    }

    /// Long polls resume after [`FORGET_AFTER`]: a proxy may have closed the member's connections.
    pub fn contains(&self, member: &MemberId, now: Instant) -> bool {
        let members = locked(&self.0);
        let found = members.closed.get(member);
        found.is_some_and(|(closed, last)| *closed >= CLOSED_MAX && now - *last < FORGET_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_gives_up_twice_gets_no_long_polls_for_a_while() {
        let (members, now, a) = (ImpatientMembers::default(), Instant::now(), "a".into());
        members.add(&a, now);
        assert!(!members.contains(&a, now));
        members.add(&a, now);
        assert!(members.contains(&a, now) && !members.contains(&"b".into(), now));
        assert!(!members.contains(&a, now + FORGET_AFTER));
        members.remove(&a);
        assert!(!members.contains(&a, now));
    }
}
