//! HTTP members: how they start, and their faults.

use super::{clients::disconnected, *};
use crate::member::Preferences;
use baton_coordinator::types::config::ASSIGNOR_NAMES;

impl Simulation {
    /// Starts an HTTP member, sometimes as a static one.
    pub(super) fn spawn(&mut self, group: &GroupId, id: &str, predecessor_dead: bool) {
        // A member id keeps its instance id. Without it the coordinator would still treat the
        // member as static.
        if let Some(before) =
            self.processes.iter().rev().find(|p| p.group == *group && p.id.as_str() == id)
        {
            let place = before.instance.clone();
            let taken = self.processes.iter().any(|p| {
                p.alive()
                    && p.group == *group
                    && place.is_some()
                    && p.instance == place
                    && p.id.as_str() != id
            });
            let other = format!("m{}", 20 + self.incarnations);
            return match place {
                Some(_) if taken => self.spawn_with_instance(group, &other, predecessor_dead, None),
                place => self.spawn_with_instance(
                    group,
                    id,
                    predecessor_dead,
                    place.as_ref().map(InstanceId::as_str),
                ),
            };
        }
        let free: Vec<String> = ["h0", "h1"]
            .into_iter()
            .filter(|i| {
                !self.processes.iter().any(|p| {
                    p.alive()
                        && p.group == *group
                        && p.instance.as_ref().is_some_and(|x| x.as_str() == *i)
                })
            })
            .map(String::from)
            .collect();
        let place = if !predecessor_dead && self.rng.pct(self.plan.static_pct / 2) {
            self.rng.pick(&free).cloned()
        } else {
            None
        };
        self.spawn_with_instance(group, id, predecessor_dead, place.as_deref());
    }

    pub(super) fn spawn_with_instance(
        &mut self,
        group: &GroupId,
        id: &str,
        predecessor_dead: bool,
        place: Option<&str>,
    ) {
        let predecessor_dead = predecessor_dead && !self.plan.strict;
        self.incarnations += 1;
        let drift_per_mille = if self.plan.drift { self.rng.range(0, 100) as i64 - 50 } else { 0 };
        let clock = DriftingClock { offset: self.rng.below(1_000_000), drift_per_mille };
        let subscribed = self.random_subscription();
        let name = format!(
            "{group}/{id}{}#{}",
            place.map(|i| format!("@{i}")).unwrap_or_default(),
            self.incarnations
        );
        let mut p = HttpMember::new(
            id,
            name,
            self.incarnations << 96 | 7,
            group.clone(),
            clock,
            subscribed,
            self.now,
        );
        p.next_send += self.rng.below(300);
        p.zombie = self.plan.zombies && self.rng.pct(25);
        p.early_revision = self.rng.pct(30);
        p.slow_pct = self.plan.slow_pct;
        p.slow_ms = *self.rng.pick(&[200, 1_500, 6_000]).unwrap_or(&200);
        // Half of the members of a strict run keep the default.
        if !self.plan.strict || self.rng.pct(50) {
            p.rebalance_ms = *self.rng.pick(&[1_000, 3_000, 10_000]).unwrap_or(&3_000);
        }
        let long_polls_pct = if self.plan.takeover_ms > 0 { 90 } else { 50 };
        p.wait_ms = if self.plan.wait && self.rng.pct(long_polls_pct) { 800 } else { 0 };
        p.upcoming.profile = self.random_profile();
        p.predecessor_dead = predecessor_dead;
        p.instance = place.map(InstanceId::from);
        p.preferences = self.random_preferences();
        p.statements.known = self.rng.pct(60);
        if place.is_some() {
            self.event_counts.hit("static member starts");
        }
        if self.rng.pct(self.plan.regex_pct) {
            p.regex = self.rng.pick(&clients::EXPRESSIONS).map(|e| e.to_string());
            if self.rng.pct(50) {
                p.subscribed.clear();
            }
            self.event_counts.hit("member with a regular expression starts");
        }
        self.log_event(|_| {
            let mut text = format!("{} starts", p.name);
            if let Some(regex) = &p.regex {
                text += &format!(", subscribes to /{regex}/");
            }
            if p.zombie {
                text += ", ignores its lease";
            }
            if predecessor_dead {
                text += ", declares its predecessor dead";
            }
            text
        });
        self.processes.push(p);
    }

    pub(super) fn random_topics(&mut self) -> BTreeSet<TopicName> {
        let all: BTreeSet<TopicName> = ["a", "b"].into_iter().map(TopicName::from).collect();
        if self.plan.regex_pct > 0 && self.rng.pct(20) {
            return self
                .rng
                .pick(&clients::TOPICS)
                .map(|t| [TopicName::from(*t)].into())
                .unwrap_or_default();
        }
        if self.rng.pct(70) {
            all
        } else {
            all.into_iter().skip(self.rng.below(2) as usize).take(1).collect()
        }
    }

    /// Inputs of the assignor for a member. Most members have none.
    fn random_preferences(&mut self) -> Preferences {
        if !self.plan.preferences {
            // Racks decide where standbys go.
            let rack =
                self.plan.warm.then(|| ["north", "south"][self.rng.below(2) as usize].into());
            return Preferences { rack, ..Preferences::default() };
        }
        let assignor = self.rng.pick(&ASSIGNOR_NAMES).map(|name| name.to_string());
        let rack = self.rng.pick(&["north", "south"]).map(|rack| rack.to_string());
        Preferences { assignor, rack, capacity: Some(self.rng.below(4) as u32) }
    }

    pub(super) fn live_members(&self) -> Vec<usize> {
        (0..self.processes.len()).filter(|i| self.processes[*i].alive()).collect()
    }

    pub(super) fn random_member(&mut self, ppm: u64) -> Option<usize> {
        if !self.rng.ppm(ppm) {
            return None;
        }
        let live_members = self.live_members();
        self.rng.pick(&live_members).copied()
    }

    pub(super) fn kill(&mut self, i: usize) {
        self.log_event(|w| format!("{} is killed", w.processes[i].name));
        self.abort_poll(i);
        self.processes[i].start_over(HttpMemberPhase::Gone);
    }

    pub(super) fn member_faults(&mut self) {
        let (now, plan) = (self.now, self.plan);
        if let Some(i) = self.random_member(plan.member_crash) {
            self.event_counts.hit("member killed");
            self.kill(i);
        }
        if let Some(i) = self.random_member(plan.member_disconnect) {
            let until = now + self.rng.range(plan.session_ms / 2, plan.session_ms * 5 / 2);
            let how = self.rng.below(3) as usize;
            self.event_counts.hit(
                [
                    "member disconnected: requests",
                    "member disconnected: responses",
                    "member disconnected: both directions",
                ][how],
            );
            self.log_event(|w| disconnected(&w.processes[i].name, how, until));
            let p = &mut self.processes[i];
            if how != 1 {
                p.requests_lost_until = until
            }
            if how != 0 {
                p.responses_lost_until = until
            }
        }
        if let Some(i) = self.random_member(plan.member_pause) {
            self.event_counts.hit("member paused");
            self.processes[i].paused = now + self.rng.range(100, plan.session_ms * 2);
        }
        self.make_statements();
        if let Some(i) = self.random_member(plan.member_leave)
            && self.processes[i].phase == HttpMemberPhase::Steady
            && !self.processes[i].zombie
            && !self.processes[i].is_leaving()
        {
            let away = self.processes[i].instance.is_some() && self.rng.pct(70);
            self.leave(i, away);
        }
        self.static_faults();
        self.duplicate_and_change_members();
        if self.rng.ppm(4_000) {
            self.start_another_member();
        }
    }

    /// `away`: a static member keeps its place.
    pub(super) fn leave(&mut self, i: usize, away: bool) {
        self.event_counts.hit(if away {
            "static member leaves temporarily"
        } else {
            "member leaves"
        });
        self.log_event(|w| {
            let how = if away { "leaves temporarily" } else { "leaves" };
            format!("{} {how}", w.processes[i].name)
        });
        self.processes[i].start_over(HttpMemberPhase::Leaving);
        (self.processes[i].next_send, self.processes[i].away) = (0, away);
    }

    /// The database of a group's members is down: they give up all their partitions.
    fn fail_together(&mut self, group: &GroupId) {
        self.log_event(|_| format!("the members of {group} give up all partitions"));
        for n in self.live_members() {
            let m = &mut self.processes[n];
            if m.group == *group && m.makes_statements() && !m.zombie && !m.is_leaving() {
                let owned: Vec<Partition> = m.owned.keys().cloned().collect();
                owned.iter().for_each(|p| m.give_up(self.now, p, 0));
                owned.iter().for_each(|p| self.checker.note_failed(group, &m.id, p));
            }
        }
    }

    /// Members give partitions up, or say that they leave, sometimes all of a group at once.
    fn make_statements(&mut self) {
        let (now, plan) = (self.now, self.plan);
        let can = |p: &HttpMember| p.makes_statements() && !p.zombie && !p.is_leaving();
        if let Some(i) = self.random_member(plan.give_up)
            && can(&self.processes[i])
        {
            let owned: Vec<Partition> = self.processes[i].owned.keys().cloned().collect();
            // The work has ended, or it hangs for longer than a session.
            let work_ms = if self.rng.pct(50) { 0 } else { self.rng.below(30_000) };
            if let Some(p) = self.rng.pick(&owned).cloned() {
                self.log_event(|w| format!("{} gives up {p}", w.processes[i].name));
                self.processes[i].give_up(now, &p, work_ms);
                self.checker.note_failed(&self.processes[i].group, &self.processes[i].id, &p);
            }
            if self.rng.pct(10) {
                self.fail_together(&self.processes[i].group.clone());
            }
        }
        if let Some(i) = self.random_member(plan.member_leave) {
            let (group, all) = (self.processes[i].group.clone(), self.rng.pct(30));
            for n in self.live_members() {
                let p = &self.processes[n];
                if can(p) && p.instance.is_none() && (n == i || (all && p.group == group)) {
                    let limit_ms = self.rng.range(10, 8_000);
                    self.log_event(|w| format!("{} leaves soon", w.processes[n].name));
                    self.processes[n].leave_within(now, &mut self.rng, limit_ms);
                }
            }
        }
    }

    fn duplicate_and_change_members(&mut self) {
        let plan = self.plan;
        // No second process starts under an id for which an operator has declared earlier processes
        // dead.
        if let Some(i) = self.random_member(plan.duplicate_process)
            && !self.processes.iter().any(|p| {
                p.alive()
                    && p.predecessor_dead
                    && p.id == self.processes[i].id
                    && p.group == self.processes[i].group
            })
        {
            self.event_counts.hit("two processes with one member id");
            let (g, id) = (self.processes[i].group.clone(), self.processes[i].id.clone());
            self.spawn(&g, id.as_str(), false);
        }
        if let Some(i) = self.random_member(plan.subscription) {
            self.event_counts.hit("subscription changed");
            let topics = self.random_subscription();
            let regex = if self.rng.pct(plan.regex_pct) {
                self.rng.pick(&clients::EXPRESSIONS).map(|e| e.to_string())
            } else {
                None
            };
            let preferences = self.random_preferences();
            let p = &mut self.processes[i];
            p.preferences = preferences;
            if p.regex != regex {
                self.event_counts.hit("regular expression of a member changed");
            }
            p.subscribe(topics, regex);
            self.replay_old_join(i);
        }
    }

    /// Starts a member again, under the same id or another.
    fn start_another_member(&mut self) {
        let plan = self.plan;
        let g = self.groups[self.rng.below(self.groups.len() as u64) as usize].clone();
        let ids: BTreeSet<String> = self
            .processes
            .iter()
            .filter(|p| p.alive() && p.group == g)
            .map(|p| p.id.to_string())
            .collect();
        let free: Vec<String> =
            (0..plan.members + 2).map(|m| format!("m{m}")).filter(|m| !ids.contains(m)).collect();
        let mix = self.groups.iter().position(|x| *x == g).map_or(Mix::Http, |i| plan.mixes[i]);
        if self.member_count(&g) < plan.members
            && (mix == Mix::Http || (mix == Mix::All && self.rng.pct(35)))
            && let Some(id) = self.rng.pick(&free).cloned()
        {
            let dead = self.rng.pct(30);
            self.spawn(&g, &id, dead);
        }
    }

    /// Faults of static HTTP members: another process takes over the instance id, under the same
    /// member id or another, sometimes while the first one is alive.
    pub(super) fn static_faults(&mut self) {
        let plan = self.plan;
        if plan.static_pct == 0 {
            return;
        }
        if self.rng.ppm(plan.static_pct * 40) {
            let gone: Vec<usize> = (0..self.processes.len())
                .filter(|i| !self.processes[*i].alive() && self.processes[*i].instance.is_some())
                .collect();
            // Prefer processes that have declared their predecessor dead.
            let says: BTreeSet<Incarnation> = self
                .calls
                .iter()
                .filter_map(|c| {
                    if let Command::Heartbeat(h) = &c.command {
                        h.predecessor_dead.then_some(h.incarnation)
                    } else {
                        None
                    }
                })
                .collect();
            let said: Vec<usize> = gone
                .iter()
                .copied()
                .filter(|i| says.contains(&self.processes[*i].incarnation))
                .collect();
            if let Some(p) = self
                .rng
                .pick(if said.is_empty() { &gone } else { &said })
                .map(|i| &self.processes[*i])
                && !self.processes.iter().any(|x| {
                    x.alive() && x.group == p.group && (x.instance == p.instance || x.id == p.id)
                })
                && self.member_count(&p.group) <= plan.members
            {
                let (g, place, same) =
                    (p.group.clone(), p.instance.clone().map(|i| i.to_string()), p.id.clone());
                let id = if self.rng.pct(if said.is_empty() { 50 } else { 20 }) {
                    same.to_string()
                } else {
                    format!("m{}", 20 + self.incarnations)
                };
                self.event_counts.hit("instance id of a member taken over");
                self.spawn_with_instance(&g, &id, false, place.as_deref());
                self.replay_join_of_predecessor(&g, place.as_deref(), &id);
            }
        }
        if let Some(i) = self.random_member(plan.duplicate_process)
            && let Some(place) = self.processes[i].instance.clone()
            && !self
                .processes
                .iter()
                .any(|p| p.alive() && p.predecessor_dead && p.group == self.processes[i].group)
        {
            let (g, id) = (self.processes[i].group.clone(), format!("m{}", 20 + self.incarnations));
            self.event_counts.hit("two members with one instance id");
            // Sometimes the first process is really dead, and the operator declares that.
            let dead = self.rng.pct(40);
            if dead {
                self.kill_instance(&g, &place);
            }
            self.spawn_with_instance(&g, &id, dead, Some(place.as_str()));
        }
    }

    pub(super) fn kill_instance(&mut self, group: &GroupId, place: &InstanceId) {
        for i in self.live_members() {
            if self.processes[i].group == *group
                && self.processes[i].instance.as_ref() == Some(place)
            {
                self.kill(i);
            }
        }
    }

    pub(super) fn steady_member(&self, group: &GroupId, member: &MemberId) -> Option<usize> {
        self.processes.iter().position(|p| {
            p.alive() && p.phase == HttpMemberPhase::Steady && p.group == *group && p.id == *member
        })
    }
}
