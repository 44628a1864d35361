//! The data of a shard. The modules above this one implement its methods.

use super::{
    actions::{Action, ShardStats},
    leader_state::{LeaderState, LeaderView},
};
use crate::{
    budget::Budget,
    records::*,
    replay::HistoryChange,
    types::{change_tickets::ChangeTickets, config::Limits, ids::*, state::*, topics::Metadata},
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

/// Identifies an entry that this node has proposed. Another node cannot propose in the same term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EntryId {
    node: u64,
    term: Term,
    base_sequence: u64,
}

impl EntryId {
    pub(super) fn of(entry: &LogEntry) -> Self {
        Self { node: entry.node, term: entry.term, base_sequence: entry.base_sequence }
    }
}

/// The groups of one shard. Clones are independent.
#[derive(Clone)]
pub struct Shard {
    pub(super) id: u16,
    pub(super) limits: Limits,
    pub(super) state: ShardState,
    /// The estimated size of `state`.
    pub(super) bytes: u64,
    pub(super) removed_bytes: u64,
    /// Each group's part of `bytes`.
    pub(super) group_bytes: BTreeMap<GroupId, u64>,
    pub(super) budget: Budget,
    pub(super) metadata: Arc<Metadata>,
    /// Set while this node leads the shard.
    pub(super) leader_state: Option<LeaderState>,
    /// Empty unless this node leads the shard.
    pub(super) change_tickets: ChangeTickets,
    pub(super) out: VecDeque<Action>,
    pub(super) stats: ShardStats,
    /// The last entry that this node has proposed, until it is replayed here. A leader that has
    /// stepped down still counts it.
    pub(super) proposed: Option<EntryId>,
    /// Groups that changed since [`Shard::take_changes`].
    pub(super) changed: BTreeSet<GroupId>,
    /// Changes since [`Shard::take_history`].
    pub(super) history: Vec<HistoryChange>,
}

impl Shard {
    pub(super) fn leader_view(&mut self) -> Option<LeaderView<'_>> {
        Some(LeaderView {
            leader: self.leader_state.as_mut()?,
            state: &self.state,
            metadata: &self.metadata,
            limits: &self.limits,
            out: &mut self.out,
            stats: &mut self.stats,
        })
    }
}
