//! The measured load of the groups that a node leads.

use super::{Result, Samples};
use crate::{raft_group::RaftGroup, state::inner::Inner};
use baton_coordinator::load::Slot;

/// Maximum number of groups whose load a node reports: each of them is four time series.
const GROUPS_MAX: usize = 1_000;

pub fn add_load(samples: &mut Samples, inner: &Inner) -> Result {
    let led = inner.shards.iter().filter(|s| inner.has_quorum(RaftGroup::of(s.id)));
    let mut groups: Vec<_> = led.flat_map(|shared| shared.shard().loads()).collect();
    groups.sort_by(|a, b| b.1.peak.total_cmp(&a.1.peak));
    groups.truncate(GROUPS_MAX);
    let each = |value: fn(&Slot) -> f64| {
        groups.iter().map(move |(id, slot, _)| ([("group", id.to_string())], value(slot)))
    };
    samples.labeled_gauge(
        "baton_group_load",
        "Load over the last 20 s of a group that uses the load assignor, in the group's unit. A \
         node reports at most 1,000 of the groups it leads, the least balanced ones.",
        each(|slot| slot.total),
    )?;
    samples.labeled_gauge(
        "baton_group_load_peak_ratio",
        "The load of the group's busiest member relative to its share; 1 if all are even.",
        each(|slot| slot.peak.into()),
    )?;
    samples.labeled_gauge(
        "baton_group_load_largest_ratio",
        "The load of the group's largest partition relative to a member's share. Above 1, no move \
         can balance the group.",
        each(|slot| slot.largest.into()),
    )?;
    samples.labeled_counter(
        "baton_group_load_moves_total",
        "Partitions that were moved by load since this node became the group's leader.",
        groups.iter().map(|(id, _, moves)| ([("group", id.to_string())], *moves)),
    )
}
