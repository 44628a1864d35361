//! Finds the heartbeats that only repeat what their process has just said.
//!
//! They are counted by process, because a proxy's connection carries those of many members.

use baton_coordinator::{
    command::{Command, Request},
    types::ids::Millis,
};
use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
};

/// In each second, a process may send the same heartbeat this often.
const FREE: u8 = 2;
/// The number of heartbeats that a second remembers. They take about 2 MiB.
const REMEMBERED_MAX: usize = 1 << 17;

/// The heartbeats of the current second.
#[derive(Debug, Default)]
pub struct Repetitions {
    second: Millis,
    counts: BTreeMap<u64, u8>,
}

impl Repetitions {
    /// Identifies the sender, revision and report of an HTTP member's heartbeat.
    pub fn fingerprint(request: &Request) -> Option<u64> {
        let Command::Heartbeat(h) = &request.command else { return None };
        let hasher = &mut DefaultHasher::new();
        (&request.group, &h.member, h.incarnation.0, h.epoch, h.assignment_revision.0).hash(hasher);
        (&h.owned, &h.give_up, h.leaving_ms.is_some(), h.hands_over).hash(hasher);
        h.prepared.keys().for_each(|partition| partition.hash(hasher));
        h.stalled.len().hash(hasher);
        Some(hasher.finish())
    }

    /// Counts a heartbeat, and returns whether it is one too many.
    pub fn is_excess(&mut self, fingerprint: u64, now: Millis) -> bool {
        if self.second != now / 1_000 || self.counts.len() == REMEMBERED_MAX {
            *self = Repetitions { second: now / 1_000, counts: BTreeMap::new() };
        }
        let count = self.counts.entry(fingerprint).or_default();
        *count = count.saturating_add(1);
        *count > FREE
    }
}
