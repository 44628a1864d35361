//! Adds the loading and failing partitions to heartbeats, while the coordinator accepts them.

use crate::{
    clock::{self, MS, Nanos},
    guard::{Guard, Table},
    machine::{Effect, MemberStateMachine, PreparationId},
    partition::Partition,
};
use baton_api_types::HeartbeatRequest;
use std::collections::{BTreeMap, BTreeSet};

/// The end of loading and a new failure cause a heartbeat. The delay batches partitions, and keeps
/// the long poll open while the handler starts, so that quick takeover notices a crash.
const HURRY_DELAY: Nanos = 50 * MS;
const HURRY_INTERVAL: Nanos = 250 * MS;

#[derive(Default)]
pub(crate) struct StallReporter {
    pub is_accepted: bool,
    /// When an extra heartbeat is due.
    pub due: Option<Nanos>,
    next_hurry: Nanos,
    /// Successful preparations, and the partitions of the next grant that use them.
    prepared: BTreeMap<Partition, u64>,
    warm: BTreeSet<Partition>,
}

impl StallReporter {
    pub fn note_prepared(&mut self, (partition, id): PreparationId, has_succeeded: bool) {
        self.prepared.extend(has_succeeded.then_some((partition, id)));
    }

    pub fn follow_preparations(&mut self, effect: &Effect) {
        let (Effect::Use(ids) | Effect::Discard(ids)) = effect else { return };
        for (partition, id) in ids {
            if self.prepared.remove(partition) == Some(*id) && matches!(effect, Effect::Use(_)) {
                self.warm.insert(partition.clone());
            }
        }
    }

    pub fn note_grants(&mut self, guards: &[Guard], prepares: bool) {
        for guard in guards {
            guard.note_grant(prepares && !self.warm.remove(guard.partition()));
        }
    }

    pub fn note_change(&mut self) {
        let at = clock::now().saturating_add(HURRY_DELAY).max(self.next_hurry);
        self.due = self.is_accepted.then_some(at);
    }

    pub fn hurry_if_due(&mut self, machine: &mut MemberStateMachine) {
        let now = clock::now();
        if self.due.take_if(|due| now >= *due).is_some() {
            self.next_hurry = now.saturating_add(HURRY_INTERVAL);
            machine.hurry_heartbeat(now);
        }
    }

    pub fn add_to(
        &mut self,
        request: &mut HeartbeatRequest,
        machine: &MemberStateMachine,
        table: &Table,
    ) {
        self.due = None;
        let report = table.stalls().report(|granted| machine.has_grant(granted), clock::now());
        if self.is_accepted && request.obeys_taken {
            request.stalled = report;
        }
    }
}
