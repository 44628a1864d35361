//! The full description of one group.

use super::{
    health::{group_stalls, health_view},
    overview::{OverviewTimes, blocked_partitions, group_overview},
    shown::Shown,
    silence::{Silence, group_silence, partitions_in_use},
};
use crate::{
    assign::tasks::ASSIGNOR,
    command::*,
    consumer_protocol::ConsumerProtocolAssignment,
    decide::late_members::silent_members,
    decide::topics::{classic_subscriptions, topic_metadata},
    health::{Checkup, age_ms},
    timer::{Timer, Timing},
    types::{
        classic::ClassicGroup,
        ids::*,
        keys::key_partition,
        state::*,
        topics::{Metadata, TopicMetadata},
        upcoming::Preparation,
    },
};
use std::collections::{BTreeMap, BTreeSet};

/// What a description contains besides the state of the group. All times are in ms.
#[derive(Clone, Debug)]
pub struct LeaderTimes {
    pub now_ms: u64,
    /// The remaining session of each member.
    sessions: BTreeMap<MemberId, u64>,
    /// The silent members, with the time since their last heartbeat.
    silent: BTreeMap<MemberId, u64>,
    /// The remaining time for each requested revocation, and until taken partitions are free.
    revocations: BTreeMap<(MemberId, AssignmentRevision), u64>,
    /// The remaining time of the holds of each removed process.
    holds: BTreeMap<(MemberId, Incarnation), u64>,
    /// The remaining time for the moves that were planned at each revision.
    preparations: BTreeMap<AssignmentRevision, Option<u64>>,
    /// The time until each member retries its postponed preparations.
    retries: BTreeMap<MemberId, u64>,
    shard_ms: u64,
    silence: Option<Silence>,
    checkup: Checkup,
}

impl LeaderTimes {
    pub fn of(
        group: &Group,
        wall_us: u64,
        shard_ms: u64,
        timing: &dyn Timing,
        checkup: Checkup,
    ) -> Self {
        let mut holds = BTreeMap::new();
        for h in group.holds.values() {
            let process = (h.member.clone(), h.incarnation);
            holds.entry(process).or_insert_with(|| timing.hold_remaining(&h.member, h.incarnation));
        }
        let (mut revocations, mut preparations) = (BTreeMap::new(), BTreeMap::new());
        for (id, m) in &group.members {
            for asked_at in m.upcoming.moves.values().map(|x| x.asked_at) {
                let timer = || Timer::ExpirePreparation { member: id.clone(), asked_at };
                preparations.entry(asked_at).or_insert_with(|| timing.remaining(&timer()));
            }
            for (p, x) in m.pending.iter() {
                let at = m.taken(p).map_or(x.revoked_at, |taken| taken.at);
                revocations.entry((id.clone(), at)).or_insert_with(|| {
                    let (timer, full_ms) = Timer::revocation(id, m, p, x);
                    timing.remaining(&timer).unwrap_or(full_ms)
                });
            }
        }
        let retry = |id: &MemberId| {
            Some((id.clone(), timing.remaining(&Timer::RetryPreparation { member: id.clone() })?))
        };
        let retries = checkup.health.postponed.keys().filter_map(retry).collect();
        let sessions = timing.sessions(group.kind());
        Self {
            now_ms: wall_us / 1000,
            sessions: sessions.map(|(id, ms)| (id.clone(), ms)).collect(),
            silent: silent_members(group, timing),
            revocations,
            preparations,
            holds,
            retries,
            shard_ms,
            silence: group_silence(group, timing),
            checkup,
        }
    }
    fn session_remaining(&self, id: &MemberId) -> u64 {
        self.sessions.get(id).copied().unwrap_or(0)
    }
    fn since_last_change(&self, group: &Group, id: &MemberId) -> u64 {
        group.history.named.get(id).map_or(0, |at| self.now_ms.saturating_sub(*at))
    }
    fn hold_remaining(&self, member: &MemberId, incarnation: Incarnation) -> u64 {
        self.holds.get(&(member.clone(), incarnation)).copied().unwrap_or(0)
    }
    /// The longest time until a partition that a member must release is free.
    fn release_remaining(&self, id: &MemberId, member: &Member, partition: &Partition) -> u64 {
        let remaining = |at| self.revocations.get(&(id.clone(), at)).copied();
        if let Some(taken) = member.taken(partition) {
            return remaining(taken.at).unwrap_or(member.session_enforced_ms);
        }
        let confirmation = member.pending.get(partition).and_then(|x| remaining(x.revoked_at));
        let report = if is_unseen(member, partition) { member.revocation_ms() } else { 0 };
        // If the member does not confirm the revocation, the partition is free one session later.
        let removal =
            report + confirmation.unwrap_or(member.revocation_ms()) + member.session_enforced_ms;
        if self.silent.contains_key(id) { removal.min(self.session_remaining(id)) } else { removal }
    }
}

/// The counter for revisions has the wall clock as its lower bound. After a restore it begins at
/// this number of microseconds above its floor, far in the future, and increases by one each time.
const RESTORED_REVISIONS: u64 = 60_000_000;

/// When the member joined, in wall-clock ms. 0 if its revision does not tell.
fn joined_at_ms(member: &Member, times: &LeaderTimes, image: &Metadata) -> u64 {
    let (revision, floor) = (member.joined_at.0, image.floors.token);
    let is_restored = floor > 0 && (floor..floor + RESTORED_REVISIONS).contains(&revision);
    let is_future = revision / 1_000 > times.now_ms + 1_000;
    if is_restored || is_future { 0 } else { revision / 1_000 }
}

fn preparations(
    group: &Group,
    member: &Member,
    times: &LeaderTimes,
    shown: &Shown,
) -> Vec<PreparationView> {
    let view = |(p, x, is_standby): (&Partition, &Preparation, bool)| PreparationView {
        partition: p.clone(),
        is_standby,
        state: x.state,
        remaining_ms: match is_standby || x.has_ended() {
            true => None,
            false => times.preparations.get(&x.asked_at).copied().flatten(),
        },
    };
    // A member does not prepare what it works on.
    let is_shown = |p: &Partition| {
        shown.contains(p)
            && group.preparation(member, p).is_some()
            && !member.assigned.contains_key(p)
    };
    member.upcoming.iter().filter(|(p, ..)| is_shown(p)).map(view).collect()
}

fn details(
    group: &Group,
    member: &Member,
    times: &LeaderTimes,
    image: &Metadata,
    shown: &Shown,
) -> MemberDetails {
    MemberDetails {
        client: member.client.clone(),
        rack: member.rack.clone(),
        classic: member.is_classic(),
        http: !member.is_kafka(),
        joined_at_ms: joined_at_ms(member, times, image),
        session_ms: member.session_enforced_ms,
        standby: member.as_streams().map(|s| s.standby.clone()).unwrap_or_default(),
        profile: member.profile.clone(),
        hands_over: member.hands_over(),
        upcoming: preparations(group, member, times, shown),
    }
}

/// The description of a group for operators. With `key`, it omits most other partitions.
pub fn group_view(
    group: &GroupId,
    stored_group: &Group,
    default_assignor: &str,
    times: &LeaderTimes,
    image: &Metadata,
    key: Option<&KeyName>,
) -> GroupView {
    let health = health(stored_group, times, image);
    let around = key.map(|key| Shown::around(stored_group, key, times.silent.keys(), &health));
    let shown = around.as_ref().unwrap_or(Shown::ALL);
    let members = stored_group.members.iter().map(|(id, m)| MemberView {
        member: id.clone(),
        instance_id: m.instance_id.clone(),
        incarnation: m.incarnation,
        member_epoch: m.epoch,
        member_state: member_state(m),
        assigned: shown.select(m.assigned.keys()),
        pending_revocation: shown.select(m.pending.keys()),
        target: target_of(stored_group, id, shown).cloned().collect(),
        session_remaining_ms: times.session_remaining(id),
        subscribed: m.subscribed.clone(),
        regex: m.regex.clone(),
        details: details(stored_group, m, times, image, shown),
        draining: m.draining,
    });
    let classic_members =
        stored_group.as_classic().into_iter().flat_map(|classic| &classic.members);
    let holds =
        stored_group.holds.iter().filter(|(p, _)| shown.contains(p)).map(|(p, h)| HoldView {
            partition: p.clone(),
            member: h.member.clone(),
            remaining_ms: times.hold_remaining(&h.member, h.incarnation),
            incarnation: Some(h.incarnation),
        });
    let assignor = match stored_group.kind() {
        GroupKind::Consumer => stored_group.assignor(default_assignor),
        GroupKind::Classic(_) => default_assignor,
        GroupKind::Streams(_) => ASSIGNOR,
    };
    let keys = shown.key_names(stored_group);
    let all_keys = stored_group.keys.as_ref().map_or(0, |table| table.all().len());
    GroupView {
        group: group.clone(),
        state: state(stored_group, times),
        group_epoch: stored_group.epoch,
        target_epoch: stored_group.target_epoch,
        assignor: assignor.into(),
        members: members.collect(),
        stuck_because: list_blockers(stored_group, times, shown),
        holds: holds.collect(),
        partitions: list_owners(stored_group, image, shown),
        quarantined: stored_group.quarantined.clone(),
        classic: stored_group.as_classic().cloned().map(Box::new),
        classic_sessions: classic_members
            .map(|(id, _)| (id.clone(), times.session_remaining(id)))
            .collect(),
        missing_topics: group_subscription(stored_group)
            .into_iter()
            .filter(|t| !image.topics.contains_key(t) && !t.is_keys())
            .collect(),
        paused_for_ms: stored_group.pause.map(|p| p.remaining_ms(times.now_ms)),
        is_streams: stored_group.is_streams(),
        omitted_keys: (all_keys - keys.len()) as u64,
        keys,
        unplaced: stored_group.target_inputs.unplaced,
        health,
        unserved_pools: stored_group.unserved_pools(),
    }
}

fn list_owners(group: &Group, image: &Metadata, shown: &Shown) -> Vec<OwnerView> {
    let mut partitions = match group.kind() {
        GroupKind::Classic(c) => classic_partitions(group, c, image),
        GroupKind::Consumer | GroupKind::Streams(_) => free_partitions(group, &group.topics, shown),
    };
    for (p, o) in group.owners.iter().filter(|(p, _)| shown.contains(p)) {
        let (owner, token) = (Some(o.member.clone()), Some(o.token));
        partitions
            .insert(p.clone(), OwnerView { partition: p.clone(), owner, token, state: o.state });
    }
    partitions.into_values().collect()
}

/// A group does not count as stable while more moves are expected, because programs stop waiting
/// for a drain once it is stable.
fn state(group: &Group, times: &LeaderTimes) -> GroupState {
    let awaits_start = |p: &Partition| times.checkup.awaits_start(group, group.pool_of(p));
    let mut drained = group.members.values().filter(|m| m.draining);
    let is_draining = drained.any(|m| !m.pending.is_empty() || m.assigned.keys().any(awaits_start));
    match group.state() {
        GroupState::Stable if is_draining => GroupState::Reconciling,
        state => state,
    }
}

fn health(group: &Group, times: &LeaderTimes, image: &Metadata) -> HealthView {
    let checkup = &times.checkup;
    let overview = group_overview(
        group,
        image,
        OverviewTimes { wall_ms: times.now_ms, shard_ms: times.shard_ms },
    )
    .with_silence(times.silence.as_ref())
    .with_stalls(group_stalls(group, &checkup.health, checkup.now).as_ref());
    HealthView {
        problem: overview.problem.map(|p| p.text),
        ..health_view(group, checkup, &times.retries)
    }
}

/// The member's target, without the keys that were removed since it was computed.
fn target_of<'a>(
    group: &'a Group,
    id: &MemberId,
    shown: &'a Shown,
) -> impl Iterator<Item = &'a Partition> + use<'a> {
    group
        .target
        .get(id)
        .into_iter()
        .flatten()
        .filter(|p| shown.contains(p) && (!p.topic.is_keys() || group.is_assignable(p)))
}

/// A static member that has left for a while has nothing to give back (KAFKA-20641).
fn member_state(member: &Member) -> MemberState {
    if member.epoch == STATIC_LEAVE_EPOCH { MemberState::Stable } else { member.state }
}

fn free_partitions(
    group: &Group,
    topics: &BTreeMap<TopicName, TopicMetadata>,
    shown: &Shown,
) -> BTreeMap<Partition, OwnerView> {
    let free = |p: Partition| {
        (p.clone(), OwnerView { partition: p, owner: None, token: None, state: OwnerState::Free })
    };
    let suspended = group.suspensions().map(|(number, _)| key_partition(number));
    group.partitions_in(topics).chain(suspended).filter(|p| shown.contains(p)).map(free).collect()
}

/// The partitions of the topics that classic consumers subscribe to. One of the members assigns
/// them, without tokens.
fn classic_partitions(
    group: &Group,
    classic: &ClassicGroup,
    image: &Metadata,
) -> BTreeMap<Partition, OwnerView> {
    let Some(topics) = classic_subscriptions(classic) else { return BTreeMap::new() };
    let mut partitions = free_partitions(group, &topic_metadata(image, &topics), Shown::ALL);
    for (id, m) in &classic.members {
        let assignment = ConsumerProtocolAssignment::decode(&m.assignment.0).unwrap_or_default();
        for partition in assignment.partitions {
            let owner = OwnerView {
                partition: partition.clone(),
                owner: Some(id.clone()),
                token: None,
                state: OwnerState::Assigned,
            };
            partitions.insert(partition, owner);
        }
    }
    partitions
}

/// All topics that the members of a group subscribe to, in all protocols. Without the internal topics
/// of a Kafka Streams application, which nobody has to create.
fn group_subscription(group: &Group) -> BTreeSet<TopicName> {
    match group.kind() {
        GroupKind::Consumer => group.subscribed_topics(),
        GroupKind::Classic(c) => classic_subscriptions(c).unwrap_or_default(),
        GroupKind::Streams(_) if group.members.is_empty() => BTreeSet::new(),
        GroupKind::Streams(s) => {
            s.topology.subtopologies.values().flat_map(|s| &s.sources).cloned().collect()
        }
    }
}

/// The partitions that stand still or keep members from reaching their targets, with the members that
/// still own or hold them. During a pause also the free partitions of members that left.
fn list_blockers(group: &Group, times: &LeaderTimes, shown: &Shown) -> Vec<StuckView> {
    let mut all: BTreeMap<Partition, StuckView> = BTreeMap::new();
    for (p, o) in blocked_partitions(group).filter(|(p, _)| shown.contains(p)) {
        let at_most_ms = if o.state == OwnerState::Held {
            times.hold_remaining(&o.member, o.incarnation)
        } else {
            group.members.get(&o.member).map_or(0, |m| times.release_remaining(&o.member, m, p))
        };
        let stuck = StuckView {
            member: o.member.clone(),
            partition: p.clone(),
            since_ms: release_age(group, p, o, times)
                .unwrap_or_else(|| times.since_last_change(group, &o.member)),
            at_most_ms,
            reason: delay_reason(group, p, o),
        };
        all.insert(p.clone(), stuck);
    }
    let during_pause = if group.pause.is_some() { " after the pause" } else { "" };
    for (member, silent_ms) in &times.silent {
        for p in partitions_in_use(group, member).into_iter().filter(|p| shown.contains(p)) {
            let stuck = StuckView {
                member: member.clone(),
                partition: p.clone(),
                since_ms: *silent_ms,
                at_most_ms: times.session_remaining(member),
                reason: format!(
                    "{member} has stopped sending heartbeats. If it stays silent, it is removed \
                     when its session expires, and other members get the partition{during_pause}"
                ),
            };
            all.insert(p, stuck);
        }
    }
    all.into_values().chain(free_places(group, times, shown)).collect()
}

/// The time since a key was revoked. The history need not have a record of that.
fn release_age(group: &Group, key: &Partition, owner: &Owner, times: &LeaderTimes) -> Option<u64> {
    let pending = group.members.get(&owner.member)?.pending.get(key)?;
    age_ms(pending.revoked_at, times.now_ms).filter(|_| key.topic.is_keys())
}

/// The partitions that are free because rebalancing is paused.
fn free_places<'a>(
    group: &'a Group,
    times: &'a LeaderTimes,
    shown: &'a Shown,
) -> impl Iterator<Item = StuckView> + use<'a> {
    let left = group
        .target
        .iter()
        .filter(|(m, _)| group.pause.is_some() && !group.members.contains_key(m));
    let free = left.flat_map(|(m, _)| target_of(group, m, shown).map(move |p| (m, p)));
    free.filter(|(_, p)| !group.owners.contains_key(p)).map(|(m, p)| StuckView {
        member: m.clone(),
        partition: p.clone(),
        since_ms: times.since_last_change(group, m),
        at_most_ms: group.pause.map_or(0, |pause| pause.remaining_ms(times.now_ms)),
        reason: format!(
            "{m} left while rebalancing is paused: the partition is free until a member joins or \
             the pause ends"
        ),
    })
}

fn is_unseen(member: &Member, partition: &Partition) -> bool {
    member.assigned.get(partition).is_some_and(|x| x.is_unseen)
}

/// What must happen before the partition is free.
fn delay_reason(group: &Group, partition: &Partition, owner: &Owner) -> String {
    let member = &owner.member;
    let pending = group.members.get(member).filter(|m| m.pending.contains_key(partition));
    match (owner.state, pending) {
        (OwnerState::Held, _) => format!(
            "{member} was removed and may still use the partition: it is free when one \
             session has passed, or as soon as {member} leaves or joins again"
        ),
        _ if group.members.get(member).is_some_and(|m| is_unseen(m, partition)) => format!(
            "{member} has not finished starting the partition: it is asked to release it after \
             that, or after its rebalance timeout"
        ),
        (_, Some(m)) if m.taken(partition).is_some() => format!(
            "{member} has lost the partition and may use it until its last deadline: it is free \
             when one session has passed, or as soon as {member} confirms that it has stopped"
        ),
        (_, Some(m)) if !m.is_kafka() => format!(
            "{member} has not confirmed that it stopped using the partition. It confirms with a \
             heartbeat that names its newest assignment revision and the partitions that it still \
             uses; a heartbeat without a list of partitions confirms nothing"
        ),
        (_, Some(_)) => format!(
            "{member} has not confirmed that it stopped using the partition. It confirms with a \
             request that names the partitions it still owns"
        ),
        (_, None) => {
            format!("{member} learns with its next heartbeat that it must stop using the partition")
        }
    }
}
