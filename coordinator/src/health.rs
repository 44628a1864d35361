//! What a leader knows about the work of a group's members: which partitions are stalled, and who has
//! crashed (`safety.md` 47).
//!
//! None of it is replicated: a new leader relies on give-ups and heartbeats. It influences targets
//! and descriptions, never the owner map. All times are on the leader's clock.

mod checkup;
mod crashes;
mod starts;
mod times;

pub use checkup::{Checkup, Doubt, Findings};
pub use crashes::{Cohort, Crashes};
pub use starts::age_ms;
pub use times::*;

use crate::{
    command::{Heartbeat, StallView, error_line},
    types::{ids::*, shared_map::SharedMap, state::*, statements::GIVEN_UP_MS, upcoming::Upcoming},
};
use starts::Starts;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Health {
    stalls: SharedMap<Partition, Stall>,
    /// When the members joined that are not proven yet.
    newcomers: SharedMap<MemberId, Millis>,
    pub postponed: SharedMap<MemberId, Postponement>,
    /// When a failure that needed attention last ended.
    pub recovered_at: Option<Millis>,
    pub crashes: Arc<Crashes>,
    /// After a crash: what each member was preparing when it was last heard from. A later target
    /// may withdraw the request that has killed it.
    pub preparing: SharedMap<MemberId, Upcoming>,
    starts: Box<Starts>,
    /// The findings for the last provisional target of this leader, and its time.
    pub target_findings: Option<(Arc<Findings>, Millis)>,
    /// From this time on, a new leader has heard from every member.
    pub complete_at: Millis,
}

/// Why the moves to a member wait.
#[derive(Clone, Debug)]
pub struct Postponement {
    pub reason: String,
    /// The number of attempts that have failed. 0: the current one is overdue.
    pub attempts: u32,
    pub since: Millis,
}

/// A partition that is loading or failing. A failure outlasts a change of the owner.
#[derive(Clone, Debug)]
pub struct Stall {
    pub member: MemberId,
    /// None: it is loading.
    pub error: Option<Arc<str>>,
    pub since: Millis,
    /// It has failed on several members, without a recovery in between.
    pub is_widespread: bool,
    evidence: Evidence,
    /// The grant under which it has stalled, if its member also reports when that ends.
    token: Option<FencingToken>,
    /// When this member first reported it.
    moved_at: Millis,
    seen_at: Millis,
    recovery_ms: Millis,
}

/// How a stall is known. Only a report says anything about its member's current attempt.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Evidence {
    Reported,
    /// Another member has run the partition since the report.
    Outdated,
    /// The partition was given up under an earlier leader.
    Inherited,
    /// An operator has since declared its member repaired. The failure is only shown.
    Pardoned,
}

/// What a decision adds to [`Health`].
#[derive(Clone, Debug, PartialEq)]
pub enum HealthChange {
    Joined(MemberId),
    Postponed(MemberId, String, u32),
    Crashes(Arc<Crashes>),
    /// These keys were removed or resumed.
    Forget(BTreeSet<i32>),
    /// The findings for a provisional target, and its probe.
    NewTarget(Arc<Findings>, Option<(Partition, FencingToken)>),
    /// An operator has asked for a rebalance, so members count as repaired.
    Repaired,
}

impl Health {
    pub fn change(&mut self, change: HealthChange, now: Millis) {
        match change {
            HealthChange::Joined(id) => _ = self.newcomers.insert(id, now),
            HealthChange::Postponed(id, reason, attempts) => {
                let since = self.postponed.get(&id).map_or(now, |old| old.since);
                self.postponed.insert(id, Postponement { reason, attempts, since });
            }
            HealthChange::Crashes(crashes) => self.crashes = crashes,
            HealthChange::NewTarget(findings, probe) => {
                self.target_findings = Some((findings, now));
                let probe = probe.filter(|_| self.starts.are_failing());
                self.starts.probe = probe.or(self.starts.probe.take());
            }
            HealthChange::Repaired => {
                *self.starts = Starts::default();
                for (p, stall) in self.stalls.clone().iter() {
                    if stall.token.is_none() && !stall.is_widespread {
                        let evidence = Evidence::Pardoned;
                        self.stalls.insert(p.clone(), Stall { evidence, ..stall.clone() });
                    }
                }
            }
            HealthChange::Forget(numbers) => {
                self.stalls.retain(|p, _| !(p.topic.is_keys() && numbers.contains(&p.partition)));
                Arc::make_mut(&mut self.crashes).forget(|number| numbers.contains(&number));
            }
        }
    }

    /// What a new leader starts with: partitions that were just given up have not recovered yet.
    /// Otherwise a handler that is about to fail again would count as a successful start.
    pub fn inherit_failures(&mut self, g: &Group, now: Millis, time_ms: u64, wall_ms: u64) {
        let error: Arc<str> = "it was given up; the group's history has the reason".into();
        for (id, stated) in g.members.iter().filter_map(|(id, m)| Some((id, m.statements()?))) {
            for (p, x) in &stated.given_up {
                // The shard's time can lag behind the wall clock, so the grant's age counts too.
                let grant = g.serving_member(p).and_then(|(_, m)| m.assigned.get(p));
                let ran_ms = grant.and_then(|grant| age_ms(grant.granted_at, wall_ms)).unwrap_or(0);
                let ago_ms = (time_ms + GIVEN_UP_MS).saturating_sub(x.until_ms).max(ran_ms);
                let recovery_ms = RECOVERY_MAX_MS.saturating_sub(ago_ms);
                if recovery_ms > self.stalls.get(p).map_or(0, |known| known.recovery_ms) {
                    let (stall, evidence) =
                        (Stall::new(id, Some(error.clone()), now), Evidence::Inherited);
                    self.stalls.insert(p.clone(), Stall { evidence, recovery_ms, ..stall });
                }
            }
        }
    }

    /// Whether a heartbeat that reports nothing changes nothing.
    pub fn is_quiet(&self, now: Millis) -> bool {
        self.stalls.is_empty()
            && self.newcomers.is_empty()
            && self.preparing.is_empty()
            && !self.crashes.has_recent(1, now)
    }

    /// Notes a heartbeat of a member's current process. Returns whether a partition has just stalled.
    pub fn note_heartbeat(&mut self, g: &Group, h: &Heartbeat, now: Millis, wall_ms: u64) -> bool {
        let m = &g.members[&h.member];
        if self.starts.are_failing() && self.failures(g).next().is_none() {
            *self.starts = Starts::default();
        }
        if self.newcomers.get(&h.member).is_some_and(|joined| now >= joined + PROOF_MS) {
            self.newcomers.remove(&h.member);
        }
        match self.crashes.has_recent(1, now) && !m.upcoming.is_empty() {
            true => self.preparing.insert(h.member.clone(), Upcoming::clone(&m.upcoming)),
            false => self.preparing.remove(&h.member),
        };
        // A heartbeat says nothing about a grant that its sender did not know.
        let is_known = |x: &&Grant| x.granted_at <= h.assignment_revision;
        let grant = |p: &Partition| m.assigned.get(p).filter(is_known);
        // A partition can fail for the first time while it is being revoked.
        let revoked = |p: &Partition| m.pending.get(p).map(|x| &x.grant).filter(is_known);
        let mut named = BTreeMap::new();
        for report in &h.stalled {
            let error: Option<Arc<str>> = report.error.as_deref().map(Arc::from);
            for p in report.partitions.iter().map(|n| Partition::new(report.topic.clone(), *n)) {
                named.extend(grant(&p).map(|x| (p, (x, error.clone(), Some(x.token)))));
            }
        }
        for (p, reason) in &h.give_up {
            let grant = grant(p).or(revoked(p).filter(|_| !self.stalls.contains_key(p)));
            named.extend(grant.map(|x| (p.clone(), (x, Some(error_line(reason).into()), None))));
        }
        let is_unreported = |p: &&Partition| {
            self.stalls.contains_key(p) && grant(p).is_some() && !named.contains_key(*p)
        };
        let unreported: Vec<Partition> = match self.stalls.len() < m.assigned.len() {
            true => self.stalls.keys().filter(is_unreported).cloned().collect(),
            false => m.assigned.keys().filter(is_unreported).cloned().collect(),
        };
        for p in unreported {
            let Some(stall) = self.stalls.get_mut(&p) else { continue };
            if stall.evidence == Evidence::Reported && stall.member != h.member {
                stall.evidence = Evidence::Outdated;
            }
            if stall.has_ended(&m.assigned[&p], now, wall_ms) {
                if stall.error.is_some() && now >= stall.since + FAILING_MS {
                    self.recovered_at = Some(now);
                }
                self.stalls.remove(&p);
            }
        }
        let mut has_stalled = false;
        for (p, (grant, error, token)) in named {
            has_stalled |= self.stalls.get(&p).is_none_or(|x| x.token != token);
            let stall = Stall { token, ..Stall::new(&h.member, error, now) };
            self.note_stall(g, p, grant, stall, wall_ms);
        }
        let working =
            m.assigned.iter().filter(|(p, x)| is_known(x) && !self.stalls.contains_key(p));
        self.starts.note_working(&h.member, working, now, wall_ms);
        has_stalled
    }

    /// Merges a report with what is known of the partition.
    fn note_stall(&mut self, g: &Group, p: Partition, grant: &Grant, mut new: Stall, wall_ms: u64) {
        let age_ms = age_ms(grant.granted_at, wall_ms).unwrap_or(GIVEN_UP_MS);
        new.recovery_ms = self.recovery_ms(g, &p, &new, age_ms);
        // Once two members have failed at a partition, further failures say nothing about starts.
        let mut is_news = new.error.is_some();
        match self.stalls.get_mut(&p) {
            // A failing partition has not recovered while its next owner loads it.
            Some(old) if old.error.is_some() && new.error.is_none() => {
                old.seen_at = new.seen_at;
                return;
            }
            Some(old) if matches!(old.evidence, Evidence::Inherited | Evidence::Pardoned) => {
                new.since = old.since
            }
            Some(old) if old.error.is_some() == new.error.is_some() => {
                let has_moved = old.member != new.member;
                new.since = old.since;
                new.moved_at = if has_moved { new.moved_at } else { old.moved_at };
                new.is_widespread = old.is_widespread || is_news && has_moved;
                is_news &= !old.is_widespread && old.token != Some(grant.token);
            }
            _ => {}
        }
        if is_news {
            self.starts.note_failure(grant, wall_ms);
        }
        self.stalls.insert(p, new);
    }

    /// The time after which a failure counts as over on the next owner. No report says how long an
    /// attempt took, but the age of the grant limits it, and so does the time that retries took.
    fn recovery_ms(&self, g: &Group, p: &Partition, new: &Stall, age_ms: Millis) -> Millis {
        let twice = |ms: Millis| (2 * ms).clamp(PROOF_MS, RECOVERY_MAX_MS);
        let old = self.stalls.get(p).filter(|old| old.error.is_some());
        if let Some(old) = old.filter(|old| old.token == Some(g.owners[p].token)) {
            // Under later grants, retries are mostly backoff. A new leader may have missed some.
            let retries_ms = new.since.saturating_sub(old.since);
            let saw_all =
                (RETRY_MS..=age_ms).contains(&retries_ms) && old.since >= self.complete_at;
            let gives_up = new.token.is_none();
            return if gives_up && saw_all { twice(retries_ms) } else { old.recovery_ms };
        }
        if new.token.is_some() || age_ms < POLL_MS {
            // A member that has failed before repeats its error at once.
            return twice(age_ms).max(old.map_or(0, |old| old.recovery_ms));
        }
        // A handler that hangs again and again is reported only after each progress timeout.
        let mut stated = g.members.values().filter_map(|m| m.statements());
        let hangs =
            (START_MS..GIVEN_UP_MS).contains(&age_ms) && stated.any(|s| s.given_up.contains_key(p));
        RECOVERY_MAX_MS + if hangs { age_ms } else { 0 }
    }

    /// Forgets what the group has outlived. `changed` are the members that a batch has named.
    pub fn follow(&mut self, g: &Group, changed: &BTreeSet<MemberId>) {
        for id in changed.iter().filter(|id| !g.members.contains_key(id)) {
            self.newcomers.remove(id);
            self.preparing.remove(id);
            self.starts.forget(id);
        }
        // A failing singleton leaves its group between two starts.
        let has_left_last = |x: &Stall| changed.is_empty() || changed.contains(&x.member);
        let lasts = |x: &Stall| !g.members.is_empty() || is_singleton(g) && has_left_last(x);
        self.stalls.retain(|p, x| g.topics.contains_key(&p.topic) && lasts(x));
        let has_to_prove = |m: &Member| !m.upcoming.moves.is_empty() || m.assigned.is_empty();
        self.postponed.retain(|id, _| g.members.get(id).is_some_and(|m| has_to_prove(m)));
    }

    /// The stall of a partition, unless the group has outlived it.
    pub fn stall(&self, g: &Group, p: &Partition) -> Option<&Stall> {
        self.stalls.get(p).filter(|stall| stall.applies(g, p))
    }

    pub fn stalls<'a>(&'a self, g: &'a Group) -> impl Iterator<Item = (&'a Partition, &'a Stall)> {
        self.stalls.iter().filter(|(p, stall)| stall.applies(g, p))
    }

    /// Whether the member has a partition that is neither loading nor failing.
    pub fn works(&self, g: &Group, m: &Member) -> bool {
        m.assigned.keys().any(|p| self.stall(g, p).is_none())
    }

    fn failures<'a>(&'a self, g: &'a Group) -> impl Iterator<Item = (&'a Partition, &'a Stall)> {
        self.stalls.iter().filter(|(p, stall)| stall.counts_as_failure() && stall.applies(g, p))
    }
}

fn is_singleton(g: &Group) -> bool {
    g.keys.as_ref().is_some_and(|keys| keys.is_singleton)
}

impl Stall {
    fn new(member: &MemberId, error: Option<Arc<str>>, now: Millis) -> Stall {
        Stall {
            member: member.clone(),
            error,
            since: now,
            is_widespread: false,
            evidence: Evidence::Reported,
            token: None,
            moved_at: now,
            seen_at: now,
            recovery_ms: RECOVERY_MAX_MS,
        }
    }

    /// Whether targets treat the partition as failing.
    pub fn counts_as_failure(&self) -> bool {
        self.error.is_some() && self.evidence != Evidence::Pardoned
    }

    /// Whether it has been failing on this member for so long that another one should try.
    pub fn has_had_turn(&self, id: &MemberId) -> bool {
        self.member == *id && self.seen_at >= self.moved_at + TURN_MS
    }

    fn applies(&self, g: &Group, p: &Partition) -> bool {
        // A Kafka member would never report the recovery.
        let is_current = match g.serving_member(p) {
            _ if self.error.is_none() => g.owners.get(p).map(|o| o.token) == self.token,
            Some((_, m)) => !m.is_kafka(),
            None => !g.members.is_empty() || is_singleton(g),
        };
        is_current && g.is_assignable(p)
    }

    /// Whether the stall is over, given that the owner does not report it.
    fn has_ended(&self, grant: &Grant, now: Millis, wall_ms: u64) -> bool {
        let age_ms = age_ms(grant.granted_at, wall_ms).unwrap_or(Millis::MAX);
        let quiet_ms = now.saturating_sub(self.seen_at).min(age_ms);
        self.token == Some(grant.token) || self.error.is_none() || quiet_ms >= self.recovery_ms
    }

    pub fn view(&self, p: &Partition, now: Millis) -> StallView {
        StallView {
            partition: p.clone(),
            member: self.member.clone(),
            error: self.error.as_deref().map(String::from),
            for_ms: now.saturating_sub(self.since),
        }
    }
}
