//! Faults of Kafka clients.

use super::{
    clients::{EXPRESSIONS, disconnected},
    *,
};
use crate::client::{ClientPhase, ClientProtocol};

impl Simulation {
    pub(super) fn random_client(&mut self, ppm: u64) -> Option<usize> {
        if self.clients.is_empty() || !self.rng.ppm(ppm) {
            return None;
        }
        let live_members: Vec<usize> =
            (0..self.clients.len()).filter(|i| self.clients[*i].alive()).collect();
        self.rng.pick(&live_members).copied()
    }

    pub(super) fn client_faults(&mut self) {
        let (now, plan) = (self.now, self.plan);
        if let Some(i) = self.random_client(plan.member_crash) {
            self.event_counts.hit("client killed");
            self.log_event(|w| format!("{} is killed", w.clients[i].name));
            self.clients[i].start_over(ClientPhase::Gone, now);
            if let (Some(place), true) = (self.clients[i].instance.clone(), self.rng.pct(60)) {
                self.event_counts.hit("static client killed and restarted");
                let (g, kind) = (self.clients[i].group.clone(), self.clients[i].protocol);
                self.spawn_client(&g, kind, Some(place.as_str()));
            }
        }
        if let Some(i) = self.random_client(plan.member_disconnect) {
            let until = now + self.rng.range(500, 12_000);
            let how = self.rng.below(3) as usize;
            self.event_counts.hit("client disconnected");
            self.log_event(|w| disconnected(&w.clients[i].name, how, until));
            let c = &mut self.clients[i];
            if how != 1 {
                c.requests_lost_until = until
            }
            if how != 0 {
                c.responses_lost_until = until
            }
        }
        if let Some(i) = self.random_client(plan.member_pause) {
            self.event_counts.hit("client paused");
            self.clients[i].paused = now + self.rng.range(100, 12_000);
        }
        if let Some(i) = self.random_client(plan.member_leave)
            && matches!(self.clients[i].phase, ClientPhase::Steady | ClientPhase::Join)
        {
            let c = &self.clients[i];
            let away = !c.classic() && c.instance.is_some();
            if c.classic() && c.instance.is_some() {
                // Static classic clients do not send a request to leave.
                self.event_counts.hit("static classic client stops");
                self.log_event(|w| format!("{} stops", w.clients[i].name));
                self.clients[i].start_over(ClientPhase::Gone, now);
            } else {
                self.event_counts.hit(if away {
                    "static consumer leaves temporarily"
                } else {
                    "client leaves"
                });
                self.log_event(|w| {
                    let how = if away { "leaves temporarily" } else { "leaves" };
                    format!("{} {how}", w.clients[i].name)
                });
                self.clients[i].leave(away, now);
            }
        }
        self.replace_static_clients();
        if let Some(i) = self.random_client(plan.subscription) {
            self.change_client_subscription(i);
        }
        let g = self.groups[self.rng.below(self.groups.len() as u64) as usize].clone();
        if self.rng.ppm(4_000) && self.member_count(&g) < plan.members {
            self.spawn_any_client(&g);
        }
        self.client_admin_calls(&g);
    }

    /// Another process takes over an instance id, with any protocol, sometimes while the first one
    /// is alive.
    fn replace_static_clients(&mut self) {
        let plan = self.plan;
        if self.rng.ppm(plan.static_pct * 30) {
            let places: Vec<(GroupId, InstanceId)> = self
                .clients
                .iter()
                .filter(|c| !c.alive())
                .filter_map(|c| Some((c.group.clone(), c.instance.clone()?)))
                .collect();
            if let Some((g, place)) = self.rng.pick(&places).cloned()
                && !self
                    .clients
                    .iter()
                    .any(|c| c.alive() && c.group == g && c.instance.as_ref() == Some(&place))
                && let Some(mix) = self.groups.iter().position(|x| *x == g).map(|i| plan.mixes[i])
                && let Some(kind) = self.draw_protocol(mix)
            {
                self.event_counts.hit("instance id of a client taken over");
                self.spawn_client(&g, kind, Some(place.as_str()));
            }
        }
        if let Some(i) = self.random_client(plan.duplicate_process)
            && let Some(place) = self.clients[i].instance.clone()
        {
            self.event_counts.hit("two clients with one instance id");
            let (g, kind) = (self.clients[i].group.clone(), self.clients[i].protocol);
            self.spawn_client(&g, kind, Some(place.as_str()));
        }
    }

    fn change_client_subscription(&mut self, i: usize) {
        let plan = self.plan;
        let topics = self.random_topics();
        let regex = if self.rng.pct(plan.regex_pct) {
            self.rng.pick(&EXPRESSIONS).map(|e| e.to_string())
        } else {
            None
        };
        let c = &mut self.clients[i];
        if !(c.classic() && c.instance.is_some()) {
            c.subscribed = topics;
        }
        c.send_all_fields = true;
        if c.protocol == ClientProtocol::Consumer {
            if c.regex != regex {
                self.event_counts.hit("regular expression of a client changed");
            }
            self.clients[i].regex = regex;
        }
    }

    /// Ends the faults of clients: one process remains for each instance id.
    pub(super) fn end_client_faults(&mut self) {
        let now = self.now;
        let mut places: BTreeSet<(GroupId, InstanceId)> = BTreeSet::new();
        for i in
            (0..self.clients.len()).rev().filter(|i| self.clients[*i].alive()).collect::<Vec<_>>()
        {
            let c = &mut self.clients[i];
            (c.responses_lost_until, c.requests_lost_until, c.paused, c.slow_pct) = (0, 0, 0, 0);
            (c.backoff_ms, c.next_send) = (0, c.next_send.min(now + c.interval));
            if let Some(instance) = c.instance.clone()
                && !places.insert((c.group.clone(), instance))
            {
                c.start_over(ClientPhase::Gone, now);
            }
        }
    }
}
