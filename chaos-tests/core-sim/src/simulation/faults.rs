//! The faults of a run, and their end.

use super::*;
use crate::replicas::{LeaderChange, Replicas};

impl Simulation {
    pub(super) fn faults(&mut self) {
        self.node_faults();
        self.member_faults();
        self.client_faults();
        self.admin_faults();
        self.offset_calls();
        self.ticketed_calls();
        self.change_keys();
        self.upcoming_faults();
        self.cut_connections();
    }

    fn node_faults(&mut self) {
        let (now, plan) = (self.now, self.plan);
        if self.rng.ppm(plan.leader) && self.replicas.healthy() {
            let (change, counter, verb) = match self.rng.below(3) {
                0 => (LeaderChange::Crash, "leader crashed", "crashes"),
                1 => (LeaderChange::Disconnect, "leader disconnected", "is disconnected"),
                _ => (LeaderChange::Transfer, "leadership transferred", "transfers its leadership"),
            };
            self.event_counts.hit(counter);
            self.log_event(|w| {
                let leader = w.replicas.leader.unwrap_or_default();
                format!("leader (node {leader}) of term {} {verb}", w.replicas.term)
            });
            self.replicas.change_leader(&mut self.rng, now, change);
            if plan.scenarios
                && self.rng.pct(40)
                && let Some(i) = self.random_member(1_000_000)
            {
                self.event_counts.hit("member killed with the leader");
                self.kill(i);
            }
        }
        if self.rng.ppm(plan.lapse) && self.replicas.healthy() {
            let longest = if self.rng.pct(50) { 2_000 } else { 8_000 };
            let until = now + self.rng.range(500, longest);
            self.event_counts.hit("lease lapsed without an election");
            self.log_event(|_| format!("leader lease lapses until {until} ms without an election"));
            self.replicas.lapse(now, until);
        }
        if self.rng.ppm(plan.node_crash) && self.replicas.healthy() {
            let n = self.rng.below(3) as usize;
            if self.replicas.leader != Some(n) {
                self.event_counts.hit("follower crashed");
                let at = now + self.rng.range(300, 6_000);
                self.open_requests.retain(|(of, _)| *of != n);
                self.replicas.crash(n, at);
            }
        }
        if self.rng.ppm(plan.lapse * 2)
            && self.replicas.healthy()
            && let Some(n) = self.replicas.leader
        {
            self.event_counts.hit("leader paused within its lease");
            let ms = self.rng.below(LEASE_AGE - 40);
            self.pause_leader(n, ms);
        }
        if plan.scenarios && now.is_multiple_of(5 * TICK) {
            self.delay_leader_before_expiry()
        }
        if plan.scenarios && !plan.strict && now.is_multiple_of(90 * TICK) {
            self.change_session_of_slow_member()
        }
    }

    pub(super) fn pause_leader(&mut self, n: usize, ms: Ms) {
        self.replicas.nodes[n].paused = self.now + ms;
        self.leader_pauses.push((n, self.now + ms));
    }

    /// Ends all faults: connections work again, zombies and duplicate processes stop, and all nodes
    /// receive the newest metadata.
    pub(super) fn end_faults(&mut self) {
        self.log_event(|_| "all faults end".into());
        self.end_client_faults();
        // Of several processes with one instance id, the current member remains, or else the
        // newest.
        let is_current = |w: &Simulation, p: &HttpMember| {
            w.replicas
                .newest()
                .shard
                .group(&p.group)
                .and_then(|g| g.members.get(&p.id))
                .is_some_and(|m| m.incarnation == p.incarnation)
        };
        for i in self.live_members() {
            let p = &self.processes[i];
            let same_instance = |j: &usize| {
                *j != i
                    && self.processes[*j].alive()
                    && self.processes[*j].instance.is_some()
                    && self.processes[*j].instance == p.instance
                    && self.processes[*j].group == p.group
            };
            let preferred = |j: usize| {
                is_current(self, &self.processes[j]) && !self.processes[j].zombie
                    || (j > i && !is_current(self, p))
            };
            if (0..self.processes.len()).filter(same_instance).any(preferred) {
                self.kill(i);
            }
        }
        let mut kept: BTreeMap<(GroupId, MemberId), usize> = BTreeMap::new();
        for i in self.live_members() {
            let p = &mut self.processes[i];
            (p.responses_lost_until, p.requests_lost_until, p.paused, p.slow_pct) = (0, 0, 0, 0);
            p.hang_pct = 0;
            let key = (p.group.clone(), p.id.clone());
            let member = Replicas::newest(&self.replicas)
                .shard
                .group(&key.0)
                .and_then(|g| g.members.get(&key.1))
                .map(|m| m.incarnation);
            let (zombie, is_member) = (p.zombie, member == Some(p.incarnation));
            match kept.get(&key).copied() {
                _ if zombie => self.kill(i),
                Some(other) if is_member => {
                    self.kill(other);
                    kept.insert(key, i);
                }
                Some(_) => self.kill(i),
                None => {
                    kept.insert(key, i);
                }
            }
        }
        let image = Arc::new(self.metadata.clone());
        for node in 0..3 {
            self.schedule(self.now, Event::Metadata { node, image: image.clone() });
        }
    }
}
