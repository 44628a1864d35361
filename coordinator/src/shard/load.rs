//! Collects the load of groups with the assignor `load`, and closes their slots.

use super::{
    actions::Now,
    fields::Shard,
    leader_state::{LeaderState, LeaderView},
};
use crate::{
    assign::load::Measurements,
    command::*,
    decide::{ClosedSlot, offload::Task},
    load::{OffsetReading, SLOT_MS, Slot},
    timer::Timer,
    types::{ids::*, state::*},
};
use std::sync::Arc;

/// Keeps the report in a heartbeat that has arrived. It writes no record.
pub(super) fn note_report(leader: &mut LeaderState, state: &ShardState, request: &Request) {
    let Command::Heartbeat(Heartbeat { load: Some(report), member, incarnation, .. }) =
        &request.command
    else {
        return;
    };
    let group =
        state.groups.get(&request.group).filter(|g| g.balances_by_load() && report.is_valid());
    if let Some(m) =
        group.and_then(|g| g.members.get(member)).filter(|m| m.incarnation == *incarnation)
    {
        leader
            .group_mut(&request.group)
            .load
            .get_or_insert_default()
            .open_slot
            .add(member, m, report);
    }
}

/// Starts the first slot of a group that needs one.
pub(super) fn arm_slot(leader: &mut LeaderState, id: &GroupId, group: &Group, now: Now) {
    if group.balances_by_load() {
        leader.timers.arm_if_absent(id, Timer::CloseSlot, now.mono_ms + SLOT_MS);
    }
}

/// Lets a job close the slot, and starts the next one.
pub(super) fn close_slot(view: &mut LeaderView, id: &GroupId, now: Now) {
    let Some(group) = view.state.groups.get(id) else { return };
    if !group.balances_by_load() {
        return view.leader.group_mut(id).load = None;
    }
    arm_slot(view.leader, id, group, now);
    let memory = view.leader.group_mut(id).load.get_or_insert_default();
    memory.measured.forget_old_moves(now.mono_ms);
    let open = std::mem::take(&mut memory.open_slot);
    let measurements = view.measurements(id, now);
    let task =
        Task::CloseSlot { group: group.clone(), image: view.metadata.clone(), open, measurements };
    view.start_job(id, task, now.mono_ms);
}

/// Keeps the new history. Returns whether the slot has a target to decide.
pub(super) fn take_slot(leader: &mut LeaderState, id: &GroupId, closed: &ClosedSlot) -> bool {
    let Some(memory) = &mut leader.group_mut(id).load else { return false };
    memory.measured.history = closed.history.clone();
    closed.target.is_some()
}

impl LeaderView<'_> {
    pub(super) fn measurements(&self, id: &GroupId, now: Now) -> Measurements {
        let measured = self.leader.group(id).load.as_ref().map(|memory| memory.measured.clone());
        Measurements {
            measured: measured.unwrap_or_default(),
            wall_ms: now.wall_us / 1_000,
            checkup: self.checkup(id, now),
        }
    }
}

impl Shard {
    /// Notes the offsets of a Kafka group, from which its load is computed.
    pub fn note_offsets(&mut self, group: &GroupId, reading: OffsetReading) {
        let is_wanted = self.group(group).is_some_and(Group::balances_by_load);
        if let Some(leader) = self.leader_state.as_mut().filter(|_| is_wanted) {
            let memory = leader.group_mut(group).load.get_or_insert_default();
            memory.open_slot.offsets = Some(Arc::new(reading));
        }
    }

    /// The newest slot of each group that has one, and the moves by load that this leader has made.
    pub fn loads(&self) -> Vec<(GroupId, Slot, u64)> {
        let groups = self.leader_state.iter().flat_map(|l| &l.groups);
        let newest = groups.filter_map(|(id, g)| {
            let memory = g.load.as_ref()?;
            Some((id.clone(), memory.measured.history.slots.first()?.clone(), memory.moves))
        });
        newest.collect()
    }
}
