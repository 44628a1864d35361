//! Replay of the records that change who owns a partition.

use super::{keys::free_removed_keys, upcoming::use_preparation, violation::*};
use crate::{
    records::*,
    types::{ids::*, shared_map::SharedMap, state::*},
};

/// One step of reconciliation. Released partitions leave the owner map before others are granted.
pub(super) fn reconciled(
    group: &mut Group,
    reconciled: &Reconciled,
    last_token: &mut u64,
) -> Result<(), Violation> {
    if reconciled.epoch > group.target_epoch {
        return Err(Violation::Epochs {
            what: format!(
                "member {} at epoch {} above the target's {}",
                reconciled.member, reconciled.epoch, group.target_epoch
            ),
        });
    }
    let m = group
        .members
        .get_mut(&reconciled.member)
        .ok_or_else(|| missing(format!("member {}", reconciled.member)))?;
    if reconciled.revision != m.assignment_revision {
        advance_token(reconciled.revision.0, last_token)?;
    }
    release(m, reconciled, &mut group.owners)?;
    revoke(m, reconciled, &mut group.owners)?;
    for (p, token) in &reconciled.granted {
        advance_token(token.0, last_token)?;
        let topic =
            group.topics.get(&p.topic).ok_or_else(|| missing(format!("the topic of {p}")))?;
        // Leaders up to 0.9 give a pending partition back without a release.
        let given_back = m.pending.remove(p).is_some();
        // I1 one-owner: the record that frees a partition must come before the one that grants it.
        if let Some(o) = group.owners.get(p)
            && !(given_back && o.member == reconciled.member)
        {
            return Err(Violation::SecondOwner {
                partition: p.clone(),
                owner: o.member.clone(),
                member: reconciled.member.clone(),
            });
        }
        let owner = Owner {
            member: reconciled.member.clone(),
            incarnation: m.incarnation,
            token: *token,
            state: OwnerState::Assigned,
        };
        group.owners.insert(p.clone(), owner);
        let grant = Grant {
            token: *token,
            granted_at: reconciled.revision,
            topic_id: topic.id,
            epoch: reconciled.epoch,
            is_unseen: false,
        };
        m.assigned.insert(p.clone(), grant);
        use_preparation(m, p, reconciled.revision);
    }
    m.note_grants(reconciled.revision, &reconciled.granted);
    (m.epoch, m.previous_epoch, m.state, m.assignment_revision) =
        (reconciled.epoch, reconciled.previous_epoch, reconciled.state, reconciled.revision);
    if let (Some(s), Some(step)) = (&mut m.streams, &reconciled.standby) {
        (s.standby, s.revoked_standby) = (step.assigned.clone(), step.revoked.clone());
        s.revoked_at = reconciled.revision;
    }
    let Reconciled { member, released, revoked, granted, .. } = reconciled;
    let changed = released.iter().chain(revoked).chain(granted.iter().map(|(p, _)| p));
    group.update_unsettled(member, changed);
    free_removed_keys(group, released.iter());
    Ok(())
}

/// The member has stopped using these partitions: they are free.
fn release(
    member: &mut Member,
    reconciled: &Reconciled,
    owners: &mut SharedMap<Partition, Owner>,
) -> Result<(), Violation> {
    for p in &reconciled.released {
        // A Kafka member may report that it does not own a partition that is to be revoked. The
        // partition is then released without a revocation.
        let owned = member.pending.remove(p).is_some()
            || (member.is_kafka() && member.assigned.remove(p).is_some());
        if !owned {
            return Err(missing(format!("{p}, pending at {}", reconciled.member)));
        }
        owners.remove(p);
    }
    Ok(())
}

/// The member must stop using these partitions and confirm it.
fn revoke(
    member: &mut Member,
    reconciled: &Reconciled,
    owners: &mut SharedMap<Partition, Owner>,
) -> Result<(), Violation> {
    for p in &reconciled.revoked {
        let grant = member
            .assigned
            .remove(p)
            .ok_or_else(|| missing(format!("{p}, assigned to {}", reconciled.member)))?;
        member.pending.insert(p.clone(), Pending::new(grant, reconciled.revision));
        if let Some(o) = owners.get_mut(p) {
            o.state = OwnerState::PendingRevocation;
        }
    }
    if member.is_kafka() && !reconciled.revoked.is_empty() {
        // One rebalance timeout covers all pending partitions of a Kafka member.
        member.pending.values_mut().for_each(|x| x.revoked_at = reconciled.revision);
    }
    Ok(())
}

/// New tokens for all assigned partitions of a member, which may be another process now.
pub(super) fn regranted(
    group: &mut Group,
    member: &MemberId,
    revision: AssignmentRevision,
    tokens: &[(Partition, FencingToken)],
    last_token: &mut u64,
) -> Result<(), Violation> {
    advance_token(revision.0, last_token)?;
    let m = group.members.get_mut(member).ok_or_else(|| missing(format!("member {member}")))?;
    if m.assigned.len() != tokens.len() {
        return Err(Violation::Broken {
            what: format!(
                "{member} has {} partitions and got {} tokens",
                m.assigned.len(),
                tokens.len()
            ),
        });
    }
    (m.assignment_revision, m.recent_grants) = (revision, Default::default());
    for (p, token) in tokens {
        advance_token(token.0, last_token)?;
        let x = m.assigned.get_mut(p).ok_or_else(|| missing(format!("{p} of {member}")))?;
        (x.token, x.granted_at) = (*token, revision);
        group.owners.insert(
            p.clone(),
            Owner {
                member: member.clone(),
                incarnation: m.incarnation,
                token: *token,
                state: OwnerState::Assigned,
            },
        );
    }
    Ok(())
}

pub(super) fn unseen(member: &mut Member, since: AssignmentRevision) -> Result<(), Violation> {
    let new = member.assigned.iter().filter(|(_, x)| x.granted_at >= since).map(|(p, _)| p.clone());
    let new: Vec<Partition> = new.collect();
    set_unseen(member, &new, true)
}

pub(super) fn set_unseen(
    member: &mut Member,
    partitions: &[Partition],
    is_unseen: bool,
) -> Result<(), Violation> {
    for p in partitions {
        let grant =
            member.assigned.get_mut(p).or_else(|| member.pending.get_mut(p).map(|x| &mut x.grant));
        grant.ok_or_else(|| missing(format!("a grant of {p}")))?.is_unseen = is_unseen;
    }
    Ok(())
}
