//! The assignor `load`: balances members by the measured load of their partitions.
//!
//! Free partitions, the largest first, go to the member with the lowest resulting load. Then `rule`
//! makes the moves that pay. Without any measurement, the target is that of `weighted`.

mod rule;

use super::{
    AssignmentInput, Assignor,
    constraints::Constraints,
    id_mapping,
    preferences::Loads,
    spec::{GroupSpec, Owners, UNASSIGNED},
    weighted::Weighted,
};
use crate::{
    command::{LoadMove, Moved},
    health::{Checkup, age_ms},
    load::{Measured, Row, Shares},
    types::{ids::*, load::*, state::Group},
};
use rule::{Candidate, Move, Receiver, Rule};
use std::collections::BTreeMap;

/// A member that has joined within this time gets only free partitions, ms: in a deployment, those
/// of the next member that stops.
const WAIT_MS: u64 = 45_000;
/// Until this time after its join, moves to a member are cheap.
const FILL_MS: u64 = 80_000;
/// The part of the price for a move to such a member, or to the partition's standby.
const CHEAP: f32 = 0.2;
/// The part of its limit that a Kafka consumer gets, so that it works its lag off.
const HEADROOM: f32 = 0.8;
/// A load has collapsed if it is below this part of its usual level.
const COLLAPSED: f32 = 0.1;
/// `weighted` counts in integers: this is a mean partition, and a mean capacity.
const SCALE: f32 = 1_024.0;

pub struct Load;

impl Assignor for Load {
    fn name(&self) -> &'static str {
        LOAD_ASSIGNOR
    }
    fn uses_loads(&self) -> bool {
        true
    }
    fn assign(&self, group: &GroupSpec) -> Owners {
        Weighted.assign(group)
    }
    fn uses_measurements(&self) -> bool {
        true
    }
    fn has_moves_left(&self, group: &GroupSpec, owners: &Owners) -> bool {
        Weighted.has_moves_left(group, owners)
    }
}

/// The measurements that a target is computed from.
#[derive(Clone, Debug, Default)]
pub struct Measurements {
    pub measured: Measured,
    pub wall_ms: u64,
    pub checkup: Checkup,
}

/// A group with its loads, in the numbers of its [`GroupSpec`].
pub struct Weighed<'a> {
    group: &'a Group,
    input: &'a AssignmentInput,
    measurements: &'a Measurements,
    pub partitions: Vec<Partition>,
    ids: Vec<LoadId>,
    pub members: Vec<&'a MemberId>,
    /// Relative to the mean. 0 for a member that takes nothing.
    pub capacities: Vec<f32>,
    pub shares: Shares,
}

/// What the assignor has decided, besides the owners.
#[derive(Clone, Debug, Default)]
pub struct Explanation {
    pub moves: Vec<LoadMove>,
    /// The best moves that do not pay.
    pub unpaid: Vec<LoadMove>,
}

impl<'a> Weighed<'a> {
    /// None if nothing is known of the group's load.
    pub fn of(group: &'a Group, input: &'a AssignmentInput, of: &'a Measurements) -> Option<Self> {
        let partitions: Vec<Partition> = id_mapping::partitions(input).collect();
        let weight = |p| input.weights.get(p).map_or(1, |weight| (*weight).max(1));
        let weighted: Vec<_> =
            partitions.iter().map(|p| (LoadId::of(group, p), weight(p))).collect();
        let members: Vec<&MemberId> = input.subscriptions.keys().collect();
        let stated = |m: &&MemberId| input.capacities.get(*m).map_or(1.0, |c| *c as f32);
        let mut capacities: Vec<f32> = members.iter().map(stated).collect();
        let count = capacities.iter().filter(|c| **c > 0.0).count();
        if count == 0 || partitions.is_empty() {
            return None;
        }
        let history = &of.measured.history;
        let shares = Shares::of(history, group.target_inputs.load.as_deref(), &weighted, count)?;
        let limits: Vec<Option<f32>> = members.iter().map(|m| history.limit_of(m)).collect();
        apply_limits(&mut capacities, &limits, shares.recent.iter().sum());
        let mean = capacities.iter().sum::<f32>() / count as f32;
        capacities.iter_mut().for_each(|c| *c /= mean);
        let ids = weighted.into_iter().map(|(id, _)| id).collect();
        Some(Self { group, input, measurements: of, partitions, ids, members, capacities, shares })
    }

    /// The member of each partition in the previous target, with planned moves done.
    pub fn present_owners(&self) -> Vec<Option<usize>> {
        let spec = id_mapping::spec(self.input);
        spec.previous().iter().map(|m| (*m != UNASSIGNED).then_some(*m as usize)).collect()
    }

    /// The load of each member, relative to its capacity.
    pub fn member_rows(&self, owners: impl Iterator<Item = Option<usize>>) -> Vec<Row> {
        let mut rows = vec![Row::map(self.shares.weights, |_| 0.0); self.members.len()];
        for (row, m) in self.shares.rows.iter().zip(owners).filter_map(|(r, m)| Some((r, m?))) {
            let capacity = if self.capacities[m] > 0.0 { self.capacities[m] } else { 1.0 };
            rows[m].iter_mut().zip(row).for_each(|(sum, x)| *sum += x / capacity);
        }
        rows
    }

    /// For each member, whether it seems to have stopped working: the load of several of its
    /// partitions, and their sum, has collapsed while the others carry on. It only looks idle, so it
    /// must not get more. `present` is the load of each partition.
    pub fn stalled(&self, owners: &[Option<usize>], present: &[f32]) -> Vec<bool> {
        let mut sums = vec![(0.0, 0.0, 0); self.members.len()];
        let loads = owners.iter().zip(present.iter().zip(&self.shares.loads));
        for (m, (now, usual)) in loads.filter_map(|(m, x)| Some(((*m)?, x))) {
            let (a, b, collapsed) = sums[m];
            sums[m] = (a + now, b + usual, collapsed + usize::from(*now < COLLAPSED * usual));
        }
        let (all_now, all_usual) = sums.iter().fold((0.0, 0.0), |(a, b), x| (a + x.0, b + x.1));
        // The records that arrive in a Kafka partition do not depend on its consumer.
        let is_reported = self.shares.unit != LoadUnit::Records;
        let is_stalled = |(now, usual, collapsed): (f32, f32, usize)| {
            let others_work = all_now - now > 0.5 * (all_usual - usual);
            is_reported && collapsed >= 2 && now < COLLAPSED * usual && others_work
        };
        sums.into_iter().map(is_stalled).collect()
    }

    /// What a new leader will know.
    pub(super) fn recorded(&self) -> RecordedLoad {
        let loads = self.ids.iter().copied().zip(self.shares.loads.iter().copied());
        RecordedLoad::new(self.shares.unit, loads.collect())
    }

    /// Also returns the measured costs.
    pub(super) fn assign(
        &self,
        spec: &GroupSpec,
        constraints: &Constraints,
    ) -> (Owners, Loads, Explanation) {
        let sizes: Vec<f32> = self.shares.rows.iter().map(|row| self.shares.mean(row)).collect();
        let mean_size = sizes.iter().sum::<f32>() / sizes.len() as f32;
        let costs = Loads {
            weights: sizes.iter().map(|s| ((s / mean_size * SCALE) as u32).max(1)).collect(),
            capacities: self.capacities.iter().map(|c| (c * SCALE).ceil() as u32).collect(),
            moves_max: 0,
        };
        let mut owners = self.place_free(spec, costs.clone());
        if !self.shares.is_measured {
            return (owners, costs, Explanation::default());
        }
        let numbers: BTreeMap<&MemberId, u32> = self.members.iter().copied().zip(0..).collect();
        let price = self.group.config.move_price.0 as f32 / 100.0;
        let candidates = self.candidates(spec, &numbers, &sizes, mean_size, price);
        let present: Vec<_> =
            owners.0.iter().map(|m| (*m != UNASSIGNED).then_some(*m as usize)).collect();
        let mut receivers = self.receivers(constraints);
        let stalled = self.stalled(&present, &self.shares.newest);
        receivers.iter_mut().zip(stalled).for_each(|(r, is_stalled)| r.takes &= !is_stalled);
        let rows = self.member_rows(present.into_iter());
        let mut rule = Rule::new(spec, &self.shares, candidates, receivers, rows, &owners);
        let moves = rule.improve(self.input.moves_max.unwrap_or(usize::MAX));
        moves.iter().for_each(|x| owners.0[x.partition] = x.to);
        let named =
            |all: Vec<Move>| all.iter().map(|x| self.named(x, sizes[x.partition])).collect();
        (owners, costs, Explanation { moves: named(moves), unpaid: named(rule.unpaid()) })
    }

    fn place_free(&self, spec: &GroupSpec, loads: Loads) -> Owners {
        let keeps = |(p, m): (&Partition, &u32)| {
            let can = |id| self.capacities[*m as usize] > 0.0 && self.input.accepts(id, p);
            if self.members.get(*m as usize).is_some_and(|id| can(id)) { *m } else { UNASSIGNED }
        };
        let previous = self.partitions.iter().zip(spec.previous()).map(keeps).collect();
        let spec = spec.clone().with_previous(previous).and_then(|s| s.with_loads(loads));
        Weighted.assign(&spec.expect("the lists have the lengths of this group"))
    }

    fn candidates(
        &self,
        spec: &GroupSpec,
        numbers: &BTreeMap<&MemberId, u32>,
        sizes: &[f32],
        mean_size: f32,
        price: f32,
    ) -> Vec<Candidate> {
        let mut prepared: BTreeMap<&Partition, (u32, bool)> = BTreeMap::new();
        let mut given_up: BTreeMap<&Partition, Vec<u32>> = BTreeMap::new();
        for (id, number) in numbers {
            for (p, _, is_standby) in self.group.members[*id].upcoming.iter() {
                let entry = prepared.entry(p).or_insert((UNASSIGNED, false));
                if is_standby { entry.0 = *number } else { entry.1 = true }
            }
            let own = self.input.given_up.get(*id).into_iter().flatten();
            own.for_each(|p| given_up.entry(p).or_default().push(*number));
        }
        let topics = (0..spec.topics() as u32).flat_map(|t| spec.of_topic(t).map(move |i| (i, t)));
        let candidate = |(i, topic): (usize, u32)| {
            let p = &self.partitions[i];
            let left = self.measurements.measured.left.get(&self.ids[i]);
            let mut barred = given_up.remove(p).unwrap_or_default();
            barred.extend(left.and_then(|(m, _)| numbers.get(m)));
            let (standby, is_moving) = prepared.get(p).copied().unwrap_or((UNASSIGNED, false));
            let price = price * rule::price(sizes[i], mean_size);
            Candidate { topic, size: sizes[i], price, standby, barred, is_moving }
        };
        topics.map(candidate).collect()
    }

    fn receivers(&self, constraints: &Constraints) -> Vec<Receiver> {
        // After a restore, revisions are ahead of the clock. Such members count as old.
        let wall_ms = self.measurements.wall_ms;
        let age =
            |m: &MemberId| age_ms(self.group.members[m].joined_at, wall_ms).unwrap_or(u64::MAX);
        let newcomers = self.members.iter().filter(|m| age(m) < WAIT_MS).count();
        let may_wait = 4 * newcomers <= self.members.len();
        let receiver = |(m, capacity): (&&MemberId, &f32)| Receiver {
            capacity: *capacity,
            takes: *capacity > 0.0 && !(may_wait && age(m) < WAIT_MS) && constraints.is_trusted(m),
            rate: if age(m) < FILL_MS { CHEAP } else { 1.0 },
            max: self.input.maximums.get(*m).copied().unwrap_or(usize::MAX),
        };
        self.members.iter().zip(&self.capacities).map(receiver).collect()
    }

    fn named(&self, planned: &Move, size: f32) -> LoadMove {
        let member = |m: u32| Some(self.members[m as usize]);
        let moved = Moved::new(
            self.group,
            &self.partitions[planned.partition],
            member(planned.from),
            member(planned.to),
        );
        let per = |m: u32| size / self.capacities[m as usize];
        let (from, to) = (
            (planned.from_load, planned.from_load - per(planned.from)),
            (planned.to_load, planned.to_load + per(planned.to)),
        );
        LoadMove {
            moved,
            size,
            from,
            to,
            gain_percent: (100.0 * planned.gain / planned.price) as u32,
        }
    }
}

/// Gives all members equal parts of the load, but none more than its limit allows. If the limits are
/// too low for that, the parts are in their ratio.
fn apply_limits(capacities: &mut [f32], limits: &[Option<f32>], total: f32) {
    let mut limited: Vec<f32> = limits.iter().flatten().map(|limit| HEADROOM * limit).collect();
    if limited.is_empty() || total <= 0.0 {
        return;
    }
    limited.sort_unstable_by(f32::total_cmp);
    let (mut rest, mut members) = (total, capacities.len());
    for most in limited {
        if most < rest / members as f32 {
            (rest, members) = (rest - most, members - 1);
        }
    }
    let level = if members > 0 { rest / members as f32 } else { f32::INFINITY };
    for (capacity, limit) in capacities.iter_mut().zip(limits).filter(|(c, _)| **c > 0.0) {
        *capacity = limit.map_or(level, |limit| level.min(HEADROOM * limit));
    }
}
