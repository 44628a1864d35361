//! A member that lists only the partitions that are stopping, or receives only its new grants.
//! Members choose the two independently.

use super::*;
use baton_checkers::state::KnownGrants;

#[derive(Clone, Debug, Default)]
pub struct Differences {
    asks: bool,
    has_short_reports: bool,
    /// The last response accepts the field.
    are_accepted: bool,
    /// A count was wrong, so the member waits for its whole assignment.
    doubts: bool,
    /// The newest assignment.
    known: KnownGrants,
    /// What the last response has led to, for the checker.
    pub derived: Option<(AssignmentRevision, KnownGrants)>,
}

impl Differences {
    /// Consecutive processes get all combinations.
    pub(super) fn of_process(number: u128) -> Self {
        let (asks, has_short_reports) = (!number.is_multiple_of(3), number.is_multiple_of(2));
        Differences { asks, has_short_reports, ..Differences::default() }
    }

    pub(super) fn forget(&mut self) {
        self.known.clear();
    }

    /// The assignment after a newer response.
    fn apply(&self, v: &HeartbeatView) -> KnownGrants {
        let mut known = if v.granted.is_some() { self.known.clone() } else { KnownGrants::new() };
        known.retain(|p, _| !v.pending_revocation.contains(p) && !v.taken.contains(p));
        for (p, token) in v.grants() {
            let sent = v.values.get(&p.partition).filter(|_| p.topic.is_keys());
            let old = self.known.get(p).filter(|(old, _)| old == token);
            let value = sent.or(old.and_then(|(_, value)| value.as_ref()));
            known.insert(p.clone(), (*token, value.cloned()));
        }
        known
    }
}

impl HttpMember {
    pub(super) fn shorten(&self, mut h: Heartbeat) -> Heartbeat {
        let Differences { asks, has_short_reports, are_accepted, doubts, .. } = self.differences;
        h.differences = h.obeys_taken && asks && are_accepted && !doubts;
        if let Some(owned) = h.owned.as_mut().filter(|_| h.obeys_taken && has_short_reports) {
            let kept = self.working().filter(|(p, token)| self.target.get(*p) == Some(token));
            kept.for_each(|(p, _)| _ = owned.remove(p));
        }
        h
    }

    /// The response with its whole assignment. None if the member must discard it.
    pub(super) fn complete(&mut self, v: &HeartbeatView) -> Option<HeartbeatView> {
        let (d, mut whole) = (&mut self.differences, v.clone());
        d.are_accepted = v.accepts_differences;
        if v.assignment_revision.0 <= self.received || v.assignment.is_none() && v.granted.is_none()
        {
            return Some(whole);
        }
        let known = d.apply(v);
        // A zombie can miss that a partition was taken and then released.
        d.derived = (!self.zombie).then(|| (v.assignment_revision, known.clone()));
        d.doubts = v.assignment_count.is_some_and(|count| count != known.len() as u64);
        if d.doubts {
            return None;
        }
        whole.assignment = Some(known.iter().map(|(p, (token, _))| (p.clone(), *token)).collect());
        d.known = known;
        Some(whole)
    }
}
