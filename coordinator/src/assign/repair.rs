//! Repairs an assignor's result that violates a constraint, by the assignor's own cost and unit.
//!
//! Units stay where they are if they may, and the others go to the most suitable member. Then units
//! move as long as that lowers the higher of two costs. The assignor's own moves for balance are
//! only a preference: they assume a result that the group cannot have, so following them would move
//! working partitions with every target.

mod tally;

use super::{
    Assignment,
    constraints::{Access, Constraints},
    id_mapping,
    preferences::{Loads, Zones},
    spec::{GroupSpec, Owners},
};
use crate::{health::Doubt, types::state::TargetInputs};
use std::{cmp::Reverse, collections::BTreeSet};
use tally::{Part, Scale, Tally, Unit};

/// Every move lowers the higher of two costs, so the passes end in any case; this limits the time.
const PASSES_MAX: usize = 64;

/// An assignor's result, and what it optimizes.
pub(super) struct Proposal<'a> {
    pub spec: &'a GroupSpec,
    pub owners: Owners,
    pub costs: Loads,
    pub zones: Option<&'a Zones>,
    /// The assignor has weighed each move against its price, so the repair adds none for balance.
    pub is_priced: bool,
}

/// Returns the target, and notes in `inputs` what it leaves undone.
pub(super) fn repair(
    constraints: &mut Constraints,
    proposal: &Proposal,
    inputs: &mut TargetInputs,
) -> Assignment {
    if constraints.are_absent() {
        return id_mapping::named(constraints.input, &proposal.owners);
    }
    let is_held_back = |id: &&_| {
        let has_given_up = constraints.input.given_up.contains_key(*id);
        has_given_up || !constraints.findings.probes.is_empty() || !constraints.is_trusted(id)
    };
    inputs.passed_over =
        constraints.input.subscriptions.keys().filter(is_held_back).cloned().collect();
    let (tally, mut parts) = Tally::new(constraints, proposal);
    let input = constraints.input;
    // Only topics with equal partition counts are co-partitioned.
    let unit_of = |x: &Part| match constraints.keeps_numbers_together {
        true => (x.p.partition as usize, input.topics[input.topic_of(&x.p)], x.wanted),
        false => (x.index, 0, 0),
    };
    parts.sort_by_cached_key(unit_of);
    let units: Vec<Unit> = parts.chunk_by(|a, b| unit_of(a) == unit_of(b)).collect();
    let start = |keeps_plans| Repair {
        constraints: constraints.clone(),
        proposal,
        placed: vec![Vec::new(); tally.members.len()],
        tally: tally.clone(),
        unplaced: Vec::new(),
        keeps_plans,
        moves: 0,
        has_moves_left: false,
    };
    if start(true).is_needless(&units) {
        return id_mapping::named(constraints.input, &proposal.owners);
    }
    let mut repair = start(true).run(&units);
    if !repair.unplaced.is_empty()
        && repair.parts().any(|(m, x)| x.reserved.is_some_and(|o| o != m))
    {
        repair = start(false).run(&units);
    }
    repair.note_undone(inputs);
    let named = repair.tally.members.iter().zip(&repair.placed).filter_map(|(member, units)| {
        let own = units.iter().copied().flatten().map(|x| x.p.clone()).collect();
        (!units.is_empty() || constraints.input.subscriptions.contains_key(member.id))
            .then(|| (member.id.clone(), own))
    });
    let target = named.collect();
    *constraints = repair.constraints;
    target
}

struct Repair<'a, 'b> {
    constraints: Constraints<'a>,
    proposal: &'b Proposal<'b>,
    tally: Tally<'a>,
    /// The units of each member.
    placed: Vec<Vec<Unit<'b>>>,
    unplaced: Vec<Unit<'b>>,
    /// A planned move takes room at two members. If room is short, idle units get it first.
    keeps_plans: bool,
    /// The units that have left their previous members for balance.
    moves: usize,
    has_moves_left: bool,
}

/// The order in which units get room.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    Stays,
    Moves,
    IsSplit,
    IsNew,
    /// It can stay with its draining member.
    IsDrained,
    IsGivenUp,
}

fn is_previous(member: usize, unit: Unit) -> bool {
    unit.iter().any(|x| x.previous == Some(member))
}

fn is_working(member: usize, unit: Unit) -> bool {
    unit.iter().any(|x| x.working == Some(member))
}

impl<'b> Repair<'_, 'b> {
    fn is_needless(&mut self, units: &[Unit]) -> bool {
        units.iter().all(|unit| {
            let m = unit[0].wanted;
            let fits = self.tally.has_room(m, unit) && self.access(m, unit) == Access::Yes;
            self.tally.change(m, unit, 1);
            fits && unit.iter().all(|x| !x.is_failing && x.cohort.is_none())
        })
    }

    fn run(mut self, units: &[Unit<'b>]) -> Self {
        let mut units: Vec<_> = units.iter().map(|unit| (*unit, self.home(unit))).collect();
        units.sort_by_cached_key(|(unit, home)| self.turn(unit, *home));
        for (unit, home) in units {
            match home
                .filter(|m| self.tally.has_room(*m, unit) && self.access(*m, unit) == Access::Yes)
            {
                Some(m) => self.put(m, unit),
                None => self.place(unit),
            }
        }
        for _ in 0..PASSES_MAX {
            if self.proposal.is_priced
                || Scale::BOTH.map(|scale| self.even_out(scale)) == [false; 2]
            {
                break;
            }
        }
        self.make_room();
        self
    }

    /// A partition that fails everywhere does not drag the rest of its unit along.
    fn access(&self, index: usize, unit: Unit) -> Access {
        let member = &self.tally.members[index];
        // Such a member loses its units by evening out, which respects the limit on moves.
        let has_capacity =
            member.traits.capacity > 0 || is_previous(index, unit) && !self.proposal.is_priced;
        let rank = |x: &Part| (x.is_widespread, x.working.is_none());
        let is_hopeless = |x: &Part| x.is_widespread && unit.iter().any(|y| rank(y) < rank(x));
        let of_part = |x: &Part| match self.constraints.access(member.id, &x.p, has_capacity) {
            access if access != Access::Never && is_hopeless(x) => Access::Yes,
            access => access,
        };
        unit.iter().map(of_part).max().unwrap_or(Access::Never)
    }

    fn is_far(&self, member: usize, unit: Unit) -> bool {
        let zones = self.proposal.zones.filter(|zones| member < zones.of_member.len());
        zones.is_some_and(|zones| !zones.near(member as u32, unit[0].index))
    }

    /// Where the unit goes regardless of costs. The assignor's move stands if its reason is a zone or
    /// a price.
    fn home(&self, unit: Unit) -> Option<usize> {
        // A failing partition may have gone to its standby, and the others do not follow.
        let parts = || unit.iter().filter(|x| !x.is_failing).chain(unit);
        let (wanted, previous) = (unit[0].wanted, parts().find_map(|x| x.previous));
        let owner = parts().find_map(|x| x.working);
        let is_nearer =
            !self.is_far(wanted, unit) && previous.is_some_and(|m| self.is_far(m, unit));
        let stands = is_nearer || self.proposal.is_priced && previous.is_some();
        let moves = [stands.then_some(wanted), previous].into_iter();
        let homes = moves.filter(|_| self.keeps_plans || owner.is_none()).chain([owner]);
        homes.flatten().find(|m| self.access(*m, unit) == Access::Yes)
    }

    /// The order in which units get room. One that has a member does not lose its place to one that
    /// has none or is split, unless it is given up. One of a draining member can stay there.
    fn turn(&self, unit: Unit, home: Option<usize>) -> impl Ord + use<> {
        let places = || unit.iter().map(|x| x.working.or(x.previous));
        let is_given_up = |x: &Part| {
            let is_wanted =
                |m: usize| self.constraints.input.accepts(self.tally.members[m].id, &x.p);
            x.is_failing && x.working.is_none() && !x.previous.is_some_and(is_wanted)
        };
        let claim = match places().flatten().next() {
            _ if unit.iter().all(is_given_up) => Claim::IsGivenUp,
            Some(_) if places().all(|m| m == home) => Claim::Stays,
            Some(m) if self.access(m, unit) == Access::Draining && home.is_none() => {
                Claim::IsDrained
            }
            Some(m) if places().all(|place| place == Some(m)) => Claim::Moves,
            Some(_) => Claim::IsSplit,
            None => Claim::IsNew,
        };
        let is_cleared = unit.iter().all(|x| x.cohort.is_none());
        let heaviest_first = Reverse(Scale::BOTH.map(|scale| scale.weigh(unit)));
        (claim, home.is_none(), is_cleared, heaviest_first)
    }

    fn put(&mut self, member: usize, unit: Unit<'b>) {
        debug_assert!(
            self.tally.has_room(member, unit) && self.access(member, unit) != Access::Never
        );
        let to = self.constraints.group.members.get(self.tally.members[member].id);
        if let Some(to) = to.filter(|to| !to.profile.prepares) {
            unit.iter().for_each(|x| _ = self.constraints.try_stop(to, &x.p));
        }
        self.tally.change(member, unit, 1);
        self.placed[member].push(unit);
    }

    /// Orders members that suit the unit equally well.
    fn preference(&self, member: usize, unit: Unit) -> impl Ord + use<> {
        let cost = self.tally.cost(member, Scale::of(unit), unit);
        // Members that have all given the unit up take turns.
        let given_up_until =
            self.constraints.given_up_until(self.tally.members[member].id, &unit[0].p);
        let turn = given_up_until.filter(|_| !is_previous(member, unit));
        let disruption =
            (!is_previous(member, unit), !is_working(member, unit), member != unit[0].wanted);
        (self.is_far(member, unit), cost, turn, disruption, member)
    }

    /// A unit that fits nowhere is split, so that its partitions have owners.
    fn place(&mut self, unit: Unit<'b>) {
        let ranked = self.tally.candidates(&self.constraints, unit).into_iter().map(|m| {
            let stops_work = !is_working(m, unit);
            let is_distrusted = self.tally.members[m].traits.doubt > Some(Doubt::Failed);
            let disruption = (stops_work, is_distrusted, !is_previous(m, unit));
            let suspects = self.tally.suspects(m, unit);
            (self.access(m, unit), disruption, suspects, self.preference(m, unit), m)
        });
        match ranked.min().filter(|(access, ..)| *access != Access::Never) {
            Some((.., m)) => self.put(m, unit),
            None if unit.len() > 1 => {
                let had_room = unit.iter().any(|x| x.previous.is_some());
                for part in unit.chunks(1) {
                    // What was left over before waits until the other split units have their room.
                    match had_room && part[0].previous.is_none() {
                        true => self.unplaced.push(part),
                        false => self.place(part),
                    }
                }
            }
            None => self.unplaced.push(unit),
        }
    }

    /// The best other member that suits the unit better, or equally well at a cost below `limit`.
    fn receiver(&self, from: usize, unit: Unit, limit: u128) -> Option<usize> {
        let access = self.access(from, unit);
        let is_better = |m: usize| access != Access::Yes && self.access(m, unit) < access;
        let suits = |m: &usize| {
            *m != from
                && self.tally.cost(*m, Scale::of(unit), unit) < limit
                && self.tally.suspects(*m, unit) < self.tally.suspects(from, unit).max(1)
                && self.access(*m, unit) <= access.min(Access::NoCapacity)
        };
        let candidates = self.tally.candidates(&self.constraints, unit).into_iter();
        candidates.filter(|m| suits(m) || is_better(*m)).min_by_key(|m| self.preference(*m, unit))
    }

    /// Offers each unit once, always one of the member with the highest cost. Returns whether any has
    /// moved.
    fn even_out(&mut self, scale: Scale) -> bool {
        let mut offers: Vec<Vec<Unit>> = Vec::new();
        for m in 0..self.placed.len() {
            // A failing unit stays with an owner that has not failed at it: it may have recovered.
            let is_offered = |u: &mut Unit| {
                Scale::of(u) == scale && (scale == Scale::Healthy || !is_working(m, u))
            };
            let mut own: Vec<_> = self.placed[m].extract_if(.., is_offered).collect();
            // The last is offered first.
            own.sort_by_cached_key(|u| {
                // Otherwise a deployment that kills one member after another piles strikes on a key.
                let suspicion = u.iter().filter_map(|x| x.cohort).max();
                let is_loose = (!is_previous(m, u), !is_working(m, u), suspicion);
                (self.is_far(m, u), is_loose, scale.weigh(u), u[0].wanted != m)
            });
            offers.push(own);
        }
        let rank = |tally: &Tally, m: usize, own: &[Unit]| {
            own.last()
                .map(|u| (tally.cost(m, scale, &[]), !is_previous(m, u), !is_working(m, u), m))
        };
        let mut senders: BTreeSet<_> =
            offers.iter().enumerate().filter_map(|(m, own)| rank(&self.tally, m, own)).collect();
        let mut has_moved = false;
        while let Some((.., from)) = senders.pop_last()
            && let Some(unit) = offers[from].pop()
        {
            let to = self.receiver(from, unit, self.tally.cost(from, scale, &[]));
            let is_limited = is_previous(from, unit) && self.moves >= self.proposal.costs.moves_max;
            self.has_moves_left |= to.is_some() && is_limited;
            match to.filter(|_| !is_limited) {
                Some(to) => {
                    self.moves += usize::from(is_previous(from, unit));
                    self.tally.change(from, unit, -1);
                    self.put(to, unit);
                    has_moved = true;
                }
                None => self.placed[from].push(unit),
            }
            senders.extend(rank(&self.tally, from, &offers[from]));
        }
        has_moved
    }

    /// With differing subscriptions, a full member can pass a unit on to take one that is left over.
    fn make_room(&mut self) {
        let mut exhausted = BTreeSet::new();
        for unit in std::mem::take(&mut self.unplaced) {
            let from = unit[0].wanted;
            if self.tally.candidates(&self.constraints, unit).is_empty()
                && !exhausted.contains(&from)
            {
                let mut own = self.placed[from].iter().enumerate().rev();
                match own.find_map(|(at, u)| Some((at, self.receiver(from, u, u128::MAX)?))) {
                    Some((at, to)) => {
                        let passed = self.placed[from].swap_remove(at);
                        self.tally.change(from, passed, -1);
                        self.put(to, passed);
                    }
                    None => _ = exhausted.insert(from),
                }
            }
            self.place(unit);
        }
        std::mem::take(&mut self.unplaced).into_iter().for_each(|unit| self.place(unit));
    }

    fn parts(&self) -> impl Iterator<Item = (usize, &Part)> {
        let members = self.placed.iter().enumerate();
        members.flat_map(|(m, units)| units.iter().copied().flatten().map(move |x| (m, x)))
    }

    /// Whether a full member has room again when its planned moves are done.
    fn has_reserved_room(&self) -> bool {
        let is_full = |m: usize| self.tally.members[m].room == 0;
        self.parts().any(|(m, x)| x.reserved.is_some_and(|owner| owner != m && is_full(owner)))
    }

    fn note_undone(&self, inputs: &mut TargetInputs) {
        inputs.unplaced = self.unplaced.len() as u64;
        inputs.moves_left = self.has_moves_left || self.has_reserved_room();
        // An even group may not stay even when its failures and suspicions end.
        let troubled = self.parts().filter(|(_, x)| x.is_failing || x.cohort.is_some());
        inputs.passed_over.extend(troubled.map(|(m, _)| self.tally.members[m].id.clone()));
    }
}
