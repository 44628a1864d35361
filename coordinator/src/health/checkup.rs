//! Decides from a group's [`Health`] whether a partition, a member or an outage is to blame.
//!
//! - If the key `acme` fails on A and then on B, the key is to blame. Both members stay trusted.
//! - If A gives up keys that then work on B, A is to blame. It is in [`Doubt`] for a while, unless
//!   most of its other keys work.
//! - If most keys fail on all members at once, there is an outage, and moving keys would not help.

use super::{DOUBT_MS, Evidence, Health, Stall, TOGETHER_MS, standing::are_few};
use crate::types::{
    ids::*, pools::default_pool, shared::Shared, state::*, statements::GIVEN_UP_MS,
    upcoming::Readiness,
};
use std::collections::{BTreeMap, BTreeSet};

/// Why a member is not trusted with more partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Doubt {
    /// The member has given up one partition, or a few of many, which may be their own fault.
    Failed,
    /// The member has given up several partitions that fail nowhere else, or it has failed and has
    /// no working partition.
    Broken,
    /// The member has just joined a group with recent crashes, so it may be in a crash loop.
    Probation,
}

/// A group's health at one moment.
#[derive(Clone, Debug, Default)]
pub struct Checkup {
    pub health: Health,
    pub now: Millis,
    /// The shard's time.
    pub time_ms: u64,
}

/// The conclusions that constrain a target. A provisional target is recomputed when they change.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Findings {
    pub doubts: BTreeMap<MemberId, Doubt>,
    /// The members without a working partition that have either failed while other members work, or
    /// failed all their preparations. An example is a worker that cannot reconnect after a database
    /// outage. These members are the last choice for a partition that nobody works on.
    pub idle: BTreeSet<MemberId>,
    /// The number of failing partitions.
    pub failing: usize,
    /// The number of restrictions that expire: give-ups, and the separation of suspects.
    pub expiring: usize,
    /// How many more working partitions may move in each pool whose handlers fail to start: 1 or 0.
    /// The other pools have no limit.
    pub probes: BTreeMap<PoolName, usize>,
}

impl Findings {
    /// The pools in which no working partition may move.
    pub fn waiting_pools(&self) -> impl Iterator<Item = &PoolName> {
        self.probes.iter().filter(|(_, left)| **left == 0).map(|(pool, _)| pool)
    }
}

impl Checkup {
    /// Whether the current owner is loading the partition, or is failing at it.
    pub fn is_stalled(&self, group: &Group, partition: &Partition) -> bool {
        let owner = || group.owners.get(partition).map(|o| &o.member);
        self.health
            .stall(group, partition)
            .is_some_and(|x| x.evidence == Evidence::Reported && owner() == Some(&x.member))
    }

    pub fn findings(&self, group: &Group) -> Findings {
        let stated = group.members.values().filter_map(|m| m.statements());
        let give_ups = stated.flat_map(|s| s.given_up.values());
        let expiring = give_ups.filter(|x| x.until_ms > self.time_ms).count()
            + usize::from(self.health.crashes.are_recent(self.now));
        let (doubts, failing) = (self.doubts(group), self.health.failures(group).count());
        Findings { doubts, idle: self.idle(group), failing, expiring, probes: self.probes(group) }
    }

    fn idle(&self, group: &Group) -> BTreeSet<MemberId> {
        let (working, idle): (Vec<_>, Vec<_>) =
            group.members.iter().partition(|(_, m)| self.health.works(group, m));
        let failures = self.failures_by_member(group, None);
        let working: BTreeSet<&PoolName> =
            working.iter().flat_map(|(_, m)| m.profile.served_pools()).collect();
        let has_failed = |(id, m): &(&MemberId, &Shared<Member>)| {
            let has = |state| m.upcoming.iter().any(|(_, x, _)| x.state == state);
            let is_postponed = has(Readiness::Failed) || self.health.postponed.contains_key(id);
            let has_given_up =
                m.statements().is_some_and(|s| s.given_up.values().any(|x| !x.is_excused));
            let others_work = m.profile.served_pools().any(|pool| working.contains(pool));
            let fails_alone = others_work && (has_given_up || failures.contains_key(id));
            fails_alone || is_postponed && !has(Readiness::Prepared)
        };
        idle.into_iter().filter(has_failed).map(|(id, _)| id.clone()).collect()
    }

    /// Computes [`Findings::probes`].
    ///
    /// For example, a credentials service is down, so running handlers work but new handlers fail.
    /// After the first failed start, one working key may move as a *probe*. The other keys stay
    /// where they are until a start succeeds.
    pub fn probes(&self, group: &Group) -> BTreeMap<PoolName, usize> {
        // A new leader does not know yet whether handlers start.
        if self.now < self.health.complete_at {
            let pools = group.served_pools().into_iter().chain([default_pool()]);
            return pools.map(|pool| (pool.clone(), 0)).collect();
        }
        let starts = self.health.starts.iter();
        let failing = starts.filter(|(pool, _)| self.health.has_failures(group, pool));
        failing
            .map(|(pool, starts)| (pool.clone(), usize::from(!starts.has_probe(group))))
            .collect()
    }

    /// Whether the target defers moves until a probe has started, or until a new leader has heard
    /// from all members. For example, a drain waits while the probe is loading. Once the probe has
    /// failed, this returns false.
    pub fn awaits_start(&self, group: &Group, pool: &PoolName) -> bool {
        let Health { target_findings, starts, .. } = &self.health;
        let probe = starts.get(pool).and_then(|starts| starts.probe.as_ref());
        let probe = probe.and_then(|(p, _)| self.health.stall(group, p));
        !group.target_inputs.passed_over.is_empty()
            && target_findings
                .as_ref()
                .is_none_or(|(findings, _)| findings.probes.get(pool) == Some(&0))
            && probe.is_none_or(|stall| stall.error.is_none())
    }

    /// Whether all members that may get this partition are failing together in its pool, which
    /// indicates a common cause.
    ///
    /// Each member must be failing at half of an even share and at least two partitions, or at all
    /// that it owns. For example, if three members have ten keys each, five keys must be failing on
    /// every member.
    ///
    /// At least two members must also be failing at several partitions. Otherwise a single bad
    /// partition or a single broken member could explain the failures.
    pub fn is_outage(&self, group: &Group, partition: &Partition) -> bool {
        let pool = group.pool_of(partition);
        let is_in_pool = |p: &&Partition| group.pool_of(p) == pool;
        let members =
            || group.members.iter().filter(|(_, m)| m.stays() && group.may_get(m, partition));
        let owned = group.owners.keys().filter(is_in_pool).count();
        let enough = (owned / members().count().max(1) / 2).max(2);
        let (failures, mut with_several) = (self.failures_by_member(group, Some(pool)), 0);
        for (id, m) in members() {
            // If the member has working partitions, only failures that began recently count.
            // Otherwise bad keys that accumulate over hours would look like an outage.
            let assigned = || m.assigned.keys().filter(is_in_pool);
            let works = assigned().any(|p| self.health.stall(group, p).is_none());
            let counts =
                |x: &&&Stall| self.now < TOGETHER_MS + if works { x.since } else { x.seen_at };
            let failing = failures.get(id).into_iter().flatten().filter(counts).count();
            if failing < enough.min(assigned().count()) {
                return false;
            }
            with_several += usize::from(failing > 1);
        }
        with_several > 1
    }

    /// Groups the failures of one pool, or of all, by the member on which each failed last.
    fn failures_by_member<'a>(
        &'a self,
        group: &'a Group,
        pool: Option<&PoolName>,
    ) -> BTreeMap<&'a MemberId, Vec<&'a Stall>> {
        let mut failures: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (p, stall) in self.health.failures(group) {
            if pool.is_none_or(|pool| group.pool_of(p) == pool) {
                failures.entry(&stall.member).or_default().push(stall);
            }
        }
        failures
    }

    /// Finds the members that are not trusted with more partitions.
    ///
    /// - A member is `Broken` while it has a failing partition in its target and no working
    ///   partition. For example, it has lost its database and never gives keys up.
    /// - Each give-up adds [`DOUBT_MS`]. A member that gives up one key and keeps working on others
    ///   is `Failed` for a minute. After giving up four keys, it is `Broken` for four minutes.
    /// - After two recent crashes, a new member is on `Probation` until its heartbeats span 5 s.
    ///
    /// A partition that has failed on two members counts against neither, and an excused give-up
    /// does not count at all.
    pub fn doubts(&self, group: &Group) -> BTreeMap<MemberId, Doubt> {
        let health = &self.health;
        let works = |m: &Member| health.works(group, m);
        let own_failures = health.failures(group).filter(|(p, stall)| {
            !stall.is_widespread
                && stall.evidence == Evidence::Reported
                && group.targets(&stall.member, p)
        });
        // `works` can visit all of a member's partitions, so it is called once per member.
        let failing: BTreeSet<&MemberId> = own_failures.map(|(_, stall)| &stall.member).collect();
        let broken =
            failing.into_iter().filter(|id| group.members.get(id).is_some_and(|m| !works(m)));
        let mut doubts: BTreeMap<_, _> = broken.map(|id| (id.clone(), Doubt::Broken)).collect();
        // Unlike stalls, give-ups survive a recovery and a change of leader, so they must also
        // serve as evidence that a partition has failed elsewhere. For example, A and B both give
        // up `acme`, which then recovers. B is a witness for A, provided that B has a working
        // partition.
        let stated =
            || group.members.iter().filter_map(|(id, m)| Some((id, m.statements()?, works(m))));
        let mut witnesses: BTreeMap<&Partition, usize> = BTreeMap::new();
        for (_, stated, _) in stated().filter(|(.., works)| *works) {
            stated.given_up.keys().for_each(|p| *witnesses.entry(p).or_default() += 1);
        }
        for (id, stated, works) in stated() {
            let unexcused = stated.given_up.iter().filter(|(_, x)| !x.is_excused);
            let counted = unexcused.filter(|(p, _)| {
                let fails_elsewhere = witnesses.get(p).is_some_and(|n| *n > usize::from(works))
                    || health.stall(group, p).is_some_and(|stall| stall.is_widespread);
                group.is_assignable(p) && !group.targets(id, p) && !fails_elsewhere
            });
            let mut ends: Vec<u64> = counted.map(|(_, x)| x.until_ms).collect();
            let doubt_ms = (DOUBT_MS * ends.len() as u64).min(GIVEN_UP_MS);
            ends.retain(|until_ms| self.time_ms + GIVEN_UP_MS < until_ms + doubt_ms);
            if !ends.is_empty() {
                let is_minor = works && ends.len() == 1
                    || are_few(ends.len(), health.standing(group, &group.members[id]).working);
                doubts.insert(id.clone(), if is_minor { Doubt::Failed } else { Doubt::Broken });
            }
        }
        if health.crashes.are_recent(self.now) {
            let newcomers = health.newcomers.keys().filter(|id| group.members.contains_key(id));
            doubts.extend(newcomers.map(|id| (id.clone(), Doubt::Probation)));
        }
        doubts
    }
}
