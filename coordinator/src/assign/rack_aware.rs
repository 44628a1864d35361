//! The assignor `rack-aware`: starts from the result of `uniform` and exchanges partitions until as
//! many as possible are in the zone of their member.
//!
//! Balance is more important than zones, and zones are more important than stickiness. An exchange
//! leaves every member its number of partitions. A partition may also move to a member that has
//! fewer, if the two are then not less even. Bringing a partition into its zone costs at most two
//! moves. Members and partitions without a zone have no preference.

mod pools;

use super::{
    Assignor,
    preferences::{NO_ZONE, Zones},
    spec::{GroupSpec, Owners, UNASSIGNED},
    uniform,
};
use pools::Pools;
use std::collections::BTreeSet;

/// With different subscriptions, exchanges can enable `uniform` to find a more even assignment. The
/// two alternate at most this many times.
const ROUNDS_MAX: usize = 8;
/// With different subscriptions not every partition fits. At most this many are tried.
const LOOK_MAX: usize = 64;

pub struct RackAware;

impl Assignor for RackAware {
    fn name(&self) -> &'static str {
        "rack-aware"
    }

    fn uses_zones(&self) -> bool {
        true
    }

    fn assign(&self, group: &GroupSpec) -> Owners {
        let mut owners = uniform::from(group, group.previous());
        let Some(zones) = group.zones() else { return owners };
        for _ in 0..ROUNDS_MAX {
            if !Exchange::new(group, zones, &mut owners.0).run() || group.is_homogeneous() {
                break;
            }
            let even = uniform::from(group, &owners.0);
            if even == owners {
                break;
            }
            owners = even;
        }
        owners
    }
}

struct Exchange<'a> {
    group: &'a GroupSpec,
    zones: &'a Zones,
    owners: &'a mut [u32],
    topic_of: Vec<u32>,
    sizes: Vec<u32>,
    /// The members of each zone, the least loaded first. The last zone contains members without a
    /// zone.
    by_load: Vec<BTreeSet<(u32, u32)>>,
    pools: Pools,
}

impl<'a> Exchange<'a> {
    fn new(group: &'a GroupSpec, zones: &'a Zones, owners: &'a mut [u32]) -> Self {
        let highest = zones
            .sets
            .iter()
            .flatten()
            .chain(zones.of_member.iter().filter(|z| **z != NO_ZONE))
            .max();
        let count = highest.map_or(0, |z| *z as usize + 1) + 1;
        let mut topic_of = vec![0; group.partitions()];
        for t in 0..group.topics() as u32 {
            topic_of[group.of_topic(t)].fill(t);
        }
        let mut e = Self {
            group,
            zones,
            topic_of,
            sizes: vec![0; group.members()],
            by_load: vec![BTreeSet::new(); count],
            pools: Pools::new(count, zones.sets.len(), group.partitions()),
            owners,
        };
        for p in 0..e.owners.len() {
            if e.owners[p] != UNASSIGNED {
                e.sizes[e.owners[p] as usize] += 1;
                e.pools.put(p, e.pool_of(p));
            }
        }
        for m in 0..group.members() as u32 {
            let zone = e.zone_of(m);
            e.by_load[zone].insert((e.sizes[m as usize], m));
        }
        e
    }

    /// Improves partitions until a pass improves none. Each change brings a partition into its
    /// zone, so this ends. Returns whether anything changed.
    fn run(&mut self) -> bool {
        let mut changed_ever = false;
        loop {
            let mut changed = false;
            for p in 0..self.owners.len() {
                let owner = self.owners[p];
                if owner == UNASSIGNED || self.zones.near(owner, p) {
                    continue;
                }
                if let Some(to) = self.lighter(p, owner) {
                    self.give(p, to);
                } else if let Some(other) = self.partner(p, owner) {
                    let to = self.owners[other];
                    self.give(other, owner);
                    self.give(p, to);
                } else {
                    continue;
                }
                changed = true;
            }
            changed_ever |= changed;
            if !changed {
                return changed_ever;
            }
        }
    }

    /// A member in a zone of `partition` with fewer partitions than the owner.
    fn lighter(&self, partition: usize, owner: u32) -> Option<u32> {
        let limit = self.sizes[owner as usize];
        let in_zone = |zone: usize| {
            self.by_load[zone]
                .iter()
                .take(LOOK_MAX)
                .take_while(|(size, _)| *size < limit)
                .find(|(_, m)| self.may_have(*m, partition))
        };
        self.zones_near(partition).filter_map(in_zone).min().map(|(_, m)| *m)
    }

    /// A partition that `owner` can receive in exchange for `partition` without a disadvantage. Prefers one
    /// that also gets into its zone, then one that has already moved.
    fn partner(&self, partition: usize, owner: u32) -> Option<usize> {
        let home = self.zones.of_member[owner as usize];
        for gain_both in [true, false] {
            for zone in self.zones_near(partition) {
                let there = if zone + 1 == self.by_load.len() { NO_ZONE } else { zone as u32 };
                for set in 0..self.zones.sets.len() as u32 {
                    let (here_near, there_near) =
                        (self.zones.zone_near_set(home, set), self.zones.zone_near_set(there, set));
                    if there_near && !here_near || gain_both != (here_near && !there_near) {
                        continue;
                    }
                    let fits = |q: &usize| {
                        self.may_have(owner, *q) && self.may_have(self.owners[*q], partition)
                    };
                    if let Some(q) = self.pools.candidates(zone, set).take(LOOK_MAX).find(fits) {
                        return Some(q);
                    }
                }
            }
        }
        None
    }

    fn give(&mut self, partition: usize, to: u32) {
        let from = self.owners[partition];
        for (member, change) in [(from, -1), (to, 1)] {
            let zone = self.zone_of(member);
            let size = &mut self.sizes[member as usize];
            self.by_load[zone].remove(&(*size, member));
            *size = size.saturating_add_signed(change);
            self.by_load[zone].insert((*size, member));
        }
        self.pools.take(partition);
        self.owners[partition] = to;
        self.pools.put(partition, self.pool_of(partition));
    }

    /// The zone of the owner, the zones of the partition, and whether the owner had it before.
    fn pool_of(&self, partition: usize) -> (usize, u32, bool) {
        (
            self.zone_of(self.owners[partition]),
            self.zones.set_of[partition],
            self.owners[partition] == self.group.previous()[partition],
        )
    }

    fn zone_of(&self, member: u32) -> usize {
        match self.zones.of_member[member as usize] {
            NO_ZONE => self.by_load.len() - 1,
            zone => zone as usize,
        }
    }

    /// The zones in which a partition with zones is near.
    fn zones_near(&self, partition: usize) -> impl Iterator<Item = usize> + '_ {
        self.zones.sets[self.zones.set_of[partition] as usize]
            .iter()
            .map(|z| *z as usize)
            .chain([self.by_load.len() - 1])
    }

    fn may_have(&self, member: u32, partition: usize) -> bool {
        self.group.is_homogeneous() || self.group.subscribes(member, self.topic_of[partition])
    }
}
