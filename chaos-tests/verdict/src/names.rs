//! The list of all invariants and of the test layers that check them.
//!
//! `docs/internals/invariants.md` contains the same list; a test compares the two.

use TestLayer::*;

/// A kind of test that runs the product and calls the checkers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TestLayer {
    /// The core simulation.
    Core,
    /// The runs of the core simulation in which workers and keys fail.
    Work,
    /// The simulated cluster.
    Cluster,
    /// Real processes: the process tests and the nemesis.
    Processes,
}

/// An invariant.
pub struct Invariant {
    pub number: &'static str,
    pub name: &'static str,
    pub statement: &'static str,
    /// The test layers that check it.
    pub layers: &'static [TestLayer],
}

const fn i(
    number: &'static str,
    name: &'static str,
    layers: &'static [TestLayer],
    statement: &'static str,
) -> Invariant {
    Invariant { number, name, statement, layers }
}

/// All invariants, sorted by number.
pub const ALL: [Invariant; 25] = [
    i(
        "I1",
        "one-owner",
        &[Core, Cluster],
        "At every log index a (group, topic, partition) is assigned to, pending revocation at, or \
         held for at most one member, and the owner map contains exactly these.",
    ),
    i(
        "I2",
        "one-believer",
        &[Core, Cluster, Processes],
        "At any moment at most one conforming member believes that it owns a partition. A belief \
         lasts from the response with the grant until the member stops or until its lease \
         deadline, counted on its own clock from the *send* time of the last answered heartbeat.",
    ),
    i(
        "I3",
        "fencing",
        &[Core, Cluster, Processes],
        "Every grant carries a token greater than every earlier token of that partition, also \
         after a deletion of the group or a change of leader.",
    ),
    i(
        "I4",
        "epochs",
        &[Core, Cluster],
        "member epoch ≤ target epoch ≤ group epoch. Group epoch, target epoch and the recorded \
         metadata revision never decrease. The target epoch of an empty group equals its group \
         epoch. No response contains epoch 0.",
    ),
    i(
        "I5",
        "durable",
        &[Core, Cluster, Processes],
        "Acknowledged writes survive the loss of a minority of nodes, and a crash of all nodes \
         that loses unsynced writes.",
    ),
    i(
        "I6",
        "answers-committed",
        &[Core, Cluster],
        "A response reveals only committed state and is sent only under a valid leader lease. An \
         error response agrees with the committed state.",
    ),
    i(
        "I7",
        "complete",
        &[Core, Cluster, Processes],
        "The members of a stable group own every partition of the topics they subscribe to, each \
         exactly once.",
    ),
    i(
        "I8",
        "live",
        &[Core, Cluster, Processes],
        "After the faults stop, every group becomes stable within a limited time. One sick node \
         stops no group.",
    ),
    i(
        "I9",
        "timers",
        &[Core, Cluster],
        "After a change of leader each member has exactly one session timer with the full \
         enforced session. A timer ends every phase of a classic group, a revocation is \
         confirmed within the rebalance timeout, and that timeout never expires early (all three \
         checked in the core simulation).",
    ),
    i(
        "I10",
        "replicas-agree",
        &[Core, Cluster],
        "Replicas with the same applied index have the same state digest. A snapshot with the log \
         after it gives the same state as replaying the whole log.",
    ),
    i(
        "I11",
        "bounded",
        &[Core],
        "Members, groups, subscriptions, bodies and history have limits with clear errors.",
    ),
    i(
        "I12",
        "one-generation",
        &[Core],
        "A generation of a classic group has one list of members and one assignment, computed by \
         a member that is present. No member waits for the assignment of an ended generation. A \
         group with holds is never a classic group.",
    ),
    i(
        "I13",
        "linearizable",
        &[Core, Cluster, Processes],
        "Commits, fetches and administrative calls of a group have one order that agrees with \
         every response and with the times of calls and responses.",
    ),
    i("I14", "one-leader", &[Cluster], "In one term at most one node leads a shard."),
    i(
        "I15",
        "lease",
        &[Cluster],
        "Once a later term of a shard has a leader, no node holds the lease of an earlier term \
         and no response is sent under it. While a lease is valid, a majority keeps its promise \
         not to elect another leader.",
    ),
    i(
        "I16",
        "replay",
        &[Core, Cluster],
        "No decided batch breaks an invariant, and replay undoes none, so no group is \
         quarantined.",
    ),
    i("I17", "panic", &[Core, Cluster], "No request and no fault causes a panic."),
    i(
        "I18",
        "incarnations",
        &[Core],
        "A process that left, or whose member id another process took over, is no member again \
         until its tombstone expires. A static member is not replaced by a process that started \
         earlier. The process that joined last is the member.",
    ),
    i(
        "I19",
        "with-cause",
        &[Core],
        "A partition is revoked only if the member must not keep it: it is not in the member's \
         target, the member does not subscribe to the topic, or the topic was deleted and created \
         again.",
    ),
    i(
        "I20",
        "warm",
        &[Core, Cluster],
        "A partition that its owner works on moves to a member that prepares only after that \
         member has finished, has failed or has exceeded the timeout. At rest no move is \
         planned, and with standbys each partition has a prepared one, in another rack if there \
         is one.",
    ),
    i(
        "I21",
        "maximum",
        &[Core],
        "No target gives a member more partitions than its `max_partitions`.",
    ),
    i(
        "I22",
        "takeover",
        &[Core, Cluster],
        "A member is removed before its session expires only if its group has a takeover \
         timeout, its newest heartbeat was aborted that long ago, it is not static, and most \
         members were not cut off with it. Only then does `one-believer` not hold, until the \
         member's own deadline.",
    ),
    i(
        "I23",
        "worked-on",
        &[Work],
        "While members or other keys fail, the longest and the mean idle time of healthy keys are \
         limited, and healthy keys even out in the assignor's measure. While nothing can start, \
         each leader stops at most one working unit, and none if `prepare` fails. Nobody works on \
         a suspended key.",
    ),
    i(
        "I24",
        "reported",
        &[Work],
        "A group needs attention, and shows at least as many failing keys as have been failing \
         for 20 s under one leader, until all keys have recovered.",
    ),
    i(
        "I25",
        "history",
        &[Core],
        "Replaying the moves in a group's history gives the owners of its partitions, except in a \
         classic group.",
    ),
];

/// The invariant with this name.
pub fn find(name: &str) -> Option<&'static Invariant> {
    ALL.iter().find(|i| i.name == name)
}

impl TestLayer {
    /// The names of the invariants that this layer checks.
    pub fn checks(self) -> Vec<&'static str> {
        ALL.iter().filter(|i| i.layers.contains(&self)).map(|i| i.name).collect()
    }
    /// The name of the layer in `docs/internals/invariants.md`.
    pub fn label(self) -> &'static str {
        match self {
            Core => "core",
            Work => "work",
            Cluster => "cluster",
            Processes => "processes",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn document_has_the_same_list() {
        let text = include_str!("../../../docs/internals/invariants.md");
        let rows: Vec<Vec<&str>> = text
            .lines()
            .filter(|l| l.starts_with("| I"))
            .map(|l| l.split('|').map(str::trim).collect())
            .collect();
        let documented: Vec<(&str, &str, &str, String)> =
            rows.iter().map(|r| (r[1], r[2], r[3], r[4].to_string())).collect();
        let layers = |i: &Invariant| {
            if i.layers.is_empty() {
                "–".to_string()
            } else {
                i.layers.iter().map(|l| l.label()).collect::<Vec<_>>().join(", ")
            }
        };
        let expected: Vec<(&str, &str, &str, String)> =
            ALL.iter().map(|i| (i.number, i.name, i.statement, layers(i))).collect();
        assert_eq!(documented, expected);
    }

    #[test]
    fn names_and_numbers_are_unique() {
        for i in &ALL {
            assert_eq!(
                ALL.iter().filter(|o| o.name == i.name || o.number == i.number).count(),
                1,
                "{}",
                i.name
            );
        }
    }

    #[test]
    #[should_panic(expected = "not in the list")]
    fn unknown_invariant_name_panics() {
        let _ = crate::violation::<()>("unknown", "details");
    }
}
