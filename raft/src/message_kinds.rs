//! The kinds of messages between nodes, as their frames name them.

pub const APPEND: u8 = 0;
pub const VOTE: u8 = 1;
pub const PRE_VOTE: u8 = 2;
// Kind 3 was a whole snapshot, and must not be reused.
pub const TRANSFER: u8 = 4;
/// Opaque call of the node crate, not a Raft message.
pub const FORWARD: u8 = 5;
/// Durable positions of the sender, for its restore guard.
pub const POSITIONS: u8 = 6;
/// A part of a large message, and the request to handle the complete one.
pub const MESSAGE_PART: u8 = 7;
pub const MESSAGE_END: u8 = 8;
/// The same for a snapshot, which the receiver keeps in a file.
pub const SNAPSHOT_PART: u8 = 9;
pub const SNAPSHOT_END: u8 = 10;
/// The receiver lacks an entry that it has acknowledged.
pub const LOST_ENTRY: u8 = 11;
/// Asks whether the receiver's log excludes the sender's last committed entries.
pub const COMPARE_LOG: u8 = 12;
/// A part that only tests the link, and that the receiver discards.
pub const PROBE_PART: u8 = 13;

/// Whether a message is a part of a larger one.
pub fn is_part(kind: u8) -> bool {
    matches!(kind, MESSAGE_PART | SNAPSHOT_PART)
}

/// Whether a message asks for a vote or for an election.
pub fn is_election(kind: u8) -> bool {
    matches!(kind, VOTE | PRE_VOTE | TRANSFER)
}
