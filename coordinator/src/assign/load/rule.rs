//! A partition moves when the move would already have paid for itself.
//!
//! A member's *strain* grows with the square of its distance from the knee. The *gain* of a move is
//! how much lower the strain of both members would have been over the history. So a large difference
//! moves partitions soon, a small one only if it lasts, and partitions that peak together are
//! separated. Each move lowers the strain, so the moves end.
//!
//! After a *surge*, a member's calm past would count against every move, and its small partitions
//! would take minutes to pay. So the gain in the recent slots alone is enough, at a lower price.

use super::CHEAP;
use crate::{
    assign::spec::{GroupSpec, Owners},
    load::{RECENT_SLOTS, Row, Shares, dot},
};
use std::{
    array::from_fn,
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// In shares. Below the knee, strain counts only in part.
const KNEE: f32 = 1.1;
const BELOW: f32 = 0.25;
/// In a surge, the load of all recent slots is above this, and `SURGE_RISE` above the earlier mean.
const SURGE_LOAD: f32 = 1.2;
const SURGE_RISE: f32 = 0.35;
/// The part of the price for a move away from a member in a surge, and the largest partition that it
/// applies to. Larger ones pay in time, and moving them sooner would chase spikes.
const SURGE_RATE: f32 = 0.5;
const SURGE_SIZE_MAX: f32 = 0.33;
/// The members with the lowest pressure that are tried as receivers.
const RECEIVERS: usize = 4;
/// The largest partitions of a member that are tried.
const TRIED: usize = 256;
/// A move is not examined unless it may be better than the best one by this factor.
const BETTER: f32 = 1.01;
/// How often members without a paying move are tried again after others have moved partitions.
const PASSES_MAX: usize = 8;
/// The members whose best unpaid move is shown.
const UNPAID_MAX: usize = 5;

/// The price of a move: a part of the mean size, and of the partition's own.
pub fn price(size: f32, mean_size: f32) -> f32 {
    0.25 * mean_size + 0.04 * size
}

fn slope(u: f32) -> f32 {
    (u - KNEE).max(BELOW * (u - KNEE))
}

fn strain(u: f32) -> f32 {
    slope(u) * (u - KNEE) / 2.0
}

fn is_surge(load: &Row, shares: &Shares) -> bool {
    let slots = shares.weights.iter().filter(|weight| **weight > 0.0).count();
    let Some((recent, earlier)) = load[..slots].split_at_checked(RECENT_SLOTS) else {
        return false;
    };
    let least = recent.iter().copied().fold(f32::INFINITY, f32::min);
    let rise = least - earlier.iter().sum::<f32>() / earlier.len() as f32;
    !earlier.is_empty() && least > SURGE_LOAD && rise > SURGE_RISE
}

/// A partition.
pub struct Candidate {
    pub topic: u32,
    pub size: f32,
    pub price: f32,
    pub standby: u32,
    /// The members that it must not move to.
    pub barred: Vec<u32>,
    /// Its next owner prepares it, so it stays there.
    pub is_moving: bool,
}

/// A member.
pub struct Receiver {
    pub capacity: f32,
    pub takes: bool,
    /// The part of the price that a move to it costs.
    pub rate: f32,
    /// Its most partitions.
    pub max: usize,
}

pub struct Move {
    pub partition: usize,
    pub from: u32,
    pub to: u32,
    pub gain: f32,
    pub price: f32,
    /// The mean loads of both members before it.
    pub from_load: f32,
    pub to_load: f32,
}

pub struct Rule<'a> {
    spec: &'a GroupSpec,
    shares: &'a Shares,
    candidates: Vec<Candidate>,
    members: Vec<Receiver>,
    /// The load of each member relative to its capacity, and the weighted slope of its strain.
    loads: Vec<Row>,
    slopes: Vec<Row>,
    /// Whether each member was in a surge before the first move.
    surges: Vec<bool>,
    /// The partitions of each member that may still move, the largest last.
    movable: Vec<Vec<usize>>,
    counts: Vec<usize>,
    /// The members that take partitions, by pressure.
    receivers: BTreeSet<(i64, u32)>,
}

impl<'a> Rule<'a> {
    pub fn new(
        spec: &'a GroupSpec,
        shares: &'a Shares,
        candidates: Vec<Candidate>,
        members: Vec<Receiver>,
        loads: Vec<Row>,
        owners: &Owners,
    ) -> Self {
        let (mut movable, mut counts) = (vec![Vec::new(); members.len()], vec![0; members.len()]);
        for (p, m) in owners.0.iter().map(|m| *m as usize).enumerate() {
            let Some(member) = members.get(m) else { continue };
            counts[m] += 1;
            if !candidates[p].is_moving && member.capacity > 0.0 {
                movable[m].push(p);
            }
        }
        for own in &mut movable {
            own.sort_by(|a, b| candidates[*a].size.total_cmp(&candidates[*b].size).then(b.cmp(a)));
        }
        let (slopes, receivers) = (loads.clone(), BTreeSet::new());
        let surges = loads.iter().map(|load| is_surge(load, shares)).collect();
        let mut rule = Self {
            spec,
            shares,
            candidates,
            members,
            loads,
            slopes,
            surges,
            movable,
            counts,
            receivers,
        };
        (0..rule.members.len() as u32).for_each(|m| rule.rank(m));
        rule
    }

    /// The weighted sum of the slopes, as a number that can be sorted.
    fn pressure(&self, member: u32) -> i64 {
        (self.slopes[member as usize].iter().sum::<f32>() * 1e6) as i64
    }

    fn rank(&mut self, member: u32) {
        let i = member as usize;
        self.slopes[i] = from_fn(|s| slope(self.loads[i][s]) * self.shares.weights[s]);
        if self.members[i].takes && self.counts[i] < self.members[i].max {
            self.receivers.insert((self.pressure(member), member));
        }
    }

    fn by_pressure(&self) -> BTreeSet<(i64, Reverse<u32>)> {
        (0..self.members.len() as u32).map(|m| (self.pressure(m), Reverse(m))).collect()
    }

    /// Makes paying moves, those of the member with the highest pressure first.
    pub fn improve(&mut self, moves_max: usize) -> Vec<Move> {
        let mut moves = Vec::new();
        for _ in 0..PASSES_MAX {
            let (before, mut sources) = (moves.len(), self.by_pressure());
            while moves.len() < moves_max
                && let Some((_, Reverse(from))) = sources.pop_last()
            {
                let Some(best) = self.best_move(from, 0.0) else { continue };
                sources.remove(&(self.pressure(best.to), Reverse(best.to)));
                self.make(&best);
                sources.extend([from, best.to].map(|m| (self.pressure(m), Reverse(m))));
                moves.push(best);
            }
            if moves.len() == before {
                break;
            }
        }
        moves
    }

    /// The best moves that would gain something, but less than their price.
    pub fn unpaid(&self) -> Vec<Move> {
        let busiest = self.by_pressure().into_iter().rev().take(UNPAID_MAX);
        let best = busiest.filter_map(|(_, Reverse(m))| self.best_move(m, f32::NEG_INFINITY));
        best.filter(|x| x.gain <= x.price).collect()
    }

    fn make(&mut self, planned: &Move) {
        self.movable[planned.from as usize].retain(|p| *p != planned.partition);
        self.counts[planned.from as usize] -= 1;
        self.counts[planned.to as usize] += 1;
        for (m, sign) in [(planned.from, -1.0), (planned.to, 1.0)] {
            self.receivers.remove(&(self.pressure(m), m));
            let (row, per) =
                (&self.shares.rows[planned.partition], sign / self.members[m as usize].capacity);
            self.loads[m as usize].iter_mut().zip(row).for_each(|(u, x)| *u += x * per);
            self.rank(m);
        }
    }

    /// The move away from a member with the highest gain minus price, if that is above `floor`.
    fn best_move(&self, from: u32, floor: f32) -> Option<Move> {
        let (mut best, mut best_net) = (None, floor);
        let is_in_surge = self.surges[from as usize] && self.loads[from as usize][0] > SURGE_LOAD;
        let mut of_topic: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
        for p in self.movable[from as usize].iter().rev().take(TRIED).copied() {
            let (c, row) = (&self.candidates[p], &self.shares.rows[p]);
            let is_urgent = is_in_surge && c.size < SURGE_SIZE_MAX;
            let sum = |a: &Row, b: &Row| {
                let recent = || (0..RECENT_SLOTS).map(|s| a[s] * b[s]).sum();
                if is_urgent { dot(a, b).max(recent()) } else { dot(a, b) }
            };
            let receivers = of_topic.entry(c.topic).or_insert_with(|| self.receivers_of(c.topic));
            for to in receivers.iter().copied().filter(|to| *to != from && !c.barred.contains(to)) {
                let rate = if to == c.standby { CHEAP } else { self.members[to as usize].rate };
                let price = c.price * if is_urgent { rate.min(SURGE_RATE) } else { rate };
                // Strain is convex, so no gain is above this bound.
                let (high, low) = (&self.slopes[from as usize], &self.slopes[to as usize]);
                let bound = sum(row, &from_fn(|s| high[s] - low[s]));
                if bound <= 0.0 || bound - price <= best_net.max(best_net * BETTER) {
                    continue;
                }
                let gains = self.gains(row, from, to);
                let gain = sum(&gains, &self.shares.weights);
                if gains[0] > 0.0 && gain > 0.0 && gain - price > best_net {
                    (best, best_net) = (Some((p, to, gain, price)), gain - price);
                }
            }
        }
        let load = |m: u32| self.shares.mean(&self.loads[m as usize]);
        best.map(|(partition, to, gain, price)| Move {
            partition,
            from,
            to,
            gain,
            price,
            from_load: load(from),
            to_load: load(to),
        })
    }

    fn receivers_of(&self, topic: u32) -> Vec<u32> {
        let members = self.receivers.iter().map(|(_, m)| *m);
        members.filter(|m| self.spec.subscribes(*m, topic)).take(RECEIVERS).collect()
    }

    /// For each slot, how much lower the strain of both members would have been.
    fn gains(&self, row: &Row, from: u32, to: u32) -> Row {
        let change = |m: u32, sign: f32| -> Row {
            let (u, capacity) = (&self.loads[m as usize], self.members[m as usize].capacity);
            let per = sign / capacity;
            from_fn(|s| capacity * (strain(u[s] + row[s] * per) - strain(u[s])))
        };
        let (of_from, of_to) = (change(from, -1.0), change(to, 1.0));
        from_fn(|s| -of_from[s] - of_to[s])
    }
}
