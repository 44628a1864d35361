//! Reconciliation of members that use Kafka's consumer protocol.
//!
//! Revoke comes before assign, as for HTTP members. A Kafka heartbeat carries no assignment
//! revision. Its report confirms a revocation if it contains none of the revoked partitions, and an
//! earlier one has listed them ([`reports`]).
//!
//! A partition of a topic that was deleted and created again is another partition: the member must
//! give up the old one before it receives the new one.

use super::{reports, step::*};
use crate::{
    command::PartitionsById,
    draft::Draft,
    records::Reconciled,
    types::{ids::*, state::*},
};
use std::collections::BTreeMap;

/// The partitions that a heartbeat reports as owned. None confirms nothing.
pub type ReportedPartitions<'a> = Option<&'a PartitionsById>;

/// Records the next step of a Kafka member, if there is one.
pub fn reconcile_consumer(
    draft: &mut Draft,
    id: &MemberId,
    owned: ReportedPartitions,
    subscription_changed: bool,
) {
    let Some(group) = draft.group() else { return };
    let Some(member) = group.members.get(id) else { return };
    let view = View { group, id, member, owned, draft };
    let step = match member.state {
        MemberState::Stable if member.epoch != group.target_epoch => view.next(member.epoch, false),
        MemberState::Stable if subscription_changed => view.unsubscribe(),
        MemberState::Stable => return,
        // KAFKA-16147: partitions stay pending even if a newer target gives them back.
        MemberState::UnrevokedPartitions
            if view.owns(member.pending.iter().map(|(p, x)| (p, &x.grant))) =>
        {
            match (subscription_changed, draft.context.continues) {
                (true, _) => view.unsubscribe(),
                (false, true) => view.revoke_rest(),
                (false, false) => return,
            }
        }
        MemberState::UnrevokedPartitions => view.next(member.epoch, true),
        MemberState::UnreleasedPartitions => view.next(member.epoch, false),
    };
    let awaited = view.awaited_revision();
    let same = step.released.is_empty() && step.revoked.is_empty() && step.granted.is_empty();
    if !(same
        && (step.epoch, step.previous_epoch, step.state)
            == (member.epoch, member.previous_epoch, member.state))
    {
        record_step(draft, id, step);
    }
    if let Some(granted_at) = awaited {
        reports::limit_wait(draft, id, granted_at);
    }
}

struct View<'a, 'b> {
    group: &'a Group,
    id: &'a MemberId,
    member: &'a Member,
    owned: ReportedPartitions<'a>,
    draft: &'a Draft<'b>,
}

impl View<'_, '_> {
    /// Whether the member may use one of these partitions, now or later. It may if the heartbeat
    /// has no report.
    fn owns<'x>(&self, mut of: impl Iterator<Item = (&'x Partition, &'x Grant)>) -> bool {
        of.any(|(p, x)| match (x.is_unseen, self.owned) {
            (true, _) => self.can_start(p, x),
            (false, Some(o)) => o.get(&x.topic_id).is_some_and(|ps| ps.contains(&p.partition)),
            (false, None) => true,
        })
    }
    /// Whether the grant is for the topic that exists now.
    fn current(&self, partition: &Partition, grant: &Grant) -> bool {
        self.group.topics.get(&partition.topic).is_some_and(|t| t.id == grant.topic_id)
    }
    /// Whether the Kafka cluster has the topic. Otherwise librdkafka ignores both the grant and its
    /// revocation.
    fn can_start(&self, partition: &Partition, grant: &Grant) -> bool {
        let context = self.draft.context;
        let is_own = context.limits.external_offsets
            && !self.draft.image_is_behind()
            && !context.metadata.upstream_topics.contains(&partition.topic);
        // The group forgets a topic that no member subscribes to.
        let topic = self
            .group
            .topics
            .get(&partition.topic)
            .or(context.metadata.topics.get(&partition.topic));
        !is_own && (self.draft.image_is_behind() || topic.is_some_and(|t| t.id == grant.topic_id))
    }
    /// Whether the partition stays assigned until the member reports it. Clients may never report a
    /// topic that they no longer subscribe to.
    fn is_awaited(&self, partition: &Partition, grant: &Grant) -> bool {
        grant.is_unseen
            && self.can_start(partition, grant)
            && self.current(partition, grant)
            && self.group.subscribes(self.member, &partition.topic)
    }
    /// The newest grant whose missing report keeps the member from its target.
    fn awaited_revision(&self) -> Option<AssignmentRevision> {
        self.member.unseen_grants().next()?;
        let target = ReachableTarget::of(self.group, self.id, self.member);
        let awaited = self.surplus(&target).filter(|(p, x)| self.is_awaited(p, x));
        awaited.map(|(_, x)| x.granted_at).max()
    }
    /// The assigned partitions that the member must give up now.
    fn unwanted<'x>(
        &'x self,
        target: &'x ReachableTarget,
    ) -> impl Iterator<Item = (&'x Partition, &'x Grant)> {
        self.surplus(target).filter(|(p, x)| !self.is_awaited(p, x))
    }
    /// The assigned partitions that are not in the member's target.
    fn surplus<'x>(
        &'x self,
        target: &'x ReachableTarget,
    ) -> impl Iterator<Item = (&'x Partition, &'x Grant)> {
        let mut is_wanted = contains_in_order(target.iter());
        self.member.assigned.iter().filter(move |(p, x)| !is_wanted(p) || !self.current(p, x))
    }
    fn step(&self, epoch: Epoch, state: MemberState) -> Reconciled {
        let revision = AssignmentRevision(self.draft.next_token(0));
        Reconciled {
            epoch,
            previous_epoch: self.member.epoch,
            state,
            revision,
            ..unchanged_step(self.id, self.member)
        }
    }

    /// The next assignment. `confirmed`: the member has given up its pending partitions.
    fn next(&self, epoch: Epoch, confirmed: bool) -> Reconciled {
        let (group, member, target) =
            (self.group, self.member, ReachableTarget::of(self.group, self.id, self.member));
        let max = self.draft.context.step_max;
        let released: Vec<Partition> =
            if confirmed { member.pending.keys().take(max).cloned().collect() } else { Vec::new() };
        if confirmed && released.len() < member.pending.len() {
            return Reconciled { released, ..unchanged_step(self.id, member) };
        }
        let revoke: BTreeMap<&Partition, &Grant> = self.unwanted(&target).collect();
        if !revoke.is_empty() && self.owns(revoke.iter().map(|(p, x)| (*p, *x))) {
            let revoked = revoke.into_keys().take(max).cloned().collect();
            return Reconciled {
                released,
                revoked,
                ..self.step(epoch, MemberState::UnrevokedPartitions)
            };
        }
        // The member may be starting a deleted topic by name. It hears of that revocation first.
        let drops_unseen = revoke.iter().any(|(p, x)| x.is_unseen && !self.current(p, x));
        if drops_unseen || self.awaited_revision().is_some() {
            return self.wait(released.into_iter().chain(revoke.into_keys().cloned()).collect());
        }
        let is_released =
            |p: &Partition| revoke.contains_key(p) || (confirmed && member.pending.contains_key(p));
        let (mut granted, mut unreleased) = (Vec::new(), false);
        let mut is_assigned = contains_in_order(member.assigned.keys());
        for p in target.iter() {
            let kept = is_assigned(p) && !is_released(p);
            // I1 one-owner: a partition with an entry in the owner map is not free, unless this
            // step releases it.
            let free = !group.owners.contains_key(p) || is_released(p);
            if !kept && free && granted.len() == max {
                unreleased = true; // the rest follows in the next entry
                break;
            }
            if !kept && free {
                granted.push((
                    p.clone(),
                    FencingToken(self.draft.next_token(1 + granted.len() as u64)),
                ));
            }
            unreleased |= !kept && !free;
        }
        let released: Vec<Partition> =
            released.into_iter().chain(revoke.into_keys().cloned()).collect();
        let state =
            if unreleased { MemberState::UnreleasedPartitions } else { MemberState::Stable };
        let step = Reconciled { released, granted, ..self.step(group.target_epoch, state) };
        if step.granted.is_empty() && step.released.is_empty() {
            Reconciled { revision: member.assignment_revision, ..step }
        } else {
            step
        }
    }

    /// The member keeps its epoch until it has reported what it has to give up next.
    fn wait(&self, released: Vec<Partition>) -> Reconciled {
        if released.is_empty() && self.member.state != MemberState::UnrevokedPartitions {
            return unchanged_step(self.id, self.member);
        }
        Reconciled { released, ..self.step(self.member.epoch, MemberState::UnreleasedPartitions) }
    }

    /// The next part of a large revocation that the member does not know yet.
    fn revoke_rest(&self) -> Reconciled {
        let (member, target) = (self.member, ReachableTarget::of(self.group, self.id, self.member));
        let unwanted = self.unwanted(&target).map(|(p, _)| p.clone());
        let revoked: Vec<Partition> = unwanted.take(self.draft.context.step_max).collect();
        if revoked.is_empty() {
            return unchanged_step(self.id, member);
        }
        let previous_epoch = member.previous_epoch;
        Reconciled { revoked, previous_epoch, ..self.step(member.epoch, member.state) }
    }

    /// The subscription changed while an older target is in force. Partitions of topics that the
    /// member no longer subscribes to are revoked at once (KAFKA-19431).
    fn unsubscribe(&self) -> Reconciled {
        let (group, member) = (self.group, self.member);
        let is_unwanted = |(p, x): &(&Partition, &Grant)| {
            !group.subscribes(member, &p.topic) || !self.current(p, x)
        };
        let unwanted_partitions: BTreeMap<&Partition, &Grant> =
            member.assigned.iter().filter(is_unwanted).collect();
        let pending = member.pending.iter().map(|(p, x)| (p, &x.grant));
        let revoked: Vec<Partition> = unwanted_partitions.keys().map(|p| (*p).clone()).collect();
        // As in Kafka, a member that subscribes to no existing topic receives an empty assignment,
        // even if it had none before.
        let nothing = member.pending.is_empty() && group.subscription_of(member).is_empty();
        match (
            revoked.is_empty(),
            self.owns(unwanted_partitions.iter().map(|(p, x)| (*p, *x)).chain(pending)),
        ) {
            (true, _) if nothing => Reconciled {
                revision: member.assignment_revision,
                ..self.step(member.epoch, member.state)
            },
            (true, _) => unchanged_step(self.id, member),
            (false, true) => {
                Reconciled { revoked, ..self.step(member.epoch, MemberState::UnrevokedPartitions) }
            }
            (false, false) => {
                Reconciled { released: revoked, ..self.step(member.epoch, member.state) }
            }
        }
    }
}
