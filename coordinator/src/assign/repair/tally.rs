//! The units that the repair places, and what each member has so far. Members are numbered as in the
//! [`GroupSpec`](crate::assign::spec::GroupSpec), followed by the draining ones.

use super::Proposal;
use crate::{
    assign::{constraints::Constraints, id_mapping, spec::UNASSIGNED},
    health::{Cohort, Doubt},
    types::ids::*,
};
use std::collections::{BTreeMap, BTreeSet};

/// The most members with the same traits that are examined for a unit.
const EXAMINED_MAX: usize = 64;
/// A cost is a fixed-point number. With this scale, unequal ratios of load to capacity stay unequal.
const COST_SCALE: u128 = 1 << 44;
/// No load of 64 bits costs this much.
const ABOVE_ALL_COSTS: u128 = 1 << 120;

/// A partition.
pub struct Part {
    pub p: Partition,
    pub index: usize,
    pub weight: u64,
    /// The assignor's choice.
    pub wanted: usize,
    /// Its member in the previous target, with planned moves done.
    pub previous: Option<usize>,
    /// The member that works on it.
    pub working: Option<usize>,
    /// The owner, if it needs room to keep the partition while a successor prepares.
    pub reserved: Option<usize>,
    pub is_failing: bool,
    /// It is failing, and has failed on several members.
    pub is_widespread: bool,
    pub cohort: Option<Cohort>,
}

/// Partitions that move together.
pub type Unit<'a> = &'a [Part];

/// The partitions that count towards a cost. Healthy units are balanced among themselves, and failing
/// units fill the gaps, so that the group is even when they recover.
#[derive(Clone, Copy, PartialEq)]
pub enum Scale {
    Healthy,
    All,
}

impl Scale {
    pub const BOTH: [Scale; 2] = [Scale::Healthy, Scale::All];

    pub fn of(unit: Unit) -> Scale {
        if unit.iter().all(|x| x.is_failing) { Scale::All } else { Scale::Healthy }
    }

    pub fn weigh(self, unit: Unit) -> u64 {
        unit.iter().filter(|x| self == Scale::All || !x.is_failing).map(|x| x.weight).sum()
    }
}

/// A member.
#[derive(Clone)]
pub struct Candidate<'a> {
    pub id: &'a MemberId,
    pub traits: Traits,
    pub room: usize,
    /// By [`Scale`].
    loads: [u64; 2],
}

/// What decides, besides its load, whether a member gets a unit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Traits {
    pub capacity: u32,
    pub prepares: bool,
    pub doubt: Option<Doubt>,
    is_idle: bool,
}

/// The members with room, ordered by load.
type Ranking = BTreeMap<Traits, BTreeSet<(u64, usize)>>;

#[derive(Clone, Default)]
pub struct Tally<'a> {
    pub members: Vec<Candidate<'a>>,
    /// By [`Scale`].
    open: [Ranking; 2],
    suspects: BTreeMap<(Cohort, usize), usize>,
}

impl<'a> Tally<'a> {
    /// An empty tally, and the partitions that have subscribers.
    pub fn new(constraints: &Constraints<'a>, proposal: &Proposal) -> (Self, Vec<Part>) {
        let (g, input, mut tally) = (constraints.group, constraints.input, Tally::default());
        let draining =
            g.members.iter().filter(|(id, m)| m.stays() && !input.subscriptions.contains_key(id));
        for (m, id) in input.subscriptions.keys().chain(draining.map(|(id, _)| id)).enumerate() {
            let traits = Traits {
                capacity: proposal.costs.capacities.get(m).copied().unwrap_or(0),
                prepares: g.members.get(id).is_some_and(|m| m.profile.prepares),
                doubt: constraints.findings.doubts.get(id).copied(),
                is_idle: constraints.findings.idle.contains(id),
            };
            let room = input.maximums.get(id).copied().unwrap_or(usize::MAX);
            tally.members.push(Candidate { id, traits, room, loads: [0; 2] });
        }
        let numbers: BTreeMap<&MemberId, usize> =
            tally.members.iter().map(|s| s.id).zip(0..).collect();
        let is_staged = tally.members.iter().any(|s| s.traits.prepares);
        let member = |m: u32| (m != UNASSIGNED).then_some(m as usize);
        let mut parts = Vec::new();
        for (index, p) in id_mapping::partitions(input).enumerate() {
            let Some(wanted) = member(proposal.owners.0[index]) else { continue };
            let owner = constraints.owner(&p).map(|id| numbers[id]);
            let reserved = owner.filter(|m| is_staged && tally.members[*m].room > 0);
            reserved.into_iter().for_each(|m| tally.members[m].room -= 1);
            let drained = g.serving_member(&p).filter(|(_, m)| m.draining);
            parts.push(Part {
                previous: member(proposal.spec.previous()[index])
                    .or_else(|| numbers.get(drained?.0).copied()),
                weight: proposal.costs.weights[index].into(),
                is_failing: constraints.failure(&p).is_some(),
                is_widespread: constraints.failure(&p).is_some_and(|stall| stall.is_widespread),
                cohort: constraints.checkup.health.crashes.cohort(&p, constraints.checkup.now),
                p,
                index,
                wanted,
                working: owner,
                reserved,
            });
        }
        (0..tally.members.len()).for_each(|m| tally.change(m, &[], 0));
        (tally, parts)
    }

    pub fn has_room(&self, member: usize, unit: Unit) -> bool {
        room_needed(member, unit) <= self.members[member].room
    }

    /// The member's load with `extra`, relative to its capacity. Without capacity, any load is above
    /// all others.
    pub fn cost(&self, member: usize, scale: Scale, extra: Unit) -> u128 {
        let load = u128::from(self.members[member].loads[scale as usize] + scale.weigh(extra));
        match u128::from(self.members[member].traits.capacity) {
            0 if load > 0 => ABOVE_ALL_COSTS + load,
            capacity => load * COST_SCALE / capacity.max(1),
        }
    }

    /// How many of the member's keys are suspected together with the unit.
    pub fn suspects(&self, member: usize, unit: Unit) -> usize {
        unit.iter().filter_map(|x| self.suspects.get(&(x.cohort?, member))).sum()
    }

    /// Adds the unit to the member with `sign` 1, and removes it with -1.
    pub fn change(&mut self, index: usize, unit: Unit, sign: isize) {
        let member = &mut self.members[index];
        member.room = member.room.saturating_add_signed(-sign * room_needed(index, unit) as isize);
        for scale in Scale::BOTH {
            let open = self.open[scale as usize].entry(member.traits).or_default();
            let load = &mut member.loads[scale as usize];
            open.remove(&(*load, index));
            *load = load.saturating_add_signed(sign as i64 * scale.weigh(unit) as i64);
            open.extend((member.room > 0).then_some((*load, index)));
        }
        for cohort in unit.iter().filter_map(|x| x.cohort) {
            let count = self.suspects.entry((cohort, index)).or_default();
            *count = count.saturating_add_signed(sign);
        }
    }

    /// The members with room that may be the best for a unit: those that it has a tie to, and among those
    /// with the same traits the least loaded, up to the first that has no objection.
    pub fn candidates(&self, constraints: &Constraints, unit: Unit) -> Vec<usize> {
        let tied = unit.iter().flat_map(|x| [x.previous, x.working, Some(x.wanted)]).flatten();
        let mut found: Vec<usize> = tied.filter(|m| self.has_room(*m, unit)).collect();
        let fits = |m: &usize| {
            self.has_room(*m, unit)
                && unit.iter().all(|x| constraints.input.subscribes(self.members[*m].id, &x.p))
        };
        for open in self.open[Scale::of(unit) as usize].values() {
            for m in open.iter().map(|(_, m)| *m).filter(fits).take(EXAMINED_MAX) {
                found.push(m);
                let accepts =
                    unit.iter().all(|x| constraints.input.accepts(self.members[m].id, &x.p));
                if accepts && self.suspects(m, unit) == 0 {
                    break;
                }
            }
        }
        found
    }
}

fn room_needed(member: usize, unit: Unit) -> usize {
    unit.iter().filter(|x| x.reserved != Some(member)).count()
}
