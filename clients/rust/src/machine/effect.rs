//! What the state machine asks of its driver.

use super::upcoming::{Preparation, PreparationId};
use crate::{clock::Nanos, partition::Granted};
use baton_api_types::Problem;

/// Why the use of a partition ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// The coordinator revoked it, and the listener has stopped it.
    Revoked,
    /// The lease expired.
    Lapsed,
    /// The coordinator rejected the member epoch.
    Fenced,
    /// An administrator or a timeout removed the member.
    Removed,
    /// The member is not in the group.
    UnknownMember,
    /// Another process uses the member id.
    Replaced,
    /// The coordinator reassigned it without a revocation.
    Taken,
    /// The coordinator rejected a request of the member.
    Refused,
    /// The member was dropped, or it has failed.
    Crashed,
}

/// An action for the driver. The driver carries out effects in order and without delay.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// The lease is valid until `deadline`.
    Lease { deadline: Nanos },
    /// The partitions may be used from now on. Call `on_assigned`.
    Grant(Vec<Granted>),
    /// Call `on_revoked`, then `callback_finished`. The partitions may be used until then, or until
    /// their cap.
    Revoke(Vec<Granted>),
    /// The listener has stopped the partitions. Their use ends now.
    Stop(Vec<Granted>),
    /// The use ended at `at`. Call `on_lost`, then `callback_finished`.
    Lose { granted: Vec<Granted>, reason: StopReason, at: Nanos },
    /// The use of the partition ends at this time, even if the lease is renewed.
    Cap(Granted, Nanos),
    /// A new incarnation began. Commits are numbered from 1 again.
    IncarnationChanged { member_id: String, incarnation: u128 },
    /// The member has joined the group.
    Joined,
    /// The coordinator rejects the member with an error that a retry does not solve. The member
    /// retries slowly.
    Refused(Problem),
    /// Prepare these partitions without using them, then call `prepared`. A preparation is named
    /// again when a move begins to wait for a standby.
    Prepare(Vec<Preparation>),
    /// The next `Grant` contains these partitions. Their work starts from these preparations, which
    /// may still run.
    Use(Vec<PreparationId>),
    /// Cancel these preparations, and drop their results.
    Discard(Vec<PreparationId>),
}

/// A callback of the listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Callback {
    Revoke,
    Lost,
}
