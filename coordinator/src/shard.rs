//! The state machine of one shard: the groups whose records share one Raft log.
//!
//! A node drives a [`Shard`] as described in the [crate documentation](crate). The shard performs
//! no I/O. Requests, committed entries, results of jobs and the time go in; [`Shard::poll`] returns
//! the actions to carry out.
//!
//! Every replica applies entries with [`Shard::replay`]. Only the leader has a queue and timers
//! (`leader_state`), and remembers more of each group (`leader_group`). It decides all queued
//! commands on drafts (`decide_queue`, `decide_command`) and proposes their records as one entry
//! (`entry_builder`). At most one entry is in flight. Commands for a group in that entry wait for
//! it, and so does every command that writes records. The modules have an order, which
//! `cargo xtask layers` checks.

mod actions;
mod bursts;
mod classic;
mod decide_command;
mod decide_queue;
mod effects;
mod entry_builder;
mod fast_path;
mod fields;
mod group_timers;
mod health;
mod lapses;
mod last_heard;
mod leader_group;
mod leader_state;
mod leadership;
mod leaves;
mod load;
mod long_polls;
mod long_reads;
mod memory;
mod queued;
mod replica;
mod responses;
mod sessions;
mod takeover;
mod timer_updates;
mod timers;
mod topic_index;

pub use crate::{command::Ticket, timer::Timer};
pub use actions::{Action, ChangedGroup, Now, ShardStats};
pub use fields::Shard;
pub use lapses::SHORT_LAPSE_MS;

use crate::{
    budget::Budget,
    decide::{Silence, classic::VolatileState, group_silence},
    types::{change_tickets::ChangeTickets, config::Limits, ids::*, state::*, topics::Metadata},
};
use fields::EntryId;
use responses::is_heartbeat;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

/// The time after which a client may repeat a request that was not executed. It grows with the
/// number of requests that wait for the shard, by 1 ms for each, up to about `longest`. It is
/// random, so that clients which were refused together do not return together.
pub fn retry_after_ms(waiting: usize, longest: Millis, random: u64) -> Millis {
    let middle = (200 + waiting as u64).min(longest);
    middle / 2 + random % (middle + 1)
}

/// The shard of a group: the CRC-32C of its id, modulo the number of shards.
pub fn shard_of(group: &GroupId, shards: u16) -> u16 {
    (crc32c::crc32c(group.as_str().as_bytes()) % u32::from(shards.max(1))) as u16
}

impl Shard {
    /// An empty shard.
    pub fn new(id: u16, limits: Limits) -> Shard {
        Shard {
            id,
            limits,
            state: ShardState::default(),
            bytes: 0,
            removed_bytes: 0,
            group_bytes: BTreeMap::new(),
            budget: Budget::UNLIMITED,
            metadata: Arc::<Metadata>::default(),
            leader_state: None,
            change_tickets: ChangeTickets::default(),
            out: VecDeque::new(),
            stats: ShardStats::default(),
            proposed: None,
            changed: BTreeSet::new(),
            history: Vec::new(),
        }
    }

    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Returns the next action. Call it after every other method, until it returns None.
    pub fn poll(&mut self, now: Now) -> Option<Action> {
        // Ready actions go first. Otherwise a long queue would be searched once per action.
        if self.out.is_empty() {
            let now = self.leader_state.as_mut().map_or(now, |leader| leader.advance_clock(now));
            self.follow_replayed_batches(now);
            let budget = self.budget;
            if let Some(mut view) = self.leader_view() {
                decide_queue::decide_queue(&mut view, budget, now);
            }
        }
        let action = self.out.pop_front();
        self.count_action(action.as_ref());
        action
    }

    /// Whether the next action is ready, so that [`poll`](Shard::poll) returns it without deciding
    /// further commands.
    pub fn has_ready_action(&self) -> bool {
        !self.out.is_empty()
    }

    fn count_action(&mut self, action: Option<&Action>) {
        match action {
            Some(Action::Propose(entry)) => {
                self.stats.proposals += 1;
                self.proposed = Some(EntryId::of(entry));
            }
            Some(Action::Reply { result: Ok(response), .. }) if is_heartbeat(response) => {
                self.stats.heartbeats += 1;
            }
            _ => {}
        }
    }

    /// The number of this shard.
    pub fn id(&self) -> u16 {
        self.id
    }
    /// The term in which this node leads the shard. None: it does not lead.
    pub fn leading_term(&self) -> Option<Term> {
        self.leader_state.as_ref().map(|l| l.term)
    }
    /// Since when this node has led the shard without an interruption.
    pub fn leading_since(&self) -> Option<Millis> {
        self.leader_state.as_ref().map(|l| l.rearmed_at)
    }
    /// The replicated state, as applied here.
    pub fn state(&self) -> &ShardState {
        &self.state
    }
    /// One group, as applied here.
    pub fn group(&self, group: &GroupId) -> Option<&Group> {
        self.state.groups.get(group).map(|g| &**g)
    }
    /// The id, state, number of members and revision of every group, as applied here.
    pub fn groups(&self) -> Vec<(GroupId, GroupState, usize, u64)> {
        self.state
            .groups
            .iter()
            .map(|(id, g)| (id.clone(), g.state(), g.members_count(), g.revision))
            .collect()
    }
    /// The groups with partitions that stand still because their members are silent, or one of
    /// them. Only the leader knows them: on other nodes the result is empty.
    pub fn silent_groups(&self, only: Option<&GroupId>, now: Now) -> BTreeMap<GroupId, Silence> {
        let Some(leader) = &self.leader_state else { return BTreeMap::new() };
        let silence = |(id, g): (&GroupId, &Arc<Group>)| {
            Some((id.clone(), group_silence(g, &leader.timing(id, now.mono_ms))?))
        };
        match only {
            Some(id) => self.state.groups.get_key_value(id).and_then(silence).into_iter().collect(),
            None => self.state.groups.iter().filter_map(silence).collect(),
        }
    }
    /// The number of requests that have not been decided yet.
    pub fn queue_length(&self) -> usize {
        let queue = self.leader_state.iter().flat_map(|l| &l.queue);
        queue.filter(|w| w.ticket.is_some()).count()
    }
    pub fn stats(&self) -> ShardStats {
        self.stats
    }
    /// The leader's volatile state of a classic group, for checkers.
    pub fn classic_volatile_state(&self, group: &GroupId) -> Option<&VolatileState> {
        self.leader_state.as_ref().and_then(|l| l.group(group).classic.as_deref())
    }
    /// The leader's timers that expire until `at`, in the order in which they fire, for checkers.
    pub fn due_timers(&self, at: Millis) -> Vec<(Millis, GroupId, Timer)> {
        self.leader_state.as_ref().map(|l| l.timers.due(at)).unwrap_or_default()
    }
    /// Stops one of the leader's timers, for replays of Kafka's recordings.
    pub fn cancel_timer(&mut self, group: &GroupId, timer: &Timer) {
        if let Some(leader) = &mut self.leader_state {
            leader.timers.cancel(group, timer);
        }
    }
}
