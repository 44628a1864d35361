//! The table behind the guards of a member.

use super::{Cell, Guard, Lease, OffsetStore, Stalls};
use crate::{
    clock::{self, Nanos},
    keys::Key,
    meter::{Metering, Rates},
    offsets::Offsets,
    partition::{Granted, Partition},
};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

/// The grants of a member.
pub(crate) struct Table {
    lease: Arc<Lease>,
    closed: AtomicBool,
    cells: Mutex<BTreeMap<Partition, Arc<Cell>>>,
    /// The partitions of the keys in `cells`. Do not lock `cells` while this is locked.
    keys: Mutex<BTreeMap<Arc<str>, Partition>>,
}

impl Table {
    pub fn new(group: &str, fences: bool, offsets: Arc<Offsets>) -> Table {
        let lease = Lease::new(group, fences, OffsetStore::Cluster(offsets));
        Table {
            lease: Arc::new(lease),
            closed: AtomicBool::new(false),
            cells: Mutex::default(),
            keys: Mutex::default(),
        }
    }
    fn guard_of(&self, partition: &Partition, cell: &Arc<Cell>) -> Guard {
        Guard { partition: partition.clone(), cell: cell.clone(), lease: self.lease.clone() }
    }
    /// The guard of a partition that the listener knows.
    pub fn guard(&self, partition: &Partition) -> Option<Guard> {
        let cells = self.cells();
        let cell = cells.get(partition).filter(|cell| cell.open.load(SeqCst))?;
        Some(self.guard_of(partition, cell))
    }
    pub fn key_guard(&self, key: &str) -> Option<Guard> {
        let partition = self.keys().get(key).cloned()?;
        self.guard(&partition).filter(|guard| guard.key() == Some(key))
    }
    /// What the log calls a grant that is not stopped yet.
    pub fn name(&self, (p, token): &Granted) -> String {
        let cells = self.cells();
        let key = cells.get(p).filter(|cell| cell.token == *token).and_then(|c| c.key.as_ref());
        key.map_or_else(|| p.to_string(), |key| key.name.to_string())
    }
    /// As [`name`](Self::name), with the tokens.
    pub fn names(&self, granted: &[Granted]) -> Vec<(String, u64)> {
        granted.iter().map(|g| (self.name(g), g.1)).collect()
    }
    /// The guards of all partitions that the listener knows.
    pub fn guards(&self) -> Vec<Guard> {
        let cells = self.cells();
        let open = cells.iter().filter(|(_, cell)| cell.open.load(SeqCst));
        open.map(|(p, cell)| self.guard_of(p, cell)).collect()
    }
    pub fn metering(&self) -> &Metering {
        &self.lease.metering
    }
    pub fn stalls(&self) -> MutexGuard<'_, Stalls> {
        self.lease.stalls()
    }
    /// Returns once a partition has finished loading or begun to fail since the last call returned.
    pub async fn stalls_changed(&self) {
        self.lease.stall_notify.notified().await;
    }
    /// The load since the last call, for each partition that is worked on.
    pub fn take_loads(&self, now: Nanos) -> Vec<(Partition, Rates)> {
        let cells = self.cells();
        let all = cells.iter().map(|(p, cell)| (p, cell.open.load(SeqCst), cell.meter.take(now)));
        all.filter(|(_, is_open, _)| *is_open).map(|(p, _, rates)| (p.clone(), rates)).collect()
    }
    /// When the lease expires.
    pub fn deadline(&self) -> Nanos {
        self.lease.deadline.load(SeqCst).saturating_sub(clock::jumps())
    }
    /// As [`Guard::granted_until`], for the whole lease.
    pub fn granted_until(&self) -> Nanos {
        self.lease.deadline.load(SeqCst).saturating_sub(self.lease.jumps_at_renewal.load(SeqCst))
    }
    /// A heartbeat that was sent after so many jumps of the wall clock has renewed the lease.
    pub fn note_renewal(&self, jumps: Nanos) {
        self.lease.jumps_at_renewal.store(jumps, SeqCst);
    }
    /// `deadline` includes the wall clock's jumps that the driver has counted.
    pub fn renew(&self, deadline: Nanos) {
        self.lease.deadline.store(deadline, SeqCst);
    }
    /// Adds grants. Their guards are only for `on_assigned`, until [`open`](Self::open).
    pub fn grant(
        &self,
        granted: &[Granted],
        key_of: impl Fn(&Granted) -> Option<Key>,
    ) -> Vec<Guard> {
        let mut cells = self.cells();
        granted
            .iter()
            .map(|grant @ (p, token)| {
                let key = key_of(grant);
                self.keys().extend(key.as_ref().map(|key| (key.name.clone(), p.clone())));
                let cell = Cell::new(*token, key, Nanos::MAX, self.closed.load(SeqCst));
                if let Some(old) = cells.insert(p.clone(), cell.clone()) {
                    old.stop();
                }
                self.guard_of(p, &cell)
            })
            .collect()
    }
    /// `on_assigned` has returned: the member hands out guards of these grants.
    pub fn open(&self, guards: &[Guard]) {
        guards.iter().for_each(|g| g.cell.open.store(true, SeqCst));
    }
    /// The listener cannot prepare or stop the partitions. Their guards are invalid from now on, but
    /// the member keeps the grants.
    pub fn suspend(&self, guards: &[Guard]) {
        guards.iter().for_each(|g| g.cell.stop());
    }
    /// A new guard for another attempt to prepare a partition. None if the member has lost it.
    pub fn reissue(&self, (partition, token): &Granted) -> Option<Guard> {
        let mut cells = self.cells();
        let cell = cells.get_mut(partition).filter(|cell| cell.token == *token)?;
        cell.stop();
        *cell = Cell::new(*token, cell.key.clone(), cell.cap.load(SeqCst), false);
        Some(self.guard_of(partition, cell))
    }
    /// `on_revoked` begins: the member hands out no more guards of these grants. Existing guards
    /// stay valid. Returns the guards for the callback.
    pub fn close(&self, granted: &[Granted]) -> Vec<Guard> {
        let cells = self.cells();
        let current = |(p, token): &Granted| {
            let cell = cells.get(p).filter(|cell| cell.token == *token)?;
            cell.close();
            Some(self.guard_of(p, cell))
        };
        granted.iter().filter_map(current).collect()
    }
    /// Tells the work to end, without waiting for the program's runtime.
    pub fn begin_release(&self, granted: &[Granted]) {
        let cells = self.cells();
        let current = |(p, token): &Granted| cells.get(p).filter(|cell| cell.token == *token);
        granted.iter().filter_map(current).for_each(|cell| cell.begin_release());
    }
    /// Whether a guard of a present grant has seen the deadline pass since the last call.
    pub fn take_lapse(&self) -> bool {
        self.lease.has_lapsed.swap(false, SeqCst)
            && self.cells().values().any(|cell| cell.lapsed.load(SeqCst))
    }
    /// The active grants whose handlers have made no progress since this time. Their progress timeouts
    /// start again.
    pub fn take_stalled(&self, since: Nanos, now: Nanos) -> Vec<Guard> {
        let restart = |last| (last < since).then_some(now);
        let is_stalled = |cell: &Cell| {
            !cell.requests().is_releasing
                && cell.progressed.try_update(SeqCst, SeqCst, restart).is_ok()
        };
        let cells = self.cells();
        cells.iter().filter(|(_, c)| is_stalled(c)).map(|(p, c)| self.guard_of(p, c)).collect()
    }
    pub fn cap(&self, granted: &Granted, at: Nanos) {
        if let Some(cell) = self.cells().get(&granted.0).filter(|c| c.token == granted.1) {
            cell.cap.store(at, SeqCst);
        }
    }
    pub fn stop(&self, granted: &[Granted]) {
        let mut cells = self.cells();
        for (p, token) in granted {
            if cells.get(p).is_some_and(|c| c.token == *token)
                && let Some(cell) = cells.remove(p)
            {
                cell.stop();
                let mut keys = self.keys();
                // The key may have returned under another number.
                if let Some(key) = cell.key.as_ref().filter(|key| keys.get(&key.name) == Some(p)) {
                    keys.remove(&key.name);
                }
            }
        }
    }
    /// Stops all grants, present and future. Returns those that were active.
    pub fn stop_all(&self) -> Vec<Granted> {
        let mut cells = self.cells();
        self.closed.store(true, SeqCst);
        std::mem::take(&mut *cells)
            .into_iter()
            .map(|(p, cell)| {
                cell.stop();
                (p, cell.token)
            })
            .collect()
    }
    fn keys(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, Partition>> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }
    fn cells(&self) -> MutexGuard<'_, BTreeMap<Partition, Arc<Cell>>> {
        self.cells.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{credentials::Credentials, http::HttpClient, offsets::Identity};

    #[test]
    fn a_renewal_does_not_revive_a_guard_that_has_failed() {
        let http = HttpClient::new(vec!["unused:1".into()], &Credentials::default()).unwrap();
        let identity = Identity { member_id: "m".into(), incarnation: 1, commit_seq: 0 };
        let table = Table::new("g", true, Arc::new(Offsets::new("g", http, identity)));
        let granted = [(Partition::new("t", 0), 5)];
        let guard = table.grant(&granted, |_| None).remove(0);
        assert!(guard.check().is_err());
        table.renew(Nanos::MAX);
        assert!(guard.check().is_err() && table.take_lapse());
        // A guard of a grant that has ended says nothing about the present lease.
        table.renew(0);
        table.stop(&granted);
        assert!(guard.check().is_err() && !table.take_lapse());
    }
}
