//! Administrators: changes of topics, settings, groups and members.

use super::{
    clients::{TOPICS, offset_to_commit},
    *,
};
use baton_coordinator::{
    command::classic::*,
    types::{config::Setting, topics::Layout},
};

/// How often an administrator looks for a dead process, per million steps.
const DECLARE_DEAD_PPM: u64 = 10_000;

impl Simulation {
    pub(super) fn change_metadata(&mut self, c: MetaCommand) {
        if self.metadata.apply(&c).is_err() {
            return;
        }
        if let MetaCommand::DeleteTopic { name } = &c {
            self.record_topic_deletion(name.clone())
        }
        if let MetaCommand::SetGroupConfig { settings, .. } = &c {
            for (setting, _) in settings.iter().filter(|(_, value)| value.is_some()) {
                self.event_counts.hit(setting.name());
            }
        }
        self.log_event(|w| format!("metadata revision {}: {c:?}", w.metadata.revision));
        self.topics = Arc::new(
            self.metadata.topics.iter().map(|(t, f)| (t.clone(), (f.id, f.partitions))).collect(),
        );
        self.topic_names.extend(self.metadata.topics.iter().map(|(t, f)| (f.id, t.clone())));
        let image = Arc::new(self.metadata.clone());
        self.replicas.image = image.clone();
        let leader = self.replicas.leader.filter(|_| {
            self.plan.scenarios
                && self.plan.meta_lag_ms > 0
                && !self.faults_over()
                && self.replicas.healthy()
        });
        let ahead = leader.filter(|_| self.rng.pct(30));
        for node in 0..3 {
            let lag = match ahead {
                Some(n) if n == node => 0,
                Some(_) => 6_000,
                None if self.faults_over() => 0,
                None => self.rng.below(self.plan.meta_lag_ms),
            };
            self.schedule(self.now + lag, Event::Metadata { node, image: image.clone() });
        }
        if ahead.is_some() {
            // Scenario: the groups use the new metadata, and the next leader has not received it
            // when members change their subscriptions (`safety.md` 23).
            let soon = self.now + self.rng.range(700, 2_000);
            self.schedule(soon, Event::CrashLeader);
            self.unseen_revision = Some(self.metadata.revision);
        }
    }

    pub(super) fn set_session(&mut self, group: &GroupId, session_timeout_ms: u64) {
        let disconnect_ms = self.disconnect_ms(group);
        let session_timeout_ms =
            disconnect_ms.map_or(connections::LONG_SESSION_MS, |_| session_timeout_ms);
        let interval = (session_timeout_ms / 6).clamp(300, 1_000);
        let settings = [
            (Setting::SessionTimeout, Some(session_timeout_ms)),
            (Setting::HeartbeatInterval, Some(interval)),
            (Setting::DisconnectTimeout, disconnect_ms),
        ]
        .into();
        self.change_metadata(MetaCommand::SetGroupConfig { group: group.clone(), settings });
    }

    pub(super) fn send_admin_call(&mut self, group: &GroupId, command: Command) {
        let call = self.new_call(None, command);
        self.calls[call].group = group.clone();
        self.schedule(self.now + TICK, Event::Request { node: None, call });
    }

    pub(super) fn admin_faults(&mut self) {
        let plan = self.plan;
        let g = self.groups[self.rng.below(self.groups.len() as u64) as usize].clone();
        if self.rng.ppm(plan.topics) && !self.topics_frozen {
            self.change_topic();
        }
        if self.rng.ppm(plan.admin_remove) {
            let members = self.committed_members(&g);
            if let Some(member) = self.rng.pick(&members).cloned() {
                self.event_counts.hit("administrator removes a member");
                self.send_admin_call(&g, Command::RemoveMember { member });
            }
        }
        if self.admin_rng.ppm(DECLARE_DEAD_PPM) {
            self.declare_dead(&g);
        }
        if plan.preferences && self.rng.ppm(1_000) {
            self.change_assignor_input(&g);
        }
        if plan.deployments && self.rng.ppm(2_000) {
            self.deploy(&g);
        }
        if self.rng.ppm(plan.delete_group) {
            self.delete_group(&g);
        }
        if self.rng.ppm(plan.config) {
            let session = *self.rng.pick(&[3_000, 4_000, 12_000, 15_000]).unwrap_or(&3_000);
            self.event_counts.hit("session changed");
            self.set_session(&g, session);
            self.remove_member_with_lowered_session(&g, session);
            if plan.scenarios {
                let soon = self.now + self.rng.range(100, 2_500);
                self.schedule(soon, Event::CrashLeader);
            }
        }
    }

    /// Declares a process dead that has really exited. The request and its copies arrive at any
    /// time, even after a successor has taken the member id (`safety.md` 49).
    fn declare_dead(&mut self, g: &GroupId) {
        let Some(group) = self.replicas.newest().shard.group(g) else { return };
        let dead: Vec<(MemberId, Incarnation)> = self
            .processes
            .iter()
            .filter(|p| !p.alive() && p.group == *g && group.has_process(&p.id, p.incarnation))
            .map(|p| (p.id.clone(), p.incarnation))
            .collect();
        let Some((member, incarnation)) = self.admin_rng.pick(&dead).cloned() else { return };
        for longest_delay in [100, 5_000, 30_000] {
            let command = Command::DeclareDead { member: member.clone(), incarnation };
            let call = self.new_call(None, command);
            self.calls[call].group = g.clone();
            let at = self.now + TICK + self.admin_rng.below(longest_delay);
            self.schedule(at, Event::Request { node: None, call });
        }
    }

    fn change_assignor_input(&mut self, g: &GroupId) {
        match self.rng.below(3) {
            0 if !self.plan.strict => {
                self.event_counts.hit("limit on moves changed");
                let moves_max = self.rng.below(3);
                self.change_metadata(MetaCommand::SetGroupConfig {
                    group: g.clone(),
                    settings: [(Setting::MovesMax, Some(moves_max))].into(),
                });
            }
            1 => {
                self.event_counts.hit("layout changed");
                let zone = *self.rng.pick(&["north", "south"]).unwrap_or(&"north");
                let layout = Layout {
                    zones: vec![[zone.to_string()].into()],
                    weights: vec![self.rng.range(1, 4) as u32],
                };
                let name = TopicName::from(*self.rng.pick(&["a", "b"]).unwrap_or(&"a"));
                self.change_metadata(MetaCommand::SetLayout { name, layout });
            }
            _ => {
                self.event_counts.hit("administrator starts a rebalance");
                self.send_admin_call(g, Command::Rebalance);
            }
        }
    }

    /// What administrators do while processes are replaced.
    fn deploy(&mut self, g: &GroupId) {
        let member = self.rng.pick(&self.committed_members(g)).cloned();
        let (event, command) = match (self.rng.below(6), member) {
            (0..=2, _) => {
                let for_ms = self.rng.range(500, 10_000);
                ("rebalancing paused", Command::Pause { for_ms })
            }
            (3, _) | (_, None) => ("pause ended by an administrator", Command::Resume),
            (n, Some(member)) => {
                let draining = n == 4 || self.rng.pct(50);
                let event =
                    if draining { "member drained" } else { "drain ended by an administrator" };
                let members = [member].into();
                (event, Command::Drain(Drain { members, draining, ..Drain::default() }))
            }
        };
        self.event_counts.hit(event);
        self.send_admin_call(g, command);
    }

    /// Scenario: all members are removed, the group is deleted, and a new process joins a group
    /// with the same name.
    fn delete_group(&mut self, g: &GroupId) {
        let plan = self.plan;
        let members = self.committed_members(g);
        self.event_counts.hit("group emptied and deleted");
        for member in members {
            self.send_admin_call(g, Command::RemoveMember { member });
        }
        self.replicas.force_deleted = plan.force;
        self.send_admin_call(g, Command::DeleteGroup { force: plan.force });
        let mix = self.groups.iter().position(|x| x == g).map_or(Mix::Http, |i| plan.mixes[i]);
        if !matches!(mix, Mix::Http | Mix::All) {
            self.spawn_any_client(g);
        } else if !self
            .processes
            .iter()
            .any(|p| p.alive() && p.predecessor_dead && p.id.as_str() == "late" && p.group == *g)
        {
            self.spawn(g, "late", false);
        }
    }

    fn committed_members(&self, g: &GroupId) -> Vec<MemberId> {
        let group = self.replicas.newest().shard.group(g);
        group.map(|x| x.members.keys().cloned().collect()).unwrap_or_default()
    }

    fn change_topic(&mut self) {
        let plan = self.plan;
        let name = TopicName::from(
            *self
                .rng
                .pick(if plan.regex_pct > 0 { &clients::TOPICS } else { &["a", "b"] })
                .unwrap_or(&"a"),
        );
        let have = self.metadata.topics.get(&name).map(|t| t.partitions);
        let id_if_new = u128::from(self.metadata.revision) + 100;
        match have {
            Some(n) if self.rng.pct(50) && n < 9 => {
                self.event_counts.hit("topic extended");
                self.change_metadata(MetaCommand::DeclareTopic {
                    name,
                    partitions: n + 1,
                    id_if_new,
                });
            }
            Some(n) => {
                self.event_counts.hit("topic deleted");
                self.change_metadata(MetaCommand::DeleteTopic { name: name.clone() });
                if self.rng.pct(60) {
                    self.event_counts.hit("topic created again at once");
                    self.change_metadata(MetaCommand::DeclareTopic {
                        name,
                        partitions: n,
                        id_if_new,
                    });
                }
            }
            None => {
                self.event_counts.hit("topic created");
                self.change_metadata(MetaCommand::DeclareTopic {
                    name,
                    partitions: plan.partitions,
                    id_if_new,
                });
            }
        }
    }

    /// Administrative calls other than removals: changes of offsets, and descriptions of groups.
    pub(super) fn client_admin_calls(&mut self, g: &GroupId) {
        if !self.rng.ppm(self.plan.admin) {
            return;
        }
        let topic = TopicName::from(*self.rng.pick(&TOPICS).unwrap_or(&"a"));
        let command = match self.rng.below(4) {
            0 => {
                self.event_counts.hit("administrator resets an offset");
                let offset = self.next_offset(&(g.clone(), Partition::new(topic.clone(), 0)));
                Command::Commit(Commit {
                    member: None,
                    offsets: vec![offset_to_commit(Partition::new(topic, 0), offset)],
                })
            }
            1 => {
                self.event_counts.hit("administrator deletes offsets");
                Command::DeleteOffsets { topic }
            }
            2 => {
                // In a classic group administrators remove members with LeaveGroup, in a consumer
                // group static members.
                let group = self.replicas.newest().shard.group(g);
                let classic = group.and_then(|x| x.classic.as_ref()).map(|c| {
                    c.members.iter().map(|(m, x)| (m.clone(), x.instance_id.clone())).collect()
                });
                let static_members = group.map(|x| {
                    x.instances
                        .iter()
                        .map(|(i, m)| (m.clone(), Some(i.clone())))
                        .collect::<Vec<_>>()
                });
                let what = if classic.is_some() {
                    "administrator removes a classic member"
                } else {
                    "administrator removes a static member"
                };
                let members: Vec<(MemberId, Option<InstanceId>)> =
                    classic.or(static_members).unwrap_or_default();
                let Some((member, instance_id)) = self.rng.pick(&members).cloned() else { return };
                self.event_counts.hit(what);
                let member = if instance_id.is_some() { MemberId::default() } else { member };
                Command::Classic(ClassicCommand::Leave(vec![Leaver {
                    member,
                    instance_id,
                    reason: Some("removed".into()),
                }]))
            }
            _ => {
                self.event_counts.hit("group described");
                Command::Describe
            }
        };
        self.send_admin_call(g, command);
    }
}
