//! Warm hand-over: the partitions that the member prepares while others own them, and its own
//! partitions that it keeps until others have prepared them.

use super::{
    Effect, HeartbeatTicket, MemberStateMachine, Phase, assignment::granted_topics,
    statements::REASON_CHARS,
};
use crate::{
    clock::{MS, Nanos},
    partition::Partition,
};
use baton_api_types::{HeartbeatResponse, Prepared};
use std::collections::{BTreeMap, BTreeSet};

/// The reports in one heartbeat. The server refuses more than 1,000, or a body above 1 MiB.
const REPORTS_MAX: usize = 400;

/// A partition, and the id of its preparation.
pub type PreparationId = (Partition, u64);

/// A partition to prepare.
#[derive(Clone, Debug, PartialEq)]
pub struct Preparation {
    pub partition: Partition,
    pub id: u64,
    pub key: Option<String>,
    pub value: Option<String>,
    /// No move waits for it.
    pub is_standby: bool,
    /// The address of the member that works on the partition.
    pub from: Option<String>,
}

struct Entry {
    preparation: Preparation,
    topic_id: String,
    /// `Effect::Prepare` has named it. That waits while the member still has the partition.
    has_started: bool,
}

struct Report {
    id: u64,
    error: Option<String>,
    /// The number of the last heartbeat that contained it.
    sent_in: u64,
}

#[derive(Default)]
pub(super) struct Upcoming {
    entries: BTreeMap<Partition, Entry>,
    /// What the coordinator has not accepted yet.
    reports: BTreeMap<Partition, Report>,
    pub hand_over: Option<HandOver>,
}

/// The member stops, and works until its successors are prepared.
#[derive(Clone, Copy)]
pub(super) struct HandOver {
    /// When it stops waiting for them.
    pub until: Nanos,
    /// When the process ends at the latest.
    works_until: Nanos,
}

impl Upcoming {
    /// The reports for the heartbeat with this number.
    pub fn send_reports(&mut self, ticket: u64) -> Vec<Prepared> {
        let send = |(p, report): (&Partition, &mut Report)| {
            report.sent_in = ticket;
            let (topic, error) = (p.topic.clone(), report.error.clone());
            Prepared { topic, partition: p.partition, id: report.id, error }
        };
        self.reports.iter_mut().take(REPORTS_MAX).map(send).collect()
    }
}

impl MemberStateMachine {
    /// Reports that a preparation has succeeded, or why it has failed. It can still succeed after a
    /// failure. Does nothing if the preparation was used or discarded.
    pub fn prepared(&mut self, (p, id): &PreparationId, error: Option<&str>, now: Nanos) {
        let entry = self.upcoming.entries.get(p);
        if entry.is_some_and(|e| e.has_started && e.preparation.id == *id) {
            let error = error.map(|text| text.chars().take(REASON_CHARS).collect());
            self.upcoming.reports.insert(p.clone(), Report { id: *id, error, sent_in: 0 });
            self.report_news(now);
        }
    }

    /// Like [`leave_within`](Self::leave_within), but keeps each partition until its next owner is
    /// prepared. It waits no longer when only `finish_ms` of the `ms` are left.
    pub fn hand_over(&mut self, ms: u64, finish_ms: u64, now: Nanos) {
        let after = |ms: u64| now.saturating_add(ms.saturating_mul(MS));
        let until = after(ms.saturating_sub(finish_ms));
        self.upcoming.hand_over = Some(HandOver { until, works_until: after(ms) });
        self.discard_preparations();
        self.continue_hand_over(now);
        if self.upcoming.hand_over.is_some() {
            self.report_news(now);
        }
    }

    /// Leaves if the hand-over has nothing to wait for any more.
    pub(super) fn continue_hand_over(&mut self, now: Nanos) {
        let Some(HandOver { until, works_until }) = self.upcoming.hand_over else { return };
        let waits = now < until
            && self.phase == Phase::Joined
            && self.statements.are_accepted
            && self.owned.has_active();
        if !waits {
            self.leave_within(works_until.saturating_sub(now) / MS, now);
        }
    }

    /// Takes the preparations of a response with a newer assignment, before its grants are applied.
    pub(super) fn take_upcoming(&mut self, r: &HeartbeatResponse) {
        let mut old = std::mem::take(&mut self.upcoming.entries);
        old.retain(|_, e| e.has_started);
        let used = take_granted(&mut old, r);
        let mut urgent = Vec::new();
        for t in r.upcoming.iter().filter(|_| self.upcoming.hand_over.is_none()) {
            for x in &t.partitions {
                let partition = Partition::new(t.topic.clone(), x.partition);
                let is_same =
                    |e: &Entry| e.preparation.id == x.id && e.is_for(&t.topic_id, &x.key, &x.value);
                let kept = remove_if(&mut old, &partition, is_same);
                let preparation = Preparation {
                    partition: partition.clone(),
                    id: x.id,
                    key: x.key.clone(),
                    value: x.value.clone(),
                    is_standby: x.standby,
                    from: x.from.clone(),
                };
                if !x.standby && kept.as_ref().is_some_and(|e| e.preparation.is_standby) {
                    urgent.push(preparation.clone());
                }
                let (topic_id, has_started) = (t.topic_id.clone(), kept.is_some());
                self.unsettled.extend((!has_started).then(|| partition.clone()));
                self.upcoming
                    .entries
                    .insert(partition, Entry { preparation, topic_id, has_started });
            }
        }
        let Upcoming { entries, reports, .. } = &mut self.upcoming;
        reports.retain(|p, _| entries.get(p).is_some_and(|e| e.has_started));
        self.emit(Effect::Discard, ids(old));
        self.emit(Effect::Use, ids(used));
        urgent.sort_by(|a, b| a.partition.cmp(&b.partition));
        self.emit(Effect::Prepare, urgent);
    }

    /// Starts the preparations of these partitions, unless the member has them.
    pub(super) fn start_preparations(&mut self, partitions: &BTreeSet<Partition>) {
        let mut started = Vec::new();
        for p in partitions {
            let Some(e) = self.upcoming.entries.get_mut(p) else { continue };
            if !e.has_started && !self.owned.contains(p) && !self.assignment.contains_key(p) {
                e.has_started = true;
                started.push(e.preparation.clone());
            }
        }
        self.emit(Effect::Prepare, started);
    }

    /// The member is no successor any more. A join ends all preparations at the coordinator too.
    pub(super) fn discard_preparations(&mut self) {
        let mut entries = std::mem::take(&mut self.upcoming.entries);
        entries.retain(|_, e| e.has_started);
        self.upcoming.reports.clear();
        self.emit(Effect::Discard, ids(entries));
    }

    /// The coordinator has accepted the reports in this heartbeat.
    pub(super) fn note_accepted_reports(&mut self, ticket: HeartbeatTicket, now: Nanos) {
        self.upcoming.reports.retain(|_, report| report.sent_in != ticket.number);
        if !self.upcoming.reports.is_empty() {
            self.report_news(now);
        }
    }
}

impl Entry {
    /// A topic can be created again, and the number of a key can get another name or value.
    fn is_for(&self, topic_id: &str, key: &Option<String>, value: &Option<String>) -> bool {
        self.topic_id == topic_id
            && self.preparation.key == *key
            && self.preparation.value == *value
    }
}

/// Removes and returns the entries whose partitions the response grants.
fn take_granted(
    entries: &mut BTreeMap<Partition, Entry>,
    r: &HeartbeatResponse,
) -> BTreeMap<Partition, Entry> {
    let mut granted = BTreeMap::new();
    if entries.is_empty() {
        return granted;
    }
    for t in granted_topics(r) {
        for x in &t.partitions {
            let p = Partition::new(t.topic.clone(), x.partition);
            let entry = remove_if(entries, &p, |e| e.is_for(&t.topic_id, &x.key, &x.value));
            granted.extend(entry.map(|e| (p, e)));
        }
    }
    granted
}

fn remove_if(
    entries: &mut BTreeMap<Partition, Entry>,
    p: &Partition,
    condition: impl Fn(&Entry) -> bool,
) -> Option<Entry> {
    if entries.get(p).is_some_and(condition) { entries.remove(p) } else { None }
}

fn ids(entries: BTreeMap<Partition, Entry>) -> Vec<PreparationId> {
    entries.into_iter().map(|(p, e)| (p, e.preparation.id)).collect()
}
