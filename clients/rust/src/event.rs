//! What a member reports to the program.

use crate::{clock::Nanos, machine::StopReason, partition::Partition};

/// Events for logs, and for tests that verify when the member used which partition. `at` and
/// `deadline` are nanoseconds of CLOCK_BOOTTIME.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    Joined {
        at: Nanos,
        member_id: String,
    },
    Granted {
        partition: Partition,
        token: u64,
        at: Nanos,
    },
    Stopped {
        partition: Partition,
        token: u64,
        at: Nanos,
        reason: StopReason,
    },
    /// The lease is renewed, or a jump of the wall clock has shortened it. Without a renewal it
    /// expires at `deadline`.
    Lease {
        at: Nanos,
        deadline: Nanos,
    },
    /// The cluster rejects the member with an error that retrying will not fix.
    Refused {
        at: Nanos,
        code: String,
    },
    /// The coordinator accepts the member, but something keeps it from working, such as a topic
    /// that does not exist or a partition that the listener cannot prepare.
    Notice {
        at: Nanos,
        text: String,
    },
}

/// Why a member has ended.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EndReason {
    /// The program called [`Member::leave`](crate::Member::leave).
    #[error("the member has left")]
    Left,
    /// The program dropped the member, or its async runtime has shut down.
    #[error("the member was dropped")]
    Dropped,
    /// The client library failed. Report it, and restart the program.
    #[error("the member has failed: {0}")]
    Failed(String),
    /// The cluster refuses the member as a singleton, for example because the group has other keys.
    #[error("{0}")]
    Refused(String),
}

/// The text for users, as for [`Error`](crate::Error).
impl std::fmt::Debug for EndReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}
