//! Requests about the named keys of a group, and their responses.

use super::{health::StallView, offsets::Commit};
use crate::types::{encoding::is_zero, ids::*, keys::Suspension, state::OwnerState};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub enum KeysCommand {
    Change(KeysChange),
    /// Returns at most `limit` keys, ordered by name: those with the prefix, from `first` on.
    List {
        prefix: String,
        first: KeyName,
        limit: u32,
        #[serde(default, skip_serializing_if = "Listing::is_all")]
        listing: Listing,
    },
    /// A commit whose offsets belong to these keys, in order. Their partitions are ignored.
    Commit {
        keys: Vec<KeyName>,
        commit: Commit,
    },
    FetchOffset {
        key: KeyName,
    },
    /// The group must be empty, or the key suspended and free.
    DeleteOffset {
        key: KeyName,
    },
    /// As `List`, for the keys that can be restored.
    ListRemoved {
        prefix: String,
        first: KeyName,
        limit: u32,
    },
    /// Deletes an empty group with its keys, unless some are held.
    DeleteGroup,
}

/// What [`KeysCommand::List`] returns.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, PartialEq)]
pub enum Listing {
    #[default]
    All,
    Suspended,
    /// The group's description, with the key `first` and only a few others.
    Description,
}

impl Listing {
    fn is_all(&self) -> bool {
        *self == Listing::All
    }
}

/// A change of the keys. It applies as a whole or not at all, and creates the group if necessary.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct KeysChange {
    /// The keys to add, with their weights. Without a weight, an existing key keeps its own.
    pub add: BTreeMap<KeyName, Option<u32>>,
    /// Names that are no keys are ignored.
    pub remove: BTreeSet<KeyName>,
    /// Removes all keys that are not in `add`.
    pub replaces: bool,
    /// Allows a replacement to remove or restart more than half of the keys, a key with an owner to
    /// move to a pool without members, and a removed key to continue with another value.
    pub force: bool,
    /// Only reports what would change.
    pub dry_run: bool,
    /// Keys that exist after the change. At most 1,000.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub suspend: BTreeSet<KeyName>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub resume: BTreeSet<KeyName>,
    /// Why the keys are suspended.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// When they were suspended, if a backup is restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspended_at_ms: Option<u64>,
    /// Added keys get back what they had when they were removed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restores: bool,
    /// The values of keys in `add`. The other keys keep theirs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub values: BTreeMap<KeyName, KeyValue>,
    /// The pools of keys in `add`. The other keys keep theirs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pools: BTreeMap<KeyName, PoolName>,
    /// The values come from a backup, so they are stored even if they look masked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_from_backup: bool,
}

/// What a [`KeysChange`] did.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct KeysChangeView {
    pub added: NamedKeys,
    pub removed: NamedKeys,
    /// Existing keys that got another weight.
    pub reweighted: NamedKeys,
    #[serde(default, skip_serializing_if = "NamedKeys::is_empty")]
    pub suspended: NamedKeys,
    #[serde(default, skip_serializing_if = "NamedKeys::is_empty")]
    pub resumed: NamedKeys,
    /// The number of keys afterwards.
    pub count: u64,
    /// The removed keys can be restored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_removed: bool,
    /// The first of the added keys that were restored or, without `restores`, could have been.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub returned: Vec<RemovedKeyView>,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub returned_count: u64,
    /// Existing keys that got another value.
    #[serde(default, skip_serializing_if = "NamedKeys::is_empty")]
    pub changed: NamedKeys,
    /// Existing keys that got another pool.
    #[serde(default, skip_serializing_if = "NamedKeys::is_empty")]
    pub moved: NamedKeys,
    /// In a dry run, why these values or pools would be refused without `force`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub needs_force: Option<String>,
    /// The pools of added keys that no member serves.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unserved_pools: BTreeSet<PoolName>,
}

/// A key that can be restored.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct RemovedKeyView {
    pub key: KeyName,
    pub weight: u32,
    pub offset: Option<i64>,
    pub is_suspended: bool,
    /// 0 if the group has not kept the time.
    pub removed_at_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<KeyValue>,
    /// None for the default pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<PoolName>,
}

/// The maximum number of names in [`NamedKeys`] and in a history record.
pub const NAMED_KEYS_MAX: usize = 1_000;

/// A number of keys, and the names of the first ones.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct NamedKeys {
    pub count: u64,
    pub first: Vec<KeyName>,
}

impl NamedKeys {
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn push(&mut self, name: &KeyName) {
        self.count += 1;
        if self.first.len() < NAMED_KEYS_MAX {
            self.first.push(name.clone());
        }
    }
}

/// A key with its owner.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct KeyView {
    pub key: KeyName,
    pub number: i32,
    pub weight: u32,
    pub state: OwnerState,
    pub owner: Option<MemberId>,
    pub address: Option<String>,
    pub token: Option<FencingToken>,
    pub offset: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stall: Option<StallView>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspended: Option<Suspension>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<KeyValue>,
    /// None for the default pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<PoolName>,
}
