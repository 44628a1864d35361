//! Replay of the records about the partitions that members prepare. None changes the owner map.

use super::violation::*;
use crate::{
    records::*,
    types::{ids::*, state::*, upcoming::*},
};

pub(super) fn upcoming_changed(
    g: &mut Group,
    r: &UpcomingChanged,
    last_token: &mut u64,
) -> Result<(), Violation> {
    advance_token(r.revision.0, last_token)?;
    let m = member_mut(g, &r.member)?;
    if !m.profile.prepares {
        return Err(broken(format!("{} does not prepare partitions", r.member)));
    }
    m.assignment_revision = r.revision;
    for p in &r.dropped {
        m.upcoming.remove(p).ok_or_else(|| missing(format!("{p}, upcoming at {}", r.member)))?;
    }
    let new = Preparation::new(r.revision);
    for p in &r.moves {
        let kept = m.upcoming.remove(p).unwrap_or(new);
        m.upcoming.moves.insert(p.clone(), Preparation { asked_at: r.revision, ..kept });
    }
    for p in &r.standbys {
        let kept = m.upcoming.remove(p).unwrap_or(new);
        m.upcoming.standbys.insert(p.clone(), kept);
    }
    Ok(())
}

pub(super) fn preparations_ended(g: &mut Group, r: &PreparationsEnded) -> Result<(), Violation> {
    let m = member_mut(g, &r.member)?;
    for (partitions, state) in [(&r.prepared, Readiness::Prepared), (&r.failed, Readiness::Failed)]
    {
        for p in partitions {
            let unknown = || missing(format!("{p}, upcoming at {}", r.member));
            m.upcoming.get_mut(p).ok_or_else(unknown)?.state = state;
        }
    }
    Ok(())
}

/// A grant uses the prepared state. A member that gets a partition only until its next owner is
/// prepared stays its standby, and prepares it again after that.
pub(super) fn use_preparation(m: &mut Member, p: &Partition, revision: AssignmentRevision) {
    m.upcoming.moves.remove(p);
    if let Some(standby) = m.upcoming.standbys.get_mut(p) {
        *standby = Preparation::new(revision);
    }
}

/// What members have prepared for these partitions does not count any more.
pub(super) fn void_preparations(g: &mut Group, partitions: &[Partition]) {
    let mut voided: Vec<(MemberId, Partition)> = Vec::new();
    let mut sorted: Vec<&Partition> = partitions.iter().collect();
    sorted.sort_unstable();
    for (id, m) in &g.members {
        let found: Vec<&Partition> = if m.upcoming.len() < sorted.len() {
            let own = m.upcoming.iter().map(|(p, ..)| p);
            own.filter(|p| sorted.binary_search(p).is_ok()).collect()
        } else {
            sorted.iter().copied().filter(|p| m.upcoming.get(p).is_some()).collect()
        };
        voided.extend(found.into_iter().map(|p| (id.clone(), p.clone())));
    }
    for (id, p) in voided {
        if let Some(x) = g.members.get_mut(&id).and_then(|m| m.upcoming.get_mut(&p)) {
            x.state = Readiness::Void;
        }
    }
}
