//! Warnings about rights that Baton's own account lacks at the upstream.
//!
//! Baton sends its requests only after the upstream has allowed them to the client. So a refusal
//! always concerns the account of `--upstream-user`.

use super::warnings;
use crate::error_codes::*;

pub const READ_TOPICS: &str = "READ on all topics";
pub const READ_GROUPS: &str = "READ on all groups";
pub const DELETE_GROUPS: &str = "DELETE on all groups";
const WRITE_TRANSACTIONS: &str = "WRITE on all transactional ids";

/// Logs that the account lacks a right. `seen` says where.
pub fn warn_of_missing(right: &'static str, seen: &str) {
    let text = format!("the --upstream-user account lacks {right}: grant it in Kafka");
    warnings::show(right, None, text);
    if warnings::is_due(right) {
        tracing::warn!(right, seen, "the --upstream-user account lacks an ACL: grant it in Kafka");
    }
}

/// The right that the account lacks if a request for a group gets this error code.
pub fn missing_right(code: i16) -> Option<&'static str> {
    match code {
        TOPIC_AUTHORIZATION_FAILED => Some(READ_TOPICS),
        GROUP_AUTHORIZATION_FAILED => Some(READ_GROUPS),
        TRANSACTIONAL_ID_AUTHORIZATION_FAILED => Some(WRITE_TRANSACTIONS),
        _ => None,
    }
}

/// Codes that concern a single partition of a commit: an unknown topic, oversized metadata, and a
/// missing ACL.
const OF_PARTITION: [i16; 3] =
    [UNKNOWN_TOPIC_OR_PARTITION, OFFSET_METADATA_TOO_LARGE, TOPIC_AUTHORIZATION_FAILED];

/// The error code of a commit as a whole, from those of its partitions. The upstream checks topics
/// first, so only the other partitions show whether the lock was accepted.
pub fn commit_error(codes: impl Iterator<Item = i16>) -> i16 {
    let (own, common): (Vec<i16>, Vec<i16>) = codes.partition(|code| OF_PARTITION.contains(code));
    let refused = own.iter().find(|code| **code == TOPIC_AUTHORIZATION_FAILED);
    if refused.is_some() {
        warn_of_missing(READ_TOPICS, "a commit");
    }
    common.first().or(refused).copied().unwrap_or_default()
}

/// The error code of a read of offsets, from that of the group and those of the partitions.
pub fn read_error(group: i16, mut partitions: impl Iterator<Item = i16>) -> i16 {
    let is_refused = |code| code == TOPIC_AUTHORIZATION_FAILED;
    if group == NONE && partitions.any(is_refused) { TOPIC_AUTHORIZATION_FAILED } else { group }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_lock_shows_beside_a_refused_topic() {
        assert_eq!(commit_error([29, 82].into_iter()), 82);
        assert_eq!(commit_error([3, 12, 82].into_iter()), 82);
        assert_eq!(commit_error([29, 0].into_iter()), 0);
        assert_eq!(commit_error([29, 29].into_iter()), 29);
        assert_eq!(commit_error([].into_iter()), 0);
    }
}
