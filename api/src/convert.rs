//! Converts between the types of the coordinator and the JSON types.

use crate::{backend::GroupItem, error::ApiError};
use baton_api_types as api;
use baton_coordinator::{
    command as core,
    consumer_protocol::{
        CONSUMER_PROTOCOL_TYPE, ConsumerProtocolAssignment, ConsumerProtocolSubscription,
    },
    credentials::mask,
    types::classic::ClassicGroup,
    types::config::{GroupConfig, Setting},
    types::ids::*,
    types::streams::STREAMS_PROTOCOL_TYPE,
};
use keys::{KeyNames, KeyValues, key_of, value_of};
use std::collections::{BTreeMap, BTreeSet};

pub mod health;
mod keys;
pub mod lag;
pub mod load;
pub mod streams;
pub mod upcoming;

pub fn incarnation(text: &str) -> Result<Incarnation, ApiError> {
    api::parse_hex128(text)
        .map(Incarnation)
        .ok_or_else(|| ApiError::invalid_field("incarnation", "expected 32 hexadecimal digits"))
}

pub fn owned(topics: Vec<api::Owned>) -> BTreeSet<Partition> {
    topics
        .into_iter()
        .flat_map(|t| {
            let topic = TopicName::from(t.topic);
            t.partitions.into_iter().map(move |p| Partition::new(topic.clone(), p))
        })
        .collect()
}

pub fn give_up(partitions: Vec<api::GiveUp>) -> BTreeMap<Partition, String> {
    partitions.into_iter().map(|g| (Partition::new(g.topic, g.partition), mask(g.reason))).collect()
}

/// Groups partitions by topic.
pub fn by_topic(set: &BTreeSet<Partition>) -> Vec<api::TopicPartitions> {
    let mut out: Vec<api::TopicPartitions> = vec![];
    for p in set {
        match out.last_mut() {
            Some(t) if t.topic == p.topic.as_str() => t.partitions.push(p.partition),
            _ => out.push(api::TopicPartitions {
                topic: p.topic.to_string(),
                partitions: vec![p.partition],
                keys: Vec::new(),
            }),
        }
    }
    out
}

/// Like [`by_topic`], but includes key names.
fn with_keys(set: &BTreeSet<Partition>, keys: &KeyNames) -> Vec<api::TopicPartitions> {
    let mut topics = by_topic(set);
    if let Some(t) = topics.iter_mut().find(|t| t.topic == api::KEYS_TOPIC) {
        let name = |number| keys.get(number).map(KeyName::to_string).unwrap_or_default();
        t.keys = t.partitions.iter().map(name).collect();
    }
    topics
}

fn assignment(
    granted: &BTreeMap<Partition, FencingToken>,
    ids: &BTreeMap<TopicName, u128>,
    keys: &KeyNames,
    values: &KeyValues,
) -> Vec<api::AssignedTopic> {
    let mut out: Vec<api::AssignedTopic> = vec![];
    for (p, token) in granted {
        let one = api::AssignedPartition {
            partition: p.partition,
            key: key_of(p, keys),
            token: token.0,
            value: value_of(p, values),
        };
        match out.last_mut() {
            Some(t) if t.topic == p.topic.as_str() => t.partitions.push(one),
            // A topic that was just deleted has no id. No topic has the id 0.
            _ => out.push(api::AssignedTopic {
                topic: p.topic.to_string(),
                topic_id: api::hex128(ids.get(&p.topic).copied().unwrap_or(0)),
                partitions: vec![one],
            }),
        }
    }
    out
}

pub fn member_state(s: core::MemberState) -> api::MemberState {
    match s {
        core::MemberState::Stable => api::MemberState::Stable,
        core::MemberState::UnrevokedPartitions => api::MemberState::UnrevokedPartitions,
        core::MemberState::UnreleasedPartitions => api::MemberState::UnreleasedPartitions,
    }
}

pub fn group_state(s: core::GroupState) -> api::GroupState {
    match s {
        core::GroupState::Empty => api::GroupState::Empty,
        core::GroupState::Assigning => api::GroupState::Assigning,
        core::GroupState::Reconciling => api::GroupState::Reconciling,
        core::GroupState::Stable => api::GroupState::Stable,
        core::GroupState::PreparingRebalance => api::GroupState::PreparingRebalance,
        core::GroupState::CompletingRebalance => api::GroupState::CompletingRebalance,
        core::GroupState::Dead => api::GroupState::Dead,
    }
}

pub fn core_group_state(s: api::GroupState) -> core::GroupState {
    match s {
        api::GroupState::Empty => core::GroupState::Empty,
        api::GroupState::Assigning => core::GroupState::Assigning,
        api::GroupState::Reconciling => core::GroupState::Reconciling,
        api::GroupState::Stable => core::GroupState::Stable,
        api::GroupState::PreparingRebalance => core::GroupState::PreparingRebalance,
        api::GroupState::CompletingRebalance => core::GroupState::CompletingRebalance,
        api::GroupState::Dead => core::GroupState::Dead,
    }
}

pub fn group_summary(g: GroupItem) -> api::GroupSummary {
    let (problem, problem_since_ms) = g.problem.unzip();
    api::GroupSummary {
        group: g.group.to_string(),
        kind: if g.classic { api::GroupType::Classic } else { api::GroupType::Consumer },
        state: group_state(g.state),
        members: g.members,
        clients: g.clients,
        revision: g.revision,
        partitions: g.partitions,
        unowned_partitions: g.unowned,
        problem,
        problem_code: g.lacks_quorum.then_some(api::GroupProblemCode::NoQuorum),
        problem_since_ms: problem_since_ms.flatten(),
        protocol_type: g.protocol_type,
        state_bytes: g.state_bytes,
    }
}

pub fn heartbeat(v: core::HeartbeatView) -> api::HeartbeatResponse {
    api::HeartbeatResponse {
        member_id: v.member.to_string(),
        member_epoch: v.member_epoch,
        group_epoch: v.group_epoch,
        member_state: member_state(v.member_state),
        heartbeat_interval_ms: v.heartbeat_interval_ms,
        session_timeout_ms: v.session_timeout_ms,
        lease_ms: v.lease_ms,
        assignment_revision: v.assignment_revision.0,
        assignment: v.assignment.as_ref().map(|a| assignment(a, &v.topic_ids, &v.keys, &v.values)),
        granted: v.granted.as_ref().map(|a| assignment(a, &v.topic_ids, &v.keys, &v.values)),
        assignment_count: v.assignment_count,
        pending_revocation: by_topic(&v.pending_revocation),
        taken: by_topic(&v.taken),
        waited_at_most_ms: v.waited_at_most_ms,
        notices: v.notices.iter().map(notice).chain(v.withheld.map(withheld_notice)).collect(),
        upcoming: upcoming::topics(v.upcoming, &v.topic_ids, &v.keys, &v.values),
        accepts: (STATEMENTS.into_iter().filter(|_| v.accepts_statements))
            .chain(v.accepts_load.then_some(api::RequestField::Load))
            .chain(v.accepts_stalled.then_some(api::RequestField::Stalled))
            .chain(v.accepts_differences.then_some(api::RequestField::Differences))
            .collect(),
    }
}

/// What members can state about their partitions.
const STATEMENTS: [api::RequestField; 3] =
    [api::RequestField::ObeysTaken, api::RequestField::LeavingMs, api::RequestField::GiveUp];

fn notice(n: &core::Notice) -> api::Notice {
    let code = match n {
        core::Notice::MetadataIgnored { .. } => api::NoticeCode::MetadataIgnored,
        core::Notice::RevocationUnconfirmed { .. } => api::NoticeCode::RevocationUnconfirmed,
        core::Notice::MissingTopics { .. } => api::NoticeCode::MissingTopics,
        core::Notice::RegexMatchesNothing { .. } => api::NoticeCode::RegexMatchesNothing,
        core::Notice::NoKeys => api::NoticeCode::NoKeys,
        core::Notice::LoadIgnored => api::NoticeCode::LoadIgnored,
    };
    api::Notice { code, detail: n.to_string() }
}

fn withheld_notice(withheld: core::Withheld) -> api::Notice {
    api::Notice { code: api::NoticeCode::PartitionsWithheld, detail: withheld.to_string() }
}

pub fn commit_code(r: core::CommitError) -> &'static str {
    use api::code::*;
    match r {
        core::CommitError::StaleToken => STALE_TOKEN,
        core::CommitError::StaleCommit => STALE_COMMIT,
        core::CommitError::StaleMemberEpoch | core::CommitError::IllegalGeneration => {
            STALE_MEMBER_EPOCH
        }
        core::CommitError::UnknownPartition => UNKNOWN_TOPIC_OR_PARTITION,
        core::CommitError::MetadataTooLarge => OFFSET_METADATA_TOO_LARGE,
        core::CommitError::InvalidOffset => INVALID_OFFSET,
    }
}

pub fn offset(v: core::OffsetView) -> api::CommittedOffset {
    api::CommittedOffset {
        topic: v.partition.topic.to_string(),
        partition: v.partition.partition,
        key: v.key.map(String::from),
        offset: v.offset,
        metadata: v.metadata.into(),
        leader_epoch: v.leader_epoch,
        committed_at_ms: v.committed_at_ms,
    }
}

fn member(m: core::MemberView, keys: &KeyNames) -> api::MemberView {
    api::MemberView {
        kind: match &m.details {
            d if d.http => api::MemberType::Http,
            d if d.classic => api::MemberType::Classic,
            _ => api::MemberType::Consumer,
        },
        client_id: Some(m.details.client.id).filter(|id| !id.is_empty()),
        host: host(&m.details.client.host),
        address: m.details.client.address,
        joined_at_ms: Some(m.details.joined_at_ms).filter(|at| *at > 0),
        since_heartbeat_ms: m.details.session_ms.saturating_sub(m.session_remaining_ms),
        standby: by_topic(&m.details.standby),
        prepares: m.details.profile.prepares,
        max_partitions: m.details.profile.max_partitions,
        pools: m.details.profile.pools.into_iter().map(String::from).collect(),
        handing_over: m.details.hands_over,
        upcoming: m.details.upcoming.iter().map(|x| upcoming::preparation(x, keys)).collect(),
        member_id: m.member.to_string(),
        instance_id: m.instance_id.map(String::from),
        incarnation: m.incarnation.to_string(),
        member_epoch: m.member_epoch,
        member_state: member_state(m.member_state),
        assigned: with_keys(&m.assigned, keys),
        pending_revocation: with_keys(&m.pending_revocation, keys),
        target: with_keys(&m.target, keys),
        subscribed_topics: m.subscribed.iter().map(ToString::to_string).collect(),
        subscribed_regex: m.regex,
        rack: m.details.rack,
        draining: m.draining,
        session_remaining_ms: m.session_remaining_ms,
    }
}

pub fn group(v: core::GroupView) -> api::GroupView {
    let hold = |h: core::HoldView| api::HoldView {
        topic: h.partition.topic.to_string(),
        partition: h.partition.partition,
        key: key_of(&h.partition, &v.keys),
        member_id: h.member.to_string(),
        incarnation: h.incarnation.map(|i| i.to_string()),
        remaining_ms: h.remaining_ms,
    };
    let stuck = |s: core::StuckView| api::StuckView {
        member_id: s.member.to_string(),
        topic: s.partition.topic.to_string(),
        partition: s.partition.partition,
        key: key_of(&s.partition, &v.keys),
        since_ms: s.since_ms,
        at_most_ms: s.at_most_ms,
        reason: s.reason,
    };
    let classic = v.classic.as_deref();
    api::GroupView {
        generation: classic.map(|c| c.generation),
        protocol_type: match v.is_streams {
            true => Some(STREAMS_PROTOCOL_TYPE.into()),
            false => classic.and_then(|c| c.protocol_type.clone()),
        },
        protocol: classic.and_then(|c| c.protocol.clone()),
        group: v.group.to_string(),
        kind: if v.classic.is_some() { api::GroupType::Classic } else { api::GroupType::Consumer },
        state: group_state(v.state),
        group_epoch: v.group_epoch,
        target_epoch: v.target_epoch,
        assignor: v.assignor,
        members: classic
            .into_iter()
            .flat_map(|c| classic_members(c, &v.classic_sessions))
            .chain(v.members.into_iter().map(|m| member(m, &v.keys)))
            .collect(),
        missing_topics: v.missing_topics.into_iter().map(String::from).collect(),
        keys: Some(v.keys.len() as u64 + v.omitted_keys).filter(|count| *count > 0),
        unplaced: Some(v.unplaced).filter(|count| *count > 0),
        unserved_pools: v.unserved_pools.into_iter().map(|(pool, n)| (pool.into(), n)).collect(),
        holds: v.holds.into_iter().map(hold).collect(),
        stuck_because: v.stuck_because.into_iter().map(stuck).collect(),
        quarantined: v.quarantined,
        paused_for_ms: v.paused_for_ms,
        streams: None,
        health: health::group(v.health, &v.keys),
    }
}

/// Kafka writes a slash before the address of a client.
fn host(client: &str) -> Option<String> {
    Some(client.trim_start_matches('/').to_string()).filter(|host| !host.is_empty())
}

/// The members of a classic group, with the generation as their epoch. Only the subscriptions and
/// assignments of consumers have a known format.
fn classic_members<'a>(
    c: &'a ClassicGroup,
    sessions: &'a BTreeMap<MemberId, u64>,
) -> impl Iterator<Item = api::MemberView> + 'a {
    let consumers = c.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL_TYPE);
    c.members.iter().map(move |(id, m)| {
        let assigned: BTreeSet<Partition> = if consumers {
            ConsumerProtocolAssignment::decode(&m.assignment.0)
                .map(|a| a.partitions.into_iter().collect())
                .unwrap_or_default()
        } else {
            BTreeSet::new()
        };
        let subscription = m
            .protocols
            .first()
            .filter(|_| consumers)
            .and_then(|(_, metadata)| ConsumerProtocolSubscription::decode(&metadata.0).ok());
        let session_remaining_ms = sessions.get(id).copied().unwrap_or(0);
        api::MemberView {
            kind: api::MemberType::Classic,
            client_id: Some(m.client_id.clone()).filter(|id| !id.is_empty()),
            host: host(&m.client_host),
            address: None,
            joined_at_ms: None,
            since_heartbeat_ms: m.session_timeout_ms.saturating_sub(session_remaining_ms),
            member_id: id.to_string(),
            instance_id: m.instance_id.clone().map(String::from),
            incarnation: Incarnation::default().to_string(),
            member_epoch: c.generation,
            member_state: api::MemberState::Stable,
            target: by_topic(&assigned),
            assigned: by_topic(&assigned),
            pending_revocation: vec![],
            subscribed_topics: subscription
                .map(|s| s.topics.into_iter().map(String::from).collect())
                .unwrap_or_default(),
            subscribed_regex: None,
            rack: None,
            draining: false,
            session_remaining_ms,
            standby: vec![],
            prepares: false,
            max_partitions: None,
            pools: vec![],
            handing_over: false,
            upcoming: vec![],
        }
    })
}

pub fn owner(o: core::OwnerView, keys: &KeyNames) -> api::OwnerView {
    api::OwnerView {
        topic: o.partition.topic.to_string(),
        partition: o.partition.partition,
        key: key_of(&o.partition, keys),
        owner: o.owner.map(String::from),
        token: o.token.map(|t| t.0),
        state: owner_state(o.state),
    }
}

pub fn owner_state(s: core::OwnerState) -> api::OwnerState {
    match s {
        core::OwnerState::Assigned => api::OwnerState::Assigned,
        core::OwnerState::PendingRevocation => api::OwnerState::PendingRevocation,
        core::OwnerState::Held => api::OwnerState::Held,
        core::OwnerState::Free => api::OwnerState::Free,
    }
}

fn moved(m: core::Moved) -> api::Moved {
    api::Moved {
        topic: m.partition.topic.to_string(),
        partition: m.partition.partition,
        key: m.key.map(String::from),
        from: m.from.map(String::from),
        to: m.to.map(String::from),
    }
}

pub fn history(r: core::HistoryRecord) -> api::HistoryRecord {
    api::HistoryRecord {
        silent_ms: r.silent_ms(),
        incomplete: r.is_incomplete(),
        revision: r.revision,
        at_ms: r.at_ms,
        kind: r.kind.into(),
        cause: r.cause,
        member_id: r.member.map(String::from),
        moved: r.moved.into_iter().map(moved).collect(),
        planned: r.planned.into_iter().map(moved).collect(),
        took_ms: r.took_ms,
        keys: r.keys.into_iter().map(String::from).collect(),
    }
}

pub fn plan_changes(r: api::PlanRequest) -> core::PlanChanges {
    core::PlanChanges {
        without: r.without.into_iter().map(MemberId::from).collect(),
        without_racks: r.without_racks.into_iter().collect(),
        partitions: r.partitions.into_iter().map(|(t, n)| (TopicName::from(t), n)).collect(),
        assignor: r.assignor,
    }
}

pub fn plan(v: core::PlanView) -> api::PlanResponse {
    let member = |m: core::PlannedMember| api::PlannedMember {
        member_id: m.member.to_string(),
        before: m.before,
        after: m.after,
    };
    api::PlanResponse {
        assignor: v.assignor,
        partitions: v.partitions,
        moves: v.moves.into_iter().map(moved).collect(),
        members: v.members.into_iter().map(member).collect(),
        moves_left: v.moves_left,
        by_load: v.by_load.into_iter().map(load::moved).collect(),
    }
}

pub fn config(c: &GroupConfig) -> api::GroupConfig {
    api::GroupConfig {
        session_timeout_ms: c.session_timeout_ms,
        heartbeat_interval_ms: c.heartbeat_interval_ms,
        pending_interval_ms: c.pending_interval_ms,
        assignment_interval_ms: c.assignment_interval_ms,
        offsets_retention_minutes: c.offsets_retention_minutes,
        moves_max: c.moves_max,
        disconnect_timeout_ms: Some(c.disconnect_timeout.0),
        heartbeat_hold: Some(c.heartbeat_hold.0),
        prepare_timeout_ms: Some(c.prepare_timeout.0),
        standby_replicas: Some(c.standby_replicas),
        takeover_timeout_ms: Some(c.takeover_timeout_ms),
        assignor: c.chosen_assignor().map(String::from),
        move_price: Some(c.move_price.0),
        cold_moves: Some(c.cold_moves),
        suspend_after_crashes: Some(c.suspend_after),
        streams_session_timeout_ms: Some(c.streams.session_timeout_ms),
        streams_heartbeat_interval_ms: Some(c.streams.heartbeat_interval_ms),
        streams_initial_delay_ms: Some(c.streams.initial_delay_ms),
        streams_assignment_interval_ms: Some(c.streams.assignment_interval_ms),
        streams_standbys: Some(c.streams.standbys),
        streams_offset_interval_ms: Some(c.streams.offset_interval_ms),
        streams_recovery_lag: Some(c.streams.recovery_lag),
    }
}

/// The settings that a patch changes.
pub fn patch(p: &api::GroupConfigPatch) -> Result<BTreeMap<Setting, Option<u64>>, ApiError> {
    let number =
        |name: &Option<String>| name.as_deref().map(|n| Setting::Assignor.parse(n)).transpose();
    let assignor = p.assignor.as_ref().map(number).transpose();
    let assignor =
        assignor.map_err(|why| ApiError::invalid_field(Setting::Assignor.name(), why))?;
    let fields = [
        (Setting::SessionTimeout, p.session_timeout_ms),
        (Setting::HeartbeatInterval, p.heartbeat_interval_ms),
        (Setting::PendingInterval, p.pending_interval_ms),
        (Setting::AssignmentInterval, p.assignment_interval_ms),
        (Setting::OffsetsRetention, p.offsets_retention_minutes),
        (Setting::MovesMax, p.moves_max),
        (Setting::DisconnectTimeout, p.disconnect_timeout_ms),
        (Setting::HeartbeatHold, p.heartbeat_hold),
        (Setting::PrepareTimeout, p.prepare_timeout_ms),
        (Setting::StandbyReplicas, p.standby_replicas),
        (Setting::TakeoverTimeout, p.takeover_timeout_ms),
        (Setting::Assignor, assignor),
        (Setting::MovePrice, p.move_price),
        (Setting::ColdMoves, p.cold_moves),
        (Setting::SuspendAfter, p.suspend_after_crashes),
        (Setting::StreamsSessionTimeout, p.streams_session_timeout_ms),
        (Setting::StreamsHeartbeatInterval, p.streams_heartbeat_interval_ms),
        (Setting::StreamsInitialDelay, p.streams_initial_delay_ms),
        (Setting::StreamsAssignmentInterval, p.streams_assignment_interval_ms),
        (Setting::StreamsStandbys, p.streams_standbys),
        (Setting::StreamsOffsetInterval, p.streams_offset_interval_ms),
        (Setting::StreamsRecoveryLag, p.streams_recovery_lag),
    ];
    Ok(fields.into_iter().filter_map(|(s, v)| v.map(|v| (s, v))).collect())
}
