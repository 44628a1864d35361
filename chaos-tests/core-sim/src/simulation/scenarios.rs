//! Scenarios: sequences of faults for one situation, which random faults would rarely produce.

use super::*;
use crate::client::{ClientPhase, KafkaClient};
use baton_coordinator::shard::Timer;

impl Simulation {
    /// If the new leader has older metadata, all members change their subscriptions.
    pub(super) fn change_subscriptions_at_stale_leader(&mut self) {
        let Some(revision) = self.unseen_revision.take().filter(|_| !self.faults_over()) else {
            return;
        };
        if self.replicas.leader.is_none_or(|n| self.replicas.nodes[n].image.revision >= revision) {
            return;
        }
        self.event_counts.hit("leader with outdated metadata");
        for i in self.live_members() {
            let topics = self.random_subscription();
            let p = &mut self.processes[i];
            if p.phase == HttpMemberPhase::Steady {
                p.subscribe(topics, p.regex.clone());
            }
        }
    }

    /// The last join request in the current attempt.
    pub(super) fn last_join(&self, i: usize) -> Option<usize> {
        self.calls.iter().rposition(|c| {
            c.process == Some(i)
                && c.attempt == self.processes[i].attempt
                && matches!(&c.command, Command::Heartbeat(h) if h.epoch == 0)
        })
    }

    /// Scenario: after a member has changed its subscription, a copy of its join arrives with the
    /// older one.
    pub(super) fn replay_old_join(&mut self, i: usize) {
        if !self.plan.scenarios || self.faults_over() || !self.admin_rng.pct(60) {
            return;
        }
        let Some(call) = self.last_join(i) else { return };
        let copy = self.copy_call(call);
        let when = self.now + self.admin_rng.range(1_000, 4_000) / TICK * TICK;
        self.schedule(when, Event::Request { node: None, call: copy });
        self.event_counts.hit("old join after a subscription change");
    }

    /// Scenario: a member is too slow to give up a partition, and its session changes again and
    /// again. That must not extend its rebalance timeout.
    pub(super) fn change_session_of_slow_member(&mut self) {
        let now = self.now;
        if let Some((group, until, longer)) = self.session_changes.take() {
            let continues = now < until && !self.faults_over();
            self.set_session(
                &group,
                if continues && longer { self.plan.session_ms * 2 } else { self.plan.session_ms },
            );
            self.session_changes = continues.then_some((group, until, !longer));
        } else if !self.faults_over() && self.admin_rng.pct(40) {
            let slow = |p: &&mut HttpMember| {
                p.phase == HttpMemberPhase::Steady
                    && p.stopping
                    && !p.zombie
                    && p.rebalance_ms <= 3_000
                    && now >= p.requests_lost_until.max(p.responses_lost_until).max(p.paused)
            };
            let Some(p) = self.processes.iter_mut().find(slow) else { return };
            let late = 3 * p.rebalance_ms + 8_000;
            p.stop_at = p.clock.at(now + late);
            self.session_changes = Some((p.group.clone(), now + late, true));
            self.event_counts.hit("session changes while a member is slow");
        }
    }

    /// Scenario: shortly before a member expires, the leader is paused or an entry of the group
    /// takes long. Meanwhile a heartbeat of the member arrives.
    pub(super) fn delay_leader_before_expiry(&mut self) {
        let now = self.now;
        if !self.processes.iter().any(|p| p.alive() && p.requests_lost_until > now)
            || !self.replicas.healthy()
        {
            return;
        }
        let Some(n) = self.replicas.leader.filter(|n| self.replicas.nodes[*n].paused <= now) else {
            return;
        };
        let here = self.replicas.nodes[n].clock.at(now);
        let expiring: Vec<(GroupId, MemberId, Ms)> = self.replicas.nodes[n]
            .shard
            .due_timers(here + 12 * TICK)
            .into_iter()
            .filter_map(|(at, group, timer)| match timer {
                Timer::ExpireSession { member } => Some((group, member, at.saturating_sub(here))),
                _ => None,
            })
            .collect();
        let left = |p: &HttpMember| {
            expiring
                .iter()
                .find(|(g, m, _)| {
                    p.alive() && p.requests_lost_until > now && p.group == *g && p.id == *m
                })
                .map(|(.., left)| *left)
        };
        let Some((i, left)) = self
            .processes
            .iter()
            .enumerate()
            .find_map(|(i, p)| Some((i, left(p)?)))
            .filter(|_| self.rng.pct(50))
        else {
            return;
        };
        let group = self.processes[i].group.clone();
        let other = self
            .processes
            .iter()
            .enumerate()
            .filter(|(_, p)| p.alive() && p.group == group)
            .find_map(|(j, p)| p.beliefs(now).next().map(|(q, token)| (j, q.clone(), token)));
        let last_response_at = match other.filter(|_| self.admin_rng.pct(50)) {
            Some((j, partition, token)) => {
                self.event_counts.hit("slow entry just before a member expires");
                self.log_event(|w| format!("slow entry before {} expires", w.processes[i].name));
                self.send_commit(j, partition, token);
                self.replicas.slow_until = now + left + self.admin_rng.range(6, 40) * TICK;
                now + left + self.admin_rng.range(1, 5) * TICK
            }
            None => {
                self.event_counts.hit("leader paused just before a member expires");
                self.log_event(|w| format!("leader paused before {} expires", w.processes[i].name));
                let ms = self.rng.range(38, 44) * TICK;
                self.pause_leader(n, ms);
                0
            }
        };
        let p = &mut self.processes[i];
        (p.requests_lost_until, p.waiting, p.next_send) =
            (last_response_at, None, last_response_at);
    }

    /// Scenario: an earlier process has declared its predecessor dead. A copy of that request
    /// arrives when another process has the instance id.
    pub(super) fn replay_join_of_predecessor(
        &mut self,
        group: &GroupId,
        place: Option<&str>,
        id: &str,
    ) {
        // It must have been a member, because the first request of any process could be that of a
        // new one.
        let is_join = |h: &Heartbeat| {
            h.epoch == 0
                && h.predecessor_dead
                && h.member.as_str() != id
                && h.instance_id.as_ref().map(InstanceId::as_str) == place
                && self.checker.has_been_in(group, h.incarnation)
        };
        let Some(call) = self.calls.iter().rposition(|c| {
            c.group == *group && matches!(&c.command, Command::Heartbeat(h) if is_join(h))
        }) else {
            return;
        };
        self.event_counts.hit("old join after its instance id was taken over");
        for _ in 0..3 {
            let (copy, at) = (self.copy_call(call), self.now + self.admin_rng.range(500, 8_000));
            self.schedule(at, Event::Request { node: None, call: copy });
        }
    }

    /// Scenario: the session of a member is lowered while it receives no responses, and an
    /// administrator removes it. Its partitions must be held for the longer session.
    pub(super) fn remove_member_with_lowered_session(&mut self, group: &GroupId, session: Ms) {
        let advertised = |p: &HttpMember| {
            self.replicas
                .newest()
                .shard
                .group(group)
                .and_then(|g| g.members.get(&p.id))
                .filter(|m| m.incarnation == p.incarnation)
                .map_or(0, |m| m.session_advertised_ms)
        };
        let uses_partitions = |p: &HttpMember| {
            p.alive()
                && !p.zombie
                && p.group == *group
                && p.phase == HttpMemberPhase::Steady
                && !p.owned.is_empty()
                && advertised(p) > 2 * session
        };
        let Some(i) = self.processes.iter().position(uses_partitions) else { return };
        self.event_counts.hit("member removed after its session was lowered");
        // The next heartbeat reaches the leader, which then records the shorter session.
        self.processes[i].responses_lost_until = self.now + 15_000;
        let call =
            self.new_call(None, Command::RemoveMember { member: self.processes[i].id.clone() });
        self.calls[call].group = group.clone();
        let at = self.now + self.admin_rng.range(800, 2_500);
        self.schedule(at, Event::Request { node: None, call });
    }

    /// Scenario: a member is removed, and a copy of its last join arrives before it notices. The
    /// copy does not name the partitions that were granted since, and the member is slow to stop.
    pub(super) fn replay_join_after_removal(
        &mut self,
        group: &GroupId,
        member: &MemberId,
        removed_at: Ms,
    ) -> bool {
        let Some(i) = self.steady_member(group, member) else { return false };
        let Some(call) = self.last_join(i) else { return false };
        self.event_counts.hit("old join after the removal of its member");
        let p = &mut self.processes[i];
        (p.slow_pct, p.slow_ms) = (100, 3 * self.plan.session_ms);
        let copy = self.copy_call(call);
        let when = removed_at + self.rng.range(1, 6) * TICK;
        self.schedule(when, Event::Request { node: None, call: copy });
        self.start_brief_replacement(i, call, removed_at);
        true
    }

    /// Scenario: a removed static member is cut off, and a replacement takes its instance id.
    fn start_brief_replacement(&mut self, removed: usize, join: usize, removed_at: Ms) {
        let p = &mut self.processes[removed];
        let Some(instance) = p.instance.clone() else { return };
        let leaves_at = removed_at + self.admin_rng.range(300, 1_500);
        p.requests_lost_until = p.requests_lost_until.max(leaves_at + 1_000);
        let (group, id) = (p.group.clone(), format!("m{}", 20 + self.incarnations));
        self.spawn_with_instance(&group, &id, false, Some(instance.as_str()));
        let replacement = self.processes.len() - 1;
        let p = &mut self.processes[replacement];
        p.next_send = p.clock.at(removed_at + TICK);
        self.schedule(leaves_at, Event::ReplacementLeaves { replacement, join });
    }

    /// The replacement leaves temporarily, and a copy of the removed member's join finds its place.
    pub(super) fn replay_join_after_replacement(&mut self, replacement: usize, join: usize) {
        let p = &self.processes[replacement];
        if self.faults_over() || p.phase != HttpMemberPhase::Steady || p.zombie {
            return;
        }
        self.event_counts.hit("old join after a removed member's replacement has left");
        self.leave(replacement, true);
        let (copy, at) = (self.copy_call(join), self.now + self.admin_rng.range(300, 1_000));
        self.schedule(at, Event::Request { node: None, call: copy });
    }

    /// Scenario: while a regular expression is resolved, a matching topic is created and another
    /// one extended, and the group learns of that first. Topics do not change afterwards.
    pub(super) fn change_topics_during_resolution(&mut self) {
        let missing: Vec<&str> = clients::TOPICS
            .into_iter()
            .filter(|t| !self.metadata.topics.contains_key(&TopicName::from(*t)))
            .collect();
        let Some(new) = self.rng.pick(&missing).copied() else { return };
        let grown = self
            .metadata
            .topics
            .iter()
            .find(|(_, f)| f.partitions < 9)
            .map(|(t, f)| (t.clone(), f.partitions + 1));
        self.event_counts.hit("topics change while a regular expression is resolved");
        self.topics_frozen = true;
        let lag = std::mem::take(&mut self.plan.meta_lag_ms);
        self.change_metadata(MetaCommand::DeclareTopic {
            name: new.into(),
            partitions: self.plan.partitions,
            id_if_new: u128::from(self.metadata.revision) + 100,
        });
        if let Some((name, partitions)) = grown {
            self.change_metadata(MetaCommand::DeclareTopic { name, partitions, id_if_new: 0 })
        }
        self.plan.meta_lag_ms = lag;
    }

    /// Scenario: the first consumer joins while a classic group is between two generations, or
    /// while its members still have to give up partitions.
    pub(super) fn join_consumer_in_rebalance(&mut self, group: &GroupId) {
        let mix = self.groups.iter().position(|g| g == group).map(|i| self.plan.mixes[i]);
        let often = match mix {
            Some(Mix::All) => 60,
            Some(Mix::Classic) if self.plan.cooperative => 40,
            Some(Mix::Classic) => 15,
            _ => 0,
        };
        if self.plan.scenarios
            && !self.faults_over()
            && self.member_count(group) <= self.plan.members
            && self.rng.pct(often)
        {
            self.event_counts.hit("consumer joins during a classic rebalance");
            self.spawn_client(group, crate::client::ClientProtocol::Consumer, None);
            // Often it leaves soon, and the group becomes a classic group again.
            let stays = self.rng.range(2_000, 8_000);
            if let Some(c) = self.clients.last_mut().filter(|_| stays < 6_000) {
                c.leaves_at = self.now + stays;
            }
        }
    }

    /// Scenario: a copy of an older heartbeat arrives, in which the member did not own the
    /// partitions that are revoked now.
    pub(super) fn replay_old_heartbeat(
        &mut self,
        group: &GroupId,
        member: &MemberId,
        partitions: &[Partition],
        at: Ms,
    ) {
        if !self.plan.scenarios || self.faults_over() || !self.rng.pct(50) {
            return;
        }
        let Some(m) = self.replicas.newest().shard.group(group).and_then(|g| g.members.get(member))
        else {
            return;
        };
        let incarnation = m.incarnation;
        let owned_without = |c: &Call| {
            let Command::Heartbeat(h) = &c.command else { return false };
            let is_same_process =
                c.group == *group && h.member == *member && h.incarnation == incarnation;
            let lacks_partition =
                h.owned.as_ref().is_some_and(|owned| partitions.iter().any(|p| !owned.contains(p)));
            is_same_process && h.epoch > 0 && lacks_partition
        };
        let from = self.calls.len().saturating_sub(2_000);
        if let Some(old) = self.calls[from..].iter().position(owned_without) {
            self.event_counts.hit("old heartbeat after a revocation");
            let copy = self.copy_call(from + old);
            let at = at + self.rng.range(20, 400);
            self.schedule(at, Event::Request { node: None, call: copy });
        }
    }

    /// Scenario: a static client is paused between join and sync, while the group moves to the next
    /// generation and keeps it as a member.
    pub(super) fn pause_client_before_sync(&mut self, i: usize) {
        let (group, session_ms) = (self.clients[i].group.clone(), self.clients[i].session_ms);
        // The pause ends after the next generation has started, which extends the client's session.
        let join_phase = self.longest_join_phase(&group);
        let others: Vec<usize> = (0..self.clients.len())
            .filter(|j| {
                *j != i
                    && self.clients[*j].group == group
                    && self.clients[*j].instance.is_none()
                    && self.clients[*j].classic()
                    && self.clients[*j].alive()
            })
            .collect();
        let Some(other) =
            self.rng.pick(&others).copied().filter(|_| join_phase + 1_500 < session_ms)
        else {
            return;
        };
        self.event_counts.hit("classic client paused before its sync");
        self.clients[i].paused = self.now + join_phase + self.rng.range(1_000, 4_000);
        // Another client starts that rebalance.
        let topics = self.random_topics();
        let c = &mut self.clients[other];
        if c.subscribed != topics {
            c.subscribed = topics
        } else if c.subscribed.len() > 1 {
            c.subscribed.pop_last();
        } else {
            c.subscribed.insert("b".into());
        }
    }

    pub(super) fn longest_join_phase(&self, group: &GroupId) -> Ms {
        self.clients
            .iter()
            .filter(|c| c.alive() && c.group == *group && c.classic())
            .map(|c| c.rebalance_ms)
            .max()
            .unwrap_or_default()
    }

    /// Scenario: a dynamic client does not notice a rebalance and keeps using its partitions. It
    /// continues before its session ends.
    pub(super) fn pause_client_in_join_phase(&mut self, group: &GroupId) {
        if !self.plan.scenarios || self.faults_over() || !self.rng.pct(40) {
            return;
        }
        let join_phase = self.longest_join_phase(group);
        let suitable = |c: &KafkaClient| {
            c.alive()
                && c.group == *group
                && c.classic()
                && c.instance.is_none()
                && c.phase == ClientPhase::Steady
                && !c.owned.is_empty()
                && join_phase + 1_500 < c.session_ms
        };
        let suitable: Vec<usize> =
            (0..self.clients.len()).filter(|i| suitable(&self.clients[*i])).collect();
        let Some(i) = self.rng.pick(&suitable).copied() else { return };
        self.event_counts.hit("classic client paused during a join phase");
        self.clients[i].paused = self.now + join_phase + self.rng.range(2_000, 6_000);
    }

    /// Scenario: all known offsets are fetched directly after an election.
    pub(super) fn fetch_everything(&mut self) {
        if self.faults_over() {
            return;
        }
        let places: Vec<GroupPartition> = self.offsets.keys().cloned().collect();
        if places.is_empty() {
            return;
        }
        self.event_counts.hit("all offsets fetched after an election");
        for (group, p) in places {
            let call = self.new_call(
                None,
                Command::FetchOffsets { topic: Some(p.topic), partition: Some(p.partition) },
            );
            self.calls[call].group = group;
            self.schedule(self.now + TICK, Event::Request { node: None, call });
        }
    }
}
