//! The kinds of work that can wait. Everything else begins at once: the heartbeats that leases
//! depend on, leaves, small administrative changes, node commands, and what peers need for Raft.

use baton_coordinator::{
    command::{Class, Command},
    types::ids::GroupId,
};
use std::time::Duration;

/// Work of at most this cost is small.
pub const SMALL_COST: usize = 4;

/// Work that can wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// A new connection, with its first request.
    Connection {
        has_tls: bool,
    },
    Join,
    /// The join of a classic group's current member. A refusal could cost it its session.
    Rejoin,
    Commit {
        offsets: usize,
    },
    /// Commits of a Kafka client. If one were refused, its retry could undo a later one.
    KafkaCommits {
        offsets: usize,
    },
    /// A large administrative change of keys or offsets.
    Change {
        items: usize,
    },
    Read,
    /// A read that shows an operator the overload. It does not wait behind the clients' reads.
    Status,
    /// A heartbeat, probe or rejected request that its client keeps repeating. A refusal would cost
    /// as much as the usual response.
    Repetition,
}

/// Where work waits. The lines share the node's time by cost.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Line {
    Group(GroupId),
    /// For work that concerns no single group.
    Named(&'static str),
}

/// Within a line, these take turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Connection,
    Join,
    Commit,
    Change,
    Read,
    Repetition,
}

impl Work {
    /// The work of a command. None: it never waits, unless it is a repetition.
    pub(crate) fn of(command: &Command) -> Option<Work> {
        match command.class() {
            Class::Lookup | Class::Query => command.is_read().then_some(Work::Read),
            Class::Heartbeat { joins: true } | Class::ClassicJoin => Some(Work::Join),
            Class::Store { restores: true, items, .. } => {
                Some(Work::Change { items }).filter(|change| change.cost() > SMALL_COST)
            }
            // The gateway admits a Kafka client's commits together.
            Class::Store { restores: false, items, .. } => {
                command.http_sender().map(|_| Work::Commit { offsets: items })
            }
            Class::Heartbeat { joins: false } | Class::Membership | Class::Change => None,
        }
    }

    /// The approximate CPU time, in commits of one offset. The periods make up for errors.
    pub(crate) fn cost(self) -> usize {
        match self {
            Work::Join | Work::Rejoin | Work::Status => SMALL_COST,
            Work::Connection { has_tls: true } => 2,
            Work::Commit { offsets } | Work::KafkaCommits { offsets } => 1 + offsets / 16,
            Work::Change { items } => 1 + items / 64,
            Work::Connection { has_tls: false } | Work::Read | Work::Repetition => 1,
        }
    }

    /// The longest wait for a turn.
    pub fn patience(self) -> Duration {
        Duration::from_millis(match self {
            // A third of the time for which the libraries await a response.
            Work::Commit { .. } | Work::Read => 500,
            // Less than a probe's usual timeout.
            Work::Repetition => 1_000,
            // A join gains from waiting for others.
            Work::Join => 1_150,
            // A heartbeat can be behind two turns. After 5 s, librdkafka would reconnect, and retry
            // its commits out of order.
            Work::KafkaCommits { .. } => 1_500,
            Work::Change { .. } => 3_000,
            // Less than Prometheus's default scrape timeout.
            Work::Status => 6_000,
            // Only closing the connection can refuse it.
            Work::Connection { .. } => 12_000,
            // A member's own rebalance timeout replaces this.
            Work::Rejoin => 30_000,
        })
    }

    /// The label under which its refusals are counted. None: it is never refused.
    pub(super) fn refusal(self) -> Option<&'static str> {
        match self {
            Work::Connection { .. } => Some("connection"),
            Work::Join => Some("join"),
            Work::Commit { .. } => Some("commit"),
            Work::Change { .. } => Some("change"),
            Work::Read => Some("read"),
            Work::Status => Some("status"),
            Work::Rejoin | Work::KafkaCommits { .. } | Work::Repetition => None,
        }
    }

    pub(super) fn kind(self) -> Kind {
        match self {
            Work::Connection { .. } => Kind::Connection,
            Work::Join | Work::Rejoin => Kind::Join,
            Work::Commit { .. } | Work::KafkaCommits { .. } => Kind::Commit,
            Work::Change { .. } => Kind::Change,
            Work::Read | Work::Status => Kind::Read,
            Work::Repetition => Kind::Repetition,
        }
    }

    pub(super) fn may_add_member(self) -> bool {
        matches!(self.kind(), Kind::Connection | Kind::Join)
    }
}
