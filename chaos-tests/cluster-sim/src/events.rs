//! Names of failpoints and of events.

use baton_core_sim::totals::{LATE_WRITE, STALE_WRITE};

/// The failpoints of the crates (`failpoint!`).
pub const POINTS: [&str; 17] = [
    "records durable, nobody told",
    "vote durable, not answered",
    "vote granted",
    "log about to be purged",
    "entry about to be applied",
    "entry applied, nobody told",
    "checkpoint about to be written",
    "checkpoint written",
    "snapshot about to be saved",
    "snapshot file written",
    "snapshot file named",
    "snapshot saved",
    "installation announced",
    "installation saved",
    "installation in the store",
    "shard about to be served",
    "answer about to leave",
];
/// The failpoints of a snapshot installation.
pub const INSTALL: [&str; 5] = [
    "installation announced",
    "snapshot file written",
    "snapshot file named",
    "installation saved",
    "installation in the store",
];
/// The failpoints that every node passes often.
pub const OFTEN: [&str; 6] = [
    "records durable, nobody told",
    "entry about to be applied",
    "entry applied, nobody told",
    "checkpoint about to be written",
    "checkpoint written",
    "answer about to leave",
];
/// A fault has taken effect on a node that joined during the run.
pub const ADDED_NODE_HIT: &str = "fault on an added node";
pub const LATE_COPY: &str = "request duplicated after more than a minute";
/// Only the group with warm hand-over has these.
pub const WARM_EVENTS: [&str; 3] =
    ["owner wrote during prepare", "planned move carried out", "member removed early"];
/// What must occur in every batch besides the rows of the fault table: faults of single messages,
/// and consequences.
pub const REQUIRED_EVENTS: &[&str] = &[
    "key removed and added again",
    "late response",
    ADDED_NODE_HIT,
    "clocks drift",
    "request duplicated",
    LATE_COPY,
    "half-open connection",
    "message of a peer twice",
    "timer late",
    "sync on a slow disk",
    STALE_WRITE,
    LATE_WRITE,
    "snapshot installed",
    "snapshot installed during a rebalance",
    "log purged",
    "log purged during a rebalance",
    WARM_EVENTS[0],
    WARM_EVENTS[1],
    WARM_EVENTS[2],
];
/// A batch of this many runs continues until all required events have occurred.
pub const BATCH: u64 = 400;
