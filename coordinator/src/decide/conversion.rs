//! Groups that change their kind.
//!
//! A classic group becomes a consumer group when the first consumer member joins, and a classic
//! group again when the last consumer member leaves. A conversion is one record that contains
//! everything its replay needs. Only a group without members becomes a streams group, or stops being
//! one.

use super::{errors::*, retention::drop_offsets_of_deleted_topics};
use crate::{
    command::*,
    consumer_protocol::{
        CONSUMER_PROTOCOL_TYPE, COOPERATIVE_STRATEGY, ConsumerProtocolAssignment,
        ConsumerProtocolSubscription,
    },
    draft::Draft,
    records::*,
    types::{classic::*, history_kind::HistoryKind, ids::*, state::*, topics::Metadata},
};
use std::collections::{BTreeMap, BTreeSet};

/// Prepares the group for the heartbeat of a Streams member.
pub fn open_streams_group(
    draft: &mut Draft,
    group: &GroupId,
    member: &MemberId,
    epoch: Epoch,
) -> Result<(), GroupError> {
    let is_unused = draft.group().is_none_or(|g| g.members_count() == 0 && g.holds.is_empty());
    match draft.group().map(Group::kind) {
        Some(GroupKind::Streams(_)) => Ok(()),
        // The member was in a group that is gone. This error lets it join again, whereas "no such
        // group" would end its process.
        None | Some(GroupKind::Consumer | GroupKind::Classic(_)) if epoch != 0 => {
            Err(unknown_member(member))
        }
        None | Some(GroupKind::Consumer) if is_unused => Ok(()),
        Some(GroupKind::Classic(c)) if is_unused && c.phase == ClassicPhase::Empty => {
            draft.add_record(Record::Classic(Box::new(ClassicRecord::Closed)));
            Ok(())
        }
        None | Some(GroupKind::Consumer | GroupKind::Classic(_)) => {
            Err(GroupError::NotConvertible {
                group: group.clone(),
                reason: "it has members of another protocol: stop them first".into(),
            })
        }
    }
}

/// Ends a streams group without members when a member of another protocol joins it. A group with
/// members refuses that member.
pub fn close_streams_group(
    draft: &mut Draft,
    group: &GroupId,
    epoch: Epoch,
) -> Result<(), GroupError> {
    let Some(g) = draft.group().filter(|g| g.is_streams()) else { return Ok(()) };
    if epoch != 0 || !g.members.is_empty() {
        return Err(GroupError::NotConvertible {
            group: group.clone(),
            reason: "it belongs to a Kafka Streams application".into(),
        });
    }
    let (revision, topics) = (g.metadata_revision, BTreeMap::new());
    draft.add_record(Record::Topics { revision, topics, streams: None });
    Ok(())
}

/// Prepares the group for the heartbeat of an HTTP or consumer member. A join converts a group of
/// another kind if that is possible. Returns whether a group with members was converted.
pub fn upgrade(draft: &mut Draft, group: &GroupId, epoch: Epoch) -> Result<bool, GroupError> {
    close_streams_group(draft, group, epoch)?;
    let Some(c) = draft.group().and_then(|g| g.as_classic()) else { return Ok(false) };
    let refused = |reason: String| Err(GroupError::NotConvertible { group: group.clone(), reason });
    if epoch != 0 {
        return refused("it is a classic group, which a consumer member must join first".into());
    }
    if c.members.is_empty() && c.phase == ClassicPhase::Empty {
        draft.add_record(Record::Classic(Box::new(ClassicRecord::Closed)));
        return Ok(false);
    }
    let limits = draft.context.limits;
    if !limits.classic.migration.upgrades() {
        return refused("group.consumer.migration.policy does not allow it".into());
    }
    if c.protocol_type.as_deref() != Some(CONSUMER_PROTOCOL_TYPE) {
        return refused(format!(
            "its protocol type is {:?}, not consumer",
            c.protocol_type.as_deref().unwrap_or("")
        ));
    }
    if c.members.len() > limits.members_max {
        return refused(format!("a consumer group has at most {} members", limits.members_max));
    }
    require_current_metadata(draft)?;
    let members = match converted(draft, c) {
        Ok(members) => members,
        Err(reason) => return refused(reason),
    };
    let image = draft.context.metadata;
    let used: BTreeSet<&TopicName> = members
        .iter()
        .flat_map(|m| m.metadata.subscribed.iter().chain(m.assigned.iter().map(|(p, ..)| &p.topic)))
        .collect();
    let topics =
        used.into_iter().filter_map(|t| image.topics.get(t).map(|f| (t.clone(), *f))).collect();
    let (revision, count) = (AssignmentRevision(draft.next_token(0)), members.len());
    draft.add_record(Record::Classic(Box::new(ClassicRecord::Upgraded {
        revision,
        members,
        topics,
        metadata_revision: image.revision,
    })));
    // Offsets of a topic that was deleted and created again are invalid. Only now does the group
    // record the topic ids.
    drop_offsets_of_deleted_topics(draft);
    draft.add_history(
        HistoryKind::Converted,
        format!(
            "a consumer member joined: the group with {count} classic members is a consumer group \
             now"
        ),
        None,
    );
    Ok(true)
}

/// Raises the epoch after a conversion if the last classic assignment left partitions without a
/// member.
///
/// The join that converted the group may have changed nothing else, because a static member
/// returned. The classic assignment is then the target, and no later change would trigger a new
/// one. `unresolved`: a job resolves regular expressions and checks this afterwards.
pub fn bump_if_unassigned(draft: &mut Draft, unresolved: bool) {
    let Some(group) = draft.group().filter(|g| g.epoch == g.target_epoch) else { return };
    if group.epoch == 0 {
        return draft.bump_epoch(
            HistoryKind::Converted,
            "the group was converted before its first generation".into(),
            None,
        );
    }
    if unresolved {
        return;
    }
    let assigned_partitions: BTreeSet<&Partition> = group
        .target
        .iter()
        .filter_map(|(id, ps)| group.members.get(id).map(|m| (m, ps)))
        .flat_map(|(m, ps)| ps.iter().filter(|p| group.subscribes(m, &p.topic)))
        .collect();
    let subscribed =
        group.topics.iter().filter(|(t, _)| group.members.values().any(|m| group.subscribes(m, t)));
    if subscribed
        .flat_map(|(t, f)| (0..f.partitions).map(|n| Partition::new(t.clone(), n)))
        .any(|p| !assigned_partitions.contains(&p))
    {
        draft.bump_epoch(
            HistoryKind::Converted,
            "the last classic assignment left partitions without an owner".into(),
            None,
        );
    }
}

/// The topic id of a partition that a classic member was assigned or reports to own.
///
/// Such members know topics only by name. A topic that does not exist gets the id 0, so that its
/// member keeps the partition until it confirms the revocation, even if a topic of that name is
/// created.
fn topic_of(image: &Metadata, partition: &Partition) -> Option<u128> {
    (partition.partition >= 0)
        .then(|| image.topics.get(&partition.topic).map_or(NO_TOPIC, |t| t.id))
}
const NO_TOPIC: u128 = 0;

/// With the cooperative assignor, librdkafka only echoes the user data of the subscription.
fn needs_user_data(classic: &ClassicGroup, assigned: &ConsumerProtocolAssignment) -> bool {
    assigned.user_data.as_ref().is_some_and(|data| !data.is_empty())
        && classic.protocol.as_deref() != Some(COOPERATIVE_STRATEGY)
}

/// The members in the terms of the consumer protocol, with their subscriptions and last
/// assignments.
fn converted(draft: &Draft, classic: &ClassicGroup) -> Result<Vec<ConvertedMember>, String> {
    let mut assigned_partitions: BTreeSet<Partition> = BTreeSet::new();
    let (mut out, mut reported): (Vec<ConvertedMember>, Vec<Vec<Partition>>) =
        (Vec::new(), Vec::new());
    for (id, m) in &classic.members {
        let metadata = classic
            .protocol
            .as_deref()
            .and_then(|p| m.metadata(p))
            .or(m.protocols.first().map(|(_, metadata)| metadata))
            .ok_or_else(|| format!("{id} has no subscription"))?;
        let subscription = ConsumerProtocolSubscription::decode(&metadata.0)
            .map_err(|e| format!("the subscription of {id} cannot be decoded: {e}"))?;
        let assigned = ConsumerProtocolAssignment::decode(&m.assignment.0)
            .map_err(|e| format!("the assignment of {id} cannot be decoded: {e}"))?;
        if needs_user_data(classic, &assigned) {
            return Err(format!(
                "the assignment of {id} has user data of a custom assignor, which would be lost"
            ));
        }
        let mut partitions = Vec::new();
        for p in assigned.partitions {
            let Some(topic) = topic_of(draft.context.metadata, &p) else { continue };
            // I1 one-owner: a client's assignor may assign one partition to two members. Such a
            // group cannot be converted.
            if !assigned_partitions.insert(p.clone()) {
                return Err(format!("{p} is assigned to {id} and to another member"));
            }
            partitions.push((p, topic, FencingToken::default()));
        }
        let (client_id, host) = (m.client_id.clone(), m.client_host.clone());
        let member_metadata = MemberMetadata {
            subscribed: subscription.topics.into_iter().collect(),
            rack: subscription.rack,
            rebalance_timeout_ms: m.rebalance_timeout_ms,
            client: ClientInfo { id: client_id, host, address: None },
            ..MemberMetadata::default()
        };
        let classic_metadata = ClassicMemberMetadata {
            session_timeout_ms: m.session_timeout_ms,
            protocols: m.protocols.clone(),
        };
        reported.push(subscription.owned);
        out.push(ConvertedMember {
            member: id.clone(),
            instance_id: m.instance_id.clone(),
            metadata: member_metadata,
            classic_metadata,
            assigned: partitions,
        });
    }
    // A cooperative member keeps the partitions that it reported in its join until it receives an
    // assignment without them. Those that no other member has are counted as its own, so that they
    // are revoked before another member gets them.
    for (m, owned) in out.iter_mut().zip(reported) {
        for p in owned {
            let topic = topic_of(draft.context.metadata, &p);
            if let (Some(topic), false) = (topic, assigned_partitions.contains(&p)) {
                assigned_partitions.insert(p.clone());
                m.assigned.push((p, topic, FencingToken::default()));
            }
        }
    }
    // Tokens must increase in the order of replay.
    for (i, (.., token)) in out.iter_mut().flat_map(|m| &mut m.assigned).enumerate() {
        *token = FencingToken(draft.next_token(1 + i as u64));
    }
    Ok(out)
}

/// Converts a consumer group to a classic group if only classic members are left. Returns whether
/// it did. If `because` gives a reason, the members must join again.
///
/// A group with held partitions stays a consumer group, because a classic group cannot hold them
/// (`safety.md` 13).
pub fn downgrade(draft: &mut Draft, because: Option<&str>) -> bool {
    let Some(group) = draft.group().filter(|_| can_downgrade(draft)) else { return false };
    let Some(downgraded) = converted_back(group, draft.context.time_ms) else { return false };
    let settled = group.state() == GroupState::Stable
        && group
            .members
            .iter()
            .all(|(id, m)| m.assigned.keys().eq(group.target.get(id).into_iter().flatten()));
    let because = because
        .or((!settled).then_some("not every member has reached the target of the consumer group"));
    draft.add_record(Record::Classic(Box::new(ClassicRecord::Downgraded(Box::new(downgraded)))));
    draft.add_history(
        HistoryKind::Converted,
        "the last consumer member left: the group is a classic group now".into(),
        None,
    );
    if let Some(reason) = because {
        draft.add_record(Record::Classic(Box::new(ClassicRecord::Preparing)));
        draft.add_history(HistoryKind::Rebalance, reason.into(), None);
    }
    true
}

pub fn can_downgrade(draft: &Draft) -> bool {
    let limits = draft.context.limits;
    draft.group().is_some_and(|g| {
        let all_classic = !g.members.is_empty() && g.members.values().all(|m| m.is_classic());
        all_classic
            && g.holds.is_empty()
            && limits.classic.migration.downgrades()
            && g.members.len() <= limits.classic.members_max
    })
}

/// The members in the terms of the classic protocol. Each gets its target as its assignment, and
/// also every partition that it may still be using. A rebalance of the classic group moves those.
fn converted_back(group: &Group, time_ms: u64) -> Option<DowngradedGroup> {
    let mut c = ClassicGroup::default();
    for (id, m) in &group.members {
        let classic = m.as_classic()?;
        for (name, _) in &classic.protocols {
            *c.offered.entry(name.clone()).or_default() += 1;
        }
        let member = ClassicMember {
            instance_id: m.instance_id.clone(),
            client_id: m.client.id.clone(),
            client_host: m.client.host.clone(),
            session_timeout_ms: classic.session_timeout_ms,
            rebalance_timeout_ms: m.rebalance_timeout_ms,
            protocols: classic.protocols.clone(),
            assignment: Default::default(),
        };
        c.members.insert(id.clone(), member.into());
    }
    let protocol = c.elect_protocol()?;
    let members = c.members.iter().map(|(id, m)| {
        let not_others = |p: &&Partition| group.owners.get(*p).is_none_or(|o| o.member == *id);
        let mut partitions: BTreeSet<Partition> =
            group.target.get(id).into_iter().flatten().filter(not_others).cloned().collect();
        partitions.extend(group.members[id].grants().map(|(p, ..)| p.clone()));
        let partitions = partitions.into_iter().collect();
        let assignment = encode_assignment(
            partitions,
            m.metadata(&protocol).map_or(&[], |metadata| &metadata.0),
        );
        (id.clone(), ClassicMember { assignment, ..(**m).clone() })
    });
    Some(DowngradedGroup {
        members: members.collect(),
        assigning_member: c.members.keys().next()?.clone(),
        protocol,
        time_ms,
    })
}

/// Encodes an assignment in the version of the member's own subscription.
pub fn encode_assignment(partitions: Vec<Partition>, subscription: &[u8]) -> Opaque {
    let version = subscription.first_chunk::<2>().map_or(0, |v| i16::from_be_bytes(*v));
    // Encoding cannot fail: names have at most 249 bytes, and there are fewer than 2^31 partitions.
    ConsumerProtocolAssignment { partitions, user_data: None }
        .encode(version)
        .map(Opaque::from)
        .unwrap_or_default()
}
