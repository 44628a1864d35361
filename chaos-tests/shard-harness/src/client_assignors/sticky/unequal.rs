//! Sticky assignment for members with different subscriptions.
//!
//! Members keep what they own and subscribe to, if racks matter only on their own rack. Each free
//! partition goes to its least loaded subscriber. Then single partitions move while that makes the
//! assignment more even. If the result is not more even, the moves are undone.

use super::{super::racks::Racks, super::subscribers, claims::Claims, movements::Movements};
use baton_coordinator::assign::spec::{GroupSpec, Owners, UNASSIGNED};
use std::collections::BTreeSet;

/// After this many passes that do not make the assignment more even, no move is reversed any more.
const FRUITLESS_PASSES_MAX: usize = 16;

/// Which members may get back a partition that they had in an older generation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum GoesBackTo {
    /// All members, even if they no longer subscribe, as in Kafka. Most of these partitions move
    /// again.
    Anybody,
    Subscribers,
}

/// Returns Kafka's result where that is valid. Kafka can leave a partition with a member that does
/// not subscribe to it; this function does not.
pub(super) fn assign(spec: &GroupSpec, racks: &Racks, claims: &Claims) -> Owners {
    let owners = balanced(spec, racks, claims, GoesBackTo::Anybody);
    let valid = (0..spec.topics() as u32).all(|t| {
        owners.0[spec.of_topic(t)].iter().all(|o| *o == UNASSIGNED || spec.subscribes(*o, t))
    });
    if valid { owners } else { balanced(spec, racks, claims, GoesBackTo::Subscribers) }
}

fn balanced(spec: &GroupSpec, racks: &Racks, claims: &Claims, goes_back_to: GoesBackTo) -> Owners {
    let subscribers = subscribers(spec);
    let topics: Vec<u32> =
        (0..spec.topics() as u32).filter(|t| !subscribers[*t as usize].is_empty()).collect();
    let racks_matter =
        racks.matter(0..spec.members() as u32, topics.iter().flat_map(|t| spec.of_topic(*t)));
    let mut topic_of = vec![0; spec.partitions()];
    for t in &topics {
        topic_of[spec.of_topic(*t)].fill(*t);
    }
    let mut balancer = Balancer {
        spec,
        topics: topics.clone(),
        subscribers,
        topic_of,
        owners: vec![UNASSIGNED; spec.partitions()],
        sizes: vec![0; spec.members()],
        by_load: BTreeSet::new(),
        movements: Movements::default(),
        claims,
        goes_back_to,
        suspect: 0,
    };
    balancer.run(racks, racks_matter);
    Owners(balancer.owners)
}

struct Balancer<'a> {
    spec: &'a GroupSpec,
    /// The topics with subscribers.
    topics: Vec<u32>,
    /// The subscribers of each topic.
    subscribers: Vec<Vec<u32>>,
    topic_of: Vec<u32>,
    owners: Vec<u32>,
    sizes: Vec<usize>,
    /// The members that take part in moves, the least loaded first.
    by_load: BTreeSet<(usize, u32)>,
    movements: Movements,
    claims: &'a Claims,
    goes_back_to: GoesBackTo,
    /// The position in `topics` of the last uneven topic.
    suspect: usize,
}

impl Balancer<'_> {
    fn run(&mut self, racks: &Racks, racks_matter: bool) {
        let lost = self.keep(|m, p| !racks_matter || racks.near(m, p));
        self.by_load = self.sizes.iter().copied().zip(0u32..).collect();
        let was_empty = self.sizes.iter().all(|s| *s == 0);

        let mut all = self.topics.clone();
        all.sort_by_key(|t| (self.subscribers[*t as usize].len(), *t));
        let mut all: Vec<usize> = all.into_iter().flat_map(|t| self.spec.of_topic(t)).collect();
        let mut free: Vec<usize> =
            all.iter().copied().filter(|p| self.owners[*p] == UNASSIGNED).collect();
        if racks_matter {
            self.give(&free, |m, p| racks.near(m, p));
        }
        self.give(&free, |_, _| true);

        // Only partitions with two subscribers can move, and only members with such partitions take
        // part.
        let movable = |p: &usize| self.subscribers[self.topic_of[*p] as usize].len() >= 2;
        all.retain(movable);
        free.retain(movable);
        let fixed: Vec<u32> =
            (0..self.spec.members() as u32).filter(|m| self.is_fixed(*m)).collect();
        for m in &fixed {
            self.by_load.remove(&(self.sizes[*m as usize], *m));
        }

        let before = (self.owners.clone(), self.sizes.clone());
        if !lost {
            self.even_out(&free);
        }
        let moved = self.even_out(&all);
        if !was_empty && moved && score(&self.sizes, &fixed) >= score(&before.1, &fixed) {
            (self.owners, self.sizes) = before;
        }
    }

    /// Members keep the partitions that they may keep. Returns whether a member lost an existing
    /// one.
    fn keep(&mut self, near: impl Fn(u32, usize) -> bool) -> bool {
        let mut lost = false;
        for t in &self.topics {
            for p in self.spec.of_topic(*t) {
                let owner = self.claims.owner[p];
                if owner == UNASSIGNED {
                    continue;
                }
                if self.spec.subscribes(owner, *t) && near(owner, p) {
                    self.owners[p] = owner;
                    self.sizes[owner as usize] += 1;
                } else {
                    lost = true;
                }
            }
        }
        lost
    }

    /// Assigns free partitions to their least loaded subscribers for which `may` is true.
    fn give(&mut self, free: &[usize], may: impl Fn(u32, usize) -> bool) {
        for &p in free.iter() {
            if self.owners[p] != UNASSIGNED {
                continue;
            }
            if let Some((size, member)) = self
                .by_load
                .iter()
                .copied()
                .find(|(_, m)| self.spec.subscribes(*m, self.topic_of[p]) && may(*m, p))
            {
                self.by_load.remove(&(size, member));
                self.by_load.insert((size + 1, member));
                self.sizes[member as usize] += 1;
                self.owners[p] = member;
            }
        }
    }

    /// Whether the member has all partitions that it can have, and no other member can have any of
    /// them.
    fn is_fixed(&self, member: u32) -> bool {
        let topics = self.spec.subscription(member);
        let possible: usize = topics.iter().map(|t| self.spec.of_topic(*t).len()).sum();
        self.sizes[member as usize] >= possible
            && topics.iter().all(|t| {
                self.spec.of_topic(*t).is_empty() || self.subscribers[*t as usize].len() < 2
            })
    }

    /// Moves partitions until the assignment is even or a pass moves none. Returns whether any
    /// moved.
    fn even_out(&mut self, partitions: &[usize]) -> bool {
        let mut moved_ever = false;
        let (mut best, mut fruitless) = (self.unevenness(), 0);
        loop {
            let mut moved = false;
            let mut even = self.is_even();
            for &p in partitions {
                if even {
                    break;
                }
                if let Some(to) = self.better_owner(p) {
                    // Reversing earlier moves can go in circles. Moving `p` itself always helps.
                    let reverses = fruitless < FRUITLESS_PASSES_MAX;
                    self.relocate(if reverses { self.substitute(p, to) } else { p }, to);
                    moved = true;
                    even = self.is_even();
                }
            }
            moved_ever |= moved;
            if !moved {
                return moved_ever;
            }
            let unevenness = self.unevenness();
            fruitless += usize::from(unevenness >= best);
            best = best.min(unevenness);
        }
    }

    /// Falls with each move to a member that has at least two partitions fewer.
    fn unevenness(&self) -> u64 {
        self.sizes.iter().map(|size| (*size as u64).pow(2)).sum()
    }

    /// A member that should have the partition instead of its owner: the previous owner, or else
    /// the least loaded subscriber.
    fn better_owner(&self, p: usize) -> Option<u32> {
        let topic = self.topic_of[p];
        let load = self.sizes[self.owners[p] as usize];
        let lighter = |m: u32| load > self.sizes[m as usize] + 1;
        if let Some(&old) = self.claims.stale.get(&p)
            && (self.goes_back_to == GoesBackTo::Anybody || self.spec.subscribes(old, topic))
            && self.by_load.contains(&(self.sizes[old as usize], old))
            && lighter(old)
        {
            return Some(old);
        }
        if !self.subscribers[topic as usize].iter().any(|m| lighter(*m)) {
            return None;
        }
        self.by_load.iter().map(|(_, m)| *m).find(|m| self.spec.subscribes(*m, topic))
    }

    /// A partition of the same topic whose move reverses an earlier one, or else `p`.
    fn substitute(&self, p: usize, to: u32) -> usize {
        self.movements.better(self.topic_of[p], p, self.owners[p], to)
    }

    fn relocate(&mut self, p: usize, to: u32) {
        let from = self.owners[p];
        self.movements.record(self.topic_of[p], p, from, to);
        for (member, change) in [(from, -1), (to, 1)] {
            let size = &mut self.sizes[member as usize];
            self.by_load.remove(&(*size, member));
            *size = size.saturating_add_signed(change);
            self.by_load.insert((*size, member));
        }
        self.owners[p] = to;
    }

    /// Whether no single move can make the assignment more even: in no topic an owner has two
    /// partitions more than one of the subscribers.
    fn is_even(&mut self) -> bool {
        if let (Some((least, _)), Some((most, _))) = (self.by_load.first(), self.by_load.last())
            && most - least <= 1
        {
            return true;
        }
        // The topic that was uneven before usually still is.
        let n = self.topics.len();
        for i in (0..n).map(|i| (self.suspect + i) % n) {
            let topic = self.topics[i];
            let most = self
                .spec
                .of_topic(topic)
                .map(|p| self.sizes[self.owners[p] as usize])
                .max()
                .unwrap_or(0);
            let least = self.subscribers[topic as usize]
                .iter()
                .map(|m| self.sizes[*m as usize])
                .min()
                .unwrap_or(0);
            if most > least + 1 {
                self.suspect = i;
                return false;
            }
        }
        true
    }
}

/// The sum of the differences between all pairs of members that take part. 0 is perfectly even.
fn score(sizes: &[usize], fixed: &[u32]) -> usize {
    let mut sizes: Vec<usize> = (0u32..)
        .zip(sizes)
        .filter(|(m, _)| fixed.binary_search(m).is_err())
        .map(|(_, s)| *s)
        .collect();
    sizes.sort_unstable();
    // In ascending order, each size is added once for every smaller one and subtracted once for
    // every larger one.
    let (mut sum, mut score) = (0, 0);
    for (i, s) in sizes.into_iter().enumerate() {
        score += s * i - sum;
        sum += s;
    }
    score
}
