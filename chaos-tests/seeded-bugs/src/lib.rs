//! Switches for seeded bugs: wrong behavior that the simulations must detect.
//!
//! Product code has no switches. The patches in `patches/` add them to a copy of the workspace,
//! which `cargo xtask bugs` builds.

use std::{cell::Cell, sync::LazyLock};

thread_local! {
    static BUG: Cell<u8> = const { Cell::new(0) };
    static REACHED: Cell<u64> = const { Cell::new(0) };
}

/// The bug that is on in every thread, from the environment variable `SEEDED_BUG`.
static EVERYWHERE: LazyLock<u8> =
    LazyLock::new(|| std::env::var("SEEDED_BUG").ok().and_then(|n| n.parse().ok()).unwrap_or(0));

/// Turns one bug on in this thread; 0 turns it off.
pub fn set(bug: u8) {
    BUG.set(bug);
    REACHED.set(0);
}

/// Whether bug `number` is on. Counts how often an active bug is reached.
pub fn on(number: u8) -> bool {
    let hit = BUG.get() == number || *EVERYWHERE == number;
    if hit {
        REACHED.set(REACHED.get() + 1);
    }
    hit
}

/// How often the active bug was reached in this thread.
pub fn reached() -> u64 {
    REACHED.get()
}

/// A seeded bug and what must detect it.
pub struct SeededBug {
    pub number: u8,
    /// What goes wrong.
    pub what: &'static str,
    /// The rule of `docs/internals/safety.md` that it breaks.
    pub rule: u8,
    pub found_by: FoundBy,
}

/// The test layer that must detect a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FoundBy {
    /// The simulation of the core, by one of these invariants (`docs/internals/invariants.md`).
    Core(&'static [&'static str]),
    /// The simulated cluster, by one of these invariants.
    Cluster(&'static [&'static str]),
    /// The simulation of rewound disks.
    Rewinds,
    /// A default run of `baton stress`, by this invariant.
    Stress(&'static str),
    /// A test target of a package, which fails with `SEEDED_BUG` set. `lib`: the unit tests.
    /// A filter for test names may follow the target, after a space.
    Test { package: &'static str, target: &'static str },
}

use FoundBy::{Cluster, Core, Rewinds, Stress, Test};

/// One bug for each rule that a test layer guards.
pub const BUGS: &[SeededBug] = &[
    SeededBug {
        number: 2,
        what: "a partition is granted before its revocation is confirmed",
        rule: 8,
        found_by: Core(&["one-owner", "one-believer"]),
    },
    SeededBug {
        number: 240,
        what: "a delayed heartbeat restarts the session from its own arrival",
        rule: 10,
        found_by: Core(&["timers"]),
    },
    SeededBug {
        number: 214,
        what: "a closed connection removes a consumer although its group has not opted in",
        rule: 37,
        found_by: Core(&["timers"]),
    },
    SeededBug {
        number: 215,
        what: "a report releases a partition that no report has listed",
        rule: 46,
        found_by: Core(&["one-believer"]),
    },
    SeededBug {
        number: 3,
        what: "an absent owned set counts as \"owns nothing\"",
        rule: 8,
        found_by: Core(&["one-believer", "fencing"]),
    },
    SeededBug {
        number: 4,
        what: "an older or duplicated heartbeat confirms a revocation",
        rule: 8,
        found_by: Core(&["one-believer", "fencing"]),
    },
    SeededBug {
        number: 5,
        what: "a new leader does not arm the session timers",
        rule: 19,
        found_by: Core(&["live"]),
    },
    SeededBug {
        number: 9,
        what: "a commit with an earlier token of the member is accepted",
        rule: 17,
        found_by: Core(&["linearizable", "durable"]),
    },
    SeededBug {
        number: 15,
        what: "fencing tokens restart after a group is deleted",
        rule: 16,
        found_by: Core(&["fencing", "linearizable"]),
    },
    SeededBug {
        number: 20,
        what: "a topic that was deleted and created again keeps its offsets and owners",
        rule: 13,
        found_by: Core(&["complete", "durable"]),
    },
    SeededBug {
        number: 21,
        what: "a heartbeat is answered while an entry of its group is in flight",
        rule: 1,
        found_by: Core(&["answers-committed", "one-believer"]),
    },
    SeededBug {
        number: 22,
        what: "a second incarnation is accepted beside a live one",
        rule: 6,
        found_by: Core(&["one-believer", "fencing"]),
    },
    SeededBug {
        number: 26,
        what: "a refusal is sent without a valid lease",
        rule: 2,
        found_by: Core(&["answers-committed", "linearizable"]),
    },
    SeededBug {
        number: 27,
        what: "a client applies an older response",
        rule: 9,
        found_by: Core(&["one-believer", "fencing"]),
    },
    SeededBug {
        number: 44,
        what: "a SyncGroup of an earlier generation gets the newest assignment",
        rule: 1,
        found_by: Test { package: "baton-coordinator", target: "suite" },
    },
    SeededBug {
        number: 62,
        what: "a hold ends after half of the enforced session",
        rule: 12,
        found_by: Core(&["one-believer", "fencing"]),
    },
    SeededBug {
        number: 205,
        what: "a response renews the lease of a taken partition",
        rule: 14,
        found_by: Core(&["one-believer", "fencing"]),
    },
    SeededBug {
        number: 64,
        what: "retention deletes offsets of topics that a member reads",
        rule: 18,
        found_by: Core(&["durable"]),
    },
    SeededBug {
        number: 251,
        what: "offsets expire although their group sets no retention",
        rule: 18,
        found_by: Core(&["durable"]),
    },
    SeededBug {
        number: 252,
        what: "a replaced ticket stays valid",
        rule: 50,
        found_by: Core(&["linearizable"]),
    },
    SeededBug {
        number: 253,
        what: "a ticket never expires",
        rule: 50,
        found_by: Core(&["linearizable"]),
    },
    SeededBug {
        number: 68,
        what: "a request past its timeout_ms is refused and executed",
        rule: 17,
        found_by: Core(&["incarnations", "linearizable"]),
    },
    SeededBug {
        number: 181,
        what: "the lease is as long as the session",
        rule: 10,
        found_by: Core(&["timers", "one-believer"]),
    },
    SeededBug {
        number: 182,
        what: "session timers use the advertised instead of the enforced session",
        rule: 11,
        found_by: Core(&["timers"]),
    },
    SeededBug {
        number: 202,
        what: "a leader decides on metadata older than its group has recorded",
        rule: 23,
        found_by: Core(&["epochs", "complete"]),
    },
    SeededBug {
        number: 226,
        what: "a key keeps its grant when its value changes",
        rule: 51,
        found_by: Core(&["fixed-value"]),
    },
    SeededBug {
        number: 227,
        what: "an outdated target grants a key outside its pool",
        rule: 51,
        found_by: Core(&["in-pool"]),
    },
    SeededBug {
        number: 206,
        what: "a removed key loses its number while it has an owner",
        rule: 42,
        found_by: Core(&["one-owner", "one-believer", "fencing"]),
    },
    SeededBug {
        number: 207,
        what: "a partition moves to a member that is not prepared",
        rule: 43,
        found_by: Core(&["warm"]),
    },
    SeededBug {
        number: 208,
        what: "a report of an earlier preparation counts",
        rule: 43,
        found_by: Core(&["warm"]),
    },
    SeededBug {
        number: 209,
        what: "a standby stays in the rack of the owner",
        rule: 43,
        found_by: Core(&["warm"]),
    },
    SeededBug {
        number: 210,
        what: "an owner keeps a planned partition beyond its maximum",
        rule: 43,
        found_by: Core(&["maximum"]),
    },
    SeededBug {
        number: 211,
        what: "the abort of an earlier long poll removes a member",
        rule: 44,
        found_by: Core(&["takeover"]),
    },
    SeededBug {
        number: 212,
        what: "members are removed early although most were cut off",
        rule: 44,
        found_by: Core(&["takeover"]),
    },
    SeededBug {
        number: 213,
        what: "a static member is removed early",
        rule: 44,
        found_by: Core(&["takeover"]),
    },
    SeededBug {
        number: 216,
        what: "a leader ignores reports of failing partitions",
        rule: 47,
        found_by: Core(&["reported"]),
    },
    SeededBug {
        number: 217,
        what: "a failed preparation moves a working partition",
        rule: 47,
        found_by: Core(&["worked-on"]),
    },
    SeededBug {
        number: 218,
        what: "the key that crashes its workers is never suspended",
        rule: 47,
        found_by: Core(&["worked-on"]),
    },
    SeededBug {
        number: 219,
        what: "the history omits the end of a hold",
        rule: 29,
        found_by: Core(&["history"]),
    },
    SeededBug {
        number: 220,
        what: "a late join with predecessor_dead counts again after its tombstone has expired",
        rule: 6,
        found_by: Core(&["one-believer", "incarnations"]),
    },
    SeededBug {
        number: 225,
        what: "a removed static member takes its place again without releasing its holds",
        rule: 12,
        found_by: Core(&["incarnations"]),
    },
    SeededBug {
        number: 224,
        what: "a rebalance timeout expires after half of its time",
        rule: 12,
        found_by: Core(&["timers"]),
    },
    SeededBug {
        number: 221,
        what: "a removed member commits its position to a recreated topic",
        rule: 13,
        found_by: Test { package: "baton-coordinator", target: "suite topics::" },
    },
    SeededBug {
        number: 222,
        what: "the checksum of a replica omits the bytes of its entries",
        rule: 26,
        found_by: Rewinds,
    },
    SeededBug {
        number: 223,
        what: "a follower continues without entries that it has acknowledged",
        rule: 26,
        found_by: Rewinds,
    },
    SeededBug {
        number: 7,
        what: "a leader responds after its lease has ended",
        rule: 3,
        found_by: Cluster(&["lease", "one-believer", "fencing", "durable", "timers"]),
    },
    SeededBug {
        number: 11,
        what: "a vote is answered before it is synced",
        rule: 20,
        found_by: Cluster(&["one-leader"]),
    },
    SeededBug {
        number: 12,
        what: "an entry is acknowledged before it is synced",
        rule: 28,
        found_by: Cluster(&["durable", "replicas-agree", "epochs", "live"]),
    },
    SeededBug {
        number: 250,
        what: "a new leader loses the commits of its predecessor's last 200 ms",
        rule: 28,
        found_by: Stress("linearizable"),
    },
    SeededBug {
        number: 30,
        what: "a restarted node votes at once",
        rule: 21,
        found_by: Cluster(&["lease"]),
    },
    SeededBug {
        number: 81,
        what: "a snapshot file is renamed before its data is synced",
        rule: 28,
        found_by: Cluster(&["live", "durable"]),
    },
    SeededBug {
        number: 254,
        what: "a member ignores the jumps of its wall clock",
        rule: 9,
        found_by: Cluster(&["one-believer", "fencing"]),
    },
    SeededBug {
        number: 85,
        what: "a client counts its lease from the arrival of the response",
        rule: 9,
        found_by: Cluster(&["one-believer", "fencing", "timers"]),
    },
    SeededBug {
        number: 94,
        what: "a forwarder resends a request with an unknown outcome",
        rule: 5,
        found_by: Cluster(&["linearizable"]),
    },
    SeededBug {
        number: 241,
        what: "a leader with slow links neither serves nor gives way",
        rule: 41,
        found_by: Cluster(&["live"]),
    },
    SeededBug {
        number: 242,
        what: "the balancer returns shards to an unsteady node",
        rule: 19,
        found_by: Cluster(&["live"]),
    },
    SeededBug {
        number: 243,
        what: "every short lapse of the leader lease restarts all sessions",
        rule: 19,
        found_by: Cluster(&["live"]),
    },
    SeededBug {
        number: 244,
        what: "a leader that cannot commit keeps its shard",
        rule: 41,
        found_by: Cluster(&["live"]),
    },
    SeededBug {
        number: 134,
        what: "a removed leader transfers its leadership without ending its lease checks",
        rule: 20,
        found_by: Cluster(&["lease"]),
    },
    SeededBug {
        number: 31,
        what: "the write-ahead log does not wipe a torn tail",
        rule: 28,
        found_by: Test { package: "baton-storage", target: "storage crash::" },
    },
    SeededBug {
        number: 100,
        what: "a checkpoint is written ahead of the durable log",
        rule: 28,
        found_by: Test { package: "baton-raft", target: "raft checkpoints::" },
    },
    SeededBug {
        number: 230,
        what: "a node stops waiting for the count of its starts after a second",
        rule: 34,
        found_by: Test { package: "baton-raft", target: "raft restarts::" },
    },
    SeededBug {
        number: 231,
        what: "a vote overtakes entries that wait for disk space",
        rule: 48,
        found_by: Test { package: "baton-raft", target: "lib" },
    },
    SeededBug {
        number: 232,
        what: "a commit is answered under a lease check that began before it arrived",
        rule: 3,
        found_by: Test { package: "baton-node", target: "lib" },
    },
    SeededBug {
        number: 203,
        what: "the lock of a group is not taken again after a commit with an unknown outcome",
        rule: 31,
        found_by: Test { package: "baton-kafka", target: "lib" },
    },
    SeededBug {
        number: 204,
        what: "a group is taken over while its members use partitions",
        rule: 32,
        found_by: Test { package: "baton-kafka", target: "lib" },
    },
];

/// The bug with this number.
pub fn find(number: u8) -> Option<&'static SeededBug> {
    BUGS.iter().find(|b| b.number == number)
}
