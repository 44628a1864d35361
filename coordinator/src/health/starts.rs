//! Whether the handlers of a pool can start. From a failed start until a successful one, only one
//! working partition may move: the *probe*.

use super::{PROOF_MS, START_MS};
use crate::types::{ids::*, shared_map::SharedMap, state::*};

#[derive(Clone, Debug, Default)]
pub(super) struct Starts {
    /// The newest grant that has failed, and how long it took to fail. None if a grant that is at
    /// least as new works.
    failed: Option<(AssignmentRevision, Millis)>,
    /// The grant by which each member may prove that handlers start, and when it was first seen.
    watched: SharedMap<MemberId, (FencingToken, Millis)>,
    /// The probe, and the grant under which it worked.
    pub probe: Option<(Partition, FencingToken)>,
}

/// The time since a grant or a join. None after a restore, while revisions are ahead of the clock.
pub fn age_ms(revision: AssignmentRevision, wall_ms: u64) -> Option<Millis> {
    let at_ms = revision.0 / 1_000;
    (at_ms <= wall_ms + PROOF_MS).then(|| wall_ms.saturating_sub(at_ms))
}

impl Starts {
    pub fn are_failing(&self) -> bool {
        self.failed.is_some()
    }

    pub fn note_failure(&mut self, grant: &Grant, wall_ms: u64) {
        let took_ms = age_ms(grant.granted_at, wall_ms).filter(|ms| *ms < START_MS).unwrap_or(0);
        self.failed = self.failed.max(Some((grant.granted_at, took_ms)));
    }

    /// Notes the grants that a member is working on.
    pub fn note_working<'a>(
        &mut self,
        id: &MemberId,
        grants: impl Iterator<Item = (&'a Partition, &'a Grant)>,
        now: Millis,
        wall_ms: u64,
    ) {
        let Some((failed_at, took_ms)) = self.failed else { return };
        let is_probe = |p: &Partition, x: &Grant| {
            self.probe.as_ref().is_some_and(|old| old.0 == *p && old.1 != x.token)
        };
        let proofs = grants.filter(|(p, x)| x.granted_at >= failed_at || is_probe(p, x));
        let Some((_, grant)) = proofs.min_by_key(|(_, x)| x.token) else {
            return self.forget(id);
        };
        let since = self.watched.get(id).filter(|x| x.0 == grant.token).map_or(now, |x| x.1);
        self.watched.insert(id.clone(), (grant.token, since));
        let age_ms = age_ms(grant.granted_at, wall_ms).unwrap_or(now - since);
        // The member may have received a recent grant late.
        if age_ms >= took_ms + PROOF_MS && (age_ms >= START_MS || now >= since + PROOF_MS) {
            // If a later start has failed, another probe follows.
            let failed = self.failed.filter(|_| grant.granted_at < failed_at);
            *self = Starts { failed, ..Starts::default() };
        }
    }

    pub fn forget(&mut self, id: &MemberId) {
        self.watched.remove(id);
    }

    /// A probe does not count if its move was called off, or if it was suspended or removed.
    pub fn has_probe(&self, group: &Group) -> bool {
        self.probe.as_ref().is_some_and(|(p, token)| {
            group.is_assignable(p)
                && (group.working_member(p).is_none() || group.owners[p].token != *token)
        })
    }
}
