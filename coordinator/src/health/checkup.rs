//! What follows from a group's [`Health`]: whether a partition or its member is to blame.

use super::{DOUBT_MS, Evidence, Health, Stall, TOGETHER_MS};
use crate::types::{
    ids::*, shared::Shared, state::*, statements::GIVEN_UP_MS, upcoming::Readiness,
};
use std::collections::{BTreeMap, BTreeSet};

/// Why a member is not trusted with more partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Doubt {
    /// It has given up one partition, which may be that partition's fault.
    Failed,
    /// It has given up several partitions that fail nowhere else, or it works on none.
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

/// What a target has to respect. A provisional target is replaced when this changes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Findings {
    pub doubts: BTreeMap<MemberId, Doubt>,
    /// The members that work on nothing, and have failed while others work, or have failed all their
    /// preparations.
    pub idle: BTreeSet<MemberId>,
    /// The number of failing partitions.
    pub failing: usize,
    /// The number of restrictions that expire: give-ups, and the separation of suspects.
    pub expiring: usize,
    /// How many more working partitions may move while starts fail: 1 or 0. None: any number.
    pub probes: Option<usize>,
}

impl Checkup {
    /// Whether the current owner is loading the partition, or is failing at it.
    pub fn is_stalled(&self, g: &Group, p: &Partition) -> bool {
        let owner = || g.owners.get(p).map(|o| &o.member);
        self.health
            .stall(g, p)
            .is_some_and(|x| x.evidence == Evidence::Reported && owner() == Some(&x.member))
    }

    pub fn findings(&self, g: &Group) -> Findings {
        let stated = g.members.values().filter_map(|m| m.statements());
        let give_ups = stated.flat_map(|s| s.given_up.values());
        let expiring = give_ups.filter(|x| x.until_ms > self.time_ms).count()
            + usize::from(self.health.crashes.are_recent(self.now));
        let (doubts, failing) = (self.doubts(g), self.health.failures(g).count());
        Findings { doubts, idle: self.idle(g), failing, expiring, probes: self.probes(g) }
    }

    fn idle(&self, g: &Group) -> BTreeSet<MemberId> {
        let (working, idle): (Vec<_>, Vec<_>) =
            g.members.iter().partition(|(_, m)| self.health.works(g, m));
        let failures = self.failures_by_member(g);
        let has_failed = |(id, m): &(&MemberId, &Shared<Member>)| {
            let has = |state| m.upcoming.iter().any(|(_, x, _)| x.state == state);
            let is_postponed = has(Readiness::Failed) || self.health.postponed.contains_key(id);
            let has_given_up = m.statements().is_some_and(|s| !s.given_up.is_empty());
            let fails_alone = !working.is_empty() && (has_given_up || failures.contains_key(id));
            fails_alone || is_postponed && !has(Readiness::Prepared)
        };
        idle.into_iter().filter(has_failed).map(|(id, _)| id.clone()).collect()
    }

    /// See [`Findings::probes`].
    pub fn probes(&self, g: &Group) -> Option<usize> {
        // A new leader does not know yet whether handlers start.
        if self.now < self.health.complete_at {
            return Some(0);
        }
        let starts = &self.health.starts;
        (starts.are_failing() && self.health.failures(g).next().is_some())
            .then(|| usize::from(!starts.has_probe(g)))
    }

    /// Whether the target holds moves back for a start that may still succeed, or for a new leader.
    pub fn awaits_start(&self, g: &Group) -> bool {
        let Health { target_findings, starts, .. } = &self.health;
        let probe = starts.probe.as_ref().and_then(|(p, _)| self.health.stall(g, p));
        !g.target_inputs.passed_over.is_empty()
            && target_findings.as_ref().is_none_or(|(findings, _)| findings.probes == Some(0))
            && probe.is_none_or(|stall| stall.error.is_none())
    }

    /// Whether every member that has partitions is failing at half of an even share, so that the cause
    /// lies in none of them. Two members must fail at several partitions: one partition may fail
    /// wherever it runs, and one member may be broken.
    pub fn is_outage(&self, g: &Group, topic: &TopicName) -> bool {
        let members = || g.members.iter().filter(|(_, m)| m.stays() && g.subscribes(m, topic));
        let enough = (g.owners.len() / members().count().max(1) / 2).max(2);
        let (failures, mut with_several) = (self.failures_by_member(g), 0);
        for (id, m) in members() {
            // Old failures do not count at a member that works on other partitions.
            let works = self.health.works(g, m);
            let counts =
                |x: &&&Stall| self.now < TOGETHER_MS + if works { x.since } else { x.seen_at };
            let failing = failures.get(id).into_iter().flatten().filter(counts).count();
            if failing < enough.min(m.assigned.len()) {
                return false;
            }
            with_several += usize::from(failing > 1);
        }
        with_several > 1
    }

    /// For each member, the failing partitions that it was the last to fail at.
    fn failures_by_member<'a>(&'a self, g: &'a Group) -> BTreeMap<&'a MemberId, Vec<&'a Stall>> {
        let mut failures: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (_, stall) in self.health.failures(g) {
            failures.entry(&stall.member).or_default().push(stall);
        }
        failures
    }

    /// A partition that has also failed on another member counts against neither.
    fn doubts(&self, g: &Group) -> BTreeMap<MemberId, Doubt> {
        let health = &self.health;
        let works = |m: &Member| health.works(g, m);
        let mut doubts = BTreeMap::new();
        for (p, stall) in health.failures(g) {
            let id = &stall.member;
            let counts = !stall.is_widespread && stall.evidence == Evidence::Reported;
            if counts && g.targets(id, p) && g.members.get(id).is_some_and(|m| !works(m)) {
                doubts.insert(id.clone(), Doubt::Broken);
            }
        }
        // Unlike stalls, what members have given up outlasts a recovery and a change of the leader.
        // So it also has to show that a partition which works again has failed on other members.
        let stated =
            || g.members.iter().filter_map(|(id, m)| Some((id, m.statements()?, works(m))));
        let mut witnesses: BTreeMap<&Partition, usize> = BTreeMap::new();
        for (_, stated, _) in stated().filter(|(.., works)| *works) {
            stated.given_up.keys().for_each(|p| *witnesses.entry(p).or_default() += 1);
        }
        for (id, stated, works) in stated() {
            let counted = stated.given_up.iter().filter(|(p, _)| {
                let fails_elsewhere = witnesses.get(p).is_some_and(|n| *n > usize::from(works))
                    || health.stall(g, p).is_some_and(|stall| stall.is_widespread);
                g.is_assignable(p) && !g.targets(id, p) && !fails_elsewhere
            });
            let mut ends: Vec<u64> = counted.map(|(_, x)| x.until_ms).collect();
            let doubt_ms = (DOUBT_MS * ends.len() as u64).min(GIVEN_UP_MS);
            ends.retain(|until_ms| self.time_ms + GIVEN_UP_MS < until_ms + doubt_ms);
            if !ends.is_empty() {
                let doubt = if works && ends.len() == 1 { Doubt::Failed } else { Doubt::Broken };
                doubts.insert(id.clone(), doubt);
            }
        }
        if health.crashes.are_recent(self.now) {
            let newcomers = health.newcomers.keys().filter(|id| g.members.contains_key(id));
            doubts.extend(newcomers.map(|id| (id.clone(), Doubt::Probation)));
        }
        doubts
    }
}
