//! Decides when a group takes a snapshot for the sake of its log, and when it purges the log.

use std::time::Duration;

use tokio::time::Instant;

/// A leader postpones a purge while it is sending the entries. If it steps down meanwhile, openraft
/// resumes the purge only after the next snapshot. A follower requests one after this time.
const PURGE_TIMEOUT: Duration = Duration::from_secs(2);

/// The state of a group's log.
#[derive(Clone, Copy)]
pub(super) struct LogFacts {
    pub applied: u64,
    pub snapshot: u64,
    pub purged: u64,
    pub appended_bytes: u64,
    /// The group pins old segments, or has too many entries in memory.
    pub is_pinning: bool,
    pub is_leader: bool,
}

#[derive(Debug, PartialEq)]
pub(super) struct Actions {
    pub purge: bool,
    pub snapshot: bool,
}

#[derive(Default)]
pub(super) struct Compaction {
    /// Position of the newest snapshot, and roughly the number of bytes appended before it.
    snapshot: u64,
    bytes_before: u64,
    /// Bytes appended when a snapshot was requested because the log was too large or too old. The
    /// entries before that snapshot are purged.
    requested_at: Option<u64>,
    /// When the purge up to the newest snapshot was first requested.
    purging_since: Option<Instant>,
}

impl Compaction {
    /// `limit` is the number of bytes that may be appended between two snapshots.
    pub(super) fn next(&mut self, log: LogFacts, limit: u64, now: Instant) -> Actions {
        let mut purge = log.is_pinning;
        if log.snapshot != self.snapshot {
            let requested_at = self.requested_at;
            purge |= requested_at.is_some();
            let bytes_before = requested_at.unwrap_or(log.appended_bytes);
            *self = Compaction { snapshot: log.snapshot, bytes_before, ..Compaction::default() };
        }
        purge &= log.snapshot > log.purged;
        let is_overdue = purge && now >= *self.purging_since.get_or_insert(now) + PURGE_TIMEOUT;
        let is_too_large = log.appended_bytes - self.bytes_before > limit;
        let is_too_old = log.is_pinning && (!purge || is_overdue && !log.is_leader);
        let snapshot =
            !self.awaits_snapshot() && log.applied > log.snapshot && (is_too_large || is_too_old);
        if snapshot {
            self.requested_at = Some(log.appended_bytes);
        }
        Actions { purge, snapshot }
    }

    pub(super) fn awaits_snapshot(&self) -> bool {
        self.requested_at.is_some()
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    #[test]
    fn former_leader_takes_a_snapshot_to_resume_its_postponed_purge() {
        let (mut compaction, start) = (Compaction::default(), Instant::now());
        let mut next = |log, seconds| {
            let actions = compaction.next(log, u64::MAX, start + Duration::from_secs(seconds));
            (actions.purge, actions.snapshot)
        };
        let mut log = LogFacts {
            applied: 14,
            snapshot: 12,
            purged: 0,
            appended_bytes: 0,
            is_pinning: true,
            is_leader: true,
        };
        assert_eq!([next(log, 0), next(log, 5)], [(true, false); 2], "a leader resumes it itself");
        log.is_leader = false;
        assert_eq!([next(log, 6), next(log, 7)], [(true, true), (true, false)]);
        (log.snapshot, log.applied) = (14, 15);
        assert_eq!([next(log, 8), next(log, 9)], [(true, false); 2], "the next purge has its time");
        log.purged = 14;
        assert_eq!(next(log, 10), (false, true), "it still pins a segment");
    }
}
