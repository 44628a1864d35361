//! Tracks which of a group's partitions are stalled, and which members have crashed (`safety.md`
//! 47).
//!
//! A partition is *stalled* while it is loading or failing. A member reports its stalls in every
//! heartbeat, and *gives up* a partition that keeps failing. This module collects the reports, and
//! [`Checkup`] draws conclusions from them.
//!
//! For example, member A reports that the key `acme` is failing, and then gives it up. The key
//! moves to B, but still counts as failing. If B runs it for long enough without an error, it has
//! recovered. If it fails on B too, the failure is *widespread* and counts against neither member.
//!
//! This state is not replicated: a new leader rebuilds it from the recorded give-ups and from
//! heartbeats. It influences targets and descriptions, but never the owner map. `now` is the
//! leader's monotonic clock, `time_ms` the shard's replicated time, and `wall_ms` the wall clock.

mod checkup;
mod crashes;
mod standing;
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

/// The leader's view of one group's health. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Health {
    stalls: SharedMap<Partition, Stall>,
    /// The join time of each member whose heartbeats do not span [`PROOF_MS`] yet.
    newcomers: SharedMap<MemberId, Millis>,
    pub postponed: SharedMap<MemberId, Postponement>,
    /// When a failure that needed attention last ended.
    pub recovered_at: Option<Millis>,
    pub crashes: Arc<Crashes>,
    /// What each member was preparing at its last heartbeat, tracked only after a recent crash. For
    /// example, preparing `acme` kills B, and a new target withdraws the request before B's session
    /// expires. `acme` must still get a strike.
    pub preparing: SharedMap<MemberId, Upcoming>,
    /// The pools in which handlers fail to start.
    starts: BTreeMap<PoolName, Starts>,
    /// The findings behind this leader's last provisional target, and when it was computed.
    pub target_findings: Option<(Arc<Findings>, Millis)>,
    /// The time by which a new leader will have heard from every live member.
    pub complete_at: Millis,
}

/// Why the moves to a member are postponed.
#[derive(Clone, Debug)]
pub struct Postponement {
    pub reason: String,
    /// The number of failed attempts to prepare, or 0 if the current attempt is overdue.
    pub attempts: u32,
    pub since: Millis,
}

/// A partition that is loading or failing. A failure persists when the partition moves.
#[derive(Clone, Debug)]
pub struct Stall {
    pub member: MemberId,
    /// The last error, or `None` if the partition is loading.
    pub error: Option<Arc<str>>,
    pub since: Millis,
    /// Whether the partition has failed on several members, without a recovery in between.
    pub is_widespread: bool,
    /// The grant of the last report, even if the member has given it up.
    last_grant: Option<FencingToken>,
    /// Whether the partition was already failing under an earlier grant.
    predates_grant: bool,
    evidence: Evidence,
    /// The token of the stalled grant. `None` after a give-up, because that member will not report
    /// the recovery.
    token: Option<FencingToken>,
    /// When `member` first reported the stall.
    moved_at: Millis,
    seen_at: Millis,
    recovery_ms: Millis,
}

/// How the leader knows of a stall. Only `Reported` describes the member's current attempt.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Evidence {
    Reported,
    /// Another member has run the partition since the report.
    Outdated,
    /// The partition was given up under an earlier leader.
    Inherited,
    /// An operator has since declared the member repaired. The failure is still displayed, but
    /// targets ignore it.
    Pardoned,
}

/// What a decision adds to [`Health`].
#[derive(Clone, Debug, PartialEq)]
pub enum HealthChange {
    Joined(MemberId),
    Postponed(MemberId, String, u32),
    Crashes(Arc<Crashes>),
    /// These keys were removed or resumed, or have a new value.
    Forget(BTreeSet<i32>),
    /// The findings for a provisional target, and its probe in each pool.
    NewTarget(Arc<Findings>, BTreeMap<PoolName, (Partition, FencingToken)>),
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
            HealthChange::NewTarget(findings, probes) => {
                self.target_findings = Some((findings, now));
                for (pool, probe) in probes {
                    self.starts.entry(pool).and_modify(|starts| starts.probe = Some(probe));
                }
            }
            HealthChange::Repaired => {
                self.starts.clear();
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

    /// Marks recently given-up partitions as failing when a new leader takes over. Otherwise a
    /// handler that is about to fail again would count as a successful start.
    ///
    /// For example, a key that was given up 20 s before the election counts as failing for another
    /// 55 s, which is the rest of [`RECOVERY_MAX_MS`].
    pub fn inherit_failures(&mut self, group: &Group, now: Millis, time_ms: u64, wall_ms: u64) {
        let error: Arc<str> = "it was given up; the group's history has the reason".into();
        for (id, stated) in group.members.iter().filter_map(|(id, m)| Some((id, m.statements()?))) {
            for (p, x) in &stated.given_up {
                // The shard's time can lag behind the wall clock, so the grant's age counts too.
                let grant = group.serving_member(p).and_then(|(_, m)| m.assigned.get(p));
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

    /// Whether the leader can skip [`Self::note_heartbeat`] for a heartbeat that reports no stalls.
    pub fn is_quiet(&self, now: Millis) -> bool {
        self.stalls.is_empty()
            && self.newcomers.is_empty()
            && self.preparing.is_empty()
            && !self.crashes.has_recent(1, now)
    }

    /// Updates the stalls from a heartbeat of a member's current process. Returns whether a
    /// partition has just stalled.
    pub fn note_heartbeat(
        &mut self,
        group: &Group,
        heartbeat: &Heartbeat,
        now: Millis,
        wall_ms: u64,
    ) -> bool {
        let member = &group.members[&heartbeat.member];
        let mut starts = std::mem::take(&mut self.starts);
        starts.retain(|pool, _| self.has_failures(group, pool));
        self.starts = starts;
        if self.newcomers.get(&heartbeat.member).is_some_and(|joined| now >= joined + PROOF_MS) {
            self.newcomers.remove(&heartbeat.member);
        }
        match self.crashes.has_recent(1, now) && !member.upcoming.is_empty() {
            true => {
                self.preparing.insert(heartbeat.member.clone(), Upcoming::clone(&member.upcoming))
            }
            false => self.preparing.remove(&heartbeat.member),
        };
        // Ignore grants that the sender had not received yet. For example, a heartbeat with
        // revision 7 does not show that a partition granted at revision 8 is working.
        let is_known = |x: &&Grant| x.granted_at <= heartbeat.assignment_revision;
        let grant = |p: &Partition| member.assigned.get(p).filter(is_known);
        // A partition can fail for the first time while it is being revoked.
        let revoked = |p: &Partition| member.pending.get(p).map(|x| &x.grant).filter(is_known);
        let mut named = BTreeMap::new();
        for report in &heartbeat.stalled {
            let error: Option<Arc<str>> = report.error.as_deref().map(Arc::from);
            for p in report.partitions.iter().map(|n| Partition::new(report.topic.clone(), *n)) {
                named.extend(grant(&p).map(|x| (p, (x, error.clone(), Some(x.token)))));
            }
        }
        for (p, reason) in &heartbeat.give_up {
            let grant = grant(p).or(revoked(p).filter(|_| !self.stalls.contains_key(p)));
            named.extend(grant.map(|x| (p.clone(), (x, Some(error_line(reason).into()), None))));
        }
        let is_unreported = |p: &&Partition| {
            self.stalls.contains_key(p) && grant(p).is_some() && !named.contains_key(*p)
        };
        let unreported: Vec<Partition> = match self.stalls.len() < member.assigned.len() {
            true => self.stalls.keys().filter(is_unreported).cloned().collect(),
            false => member.assigned.keys().filter(is_unreported).cloned().collect(),
        };
        for p in unreported {
            let Some(stall) = self.stalls.get_mut(&p) else { continue };
            if stall.evidence == Evidence::Reported && stall.member != heartbeat.member {
                stall.evidence = Evidence::Outdated;
            }
            if stall.has_ended(&member.assigned[&p], now, wall_ms) {
                if stall.error.is_some() && now >= stall.since + FAILING_MS {
                    self.recovered_at = Some(now);
                }
                self.stalls.remove(&p);
            }
        }
        let mut has_stalled = false;
        let mut new_failures = Vec::new();
        for (p, (grant, error, token)) in named {
            has_stalled |= self.stalls.get(&p).is_none_or(|x| x.token != token);
            let stall = Stall { token, ..Stall::new(&heartbeat.member, error, now) };
            if self.note_stall(group, p.clone(), grant, stall, wall_ms) {
                new_failures.push((p, grant));
            }
        }
        self.note_starts(group, heartbeat, &new_failures, now, wall_ms);
        has_stalled
    }

    /// Notes what the member's new failures and its working partitions say about starts.
    fn note_starts(
        &mut self,
        group: &Group,
        heartbeat: &Heartbeat,
        new_failures: &[(Partition, &Grant)],
        now: Millis,
        wall_ms: u64,
    ) {
        let member = &group.members[&heartbeat.member];
        if !new_failures.is_empty() {
            let standing = self.standing(group, member);
            let mut of_pool = None;
            for (p, grant) in new_failures {
                let stall = self.stalls.get(p);
                let is_excused = standing.excuses(grant, stall, wall_ms)
                    || of_pool
                        .get_or_insert_with(|| self.pool_standing(group, member, &standing))
                        .excuses(grant, stall, wall_ms);
                if !is_excused {
                    let starts = self.starts.entry(group.pool_of(p).clone()).or_default();
                    starts.note_failure(grant, wall_ms);
                }
            }
        }
        for (pool, starts) in &mut self.starts {
            let working = member.assigned.iter().filter(|(p, grant)| {
                grant.granted_at <= heartbeat.assignment_revision
                    && !self.stalls.contains_key(p)
                    && group.pool_of(p) == pool
            });
            starts.note_working(&heartbeat.member, working, now, wall_ms);
        }
        self.starts.retain(|_, starts| starts.are_failing());
    }

    /// Merges a report into the partition's existing stall, if there is one. Returns whether it may
    /// indicate that handlers cannot start.
    ///
    /// For example, a key has been failing on A for 10 s and now fails on B. The stall keeps its
    /// start time and becomes widespread. If B only reports that it is loading, A's error remains.
    fn note_stall(
        &mut self,
        group: &Group,
        partition: Partition,
        grant: &Grant,
        mut new: Stall,
        wall_ms: u64,
    ) -> bool {
        let age_ms = age_ms(grant.granted_at, wall_ms).unwrap_or(GIVEN_UP_MS);
        new.recovery_ms = self.recovery_ms(group, &partition, &new, age_ms);
        new.last_grant = Some(grant.token);
        new.predates_grant = self.stalls.get(&partition).is_some_and(|old| {
            old.error.is_some() && (old.predates_grant || old.last_grant != new.last_grant)
        });
        // A partition that has already failed on two members is probably broken itself, so its
        // further failures do not indicate that other handlers cannot start.
        let mut is_news = new.error.is_some();
        match self.stalls.get_mut(&partition) {
            // A failing partition has not recovered while its next owner loads it.
            Some(old) if old.error.is_some() && new.error.is_none() => {
                old.seen_at = new.seen_at;
                return false;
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
        self.stalls.insert(partition, new);
        is_news
    }

    /// How long the next owner must run the partition without an error before it has recovered.
    ///
    /// The aim is twice the time that an attempt takes to fail, between [`PROOF_MS`] and
    /// [`RECOVERY_MAX_MS`]. Reports do not include that time, so this uses an upper bound:
    ///
    /// - The grant's age at the first report. A key that fails 16 s after its grant needs 32 s.
    /// - The time from the first report to the give-up, if this leader saw the retries. A key that
    ///   runs for an hour, fails, and is given up 3 s later needs 6 s.
    ///
    /// A give-up without an earlier report needs the maximum, unless the grant is very recent. If
    /// the handler seems to hang repeatedly, the grant's age is added: a key that is given up again
    /// after a progress timeout of 120 s needs 195 s.
    fn recovery_ms(
        &self,
        group: &Group,
        partition: &Partition,
        new: &Stall,
        age_ms: Millis,
    ) -> Millis {
        let twice = |ms: Millis| (2 * ms).clamp(PROOF_MS, RECOVERY_MAX_MS);
        let old = self.stalls.get(partition).filter(|old| old.error.is_some());
        if let Some(old) = old.filter(|old| old.token == Some(group.owners[partition].token)) {
            // Retries count only under the grant that failed first, because later retries are
            // mostly backoff. They do not count if a new leader may have missed the first report.
            let retries_ms = new.since.saturating_sub(old.since);
            let saw_all =
                (RETRY_MS..=age_ms).contains(&retries_ms) && old.since >= self.complete_at;
            let gives_up = new.token.is_none();
            return if gives_up && saw_all { twice(retries_ms) } else { old.recovery_ms };
        }
        if new.token.is_some() || age_ms < POLL_MS {
            // Never shorten the time here: a member that has failed before reports its old error at
            // once, however long an attempt takes.
            return twice(age_ms).max(old.map_or(0, |old| old.recovery_ms));
        }
        // A handler that hangs repeatedly is reported only after each progress timeout.
        let mut stated = group.members.values().filter_map(|m| m.statements());
        let hangs = (START_MS..GIVEN_UP_MS).contains(&age_ms)
            && stated.any(|s| s.given_up.contains_key(partition));
        RECOVERY_MAX_MS + if hangs { age_ms } else { 0 }
    }

    /// Drops obsolete entries after a batch, such as the stalls of a deleted topic. `changed` lists
    /// the members that the batch affected.
    pub fn follow(&mut self, group: &Group, changed: &BTreeSet<MemberId>) {
        for id in changed.iter().filter(|id| !group.members.contains_key(id)) {
            self.newcomers.remove(id);
            self.preparing.remove(id);
            for starts in self.starts.values_mut() {
                starts.forget(id);
            }
        }
        // An empty group has no stalls, except for a failing singleton, whose process leaves the
        // group between two attempts.
        let has_left_last = |x: &Stall| changed.is_empty() || changed.contains(&x.member);
        let lasts =
            |x: &Stall| !group.members.is_empty() || is_singleton(group) && has_left_last(x);
        self.stalls.retain(|p, x| group.topics.contains_key(&p.topic) && lasts(x));
        let has_to_prove = |m: &Member| !m.upcoming.moves.is_empty() || m.assigned.is_empty();
        self.postponed.retain(|id, _| group.members.get(id).is_some_and(|m| has_to_prove(m)));
    }

    /// The partition's stall, unless it no longer applies, for example because the key is
    /// suspended.
    pub fn stall(&self, group: &Group, partition: &Partition) -> Option<&Stall> {
        self.stalls.get(partition).filter(|stall| stall.applies(group, partition))
    }

    pub fn stalls<'a>(
        &'a self,
        group: &'a Group,
    ) -> impl Iterator<Item = (&'a Partition, &'a Stall)> {
        self.stalls.iter().filter(|(p, stall)| stall.applies(group, p))
    }

    /// Whether the member has a partition that is neither loading nor failing.
    pub fn works(&self, group: &Group, member: &Member) -> bool {
        member.assigned.keys().any(|p| self.stall(group, p).is_none())
    }

    fn has_failures(&self, group: &Group, pool: &PoolName) -> bool {
        self.failures(group).any(|(p, _)| group.pool_of(p) == pool)
    }

    fn failures<'a>(
        &'a self,
        group: &'a Group,
    ) -> impl Iterator<Item = (&'a Partition, &'a Stall)> {
        self.stalls.iter().filter(|(p, stall)| stall.counts_as_failure() && stall.applies(group, p))
    }
}

fn is_singleton(group: &Group) -> bool {
    group.keys.as_ref().is_some_and(|keys| keys.is_singleton)
}

impl Stall {
    fn new(member: &MemberId, error: Option<Arc<str>>, now: Millis) -> Stall {
        Stall {
            member: member.clone(),
            error,
            since: now,
            is_widespread: false,
            last_grant: None,
            predates_grant: false,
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

    /// Whether the partition has been failing on this member for [`TURN_MS`], so that another
    /// member should try it.
    pub fn has_had_turn(&self, id: &MemberId) -> bool {
        self.member == *id && self.seen_at >= self.moved_at + TURN_MS
    }

    fn applies(&self, group: &Group, partition: &Partition) -> bool {
        // A Kafka member would never report the recovery.
        let is_current = match group.serving_member(partition) {
            _ if self.error.is_none() => group.owners.get(partition).map(|o| o.token) == self.token,
            Some((_, m)) => !m.is_kafka(),
            None => !group.members.is_empty() || is_singleton(group),
        };
        is_current && group.is_assignable(partition)
    }

    /// Whether the stall is over, given that the owner's heartbeat does not report it.
    ///
    /// For example, if A reports an error and then stops reporting it under the same grant, the
    /// failure ends at once. If the key has moved to B, its first attempt may still be running, so
    /// the failure ends only after `recovery_ms`.
    ///
    /// A key that fails on B at once has not recovered before its first retry. A heartbeat that
    /// omits it that early has been overtaken by the one that reported it.
    fn has_ended(&self, grant: &Grant, now: Millis, wall_ms: u64) -> bool {
        let age_ms = age_ms(grant.granted_at, wall_ms).unwrap_or(Millis::MAX);
        let quiet_ms = now.saturating_sub(self.seen_at).min(age_ms);
        let is_early = self.predates_grant && age_ms < RETRY_MS;
        let is_withdrawn = self.token == Some(grant.token) && !is_early;
        is_withdrawn || self.error.is_none() || quiet_ms >= self.recovery_ms
    }

    pub fn view(&self, partition: &Partition, now: Millis) -> StallView {
        StallView {
            partition: partition.clone(),
            member: self.member.clone(),
            error: self.error.as_deref().map(String::from),
            for_ms: now.saturating_sub(self.since),
        }
    }
}
