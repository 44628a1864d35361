//! Reads that take too long for a step of the shard.

use super::{
    entry_builder::EntryBuilder,
    leader_state::LeaderView,
    queued::{CommandSource, QueuedCommand},
};
use crate::{
    budget::GROUP_PARTITIONS_MAX,
    command::Command,
    decide::{self, offload::Task},
    footprint::PARTITION_BYTES,
};

/// Lets a job respond to a request that takes long: a plan, or a read of a large group.
/// Returns whether the job could start, and None for all other commands.
pub(super) fn respond_in_job(
    view: &mut LeaderView,
    builder: &EntryBuilder,
    queued: &QueuedCommand,
) -> Option<bool> {
    let CommandSource::Request(command) = &queued.source else { return None };
    let (ticket, state) = (queued.ticket?, view.state);
    let group = state.groups.get(&queued.group)?;
    let key = command.described_key();
    let is_long = match command {
        Command::Describe => group.size() >= view.limits.offload_from,
        Command::FetchOffsets { partition: None, .. } => {
            group.offsets.len() >= view.limits.offload_from
                && !decide::has_external_offsets(view.limits, group)
        }
        Command::Plan(_) | Command::Load { .. } => true,
        _ => key.is_some() && group.size() >= view.limits.offload_from,
    };
    if !is_long {
        return None;
    }
    // The response shows what is committed.
    if builder.batches.contains_key(&queued.group) {
        return Some(false);
    }
    let task = match command {
        Command::Plan(changes) => Task::Plan {
            group: group.clone(),
            default_assignor: view.limits.default_assignor().into(),
            changes: changes.clone(),
            image: view.metadata.clone(),
            partitions_max: GROUP_PARTITIONS_MAX.min(builder.budget.limit / PARTITION_BYTES),
            measurements: view.measurements(&queued.group, builder.now),
        },
        Command::Load { per_member, key, pool } => Task::Load {
            group: group.clone(),
            default_assignor: view.limits.default_assignor().into(),
            image: view.metadata.clone(),
            measurements: view.measurements(&queued.group, builder.now),
            per_member: *per_member,
            key: key.clone(),
            pool: pool.clone(),
        },
        Command::FetchOffsets { topic, .. } => {
            Task::Offsets { group: group.clone(), topic: topic.clone() }
        }
        _ => view.description(&queued.group, group, key.cloned(), builder.now),
    };
    view.respond_in_job(ticket, &queued.group, task);
    Some(true)
}
