//! The assignor `weighted`: balances members by the sum of the weights of their partitions,
//! relative to their capacities, and limits the number of moves.
//!
//! Members keep their partitions. Free partitions, the heaviest first, go to the member with the
//! lowest resulting load. Then partitions move away from the most loaded members, as long as the
//! receiver ends up less loaded than the giver was and the limit allows it. Free partitions are
//! assigned regardless of the limit.
//!
//! Without a limit no such move is left at the end, unless `PASSES_MAX` is reached. With equal
//! weights, capacities and subscriptions, members then differ by at most one partition.

mod ranking;

use super::{
    Assignor,
    preferences::Loads,
    spec::{GroupSpec, Owners, UNASSIGNED},
    subscribers::Subscribers,
};
use ranking::Ranking;
use std::cmp::Reverse;

/// The maximum number of passes over all members. Every move reduces the greater of two loads, so
/// the passes end in any case; this limits the time.
const PASSES_MAX: usize = 64;
/// The subscribers of a topic are compared one by one up to this number. With more subscribers, the
/// least loaded members are tried first.
const FEW: usize = 64;

pub struct Weighted;

impl Assignor for Weighted {
    fn name(&self) -> &'static str {
        "weighted"
    }

    fn uses_loads(&self) -> bool {
        true
    }

    fn assign(&self, group: &GroupSpec) -> Owners {
        let equal;
        let loads = match group.loads() {
            Some(loads) => loads,
            None => {
                equal = Loads::equal(group.members(), group.partitions());
                &equal
            }
        };
        let mut run = Run::new(group, loads, group.previous());
        run.give_free();
        run.even_out();
        Owners(run.owners)
    }

    /// Each move reduces the greater of two loads, so a sequence of targets ends.
    fn has_moves_left(&self, group: &GroupSpec, owners: &Owners) -> bool {
        group.loads().is_some_and(|loads| Run::new(group, loads, &owners.0).can_move())
    }
}

struct Run<'a> {
    group: &'a GroupSpec,
    loads: &'a Loads,
    owners: Vec<u32>,
    /// The previous owner of each partition, if it may keep it.
    before: Vec<u32>,
    topic_of: Vec<u32>,
    subscribers: Subscribers,
    ranking: Ranking,
    moves: usize,
}

impl<'a> Run<'a> {
    fn new(group: &'a GroupSpec, loads: &'a Loads, previous: &[u32]) -> Self {
        let mut before = vec![UNASSIGNED; group.partitions()];
        let mut topic_of = vec![0; group.partitions()];
        for t in 0..group.topics() as u32 {
            for p in group.of_topic(t) {
                topic_of[p] = t;
                let owner = previous[p];
                if owner != UNASSIGNED && group.subscribes(owner, t) {
                    before[p] = owner;
                }
            }
        }
        let mut run = Self {
            owners: vec![UNASSIGNED; group.partitions()],
            subscribers: Subscribers::of(group),
            ranking: Ranking::new(&loads.capacities),
            moves: 0,
            group,
            loads,
            before,
            topic_of,
        };
        for p in 0..run.before.len() {
            if run.before[p] != UNASSIGNED {
                run.put(p, run.before[p]);
            }
        }
        run
    }

    fn give_free(&mut self) {
        let mut free: Vec<usize> =
            (0..self.owners.len()).filter(|p| self.owners[*p] == UNASSIGNED).collect();
        free.sort_by_key(|p| (Reverse(self.loads.weights[*p]), *p));
        for p in free {
            // None if no member subscribes to the topic.
            if let Some(to) = self.best(p) {
                self.put(p, to);
            }
        }
    }

    /// Visits the members from the most to the least loaded until none can give a partition away.
    fn even_out(&mut self) {
        let mut held = self.by_member();
        for _ in 0..PASSES_MAX {
            let mut moved = false;
            for from in self.ranking.most_loaded_first() {
                while let Some((at, to)) = self.relief(from, &held[from as usize]) {
                    let item = held[from as usize].remove(at);
                    let place = held[to as usize].partition_point(|other| *other < item);
                    held[to as usize].insert(place, item);
                    self.count_move(item.1 as usize, from, to);
                    self.ranking.add(from, -i64::from(item.0));
                    self.put(item.1 as usize, to);
                    moved = true;
                }
            }
            if !moved {
                return;
            }
        }
    }

    /// The partitions of each member with their weights, the heaviest last.
    fn by_member(&self) -> Vec<Vec<(u32, u32)>> {
        let mut held: Vec<Vec<(u32, u32)>> = vec![Vec::new(); self.group.members()];
        for (p, owner) in (0u32..).zip(&self.owners).filter(|(_, o)| **o != UNASSIGNED) {
            held[*owner as usize].push((self.loads.weights[p as usize], p));
        }
        held.iter_mut().for_each(|h| h.sort_unstable());
        held
    }

    /// Whether a next run would move a partition.
    fn can_move(&self) -> bool {
        (0u32..).zip(&self.by_member()).any(|(from, held)| self.relief(from, held).is_some())
    }

    /// The heaviest partition of `from` that should move: its position in `held`, and the receiver.
    fn relief(&self, from: u32, held: &[(u32, u32)]) -> Option<(usize, u32)> {
        let better = |(at, (weight, p)): (usize, &(u32, u32))| {
            let to = self.best(*p as usize)?;
            (to != from
                && self.ranking.less_loaded(to, *weight, from)
                && self.allowed(*p as usize, from, to))
            .then_some((at, to))
        };
        held.iter().enumerate().rev().find_map(better)
    }

    /// The subscriber with the lowest load including `partition`. If that is the owner, the partition
    /// stays.
    fn best(&self, partition: usize) -> Option<u32> {
        let topic = self.topic_of[partition];
        let subscribers = self.subscribers.of_topic(topic);
        if subscribers.len() <= FEW {
            self.ranking.least_loaded_of(subscribers, self.loads.weights[partition])
        } else {
            self.ranking.least_loaded_with(self.loads.weights[partition], |m| {
                self.group.is_homogeneous() || self.group.subscribes(m, topic)
            })
        }
    }

    fn allowed(&self, partition: usize, from: u32, to: u32) -> bool {
        self.before[partition] != from
            || self.before[partition] == to
            || self.moves < self.loads.moves_max
    }

    /// Counts a partition that leaves its previous owner. One that returns to it has not moved.
    fn count_move(&mut self, partition: usize, from: u32, to: u32) {
        if from == self.before[partition] {
            self.moves += 1;
        } else if to == self.before[partition] {
            self.moves -= 1;
        }
    }

    fn put(&mut self, partition: usize, to: u32) {
        self.owners[partition] = to;
        self.ranking.add(to, i64::from(self.loads.weights[partition]));
    }
}
