//! What a member states about its partitions, as clients of feature level 4 do: it confirms each
//! partition alone, obeys when one is taken, gives partitions up, and says that it leaves.

use super::*;

/// The part of a member that older clients do not have.
#[derive(Clone, Debug, Default)]
pub struct Statements {
    /// The client can make statements.
    pub known: bool,
    /// The last response accepts them.
    accepted: bool,
    /// When the work on each revoked partition ends, on the member's clock.
    ends: BTreeMap<Partition, Ms>,
    /// The last deadlines of taken grants, by token.
    caps: BTreeMap<u64, Ms>,
    /// The tokens of grants that the member has given up. It does not use them again.
    given_up: BTreeMap<Partition, u64>,
    /// The member leaves at this time at the latest.
    leaving_until: Option<Ms>,
    /// A response has confirmed that it leaves.
    leave_noted: bool,
}

impl HttpMember {
    /// Whether the next heartbeat may have the new fields.
    pub fn makes_statements(&self) -> bool {
        self.phase == HttpMemberPhase::Steady && self.statements.known && self.statements.accepted
    }

    /// The deadline of one grant, on the member's clock.
    pub(super) fn deadline_of(&self, token: u64) -> Ms {
        self.statements.caps.get(&token).map_or(self.deadline, |cap| self.deadline.min(*cap))
    }

    /// Gives up a partition whose work goes on for this time.
    pub fn give_up(&mut self, now: Ms, p: &Partition, work_ms: Ms) {
        let Some(token) = self.owned.get(p).copied() else { return };
        self.statements.given_up.insert(p.clone(), token);
        self.statements.ends.insert(p.clone(), self.clock.at(now) + work_ms);
        self.next_send = 0;
    }

    /// The grants that the member works on, and is neither giving up nor releasing.
    pub fn working(&self) -> impl Iterator<Item = (&Partition, &u64)> {
        self.owned.iter().filter(|(p, _)| !self.statements.ends.contains_key(p))
    }

    /// Says that it leaves, and finishes each partition within this time.
    pub fn leave_within(&mut self, now: Ms, r: &mut Rng, limit_ms: Ms) {
        let local_now = self.clock.at(now);
        self.statements.leaving_until = Some(local_now + limit_ms);
        self.target.clear();
        for p in self.owned.keys() {
            let end = local_now + r.below(limit_ms);
            self.statements.ends.entry(p.clone()).or_insert(end);
        }
        self.next_send = 0;
    }
    pub fn is_leaving(&self) -> bool {
        self.statements.leaving_until.is_some()
    }

    pub(super) fn add_statements(&self, h: Heartbeat, local_now: Ms) -> Heartbeat {
        if !self.makes_statements() {
            return h;
        }
        let s = &self.statements;
        let reason = |p: &Partition| (p.clone(), "it fails".to_string());
        Heartbeat {
            obeys_taken: true,
            hands_over: self.upcoming.hands_over_until.is_some(),
            leaving_ms: s.leaving_until.map(|until| until.saturating_sub(local_now)),
            give_up: s.given_up.keys().map(reason).collect(),
            ..h
        }
    }

    /// Ends the work on each revoked partition at its own time.
    pub(super) fn end_work(&mut self, local_now: Ms) {
        let ended: Vec<Partition> = self
            .statements
            .ends
            .iter()
            .filter(|(_, end)| local_now >= **end)
            .map(|(p, _)| p.clone())
            .collect();
        for p in ended {
            self.statements.ends.remove(&p);
            self.owned.remove(&p);
            // The partition has returned meanwhile.
            self.use_target();
            self.next_send = self.next_send.min(local_now);
        }
        if self.is_leaving() && self.owned.is_empty() && self.statements.leave_noted {
            self.start_over(HttpMemberPhase::Leaving);
            self.next_send = local_now;
        }
    }

    /// Starts to use the grants in the target, except for those that the member has given up and
    /// those whose earlier work goes on.
    fn use_target(&mut self) {
        let s = &self.statements;
        for (p, t) in &self.target {
            if !s.ends.contains_key(p) && s.given_up.get(p) != Some(t) {
                self.owned.insert(p.clone(), *t);
            }
        }
    }

    /// Takes from an accepted response what concerns single partitions. `deadline` is the one before
    /// this response.
    pub(super) fn obey(&mut self, v: &HeartbeatView, deadline: Ms) {
        self.statements.accepted = v.accepts_statements;
        // An older response can name a partition that the member has got again since.
        let taken = v.taken.iter().filter(|_| v.assignment_revision.0 >= self.received);
        for token in taken.filter_map(|p| self.owned.get(p)) {
            self.statements.caps.entry(*token).or_insert(deadline);
        }
        self.statements.leave_noted |= self.is_leaving() && v.accepts_statements;
    }

    /// Applies a newer assignment partition by partition.
    pub(super) fn apply_singly(&mut self, local_now: Ms, r: &mut Rng) {
        if self.is_leaving() {
            self.target.clear();
        }
        let Self { target, owned, statements: s, .. } = self;
        s.given_up.retain(|p, t| target.get(p) == Some(t));
        for (p, t) in owned.iter() {
            if target.get(p) != Some(t) && !s.ends.contains_key(p) {
                // Some functions hang for longer than a rebalance timeout and a session.
                let time = match r.below(100) {
                    n if n < self.hang_pct => r.below(30_000),
                    n if n < self.slow_pct => r.below(self.slow_ms),
                    _ => 0,
                };
                let time = self.stop_times.get(p).copied().unwrap_or(time);
                s.ends.insert(p.clone(), local_now + time);
            }
        }
        self.use_target();
    }

    /// Forgets the partitions, because the member has lost all of them.
    pub(super) fn forget_statements(&mut self) {
        let known = self.statements.known;
        self.statements = Statements { known, ..Statements::default() };
    }
}
