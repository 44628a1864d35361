//! How members of Kafka's consumer and Streams protocols join, prove who they are, and leave.
//!
//! Such a member has no incarnation and no lease. An earlier epoch is accepted only as a retry, and
//! the partitions of a removed member are free at once. A join with epoch 0 of a current member
//! issues new tokens, because it may come from another process (`safety.md` 7).

use super::{errors::*, joins::*, removal::*};
use crate::{
    command::*,
    draft::{Draft, Effect},
    records::*,
    timer::Timer,
    types::{config::lease_ms, history_kind::HistoryKind, ids::*, shared::Shared, state::*},
};

/// The epoch of a member that leaves.
const LEAVE_EPOCH: Epoch = -1;

/// What a heartbeat says about its sender.
pub struct Sender<'a> {
    pub member: &'a MemberId,
    pub epoch: Epoch,
    pub instance_id: Option<&'a InstanceId>,
    /// The session timeout that the group has for this protocol.
    pub session_ms: u64,
    /// Whether the heartbeat has a report, and that report lists only partitions assigned to this
    /// member.
    pub reports_only_assigned: &'a dyn Fn(&Member) -> bool,
    /// A response with a later epoch may have been lost, so the report's epoch proves nothing
    /// (`safety.md` 46).
    pub may_lag: bool,
}

/// Refuses a negative epoch that does not stand for a leave.
pub fn check_leave_epoch(epoch: Epoch, instance: Option<&InstanceId>) -> Result<(), GroupError> {
    match epoch {
        STATIC_LEAVE_EPOCH if instance.is_none() => {
            invalid("instance_id", "required when a static member leaves temporarily")
        }
        ..STATIC_LEAVE_EPOCH => invalid("member_epoch", "must be -2 or more"),
        _ => Ok(()),
    }
}

/// The sender as a member of the group.
pub struct Admitted {
    /// The metadata before this heartbeat. Empty for a new member.
    pub before: MemberMetadata,
    /// The member as it received its last assignment. None for a new member.
    pub had: Option<Shared<Member>>,
    /// The member gave up another place that had partitions in the target.
    pub gave_up: bool,
}
impl Admitted {
    fn known(member: &Shared<Member>) -> Admitted {
        Admitted { before: MemberMetadata::of(member), had: Some(member.clone()), gave_up: false }
    }
}

/// Finds the member that a heartbeat comes from, or lets it join.
pub fn admit(draft: &mut Draft, group: &GroupId, sender: &Sender) -> Result<Admitted, GroupError> {
    if draft.group().is_none() && sender.epoch == 0 {
        draft.create_group(group);
    }
    match sender.instance_id {
        None => admit_dynamic(draft, group, sender),
        Some(i) => admit_static(draft, group, sender, i),
    }
}

fn admit_dynamic(
    draft: &mut Draft,
    group: &GroupId,
    sender: &Sender,
) -> Result<Admitted, GroupError> {
    let g = require_group(draft, group)?;
    let Some(member) = g.members.get(sender.member) else {
        return if sender.epoch == 0 {
            join(draft, group, sender)
        } else {
            Err(unknown_member(sender.member))
        };
    };
    check_epoch(member, sender)?;
    let admitted = Admitted::known(member);
    if sender.epoch == 0 {
        regrant_partitions(draft, sender.member);
    }
    switch_to_consumer_protocol(draft, sender.member);
    Ok(admitted)
}

/// The instance id determines the place of a static member. Another process receives the place only
/// after the previous one has left temporarily.
fn admit_static(
    draft: &mut Draft,
    group: &GroupId,
    sender: &Sender,
    instance: &InstanceId,
) -> Result<Admitted, GroupError> {
    let g = require_group(draft, group)?;
    let Some(holder) = g.instances.get(instance) else {
        return match sender.epoch {
            0 if g.members.contains_key(sender.member) => rename(draft, group, sender, instance),
            0 => join(draft, group, sender),
            _ => Err(unknown_member(sender.member)),
        };
    };
    let member = &g.members[holder];
    let has_left = member.epoch == STATIC_LEAVE_EPOCH;
    // A retry of the member's own join: its response was lost. Kafka refuses it, which ends the
    // client (apache/kafka#23542).
    let is_retry = match member.kind() {
        MemberKind::Consumer | MemberKind::Streams(_) => holder == sender.member && !has_left,
        MemberKind::Http | MemberKind::Classic(_) => false,
    };
    if sender.epoch == 0 && !is_retry {
        return replace_instance(draft, group, sender, instance);
    }
    if holder != sender.member {
        return Err(GroupError::FencedInstanceId { instance: instance.clone() });
    }
    check_epoch(member, sender)?;
    let admitted = Admitted::known(member);
    if is_retry && sender.epoch == 0 {
        regrant_partitions(draft, sender.member);
    }
    Ok(admitted)
}

/// A process joins under an instance id that is in use, and takes the place of its member.
fn replace_instance(
    draft: &mut Draft,
    group: &GroupId,
    sender: &Sender,
    instance: &InstanceId,
) -> Result<Admitted, GroupError> {
    let g = require_group(draft, group)?;
    let Some(holder) = g.instances.get(instance).cloned() else {
        return Err(unknown_member(sender.member));
    };
    let member = &g.members[&holder];
    let has_left = member.epoch == STATIC_LEAVE_EPOCH;
    let other = Some(sender.member).filter(|id| **id != holder).and_then(|id| g.members.get(id));
    let is_released = match member.kind() {
        MemberKind::Http if has_left && other.is_none() => {
            replace_http_member(draft, &holder, sender.member);
            return join(draft, group, sender);
        }
        MemberKind::Http => false,
        MemberKind::Consumer | MemberKind::Streams(_) => has_left,
        // A classic process never leaves temporarily. The new process takes its place at once
        // (KIP-345).
        MemberKind::Classic(_) => true,
    };
    if !is_released || other.is_some_and(|m| !m.is_kafka()) {
        return Err(GroupError::UnreleasedInstanceId { instance: instance.clone(), holder });
    }
    let mut admitted = Admitted::known(member);
    // The process is already a member under another instance id. It gives up that place, because a
    // joining member owns nothing.
    let given_up = other.map(|m| Removal::stopped(m));
    admitted.gave_up =
        other.is_some() && g.target.get(sender.member).is_some_and(|t| !t.is_empty());
    if !has_left {
        draft.add_record(Record::StaticMemberLeft { member: holder.clone() });
    }
    if let Some(removal) = given_up {
        remove_member(draft, sender.member, removal);
    }
    replace_static_member(draft, group, &holder, sender.member, Incarnation::default());
    switch_to_consumer_protocol(draft, sender.member);
    Ok(admitted)
}

/// A current member joins with another instance id, or with one for the first time. It keeps its
/// partitions.
fn rename(
    draft: &mut Draft,
    group: &GroupId,
    sender: &Sender,
    instance: &InstanceId,
) -> Result<Admitted, GroupError> {
    let member = require_group(draft, group)?
        .members
        .get(sender.member)
        .filter(|m| m.is_kafka())
        .ok_or_else(|| unknown_member(sender.member))?;
    let admitted = Admitted::known(member);
    draft
        .add_record(Record::Instance { member: sender.member.clone(), instance: instance.clone() });
    regrant_partitions(draft, sender.member);
    Ok(admitted)
}

/// Accepts the member's epoch, 0, and the previous epoch if the last response was lost. In that
/// case the reported partitions must be among the assigned ones (KIP-848).
fn check_epoch(member: &Member, sender: &Sender) -> Result<(), GroupError> {
    let fenced =
        Err(GroupError::FencedMemberEpoch { received: sender.epoch, stored: member.epoch });
    match sender.epoch {
        _ if !member.is_kafka() => fenced, // its id is an HTTP member's
        0 => Ok(()),                       // KAFKA-19233: whatever the stored epoch
        e if e == member.epoch => Ok(()),
        // librdkafka repeats a heartbeat that has timed out without adding a report.
        e if e < member.epoch && sender.may_lag => Ok(()),
        e if e < member.epoch
            && e == member.previous_epoch
            && (sender.reports_only_assigned)(member) =>
        {
            Ok(())
        }
        _ => fenced,
    }
}

/// Records that a classic member uses the consumer protocol from now on.
fn switch_to_consumer_protocol(draft: &mut Draft, id: &MemberId) {
    if draft.member(id).is_some_and(|m| m.is_classic()) {
        draft.add_record(Record::Classic(Box::new(ClassicRecord::MemberProtocolChanged {
            member: id.clone(),
            metadata: None,
        })));
        draft.effects.extend([
            Effect::Cancel(Timer::ExpireMemberJoin { member: id.clone() }),
            Effect::Cancel(Timer::ExpireMemberSync { member: id.clone() }),
        ]);
    }
}

/// A new member joins. Only new members count towards the limit.
fn join(draft: &mut Draft, group: &GroupId, sender: &Sender) -> Result<Admitted, GroupError> {
    let max = draft.context.limits.members_max;
    if require_group(draft, group)?.members.len() >= max {
        return Err(GroupError::GroupFull { max: max as u64 });
    }
    record_kafka_join(draft, sender.member, sender.instance_id, sender.session_ms);
    Ok(Admitted { before: MemberMetadata::default(), had: None, gave_up: false })
}

/// A heartbeat with a negative epoch.
pub fn leave(draft: &mut Draft, group: &GroupId, sender: &Sender) -> Result<Response, GroupError> {
    let g = require_group(draft, group)?;
    check_instance(&g.instances, sender.member, sender.instance_id)
        .map_err(|wrong| wrong.error(sender.member))?;
    let m = g
        .members
        .get(sender.member)
        .filter(|m| m.is_kafka())
        .ok_or_else(|| unknown_member(sender.member))?;
    match (sender.epoch == LEAVE_EPOCH, m.epoch == STATIC_LEAVE_EPOCH) {
        // A member that leaves has given up all partitions, also those pending revocation.
        (true, _) => remove_and_rebalance(
            draft,
            group,
            sender.member,
            Removal::stopped(m),
            HistoryKind::Left,
            format!("{} left", sender.member),
        ),
        (false, true) => {}
        (false, false) => record_static_leave(draft, sender.member),
    }
    Ok(Response::ConsumerGroupHeartbeat(ConsumerView {
        member: sender.member.clone(),
        epoch: sender.epoch,
        heartbeat_interval_ms: 0,
        assignment: None,
        streams: None,
    }))
}

/// A third of the lease, so that a lost response costs no member its partitions. A member that has
/// to revoke partitions does not wait: it reports as soon as it can send a heartbeat.
pub fn longest_wait_ms(group: &Group, epoch: Epoch, view: &ConsumerView) -> Option<Millis> {
    let m = group.members.get(&view.member)?;
    let is_current =
        epoch > 0 && !view.has_news(epoch) && m.state != MemberState::UnrevokedPartitions;
    // The member is about to report, and clients send one heartbeat at a time.
    let has_reported = || m.unseen_grants().next().is_none();
    (is_current && has_reported()).then(|| lease_ms(m.session_enforced_ms) / 3)
}
