//! Chooses a standby for each partition, among the members that prepare.
//!
//! A standby is in another rack than the partition's member if such a rack exists. Members have
//! about the same number of standbys, and a standby stays where it is unless that prevents it.

use super::{Assignment, AssignmentInput, constraints::Constraints};
use crate::types::{ids::*, upcoming::Readiness};
use std::collections::{BTreeMap, BTreeSet};

type Rack<'a> = Option<&'a String>;
/// A member's standby count and id, in sort order.
type Ranked<'a> = (usize, &'a MemberId);

/// The standbys of each member for the balanced assignment `desired`.
pub(super) fn choose(constraints: &Constraints, desired: &Assignment) -> Assignment {
    let Constraints { group, input, .. } = *constraints;
    let mut present: BTreeMap<&Partition, &MemberId> = BTreeMap::new();
    for (id, m) in &group.members {
        let valid = m.upcoming.standbys.iter().filter(|(_, x)| x.state != Readiness::Void);
        present.extend(valid.map(|(p, _)| (p, id)));
    }
    let mut by_topic: BTreeMap<&TopicName, Vec<(&Partition, &MemberId)>> = BTreeMap::new();
    for (m, partitions) in desired {
        for p in partitions {
            by_topic.entry(input.topic_of(p)).or_default().push((p, m));
        }
    }
    let mut counts: BTreeMap<&MemberId, usize> = BTreeMap::new();
    present.values().for_each(|m| *counts.entry(m).or_default() += 1);
    let mut chosen = Assignment::new();
    for (topic, partitions) in by_topic {
        let mut pool = Pool::new(input, &mut counts);
        let standbys =
            desired.iter().filter(|(id, own)| constraints.may_stand_by(id, topic, own.len()));
        standbys.for_each(|(id, _)| pool.add(id));
        for (p, standby) in choose_for_topic(&mut pool, &partitions, &present) {
            chosen.entry(standby.clone()).or_default().insert(p.clone());
        }
    }
    chosen
}

/// Fills the gaps first, so that a standby moves only if the members are uneven after that.
fn choose_for_topic<'a>(
    pool: &mut Pool<'a, '_>,
    partitions: &[(&'a Partition, &'a MemberId)],
    present: &BTreeMap<&Partition, &'a MemberId>,
) -> Vec<(&'a Partition, &'a MemberId)> {
    let (mut kept, mut missing, mut chosen) = (Vec::new(), Vec::new(), Vec::new());
    for (p, owner) in partitions.iter().copied() {
        match present.get(p).copied() {
            Some(standby) if pool.may_keep(standby, owner, p) => kept.push((p, owner, standby)),
            dropped => {
                dropped.into_iter().for_each(|standby| pool.change(standby, -1));
                missing.push((p, owner));
            }
        }
    }
    for (p, owner) in missing {
        let Some((_, standby)) = pool.best(owner, p) else { continue };
        pool.change(standby, 1);
        chosen.push((p, standby));
    }
    for (p, owner, standby) in kept {
        // A new standby has to load its state, so a small difference is no reason.
        let is_much_less = |(has, _): &Ranked| has + (has / 4).max(1) < pool.count(standby);
        let better = pool.best(owner, p).filter(is_much_less).map(|(_, m)| m);
        if let Some(better) = better {
            pool.change(standby, -1);
            pool.change(better, 1);
        }
        chosen.push((p, better.unwrap_or(standby)));
    }
    chosen
}

/// The members that can stand by for one topic, ordered by their numbers of standbys.
struct Pool<'a, 'b> {
    input: &'a AssignmentInput,
    /// Of all topics.
    counts: &'b mut BTreeMap<&'a MemberId, usize>,
    racks: BTreeMap<Rack<'a>, BTreeSet<Ranked<'a>>>,
    /// The first member of each rack.
    firsts: BTreeSet<Ranked<'a>>,
}

impl<'a, 'b> Pool<'a, 'b> {
    fn new(input: &'a AssignmentInput, counts: &'b mut BTreeMap<&'a MemberId, usize>) -> Self {
        Self { input, counts, racks: BTreeMap::new(), firsts: BTreeSet::new() }
    }

    fn rack(&self, member_id: &MemberId) -> Rack<'a> {
        self.input.racks.get(member_id)
    }

    fn count(&self, member_id: &MemberId) -> usize {
        self.counts.get(member_id).copied().unwrap_or(0)
    }

    fn contains(&self, member_id: &'a MemberId) -> bool {
        self.racks
            .get(&self.rack(member_id))
            .is_some_and(|rack| rack.contains(&(self.count(member_id), member_id)))
    }

    fn add(&mut self, member_id: &'a MemberId) {
        self.rank(member_id, self.count(member_id));
    }

    fn rank(&mut self, member_id: &'a MemberId, count: usize) {
        let before = (self.count(member_id), member_id);
        let rack = self.racks.entry(self.input.racks.get(member_id)).or_default();
        if let Some(first) = rack.first() {
            self.firsts.remove(first);
        }
        rack.remove(&before);
        rack.insert((count, member_id));
        self.firsts.extend(rack.first());
    }

    fn change(&mut self, member_id: &'a MemberId, by: isize) {
        let count = self.count(member_id).saturating_add_signed(by);
        if self.contains(member_id) {
            self.rank(member_id, count);
        }
        self.counts.insert(member_id, count);
    }

    /// The member with the fewest standbys, in another rack than `owner` if there is one.
    fn best(&self, owner: &MemberId, partition: &Partition) -> Option<Ranked<'a>> {
        let fits = |(_, m): &&Ranked| *m != owner && self.input.accepts(m, partition);
        let own = self.rack(owner);
        let others = self.firsts.iter().map(|(_, m)| self.rack(m)).filter(|rack| *rack != own);
        others.chain([own]).find_map(|rack| self.racks.get(&rack)?.iter().find(fits)).copied()
    }

    fn may_keep(&self, standby: &'a MemberId, owner: &MemberId, partition: &Partition) -> bool {
        let is_apart = |m: &MemberId| self.rack(m) != self.rack(owner);
        standby != owner
            && self.contains(standby)
            && self.input.accepts(standby, partition)
            && (is_apart(standby) || self.best(owner, partition).is_none_or(|(_, m)| !is_apart(m)))
    }
}
