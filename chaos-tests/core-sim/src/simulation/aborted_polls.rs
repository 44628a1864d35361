//! Long polls whose connections close, and the check of the early removals that follow.

use super::*;
use baton_coordinator::records::{Batch, Record};

/// Connections that close within this time close together.
const TOGETHER_MS: Ms = 90;

/// What a leader has learned about the connection of a process. Kept by node and process, because a
/// deposed leader may get the next heartbeat.
#[derive(Clone, Copy)]
pub(super) struct Contact {
    /// Since when the node leads.
    led_at: Ms,
    /// The newest heartbeat that has arrived.
    call: usize,
    /// When the notice arrived that it was aborted.
    aborted_at: Option<Ms>,
}

impl Simulation {
    /// The id that a node gives a long poll.
    pub(super) fn poll_id(&self, call: usize) -> Option<PollId> {
        let is_poll = matches!(&self.calls[call].command, Command::Heartbeat(h) if h.wait_ms > 0);
        (is_poll && self.plan.takeover_ms > 0).then_some(PollId { node: 0, number: call as u64 })
    }

    /// Closes the connection of a process. Its node tells the leader, sometimes late.
    pub(super) fn abort_poll(&mut self, i: usize) {
        let Some(call) = self.processes[i].waiting.map(|(call, _)| call as usize) else { return };
        if self.poll_id(call).is_some() && self.calls[call].arrived > 0 {
            let longest = if self.rng.pct(15) { 2_000 } else { 30 };
            let (at, open_ms) =
                (self.now + self.rng.below(longest), self.now - self.calls[call].arrived);
            self.schedule(at, Event::PollAborted { call, open_ms });
        }
    }

    /// A proxy closes the connection of one member, or of all members of a group.
    pub(super) fn cut_connections(&mut self) {
        if self.plan.takeover_ms == 0 && !self.plan.strict {
            return;
        }
        let Some(one) = self.random_member(3_000) else { return };
        let (group, all) = (self.processes[one].group.clone(), self.rng.pct(30));
        let until = self.now + if self.rng.pct(50) { 0 } else { self.rng.below(3_000) };
        self.event_counts.hit(if all { "proxy restarted" } else { "proxy cuts off a member" });
        for i in self.live_members() {
            if i == one || (all && self.processes[i].group == group) {
                self.log_event(|w| format!("{} is cut off until {until} ms", w.processes[i].name));
                self.abort_poll(i);
                let p = &mut self.processes[i];
                p.requests_lost_until = p.requests_lost_until.max(until);
                p.responses_lost_until = p.responses_lost_until.max(until);
                (p.waiting, p.next_send) = (None, p.clock.at(self.now) + 50);
            }
        }
    }

    pub(super) fn note_contact(&mut self, n: usize, call: usize) {
        let c = &self.calls[call];
        // A leader watches only members, and only once their group has opted in (`safety.md` 44).
        let group = self.replicas.nodes[n].shard.group(&c.group);
        if let (Some(i), Command::Heartbeat(h)) = (c.process, &c.command)
            && group
                .filter(|g| g.config.takeover_timeout_ms > 0)
                .and_then(|g| g.members.get(&h.member))
                .is_some_and(|m| m.incarnation == h.incarnation)
        {
            let led_at = self.replicas.nodes[n].led_at;
            self.contacts.insert((n, i), Contact { led_at, call, aborted_at: None });
        }
    }

    pub(super) fn deliver_abort(&mut self, call: usize, open_ms: Ms) {
        let (Some(n), Some(poll)) = (self.replicas.leader, self.poll_id(call)) else { return };
        let (c, clocks) = (&self.calls[call], self.replicas.clocks(n, self.now));
        let (Some(i), Some(member)) = (c.process, c.command.heartbeat_member()) else { return };
        if !self.replicas.nodes[n].up || self.now < self.replicas.nodes[n].paused {
            return;
        }
        match self.contacts.get_mut(&(n, i)).filter(|x| x.call == call) {
            Some(contact) => drop(contact.aborted_at.get_or_insert(self.now)),
            None => self.event_counts.hit("abort of an earlier long poll"),
        }
        let aborted = AbortedPoll { group: c.group.clone(), member: member.clone(), poll, open_ms };
        self.replicas.nodes[n].shard.poll_aborted(&aborted, clocks);
    }

    /// A member is removed early only if its newest heartbeat was aborted one timeout ago, it is not
    /// static, and most members were not cut off with it. Only members whose polls the leader
    /// watches count as cut off, and joins in the same batch count as members.
    pub(super) fn check_takeover(&self, n: usize, b: &Batch, id: &MemberId) -> CheckResult {
        let group = &b.group;
        let Some(g) = self.replicas.nodes[n].shard.group(group) else { return Ok(()) };
        let aborted_at = |incarnation: Incarnation| {
            let i = self.processes.iter().position(|p| p.incarnation == incarnation)?;
            self.contacts
                .get(&(n, i))
                .filter(|x| x.led_at == self.replicas.nodes[n].led_at)?
                .aborted_at
        };
        let Some(m) = g.members.get(id) else { return Ok(()) };
        let earlier = b
            .records
            .iter()
            .take_while(|r| !matches!(r, Record::Removed { member, .. } if member == id));
        let is_new =
            |r: &&Record| matches!(r, Record::Joined(j) if !g.members.contains_key(&j.member));
        let members = g.members.len() + earlier.filter(is_new).count();
        let why = match aborted_at(m.incarnation) {
            _ if m.instance_id.is_some() => "it is static",
            None => "its newest heartbeat was not aborted",
            Some(at) if (self.now - at) * 105 / 100 + 2 * TICK < self.plan.takeover_ms => {
                "the timeout has not passed"
            }
            Some(at) => {
                let others = g.members.values().filter_map(|m| aborted_at(m.incarnation));
                if 2 * others.filter(|t| t.abs_diff(at) <= TOGETHER_MS).count() <= members {
                    return Ok(());
                }
                "most members were cut off with it"
            }
        };
        violation("takeover", format!("{group}: {id} is removed early, although {why}"))
    }
}
