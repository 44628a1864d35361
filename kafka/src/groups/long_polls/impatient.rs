//! Members whose connection closed during or after a long poll. Their client may have timed out,
//! because its link is slow or its timeout short, so their heartbeats are answered at once for a
//! while.

use super::locked;
use baton_coordinator::types::ids::MemberId;
use std::{
    collections::BTreeMap,
    sync::Mutex,
    time::{Duration, Instant},
};

/// One closed connection can have other reasons, so the first pause is short.
const FIRST_PAUSE: Duration = Duration::from_secs(60);
const LONGEST_PAUSE: Duration = Duration::from_secs(3_600);

#[derive(Debug, Default)]
pub struct ImpatientMembers(Mutex<Members>);

#[derive(Debug, Default)]
struct Members {
    /// When each member's last pause began, and its length.
    pauses: BTreeMap<MemberId, (Instant, Duration)>,
    swept: Option<Instant>,
}

impl ImpatientMembers {
    /// Pauses the member's long polls, for longer if they have just resumed.
    pub fn add(&self, member: &MemberId, now: Instant) {
        let mut members = locked(&self.0);
        let is_recent = |(began, length): &(Instant, Duration)| now - *began < 2 * *length;
        // Not at each call: a proxy that restarts closes thousands of connections at once.
        if members.swept.is_none_or(|at| now - at >= FIRST_PAUSE) {
            members.swept = Some(now);
            members.pauses.retain(|_, pause| is_recent(pause));
        }
        let last = members.pauses.get(member).copied().filter(is_recent);
        let length = last.map_or(FIRST_PAUSE, |(_, length)| LONGEST_PAUSE.min(8 * length));
        members.pauses.insert(member.clone(), (now, length));
    }

    pub fn contains(&self, member: &MemberId, now: Instant) -> bool {
        locked(&self.0).pauses.get(member).is_some_and(|(began, length)| now - *began < *length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_while_a_client_keeps_giving_up() {
        let (members, mut now, a) = (ImpatientMembers::default(), Instant::now(), "a".into());
        for (calm_s, pause_s) in [(0, 60), (5, 480), (5, 3_600), (5, 3_600), (3_600, 60)] {
            now += Duration::from_secs(calm_s);
            members.add(&a, now);
            assert!(!members.contains(&"b".into(), now));
            now += Duration::from_secs(pause_s);
            assert!(members.contains(&a, now - Duration::from_secs(1)), "{pause_s}");
            assert!(!members.contains(&a, now), "{pause_s}");
        }
    }
}
