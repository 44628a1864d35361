//! The classic protocol: join, sync and heartbeat, with an assignment by one of the clients.
//!
//! An eager client gives up all partitions before it joins again. A cooperative client keeps them,
//! gives up those that are missing in its new assignment, and then joins again.

use super::*;
use baton_coordinator::{
    command::classic::*,
    consumer_protocol::{ConsumerProtocolAssignment, ConsumerProtocolSubscription},
    types::classic::*,
};
use baton_shard_harness::client_assignors::{self, ClientGroup, ClientMember};

impl KafkaClient {
    /// The name of the assignor.
    pub fn strategy(&self) -> &'static str {
        if self.protocol == ClientProtocol::Cooperative { "cooperative-sticky" } else { "range" }
    }
    fn subscription_metadata(&self) -> Vec<u8> {
        let cooperative = self.protocol == ClientProtocol::Cooperative;
        let owned: Vec<Partition> =
            if cooperative { self.owned.keys().cloned().collect() } else { Vec::new() };
        let generation = if cooperative { self.assigned_epoch } else { -1 };
        ConsumerProtocolSubscription {
            topics: self.subscribed.iter().cloned().collect(),
            user_data: None,
            owned,
            generation,
            rack: None,
        }
        .encode(3)
        .unwrap_or_default()
    }
    pub(super) fn classic_request(
        &mut self,
        now: Ms,
        r: &mut Rng,
        topics: &ClientTopics,
    ) -> Option<(Command, Ms)> {
        let (member, instance_id, generation) =
            (self.id.clone(), self.instance.clone(), self.epoch);
        // Before a client joins, it stops the partitions that it gives up.
        let is_stopping = self.reconciling();
        let command = match self.phase {
            ClientPhase::Gone => return None,
            ClientPhase::Join if is_stopping => return None,
            ClientPhase::Join => {
                self.members_to_assign.clear();
                self.joined_topics = self.subscribed.clone();
                let join = JoinGroup {
                    member,
                    instance_id,
                    client_id: "c".into(),
                    client_host: "h".into(),
                    session_timeout_ms: self.session_ms,
                    rebalance_timeout_ms: self.rebalance_ms,
                    protocol_type: "consumer".into(),
                    protocols: vec![(self.strategy().into(), self.subscription_metadata().into())],
                    version: 9,
                    random: u128::from(r.bits()) << 64 | u128::from(r.bits()),
                    reason: None,
                    expected: None,
                };
                return Some((
                    Command::Classic(ClassicCommand::Join(Box::new(join))),
                    self.rebalance_ms + 5_000,
                ));
            }
            ClientPhase::Sync => {
                let assignments = self.assign(topics);
                self.last_response_at = now;
                ClassicCommand::Sync(SyncGroup {
                    member,
                    instance_id,
                    generation,
                    protocol_type: Some("consumer".into()),
                    protocol: Some(self.strategy().into()),
                    assignments,
                })
            }
            ClientPhase::Steady => {
                // Both kinds of long polls occur, without another random draw.
                let ignores_leaves = generation % 2 == 0;
                ClassicCommand::Heartbeat(ClassicHeartbeat {
                    member,
                    instance_id,
                    generation,
                    ignores_leaves,
                })
            }
            ClientPhase::Leaving => {
                ClassicCommand::Leave(vec![Leaver { member, instance_id, reason: None }])
            }
        };
        let timeout_ms =
            if self.phase == ClientPhase::Sync { self.rebalance_ms + 5_000 } else { 1_000 };
        Some((Command::Classic(command), timeout_ms))
    }
    /// The assignment that the assigning member sends in its sync.
    fn assign(&mut self, topics: &ClientTopics) -> BTreeMap<MemberId, Opaque> {
        if self.members_to_assign.is_empty() {
            return BTreeMap::new();
        }
        // The topics of the first assignment in this generation. The coordinator ignores a second
        // one.
        self.assigned_topics
            .get_or_insert_with(|| topics.iter().map(|(t, (_, n))| (t.clone(), *n)).collect());
        let members = self
            .members_to_assign
            .iter()
            .map(|(m, instance, joined_topics)| {
                (
                    m.clone(),
                    ClientMember {
                        instance: instance.clone(),
                        subscription: ConsumerProtocolSubscription::decode(joined_topics)
                            .unwrap_or_default(),
                    },
                )
            })
            .collect();
        let topics = topics.iter().map(|(t, (_, n))| (t.clone(), *n)).collect();
        let assignment =
            client_assignors::assign(self.strategy(), &ClientGroup { members, topics })
                .unwrap_or_default();
        let encoded = |m: &MemberId| {
            let partitions =
                assignment.get(m).map(|ps| ps.iter().cloned().collect()).unwrap_or_default();
            ConsumerProtocolAssignment { partitions, user_data: None }
                .encode(3)
                .map(Opaque::from)
                .unwrap_or_default()
        };
        self.members_to_assign.iter().map(|(m, ..)| (m.clone(), encoded(m))).collect()
    }
    pub(super) fn classic_response(
        &mut self,
        now: Ms,
        r: &mut Rng,
        result: &Result<Response, GroupError>,
        topics: &ClientTopics,
    ) {
        match (self.phase, result) {
            (ClientPhase::Join, Ok(Response::Classic(ClassicResponse::Joined(j)))) => {
                (self.id, self.epoch, self.phase, self.next_send, self.last_response_at) =
                    (j.member.clone(), j.generation, ClientPhase::Sync, now, now);
                self.members_to_assign = j
                    .members
                    .iter()
                    .filter(|_| !j.skip_assignment)
                    .map(|m| (m.member.clone(), m.instance_id.clone(), m.metadata.0.to_vec()))
                    .collect();
                // The client has not computed the current assignment, so it soon checks whether the
                // topics have changed.
                self.assigned_topics = j.skip_assignment.then(BTreeMap::new);
            }
            (
                ClientPhase::Sync,
                Ok(Response::Classic(ClassicResponse::Synced { assignment, .. })),
            ) => {
                let partitions = ConsumerProtocolAssignment::decode(&assignment.0)
                    .map(|a| a.partitions)
                    .unwrap_or_default();
                let id = |p: &Partition| topics.get(&p.topic).map_or(0, |(id, _)| *id);
                let target: BTreeMap<Partition, u128> = partitions
                    .into_iter()
                    .map(|p| {
                        let id = self.owned.get(&p).copied().unwrap_or(id(&p));
                        (p, id)
                    })
                    .collect();
                self.catching_up = self.assigned_epoch >= 0
                    && (self.epoch > self.assigned_epoch + 1 || self.joined_late);
                (self.phase, self.assigned_epoch, self.last_response_at) =
                    (ClientPhase::Steady, self.epoch, now);
                self.next_send = now + self.interval;
                self.set_assignment(target, now, r);
            }
            (ClientPhase::Steady, Ok(Response::Classic(ClassicResponse::Heartbeat))) => {
                self.last_response_at = now
            }
            (_, Err(GroupError::Classic { code, member })) => {
                self.classic_error(now, r, *code, member.as_ref())
            }
            (_, Err(GroupError::UnreleasedInstanceId { .. })) => {
                self.start_over(ClientPhase::Gone, now)
            }
            (_, Err(_)) => self.rejoin_as_new_member(now),
            (_, Ok(_)) => {}
        }
    }
    fn classic_error(
        &mut self,
        now: Ms,
        r: &mut Rng,
        code: ClassicCode,
        member: Option<&MemberId>,
    ) {
        match code {
            ClassicCode::MemberIdRequired => {
                if let Some(m) = member {
                    (self.id, self.next_send) = (m.clone(), now);
                }
            }
            ClassicCode::RebalanceInProgress => self.rejoin(now, r),
            ClassicCode::IllegalGeneration => {
                let id = self.id.clone();
                self.start_over(ClientPhase::Join, now);
                (self.id, self.next_send) = (id, now);
            }
            ClassicCode::FencedInstanceId | ClassicCode::InvalidSessionTimeout => {
                self.start_over(ClientPhase::Gone, now)
            }
            ClassicCode::UnknownMemberId | ClassicCode::GroupIdNotFound => {
                self.rejoin_as_new_member(now)
            }
            // Another member supports none of its assignors, or the group is being deleted:
            // retry later.
            ClassicCode::InconsistentGroupProtocol | ClassicCode::GroupMaxSizeReached => {
                self.rejoin_as_new_member(now);
                self.next_send = now + 1_000;
            }
        }
    }

    fn rejoin_as_new_member(&mut self, now: Ms) {
        self.start_over(ClientPhase::Join, now);
        (self.id, self.next_send) = ("".into(), now);
    }
    /// Joins again because of a rebalance. An eager client first gives up all partitions.
    pub fn rejoin(&mut self, now: Ms, r: &mut Rng) {
        (self.phase, self.next_send, self.last_response_at) = (ClientPhase::Join, now, now);
        if self.protocol == ClientProtocol::Eager {
            self.set_assignment(BTreeMap::new(), now, r);
        } else {
            // It does not take the partitions that it was about to take.
            self.target.retain(|p, _| self.owned.contains_key(p));
        }
    }
    pub(super) fn classic_tick(&mut self, now: Ms, r: &mut Rng) -> bool {
        self.catching_up &= self.reconciling();
        if now >= self.stop_at && self.reconciling() {
            let gave_back = self.owned.keys().any(|p| !self.target.contains_key(p));
            self.owned = self.target.clone();
            if self.protocol == ClientProtocol::Cooperative
                && gave_back
                && self.phase == ClientPhase::Steady
            {
                (self.phase, self.waiting, self.next_send) = (ClientPhase::Join, None, now);
            }
        }
        if self.phase == ClientPhase::Steady && self.joined_topics != self.subscribed {
            self.waiting = None;
            self.rejoin(now, r);
        }
        // The client considers its own session expired and joins again under its member id.
        if self.phase == ClientPhase::Steady && now > self.last_response_at + self.session_ms {
            let id = self.id.clone();
            self.start_over(ClientPhase::Join, now);
            (self.id, self.next_send) = (id, now);
            return true;
        }
        false
    }
    /// The assigning member checks the topics from time to time and joins again after a change.
    pub fn check_topics(&mut self, topics: &ClientTopics, now: Ms, r: &mut Rng) -> bool {
        let seen: BTreeMap<TopicName, i32> =
            topics.iter().map(|(t, (_, n))| (t.clone(), *n)).collect();
        let changed = self.phase == ClientPhase::Steady
            && self.assigned_topics.as_ref().is_some_and(|s| *s != seen);
        if changed {
            self.waiting = None;
            self.rejoin(now, r);
        }
        changed
    }
}
