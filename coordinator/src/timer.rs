//! All timers of a group, and what decisions can read of them.
//!
//! Only the leader of a shard has timers. They are derived from the replicated state and never
//! stored (`safety.md` 19). A timer can fire late, so its decision checks the group again.

use crate::types::{
    ids::*,
    state::{GroupKind, Member, Pending},
    tombstones::Tombstones,
};

/// A timer of a group, named for what happens when it expires. Timers with the same deadline fire in
/// the order of this enum.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// The member sent no accepted heartbeat for its enforced session. This is the session of every
    /// member of a consumer group or a streams group, whatever its protocol.
    ExpireSession { member: MemberId },
    /// The member did not confirm, within its rebalance timeout, the revocation requested at this
    /// revision.
    ExpireRebalance { member: MemberId, revoked_at: AssignmentRevision },
    /// The holds of a removed process have lasted one enforced session. `newest` is the highest of
    /// their tokens.
    ReleaseHolds { member: MemberId, incarnation: Incarnation, newest: FencingToken },
    /// One enforced session has passed since partitions were taken from the member at this revision.
    ReleaseTaken { member: MemberId, at: AssignmentRevision },
    /// One old session has passed since a shorter one was advertised.
    LowerSession { member: MemberId, advertised_ms: u64 },
    /// The assignment interval has passed, or the metadata changed.
    Refresh,
    /// The moves of a target that the limit on moves kept from being balanced are done.
    ContinueMoves,
    /// The pause that ends at this time has lasted long enough.
    EndPause { until_ms: u64 },
    /// The session of a member of a classic group, or of an id that was assigned but not used yet.
    ExpireClassicSession { member: MemberId },
    /// The time limit of a classic group's join phase.
    EndJoinPhase,
    /// The time limit of a classic group's sync phase.
    EndSyncPhase,
    /// A classic member of a consumer group did not join again in time.
    ExpireMemberJoin { member: MemberId },
    /// A classic member of a consumer group did not sync in time after its join.
    ExpireMemberSync { member: MemberId },
    /// The first target of a streams group has waited long enough for more members.
    EndInitialDelay,
    /// Offsets or the whole group may have reached the end of their retention.
    Sweep,
    /// The connection of a Kafka member has closed, and nothing was heard of it for `after_ms`: its
    /// session still has the deadline and the number of renewals in `session`.
    Disconnected { member: MemberId, session: (Millis, u64), after_ms: u64 },
    /// The member did not prepare in time the moves that were planned at this revision.
    ExpirePreparation { member: MemberId, asked_at: AssignmentRevision },
    /// A move has waited one rebalance timeout for a Kafka member to report its grants up to this
    /// revision.
    ExpireReport { member: MemberId, granted_at: AssignmentRevision },
    /// The takeover timeout has passed since this long poll of an HTTP member was aborted.
    Takeover { member: MemberId, poll: PollId },
    /// The member is asked again for the preparations that have failed.
    RetryPreparation { member: MemberId },
    /// What the leader knows of the members' health may call for another target.
    ReviewHealth,
    /// The automatic suspensions that end by this wall-clock time have lasted long enough.
    EndSuspensions { until_ms: u64 },
    /// The state budget needs room, and the leader has known these tombstones for long enough.
    ExpireTombstones(Box<Tombstones>),
    /// Live state needs the room of the keys that were removed by this wall-clock time.
    ForgetRemovedKeys { until_ms: u64 },
    /// Placed and removed keys may have left the members uneven.
    ReviewKeys,
    /// The history's next summary of key changes is due.
    SummarizeKeys,
    /// The state budget may have room for the partitions that the target leaves out.
    CheckRoom,
    /// The load of the last 20 s is added to the history. A job does this without a decision.
    CloseSlot,
    /// The member's long poll gets its response. The shard does this without a decision.
    EndLongPoll { member: MemberId },
}

impl Timer {
    /// The session timer of a member of this kind of group.
    pub fn session(group: GroupKind, member: MemberId) -> Timer {
        match group {
            GroupKind::Classic(_) => Timer::ExpireClassicSession { member },
            GroupKind::Consumer | GroupKind::Streams(_) => Timer::ExpireSession { member },
        }
    }

    /// The timer that limits a pending revocation, and its full length.
    pub fn revocation(
        id: &MemberId,
        stored_member: &Member,
        partition: &Partition,
        pending: &Pending,
    ) -> (Timer, Millis) {
        let member = id.clone();
        match stored_member.taken(partition) {
            // The last lease for the partition expires within one enforced session.
            Some(taken) => {
                (Timer::ReleaseTaken { member, at: taken.at }, stored_member.session_enforced_ms)
            }
            None => (
                Timer::ExpireRebalance { member, revoked_at: pending.revoked_at },
                stored_member.revocation_ms(),
            ),
        }
    }

    /// Whether the timer belongs to the volatile state of a classic group.
    pub fn is_of_classic_group(&self) -> bool {
        matches!(
            self,
            Timer::ExpireClassicSession { .. } | Timer::EndJoinPhase | Timer::EndSyncPhase
        )
    }

    /// Whether a request can restart the timer after it has expired, while it waits in the queue.
    pub fn can_be_renewed(&self) -> bool {
        match self {
            Timer::ExpireSession { .. }
            | Timer::ExpireClassicSession { .. }
            | Timer::EndJoinPhase
            | Timer::EndSyncPhase
            | Timer::ExpireMemberJoin { .. }
            | Timer::ExpireMemberSync { .. }
            | Timer::EndInitialDelay => true,
            Timer::ExpireRebalance { .. }
            | Timer::ReleaseHolds { .. }
            | Timer::ReleaseTaken { .. }
            | Timer::LowerSession { .. }
            | Timer::Refresh
            | Timer::ContinueMoves
            | Timer::EndPause { .. }
            | Timer::Sweep
            | Timer::Disconnected { .. }
            | Timer::ExpirePreparation { .. }
            | Timer::ExpireReport { .. }
            | Timer::Takeover { .. }
            | Timer::RetryPreparation { .. }
            | Timer::ReviewHealth
            | Timer::EndSuspensions { .. }
            | Timer::ExpireTombstones(_)
            | Timer::ForgetRemovedKeys { .. }
            | Timer::ReviewKeys
            | Timer::SummarizeKeys
            | Timer::CheckRoom
            | Timer::CloseSlot
            | Timer::EndLongPoll { .. } => false,
        }
    }
}

/// What the timers of a leader tell about one group. All times are in ms.
pub trait Timing {
    /// The time until a timer expires. None if it does not run.
    fn remaining(&self, _: &Timer) -> Option<u64> {
        None
    }
    /// The members with a session and its remaining time, ordered by id.
    fn sessions(&self, _: GroupKind) -> Box<dyn Iterator<Item = (&MemberId, u64)> + '_> {
        Box::new(std::iter::empty())
    }
    /// The remaining session of a member. 0 if it has none.
    fn session_remaining(&self, _: &MemberId) -> u64 {
        0
    }
    /// The time since the last long poll of a member got its response. 0 while it waits, and None if
    /// the member has sent none.
    fn since_long_poll(&self, _: &MemberId) -> Option<u64> {
        None
    }
    /// The remaining time of the holds of a removed process. 0 if it has none.
    fn hold_remaining(&self, _: &MemberId, _: Incarnation) -> u64 {
        0
    }
    /// The time since the last request of an HTTP process, without short lapses of the leader
    /// lease. None if this leader has had no such request lately.
    fn since_heard(&self, _: &MemberId, _: Incarnation) -> Option<u64> {
        None
    }
    /// How long this node has served since it started all timers, without short lapses.
    fn since_leading(&self) -> u64 {
        0
    }
}

/// For decisions that read no timers.
pub struct NoTimers;
impl Timing for NoTimers {}
