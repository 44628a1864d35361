//! The history of a group: why and when it changed.

mod move_list;

use super::{
    encoding::{since_level_2, since_v0_3, since_v0_10},
    history_kind::HistoryKind,
    ids::*,
    key_history::KeyHistory,
    shared::Shared,
    shared_map::SharedMap,
    state::Group,
};
use serde::{Deserialize, Serialize};

/// The maximum number of moves that one history record lists.
pub const MOVED_MAX: usize = 1_000;
/// A read of the history empties the lists of older changes once it has this many moves and keys.
pub const READ_MAX: usize = 100_000;

/// One change of a group.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct HistoryRecord {
    /// The group's revision after the change.
    pub revision: u64,
    /// The wall clock of the leader that decided the change, ms.
    pub at_ms: u64,
    pub kind: HistoryKind,
    /// The reason as a sentence for operators.
    pub cause: String,
    pub member: Option<MemberId>,
    #[serde(with = "move_list")]
    pub moved: Vec<Moved>,
    pub took_ms: Option<u64>,
    /// Keys that the change concerns without moving them.
    #[serde(default, with = "since_v0_3", skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<KeyName>,
    /// Moves that a member prepares, or has failed to prepare. They have not happened yet.
    #[serde(default, with = "move_list::since_v0_3", skip_serializing_if = "Vec::is_empty")]
    pub planned: Vec<Moved>,
    /// A read has emptied the lists, see [`READ_MAX`]. Never stored.
    #[serde(default, with = "since_level_2", skip_serializing_if = "std::ops::Not::not")]
    pub is_shortened: bool,
}

/// Separates the member from the length of its session in the cause of an expired session.
///
/// The sentence is a stored format, so its wording is fixed: the length is stored nowhere else.
const SILENT_FOR: &str = " sent no heartbeat for its session of ";

/// The cause of the record for a member whose session has expired.
pub fn session_expired(member: &MemberId, session_ms: u64) -> String {
    format!("{member}{SILENT_FOR}{session_ms} ms")
}

/// As [`SILENT_FOR`], for a member that was removed early.
const CLOSED_FOR: &str = " early: its connection closed, and no heartbeat followed within ";

/// The cause of the record for a member that was removed before its session expired.
pub fn taken_over(member: &MemberId, timeout_ms: u64) -> String {
    format!("others take over from {member}{CLOSED_FOR}{timeout_ms} ms")
}

/// As [`SILENT_FOR`], for the end of a cause whose record lacks moves.
const ARE_LISTED: &str = " are listed";

/// The cause of the record that follows the listed moves of a change that has more.
pub fn partly_listed(count: usize, listed: usize) -> String {
    format!("{count} partitions moved, of which {listed}{ARE_LISTED}")
}

impl HistoryRecord {
    /// The number of moves and keys in the record.
    pub fn count_listed(&self) -> usize {
        self.moved.len() + self.planned.len() + self.keys.len()
    }

    pub fn names_key(&self, key: &KeyName) -> bool {
        let mut moves = self.moved.iter().chain(&self.planned);
        self.keys.contains(key) || moves.any(|m| m.key.as_ref() == Some(key))
    }

    /// Whether partitions may have moved that no record lists. The members of a classic group
    /// assign partitions among themselves.
    pub fn is_incomplete(&self) -> bool {
        self.is_shortened
            || matches!(self.kind, HistoryKind::Assigned | HistoryKind::KeysSummary)
            || self.kind == HistoryKind::Moved && self.cause.ends_with(ARE_LISTED)
    }

    /// How long the member was silent, if the record says that it was removed for that.
    pub fn silent_ms(&self) -> Option<u64> {
        let separator = match self.kind {
            HistoryKind::Expired => SILENT_FOR,
            HistoryKind::Takeover => CLOSED_FOR,
            _ => return None,
        };
        let (_, length) = self.cause.rsplit_once(separator)?;
        length.strip_suffix(" ms")?.parse().ok()
    }
}

/// Lists members in the cause of a history record. Names at most ten of them.
pub fn list_members(members: &[MemberId]) -> String {
    const NAMED_MAX: usize = 10;
    let names: Vec<&str> = members.iter().take(NAMED_MAX).map(MemberId::as_str).collect();
    match members.len().saturating_sub(NAMED_MAX) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

/// A partition that got another owner.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct Moved {
    pub partition: Partition,
    pub from: Option<MemberId>,
    pub to: Option<MemberId>,
    /// The name, if the partition is a key. Its number may have another one later.
    #[serde(default, with = "since_v0_3", skip_serializing_if = "Option::is_none")]
    pub key: Option<KeyName>,
}

impl Moved {
    pub fn new(
        group: &Group,
        partition: &Partition,
        from: Option<&MemberId>,
        to: Option<&MemberId>,
    ) -> Self {
        let (from, to) = (from.cloned(), to.cloned());
        Self { partition: partition.clone(), from, to, key: group.key_of(partition).cloned() }
    }
}

/// The part of a group's history that stays in memory. The numbers of its records go from `first`
/// to below `next`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct HistoryMark {
    pub first: u64,
    pub next: u64,
    /// When a record last named each member, in wall-clock ms. Shows since when a member blocks a
    /// rebalance.
    pub named: SharedMap<MemberId, u64>,
    /// None until the group's keys change at feature level 11 or later.
    #[serde(default, with = "since_v0_10", skip_serializing_if = "Option::is_none")]
    pub keys: Option<Shared<KeyHistory>>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn silent_ms(kind: &str, cause: &str) -> Option<u64> {
        HistoryRecord { kind: kind.to_string().into(), cause: cause.into(), ..Default::default() }
            .silent_ms()
    }

    #[test]
    fn expired_session_keeps_the_wording_that_every_version_stores() {
        let stored = "ann sent no heartbeat for its session of 15000 ms";
        assert_eq!(session_expired(&"ann".into(), 15_000), stored);
        assert_eq!(silent_ms("expired", stored), Some(15_000));
    }

    #[test]
    fn text_of_a_user_is_not_taken_for_the_length_of_a_session() {
        let id = session_expired(&"ann".into(), 1);
        assert_eq!(silent_ms("expired", &session_expired(&id.as_str().into(), 7)), Some(7));
        let lost = format!("the connection of {id} closed, and it did not return within 5 ms");
        assert_eq!(silent_ms("expired", &lost), None);
        assert_eq!(silent_ms("removed", &format!("root removed {id}")), None);
    }
}
