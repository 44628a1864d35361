//! Replay of the records about the partitions that members prepare. None changes the owner map.

use super::violation::*;
use crate::{
    records::*,
    types::{ids::*, state::*, upcoming::*},
};

pub(super) fn upcoming_changed(
    group: &mut Group,
    change: &UpcomingChanged,
    last_token: &mut u64,
) -> Result<(), Violation> {
    advance_token(change.revision.0, last_token)?;
    let member = member_mut(group, &change.member)?;
    if !member.profile.prepares {
        return Err(broken(format!("{} does not prepare partitions", change.member)));
    }
    member.assignment_revision = change.revision;
    for p in &change.dropped {
        member
            .upcoming
            .remove(p)
            .ok_or_else(|| missing(format!("{p}, upcoming at {}", change.member)))?;
    }
    let new = Preparation::new(change.revision);
    for p in &change.moves {
        let kept = member.upcoming.remove(p).unwrap_or(new);
        member.upcoming.moves.insert(p.clone(), Preparation { asked_at: change.revision, ..kept });
    }
    for p in &change.standbys {
        let kept = member.upcoming.remove(p).unwrap_or(new);
        member.upcoming.standbys.insert(p.clone(), kept);
    }
    Ok(())
}

pub(super) fn preparations_ended(
    group: &mut Group,
    ended: &PreparationsEnded,
) -> Result<(), Violation> {
    let member = member_mut(group, &ended.member)?;
    for (partitions, state) in
        [(&ended.prepared, Readiness::Prepared), (&ended.failed, Readiness::Failed)]
    {
        for p in partitions {
            let unknown = || missing(format!("{p}, upcoming at {}", ended.member));
            member.upcoming.get_mut(p).ok_or_else(unknown)?.state = state;
        }
    }
    Ok(())
}

/// A grant uses the prepared state. A member that gets a partition only until its next owner is
/// prepared stays its standby, and prepares it again after that.
pub(super) fn use_preparation(
    member: &mut Member,
    partition: &Partition,
    revision: AssignmentRevision,
) {
    member.upcoming.moves.remove(partition);
    if let Some(standby) = member.upcoming.standbys.get_mut(partition) {
        *standby = Preparation::new(revision);
    }
}

/// What members have prepared for these partitions does not count any more.
pub(super) fn void_preparations(group: &mut Group, partitions: &[Partition]) {
    let mut voided: Vec<(MemberId, Partition)> = Vec::new();
    let mut sorted: Vec<&Partition> = partitions.iter().collect();
    sorted.sort_unstable();
    for (id, m) in &group.members {
        let found: Vec<&Partition> = if m.upcoming.len() < sorted.len() {
            let own = m.upcoming.iter().map(|(p, ..)| p);
            own.filter(|p| sorted.binary_search(p).is_ok()).collect()
        } else {
            sorted.iter().copied().filter(|p| m.upcoming.get(p).is_some()).collect()
        };
        voided.extend(found.into_iter().map(|p| (id.clone(), p.clone())));
    }
    for (id, p) in voided {
        if let Some(x) = group.members.get_mut(&id).and_then(|m| m.upcoming.get_mut(&p)) {
            x.state = Readiness::Void;
        }
    }
}
