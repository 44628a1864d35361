//! What a leader knows about the work of a group's members: which partitions are stalled, and who has
//! crashed (`safety.md` 47).
//!
//! None of it is replicated, so a new leader learns it again from heartbeats. It influences targets
//! and descriptions, never the owner map. All times are on the leader's clock.

mod crashes;

pub use crashes::{Blame, Crashes};

use crate::{
    command::{Heartbeat, StallView, error_line},
    types::{ids::*, shared_map::SharedMap, state::*, statements::GIVEN_UP_MS, upcoming::Upcoming},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A group whose last member has crashed needs attention for this time.
pub const ABANDONED_MS: u64 = 86_400_000;
/// A failure needs attention after this time. A single error is forgotten sooner.
pub const FAILING_MS: Millis = 10_000;
/// A failing partition that gets a new grant has recovered if its owner reports nothing for this long.
const RECOVERY_MS: Millis = 10_000;
/// The same for a library that reports only by giving up, which it does at least once a minute.
const UNREPORTED_RECOVERY_MS: Millis = 75_000;
/// A member is failing for this long for each partition that it has given up.
const DOUBT_MS: Millis = 60_000;
/// A member is proven when its heartbeats span this time.
const PROBATION_MS: Millis = 5_000;

/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Health {
    stalls: SharedMap<Partition, Stall>,
    /// When the members joined that are not proven yet.
    newcomers: SharedMap<MemberId, Millis>,
    /// For members whose moves are postponed: the last reason, and the number of attempts.
    pub postponed: SharedMap<MemberId, (String, u32)>,
    /// When a failure that needed attention last ended.
    pub recovered_at: Option<Millis>,
    pub crashes: Arc<Crashes>,
    /// After a crash: what each member was preparing when it was last heard from. A later target
    /// may withdraw the request that has killed it.
    pub preparing: SharedMap<MemberId, Upcoming>,
}

/// A partition that is loading or failing. A failure outlasts a change of the owner.
#[derive(Clone, Debug)]
pub struct Stall {
    pub member: MemberId,
    /// None: it is loading.
    pub error: Option<Arc<str>>,
    pub since: Millis,
    /// The grant under which it has stalled, if its member also reports when that ends.
    token: Option<FencingToken>,
    seen_at: Millis,
}

/// What a decision adds to [`Health`].
#[derive(Clone, Debug, PartialEq)]
pub enum HealthChange {
    Joined(MemberId),
    Postponed(MemberId, String, u32),
    Crashes(Arc<Crashes>),
    /// These keys were removed or resumed.
    Forget(BTreeSet<i32>),
}

impl Health {
    pub fn change(&mut self, change: HealthChange, now: Millis) {
        match change {
            HealthChange::Joined(id) => _ = self.newcomers.insert(id, now),
            HealthChange::Postponed(id, reason, attempts) => {
                _ = self.postponed.insert(id, (reason, attempts))
            }
            HealthChange::Crashes(crashes) => self.crashes = crashes,
            HealthChange::Forget(numbers) => {
                self.stalls.retain(|p, _| !(p.topic.is_keys() && numbers.contains(&p.partition)));
                Arc::make_mut(&mut self.crashes).forget(|number| numbers.contains(&number));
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

    /// Notes a heartbeat of the current process of `m`. Returns whether a partition has just stalled.
    pub fn note_heartbeat(&mut self, m: &Member, h: &Heartbeat, now: Millis) -> bool {
        if self.newcomers.get(&h.member).is_some_and(|joined| now >= joined + PROBATION_MS) {
            self.newcomers.remove(&h.member);
        }
        match self.crashes.has_recent(1, now) && !m.upcoming.is_empty() {
            true => self.preparing.insert(h.member.clone(), Upcoming::clone(&m.upcoming)),
            false => self.preparing.remove(&h.member),
        };
        // A heartbeat says nothing about a grant that its sender did not know.
        let token = |p: &Partition| {
            m.assigned.get(p).filter(|x| x.granted_at <= h.assignment_revision).map(|x| x.token)
        };
        let mut named = BTreeMap::new();
        for (p, reason) in h.give_up.iter().filter(|(p, _)| token(p).is_some()) {
            named.insert(p.clone(), (Some(error_line(reason).into()), None));
        }
        for report in &h.stalled {
            let error: Option<Arc<str>> = report.error.as_deref().map(Arc::from);
            for p in report.partitions.iter().map(|n| Partition::new(report.topic.clone(), *n)) {
                named.extend(token(&p).map(|token| (p, (error.clone(), Some(token)))));
            }
        }
        let has_recovered = |p: &&Partition| {
            let found = self.stalls.get(p).zip(token(p)).filter(|_| !named.contains_key(*p));
            found.is_some_and(|(stall, token)| stall.has_ended(&h.member, m, p, token, now))
        };
        let recovered: Vec<Partition> = match self.stalls.len() < m.assigned.len() {
            true => self.stalls.keys().filter(has_recovered).cloned().collect(),
            false => m.assigned.keys().filter(has_recovered).cloned().collect(),
        };
        for p in recovered {
            if self
                .stalls
                .remove(&p)
                .is_some_and(|x| x.error.is_some() && now >= x.since + FAILING_MS)
            {
                self.recovered_at = Some(now);
            }
        }
        let is_new =
            |(p, (_, token)): (_, &(_, _))| self.stalls.get(p).is_none_or(|x| x.token != *token);
        let has_stalled = named.iter().any(is_new);
        for (p, (error, token)) in named {
            let since = match self.stalls.get_mut(&p) {
                // A failing partition has not recovered while its next owner loads it.
                Some(stall) if stall.error.is_some() && error.is_none() => {
                    stall.seen_at = now;
                    continue;
                }
                Some(stall) if stall.error.is_some() == error.is_some() => stall.since,
                _ => now,
            };
            self.stalls
                .insert(p, Stall { member: h.member.clone(), error, since, token, seen_at: now });
        }
        has_stalled
    }

    /// Forgets what the group has outlived. `changed` are the members that a batch has named.
    pub fn follow(&mut self, g: &Group, changed: &BTreeSet<MemberId>) {
        for id in changed.iter().filter(|id| !g.members.contains_key(id)) {
            self.newcomers.remove(id);
            self.preparing.remove(id);
        }
        self.stalls.retain(|p, _| g.topics.contains_key(&p.topic) && !g.members.is_empty());
        self.postponed
            .retain(|id, _| g.members.get(id).is_some_and(|m| !m.upcoming.moves.is_empty()));
    }

    /// The stall of a partition, unless the group has outlived it.
    pub fn stall(&self, g: &Group, p: &Partition) -> Option<&Stall> {
        self.stalls.get(p).filter(|stall| stall.applies(g, p))
    }

    pub fn stalls<'a>(&'a self, g: &'a Group) -> impl Iterator<Item = (&'a Partition, &'a Stall)> {
        self.stalls.iter().filter(|(p, stall)| stall.applies(g, p))
    }
}

impl Stall {
    fn applies(&self, g: &Group, p: &Partition) -> bool {
        // A Kafka member would never report the recovery.
        let is_current = match g.serving_member(p) {
            _ if self.error.is_none() => g.owners.get(p).map(|o| o.token) == self.token,
            Some((_, m)) => !m.is_kafka(),
            None => !g.members.is_empty(),
        };
        is_current && g.is_assignable(p)
    }

    /// Whether the stall is over, given that the owner does not report it.
    fn has_ended(
        &self,
        id: &MemberId,
        m: &Member,
        p: &Partition,
        token: FencingToken,
        now: Millis,
    ) -> bool {
        let has_failed_here =
            self.member == *id || m.statements().is_some_and(|s| s.given_up.contains_key(p));
        match self.token {
            Some(reported) if reported == token || self.error.is_none() => true,
            None if has_failed_here => now >= self.seen_at + UNREPORTED_RECOVERY_MS,
            _ => now >= self.seen_at + RECOVERY_MS,
        }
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

/// Why a member is not trusted with more partitions.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Doubt {
    /// One partition has failed there, which may be that partition's fault.
    Failed,
    /// Several have, or the member works on none.
    Broken,
    /// Members have crashed lately, and this one has just joined.
    Probation,
}

/// The health of a group at one moment. It exists from feature level 6 on.
#[derive(Clone, Debug)]
pub struct Checkup {
    pub health: Health,
    pub now: Millis,
    /// The shard's time.
    pub time_ms: u64,
}

impl Checkup {
    /// Whether the current owner is loading the partition, or is failing at it.
    pub fn is_stalled(&self, g: &Group, p: &Partition) -> bool {
        let owner = || g.owners.get(p).map(|o| &o.member);
        self.health.stall(g, p).is_some_and(|stall| owner() == Some(&stall.member))
    }

    pub fn doubt(&self, g: &Group, id: &MemberId, m: &Member) -> Option<Doubt> {
        let health = &self.health;
        if health.newcomers.contains_key(id) && health.crashes.are_recent(self.now) {
            return Some(Doubt::Probation);
        }
        let given_up = m.statements().map(|s| &s.given_up).filter(|all| !all.is_empty());
        if given_up.is_none() && health.stalls.is_empty() {
            return None;
        }
        let works = m.assigned.keys().any(|p| !self.is_stalled(g, p));
        let failure = |p| health.stall(g, p).filter(|stall| stall.error.is_some());
        // Otherwise one tenant that fails permanently would keep the group from balancing.
        let counts = |stall: &Stall| !works || self.now < stall.since + GIVEN_UP_MS;
        let own =
            m.assigned.keys().filter(|p| failure(p).is_some_and(|x| x.member == *id && counts(x)));
        let doubt_ms = (DOUBT_MS * given_up.map_or(0, BTreeMap::len) as u64).min(GIVEN_UP_MS);
        let former = given_up.into_iter().flatten().filter(|(p, x)| match failure(p) {
            Some(stall) => counts(stall),
            None => !x.is_excused() && self.time_ms + GIVEN_UP_MS < x.until_ms + doubt_ms,
        });
        let mut failed = own.chain(former.map(|(p, _)| p));
        let first = failed.next()?;
        Some(if works && failed.all(|p| p == first) { Doubt::Failed } else { Doubt::Broken })
    }

    pub fn doubts(&self, g: &Group) -> BTreeMap<MemberId, Doubt> {
        g.members.iter().filter_map(|(id, m)| Some((id.clone(), self.doubt(g, id, m)?))).collect()
    }
}
