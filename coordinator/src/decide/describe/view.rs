//! The full description of one group.

use super::{
    health::{group_stalls, health_view},
    overview::{OverviewTimes, blocked_partitions, group_overview},
    silence::{Silence, group_silence, partitions_in_use, silent_members},
};
use crate::{
    assign::tasks::ASSIGNOR,
    command::*,
    consumer_protocol::ConsumerProtocolAssignment,
    decide::topics::{classic_subscriptions, topic_metadata},
    health::Checkup,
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
        g: &Group,
        wall_us: u64,
        shard_ms: u64,
        timing: &dyn Timing,
        checkup: Checkup,
    ) -> Self {
        let mut holds = BTreeMap::new();
        for h in g.holds.values() {
            let process = (h.member.clone(), h.incarnation);
            holds.entry(process).or_insert_with(|| timing.hold_remaining(&h.member, h.incarnation));
        }
        let (mut revocations, mut preparations) = (BTreeMap::new(), BTreeMap::new());
        for (id, m) in &g.members {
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
        let sessions = timing.sessions(g.kind());
        Self {
            now_ms: wall_us / 1000,
            sessions: sessions.map(|(id, ms)| (id.clone(), ms)).collect(),
            silent: silent_members(g, timing),
            revocations,
            preparations,
            holds,
            retries,
            shard_ms,
            silence: group_silence(g, timing),
            checkup,
        }
    }
    fn session_remaining(&self, id: &MemberId) -> u64 {
        self.sessions.get(id).copied().unwrap_or(0)
    }
    fn since_last_change(&self, g: &Group, id: &MemberId) -> u64 {
        g.history.named.get(id).map_or(0, |at| self.now_ms.saturating_sub(*at))
    }
    fn hold_remaining(&self, member: &MemberId, incarnation: Incarnation) -> u64 {
        self.holds.get(&(member.clone(), incarnation)).copied().unwrap_or(0)
    }
    /// The longest time until a partition is free that a member is to release.
    fn release_remaining(&self, id: &MemberId, m: &Member, p: &Partition) -> u64 {
        let remaining = |at| self.revocations.get(&(id.clone(), at)).copied();
        if let Some(taken) = m.taken(p) {
            return remaining(taken.at).unwrap_or(m.session_enforced_ms);
        }
        let confirmation = m.pending.get(p).and_then(|x| remaining(x.revoked_at));
        let report = if is_unseen(m, p) { m.revocation_ms() } else { 0 };
        // What a member does not confirm is free one session later.
        let removal = report + confirmation.unwrap_or(m.revocation_ms()) + m.session_enforced_ms;
        if self.silent.contains_key(id) { removal.min(self.session_remaining(id)) } else { removal }
    }
}

/// The counter for revisions has the wall clock as its lower bound. After a restore it begins at
/// this number of microseconds above its floor, far in the future, and increases by one each time.
const RESTORED_REVISIONS: u64 = 60_000_000;

/// When the member joined, in wall-clock ms. 0 if its revision does not tell.
fn joined_at_ms(m: &Member, times: &LeaderTimes, image: &Metadata) -> u64 {
    let (revision, floor) = (m.joined_at.0, image.floors.token);
    let is_restored = floor > 0 && (floor..floor + RESTORED_REVISIONS).contains(&revision);
    let is_future = revision / 1_000 > times.now_ms + 1_000;
    if is_restored || is_future { 0 } else { revision / 1_000 }
}

fn preparations(g: &Group, m: &Member, times: &LeaderTimes) -> Vec<PreparationView> {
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
    let is_shown = |p: &Partition| g.preparation(m, p).is_some() && !m.assigned.contains_key(p);
    m.upcoming.iter().filter(|(p, ..)| is_shown(p)).map(view).collect()
}

fn details(g: &Group, m: &Member, times: &LeaderTimes, image: &Metadata) -> MemberDetails {
    MemberDetails {
        client: m.client.clone(),
        rack: m.rack.clone(),
        classic: m.is_classic(),
        http: !m.is_kafka(),
        joined_at_ms: joined_at_ms(m, times, image),
        session_ms: m.session_enforced_ms,
        standby: m.as_streams().map(|s| s.standby.clone()).unwrap_or_default(),
        profile: m.profile,
        hands_over: m.hands_over(),
        upcoming: preparations(g, m, times),
    }
}

/// The description of a group for operators.
pub fn group_view(
    group: &GroupId,
    g: &Group,
    default_assignor: &str,
    times: &LeaderTimes,
    image: &Metadata,
) -> GroupView {
    let members = g.members.iter().map(|(id, m)| MemberView {
        member: id.clone(),
        instance_id: m.instance_id.clone(),
        incarnation: m.incarnation,
        member_epoch: m.epoch,
        member_state: member_state(m),
        assigned: m.assigned.keys().cloned().collect(),
        pending_revocation: m.pending.keys().cloned().collect(),
        target: target_of(g, id).cloned().collect(),
        session_remaining_ms: times.session_remaining(id),
        subscribed: m.subscribed.clone(),
        regex: m.regex.clone(),
        details: details(g, m, times, image),
        draining: m.draining,
    });
    let classic_members = g.as_classic().into_iter().flat_map(|classic| &classic.members);
    let holds = g.holds.iter().map(|(p, h)| HoldView {
        partition: p.clone(),
        member: h.member.clone(),
        remaining_ms: times.hold_remaining(&h.member, h.incarnation),
        incarnation: Some(h.incarnation),
    });
    let (mut partitions, assignor) = match g.kind() {
        GroupKind::Consumer => (free_partitions(g, &g.topics), g.assignor(default_assignor)),
        GroupKind::Classic(c) => (classic_partitions(g, c, image), default_assignor),
        GroupKind::Streams(_) => (free_partitions(g, &g.topics), ASSIGNOR),
    };
    for (p, o) in &g.owners {
        let (owner, token) = (Some(o.member.clone()), Some(o.token));
        partitions
            .insert(p.clone(), OwnerView { partition: p.clone(), owner, token, state: o.state });
    }
    let keys = g.keys.iter().flat_map(|table| table.all());
    GroupView {
        group: group.clone(),
        state: state(g, times),
        group_epoch: g.epoch,
        target_epoch: g.target_epoch,
        assignor: assignor.into(),
        members: members.collect(),
        stuck_because: list_blockers(g, times),
        holds: holds.collect(),
        partitions: partitions.into_values().collect(),
        quarantined: g.quarantined.clone(),
        classic: g.as_classic().cloned().map(Box::new),
        classic_sessions: classic_members
            .map(|(id, _)| (id.clone(), times.session_remaining(id)))
            .collect(),
        missing_topics: group_subscription(g)
            .into_iter()
            .filter(|t| !image.topics.contains_key(t) && !t.is_keys())
            .collect(),
        paused_for_ms: g.pause.map(|p| p.remaining_ms(times.now_ms)),
        is_streams: g.is_streams(),
        keys: keys.map(|(number, key)| (*number, key.name.clone())).collect(),
        unplaced: g.target_inputs.unplaced,
        health: health(g, times, image),
    }
}

/// Programs that wait for a drain give up once the group is stable, so it is not while more moves
/// are expected.
fn state(g: &Group, times: &LeaderTimes) -> GroupState {
    let is_draining = times.checkup.awaits_start(g)
        && g.members.values().any(|m| m.draining && !m.assigned.is_empty());
    match g.state() {
        GroupState::Stable if is_draining => GroupState::Reconciling,
        state => state,
    }
}

fn health(g: &Group, times: &LeaderTimes, image: &Metadata) -> HealthView {
    let checkup = &times.checkup;
    let overview =
        group_overview(g, image, OverviewTimes { wall_ms: times.now_ms, shard_ms: times.shard_ms })
            .with_silence(times.silence.as_ref())
            .with_stalls(group_stalls(g, &checkup.health, checkup.now).as_ref());
    HealthView {
        problem: overview.problem.map(|p| p.text),
        ..health_view(g, checkup, &times.retries)
    }
}

/// Without keys that were removed since the target was computed.
fn target_of<'a>(g: &'a Group, id: &MemberId) -> impl Iterator<Item = &'a Partition> + use<'a> {
    g.target.get(id).into_iter().flatten().filter(|p| !p.topic.is_keys() || g.is_assignable(p))
}

/// A static member that has left for a while has nothing to give back (KAFKA-20641).
fn member_state(m: &Member) -> MemberState {
    if m.epoch == STATIC_LEAVE_EPOCH { MemberState::Stable } else { m.state }
}

fn free_partitions(
    g: &Group,
    topics: &BTreeMap<TopicName, TopicMetadata>,
) -> BTreeMap<Partition, OwnerView> {
    let free = |p: Partition| {
        (p.clone(), OwnerView { partition: p, owner: None, token: None, state: OwnerState::Free })
    };
    let suspended = g.suspensions().map(|(number, _)| key_partition(number));
    g.partitions_in(topics).chain(suspended).map(free).collect()
}

/// The partitions of the topics that classic consumers subscribe to. One of the members assigns
/// them, without tokens.
fn classic_partitions(
    g: &Group,
    c: &ClassicGroup,
    image: &Metadata,
) -> BTreeMap<Partition, OwnerView> {
    let Some(topics) = classic_subscriptions(c) else { return BTreeMap::new() };
    let mut partitions = free_partitions(g, &topic_metadata(image, &topics));
    for (id, m) in &c.members {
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
fn group_subscription(g: &Group) -> BTreeSet<TopicName> {
    match g.kind() {
        GroupKind::Consumer => g.subscribed_topics(),
        GroupKind::Classic(c) => classic_subscriptions(c).unwrap_or_default(),
        GroupKind::Streams(_) if g.members.is_empty() => BTreeSet::new(),
        GroupKind::Streams(s) => {
            s.topology.subtopologies.values().flat_map(|s| &s.sources).cloned().collect()
        }
    }
}

/// The partitions that stand still or keep members from reaching their targets, with the members that
/// still own or hold them. During a pause also the free partitions of members that left.
fn list_blockers(g: &Group, times: &LeaderTimes) -> Vec<StuckView> {
    let mut all: BTreeMap<Partition, StuckView> = BTreeMap::new();
    for (p, o) in blocked_partitions(g) {
        let at_most_ms = if o.state == OwnerState::Held {
            times.hold_remaining(&o.member, o.incarnation)
        } else {
            g.members.get(&o.member).map_or(0, |m| times.release_remaining(&o.member, m, p))
        };
        let stuck = StuckView {
            member: o.member.clone(),
            partition: p.clone(),
            since_ms: times.since_last_change(g, &o.member),
            at_most_ms,
            reason: delay_reason(g, p, o),
        };
        all.insert(p.clone(), stuck);
    }
    let during_pause = if g.pause.is_some() { " after the pause" } else { "" };
    for (member, silent_ms) in &times.silent {
        for p in partitions_in_use(g, member) {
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
    all.into_values().chain(free_places(g, times)).collect()
}

/// The partitions that are free because rebalancing is paused.
fn free_places<'a>(
    g: &'a Group,
    times: &'a LeaderTimes,
) -> impl Iterator<Item = StuckView> + use<'a> {
    let left = g.target.iter().filter(|(m, _)| g.pause.is_some() && !g.members.contains_key(m));
    let free = left.flat_map(|(m, _)| target_of(g, m).map(move |p| (m, p)));
    free.filter(|(_, p)| !g.owners.contains_key(p)).map(|(m, p)| StuckView {
        member: m.clone(),
        partition: p.clone(),
        since_ms: times.since_last_change(g, m),
        at_most_ms: g.pause.map_or(0, |pause| pause.remaining_ms(times.now_ms)),
        reason: format!(
            "{m} left while rebalancing is paused: the partition is free until a member joins or \
             the pause ends"
        ),
    })
}

fn is_unseen(m: &Member, p: &Partition) -> bool {
    m.assigned.get(p).is_some_and(|x| x.is_unseen)
}

/// What must happen before the partition is free.
fn delay_reason(g: &Group, p: &Partition, o: &Owner) -> String {
    let member = &o.member;
    let pending = g.members.get(member).filter(|m| m.pending.contains_key(p));
    match (o.state, pending) {
        (OwnerState::Held, _) => format!(
            "{member} was removed and may still use the partition: it is free when one \
             session has passed, or as soon as {member} leaves or joins again"
        ),
        _ if g.members.get(member).is_some_and(|m| is_unseen(m, p)) => format!(
            "{member} has not finished starting the partition: it is asked to release it after \
             that, or after its rebalance timeout"
        ),
        (_, Some(m)) if m.taken(p).is_some() => format!(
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
