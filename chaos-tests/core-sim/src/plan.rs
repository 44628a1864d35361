//! The faults of a run. Each seed draws another combination of faults and rates.

use crate::totals::{LATE_WRITE, STALE_WRITE};
use baton_coordinator::types::config::GroupConfig;
use baton_testkit::Rng;
use std::collections::BTreeMap;

/// Simulated time in ms since the start of the run.
pub type Ms = u64;
/// The length of a simulation step.
pub const TICK: Ms = 10;
/// The time in which every group must settle after the faults: a session, a hold, a rebalance
/// timeout and some slack.
pub const SETTLE: Ms = 90_000;
/// The usual time with faults.
const CHAOS_MS: Ms = 60_000;
/// The maximum age of a lease check on the leader's clock. Elections take longer.
pub const LEASE_AGE: Ms = 480;

/// Every second seed is a strict run, in this simulation and in the simulated cluster. It has only
/// conforming HTTP members in groups with default settings, and the checkers waive nothing.
pub fn is_strict(seed: u64) -> bool {
    seed.is_multiple_of(2)
}

/// The protocols of the members of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mix {
    Http,
    Consumer,
    Classic,
    /// All protocols in one group, with conversions in both directions.
    All,
    /// A Kafka Streams application.
    Streams,
}

impl Mix {
    fn draw(r: &mut Rng) -> Mix {
        match r.below(100) {
            0..45 => Mix::Http,
            45..60 => Mix::Consumer,
            60..75 => Mix::Classic,
            _ => Mix::All,
        }
    }
}

/// The faults of one run. Rates are per million steps unless stated otherwise.
#[derive(Clone, Copy, Debug)]
pub struct FaultPlan {
    /// See [`is_strict`].
    pub strict: bool,
    /// The end of the faults.
    pub chaos_ms: Ms,
    /// The group keeps offsets for one minute instead of one week.
    pub short_retention: bool,
    pub groups: usize,
    pub members: usize,
    pub session_ms: u64,
    pub partitions: i32,
    pub drift: bool,
    pub loss_pct: u64,
    pub delay_ms: u64,
    pub copies_pct: u64,
    /// The maximum delay of duplicated requests.
    pub copies_late_ms: u64,
    pub commit_ms: u64,
    pub leader: u64,
    pub lapse: u64,
    pub node_crash: u64,
    pub member_crash: u64,
    pub member_disconnect: u64,
    pub member_pause: u64,
    pub member_leave: u64,
    pub give_up: u64,
    pub duplicate_process: u64,
    pub zombies: bool,
    pub slow_pct: u64,
    pub topics: u64,
    pub subscription: u64,
    pub admin_remove: u64,
    pub delete_group: u64,
    pub force: bool,
    pub config: u64,
    pub commits: u64,
    pub meta_lag_ms: u64,
    pub wait: bool,
    pub scenarios: bool,
    /// The protocols in the first and in the second group.
    pub mixes: [Mix; 2],
    /// Classic clients use the cooperative protocol instead of the eager one.
    pub cooperative: bool,
    pub static_pct: u64,
    pub regex_pct: u64,
    pub admin: u64,
    /// Assignors run outside the shard and take time.
    pub slow_work: bool,
    /// The timeout in requests of HTTP members.
    pub timeout_ms: u64,
    /// HTTP members have assignors, racks and capacities, and administrators change layouts.
    pub preferences: bool,
    /// A step of a member concerns one partition, as in groups with very many.
    pub small_steps: bool,
    /// Administrators pause and resume rebalancing and drain members.
    pub deployments: bool,
    /// Changes of the first group's keys.
    pub keys: u64,
    /// Keys have values and pools, and members serve pools.
    pub key_options: bool,
    /// Most HTTP members prepare partitions, and some have a maximum.
    pub warm: bool,
    /// The takeover timeout of all groups. 0: none.
    pub takeover_ms: u64,
    /// The groups have the assignor `load`, and HTTP members send reports.
    pub by_load: bool,
    /// The budgets are nearly full: tombstones expire within a second, and leaders trim the history.
    pub old_age: bool,
    /// Requests carry fields that the model members do not need.
    pub rare_fields: bool,
    /// HTTP members join for a singleton job.
    pub singleton: bool,
}

impl FaultPlan {
    /// Draws the faults.
    pub fn draw(r: &mut Rng) -> FaultPlan {
        let mut on = |pct: u64, n: u64| if r.pct(pct) { r.range(n / 4 + 1, n) } else { 0 };
        let (loss_pct, copies_pct, leader, lapse, node_crash) =
            (on(60, 15), on(60, 20), on(75, 2_000), on(40, 1_000), on(40, 600));
        let (member_crash, member_disconnect, member_pause, member_leave, duplicate_process) =
            (on(60, 3_000), on(60, 3_000), on(40, 2_000), on(50, 2_000), on(40, 2_000));
        let (slow_pct, topics, subscription, admin_remove, delete_group, config) =
            (on(50, 60), on(50, 1_500), on(50, 1_500), on(50, 1_500), on(30, 1_500), on(40, 800));
        let (commits, meta_lag_ms, give_up) = (on(60, 20_000), on(50, 3_000), on(60, 8_000));
        let (static_pct, regex_pct, admin) = (on(50, 80), on(40, 80), on(50, 6_000));
        let mixes = [Mix::draw(r), Mix::draw(r)];
        // One minute is the shortest retention, and offsets expire only after the next election, so
        // the run must be longer.
        let short_retention = r.pct(5);
        FaultPlan {
            strict: false,
            chaos_ms: if short_retention { 150_000 } else { CHAOS_MS },
            short_retention,
            groups: r.range(1, 2) as usize,
            members: r.range(2, 5) as usize,
            session_ms: *r.pick(&[3_000, 4_000, 6_000, 12_000]).unwrap_or(&6_000),
            partitions: r.range(2, 6) as i32,
            drift: r.pct(60),
            loss_pct,
            delay_ms: *r.pick(&[20, 100, 600, 2_000]).unwrap_or(&100),
            copies_pct,
            copies_late_ms: *r.pick(&[500, 5_000, 40_000]).unwrap_or(&500),
            commit_ms: *r.pick(&[10, 50, 300, 900]).unwrap_or(&50),
            leader,
            lapse,
            node_crash,
            member_crash,
            member_disconnect,
            member_pause,
            member_leave,
            give_up,
            duplicate_process,
            zombies: r.pct(30),
            slow_pct,
            topics,
            subscription,
            admin_remove,
            delete_group,
            force: r.pct(20),
            config,
            commits,
            meta_lag_ms,
            wait: r.pct(40),
            scenarios: r.pct(60),
            mixes,
            cooperative: r.pct(50),
            static_pct,
            regex_pct,
            admin,
            slow_work: r.pct(40),
            timeout_ms: *r.pick(&[5_000, 5_000, 1_000, 300]).unwrap_or(&5_000),
            preferences: r.pct(40),
            small_steps: r.pct(30),
            deployments: r.pct(40),
            keys: 0,
            key_options: false,
            warm: false,
            takeover_ms: 0,
            by_load: false,
            old_age: false,
            rare_fields: false,
            singleton: false,
        }
    }

    /// The same faults, without Kafka clients, changed settings, or anything that the manual lists as
    /// a risk.
    pub fn strict(self) -> FaultPlan {
        FaultPlan {
            strict: true,
            chaos_ms: CHAOS_MS,
            mixes: [Mix::Http; 2],
            session_ms: GroupConfig::default().session_timeout_ms,
            config: 0,
            short_retention: false,
            by_load: false,
            takeover_ms: 0,
            zombies: false,
            force: false,
            ..self
        }
    }
}

/// Faults of nodes, HTTP members and links. Each must occur in the strict runs of every batch,
/// because a fault that never occurs tests nothing.
pub const FAULTS: &[&str] = &[
    "follower crashed",
    "leader crashed",
    "leader disconnected",
    "leader crashed after a metadata change",
    "leader paused within its lease",
    "lease lapsed without an election",
    "member disconnected: both directions",
    "member disconnected: responses",
    "member disconnected: requests",
    "member killed",
    "member killed with the leader",
    "member paused",
    "follower paused",
    "leader paused just before a member expires",
    "proxy restarted",
    "proxy cuts off a member",
];
/// Faults of Kafka clients, which strict runs do not have.
pub const CLIENT_FAULTS: &[&str] = &[
    "client disconnected",
    "client killed",
    "client paused",
    "static client killed and restarted",
    "classic client paused before its sync",
    "classic client paused during a join phase",
];
/// What else must occur in every batch: workload, faults of single messages, and consequences.
pub const REQUIRED_EVENTS: &[&str] = &[
    "old join after a subscription change",
    "value of an owned key changed",
    "pool of an owned key changed",
    "session changes while a member is slow",
    "member removed after its session was lowered",
    "administrator removes a member",
    "member declared dead",
    "holder declared dead",
    "administrator starts a rebalance",
    "rebalancing paused",
    "tombstones expired",
    "pause ended by an administrator",
    "member drained",
    "drain ended by an administrator",
    "place taken during a pause",
    "keys changed",
    "removed key added while it has an owner",
    "layout changed",
    "limit on moves changed",
    "heartbeats on the fast path",
    "heartbeat stalled before the lock",
    "responses withheld without a lease",
    "commits",
    "duplicated requests",
    "elections",
    "sessions expired",
    "grant not reported in time",
    "fetches",
    "group emptied and deleted",
    "heartbeat of a member during its removal",
    "leases expired",
    "leadership transferred",
    "leader with a wall clock 30 days ahead",
    "lost requests",
    "member leaves",
    "member says that it leaves",
    "partition given up",
    "partition confirmed alone",
    "rebalance timeout takes partitions",
    "taken partition free after a session",
    "old heartbeat after a revocation",
    "rebalance timeout",
    "two processes with one member id",
    "session changed",
    "snapshot of another node installed",
    "subscription changed",
    "topic deleted",
    "topic extended",
    "topic created again at once",
    "writes",
    STALE_WRITE,
    LATE_WRITE,
    "offsets set by an administrator",
    "offsets deleted by an administrator",
    "group of an administrator deleted",
    "all offsets fetched after an election",
    // Kafka clients, static members, regular expressions, conversions, jobs and administrators.
    "administrator deletes offsets",
    "administrator removes a classic member",
    "administrator removes a static member",
    "administrator resets an offset",
    "assigning member notices changed topics",
    "assignor failed",
    "classic client considers its session expired",
    "classic group became a consumer group",
    "client leaves",
    "commit for a partition of another member",
    "consumer group became a classic group",
    "cooperative classic client starts",
    "group described",
    "eager classic client starts",
    "epoch -1 sent",
    "epoch -2 sent",
    "epoch commits",
    "regular expression of a client changed",
    "regular expressions resolved in a job",
    "generation commits",
    "kafka consumer starts",
    "job result delivered twice",
    "static classic client stops",
    "static consumer leaves temporarily",
    "instance id of a client taken over",
    "target computed in a job",
    "topic created",
    "two clients with one instance id",
    // Static HTTP members, their regular expressions, and request timeouts.
    "static member starts",
    "static member leaves temporarily",
    "instance id of a member taken over",
    "two members with one instance id",
    "old join after its instance id was taken over",
    "member with a regular expression starts",
    "regular expression of a member changed",
    "topics change while a regular expression is resolved",
    "requests timed out in the queue",
    "consumer joins during a classic rebalance",
    "offsets expired",
    "offset kept through idle weeks",
    "late attempt refused",
    "call with a ticket given up",
    "old join after the removal of its member",
    "old join after a removed member's replacement has left",
    "slow entry just before a member expires",
    "leader with outdated metadata",
    "heartbeat of a Kafka client held",
    "held heartbeat released by another request",
    "client without a connection expired",
    // Planned moves, standbys and quick takeover.
    "abort of an earlier long poll",
    "member removed early",
    "live member removed early",
    "move planned",
    "planned move carried out",
    "cold move",
    "standby failed",
    "member hands over",
    "move by load",
];
/// The number of runs after which all required events must have occurred.
pub const BATCH: u64 = 400;

/// The number of times that each event occurred.
#[derive(Clone, Debug, Default)]
pub struct EventCounts(pub BTreeMap<&'static str, u64>);
impl EventCounts {
    /// Counts an event.
    pub fn hit(&mut self, what: &'static str) {
        *self.0.entry(what).or_default() += 1;
    }
    /// How often any of these events occurred.
    pub fn total(&self, events: &[&str]) -> u64 {
        events.iter().filter_map(|event| self.0.get(event)).sum()
    }
    /// The events in these lists that did not occur.
    pub fn missing(&self, required: &[&[&'static str]]) -> Vec<&'static str> {
        required.concat().into_iter().filter(|event| !self.0.contains_key(event)).collect()
    }
    /// Adds the events of another run.
    pub fn add(&mut self, other: &EventCounts) {
        for (k, n) in &other.0 {
            *self.0.entry(k).or_default() += n;
        }
    }
}
