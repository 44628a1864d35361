//! What HTTP members state about their partitions.

use super::{
    encoding::{since_v0_3, since_v0_9},
    ids::*,
    state::{Group, Member, MemberState},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How long other members go first for a partition that a member has given up, ms.
pub const GIVEN_UP_MS: u64 = 600_000;

/// The statements of one process of a member. With the first one it also states that it stops a
/// taken partition at its last deadline (`safety.md` 14).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Statements {
    /// The process. Another one under the same member id has to make its own statements: it may run
    /// an older client.
    pub incarnation: Incarnation,
    /// The process stops, and can still work for this time, ms. It gets nothing more.
    pub leaving_ms: Option<u64>,
    /// Pending partitions that were taken. Entries with another token than the grant are outdated.
    pub taken: BTreeMap<Partition, Taken>,
    /// Partitions that the process cannot work on.
    pub given_up: BTreeMap<Partition, GivenUp>,
    /// The process stops, but keeps each partition until its next owner is prepared.
    #[serde(default, with = "since_v0_3", skip_serializing_if = "std::ops::Not::not")]
    pub hands_over: bool,
}

/// A partition whose lease is not renewed any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Taken {
    pub token: FencingToken,
    /// The assignment revision that told the member. Partitions that were taken together share it.
    pub at: AssignmentRevision,
}

/// A partition that goes to other members first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GivenUp {
    /// The first group epoch whose target respects it. Leaders up to 0.5 can also write 0.
    pub epoch: Epoch,
    /// The end, in the shard's time.
    pub until_ms: u64,
    /// Most other partitions of the member were working, so this does not count against it.
    #[serde(default, with = "since_v0_9", skip_serializing_if = "std::ops::Not::not")]
    pub is_excused: bool,
}

impl Member {
    /// The statements of the present process. None: its client knows nothing of taken partitions.
    pub fn statements(&self) -> Option<&Statements> {
        self.stated.as_deref().filter(|s| s.incarnation == self.incarnation)
    }
    /// Whether the process stops, so that it gets nothing more.
    pub fn is_leaving(&self) -> bool {
        self.statements().is_some_and(|s| s.leaving_ms.is_some())
    }
    /// How a pending partition was taken. None if its lease is renewed.
    pub fn taken(&self, partition: &Partition) -> Option<Taken> {
        let taken = self.statements()?.taken.get(partition)?;
        self.pending.get(partition).filter(|x| x.grant.token == taken.token).map(|_| *taken)
    }
    /// The time in which the member has to confirm a revocation, ms.
    pub fn revocation_ms(&self) -> u64 {
        let leaving_ms = self.statements().and_then(|s| s.leaving_ms);
        leaving_ms.map_or(self.rebalance_timeout_ms, |ms| ms.min(self.rebalance_timeout_ms))
    }
    /// Whether the member has everything that the target of this epoch gives it. One that leaves
    /// never has: the next target follows when it is gone.
    pub fn has_reached(&self, target_epoch: Epoch) -> bool {
        self.state == MemberState::Stable && self.epoch == target_epoch && !self.is_leaving()
    }
}

impl Group {
    /// Whether the member has given the partition up, and no target has found another owner yet.
    /// During a pause none follows.
    pub fn awaits_other_owner(&self, member: &Member, partition: &Partition) -> bool {
        let given_up = member.statements().and_then(|s| s.given_up.get(partition));
        self.pause.is_none() && given_up.is_some_and(|x| x.epoch > self.target_epoch)
    }
}
