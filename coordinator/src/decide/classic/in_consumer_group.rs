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

fn join(draft: &mut Draft, group: &GroupId, j: &JoinGroup) -> Result<Response, GroupError> {
    let (limits, g) = (draft.context.limits, require_group(draft, group)?);
    let first = j.member.as_str().is_empty();
    let named = if first { None } else { Some(&j.member) };
    if !limits.classic.allows_session(j.session_timeout_ms) {
        return refused(ClassicCode::InvalidSessionTimeout, named);
    }
    if limits.classic.migration == MigrationPolicy::Disabled {
        return refused(ClassicCode::InconsistentGroupProtocol, None);
    }
    // A returning or replacing process does not make the group larger.
    let holder = j.instance_id.as_ref().filter(|_| first).and_then(|i| g.instances.get(i));
    if g.members.len() >= limits.members_max && !g.members.contains_key(holder.unwrap_or(&j.member))
    {
        return refused(ClassicCode::GroupMaxSizeReached, None);
    }
    let Some((protocol, subscription)) = matching_protocol(g, j) else {
        return refused(ClassicCode::InconsistentGroupProtocol, None);
    };
    let id = if first { MemberId::generate(&j.client_id, j.random) } else { j.member.clone() };
    if first && j.instance_id.is_none() && j.version >= 4 {
        return refused(ClassicCode::MemberIdRequired, Some(&id));
    }
    let (regexes, subscribed) = (RegexSnapshot::of(draft), previously_subscribed_topics(draft));
    let (before, replaces_consumer) = admit(draft, group, j, &id)?;
    update_classic_metadata(draft, &id, j);
    // A classic member starts no partitions between its join and its sync, so the join is exact.
    reconcile::reports::mark_seen(draft, &id, |_, _, _| true);
    let new = stated_metadata(j, &subscription).apply_to(&before);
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
        Effect::Arm(Timer::ExpireMemberSync { member: id.clone() }, j.rebalance_timeout_ms),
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
fn matching_protocol(g: &Group, j: &JoinGroup) -> Option<(String, ConsumerProtocolSubscription)> {
    let classic: Vec<&ClassicMemberMetadata> =
        g.members.values().filter_map(|m| m.as_classic()).collect();
    let shared = |name: &String| classic.iter().all(|c| c.protocols.iter().any(|(n, _)| n == name));
    if j.protocol_type != CONSUMER_PROTOCOL_TYPE
        || !j.protocols.iter().any(|(name, _)| shared(name))
    {
        return None;
    }
    let (name, bytes) = j.protocols.first()?;
    Some((name.clone(), ConsumerProtocolSubscription::decode(&bytes.0).ok()?))
}

/// The member's previous metadata, and whether it takes the place of a member that uses the
/// consumer protocol.
fn admit(
    draft: &mut Draft,
    group: &GroupId,
    j: &JoinGroup,
    id: &MemberId,
) -> Result<(MemberMetadata, bool), GroupError> {
    let g = require_group(draft, group)?;
    let holder = j.instance_id.as_ref().and_then(|i| g.instances.get(i));
    match (&j.instance_id, holder, j.member.as_str().is_empty()) {
        (Some(_), None, false) => return refused(ClassicCode::UnknownMemberId, None),
        (Some(_), Some(holder), false) if holder != id => {
            return refused(ClassicCode::FencedInstanceId, None);
        }
        (Some(instance), Some(holder), true) => {
            let (old, m) = (holder.clone(), &g.members[holder]);
            let has_left = m.epoch == STATIC_LEAVE_EPOCH;
            if m.is_kafka() {
                let (before, consumer) = (MemberMetadata::of(m), !m.is_classic());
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
            record_kafka_join(draft, id, j.instance_id.as_ref(), j.session_timeout_ms);
            return Ok((MemberMetadata::default(), true));
        }
        (None, ..) | (Some(_), ..) => {}
    }
    if let Some(m) = g.members.get(id) {
        return if !m.is_kafka() {
            refused(ClassicCode::UnknownMemberId, None)
        } else {
            Ok((MemberMetadata::of(m), false))
        };
    }
    record_kafka_join(draft, id, j.instance_id.as_ref(), j.session_timeout_ms);
    Ok((MemberMetadata::default(), false))
}

/// Records the classic metadata and the session timeout of a member, if they changed.
fn update_classic_metadata(draft: &mut Draft, id: &MemberId, j: &JoinGroup) {
    let metadata = ClassicMemberMetadata {
        session_timeout_ms: j.session_timeout_ms,
        protocols: j.protocols.clone(),
    };
    if draft.member(id).is_some_and(|m| m.as_classic() != Some(&metadata)) {
        draft.add_record(Record::Classic(Box::new(ClassicRecord::MemberProtocolChanged {
            member: id.clone(),
            metadata: Some(metadata),
        })));
    }
    set_session_timeout(draft, id, j.session_timeout_ms);
}

fn stated_metadata(j: &JoinGroup, s: &ConsumerProtocolSubscription) -> MetadataUpdate {
    MetadataUpdate {
        subscribed: Some(s.topics.iter().cloned().collect()),
        regex: Some(String::new()),
        rack: s.rack.clone(),
        rebalance_timeout_ms: Some(j.rebalance_timeout_ms),
        client: Some(ClientInfo {
            id: j.client_id.clone(),
            host: j.client_host.clone(),
            address: None,
        }),
        ..MetadataUpdate::default()
    }
}

/// The partitions that the member reports to own, by topic id. The request contains only topic
/// names: a name means the topic of the member's grant, even if that topic was deleted since, or
/// else the current topic.
fn by_id(draft: &Draft, group: &GroupId, id: &MemberId, owned: &[Partition]) -> PartitionsById {
    let m = require_group(draft, group).ok().and_then(|g| g.members.get(id));
    let granted = |p: &Partition| {
        m.and_then(|m| m.assigned.get(p).or(m.pending.get(p).map(|x| &x.grant))).map(|x| x.topic_id)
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

fn sync(draft: &mut Draft, group: &GroupId, s: &SyncGroup) -> Result<Response, GroupError> {
    let (g, m, classic) = member(draft, group, &s.member, s.instance_id.as_ref())?;
    if s.generation != m.epoch {
        return refused(ClassicCode::IllegalGeneration, None);
    }
    let Some((protocol, metadata)) = classic.protocols.first() else {
        return refused(ClassicCode::InconsistentGroupProtocol, None);
    };
    if s.protocol_type.as_deref().is_some_and(|t| t != CONSUMER_PROTOCOL_TYPE)
        || s.protocol.as_ref().is_some_and(|p| p != protocol)
    {
        return refused(ClassicCode::InconsistentGroupProtocol, None);
    }
    // A member that is giving up partitions has already joined for this epoch. It must join again
    // once that is done.
    if required_join_epoch(g) > m.epoch && m.state != MemberState::UnrevokedPartitions {
        draft.effects.push(Effect::ArmIfAbsent(
            Timer::ExpireMemberJoin { member: s.member.clone() },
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
        protocol_type: s.protocol_type.clone(),
        protocol: s.protocol.clone(),
        assignment,
    };
    draft.effects.extend([
        Effect::Cancel(Timer::ExpireMemberSync { member: s.member.clone() }),
        Effect::RenewSession(s.member.clone()),
    ]);
    Ok(Response::Classic(response))
}

/// The epoch for which classic members must join. It is the target epoch, because there is no newer
/// assignment (Kafka 4.3). Without consumer members, whose heartbeats compute the target, a joining
/// member does so: then it is the group epoch.
fn required_join_epoch(g: &Group) -> Epoch {
    if g.members.values().any(|m| !m.is_classic()) { g.target_epoch } else { g.reachable_epoch() }
}

fn heartbeat(
    draft: &mut Draft,
    group: &GroupId,
    b: &ClassicHeartbeat,
) -> Result<Response, GroupError> {
    let (g, m, _) = member(draft, group, &b.member, b.instance_id.as_ref())?;
    if b.generation != m.epoch {
        return refused(ClassicCode::IllegalGeneration, None);
    }
    let waits_for_partitions = || {
        g.target
            .get(&b.member)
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
        Timer::ExpireMemberJoin { member: b.member.clone() },
        m.rebalance_timeout_ms,
    );
    draft.effects.push(Effect::RenewSession(b.member.clone()));
    if must_join {
        draft.effects.push(join_timeout);
        return refused(ClassicCode::RebalanceInProgress, None);
    }
    Ok(Response::Classic(ClassicResponse::Heartbeat))
}

/// The member that is to leave, and whether an administrator removes it. A request without a member
/// id removes the member with the instance id, whatever its protocol. By its own id only a classic
/// member can leave.
fn resolve_leaver<'a>(
    draft: &'a Draft,
    group: &GroupId,
    l: &Leaver,
) -> Result<(MemberId, &'a Member, bool), GroupError> {
    let g = require_group(draft, group)?;
    let static_member = l
        .instance_id
        .as_ref()
        .filter(|_| l.member.as_str().is_empty())
        .and_then(|i| g.instances.get(i))
        .and_then(|id| Some((id, g.members.get(id)?)));
    match static_member {
        Some((id, m)) => Ok((id.clone(), m, true)),
        None => member(draft, group, &l.member, l.instance_id.as_ref())
            .map(|(_, m, _)| (l.member.clone(), m, false)),
    }
}

fn leave(draft: &mut Draft, group: &GroupId, leavers: &[Leaver]) -> Result<Response, GroupError> {
    let (mut results, mut removed_ids, mut consumers, mut any_left) =
        (Vec::new(), Vec::new(), false, false);
    for l in leavers {
        let result = match resolve_leaver(draft, group, l) {
            Ok((id, m, removed)) => {
                let removal = if removed { Removal::unannounced(m) } else { Removal::stopped(m) };
                any_left |= !removed;
                consumers |= remove_member(draft, &id, removal);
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
        rebalance_after_removal(draft, group, first, consumers, kind, cause, None);
    }
    Ok(Response::Classic(ClassicResponse::Left(results)))
}

/// A classic member did not `action` within its rebalance timeout: join, or sync.
pub fn timed_out(draft: &mut Draft, group: &GroupId, member: &MemberId, action: &str) {
    let Some(m) = draft.member(member).filter(|m| m.is_classic()) else { return };
    let timeout_ms = m.rebalance_timeout_ms;
    let cause =
        format!("{member} did not {action} within its rebalance timeout of {timeout_ms} ms");
    let removal = Removal::stopped(m);
    remove_and_rebalance(draft, group, member, removal, HistoryKind::Fenced, cause);
}
