//! What follows from a group's [`Health`]: whether a partition or its member is to blame.

use super::{DOUBT_MS, Evidence, Health, TURN_MS};
use crate::types::{ids::*, state::*, statements::GIVEN_UP_MS, upcoming::Readiness};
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
    /// The members that work on nothing, although others do, and have given partitions up.
    pub idle: BTreeSet<MemberId>,
    /// The members that work on nothing, and whose preparations have all failed.
    pub unprepared: BTreeSet<MemberId>,
    /// The number of failing partitions.
    pub failing: usize,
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

    /// Whether the partition has been failing on this member for so long that another one should try.
    pub fn has_had_turn(&self, g: &Group, id: &MemberId, p: &Partition) -> bool {
        self.health
            .stall(g, p)
            .is_some_and(|x| x.member == *id && x.seen_at >= x.moved_at + TURN_MS)
    }

    pub fn findings(&self, g: &Group) -> Findings {
        let failing = self.health.failures(g).count();
        let (doubts, probes) = (self.doubts(g), self.probes(g));
        let mut findings = Findings { doubts, failing, probes, ..Findings::default() };
        let (working, idle): (Vec<_>, Vec<_>) =
            g.members.iter().partition(|(_, m)| self.health.works(g, m));
        for (id, m) in idle {
            if !working.is_empty() && m.statements().is_some_and(|s| !s.given_up.is_empty()) {
                findings.idle.insert(id.clone());
            }
            let has = |state| m.upcoming.iter().any(|(_, x, _)| x.state == state);
            let has_failed = has(Readiness::Failed) || self.health.postponed.contains_key(id);
            if has_failed && !has(Readiness::Prepared) {
                findings.unprepared.insert(id.clone());
            }
        }
        findings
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
        let Health { respected, starts, .. } = &self.health;
        let probe = starts.probe.as_ref().and_then(|(p, _)| self.health.stall(g, p));
        !g.target_inputs.passed_over.is_empty()
            && respected.as_ref().is_none_or(|(findings, _)| findings.probes == Some(0))
            && probe.is_none_or(|stall| stall.error.is_none())
    }

    /// If every member with partitions works, and has given up one that works again, the members have
    /// failed together and have recovered. Returns when the last of those give-ups ends.
    pub fn outage_end(&self, g: &Group) -> Option<u64> {
        let mut owners = g.members.values().filter(|m| !m.assigned.is_empty());
        let end = |m: &Member| {
            let given_up = &m.statements().filter(|_| self.health.works(g, m))?.given_up;
            let recovered = given_up.iter().filter(|(p, _)| self.health.stall(g, p).is_none());
            recovered.map(|(_, x)| x.until_ms).max()
        };
        owners.try_fold(0, |last, m| Some(end(m)?.max(last))).filter(|_| g.members.len() > 1)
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
        for (id, m) in &g.members {
            let counted = m.statements().into_iter().flat_map(|s| &s.given_up).filter(|(p, _)| {
                let fails_elsewhere = health.stall(g, p).is_some_and(|stall| stall.is_widespread);
                g.is_assignable(p) && !g.targets(id, p) && !fails_elsewhere
            });
            let mut ends: Vec<u64> = counted.map(|(_, x)| x.until_ms).collect();
            let doubt_ms = (DOUBT_MS * ends.len() as u64).min(GIVEN_UP_MS);
            ends.retain(|until_ms| self.time_ms + GIVEN_UP_MS < until_ms + doubt_ms);
            if !ends.is_empty() {
                let doubt = if works(m) && ends.len() == 1 { Doubt::Failed } else { Doubt::Broken };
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
