//! An HTTP member that follows the client rules. It never reads the state of the coordinator.
//!
//! Its lease counts from the send time on its own clock. It confirms revocations by revision, and
//! joins again with epoch 0 after its lease has expired. A *zombie* ignores its lease.

mod differences;
mod statements;
mod upcoming;

use crate::plan::Ms;
use baton_checkers::state::Waiver;
use baton_coordinator::{command::*, types::ids::*, types::state::MemberMetadata};
use baton_testkit::Rng;
use differences::Differences;
use statements::Statements;
use std::collections::{BTreeMap, BTreeSet};
use upcoming::Upcoming;

/// A clock with a constant drift.
#[derive(Clone, Copy, Debug, Default)]
pub struct DriftingClock {
    pub offset: Ms,
    pub drift_per_mille: i64,
}
impl DriftingClock {
    /// The time that it shows at the simulated time `now`.
    pub fn at(&self, now: Ms) -> Ms {
        self.offset + (now as i64 * (1000 + self.drift_per_mille) / 1000) as Ms
    }
}

/// The phase of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpMemberPhase {
    Joining,
    Steady,
    /// It was removed, and confirms with a leave request that it has stopped.
    Acknowledging,
    Leaving,
    Gone,
}

/// Inputs of the assignor that a member sets.
#[derive(Clone, Debug, Default)]
pub struct Preferences {
    pub assignor: Option<String>,
    pub rack: Option<String>,
    pub capacity: Option<u32>,
}
impl Preferences {
    fn add_to(&self, h: Heartbeat) -> Heartbeat {
        let Preferences { assignor, rack, capacity } = self.clone();
        Heartbeat { assignor, rack, capacity, ..h }
    }
}

/// One process of a member.
#[derive(Clone, Debug)]
pub struct HttpMember {
    pub id: MemberId,
    pub name: String,
    pub incarnation: Incarnation,
    pub group: GroupId,
    pub clock: DriftingClock,
    pub zombie: bool,
    /// The tokens that a zombie had lost before it got its current lease.
    lost_tokens: BTreeSet<u64>,
    /// Reports the last received revision instead of the last applied one. This is allowed, because
    /// only an owned set confirms a revocation.
    pub early_revision: bool,
    pub phase: HttpMemberPhase,
    /// Grows when the member joins again. Responses to earlier attempts are ignored.
    pub attempt: u64,
    pub epoch: Epoch,
    /// The last received and the last applied revision of the assignment.
    pub received: u64,
    pub applied: u64,
    pub target: BTreeMap<Partition, u64>,
    pub owned: BTreeMap<Partition, u64>,
    /// The member still owns partitions that are not in its target.
    pub stopping: bool,
    /// The lease deadline on the member's own clock.
    pub deadline: Ms,
    pub stop_at: Ms,
    pub slow_pct: u64,
    /// The share of handlers that hang when they are asked to stop.
    pub hang_pct: u64,
    pub slow_ms: u64,
    /// The share of heartbeats that omit `owned`, even if they have a revocation to confirm.
    pub omit_owned_pct: u64,
    /// The handlers that always take this long to stop. Only a member with statements has such.
    pub stop_times: BTreeMap<Partition, Ms>,
    pub rebalance_ms: u64,
    pub subscribed: BTreeSet<TopicName>,
    pub regex: Option<String>,
    /// Sent together with the subscription.
    pub preferences: Preferences,
    /// The subscription changed, and no response has confirmed it yet.
    subscription_unconfirmed: bool,
    /// The requests that carry the current subscription. Only their responses confirm it.
    subscription_sent_in: BTreeSet<u64>,
    /// The subscription in the join request. Retries repeat it; a newer subscription follows in a
    /// heartbeat.
    join_subscription: Option<(BTreeSet<TopicName>, Option<String>)>,
    /// An older subscription arrived again later, so the coordinator cannot know which one is
    /// newer.
    pub subscription_ambiguous: bool,
    /// The instance id of a static member, and whether it leaves only temporarily.
    pub instance: Option<InstanceId>,
    pub away: bool,
    pub predecessor_dead: bool,
    pub next_send: Ms,
    pub waiting: Option<(u64, Ms)>,
    pub interval: Ms,
    pub wait_ms: u64,
    /// Simulated time until which requests or responses are lost, and until which the process is
    /// paused.
    pub requests_lost_until: Ms,
    pub responses_lost_until: Ms,
    pub paused: Ms,
    pub commit_seq: u64,
    pub statements: Statements,
    pub upcoming: Upcoming,
    pub differences: Differences,
}

impl HttpMember {
    /// A process that is about to join.
    pub fn new(
        id: &str,
        name: String,
        incarnation: u128,
        group: GroupId,
        clock: DriftingClock,
        subscribed: BTreeSet<TopicName>,
        now: Ms,
    ) -> HttpMember {
        HttpMember {
            id: id.into(),
            name,
            incarnation: Incarnation(incarnation),
            group,
            clock,
            zombie: false,
            lost_tokens: BTreeSet::new(),
            early_revision: false,
            phase: HttpMemberPhase::Joining,
            attempt: 0,
            epoch: 0,
            received: 0,
            applied: 0,
            target: BTreeMap::new(),
            owned: BTreeMap::new(),
            stopping: false,
            deadline: 0,
            stop_at: 0,
            slow_pct: 0,
            hang_pct: 5,
            slow_ms: 0,
            omit_owned_pct: 30,
            stop_times: BTreeMap::new(),
            rebalance_ms: 60_000,
            subscribed,
            regex: None,
            preferences: Preferences::default(),
            subscription_unconfirmed: false,
            subscription_sent_in: BTreeSet::new(),
            join_subscription: None,
            subscription_ambiguous: false,
            instance: None,
            away: false,
            predecessor_dead: false,
            next_send: clock.at(now),
            waiting: None,
            interval: 300,
            wait_ms: 0,
            requests_lost_until: 0,
            responses_lost_until: 0,
            paused: 0,
            commit_seq: 0,
            statements: Statements::default(),
            upcoming: Upcoming::default(),
            differences: Differences::of_process(incarnation >> 96),
        }
    }
    /// Changes the subscription.
    pub fn subscribe(&mut self, subscribed: BTreeSet<TopicName>, regex: Option<String>) {
        (
            self.subscribed,
            self.regex,
            self.subscription_unconfirmed,
            self.subscription_sent_in,
            self.next_send,
        ) = (subscribed, regex, true, BTreeSet::new(), 0);
    }
    /// Records that a heartbeat reached a leader. An older request can overwrite a newer
    /// subscription; an older join can do so only if it makes the process a member.
    pub fn note_request(&mut self, h: &Heartbeat, id: u64, copy: bool, is_member: bool) {
        let earlier = copy || self.subscription_sent_in.first().is_none_or(|first| id < *first);
        self.subscription_ambiguous |=
            earlier && h.subscribed_topics.is_some() && (h.epoch > 0 || !is_member);
    }
    /// Records that the process joined with this subscription. If a late copy of an older join
    /// caused this, the coordinator ignores newer subscriptions until the member learns of the
    /// join.
    pub fn note_join(&mut self, joined: &MemberMetadata) {
        let (topics, regex) = self
            .join_subscription
            .as_ref()
            .map_or((&self.subscribed, &self.regex), |(t, r)| (t, r));
        self.subscription_ambiguous |= self.phase != HttpMemberPhase::Joining
            || joined.subscribed != *topics
            || joined.regex != *regex;
    }
    pub fn alive(&self) -> bool {
        self.phase != HttpMemberPhase::Gone
    }
    /// Whether the member uses its partitions at this time.
    pub fn believes(&self, now: Ms) -> bool {
        self.alive() && (self.zombie || self.clock.at(now) < self.deadline)
    }
    /// The partitions that the member uses at this time, with their tokens.
    pub fn beliefs(&self, now: Ms) -> impl Iterator<Item = (&Partition, u64)> {
        let (may, local_now) = (self.believes(now), self.clock.at(now));
        let may_use = move |t: u64| may && (self.zombie || local_now < self.deadline_of(t));
        self.owned.iter().filter(move |(_, t)| may_use(**t)).map(|(p, t)| (p, *t))
    }
    /// Why another member may own this grant. A zombie has the guarantee until its lease expires.
    pub fn waiver(&self, now: Ms, token: u64) -> Option<Waiver> {
        let has_expired =
            self.clock.at(now) >= self.deadline_of(token) || self.lost_tokens.contains(&token);
        (self.zombie && has_expired).then_some(Waiver::IgnoredLease)
    }
    /// Gives up all partitions and starts a new attempt.
    pub fn start_over(&mut self, phase: HttpMemberPhase) {
        let leaves = self.is_leaving() && phase == HttpMemberPhase::Joining;
        self.forget_statements();
        self.upcoming.discard();
        self.differences.forget();
        self.owned.clear();
        self.target.clear();
        self.stopping = false;
        self.applied = self.received;
        (self.epoch, self.waiting, self.deadline) = (0, None, 0);
        self.attempt += 1;
        self.phase = if leaves { HttpMemberPhase::Leaving } else { phase };
        self.join_subscription = None;
    }
    /// Runs everything that does not depend on a response. Returns true if the lease has just
    /// expired.
    pub fn step(&mut self, now: Ms) -> bool {
        let local_now = self.clock.at(now);
        let lapsed =
            self.phase == HttpMemberPhase::Steady && local_now >= self.deadline && !self.zombie;
        if lapsed {
            self.start_over(HttpMemberPhase::Joining);
            self.next_send = local_now;
        }
        if self.stopping && local_now >= self.stop_at {
            let target = &self.target;
            self.owned.retain(|p, _| target.contains_key(p));
            self.stopping = false;
            self.next_send = self.next_send.min(local_now);
        }
        if !self.stopping {
            self.applied = self.received;
        }
        self.end_work(local_now);
        lapsed
    }
    /// The next request, if one is due.
    pub fn request(&mut self, now: Ms, r: &mut Rng, id: u64) -> Option<Command> {
        let local_now = self.clock.at(now);
        if let Some((_, until)) = self.waiting {
            if local_now < until {
                return None;
            }
            // No response arrived in time. A late one still counts by its revision.
            self.waiting = None;
        } else if local_now < self.next_send {
            return None;
        }
        let revision =
            AssignmentRevision(if self.early_revision { self.received } else { self.applied });
        let command = match self.phase {
            HttpMemberPhase::Gone => return None,
            HttpMemberPhase::Joining => {
                let (topics, regex) = self
                    .join_subscription
                    .get_or_insert_with(|| (self.subscribed.clone(), self.regex.clone()))
                    .clone();
                if topics == self.subscribed && regex == self.regex {
                    self.subscription_sent_in.insert(id);
                }
                Command::Heartbeat(self.preferences.add_to(Heartbeat {
                    member: self.id.clone(),
                    incarnation: self.incarnation,
                    epoch: 0,
                    predecessor_dead: self.predecessor_dead,
                    rebalance_timeout_ms: Some(self.rebalance_ms),
                    instance_id: self.instance.clone(),
                    subscribed_topics: Some(topics),
                    subscribed_regex: Some(regex.unwrap_or_default()),
                    owned: Some(BTreeSet::new()),
                    assignment_revision: revision,
                    profile: self.upcoming.profile.clone(),
                    ..Heartbeat::default()
                }))
            }
            HttpMemberPhase::Steady => self.heartbeat(r, id, revision, local_now),
            HttpMemberPhase::Acknowledging | HttpMemberPhase::Leaving => Command::Leave(Leave {
                member: self.id.clone(),
                incarnation: self.incarnation,
                assignment_revision: revision,
                is_static: self.away && self.phase == HttpMemberPhase::Leaving,
            }),
        };
        self.waiting = Some((id, local_now + 1_000 + self.wait_ms));
        self.next_send = local_now + self.interval;
        Some(command)
    }
    fn heartbeat(
        &mut self,
        r: &mut Rng,
        id: u64,
        revision: AssignmentRevision,
        local_now: Ms,
    ) -> Command {
        let complete = self.owned.len() == self.target.len() || self.stopping;
        let omits_owned = complete && r.pct(self.omit_owned_pct);
        let owned = (!omits_owned).then(|| self.owned.keys().cloned().collect());
        // With a revision from before its join, the request would count as a late copy.
        let send_subscription = self.subscription_unconfirmed && self.applied == self.received;
        if send_subscription {
            self.subscription_sent_in.insert(id);
        }
        let subscribed_topics = send_subscription.then(|| self.subscribed.clone());
        let subscribed_regex = send_subscription.then(|| self.regex.clone().unwrap_or_default());
        let heartbeat = Heartbeat {
            member: self.id.clone(),
            incarnation: self.incarnation,
            epoch: self.epoch,
            owned,
            assignment_revision: revision,
            subscribed_topics,
            subscribed_regex,
            instance_id: self.instance.clone(),
            wait_ms: self.wait_ms,
            prepared: self.upcoming.reports(local_now),
            ..Heartbeat::default()
        };
        let heartbeat = self.shorten(self.add_statements(heartbeat, local_now));
        Command::Heartbeat(if send_subscription {
            self.preferences.add_to(heartbeat)
        } else {
            heartbeat
        })
    }
    /// Handles the response to a request of `attempt`, sent at `sent` on the member's clock.
    pub fn handle_response(
        &mut self,
        now: Ms,
        r: &mut Rng,
        id: u64,
        attempt: u64,
        sent: Ms,
        result: &Result<Response, GroupError>,
    ) {
        if attempt != self.attempt || !self.alive() {
            return;
        }
        let local_now = self.clock.at(now);
        if self.waiting.is_some_and(|(w, _)| w == id) {
            self.waiting = None;
        }
        match result {
            Ok(Response::Heartbeat(v))
                if matches!(self.phase, HttpMemberPhase::Joining | HttpMemberPhase::Steady) =>
            {
                self.accept_response(local_now, r, id, sent, v)
            }
            Ok(Response::Left) if self.phase == HttpMemberPhase::Leaving => {
                self.phase = HttpMemberPhase::Gone
            }
            Ok(Response::Left) if self.phase == HttpMemberPhase::Acknowledging => {
                self.start_over(HttpMemberPhase::Joining)
            }
            Ok(_) => {}
            Err(
                GroupError::Unavailable { .. }
                | GroupError::Loading { .. }
                | GroupError::Quarantined { .. },
            ) => self.next_send = self.next_send.max(local_now + 50),
            Err(GroupError::MemberIdInUse { .. }) => self.next_send = local_now + 500,
            // Another process still has the instance id: wait for it.
            Err(GroupError::UnreleasedInstanceId { .. })
                if self.phase == HttpMemberPhase::Joining =>
            {
                self.next_send = local_now + 500
            }
            Err(GroupError::FencedIncarnation | GroupError::FencedInstanceId { .. }) => {
                self.start_over(HttpMemberPhase::Gone)
            }
            Err(GroupError::FencedRemoved { .. }) => self.start_over(if r.pct(50) {
                HttpMemberPhase::Acknowledging
            } else {
                HttpMemberPhase::Joining
            }),
            Err(_) if self.phase == HttpMemberPhase::Leaving => self.phase = HttpMemberPhase::Gone,
            Err(_) => self.start_over(HttpMemberPhase::Joining),
        }
    }
    fn accept_response(
        &mut self,
        local_now: Ms,
        r: &mut Rng,
        id: u64,
        sent: Ms,
        v: &HeartbeatView,
    ) {
        if local_now >= sent + v.lease_ms {
            return; // The lease has already expired.
        }
        let Some(v) = &self.complete(v) else { return };
        // Only a zombie still owns partitions after its deadline. The new lease does not cover those
        // that the response omits.
        if local_now >= self.deadline
            && v.assignment_revision.0 > self.received
            && let Some(assignment) = &v.assignment
        {
            let is_kept = |token: u64| assignment.values().any(|t| t.0 == token);
            self.lost_tokens.extend(self.owned.values().filter(|token| !is_kept(**token)));
        }
        self.obey(v, self.deadline);
        // An older response may be from an earlier membership, which had a longer session.
        let older = v.assignment_revision.0 < self.received;
        self.deadline = (sent + v.lease_ms).min(if older { self.deadline } else { Ms::MAX });
        if let Some((topics, regex)) = self.join_subscription.take() {
            self.subscription_unconfirmed = topics != self.subscribed || regex != self.regex;
        }
        self.subscription_unconfirmed &= !self.subscription_sent_in.contains(&id);
        self.phase = HttpMemberPhase::Steady;
        self.predecessor_dead = false; // This concerned only processes before the join.
        self.epoch = self.epoch.max(v.member_epoch);
        self.interval = v.heartbeat_interval_ms;
        if (v.assignment_revision.0 > self.received
            || (older && v.assignment.is_some() && baton_seeded_bugs::on(27)))
            && let Some(a) = &v.assignment
        {
            self.target = a.iter().map(|(p, t)| (p.clone(), t.0)).collect();
            self.received = v.assignment_revision.0;
            self.upcoming.follow(v, local_now, r);
            if self.makes_statements() {
                self.apply_singly(local_now, r);
                self.next_send = self.next_send.min(local_now + self.interval);
                return;
            }
            for (p, t) in &self.target {
                self.owned.insert(p.clone(), *t);
            }
            self.stopping = self.owned.keys().any(|p| !self.target.contains_key(p));
            let time = if r.pct(self.slow_pct) { r.below(self.slow_ms) } else { 0 };
            self.stop_at = local_now + time;
        }
        self.next_send = self.next_send.min(local_now + self.interval);
    }
}

#[cfg(test)]
mod tests;
