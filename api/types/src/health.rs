//! Which partitions nobody works on, and why.

use serde::{Deserialize, Serialize};

/// What keeps a group from working or from balancing. Each list has at most 1,000 entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroupHealth {
    /// Why the group needs attention, as in the list of groups; null if it does not.
    pub problem: Option<String>,
    /// Number of partitions whose handler or `prepare` is failing.
    pub failing: u64,
    /// Number of partitions that their owners are still loading.
    pub loading: u64,
    /// The failing partitions, and then the loading partitions, oldest first.
    pub stalls: Vec<StallView>,
    /// Number of suspended keys.
    pub suspended_count: u64,
    /// The suspended keys.
    pub suspended: Vec<SuspendedKey>,
    /// Moves that wait because their next owners have failed to prepare them.
    pub postponed: Vec<PostponedMoves>,
    /// Members with recent failures. They get no partition that another member is working on.
    /// While one working partition tests whether handlers start, this lists every member.
    pub failing_members: Vec<String>,
    /// New members after recent crashes. They get only partitions that no other member can take.
    pub on_probation: Vec<String>,
    /// Set if at least three members have crashed while they had the same key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspects: Option<Suspects>,
}

/// A partition that is loading or failing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StallView {
    /// Topic name.
    pub topic: String,
    /// Partition number, starting at 0.
    pub partition: i32,
    /// The key's name, if the partition is a key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The member that reported it last, which can be a previous owner.
    pub member_id: String,
    /// The last error; null while the partition is loading.
    pub error: Option<String>,
    /// How long it has been loading or failing. A new leader counts from zero.
    pub for_ms: u64,
}

/// Why a key is assigned to no member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Suspension {
    /// `manual`, or `crashes` if Baton has suspended the key.
    pub cause: String,
    /// The principal that suspended the key; null after crashes and without authentication.
    pub by: Option<String>,
    /// Human-readable reason; can be empty.
    pub reason: String,
    /// Start of the suspension, as Unix time in milliseconds.
    pub at_ms: u64,
    /// When Baton resumes the key; null for a manual suspension.
    pub until_ms: Option<u64>,
    /// The key is one of several tied suspects, and the next crash resumes it.
    pub trial: bool,
}

/// A suspended key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SuspendedKey {
    /// Key name.
    pub key: String,
    #[serde(flatten)]
    pub suspension: Suspension,
}

/// Moves that a member has failed to prepare. The current owners keep working.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PostponedMoves {
    /// The next owner.
    pub member_id: String,
    /// Number of partitions that wait for it.
    pub partitions: u64,
    /// Why the last preparation failed.
    pub reason: String,
    /// Time until the next attempt; 0 during an attempt.
    pub retry_in_ms: u64,
}

/// The keys that were on the most crashed members. This is evidence, not proof: a faulty machine
/// also receives the same keys repeatedly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Suspects {
    /// Number of members that have crashed within `within_ms`.
    pub crashes: u64,
    /// The period that the counts cover, at least 10 minutes.
    pub within_ms: u64,
    /// Key names; several if they are tied.
    pub keys: Vec<String>,
    /// Number of these keys, including those beyond the list limit.
    pub keys_count: u64,
    /// Number of crashed members that had each of these keys.
    pub strikes: u64,
    /// The highest such number for any other key.
    pub other_strikes: u64,
}
