//! The partitions that members claim to own, and how conflicts between them are resolved.

use crate::client_assignors::ClientGroup;
use baton_coordinator::{
    assign::spec::{GroupSpec, Owners, UNASSIGNED},
    consumer_protocol::NO_GENERATION,
    types::ids::Partition,
};
use std::collections::{BTreeMap, BTreeSet};

/// The claim of one member.
pub(super) struct Claim {
    pub(super) owned: Vec<Partition>,
    pub(super) generation: Option<i32>,
}

/// The result for all members.
pub(super) struct Claims {
    /// The owner of each partition, whether it subscribes or not.
    pub(super) owner: Vec<u32>,
    /// Partitions that several members claim for the same generation. They have no owner.
    pub(super) disputed: BTreeSet<usize>,
    /// For each partition, the newest claim for an older generation than the newest one of the
    /// group.
    pub(super) stale: BTreeMap<usize, u32>,
}

impl Claims {
    /// Resolves all claims. For each partition the newest generation wins.
    pub(super) fn settle(group: &ClientGroup, spec: &GroupSpec, claims: &[Claim]) -> Self {
        let numbers = numbers(group, spec);
        let newest = claims
            .iter()
            .filter_map(|c| c.generation)
            .max()
            .unwrap_or(NO_GENERATION)
            .max(NO_GENERATION);
        let mut settled = Self {
            owner: vec![UNASSIGNED; spec.partitions()],
            disputed: BTreeSet::new(),
            stale: BTreeMap::new(),
        };
        // The member with the newest claim, also for disputed partitions.
        let mut claimant: BTreeMap<usize, u32> = BTreeMap::new();
        let mut stale_generation: BTreeMap<usize, i32> = BTreeMap::new();
        let subscription_generation: Vec<i32> =
            group.members.values().map(|m| m.subscription.generation.max(NO_GENERATION)).collect();
        for (claim, member) in claims.iter().zip(0u32..) {
            let generation = claim.generation.unwrap_or(NO_GENERATION);
            for p in claim.owned.iter().filter_map(&numbers) {
                let other = claimant.get(&p).copied();
                match other.map(|o| generation.cmp(&subscription_generation[o as usize])) {
                    None | Some(std::cmp::Ordering::Greater) => {
                        settled.owner[p] = member;
                        claimant.insert(p, member);
                    }
                    Some(std::cmp::Ordering::Equal) => {
                        settled.disputed.insert(p);
                        settled.owner[p] = UNASSIGNED;
                        claimant.insert(p, member);
                    }
                    Some(std::cmp::Ordering::Less) => {}
                }
                let old = claim.generation.map_or(newest > NO_GENERATION, |g| g < newest);
                if old && stale_generation.get(&p).is_none_or(|g| generation > *g) {
                    stale_generation.insert(p, generation);
                    settled.stale.insert(p, member);
                }
            }
        }
        settled
    }
}

/// Partitions that a member claims and loses to a member that did not claim them.
pub(super) fn moving(
    group: &ClientGroup,
    spec: &GroupSpec,
    claims: &[Claim],
    owners: &Owners,
) -> BTreeSet<usize> {
    let numbers = numbers(group, spec);
    let claimed: BTreeSet<(usize, u32)> = claims
        .iter()
        .zip(0u32..)
        .flat_map(|(c, m)| {
            c.owned.iter().filter_map(&numbers).map(move |p| (p, m)).collect::<Vec<_>>()
        })
        .collect();
    claimed
        .iter()
        .filter(|(p, m)| {
            owners.0[*p] != *m
                && owners.0[*p] != UNASSIGNED
                && !claimed.contains(&(*p, owners.0[*p]))
        })
        .map(|(p, _)| *p)
        .collect()
}

/// The numbers of these partitions. Partitions that do not exist are omitted.
fn numbers<'a>(
    group: &'a ClientGroup,
    spec: &'a GroupSpec,
) -> impl Fn(&Partition) -> Option<usize> + 'a {
    let topics: BTreeMap<&str, u32> = group.topics.keys().map(|t| t.as_str()).zip(0..).collect();
    let subscribed: BTreeSet<u32> = spec.subscriptions().iter().flatten().copied().collect();
    move |p| {
        let topic = topics.get(p.topic.as_str()).filter(|t| subscribed.contains(t))?;
        let range = spec.of_topic(*topic);
        usize::try_from(p.partition).ok().filter(|n| *n < range.len()).map(|n| range.start + n)
    }
}
