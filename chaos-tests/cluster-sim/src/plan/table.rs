//! The table of faults. To add a fault, add its row here and implement its [`Step`].
//!
//! A row gives the target, the name, the percentage of combined runs that enable the fault, and how
//! to draw its step. `single` gives it a share of the single-kind runs, and `needs` names its
//! settings. Only a scripted scenario may be barred from `mixing`, and its row says why.

use super::{
    Plan,
    fault::{
        Draw, Fault,
        Mixing::{self, Alone, Background, FixedNodes, NodeChange},
        Target::{self, Clock, Disk, Link, Member, Node, Workload},
        row,
    },
    sick,
};
use crate::{
    events::{INSTALL, OFTEN, POINTS},
    step::{Damage, Exit, Step, Traffic},
};

const SETS_VOTERS: Mixing =
    FixedNodes("it sets a shard's voters directly, and shard placement would undo that");

/// Every kind of step that a plan can contain.
pub static FAULTS: &[Fault] = &[
    row(Node, "leader killed", 30, |draw| Step::KillLeader {
        shard: draw.any(),
        down: draw.down(),
    }),
    row(Node, "node killed", 25, |draw| Step::KillNode { node: draw.node(), down: draw.down() }),
    row(Node, "all nodes killed", 8, |draw| Step::KillAll { down: draw.down() }).single(2),
    row(Node, "node paused", 25, |draw| Step::PauseNode { node: draw.node(), ms: draw.short() }),
    row(Node, "leader paused", 25, |draw| Step::PauseLeader {
        shard: draw.any(),
        ms: draw.short(),
    }),
    row(Node, "all nodes paused", 6, |draw| Step::PauseAll {
        ms: draw.plan.session_ms * 3 / 2,
        links: false,
    })
    .single(1),
    row(Node, "rolling restart", 15, |draw| Step::RollingRestart { down: draw.down() / 4 }),
    row(Node, "node shut down", 15, |draw| Step::ShutDownNode {
        node: draw.node(),
        down: draw.down(),
    })
    .single(1),
    row(Node, "restart with other settings", 20, |draw| Step::Reconfigure {
        node: draw.node(),
        snapshot_every: draw.range(15, 60),
        checkpoint_ms: draw.range(100, 5_000),
        down: draw.down() / 8,
    }),
    row(Node, "node returns with another address", 10, |draw| Step::MoveNodes {
        node: draw.node(),
        down: draw.down() / 4,
    })
    .single(1),
    row(Node, "all nodes return with other addresses", 5, |draw| Step::MoveNodes {
        node: 0,
        down: draw.down() / 4,
    })
    .single(1),
    row(Node, "node with an earlier version", 8, |draw| Step::RunOldVersion {
        node: draw.node_or_leader(60),
        ms: draw.range(2_000, 6_000),
    })
    .single(2),
    row(Node, "node killed at a failpoint", 50, |draw| draw_failpoint(draw, false)).single(1),
    row(Node, "node paused at a failpoint", 20, |draw| draw_failpoint(draw, true)).single(1),
    row(Node, "node killed during a snapshot installation", 8, |draw| Step::CrashInstall {
        node: draw.node(),
        point: draw.pick(&INSTALL),
        ms: draw.range(4_000, 9_000),
        down: draw.down() / 4,
    })
    .single(2)
    .needs(frequent_snapshots),
    row(Node, "follower restarted under a lease", 20, |draw| Step::RestartFollowerUnderLease {
        shard: draw.any(),
    })
    .single(4),
    row(Node, "voter loses power after its vote", 15, |draw| Step::CrashVoterAfterVote {
        shard: draw.any(),
    })
    .single(4),
    row(Node, "leader killed after a session change", 20, |draw| Step::LowerSessionAndKillLeader {
        group: draw.any(),
        from: draw.plan.session_ms * 4,
        down: draw.down(),
    })
    .single(2)
    .risky(),
    row(Node, "failover to a lagging follower", 6, |draw| Step::FailOverToLaggingFollower {
        shard: draw.any(),
        ms: draw.range(0, 500),
    })
    .single(2)
    .needs(steady_commits),
    row(Node, "leader paused before a response", 6, |draw| Step::PauseLeaderBeforeResponse {
        shard: draw.any(),
        ms: draw.range(1_500, 3_500),
    })
    .single(2)
    .needs(steady_commits),
    row(Node, "response under an expired lease check", 6, |draw| {
        // The lease check succeeds during a part of the lease age. Promises expire at most 600 ms
        // after the disconnection, or a bit later with a slow clock.
        let hears = draw.range(140, 300);
        let stop = draw.range(615, hears + 500) - hears;
        Step::ExpireLeaseCheck { shard: draw.any(), hears, stop }
    })
    .single(2)
    .needs(steady_commits),
    row(Node, "restart after the deletion of a group", 6, |draw| Step::RestartAfterGroupDeletion {
        node: draw.node(),
        all: draw.pct(30),
        down: draw.down() / 4,
    })
    .single(2),
    row(Node, "leader with outdated metadata", 10, |draw| Step::DelayMetadata {
        shard: draw.any(),
        ms: if draw.plan.single_kind { 30_000 } else { draw.long() },
    })
    .single(1),
    row(Node, "request to a node with lagging metadata", 6, |draw| Step::QueryLaggingMetaNode {
        ms: draw.range(1_500, 5_000),
    })
    .single(2),
    row(Node, "poison record", 0, |draw| Step::ProposePoisonRecord { group: draw.any() })
        .single(2)
        .mixing(Alone("it expects a quarantine, but a change of leader may discard the record")),
    row(Node, "voter removed and added again", 8, |draw| Step::RemoveAndReaddVoter {
        shard: draw.any(),
        leads: draw.pct(50),
        ms: draw.range(200, 5_000),
    })
    .single(2)
    .needs(steady_commits)
    .mixing(SETS_VOTERS),
    row(Workload, "leader removed from the voters under load", 8, |_| Step::RemoveLeaderVote)
        .single(5)
        .mixing(SETS_VOTERS),
    row(Node, "node replaced", 0, |draw| Step::ReplaceNode { node: draw.node() })
        .mixing(NodeChange),
    row(Workload, "cluster grows to five nodes", 0, |_| Step::GrowToFive).mixing(NodeChange),
    row(Workload, "cluster shrinks to three nodes", 0, |_| Step::ShrinkToThree).mixing(NodeChange),
    row(Disk, "node killed during a disk operation", 25, |draw| Step::CrashAtDiskOperation {
        node: draw.node(),
        op: draw.range(1, 30),
        down: draw.down(),
    }),
    row(Disk, "slow disk", 35, |draw| Step::SlowDisk {
        node: draw.node(),
        by_ms: draw.range(10, 400),
        ms: draw.short() * 2,
    }),
    row(Disk, "full disk", 30, |draw| Step::FullDisk { node: draw.node(), ms: draw.short() * 2 }),
    row(Disk, "sync failed", 25, |draw| Step::FailSync {
        node: draw.node(),
        files: draw.pct(30),
        clean: draw.pct(50),
        down: draw.down(),
    }),
    row(Disk, "bit flipped in the log", 8, |draw| draw_damage(draw, Damage::Log)).single(1),
    row(Disk, "bit flipped in a snapshot", 8, |draw| draw_damage(draw, Damage::Snapshot))
        .single(1)
        .needs(frequent_snapshots),
    row(Disk, "checkpoint store damaged", 8, |draw| draw_damage(draw, Damage::Checkpoint))
        .single(1),
    row(Disk, "empty disk refused", 8, |draw| Step::EmptyDisk {
        node: draw.node(),
        ms: draw.range(2_000, 5_000),
    })
    .single(1),
    row(Disk, "old copy refused", 0, |draw| Step::RestoreOldCopy {
        node: draw.node(),
        age: draw.range(6_000, 9_000),
    })
    .single(3)
    .mixing(Alone("guarantees.md promises a refusal only if a peer remembers the newer state")),
    row(Disk, "power loss after a checkpoint on a slow disk", 6, |draw| {
        Step::CutPowerAfterCheckpoint { node: draw.node(), down: draw.down() / 4 }
    })
    .single(2)
    .needs(frequent_commits),
    row(Disk, "power loss while the disks of followers lag", 6, |draw| {
        Step::CutPowerBeforeFollowerSync { shard: draw.any() }
    })
    .single(3)
    .needs(steady_commits),
    row(Disk, "power loss between the steps of a checkpoint", 6, |draw| Step::DelayPersistence {
        node: draw.node(),
        ms: draw.range(2_500, 6_000),
        most: draw.range(30, 700),
    })
    .single(3)
    .needs(frequent_snapshots),
    row(Disk, "disk of the only connected follower fails", 5, |draw| Step::FailLoneFollowerDisk {
        shard: draw.any(),
        clean: draw.pct(50),
    })
    .single(2)
    .needs(steady_commits),
    row(Disk, "restart on a slow or full disk", 5, |draw| Step::StrainDisks {
        ms: draw.range(12_000, 25_000),
    })
    .single(4),
    row(Link, "leader disconnected", 25, |draw| Step::DisconnectLeader {
        shard: draw.any(),
        ms: draw.long() * 2,
    })
    .single(2),
    row(Link, "all nodes disconnected", 12, |draw| Step::PauseAll {
        ms: draw.plan.session_ms * 3 / 2,
        links: true,
    })
    .single(2),
    row(Link, "network split", 20, |draw| Step::Split {
        shard: draw.any(),
        odd: draw.pct(50),
        ms: draw.long() * 2,
    })
    .single(2),
    row(Link, "link fails in one direction", 30, |draw| {
        let (from, to) = draw.link();
        Step::DisconnectOneWay { from, to, ms: draw.short() }
    }),
    row(Link, "link flaps", 30, |draw| {
        let (a, b) = draw.link();
        Step::FlapLink { a, b, times: draw.range(2, 6), ms: draw.range(50, 900) }
    }),
    row(Link, "packet loss", 30, |draw| Step::Loss {
        per_mille: draw.range(10, 250),
        ms: draw.short(),
    }),
    row(Link, "high latency", 30, |draw| Step::Latency {
        most: draw.range(20, 400),
        ms: draw.short(),
    }),
    row(Link, "leader disconnected after a transfer", 6, |_| Step::IsolateLeaderAfterTransfer)
        .single(2),
    row(Link, "forwarded request without a response", 6, |_| Step::DropForwardedReply).single(4),
    row(Link, "forwarded change of topics without a response", 6, |_| Step::DropMetadataReply)
        .single(2),
    row(Link, "request to a replaced meta leader", 6, |draw| Step::QueryDeposedMetaLeader {
        ms: draw.range(2_000, 6_000),
    })
    .single(2),
    row(Link, "request delayed past its timeout", 0, |_| Step::DelayRequestPastTimeout)
        .single(2)
        .mixing(Alone("its verdict assumes that the request reaches the leader without delay")),
    masked(Link, "sick node: slow links", sick::slow_links).single(3),
    masked(Link, "sick node: packet loss", sick::lossy_links),
    masked(Link, "sick node: thin links", sick::thin_links),
    masked(Link, "sick node: refused connections", sick::refused_connections),
    masked(Link, "sick node: stalled connections", sick::stalled_connections).single(1),
    masked(Link, "sick node: cut links", sick::cut_links),
    masked(Disk, "sick node: slow disk", sick::slow_disk),
    masked(Node, "sick node: recurring crashes", sick::crashes),
    masked(Node, "sick node: recurring pauses", sick::pauses),
    masked(Link, "sick node: recurring cuts", sick::cuts),
    masked(Link, "sick node: recurring lapses", sick::lapses).single(1),
    masked(Node, "six nodes: one is sick", sick::any_sickness).needs(sick::six_nodes),
    masked(Node, "six nodes: a zone is down", sick::lost_zones).needs(sick::six_nodes),
    masked(Disk, "failover on slow disks", |_| Step::FailOverSlowly { sync_ms: 300 })
        .single(1)
        .needs(sick::slow_failover),
    masked(Link, "failover between distant nodes", |_| Step::FailOverSlowly { sync_ms: 0 })
        .single(1)
        .needs(sick::distant_nodes),
    row(Clock, "wall clock jumps", 20, |draw| Step::WallClock {
        shard: draw.any(),
        by_ms: draw.pick(&[-3_600_000, -900, 700]),
    }),
    row(Clock, "leader with a wall clock 30 days ahead", 8, |draw| Step::WallClock {
        shard: draw.any(),
        by_ms: 30 * 86_400_000,
    }),
    row(Member, "member killed", 15, |draw| Step::KillMember { member: draw.any() })
        .mixing(Background),
    row(Member, "member killed and declared dead", 15, |draw| Step::DeclareDead {
        member: draw.any(),
        removes_first: draw.pct(50),
    })
    .mixing(Background),
    row(Member, "member crashes repeatedly", 15, |draw| Step::CrashMemberRepeatedly {
        group: draw.any(),
        times: draw.range(2, 5),
        ms: draw.range(100, 1_800),
    }),
    row(Member, "member disconnected: both directions", 8, |draw| {
        draw_disconnection(draw, Traffic::All)
    })
    .single(1),
    row(Member, "member disconnected: requests", 8, |draw| {
        draw_disconnection(draw, Traffic::Requests)
    })
    .single(1),
    row(Member, "member disconnected: responses", 8, |draw| {
        draw_disconnection(draw, Traffic::Responses)
    })
    .single(1),
    row(Member, "member disconnected at the clock bound", 8, |draw| Step::DisconnectAtClockBound {
        member: draw.any(),
        ms: draw.plan.session_ms * 2,
    })
    .single(12)
    .needs(clocks_at_bound),
    row(Member, "member paused", 20, |draw| Step::PauseMember {
        member: draw.any(),
        ms: draw.long(),
    }),
    row(Member, "member checkpointed", 10, |draw| Step::CheckpointMember {
        member: draw.any(),
        ms: draw.long(),
    })
    .single(3),
    row(Member, "member with a stopped clock", 10, |draw| Step::StopClock {
        member: draw.any(),
        ms: draw.plan.session_ms * 3,
    })
    .single(1)
    .risky(),
    row(Member, "responses out of order", 6, |draw| Step::ReorderResponses {
        member: draw.any(),
        by: draw.range(2_000, draw.plan.session_ms * 4 / 5),
    })
    .single(3)
    .needs(moves_at_every_join),
    row(Member, "two processes with one member id", 15, |draw| Step::StartDuplicateMember {
        member: draw.any(),
        ms: draw.long(),
    })
    .single(1),
    row(Member, "two members with one instance id", 6, |draw| Step::StartDuplicateInstance {
        group: draw.any(),
        ms: draw.range(1_000, draw.plan.session_ms * 2),
    })
    .single(1),
    row(Member, "replaced process joins again", 6, |draw| Step::ReviveReplacedMember {
        member: draw.any(),
        ms: draw.range(600, 4_000),
    })
    .single(2)
    .needs(busy_owners),
    row(Workload, "static member restarted", 8, |draw| Step::ReplaceStaticMember {
        group: draw.any(),
        exit: draw_exit(draw),
        ms: draw.range(500, 4_000),
    })
    .single(1),
    row(Workload, "member joins", 40, |draw| Step::Join { group: draw.any() }).mixing(Background),
    row(Workload, "member leaves", 20, |draw| Step::Leave { member: draw.any() })
        .mixing(Background),
    row(Workload, "topic extended", 20, |draw| Step::ExtendTopic { group: draw.any() })
        .mixing(Background),
    row(Workload, "join storm", 15, |draw| Step::JoinStorm {
        group: draw.any(),
        members: draw.range(4, 9),
    }),
    row(Workload, "member removed by an administrator", 20, |draw| Step::RemoveMember {
        member: draw.any(),
    }),
    row(Workload, "session changed", 20, |draw| Step::SetSession {
        group: draw.any(),
        ms: draw.pick(&[3_000, 4_000, 6_000]),
    })
    .risky(),
    row(Workload, "topic deleted and created again", 8, |draw| Step::DeleteTopic {
        group: draw.any(),
        gone: draw.pick(&[0, 30, 2_500]),
    })
    .single(1),
    row(Workload, "group deleted", 8, |draw| Step::DeleteGroup { group: draw.any() }).single(1),
    row(Workload, "offsets reset with members in the group", 6, |draw| Step::ResetOffsets {
        group: draw.any(),
        to: draw.range(0, 39) as i64,
    })
    .single(1),
    row(Workload, "leadership transferred", 25, |draw| Step::Transfer {
        shard: draw.any(),
        to: draw.node(),
    }),
];

/// A fault during which the cluster must make progress.
const fn masked(target: Target, name: &'static str, draw: fn(&mut Draw) -> Step) -> Fault {
    row(target, name, 0, draw)
        .single(2)
        .needs(sick::masked_fault)
        .mixing(Alone("progress is promised only while the rest of the cluster is healthy"))
}

fn draw_failpoint(draw: &mut Draw, pauses: bool) -> Step {
    Step::Failpoint {
        node: draw.node_or_leader(25),
        point: if draw.pct(50) { draw.pick(&OFTEN) } else { draw.pick(&POINTS) },
        passes: draw.pick(&[0, 0, 1, 5]),
        pause: if pauses { draw.short() } else { 0 },
        down: draw.down(),
    }
}

fn draw_damage(draw: &mut Draw, damage: Damage) -> Step {
    Step::FlipBit { node: draw.node(), damage, at: draw.rng.bits(), down: draw.down() / 2 }
}

fn draw_exit(draw: &mut Draw) -> Exit {
    // `predecessor_dead` needs an exemption, so strict runs leave it out.
    match draw.range(0, if draw.plan.strict { 1 } else { 2 }) {
        0 => Exit::Leave,
        1 => Exit::Crash,
        _ => Exit::DeclaredDead,
    }
}

fn draw_disconnection(draw: &mut Draw, lost: Traffic) -> Step {
    Step::DisconnectMember { member: draw.any(), lost, ms: draw.long() }
}

fn frequent_commits(plan: &mut Plan) {
    plan.commit_pct = 40;
}

/// Commits are acknowledged all the time, unless another fault prevents it.
fn steady_commits(plan: &mut Plan) {
    frequent_commits(plan);
    if plan.single_kind {
        plan.slow_answers = (0, 0);
        plan.half_open = 0;
    }
}

/// A node receives a snapshot only if the leader's log does not reach back far enough.
fn frequent_snapshots(plan: &mut Plan) {
    frequent_commits(plan);
    plan.snapshot_every = 15 + plan.snapshot_every % 26;
}

/// Every member owns partitions and commits.
fn busy_owners(plan: &mut Plan) {
    frequent_commits(plan);
    plan.members = 2;
    plan.partitions = 7;
}

/// Few members share many partitions, and their sessions outlast a delayed response.
fn moves_at_every_join(plan: &mut Plan) {
    plan.members = 2;
    plan.partitions = 7;
    plan.long_poll_ms = 0;
    plan.session_ms = plan.session_ms.max(6_000);
}

/// The last response before the disconnection takes as long as a member waits.
fn clocks_at_bound(plan: &mut Plan) {
    plan.at_bound = true;
    plan.long_poll_ms = 700;
    plan.session_ms = plan.session_ms.max(6_000);
}
