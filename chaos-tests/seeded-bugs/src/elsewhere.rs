//! The seeded bugs that the other test layers must detect.

use crate::{
    FoundBy::{Cluster, Rewinds, Stress, Test},
    SeededBug,
};

pub const BUGS: &[SeededBug] = &[
    SeededBug {
        number: 44,
        what: "a SyncGroup of an earlier generation gets the newest assignment",
        rule: 1,
        found_by: Test { package: "baton-coordinator", target: "suite" },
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
    SeededBug {
        number: 200,
        what: "a key change during a job is a rebalance, which outdates the job",
        rule: 54,
        found_by: Test { package: "baton-coordinator", target: "suite placement::" },
    },
    SeededBug {
        number: 255,
        what: "a key with a planned move is changed without a rebalance",
        rule: 54,
        found_by: Test { package: "baton-coordinator", target: "suite placement::" },
    },
    SeededBug {
        number: 239,
        what: "a revision from before the member's join gets a difference",
        rule: 55,
        found_by: Test { package: "baton-coordinator", target: "suite differences::" },
    },
    SeededBug {
        number: 228,
        what: "`owned` omits the lost partitions whose handlers still run",
        rule: 55,
        found_by: Test { package: "baton-client", target: "lib" },
    },
    SeededBug {
        number: 249,
        what: "a new grant keeps the value of the partition's previous grant",
        rule: 51,
        found_by: Test { package: "baton-client", target: "lib" },
    },
];
