//! Draws the sizes and the schedule of a run from its seed. `table` lists the kinds of steps.
//! The schedule is plain data, so that a failing run can be reduced by removing steps.

mod fault;
mod schedule;
mod sick;
mod table;

pub use fault::{Fault, Mixing, Target};
pub use schedule::{PlannedStep, is_mixed};
pub use table::FAULTS;

use baton_coordinator::types::config::{GroupConfig, Limits};
use baton_core_sim::plan::is_strict;
use baton_testkit::Rng;

/// Simulated time in ms.
pub type Ms = u64;

/// The plan of one run.
#[derive(Clone, Debug, Default)]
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
    /// The cluster must mask the run's fault, so no member may lose its lease.
    pub must_mask: bool,
    /// The additional round trip between any two nodes. Only for a run that must mask its fault.
    pub round_trip_ms: Ms,
    /// Nodes join and leave, and the cluster distributes the shards over them.
    pub nodes_change: bool,
    /// The cluster has six nodes in three zones instead of three, and distributes the shards.
    pub has_zones: bool,
    /// One more group has named keys.
    pub has_keys: bool,
    /// One more group has planned moves, standbys and quick takeover.
    pub has_warm_group: bool,
    /// Sorted by time.
    pub steps: Vec<PlannedStep>,
    /// No fault starts after this.
    pub faults_end: Ms,
}

/// The cluster and the first members start before the first step.
pub const BEGIN: Ms = 6_000;
/// The clock drift that the margins are made for (`safety.md` 10).
pub const DRIFT_PPM: i64 = 50_000;
/// Node `n` is in zone `n % ZONES`.
pub const ZONES: u64 = 3;
/// The percentage of runs that test one kind of fault alone.
const SINGLE_KIND_PCT: u64 = 28;
/// The percentage of the other runs that replace, add and remove nodes.
const NODE_CHANGE_PCT: u64 = 17;
/// The percentage of runs that have a group with keys.
const KEYS_PCT: u64 = 55;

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
        let mut rng = Rng(Rng(seed).bits());
        let rate = |rng: &mut Rng, often: u64, most: u64| {
            if rng.pct(often) { rng.range(1, most) } else { 0 }
        };
        let many_members = rng.pct(6);
        let mut plan = Plan {
            strict,
            shards: if rng.pct(4) { 8 } else { rng.range(1, 2) as u16 },
            groups: rng.range(1, 2),
            members: if many_members { rng.range(12, 15) } else { rng.range(2, 5) },
            partitions: rng.range(2, 7) as i32 * if many_members { 3 } else { 1 },
            session_ms: *rng.pick(&[3_000, 4_000, 6_000]).unwrap_or(&4_000),
            slow_ms: *rng.pick(&[20, 300, 2_000]).unwrap_or(&20),
            slow_pct: rng.below(50),
            long_poll_ms: *rng.pick(&[0, 0, 700]).unwrap_or(&0),
            commit_pct: *rng.pick(&[0, 3, 40]).unwrap_or(&40),
            snapshot_every: rng.range(20, 400),
            guard_ms: 664,
            drift_ppm: *rng.pick(&[0, 0, 10_000, DRIFT_PPM, DRIFT_PPM]).unwrap_or(&0),
            copies: (
                rate(&mut rng, 50, 60),
                *rng.pick(&[300, 3_000, 20_000, 120_000]).unwrap_or(&300),
            ),
            half_open: rate(&mut rng, 40, 15),
            slow_answers: (rate(&mut rng, 40, 500), *rng.pick(&[100, 1_300]).unwrap_or(&100)),
            peer_copies: (
                rate(&mut rng, 40, 40) as u32,
                *rng.pick(&[20, 400, 4_000]).unwrap_or(&20),
            ),
            late_timers: (rate(&mut rng, 40, 50) as u32, *rng.pick(&[20, 200]).unwrap_or(&20)),
            zombie_pct: rate(&mut rng, 40, 60),
            readers: rng.below(3),
            single_kind: rng.pct(SINGLE_KIND_PCT),
            has_keys: rng.pct(KEYS_PCT),
            has_warm_group: rng.pct(35) && !strict,
            faults_end: BEGIN + rng.range(12_000, 28_000),
            ..Plan::default()
        };
        if plan.copies.1 == 120_000 && plan.copies.0 > 0 && rng.pct(25) {
            plan.wait_for_copies_ms = 100_000;
        }
        if strict {
            plan.session_ms = GroupConfig::default().session_timeout_ms;
            plan.zombie_pct = 0;
            // A fault must be able to outlast the longer session.
            plan.faults_end += plan.session_ms;
        }
        if plan.single_kind {
            schedule::draw_single_kind(&mut plan, &mut rng);
        } else {
            plan.nodes_change = rng.pct(NODE_CHANGE_PCT);
            schedule::draw_combined(&mut plan, &mut rng);
        }
        plan.steps.sort_by_key(|planned| planned.at);
        plan
    }

    /// The nodes that form the cluster.
    pub fn founders(&self) -> std::ops::RangeInclusive<u64> {
        1..=if self.has_zones { 2 * ZONES } else { 3 }
    }

    /// The time until which other faults may keep a scenario from making progress.
    pub fn disturbed_until(&self) -> Ms {
        if self.single_kind {
            return 0;
        }
        let end = |planned: &PlannedStep| {
            planned.at + planned.step.outage().unwrap_or(planned.step.duration())
        };
        self.steps.iter().map(end).max().unwrap_or(0)
    }
}
