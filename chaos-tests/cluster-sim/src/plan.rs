//! Draws the sizes and the schedule of a run from its seed. Each seed combines other kinds of
//! steps. The schedule is plain data, so that a failing run can be reduced by removing steps.

use super::{
    events::{INSTALL, OFTEN, POINTS},
    step::Step,
};
use baton_coordinator::types::config::{GroupConfig, Limits};
use baton_core_sim::plan::is_strict;
use baton_testkit::Rng;

/// Simulated time in ms.
pub type Ms = u64;

/// The plan of one run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// See [`is_strict`].
    pub strict: bool,
    pub shards: u16,
    pub groups: u64,
    pub members: u64,
    pub partitions: i32,
    pub session_ms: Ms,
    /// The time that `on_revoked` may take in a member, and how often it takes that long.
    pub slow_ms: Ms,
    pub slow_pct: u64,
    pub long_poll_ms: Ms,
    /// The percentage of a member's rounds with a commit. With 0 heartbeats never wait for an
    /// entry.
    pub commit_pct: u64,
    pub snapshot_every: u64,
    pub guard_ms: Ms,
    /// The maximum clock drift.
    pub drift_ppm: i64,
    /// Requests of members that arrive twice, per 1,000, with the maximum delay; and requests on a
    /// half-open connection, per 1,000.
    pub copies: (u64, Ms),
    pub half_open: u64,
    /// Late responses per 1,000, with the maximum delay.
    pub slow_answers: (u64, Ms),
    /// Duplicated messages between nodes and late timers, per 1,000, with the maximum delay.
    pub peer_copies: (u32, Ms),
    pub late_timers: (u32, Ms),
    /// The percentage of members that continue to write after they have lost their token.
    pub zombie_pct: u64,
    /// The number of clients that only read.
    pub readers: u64,
    /// Wait this long at the end for the remaining copies of requests.
    pub wait_for_copies_ms: Ms,
    /// Clocks of members are as slow, and those of nodes as fast, as the margins allow.
    pub at_bound: bool,
    /// The run tests one kind of step without other faults, and the step must have its effect.
    pub single_kind: bool,
    /// Nodes join and leave, and the cluster distributes the shards over them.
    pub nodes_change: bool,
    /// One more group has named keys.
    pub has_keys: bool,
    /// One more group has planned moves, standbys and quick takeover.
    pub has_warm_group: bool,
    /// Sorted by time.
    pub steps: Vec<(Ms, Step)>,
    /// No fault starts after this.
    pub faults_end: Ms,
}

/// The cluster and the first members start before the first step.
pub const BEGIN: Ms = 6_000;
/// The clock drift that the margins are made for (`safety.md` 10).
pub const DRIFT_PPM: i64 = 50_000;
/// The number of kinds in a random combination; see `draw_step`.
const MIXED_KINDS: u64 = 44;
/// The kinds of steps that runs of one kind draw from. Repeated kinds are drawn more often.
const SINGLE_KINDS: [u64; 28] = [
    2, 6, 9, 17, 21, 34, 35, 36, 36, 37, 37, 38, 39, 39, 40, 31, 24, 30, 30, 43, 44, 44, 45, 45,
    46, 47, 48, 49,
];
/// Kinds that were added later. A separate generator draws them, so that the other runs stay as
/// they are.
const ADDED_KINDS: [u64; 10] = [50, 50, 51, 51, 52, 53, 53, 54, 54, 46];
/// The percentage of runs of one kind that use `ADDED_KINDS`.
const ADDED_PCT: u64 = 25;
/// Further kinds: the salt of their generator, the percentage of mixed runs that they replace, and
/// the kinds.
const FURTHER_KINDS: [(u64, u64, &[u64]); 11] = [
    (0xadd7, 8, &[69]),
    (0x1a57, 22, &[55, 56, 57, 58]),
    (0x4e37, 20, &[59, 60, 61, 62]),
    (0xd15c, 10, &[63]),
    (0x70e5, 10, &[64]),
    (0x6a95, 10, &[65]),
    (0xfa12, 12, &[66]),
    (0x0b7e, 10, &[67]),
    (0xb0d5, 12, &[45]),
    (0x5a4d, 20, &[NODE_CHANGES]),
    (0xf011, 25, &[70]),
];
/// Runs in which nodes join and leave, see `schedule_node_changes`.
const NODE_CHANGES: u64 = 68;
/// Rare in mixed runs, because they stop a node for a long time.
const RARE_KINDS: [u64; 5] = [2, 34, 37, 39, 43];

/// Values that most kinds of steps need.
#[derive(Clone, Copy)]
struct Draws {
    /// Selects a shard, a group or a member.
    any: u64,
    node: u64,
    down: Ms,
    pause: Ms,
    /// About the length of a session.
    long: Ms,
}

/// On every second node, a few members are enough to reach the limits for overload.
pub fn limits_of(node: u64) -> Limits {
    // With the usual silence, a session would expire before its process can be declared dead.
    let usual = Limits { dead_silence_ms: 1_000, ..Limits::default() };
    match node % 2 {
        0 => {
            Limits { step_heartbeats: 2, step_responses: 1, joins_max: 1, burst_joins: 2, ..usual }
        }
        _ => usual,
    }
}

impl Plan {
    /// Draws the plan of a seed.
    pub fn draw(seed: u64) -> Plan {
        Plan::draw_as(seed, is_strict(seed))
    }

    /// Draws a strict plan, or one with short sessions and risky members, whatever the seed.
    pub fn draw_as(seed: u64, strict: bool) -> Plan {
        let mut r = Rng(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ 0xc1u64);
        let rate =
            |r: &mut Rng, often: u64, most: u64| if r.pct(often) { r.range(1, most) } else { 0 };
        let many_members = r.pct(6);
        let mut plan = Plan {
            strict,
            shards: if r.pct(4) { 8 } else { r.range(1, 2) as u16 },
            groups: r.range(1, 2),
            members: if many_members { r.range(12, 15) } else { r.range(2, 5) },
            partitions: r.range(2, 7) as i32 * if many_members { 3 } else { 1 },
            session_ms: *r.pick(&[3_000, 4_000, 6_000]).unwrap_or(&4_000),
            slow_ms: *r.pick(&[20, 300, 2_000]).unwrap_or(&20),
            slow_pct: r.below(50),
            long_poll_ms: *r.pick(&[0, 0, 700]).unwrap_or(&0),
            commit_pct: *r.pick(&[0, 3, 40]).unwrap_or(&40),
            snapshot_every: r.range(20, 400),
            guard_ms: 664,
            drift_ppm: *r.pick(&[0, 0, 10_000, DRIFT_PPM, DRIFT_PPM]).unwrap_or(&0),
            copies: (rate(&mut r, 50, 60), *r.pick(&[300, 3_000, 20_000, 120_000]).unwrap_or(&300)),
            half_open: rate(&mut r, 40, 15),
            slow_answers: (rate(&mut r, 40, 500), *r.pick(&[100, 1_300]).unwrap_or(&100)),
            peer_copies: (rate(&mut r, 40, 40) as u32, *r.pick(&[20, 400, 4_000]).unwrap_or(&20)),
            late_timers: (rate(&mut r, 40, 50) as u32, *r.pick(&[20, 200]).unwrap_or(&20)),
            zombie_pct: rate(&mut r, 40, 60),
            readers: r.below(3),
            wait_for_copies_ms: 0,
            at_bound: false,
            single_kind: r.pct(45),
            nodes_change: false,
            has_keys: false,
            has_warm_group: false,
            steps: Vec::new(),
            faults_end: BEGIN + r.range(12_000, 28_000),
        };
        if plan.copies.1 == 120_000 && plan.copies.0 > 0 && r.pct(25) {
            plan.wait_for_copies_ms = 100_000;
        }
        if strict {
            plan.session_ms = GroupConfig::default().session_timeout_ms;
            plan.zombie_pct = 0;
            // A fault must be able to outlast the longer session.
            plan.faults_end += plan.session_ms;
        }
        plan.draw_schedule(&mut r);
        plan.has_warm_group = r.pct(35) && !strict;
        plan
    }

    fn draw_schedule(&mut self, r: &mut Rng) {
        let further_kind = FURTHER_KINDS.iter().find_map(|(salt, pct, kinds)| {
            let mut kind_rng = Rng(r.0 ^ salt);
            kind_rng.pct(*pct).then(|| kind_rng.pick(kinds).copied())?
        });
        if (self.single_kind, further_kind) == (false, Some(NODE_CHANGES)) {
            self.schedule_node_changes(r);
        } else if let (false, Some(kind)) = (self.single_kind, further_kind) {
            self.single_kind = true;
            self.schedule_kind(kind, r);
        } else if self.single_kind {
            self.draw_single_kind(r);
        } else {
            self.draw_mixed(r);
            self.has_keys = r.pct(50);
        }
    }

    fn draw_mixed(&mut self, r: &mut Rng) {
        let kinds: Vec<u64> = (0..MIXED_KINDS)
            .filter(|k| r.pct(if RARE_KINDS.contains(k) { 8 } else { 25 }))
            .collect();
        let mut at = BEGIN;
        while at < self.faults_end {
            if let Some(kind) = r.pick(&kinds).copied() {
                let step = self.draw_step(kind, r);
                self.steps.push((at, step));
            }
            at += r.range(50, 3_000);
        }
    }

    /// One kind of step without other faults, while members join and leave. A mixed run rarely
    /// leaves it undisturbed for long enough.
    fn draw_single_kind(&mut self, r: &mut Rng) {
        let (kind, mut later) =
            (*r.pick(&SINGLE_KINDS).unwrap_or(&SINGLE_KINDS[0]), Rng(r.0 ^ 0x1a7e));
        let kind =
            if later.pct(ADDED_PCT) { *later.pick(&ADDED_KINDS).unwrap_or(&kind) } else { kind };
        self.schedule_kind(kind, r);
    }
    fn schedule_kind(&mut self, kind: u64, r: &mut Rng) {
        // A node receives a snapshot only if the log does not reach back far enough.
        if kind == 43 || kind == 65 {
            (self.snapshot_every, self.commit_pct) = (r.range(15, 40), 40);
        }
        // Few members with many partitions, so that every join moves a partition.
        if kind == 44 {
            (self.members, self.partitions, self.long_poll_ms) = (2, 7, 0);
        }
        if kind == 54 {
            self.commit_pct = 40;
        }
        // The returning member must own partitions and commit.
        if kind == 58 {
            (self.members, self.partitions, self.commit_pct) = (2, 7, 40);
        }
        // The last response before the disconnection takes as long as a member waits.
        if kind == 45 {
            (self.at_bound, self.long_poll_ms) = (true, 700);
        }
        if [44, 45].contains(&kind) && !self.strict {
            self.session_ms = 6_000;
        }
        // Commits are acknowledged all the time.
        if [50, 53, 61, 63, 64, 66].contains(&kind) {
            (self.commit_pct, self.slow_answers, self.half_open) = (40, (0, 0), 0);
        }
        let mut at = BEGIN;
        for _ in 0..r.range(1, 3) {
            let step = self.draw_step(kind, r);
            let duration = step.duration();
            self.steps.push((at, step));
            for _ in 0..r.range(1, 4) {
                let kind = *r.pick(&[14, 14, 15, 16, 19]).unwrap_or(&14);
                let (when, step) = (at + r.below(duration), self.draw_step(kind, r));
                self.steps.push((when, step));
            }
            at += duration + r.range(500, 4_000);
            // Steps that outlast the default session take too long to repeat.
            if self.strict && duration > self.session_ms {
                break;
            }
        }
        self.steps.sort_by_key(|(at, _)| *at);
        self.faults_end = at;
    }

    /// An operator replaces, adds and removes nodes while leaders fail and members come and go.
    fn schedule_node_changes(&mut self, r: &mut Rng) {
        self.nodes_change = true;
        self.shards = *r.pick(&[1, 2, 5, 8]).unwrap_or(&5);
        let mut at = BEGIN;
        for step in
            [Step::ReplaceNode { node: r.range(1, 3) }, Step::GrowToFive, Step::ShrinkToThree]
        {
            self.steps.push((at, step));
            for _ in 0..r.range(1, 5) {
                let kind = *r.pick(&[0, 0, 1, 5, 6, 11, 12, 14, 14, 15, 16]).unwrap_or(&0);
                let (when, step) = (at + r.below(8_000), self.draw_step(kind, r));
                self.steps.push((when, step));
            }
            at += r.range(6_000, 14_000);
        }
        self.steps.sort_by_key(|(at, _)| *at);
        self.faults_end = at;
    }

    /// Draws a step of a kind. The kinds are numbered, so that plans can combine them.
    fn draw_step(&self, kind: u64, r: &mut Rng) -> Step {
        let (any, node) = (r.below(1_000), r.range(1, 3));
        let (down, pause) = (r.range(1, 4_000), r.range(100, 4_000));
        let longest = self.session_ms * if self.strict { 3 } else { 5 } / 2;
        let long = r.range(self.session_ms / 2, longest);
        let step = self.draw_node_step(kind, Draws { any, node, down, pause, long }, r);
        if self.strict { step.without_risk() } else { step }
    }

    fn draw_node_step(&self, kind: u64, d: Draws, r: &mut Rng) -> Step {
        let Draws { any, node, down, pause, long } = d;
        match kind {
            0 => Step::KillLeader { shard: any, down },
            1 => Step::KillNode { node, down },
            2 => Step::KillAll { down },
            4 => Step::PauseNode { node, ms: pause },
            5 => Step::PauseLeader { shard: any, ms: pause },
            6 => Step::DisconnectLeader { shard: any, ms: long * 2 },
            7 => Step::DisconnectOneWay { from: node, to: node % 3 + 1, ms: pause },
            8 => Step::FlapLink {
                a: node,
                b: node % 3 + 1,
                times: r.range(2, 6),
                ms: r.range(50, 900),
            },
            9 => Step::RestartFollowerUnderLease { shard: any },
            10 => Step::Loss { per_mille: r.range(10, 250), ms: pause },
            11 => Step::Latency { most: r.range(20, 400), ms: pause },
            12 => Step::Transfer { shard: any, to: node },
            13 => Step::RollingRestart { down: down / 4 },
            21 => Step::Split { shard: any, odd: r.pct(50), ms: long * 2 },
            23 => Step::Reconfigure {
                node,
                snapshot_every: r.range(15, 60),
                checkpoint_ms: r.range(100, 5_000),
                down: down / 8,
            },
            24 | 25 | 41 | 42 => {
                // In half of the cases a failpoint that every node passes often.
                let point = if r.pct(50) { r.pick(&OFTEN) } else { r.pick(&POINTS) };
                Step::Failpoint {
                    node: r.below(4),
                    point: point.unwrap_or(&POINTS[0]),
                    passes: *r.pick(&[0, 0, 1, 5]).unwrap_or(&0),
                    pause: if r.pct(25) { pause } else { 0 },
                    down,
                }
            }
            26 => Step::WallClock {
                shard: any,
                by_ms: *r.pick(&[-3_600_000, -900, 700, 30 * 86_400_000]).unwrap_or(&700),
            },
            31 => Step::LowerSessionAndKillLeader { group: any, from: self.session_ms * 4, down },
            35 => Step::CrashVoterAfterVote { shard: any },
            36 => Step::PauseAll { ms: self.session_ms * 3 / 2, links: r.pct(70) },
            39 => Step::RunOldVersion {
                node: if r.pct(60) { 0 } else { node },
                ms: r.range(2_000, 6_000),
            },
            43 => Step::CrashInstall {
                node,
                point: r.pick(&INSTALL).unwrap_or(&INSTALL[0]),
                ms: r.range(4_000, 9_000),
                down: down / 4,
            },
            _ => self.draw_disk_step(kind, d, r),
        }
    }

    fn draw_disk_step(&self, kind: u64, d: Draws, r: &mut Rng) -> Step {
        let Draws { any, node, down, pause, .. } = d;
        match kind {
            3 => Step::CrashAtDiskOperation { node, op: r.range(1, 30), down },
            27 => Step::SlowDisk { node, by_ms: r.range(10, 400), ms: pause * 2 },
            28 => Step::FullDisk { node, ms: pause * 2 },
            29 => Step::FailSync { node, files: r.pct(30), clean: r.pct(50), down },
            30 => Step::FlipBit {
                node,
                of: if self.snapshot_every < 100 && r.pct(60) { 1 } else { r.below(3) },
                at: r.bits(),
                down: down / 2,
            },
            34 => Step::EmptyDisk { node, ms: r.range(2_000, 5_000) },
            37 => {
                if self.single_kind || r.pct(50) {
                    Step::RestoreOldCopy { node, age: r.range(6_000, 9_000) }
                } else {
                    Step::StopClock { member: any, ms: self.session_ms * 3 }
                }
            }
            _ => self.draw_member_step(kind, d, r),
        }
    }

    fn draw_member_step(&self, kind: u64, d: Draws, r: &mut Rng) -> Step {
        let Draws { any, long, .. } = d;
        match kind {
            14 => Step::Join { group: any },
            15 => Step::Leave { member: any },
            16 if long % 2 == 0 => Step::DeclareDead { member: any, removes_first: long % 4 == 0 },
            16 => Step::KillMember { member: any },
            17 => Step::DisconnectMember { member: any, how: r.below(3), ms: long },
            18 => Step::PauseMember { member: any, ms: long },
            19 => Step::ExtendTopic { group: any },
            20 => Step::RemoveMember { member: any },
            22 => Step::SetSession {
                group: any,
                ms: *r.pick(&[3_000, 4_000, 6_000]).unwrap_or(&3_000),
            },
            32 => Step::JoinStorm { group: any, members: r.range(4, 9) },
            33 => Step::CrashMemberRepeatedly {
                group: any,
                times: r.range(2, 5),
                ms: r.range(100, 1_800),
            },
            38 => Step::StartDuplicateMember { member: any, ms: long },
            44 => {
                Step::ReorderResponses { member: any, by: r.range(2_000, self.session_ms * 4 / 5) }
            }
            45 => Step::DisconnectAtClockBound { member: any, ms: self.session_ms * 2 },
            46 => Step::ProposePoisonRecord { group: any },
            47 => Step::ResetOffsets { group: any, to: r.below(40) as i64 },
            48 => {
                Step::ReplaceStaticMember { group: any, how: r.below(3), ms: r.range(500, 4_000) }
            }
            49 => {
                Step::StartDuplicateInstance { group: any, ms: r.range(1_000, self.session_ms * 2) }
            }
            _ => self.draw_scenario(kind, d, r),
        }
    }

    fn draw_scenario(&self, kind: u64, d: Draws, r: &mut Rng) -> Step {
        let Draws { any, node, down, long, .. } = d;
        match kind {
            50 => Step::FailOverToLaggingFollower { shard: any, ms: r.range(0, 500) },
            51 => Step::DropForwardedReply,
            52 => Step::ShutDownNode { node, down },
            53 => Step::PauseLeaderBeforeResponse { shard: any, ms: r.range(1_500, 3_500) },
            54 => Step::CutPowerAfterCheckpoint { node, down: down / 4 },
            55 => Step::QueryDeposedMetaLeader { ms: r.range(2_000, 6_000) },
            56 => Step::DropMetadataReply,
            57 => Step::RestartAfterGroupDeletion { node, all: r.pct(30), down: down / 4 },
            58 => Step::ReviveReplacedMember { member: any, ms: r.range(600, 4_000) },
            59 => Step::DelayRequestPastTimeout,
            60 => Step::QueryLaggingMetaNode { ms: r.range(1_500, 5_000) },
            61 => {
                // The lease check succeeds during a part of the lease age. Promises end at most 600
                // ms after the disconnection, or a bit later with a slow clock.
                let hears = r.range(140, 300);
                Step::ExpireLeaseCheck {
                    shard: any,
                    hears,
                    stop: r.range(615, hears + 500) - hears,
                }
            }
            62 => Step::IsolateLeaderAfterTransfer,
            63 => Step::CutPowerBeforeFollowerSync { shard: any },
            64 => {
                Step::RemoveAndReaddVoter { shard: any, leads: r.pct(50), ms: r.range(200, 5_000) }
            }
            65 => {
                Step::DelayPersistence { node, ms: r.range(2_500, 6_000), most: r.range(30, 700) }
            }
            66 => Step::FailLoneFollowerDisk { shard: any, clean: r.pct(50) },
            67 => Step::RemoveLeaderVote,
            70 => Step::StrainDisks { ms: r.range(12_000, 25_000) },
            69 => Step::MoveNodes { node: if r.pct(40) { 0 } else { node }, down: down / 4 },
            _ => match r.below(4) {
                0 => Step::DeleteTopic { group: any, gone: *r.pick(&[0, 30, 2_500]).unwrap_or(&0) },
                1 => Step::DelayMetadata {
                    shard: any,
                    ms: if self.single_kind { 30_000 } else { long },
                },
                2 => Step::StopClock { member: any, ms: self.session_ms * 3 },
                _ => Step::DeleteGroup { group: any },
            },
        }
    }
}
