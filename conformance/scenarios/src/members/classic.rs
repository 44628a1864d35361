//! A Kafka client with the classic protocol: join, sync, heartbeat. The group leader computes the
//! assignment with the strategies of `baton-shard-harness`.
//!
//! An eager client releases all partitions before it joins again. A cooperative one (all its
//! strategies are cooperative) keeps processing them, releases those that it lost in the new
//! assignment, and then joins a second time so that other members can get them.

use super::*;
use baton_coordinator::{
    command::classic::*,
    consumer_protocol::{
        ConsumerProtocolAssignment, ConsumerProtocolSubscription, NO_GENERATION, VERSION_MAX,
    },
    types::classic::*,
};
use baton_shard_harness::client_assignors::{self, ClientGroup, ClientMember};

#[derive(Clone, Debug, PartialEq)]
enum Phase {
    /// Has to join.
    Out,
    /// Releases its partitions before it joins again. It continues to send heartbeats.
    Releasing,
    /// Has joined. Contains the assignments that it computed as the group leader.
    Synchronizing(BTreeMap<MemberId, Opaque>),
    In,
    Leaving,
    /// It left because of its poll timeout and waits for its application.
    Idle,
}

pub struct Classic {
    client_id: String,
    random: u128,
    id: MemberId,
    generation: i32,
    phase: Phase,
    /// Set on the group leader: the partition counts used for the assignment, and the time of the
    /// next check for new partitions.
    leader_check: Option<(BTreeMap<TopicName, i32>, Ms)>,
    /// Joins again once it has released the partitions that it lost.
    rejoin_after_release: bool,
}

impl Classic {
    pub fn new(client_id: &str, random: u128) -> Classic {
        Classic {
            client_id: client_id.into(),
            random,
            id: MemberId::default(),
            generation: NO_GENERATION,
            phase: Phase::Out,
            leader_check: None,
            rejoin_after_release: false,
        }
    }
    /// Starts to join again.
    fn rejoin(&mut self, b: &mut MemberBase, now: Ms) {
        // A stalled application does not join, while the client continues to send heartbeats.
        if self.phase == Phase::Releasing || b.stalled_since.is_some() {
            return;
        }
        if b.spec.is_cooperative() && !b.work.releasing.is_empty() {
            self.rejoin_after_release = true;
            return;
        }
        if !b.spec.is_cooperative() {
            let all = b.work.unreleased();
            b.release(all, now);
            b.finish_release(now);
            if !b.work.releasing.is_empty() {
                self.phase = Phase::Releasing;
                b.next_send = Some(now + b.spec.heartbeat_ms);
                return;
            }
        }
        self.phase = Phase::Out;
        b.next_send = Some(now);
    }
    fn fenced(&mut self, b: &mut MemberBase, now: Ms, e: &GroupError) {
        b.log(format!("fenced, joins again: {}", error_text(e, b.spec.protocol)));
        b.stop_all();
        (self.generation, self.phase, self.rejoin_after_release) =
            (NO_GENERATION, Phase::Out, false);
        b.next_send = b.stalled_since.is_none().then_some(now);
    }
    fn join(&self, b: &MemberBase) -> JoinGroup {
        let owned: Vec<Partition> = if b.spec.is_cooperative() {
            b.work.processing.iter().cloned().collect()
        } else {
            Vec::new()
        };
        let subscription = ConsumerProtocolSubscription {
            topics: b.spec.topics.iter().map(|t| t.as_str().into()).collect(),
            user_data: None,
            owned,
            generation: self.generation,
            rack: None,
        };
        let subscription = Opaque::from(subscription.encode(VERSION_MAX).unwrap_or_default());
        JoinGroup {
            member: self.id.clone(),
            instance_id: b.spec.instance.as_deref().map(InstanceId::from),
            client_id: self.client_id.clone(),
            client_host: "simulated".into(),
            session_timeout_ms: b.spec.session_ms,
            rebalance_timeout_ms: b.spec.rebalance_ms,
            protocol_type: "consumer".into(),
            protocols: b
                .spec
                .offered_strategies()
                .into_iter()
                .map(|strategy| (strategy, subscription.clone()))
                .collect(),
            version: 9,
            random: self.random,
            reason: None,
            expected: None,
        }
    }
    /// Computes the assignment with the strategy of the generation.
    fn assign(
        &mut self,
        b: &mut MemberBase,
        now: Ms,
        j: &JoinedGeneration,
        meta: &Metadata,
    ) -> BTreeMap<MemberId, Opaque> {
        let mut group = ClientGroup::default();
        for m in &j.members {
            let subscription =
                ConsumerProtocolSubscription::decode(&m.metadata.0).unwrap_or_default();
            group.members.insert(
                m.member.clone(),
                ClientMember { instance: m.instance_id.clone(), subscription },
            );
        }
        let topics: BTreeSet<&TopicName> =
            group.members.values().flat_map(|m| &m.subscription.topics).collect();
        group.topics = topics
            .into_iter()
            .filter_map(|t| meta.topics.get(t).map(|f| (t.clone(), f.partitions)))
            .collect();
        self.leader_check = Some((group.topics.clone(), now + b.spec.metadata_age_ms));
        let strategy = j.protocol.as_deref().unwrap_or("");
        b.log(format!("computes the assignment of generation {} with {strategy}", j.generation));
        let Some(assignments) = client_assignors::assign(strategy, &group) else {
            b.log(format!("unknown strategy {strategy:?}"));
            return BTreeMap::new();
        };
        let encode = |(id, ps): (MemberId, BTreeSet<Partition>)| {
            (
                id,
                Opaque::from(
                    ConsumerProtocolAssignment {
                        partitions: ps.into_iter().collect(),
                        user_data: None,
                    }
                    .encode(VERSION_MAX)
                    .unwrap_or_default(),
                ),
            )
        };
        assignments.into_iter().map(encode).collect()
    }
    /// Whether the group leader finds that the partition count of a topic has changed.
    fn partitions_changed(&mut self, b: &MemberBase, now: Ms, meta: &Metadata) -> bool {
        let Some((seen, at)) = &mut self.leader_check else { return false };
        if now < *at {
            return false;
        }
        *at = now + b.spec.metadata_age_ms;
        seen.iter().any(|(t, n)| meta.topics.get(t).map_or(0, |f| f.partitions) != *n)
    }
    fn synced(&mut self, b: &mut MemberBase, now: Ms, assignment: &Opaque) {
        let target: BTreeSet<Partition> = ConsumerProtocolAssignment::decode(&assignment.0)
            .map(|a| a.partitions.into_iter().collect())
            .unwrap_or_default();
        let keeps_all = b.work.processing.is_subset(&target);
        self.phase = Phase::In;
        self.rejoin_after_release = !keeps_all;
        b.next_send = Some(now + b.spec.heartbeat_ms);
        if !b.apply_target(&target, now) && self.rejoin_after_release {
            self.released(b, now);
        }
    }
}

impl ProtocolClient for Classic {
    fn id(&self) -> Option<&MemberId> {
        Some(&self.id).filter(|id| !id.as_str().is_empty())
    }
    fn request(&mut self, b: &mut MemberBase, now: Ms, meta: &Metadata) -> Option<(Command, Ms)> {
        let (member, instance_id, generation) =
            (self.id.clone(), b.spec.instance.as_deref().map(InstanceId::from), self.generation);
        if self.phase == Phase::In && self.partitions_changed(b, now, meta) {
            b.log("detects new partitions");
            self.rejoin(b, now);
        }
        let (command, hold_ms) = match &self.phase {
            Phase::Out => {
                (ClassicCommand::Join(Box::new(self.join(b))), b.spec.rebalance_ms + 5_000)
            }
            Phase::Synchronizing(assignments) => (
                ClassicCommand::Sync(SyncGroup {
                    member,
                    instance_id,
                    generation,
                    protocol_type: None,
                    protocol: None,
                    assignments: assignments.clone(),
                }),
                b.spec.rebalance_ms + 5_000,
            ),
            Phase::In | Phase::Releasing => (
                ClassicCommand::Heartbeat(ClassicHeartbeat {
                    member,
                    instance_id,
                    generation,
                    ignores_leaves: false,
                }),
                0,
            ),
            // A static member leaves without a request. Its place is kept for one session.
            Phase::Leaving if instance_id.is_some() => {
                b.terminate();
                return None;
            }
            Phase::Leaving | Phase::Idle => {
                (ClassicCommand::Leave(vec![Leaver { member, instance_id, reason: None }]), 0)
            }
        };
        Some((Command::Classic(command), hold_ms))
    }
    fn handle_response(
        &mut self,
        b: &mut MemberBase,
        now: Ms,
        _sent: Ms,
        result: &Result<Response, GroupError>,
        meta: &Metadata,
    ) {
        match self.phase {
            Phase::Leaving => return b.terminate(),
            Phase::Idle => return,
            Phase::Out | Phase::Releasing | Phase::Synchronizing(_) | Phase::In => {}
        }
        match result {
            Ok(Response::Classic(ClassicResponse::Joined(j))) => {
                (self.id, self.generation, self.leader_check) =
                    (j.member.clone(), j.generation, None);
                let assignments = if j.assigning_member == j.member && !j.skip_assignment {
                    self.assign(b, now, j, meta)
                } else {
                    BTreeMap::new()
                };
                self.phase = Phase::Synchronizing(assignments);
                b.next_send = Some(now);
            }
            Ok(Response::Classic(ClassicResponse::Synced { assignment, .. })) => {
                self.synced(b, now, assignment)
            }
            Ok(_) => b.next_send = Some(now + b.spec.heartbeat_ms),
            Err(GroupError::Classic { code: ClassicCode::MemberIdRequired, member: Some(id) }) => {
                self.id = id.clone();
                b.next_send = Some(now);
            }
            Err(GroupError::Classic { code: ClassicCode::RebalanceInProgress, .. }) => {
                b.next_send = Some(now + b.spec.heartbeat_ms);
                if self.phase == Phase::In && b.stalled_since.is_none() {
                    b.log("has to join again (REBALANCE_IN_PROGRESS)");
                }
                self.rejoin(b, now);
            }
            Err(e @ GroupError::Classic { code: ClassicCode::UnknownMemberId, .. }) => {
                self.id = MemberId::default();
                self.fenced(b, now, e);
            }
            Err(e @ GroupError::Classic { code: ClassicCode::IllegalGeneration, .. }) => {
                self.fenced(b, now, e)
            }
            Err(e @ (GroupError::Unavailable { .. } | GroupError::Loading { .. })) => {
                b.log(format!("retries: {}", error_text(e, b.spec.protocol)));
                b.next_send = Some(now + 100);
            }
            Err(e) => {
                b.log(format!("exits: {}", error_text(e, b.spec.protocol)));
                b.terminate();
            }
        }
    }
    fn released(&mut self, b: &mut MemberBase, now: Ms) {
        if self.phase == Phase::Releasing || std::mem::take(&mut self.rejoin_after_release) {
            self.phase = Phase::Out;
            b.waiting = None;
            b.next_send = Some(now);
        }
    }
    fn close(&mut self, b: &mut MemberBase, now: Ms) {
        (self.phase, self.rejoin_after_release) = (Phase::Leaving, false);
        let at = b.work.releasing.values().max().copied().unwrap_or(now);
        b.next_send = Some(at);
    }
    fn poll_timed_out(&mut self, b: &mut MemberBase, now: Ms) {
        b.stop_all();
        self.phase = Phase::Idle;
        b.waiting = None;
        // A static member only stops its heartbeats.
        b.next_send = b.spec.instance.is_none().then_some(now);
        let how = if b.spec.instance.is_none() { "leaves the group" } else { "stops heartbeats" };
        b.log(format!("{how}: its application has not polled for {} ms", b.spec.poll_timeout_ms));
    }
    fn poll_resumed(&mut self, b: &mut MemberBase, now: Ms) {
        if b.spec.instance.is_none() {
            self.id = MemberId::default();
        }
        (self.phase, self.generation) = (Phase::Out, NO_GENERATION);
        (b.waiting, b.next_send) = (None, Some(now));
    }
}
