//! Key changes that need no rebalance (`safety.md` 54).
//!
//! A new key goes to the member with the fewest keys, and a removed key leaves its target. Nothing
//! else moves, so the change costs the same in a group of any size. Removals can leave the members
//! uneven, which a later review corrects with a rebalance.

use super::{late_members::silent_members, target::update_target};
use crate::{
    draft::{Draft, Effect},
    records::KeysChanged,
    timer::Timer,
    types::{
        encoding::FeatureLevel, history_kind::HistoryKind, ids::*, key_history::KeyCounts, keys::*,
        load::LOAD_ASSIGNOR, pools::default_pool, shared::Shared, state::*,
    },
};
use std::collections::{BTreeMap, BTreeSet};

/// A larger change is a rebalance, whose assignor runs outside the shard.
const PLACED_MAX: usize = 1_000;
/// The time from the first unreviewed change to the review.
pub const REVIEW_KEYS_MS: Millis = 10_000;
/// A review accepts a member that has this percentage of another one's share.
const EVEN_PERCENT: u64 = 95;

/// The numbers of the keys that each member's target gains or loses.
pub type Placed = BTreeMap<MemberId, Vec<i32>>;

/// How the targets follow the change. None if that takes the assignor.
pub fn place(draft: &Draft, change: &KeysChanged) -> Option<Placed> {
    let group = draft.group().filter(|g| draft.has_level(FeatureLevel::V0_10) && !g.is_blank())?;
    if group.members.is_empty() && group.pause.is_none() {
        return Some(Placed::new());
    }
    let numbers = change.put.iter().map(|(number, ..)| number).chain(&change.removed);
    if numbers.clone().count() > PLACED_MAX || is_any_prepared(group, numbers) {
        return None;
    }
    let added = find_added(group, change)?;
    let mut placed = Placed::new();
    if added.is_empty() && change.removed.is_empty() {
        return Some(placed);
    }
    let context = draft.context;
    let is_short = context.room.budget.is_tight() || context.withheld.is_some();
    if is_short || group.pause.is_some() || group.target_inputs.unplaced > 0 {
        return None;
    }
    let mut shares = Shares::of(draft, group)?;
    for number in &change.removed {
        let id = group.targeted_member(&key_partition(*number))?;
        shares.0.entry(id).and_modify(|share| share.count -= 1);
        placed.entry(id.clone()).or_default().push(*number);
    }
    for (number, pool) in added {
        let id = shares.add_key(&key_partition(number), pool)?;
        placed.entry(id.clone()).or_default().push(number);
    }
    Some(placed)
}

/// Whether a member prepares one of these keys, or would have to stand by for a new one.
fn is_any_prepared<'a>(group: &Group, mut numbers: impl Iterator<Item = &'a i32>) -> bool {
    let preparing = Vec::from_iter(group.members.values().filter(|m| !m.upcoming.is_empty()));
    let is_prepared = |p: Partition| preparing.iter().any(|m| m.upcoming.get(&p).is_some());
    group.config.standby_replicas > 0 || numbers.any(|number| is_prepared(key_partition(*number)))
}

/// The numbers and pools of the new keys. None if the change does more to a key than add it or give
/// it a new value.
fn find_added<'a>(group: &'a Group, change: &'a KeysChanged) -> Option<Vec<(i32, &'a PoolName)>> {
    let mut added = Vec::new();
    for (number, name, weight) in &change.put {
        let (partition, new_pool) = (key_partition(*number), change.pools.get(number));
        if let Some(key) = group.keys.as_ref().and_then(|table| table.live(*number)) {
            (key.weight == *weight && new_pool.is_none()).then_some(())?;
            continue;
        }
        let removed = group.removed_keys.get(name).filter(|_| change.restores);
        let is_suspended = removed.is_some_and(|key| key.suspension.is_some());
        // A target that is about to be replaced can still have a key that was removed.
        if is_suspended || group.targeted_member(&partition).is_some() {
            return None;
        }
        added.push((*number, new_pool.unwrap_or(group.pool_of(&partition))));
    }
    Some(added)
}

/// The size of a member's target, with the moves that it prepares, relative to its capacity.
#[derive(Clone, Copy)]
struct Share<'a> {
    member: &'a Member,
    count: u64,
    capacity: u64,
    /// The member may be given further partitions, if it has room.
    is_open: bool,
    /// It has missed a heartbeat, so a new key might wait for the end of its session.
    is_silent: bool,
}

impl Share<'_> {
    fn can_grow(&self) -> bool {
        self.is_open && self.member.profile.room_beside(self.count as usize) > 0
    }

    /// Orders two members by the shares that they would have with one more key.
    fn compare(&self, other: &Self) -> std::cmp::Ordering {
        ((self.count + 1) * other.capacity).cmp(&((other.count + 1) * self.capacity))
    }

    /// Whether the difference is worth moving a key from this member to the other one.
    fn exceeds(&self, other: &Self) -> bool {
        (other.count + 1) * self.capacity <= self.count.saturating_sub(1) * other.capacity
            && 100 * other.count * self.capacity < EVEN_PERCENT * self.count * other.capacity
    }
}

struct Shares<'a>(BTreeMap<&'a MemberId, Share<'a>>);

impl<'a> Shares<'a> {
    /// None unless the group's assignor aims at even shares of any keys.
    fn of(draft: &Draft, group: &'a Group) -> Option<Self> {
        let by_capacity = match group.assignor(draft.context.limits.default_assignor()) {
            "uniform" | "rack-aware" => false,
            LOAD_ASSIGNOR => true,
            _ => return None,
        };
        let doubts =
            draft.context.health.map(|_| draft.checkup().doubts(group)).unwrap_or_default();
        let silent = silent_members(group, draft.context.timing);
        let share = |(id, member): (&'a MemberId, &'a Shared<Member>)| {
            let capacity = member.capacity.filter(|_| by_capacity).map_or(1, u64::from);
            let is_open = member.stays()
                && !member.draining
                && member.epoch != STATIC_LEAVE_EPOCH
                && capacity > 0
                && !group.target_inputs.passed_over.contains(id)
                && !doubts.contains_key(id)
                && group.subscribes(member, keys_topic());
            let targeted = group.target.get(id).map_or(0, |target| target.len());
            let count = (targeted + member.upcoming.moves.len()) as u64;
            (id, Share { member, count, capacity, is_open, is_silent: silent.contains_key(id) })
        };
        Some(Self(group.members.iter().map(share).collect()))
    }

    /// Counts the key for the member with the smallest share that can take it, a silent one last.
    fn add_key(&mut self, key: &Partition, pool: &PoolName) -> Option<&'a MemberId> {
        let can_take = |share: &Share| {
            let has_given_up =
                share.member.statements().is_some_and(|s| s.given_up.contains_key(key));
            share.can_grow() && share.member.profile.serves(pool) && !has_given_up
        };
        let candidates = self.0.iter_mut().filter(|(_, share)| can_take(share));
        let (id, share) =
            candidates.min_by(|(_, a), (_, b)| a.is_silent.cmp(&b.is_silent).then(a.compare(b)))?;
        share.count += 1;
        Some(id)
    }

    /// Whether a member has a partition that a member with a much smaller share could take.
    fn are_uneven(&self, group: &Group) -> bool {
        let mut smallest: BTreeMap<Source, Share> = BTreeMap::new();
        for share in self.0.values().filter(|share| share.can_grow()) {
            for source in sources_of(group, share.member) {
                let least = smallest.entry(source).or_insert(*share);
                *least = std::cmp::min_by(*least, *share, Share::compare);
            }
        }
        self.0.iter().any(|(id, share)| {
            let mut sources = sources_of(group, share.member);
            sources.retain(|source| smallest.get(source).is_some_and(|least| share.exceeds(least)));
            let can_move = |p: &Partition| sources.contains(&(&p.topic, group.pool_of(p)));
            !sources.is_empty() && group.target.get(id).into_iter().flatten().any(can_move)
        })
    }
}

/// A topic, or a pool of the keys.
type Source<'a> = (&'a TopicName, &'a PoolName);

fn sources_of<'a>(group: &'a Group, member: &'a Member) -> BTreeSet<Source<'a>> {
    let mut sources = BTreeSet::new();
    for topic in group.topics.keys().filter(|topic| group.subscribes(member, topic)) {
        match topic.is_keys() {
            true => sources.extend(member.profile.served_pools().map(|pool| (topic, pool))),
            false => _ = sources.insert((topic, default_pool())),
        }
    }
    sources
}

/// Starts a rebalance if placements have left the members uneven.
pub fn review(draft: &mut Draft) {
    // Measured load has its own reviews, and the end of a pause is a rebalance.
    let newest_slot = draft.context.load.and_then(|load| load.history.slots.first());
    let is_measured = |g: &Group| {
        g.balances_by_load()
            && (g.target_inputs.load.is_some() || newest_slot.is_some_and(|slot| slot.peak > 0.0))
    };
    let Some(group) = draft.group().filter(|g| g.pause.is_none() && !is_measured(g)) else {
        return;
    };
    let is_changing = group.epoch != group.target_epoch
        || group.has_planned_moves()
        || group.target_inputs.moves_left
        || group.members.values().any(|member| member.epoch == STATIC_LEAVE_EPOCH)
        || !silent_members(group, draft.context.timing).is_empty();
    if is_changing {
        return draft.effects.push(Effect::Arm(Timer::ReviewKeys, REVIEW_KEYS_MS));
    }
    if Shares::of(draft, group).is_some_and(|shares| shares.are_uneven(group)) {
        let (before, cause) = (draft.key_history(), "key changes have left the members uneven");
        draft.raise_epoch();
        let record = draft.history_record(HistoryKind::Balancing, cause.into());
        draft.add_key_history(before, record, KeyCounts::default());
        update_target(draft);
    }
}
