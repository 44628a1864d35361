//! When a leader last heard from each HTTP process of a group (`safety.md` 49).
//!
//! Session timers cannot tell: commits and refused heartbeats do not renew them, and a removed
//! process has no session. The times are those of `LeaderState::lease_time`.

use crate::types::{ids::*, tombstones::fingerprint};
use std::collections::BTreeMap;

/// Longer than any silence that a decision asks about: three of the longest heartbeat intervals.
const KEEP_MS: Millis = 60_000;

#[derive(Clone)]
pub(super) struct LastHeard {
    /// By fingerprint. A collision only makes a dead process look alive.
    times: BTreeMap<u32, Millis>,
    pruned_at: Millis,
}

impl LastHeard {
    pub(super) const NEW: LastHeard = LastHeard { times: BTreeMap::new(), pruned_at: 0 };

    pub(super) fn note(&mut self, member: &MemberId, incarnation: Incarnation, at: Millis) {
        if at >= self.pruned_at + KEEP_MS {
            self.times.retain(|_, heard_at| at < *heard_at + KEEP_MS);
            self.pruned_at = at;
        }
        let last = self.times.entry(fingerprint(member, incarnation)).or_default();
        *last = at.max(*last);
    }

    pub(super) fn get(&self, member: &MemberId, incarnation: Incarnation) -> Option<Millis> {
        self.times.get(&fingerprint(member, incarnation)).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_processes_are_kept() {
        let mut heard = LastHeard::NEW;
        let member = MemberId::from("m");
        for second in 0..1_000 {
            heard.note(&member, Incarnation(second.into()), second * 1_000);
            let recent = second.saturating_sub(45);
            assert_eq!(heard.get(&member, Incarnation(recent.into())), Some(recent * 1_000));
            assert!(heard.times.len() <= 120);
        }
    }
}
