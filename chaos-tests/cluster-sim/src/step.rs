//! The steps of a run: faults and workload.

use super::{
    plan::Ms,
    sickness::{Outage, Sickness},
};

/// A step of a run. Numbers without a range select one of the current nodes, members, groups or
/// shards.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Step {
    /// The leader of a shard loses power.
    KillLeader { shard: u64, down: Ms },
    /// A node loses power.
    KillNode { node: u64, down: Ms },
    /// All nodes lose power or crash.
    KillAll { down: Ms },
    /// A node crashes at the `op`-th disk operation from now on.
    CrashAtDiskOperation { node: u64, op: u64, down: Ms },
    /// A node is paused.
    PauseNode { node: u64, ms: Ms },
    /// The leader of a shard is paused.
    PauseLeader { shard: u64, ms: Ms },
    /// All nodes are paused, or only disconnected from each other (`links`), for longer than a
    /// session.
    PauseAll { ms: Ms, links: bool },
    /// A leader is disconnected from the other nodes, but not from its clients.
    DisconnectLeader { shard: u64, ms: Ms },
    /// The network splits: the leader with half of the members on one side, the other nodes and
    /// members on the other.
    Split { shard: u64, odd: bool, ms: Ms },
    /// One direction of a link fails.
    DisconnectOneWay { from: u64, to: u64, ms: Ms },
    /// A link fails and recovers repeatedly.
    FlapLink { a: u64, b: u64, times: u64, ms: Ms },
    /// The leader loses one follower. When the promise of that follower has expired, the other one
    /// is disconnected and restarted. The restart guard must prevent an election (`safety.md` 21).
    RestartFollowerUnderLease { shard: u64 },
    /// A voter loses power directly after its response, and two nodes without knowledge of that
    /// vote elect again.
    CrashVoterAfterVote { shard: u64 },
    /// Packets are lost.
    Loss { per_mille: u64, ms: Ms },
    /// Messages take up to `most` ms.
    Latency { most: Ms, ms: Ms },
    /// A leadership is transferred.
    Transfer { shard: u64, to: u64 },
    /// All nodes restart one after the other.
    RollingRestart { down: Ms },
    /// A node (0: all nodes) crashes and returns with another address. Only nodes that start later have
    /// it in their settings.
    MoveNodes { node: u64, down: Ms },
    /// A node restarts with other settings.
    Reconfigure { node: u64, snapshot_every: u64, checkpoint_ms: Ms, down: Ms },
    /// A node runs an earlier version, which does not know the entries of the others.
    RunOldVersion { node: u64, ms: Ms },
    /// A node (0 for the leader of shard 0) crashes or pauses at a failpoint.
    Failpoint { node: u64, point: &'static str, passes: u64, pause: Ms, down: Ms },
    /// A node that was disconnected for long receives a snapshot and crashes at a failpoint of the
    /// installation.
    CrashInstall { node: u64, point: &'static str, ms: Ms, down: Ms },
    /// The wall clock of a leader jumps.
    WallClock { shard: u64, by_ms: i64 },
    /// Every sync takes `by_ms` longer.
    SlowDisk { node: u64, by_ms: Ms, ms: Ms },
    /// The disks of a node are full.
    FullDisk { node: u64, ms: Ms },
    /// The next sync of the log, or of a snapshot file, fails. With `clean` the kernel drops the
    /// unsynced data.
    FailSync { node: u64, files: bool, clean: bool, down: Ms },
    /// One bit of the log or of a snapshot flips, or the checkpoint store is damaged.
    FlipBit { node: u64, damage: Damage, at: u64, down: Ms },
    /// All disks of a node are restored from an old copy.
    RestoreOldCopy { node: u64, age: Ms },
    /// A node starts with an empty data directory under its id.
    EmptyDisk { node: u64, ms: Ms },
    /// A leader receives no new metadata for a while.
    DelayMetadata { shard: u64, ms: Ms },
    /// Responses to a member arrive in another order, while other members join.
    ReorderResponses { member: u64, by: Ms },
    /// A member with a slow clock is disconnected, while the clocks of the nodes are fast, both as
    /// much as the margins allow.
    DisconnectAtClockBound { member: u64, ms: Ms },
    /// The log contains a record that cannot be replayed. Its group is quarantined, all others
    /// continue, also after a restart of all nodes.
    ProposePoisonRecord { group: u64 },
    /// An administrator resets offsets while members own the partitions, and again when the last
    /// member leaves.
    ResetOffsets { group: u64, to: i64 },
    /// A static member leaves or crashes, and another process replaces it under another member id.
    ReplaceStaticMember { group: u64, exit: Exit, ms: Ms },
    /// The followers have the newest entries but have not applied them when the leader crashes, and
    /// many clients send requests to the next leader.
    FailOverToLaggingFollower { shard: u64, ms: Ms },
    /// A node forwards a reset of offsets, and the link fails before the response. Another reset
    /// follows before the link recovers.
    DropForwardedReply,
    /// A leader is paused before it sends a response, until another node leads.
    PauseLeaderBeforeResponse { shard: u64, ms: Ms },
    /// A node with a slow disk loses power directly after a checkpoint.
    CutPowerAfterCheckpoint { node: u64, down: Ms },
    /// The leader of the meta group is disconnected and still receives requests, while others
    /// change topics and settings.
    QueryDeposedMetaLeader { ms: Ms },
    /// A node forwards a change of a topic, and the link fails before the response. Another change
    /// follows before the link recovers.
    DropMetadataReply,
    /// A group is deleted. A node then writes a checkpoint, loses power and starts from it.
    RestartAfterGroupDeletion { node: u64, all: bool, down: Ms },
    /// A member is disconnected, and another process takes over its id and crashes. The first
    /// process then becomes a member again.
    ReviveReplacedMember { member: u64, ms: Ms },
    /// A request waits behind an entry that cannot be committed, for longer than its timeout.
    DelayRequestPastTimeout,
    /// A node that has not applied the newest metadata receives requests for it.
    QueryLaggingMetaNode { ms: Ms },
    /// A lease check succeeds with earlier responses, and the response to the client is delayed
    /// until the promises have expired.
    ExpireLeaseCheck { shard: u64, hears: Ms, stop: Ms },
    /// A leader has asked another node to take over and is disconnected at once, while its members
    /// keep sending requests.
    IsolateLeaderAfterTransfer,
    /// All nodes lose power while the disks of the followers lag. The leader returns after the next
    /// election.
    CutPowerBeforeFollowerSync { shard: u64 },
    /// A node, possibly the leader, is removed from the voters of a shard and added again. It
    /// crashes at once, and the leader is disconnected.
    RemoveAndReaddVoter { shard: u64, leads: bool, ms: Ms },
    /// A leader is removed from the voters while it receives requests.
    RemoveLeaderVote,
    /// All nodes are slow between the steps of writing checkpoints and snapshots, while one of them
    /// receives a snapshot. Then they lose power.
    DelayPersistence { node: u64, ms: Ms, most: Ms },
    /// An operator replaces a node that has lost its disk.
    ReplaceNode { node: u64 },
    /// An operator adds nodes until there are five. Each shard has three voters among them.
    GrowToFive,
    /// An operator removes nodes until there are three.
    ShrinkToThree,
    /// The disk of a follower fails while the other follower is disconnected. Then the two elect a
    /// leader.
    FailLoneFollowerDisk { shard: u64, clean: bool },
    /// The disks of random nodes are full or very slow, while random nodes crash and restart.
    StrainDisks { ms: Ms },
    /// A node stays sick, while members join and die. Node 0 is the leader of the first group.
    SickenNode { node: u64, sickness: Sickness, ms: Ms },
    /// A zone of six nodes is down for `ms`. As soon as it is back, so is the next one.
    LoseZones { first: u64, outage: Outage, ms: Ms },
    /// A leader loses power while all disks or links are slow.
    FailOverSlowly { sync_ms: Ms },
    /// An operator stops a node: it transfers its leaderships and shuts down.
    ShutDownNode { node: u64, down: Ms },
    /// Two processes start with one instance id.
    StartDuplicateInstance { group: u64, ms: Ms },
    /// A member joins.
    Join { group: u64 },
    /// Several members join, and most of them leave soon.
    JoinStorm { group: u64, members: u64 },
    /// A member joins and crashes repeatedly.
    CrashMemberRepeatedly { group: u64, times: u64, ms: Ms },
    /// A member leaves.
    Leave { member: u64 },
    /// A member crashes.
    KillMember { member: u64 },
    /// A member is disconnected.
    DisconnectMember { member: u64, lost: Traffic, ms: Ms },
    /// A member is paused.
    PauseMember { member: u64, ms: Ms },
    /// A member's container is checkpointed: only its wall clock counts the pause. Its network
    /// returns later.
    CheckpointMember { member: u64, ms: Ms },
    /// The clock of a member stops while it continues to work. Leases cannot protect against that;
    /// the sink must refuse the member.
    StopClock { member: u64, ms: Ms },
    /// A second process starts under a member's id while the first is disconnected.
    StartDuplicateMember { member: u64, ms: Ms },
    /// A topic gets another partition.
    ExtendTopic { group: u64 },
    /// A topic is deleted and created again after `gone` ms.
    DeleteTopic { group: u64, gone: Ms },
    /// All members leave a group, and it is deleted.
    DeleteGroup { group: u64 },
    /// An administrator removes a member.
    RemoveMember { member: u64 },
    /// A member is killed and declared dead, perhaps after an ordinary removal. A successor takes
    /// its id, and the statement is repeated.
    DeclareDead { member: u64, removes_first: bool },
    /// The session timeout of a group changes.
    SetSession { group: u64, ms: Ms },
    /// A long session is reduced to a quarter, and the leader crashes at once.
    LowerSessionAndKillLeader { group: u64, from: Ms, down: Ms },
}

/// The part of a node's data that is damaged.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Damage {
    Log,
    Snapshot,
    Checkpoint,
}

/// How the first process of a static member ends.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Exit {
    Leave,
    Crash,
    /// It crashes, and its successor joins with `predecessor_dead`.
    DeclaredDead,
}

/// The messages between a member and the nodes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Traffic {
    All,
    Requests,
    Responses,
}

impl Step {
    /// Turns the step's node numbers into the ids of `present` nodes, and returns those ids. The
    /// number 0 keeps its special meaning.
    pub fn select_nodes(&mut self, present: &[u64]) -> Vec<u64> {
        let numbers = match self {
            Step::KillNode { node, .. }
            | Step::CrashAtDiskOperation { node, .. }
            | Step::PauseNode { node, .. }
            | Step::MoveNodes { node, .. }
            | Step::Reconfigure { node, .. }
            | Step::RunOldVersion { node, .. }
            | Step::Failpoint { node, .. }
            | Step::CrashInstall { node, .. }
            | Step::SlowDisk { node, .. }
            | Step::FullDisk { node, .. }
            | Step::FailSync { node, .. }
            | Step::FlipBit { node, .. }
            | Step::RestoreOldCopy { node, .. }
            | Step::EmptyDisk { node, .. }
            | Step::CutPowerAfterCheckpoint { node, .. }
            | Step::RestartAfterGroupDeletion { node, .. }
            | Step::DelayPersistence { node, .. }
            | Step::ShutDownNode { node, .. }
            | Step::SickenNode { node, .. }
            | Step::ReplaceNode { node }
            | Step::Transfer { to: node, .. } => vec![node],
            Step::DisconnectOneWay { from, to, .. } => vec![from, to],
            Step::FlapLink { a, b, .. } => vec![a, b],
            _ => Vec::new(),
        };
        let mut selected = Vec::new();
        for number in numbers.into_iter().filter(|number| **number > 0) {
            *number = present[(*number - 1) as usize % present.len()];
            selected.push(*number);
        }
        selected
    }
    /// How long the step disturbs the cluster from its start. `None` if that depends on the run, as
    /// it does when a step waits for a failpoint.
    pub fn outage(&self) -> Option<Ms> {
        match *self {
            Step::KillLeader { down, .. }
            | Step::KillNode { down, .. }
            | Step::MoveNodes { down, .. }
            | Step::Reconfigure { down, .. }
            | Step::ShutDownNode { down, .. }
            | Step::FlipBit { down, .. }
            | Step::KillAll { down } => Some(down),
            Step::PauseNode { ms, .. }
            | Step::PauseLeader { ms, .. }
            | Step::PauseAll { ms, .. }
            | Step::DisconnectLeader { ms, .. }
            | Step::Split { ms, .. }
            | Step::DisconnectOneWay { ms, .. }
            | Step::Loss { ms, .. }
            | Step::Latency { ms, .. }
            | Step::RunOldVersion { ms, .. }
            | Step::CrashInstall { ms, .. }
            | Step::SlowDisk { ms, .. }
            | Step::FullDisk { ms, .. }
            | Step::DelayMetadata { ms, .. }
            | Step::DelayPersistence { ms, .. } => Some(ms),
            Step::FlapLink { times, ms, .. } => Some((2 * times - 1) * ms),
            Step::WallClock { .. } => Some(0),
            _ => None,
        }
    }
    /// The maximum duration of the step's effect.
    pub fn duration(&self) -> Ms {
        match self {
            Step::ReorderResponses { by, .. } => by + 4_000,
            Step::ProposePoisonRecord { .. } => 9_000,
            Step::FailOverToLaggingFollower { .. } => 7_000,
            Step::RemoveAndReaddVoter { ms, .. } => ms + 9_000,
            Step::RemoveLeaderVote => 8_000,
            Step::DelayPersistence { ms, .. } => ms + 8_000,
            Step::FailLoneFollowerDisk { .. } => 20_000,
            Step::SickenNode { ms, .. } => *ms,
            Step::LoseZones { ms, .. } => 2 * ms + 10_000,
            Step::FailOverSlowly { .. } => 16_000,
            Step::StrainDisks { ms } => ms + 5_000,
            Step::ShutDownNode { .. } | Step::CutPowerBeforeFollowerSync { .. } => 8_000,
            Step::QueryDeposedMetaLeader { ms } | Step::QueryLaggingMetaNode { ms } => ms + 4_000,
            Step::RestartAfterGroupDeletion { down, .. } => down + 12_000,
            Step::ReviveReplacedMember { ms, .. } => ms + 16_000,
            Step::PauseLeaderBeforeResponse { ms, .. } => ms + 4_000,
            Step::CutPowerAfterCheckpoint { .. } => 10_000,
            Step::ResetOffsets { .. } => 8_000,
            Step::ReplaceStaticMember { ms, .. } | Step::StartDuplicateInstance { ms, .. } => {
                ms + 3_000
            }
            Step::DisconnectAtClockBound { ms, .. } => *ms + 4_000,
            Step::DisconnectLeader { ms, .. }
            | Step::Split { ms, .. }
            | Step::DisconnectMember { ms, .. } => *ms,
            Step::KillAll { down } => down + 2_000,
            Step::MoveNodes { down, .. } => down + 8_000,
            Step::PauseAll { ms, .. } => ms + 4_000,
            Step::CrashVoterAfterVote { .. } => 9_000,
            Step::RestoreOldCopy { age, .. } => age + 8_000,
            Step::CrashInstall { ms, .. } => ms + 8_000,
            Step::EmptyDisk { ms, .. }
            | Step::RunOldVersion { ms, .. }
            | Step::DelayMetadata { ms, .. }
            | Step::StartDuplicateMember { ms, .. } => ms + 4_000,
            _ => 4_000,
        }
    }
    /// Whether the step must complete before the faults end, because it would leave the cluster or
    /// the observations in an inconsistent state.
    pub fn must_end(&self) -> bool {
        matches!(
            self,
            Step::FlipBit { .. }
                | Step::EmptyDisk { .. }
                | Step::RestoreOldCopy { .. }
                | Step::RunOldVersion { .. }
                | Step::CrashVoterAfterVote { .. }
                | Step::DeleteTopic { .. }
                | Step::DeleteGroup { .. }
                | Step::StopClock { .. }
                | Step::FailSync { .. }
                | Step::LowerSessionAndKillLeader { .. }
                | Step::Failpoint { .. }
                | Step::CrashInstall { .. }
                | Step::JoinStorm { .. }
                | Step::CrashMemberRepeatedly { .. }
                | Step::ExtendTopic { .. }
                | Step::FailOverToLaggingFollower { .. }
                | Step::DropForwardedReply
                | Step::DelayRequestPastTimeout
                | Step::QueryLaggingMetaNode { .. }
                | Step::ExpireLeaseCheck { .. }
                | Step::IsolateLeaderAfterTransfer
                | Step::CutPowerBeforeFollowerSync { .. }
                | Step::RemoveAndReaddVoter { .. }
                | Step::RemoveLeaderVote
                | Step::ReplaceNode { .. }
                | Step::GrowToFive
                | Step::ShrinkToThree
                | Step::DelayPersistence { .. }
                | Step::FailLoneFollowerDisk { .. }
                | Step::StrainDisks { .. }
                | Step::SickenNode { .. }
                | Step::LoseZones { .. }
                | Step::FailOverSlowly { .. }
                | Step::QueryDeposedMetaLeader { .. }
                | Step::DropMetadataReply
                | Step::RestartAfterGroupDeletion { .. }
                | Step::ReviveReplacedMember { .. }
                | Step::RollingRestart { .. }
                | Step::ShutDownNode { .. }
                | Step::PauseLeaderBeforeResponse { .. }
                | Step::CutPowerAfterCheckpoint { .. }
                | Step::ReorderResponses { .. }
                | Step::ProposePoisonRecord { .. }
                | Step::ResetOffsets { .. }
                | Step::ReplaceStaticMember { .. }
                | Step::StartDuplicateInstance { .. }
        )
    }
}
