//! Corrects a target so that a partition leaves a working owner only for a member that can work on it
//! (`safety.md` 47).

use super::{Assignment, AssignmentInput};
use crate::{
    health::{Checkup, Doubt},
    types::{ids::*, state::*},
};
use std::collections::{BTreeMap, BTreeSet};

/// Hides members on probation from the assignor if proven members can have everything, and returns
/// them. Otherwise each restart in a crash loop would move partitions between the other members.
pub(super) fn leave_out_unproven(
    g: &Group,
    input: &mut AssignmentInput,
    checkup: &Checkup,
) -> Vec<MemberId> {
    if !checkup.health.crashes.are_recent(checkup.now) {
        return Vec::new();
    }
    let doubts = checkup.doubts(g);
    let (mut topics, mut room) = (BTreeSet::new(), 0_usize);
    for (id, subscribed) in &input.subscriptions {
        if is_trusted(input, &doubts, id) {
            topics.extend(subscribed.iter().cloned());
            room = room.saturating_add(input.maximums.get(id).copied().unwrap_or(usize::MAX));
        }
    }
    let has_room = room >= input.topics.values().map(|n| *n as usize).sum();
    let is_spare = |id: &MemberId, subscribed: &mut BTreeSet<TopicName>| {
        let mut own =
            input.previous.get(id).into_iter().flatten().chain(g.members[id].assigned.keys());
        has_room
            && doubts.get(id) == Some(&Doubt::Probation)
            && subscribed.is_subset(&topics)
            && !own.any(|p| is_promised(g, id, p))
    };
    input.subscriptions.extract_if(.., is_spare).map(|(id, _)| id).collect()
}

fn is_trusted(input: &AssignmentInput, doubts: &BTreeMap<MemberId, Doubt>, id: &MemberId) -> bool {
    doubts.get(id).is_none_or(|doubt| *doubt == Doubt::Failed)
        && input.capacities.get(id) != Some(&0)
}

/// Takes from doubtful members what they would gain, as far as other members can have it. Returns
/// the members that were passed over.
pub(super) fn correct(
    g: &Group,
    input: &AssignmentInput,
    checkup: &Checkup,
    keeps_numbers_together: bool,
    target: &mut Assignment,
) -> BTreeSet<MemberId> {
    let (doubts, mut passed_over) = (checkup.doubts(g), BTreeSet::new());
    if doubts.is_empty() {
        return passed_over;
    }
    let previous = input.previous.iter().flat_map(|(m, own)| own.iter().map(move |p| (p, m)));
    let previous: BTreeMap<&Partition, &MemberId> = previous.collect();
    let mut gains: Vec<(&MemberId, Doubt, Partition)> = Vec::new();
    for (id, doubt) in &doubts {
        let gained = target.get(id).into_iter().flatten().filter(|p| !is_promised(g, id, p));
        gains.extend(gained.map(|p| (id, *doubt, p.clone())));
    }
    let mut members = Members::new(input, target, &doubts);
    let mut by_number: BTreeMap<i32, &MemberId> = BTreeMap::new();
    // Owners get their partitions back first, while they have room for them.
    let owner = |p: &Partition| staying_owner(g, Some(checkup), p);
    gains.sort_by_cached_key(|(.., p)| owner(p).is_none());
    for (id, doubt, p) in gains {
        let owner = owner(&p).filter(|owner| members.has_room(owner));
        let next = match owner {
            Some(owner) if !g.members[owner].draining => Some(owner),
            _ if doubt == Doubt::Failed && !input.has_given_up(id, &p) => None,
            _ => {
                let usual = by_number.get(&p.partition).into_iter().chain(previous.get(&p));
                members.trusted_for(&p, usual.copied()).or(owner)
            }
        };
        let Some(next) = next else { continue };
        if keeps_numbers_together {
            by_number.insert(p.partition, next);
        }
        members.transfer(p, id, next);
        passed_over.insert(id.clone());
    }
    passed_over
}

/// The member that works on the partition, and can continue to do so.
pub fn staying_owner<'a>(
    g: &'a Group,
    checkup: Option<&Checkup>,
    p: &Partition,
) -> Option<&'a MemberId> {
    working_owner(g, checkup, p).filter(|id| g.members[*id].stays())
}

/// An owner that is loading or failing has no work to protect.
pub fn working_owner<'a>(
    g: &'a Group,
    checkup: Option<&Checkup>,
    p: &Partition,
) -> Option<&'a MemberId> {
    g.working_member(p).filter(|_| checkup.is_none_or(|c| !c.is_stalled(g, p)))
}

/// Whether the member has the partition, returns to it as a static member, or prepares it for an
/// owner that is shutting down and has no time for a second preparation.
fn is_promised(g: &Group, id: &MemberId, p: &Partition) -> bool {
    let m = &g.members[id];
    m.assigned.contains_key(p)
        || m.instance_id.is_some() && g.targets(id, p) && !g.owners.contains_key(p)
        || m.upcoming.moves.contains_key(p) && g.serving_member(p).is_none_or(|(_, o)| !o.stays())
}

/// Gives draining members what they have and no other member has room for. Returns how many.
pub(super) fn keep_drained(g: &Group, input: &AssignmentInput, target: &mut Assignment) -> u64 {
    let placed: BTreeSet<Partition> = target.values().flatten().cloned().collect();
    let mut kept = 0;
    for (id, m) in g.members.iter().filter(|(_, m)| m.draining && m.stays()) {
        let is_left = |p: &&Partition| {
            !placed.contains(*p) && g.is_assignable(p) && g.subscribes(m, &p.topic)
        };
        for p in m.grants().map(|(p, ..)| p).filter(is_left) {
            let own = target.entry(id.clone()).or_default();
            kept += u64::from(input.has_room(id, own.len()) && own.insert(p.clone()));
        }
    }
    kept
}

/// A target, with its trusted members ordered by their numbers of partitions.
struct Members<'a, 'b> {
    input: &'a AssignmentInput,
    target: &'b mut Assignment,
    /// Only those that have room.
    trusted: BTreeSet<(usize, &'a MemberId)>,
}

impl<'a, 'b> Members<'a, 'b> {
    fn new(
        input: &'a AssignmentInput,
        target: &'b mut Assignment,
        doubts: &BTreeMap<MemberId, Doubt>,
    ) -> Self {
        let mut members = Self { input, target, trusted: BTreeSet::new() };
        for id in input.subscriptions.keys() {
            if is_trusted(input, doubts, id) && members.has_room(id) {
                members.trusted.insert((members.count(id), id));
            }
        }
        members
    }

    fn count(&self, id: &MemberId) -> usize {
        self.target.get(id).map_or(0, BTreeSet::len)
    }

    fn has_room(&self, id: &MemberId) -> bool {
        self.input.has_room(id, self.count(id))
    }

    /// The first of `preferred` that is trusted, or else the trusted member with the fewest.
    fn trusted_for(
        &self,
        p: &Partition,
        preferred: impl Iterator<Item = &'a MemberId>,
    ) -> Option<&'a MemberId> {
        let preferred = preferred.filter(|id| self.trusted.contains(&(self.count(id), id)));
        preferred.chain(self.trusted.iter().map(|(_, id)| *id)).find(|id| {
            self.input.subscriptions[*id].contains(&p.topic) && !self.input.has_given_up(id, p)
        })
    }

    fn transfer(&mut self, p: Partition, from: &'a MemberId, to: &'a MemberId) {
        let ranked = [from, to].map(|id| (id, self.trusted.remove(&(self.count(id), id))));
        self.target.entry(from.clone()).or_default().remove(&p);
        self.target.entry(to.clone()).or_default().insert(p);
        for (id, is_trusted) in ranked {
            if is_trusted && self.has_room(id) {
                self.trusted.insert((self.count(id), id));
            }
        }
    }
}
