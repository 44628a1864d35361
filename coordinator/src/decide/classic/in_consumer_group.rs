//! Classic members in a consumer group.
//!
//! Their requests map to the consumer protocol: the member epoch is the generation, JoinGroup is a
//! heartbeat with all fields, and SyncGroup returns the assignment. Where a consumer member would
//! receive its next assignment, a heartbeat of a classic member is refused with
//! REBALANCE_IN_PROGRESS, and the member joins again.
//!
//! Two timers, each as long as the rebalance timeout, limit how long a member takes to join again
//! and how long it then takes to sync.

use crate::{
    command::{classic::*, *},
    consumer_protocol::{CONSUMER_PROTOCOL_TYPE, ConsumerProtocolSubscription},
    decide::{
        conversion::{self, encode_assignment},
        errors::*,
        joins::{record_kafka_join, replace_static_member},
        kafka_offsets,
        metadata::*,
        removal::*,
        sessions::set_session_timeout,
        subscription::*,
        target::update_target,
        topics::missing_topics_note,
    },
    draft::{Draft, Effect},
    reconcile,
    records::*,
    timer::Timer,
    types::{
        classic::ClassicMemberMetadata, config::MigrationPolicy, history::list_members,
        history_kind::HistoryKind, ids::*, state::*,
    },
};

pub fn request(
    draft: &mut Draft,
    group: &GroupId,
    command: &ClassicCommand,
) -> Result<Response, GroupError> {
    if draft.group().is_some_and(|g| g.is_streams()) {
        return match command {
            ClassicCommand::Join(_) => refused(ClassicCode::InconsistentGroupProtocol, None),
            _ => refused(ClassicCode::UnknownMemberId, None),
        };
    }
    match command {
        ClassicCommand::Join(j) => join(draft, group, j),
        ClassicCommand::Sync(s) => sync(draft, group, s),
        ClassicCommand::Heartbeat(b) => heartbeat(draft, group, b),
        ClassicCommand::Leave(leavers) => leave(draft, group, leavers),
        ClassicCommand::Commit(c) => {
            let (member, instance_id, offsets) =
                (c.member.clone(), c.instance_id.clone(), c.offsets.clone());
            kafka_offsets::commit(
                draft,
                group,
                &KafkaCommit { version: 0, member, instance_id, epoch: c.generation, offsets },
            )
        }
    }
}

fn refused<T>(code: ClassicCode, member: Option<&MemberId>) -> Result<T, GroupError> {
    Err(GroupError::Classic { code, member: member.cloned() })
}

fn join(draft: &mut Draft, group: &GroupId, join: &JoinGroup) -> Result<Response, GroupError> {
    let (limits, g) = (draft.context.limits, require_group(draft, group)?);
    let first = join.member.as_str().is_empty();
    let named = if first { None } else { Some(&join.member) };
    if !limits.classic.allows_session(join.session_timeout_ms) {
        return refused(ClassicCode::InvalidSessionTimeout, named);
    }
    if limits.classic.migration == MigrationPolicy::Disabled {
        return refused(ClassicCode::InconsistentGroupProtocol, None);
    }
    // A returning or replacing process does not make the group larger.
    let holder = join.instance_id.as_ref().filter(|_| first).and_then(|i| g.instances.get(i));
    if g.members.len() >= limits.members_max
        && !g.members.contains_key(holder.unwrap_or(&join.member))
    {
        return refused(ClassicCode::GroupMaxSizeReached, None);
    }
    let Some((protocol, subscription)) = matching_protocol(g, join) else {
        return refused(ClassicCode::InconsistentGroupProtocol, None);
    };
    let id =
        if first { MemberId::generate(&join.client_id, join.random) } else { join.member.clone() };
    if first && join.instance_id.is_none() && join.version >= 4 {
        return refused(ClassicCode::MemberIdRequired, Some(&id));
    }
    let (regexes, subscribed) = (RegexSnapshot::of(draft), previously_subscribed_topics(draft));
    let (before, replaces_consumer) = admit(draft, group, join, &id)?;
    update_classic_metadata(draft, &id, join);
    // A classic member starts no partitions between its join and its sync, so the partitions in its
    // join are exactly those that it owns.
    reconcile::reports::mark_seen(draft, &id, |_, _, _| true);
    let new = stated_metadata(join, &subscription).apply_to(&before);
    let change = update_member_metadata(draft, &id, &before, &new)?;
    if replaces_consumer && conversion::can_downgrade(draft) {
        return Ok(join_and_downgrade(draft, group, &id, protocol, &subscription, change));
    }
    if change.bump {
        let note = missing_topics_note(draft.context.metadata, &subscription.topics);
        let what = "joined by the classic protocol or changed its subscription";
        start_rebalance(draft, group, HistoryKind::Joined, format!("{id} {what}{note}"), Some(&id));
    } else {
        refresh_metadata(draft, group, Bump::If(&subscribed));
    }
    update_target(draft);
    let owned = by_id(draft, group, &id, &subscription.owned);
    reconcile::reconcile_consumer(draft, &id, Some(&owned), change.subscription);
    schedule_regex_refresh(draft, &regexes, change.unresolved);
    draft.effects.extend([
        Effect::Cancel(Timer::ExpireMemberJoin { member: id.clone() }),
        Effect::RenewSession(id.clone()),
        Effect::Arm(Timer::ExpireMemberSync { member: id.clone() }, join.rebalance_timeout_ms),
    ]);
    Ok(joined(draft, id, protocol))
}

fn joined(draft: &Draft, id: MemberId, protocol: String) -> Response {
    let generation = draft.member(&id).map_or(0, |m| m.epoch);
    let response = JoinedGeneration {
        member: id,
        generation,
        protocol_type: Some(CONSUMER_PROTOCOL_TYPE.into()),
        protocol: Some(protocol),
        assigning_member: MemberId::default(),
        skip_assignment: false,
        members: Vec::new(),
    };
    Response::Classic(ClassicResponse::Joined(Box::new(response)))
}

/// A classic member takes the place of the last consumer member, so the group becomes a classic one
/// again. If the target is out of date, no new one is computed: the classic group rebalances. The
/// member's generation is then not the group's, and its next sync is refused.
fn join_and_downgrade(
    draft: &mut Draft,
    group: &GroupId,
    id: &MemberId,
    protocol: String,
    subscription: &ConsumerProtocolSubscription,
    change: Change,
) -> Response {
    let is_stale = |g: &Group| {
        g.epoch > g.target_epoch
            || (!draft.context.metadata_checked
                && !metadata_is_current(draft, group, &g.subscribed_topics()))
    };
    let stale = change.bump || draft.group().is_some_and(is_stale);
    if !stale {
        let owned = by_id(draft, group, id, &subscription.owned);
        reconcile::reconcile_consumer(draft, id, Some(&owned), change.subscription);
    }
    let response = joined(draft, id.clone(), protocol);
    conversion::downgrade(
        draft,
        stale.then_some(
            "the last consumer member was replaced by a classic one, and the target is out of date",
        ),
    );
    response
}

/// The member's first strategy and its subscription. None if the member cannot join: it must be a
/// consumer and share a strategy with all classic members, so that the group can become a classic
/// one again.
fn matching_protocol(
    group: &Group,
    join: &JoinGroup,
) -> Option<(String, ConsumerProtocolSubscription)> {
    let classic: Vec<&ClassicMemberMetadata> =
        group.members.values().filter_map(|m| m.as_classic()).collect();
    let shared = |name: &String| classic.iter().all(|c| c.protocols.iter().any(|(n, _)| n == name));
    if join.protocol_type != CONSUMER_PROTOCOL_TYPE
        || !join.protocols.iter().any(|(name, _)| shared(name))
    {
        return None;
    }
    let (name, bytes) = join.protocols.first()?;
    Some((name.clone(), ConsumerProtocolSubscription::decode(&bytes.0).ok()?))
}

/// The member's previous metadata, and whether it takes the place of a member that uses the
/// consumer protocol.
fn admit(
    draft: &mut Draft,
    group: &GroupId,
    join: &JoinGroup,
    id: &MemberId,
) -> Result<(MemberMetadata, bool), GroupError> {
    let g = require_group(draft, group)?;
    let holder = join.instance_id.as_ref().and_then(|i| g.instances.get(i));
    match (&join.instance_id, holder, join.member.as_str().is_empty()) {
        (Some(_), None, false) => return refused(ClassicCode::UnknownMemberId, None),
        (Some(_), Some(holder), false) if holder != id => {
            return refused(ClassicCode::FencedInstanceId, None);
        }
        (Some(instance), Some(holder), true) => {
            let (old, member) = (holder.clone(), &g.members[holder]);
            let has_left = member.epoch == STATIC_LEAVE_EPOCH;
            if member.is_kafka() {
                let (before, consumer) = (MemberMetadata::of(member), !member.is_classic());
                if !has_left {
                    draft.add_record(Record::StaticMemberLeft { member: old.clone() });
                }
                replace_static_member(draft, group, &old, id, Incarnation::default());
                return Ok((before, consumer));
            }
            // An HTTP member may work until its lease expires, so it cannot be replaced yet.
            if !has_left {
                return Err(GroupError::UnreleasedInstanceId {
                    instance: instance.clone(),
                    holder: old,
                });
            }
            replace_http_member(draft, &old, id);
            record_kafka_join(draft, id, join.instance_id.as_ref(), join.session_timeout_ms);
            return Ok((MemberMetadata::default(), true));
        }
        (None, ..) | (Some(_), ..) => {}
    }
    if let Some(member) = g.members.get(id) {
        return if !member.is_kafka() {
            refused(ClassicCode::UnknownMemberId, None)
        } else {
            Ok((MemberMetadata::of(member), false))
        };
    }
    record_kafka_join(draft, id, join.instance_id.as_ref(), join.session_timeout_ms);
    Ok((MemberMetadata::default(), false))
}

/// Records the classic metadata and the session timeout of a member, if they changed.
fn update_classic_metadata(draft: &mut Draft, id: &MemberId, join: &JoinGroup) {
    let metadata = ClassicMemberMetadata {
        session_timeout_ms: join.session_timeout_ms,
        protocols: join.protocols.clone(),
    };
    if draft.member(id).is_some_and(|m| m.as_classic() != Some(&metadata)) {
        draft.add_record(Record::Classic(Box::new(ClassicRecord::MemberProtocolChanged {
            member: id.clone(),
            metadata: Some(metadata),
        })));
    }
    set_session_timeout(draft, id, join.session_timeout_ms);
}

fn stated_metadata(
    join: &JoinGroup,
    subscription: &ConsumerProtocolSubscription,
) -> MetadataUpdate {
    MetadataUpdate {
        subscribed: Some(subscription.topics.iter().cloned().collect()),
        regex: Some(String::new()),
        rack: subscription.rack.clone(),
        rebalance_timeout_ms: Some(join.rebalance_timeout_ms),
        client: Some(ClientInfo {
            id: join.client_id.clone(),
            host: join.client_host.clone(),
            address: None,
        }),
        ..MetadataUpdate::default()
    }
}

/// The partitions that the member reports to own, by topic id. The request contains only topic
/// names: a name means the topic of the member's grant, even if that topic was deleted since, or
/// else the current topic.
fn by_id(draft: &Draft, group: &GroupId, id: &MemberId, owned: &[Partition]) -> PartitionsById {
    let member = require_group(draft, group).ok().and_then(|g| g.members.get(id));
    let granted = |p: &Partition| {
        member
            .and_then(|m| m.assigned.get(p).or(m.pending.get(p).map(|x| &x.grant)))
            .map(|x| x.topic_id)
    };
    let mut out = PartitionsById::new();
    for p in owned {
        if let Some(topic_id) =
            granted(p).or_else(|| draft.context.metadata.topics.get(&p.topic).map(|t| t.id))
        {
            out.entry(topic_id).or_default().insert(p.partition);
        }
    }
    out
}

/// The classic member that sent a request.
fn member<'a>(
    draft: &'a Draft,
    group: &GroupId,
    id: &MemberId,
    instance: Option<&InstanceId>,
) -> Result<(&'a Group, &'a Member, &'a ClassicMemberMetadata), GroupError> {
    let g = require_group(draft, group)?;
    if let Err(wrong) = check_instance(&g.instances, id, instance) {
        return refused(wrong.classic_code(), None);
    }
    let found = g.members.get(id).and_then(|m| m.as_classic().map(|c| (g, &**m, c)));
    found.map_or_else(|| refused(ClassicCode::UnknownMemberId, None), Ok)
}

fn sync(draft: &mut Draft, group: &GroupId, sync: &SyncGroup) -> Result<Response, GroupError> {
    let (g, m, classic) = member(draft, group, &sync.member, sync.instance_id.as_ref())?;
    if sync.generation != m.epoch {
        return refused(ClassicCode::IllegalGeneration, None);
    }
    let Some((protocol, metadata)) = classic.protocols.first() else {
        return refused(ClassicCode::InconsistentGroupProtocol, None);
    };
    if sync.protocol_type.as_deref().is_some_and(|t| t != CONSUMER_PROTOCOL_TYPE)
        || sync.protocol.as_ref().is_some_and(|p| p != protocol)
    {
        return refused(ClassicCode::InconsistentGroupProtocol, None);
    }
    // A member that is giving up partitions has already joined for this epoch. It must join again
    // once that is done.
    if required_join_epoch(g) > m.epoch && m.state != MemberState::UnrevokedPartitions {
        draft.effects.push(Effect::ArmIfAbsent(
            Timer::ExpireMemberJoin { member: sync.member.clone() },
            m.rebalance_timeout_ms,
        ));
        return refused(ClassicCode::RebalanceInProgress, None);
    }
    // Partitions of a deleted topic are omitted. If the topic was created again, the member would
    // confuse the two by their name.
    let is_current = |(p, x): &(&Partition, &Grant)| {
        draft.image_is_behind()
            || draft.context.metadata.topics.get(&p.topic).is_some_and(|t| t.id == x.topic_id)
    };
    let assignment = encode_assignment(
        m.assigned.iter().filter(is_current).map(|(p, _)| p.clone()).collect(),
        &metadata.0,
    );
    let response = ClassicResponse::Synced {
        protocol_type: sync.protocol_type.clone(),
        protocol: sync.protocol.clone(),
        assignment,
    };
    draft.effects.extend([
        Effect::Cancel(Timer::ExpireMemberSync { member: sync.member.clone() }),
        Effect::RenewSession(sync.member.clone()),
    ]);
    Ok(Response::Classic(response))
}

/// The epoch for which classic members must join. It is the target epoch, because there is no newer
/// assignment (Kafka 4.3). Without consumer members, whose heartbeats compute the target, the next
/// join computes it, so the group epoch counts instead.
fn required_join_epoch(group: &Group) -> Epoch {
    if group.members.values().any(|m| !m.is_classic()) {
        group.target_epoch
    } else {
        group.reachable_epoch()
    }
}

fn heartbeat(
    draft: &mut Draft,
    group: &GroupId,
    heartbeat: &ClassicHeartbeat,
) -> Result<Response, GroupError> {
    let (g, m, _) = member(draft, group, &heartbeat.member, heartbeat.instance_id.as_ref())?;
    if heartbeat.generation != m.epoch {
        return refused(ClassicCode::IllegalGeneration, None);
    }
    let waits_for_partitions = || {
        g.target
            .get(&heartbeat.member)
            .into_iter()
            .flatten()
            .any(|p| !m.assigned.contains_key(p) && g.owners.contains_key(p))
    };
    let must_join = m.epoch < required_join_epoch(g)
        || match m.state {
            MemberState::UnrevokedPartitions => true,
            MemberState::UnreleasedPartitions => !waits_for_partitions(),
            MemberState::Stable => false,
        };
    let join_timeout = Effect::ArmIfAbsent(
        Timer::ExpireMemberJoin { member: heartbeat.member.clone() },
        m.rebalance_timeout_ms,
    );
    draft.effects.push(Effect::RenewSession(heartbeat.member.clone()));
    if must_join {
        draft.effects.push(join_timeout);
        return refused(ClassicCode::RebalanceInProgress, None);
    }
    Ok(Response::Classic(ClassicResponse::Heartbeat))
}

/// The member that is to leave, and whether an administrator removes it. A request without a member
/// id removes the member with the instance id, whatever its protocol. Only a classic member can
/// leave by its member id.
fn resolve_leaver<'a>(
    draft: &'a Draft,
    group: &GroupId,
    leaver: &Leaver,
) -> Result<(MemberId, &'a Member, bool), GroupError> {
    let g = require_group(draft, group)?;
    let static_member = leaver
        .instance_id
        .as_ref()
        .filter(|_| leaver.member.as_str().is_empty())
        .and_then(|i| g.instances.get(i))
        .and_then(|id| Some((id, g.members.get(id)?)));
    match static_member {
        Some((id, m)) => Ok((id.clone(), m, true)),
        None => member(draft, group, &leaver.member, leaver.instance_id.as_ref())
            .map(|(_, m, _)| (leaver.member.clone(), m, false)),
    }
}

fn leave(draft: &mut Draft, group: &GroupId, leavers: &[Leaver]) -> Result<Response, GroupError> {
    let (mut results, mut removed_ids, mut all_classic, mut any_left) =
        (Vec::new(), Vec::new(), true, false);
    for l in leavers {
        let result = match resolve_leaver(draft, group, l) {
            Ok((id, m, removed)) => {
                let removal = if removed { Removal::unannounced(m) } else { Removal::stopped(m) };
                any_left |= !removed;
                all_classic &= remove_member(draft, &id, removal);
                removed_ids.push(id);
                Ok(())
            }
            Err(GroupError::Classic { code, .. }) => Err(code),
            Err(e) => return Err(e),
        };
        results.push((l.clone(), result));
    }
    if let Some(first) = removed_ids.first() {
        let names = list_members(&removed_ids);
        let (kind, cause) = if any_left {
            (HistoryKind::Left, format!("{names} left"))
        } else {
            (HistoryKind::Removed, format!("an administrator removed the static members {names}"))
        };
        rebalance_after_removal(draft, group, first, all_classic, kind, cause, None);
    }
    Ok(Response::Classic(ClassicResponse::Left(results)))
}

/// Removes a classic member that has missed its rebalance timeout. `action` is "join" or "sync".
pub fn timed_out(draft: &mut Draft, group: &GroupId, member: &MemberId, action: &str) {
    let Some(m) = draft.member(member).filter(|m| m.is_classic()) else { return };
    let timeout_ms = m.rebalance_timeout_ms;
    let cause =
        format!("{member} did not {action} within its rebalance timeout of {timeout_ms} ms");
    let removal = Removal::stopped(m);
    remove_and_rebalance(draft, group, member, removal, HistoryKind::Fenced, cause);
}
