//! Replay of the records that change who owns a partition.

use super::{keys::free_removed_keys, upcoming::use_preparation, violation::*};
use crate::{
    records::*,
    types::{ids::*, shared_map::SharedMap, state::*},
};

/// One step of reconciliation. Released partitions leave the owner map before others are granted.
pub(super) fn reconciled(
    g: &mut Group,
    r: &Reconciled,
    last_token: &mut u64,
) -> Result<(), Violation> {
    if r.epoch > g.target_epoch {
        return Err(Violation::Epochs {
            what: format!(
                "member {} at epoch {} above the target's {}",
                r.member, r.epoch, g.target_epoch
            ),
        });
    }
    let m = g.members.get_mut(&r.member).ok_or_else(|| missing(format!("member {}", r.member)))?;
    if r.revision != m.assignment_revision {
        advance_token(r.revision.0, last_token)?;
    }
    release(m, r, &mut g.owners)?;
    revoke(m, r, &mut g.owners)?;
    for (p, token) in &r.granted {
        advance_token(token.0, last_token)?;
        let topic = g.topics.get(&p.topic).ok_or_else(|| missing(format!("the topic of {p}")))?;
        let given_back = m.pending.remove(p).is_some();
        // I1 one-owner: the record that frees a partition must come before the one that grants it.
        if let Some(o) = g.owners.get(p)
            && !(given_back && o.member == r.member)
        {
            return Err(Violation::SecondOwner {
                partition: p.clone(),
                owner: o.member.clone(),
                member: r.member.clone(),
            });
        }
        let owner = Owner {
            member: r.member.clone(),
            incarnation: m.incarnation,
            token: *token,
            state: OwnerState::Assigned,
        };
        g.owners.insert(p.clone(), owner);
        let grant = Grant {
            token: *token,
            granted_at: r.revision,
            topic_id: topic.id,
            epoch: r.epoch,
            is_unseen: false,
        };
        m.assigned.insert(p.clone(), grant);
        use_preparation(m, p, r.revision);
    }
    (m.epoch, m.previous_epoch, m.state, m.assignment_revision) =
        (r.epoch, r.previous_epoch, r.state, r.revision);
    if let (Some(s), Some(step)) = (&mut m.streams, &r.standby) {
        (s.standby, s.revoked_standby) = (step.assigned.clone(), step.revoked.clone());
        s.revoked_at = r.revision;
    }
    free_removed_keys(g, r.released.iter());
    Ok(())
}

/// The member has stopped using these partitions: they are free.
fn release(
    m: &mut Member,
    r: &Reconciled,
    owners: &mut SharedMap<Partition, Owner>,
) -> Result<(), Violation> {
    for p in &r.released {
        // A Kafka member may report that it does not own a partition that is to be revoked. The
        // partition is then released without a revocation.
        let owned =
            m.pending.remove(p).is_some() || (m.is_kafka() && m.assigned.remove(p).is_some());
        if !owned {
            return Err(missing(format!("{p}, pending at {}", r.member)));
        }
        owners.remove(p);
    }
    Ok(())
}

/// The member must stop using these partitions and confirm it.
fn revoke(
    m: &mut Member,
    r: &Reconciled,
    owners: &mut SharedMap<Partition, Owner>,
) -> Result<(), Violation> {
    for p in &r.revoked {
        let grant = m
            .assigned
            .remove(p)
            .ok_or_else(|| missing(format!("{p}, assigned to {}", r.member)))?;
        m.pending.insert(p.clone(), Pending { grant, revoked_at: r.revision });
        if let Some(o) = owners.get_mut(p) {
            o.state = OwnerState::PendingRevocation;
        }
    }
    if m.is_kafka() && !r.revoked.is_empty() {
        // One rebalance timeout covers all pending partitions of a Kafka member.
        m.pending.values_mut().for_each(|x| x.revoked_at = r.revision);
    }
    Ok(())
}

/// New tokens for all assigned partitions of a member, which may be another process now.
pub(super) fn regranted(
    g: &mut Group,
    member: &MemberId,
    revision: AssignmentRevision,
    tokens: &[(Partition, FencingToken)],
    last_token: &mut u64,
) -> Result<(), Violation> {
    advance_token(revision.0, last_token)?;
    let m = g.members.get_mut(member).ok_or_else(|| missing(format!("member {member}")))?;
    if m.assigned.len() != tokens.len() {
        return Err(Violation::Broken {
            what: format!(
                "{member} has {} partitions and got {} tokens",
                m.assigned.len(),
                tokens.len()
            ),
        });
    }
    m.assignment_revision = revision;
    for (p, token) in tokens {
        advance_token(token.0, last_token)?;
        let x = m.assigned.get_mut(p).ok_or_else(|| missing(format!("{p} of {member}")))?;
        (x.token, x.granted_at) = (*token, revision);
        g.owners.insert(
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

pub(super) fn unseen(m: &mut Member, since: AssignmentRevision) -> Result<(), Violation> {
    let new = m.assigned.iter().filter(|(_, x)| x.granted_at >= since).map(|(p, _)| p.clone());
    let new: Vec<Partition> = new.collect();
    set_unseen(m, &new, true)
}

pub(super) fn set_unseen(
    m: &mut Member,
    partitions: &[Partition],
    is_unseen: bool,
) -> Result<(), Violation> {
    for p in partitions {
        let grant = m.assigned.get_mut(p).or_else(|| m.pending.get_mut(p).map(|x| &mut x.grant));
        grant.ok_or_else(|| missing(format!("a grant of {p}")))?.is_unseen = is_unseen;
    }
    Ok(())
}
