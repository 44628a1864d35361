//! Long polls that outlast the leaves of other members.
//!
//! librdkafka can lose its last commit if it is closed while a rebalance is waiting for `poll`.
//! Consumers often stop together, so the first one to leave must not tell all others at once. Their
//! heartbeats keep the responses that were decided when they arrived, and the members learn of the
//! rebalance from their next heartbeat, as with Kafka (`safety.md` 36).

use super::{
    leader_group::{LeaderGroup, LongPoll},
    queued::CommandSource,
};
use crate::{
    command::{Command, ConsumerHeartbeat, classic::ClassicCommand},
    records::{ClassicRecord, Record},
    types::{
        classic::{ClassicGroup, ClassicPhase},
        history_kind::HistoryKind,
        state::{Group, MemberState},
    },
};

impl LeaderGroup {
    /// Notes whether the group rebalances only because members have left. `group` is the group after the
    /// records.
    pub(super) fn follow_leaves(&mut self, records: &[Record], group: &Group) {
        self.is_shrinking = match group.as_classic() {
            Some(classic) => is_classic_shrinking(self.is_shrinking, records, classic),
            None => is_shrinking(self.is_shrinking, records),
        };
    }
}

fn is_classic_shrinking(was_shrinking: bool, records: &[Record], classic: &ClassicGroup) -> bool {
    let is_new = |member| classic.members.get(member).is_some_and(|m| m.assignment.0.is_empty());
    let mut is_shrinking = was_shrinking;
    for record in records {
        let Record::Classic(record) = record else { continue };
        match &**record {
            ClassicRecord::Removed { .. } => is_shrinking = true,
            ClassicRecord::Joined { member, .. } if is_new(member) => return false,
            _ => {}
        }
    }
    is_shrinking && classic.phase == ClassicPhase::Preparing
}

/// Whether a leave caused the latest group epoch, and the members have not all reached it.
fn is_shrinking(was_shrinking: bool, records: &[Record]) -> bool {
    let has = |is_wanted: fn(&Record) -> bool| records.iter().any(is_wanted);
    if has(|r| matches!(r, Record::Joined(_) | Record::RebalanceCompleted)) {
        false
    } else if has(|r| matches!(r, Record::Epoch { .. })) {
        has(|r| matches!(r, Record::History(h) if h.kind == HistoryKind::Left))
    } else {
        was_shrinking
    }
}

impl LongPoll {
    /// Whether the heartbeat keeps its response while its group is shrinking.
    pub(super) fn outlasts_leave(&self, group: &Group) -> bool {
        match (&self.command.source, group.as_classic()) {
            (CommandSource::Request(Command::Classic(ClassicCommand::Heartbeat(h))), Some(c)) => {
                h.ignores_leaves
                    && h.generation == c.generation
                    && c.members.contains_key(&h.member)
            }
            (CommandSource::Request(Command::ConsumerGroupHeartbeat(h)), None) => {
                h.ignores_leaves && can_only_gain(h, group)
            }
            _ => false,
        }
    }
}

/// Whether the member is working, and keeps all its partitions. A join stays quick because neither
/// the new member nor those that make room for it are delayed.
fn can_only_gain(heartbeat: &ConsumerHeartbeat, group: &Group) -> bool {
    let (Some(member), Some(target)) =
        (group.members.get(&heartbeat.member), group.target.get(&heartbeat.member))
    else {
        return false;
    };
    member.epoch == heartbeat.epoch
        && member.state == MemberState::Stable
        && !member.assigned.is_empty()
        && member.assigned.keys().all(|partition| target.contains(partition))
}
