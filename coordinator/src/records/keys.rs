//! The record that changes the keys of a group.

use crate::types::{
    encoding::{since_v0_4, since_v0_9, since_v0_10},
    ids::{KeyName, KeyValue, MemberId, PoolName},
    keys::RemovalTime,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// See [`Record::Keys`](super::Record::Keys).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct KeysChanged {
    /// Number, name and weight of the keys that are new, that return, or that change.
    pub put: Vec<(i32, KeyName, u32)>,
    pub removed: Vec<i32>,
    /// The group runs a singleton job from now on.
    pub is_singleton: bool,
    /// Set if the removed keys can be restored.
    #[serde(default, with = "since_v0_4", skip_serializing_if = "Option::is_none")]
    pub kept_since: Option<RemovalTime>,
    /// Keys that return get their offsets and suspensions back.
    #[serde(default, with = "since_v0_4", skip_serializing_if = "std::ops::Not::not")]
    pub restores: bool,
    /// The new values of keys in `put`.
    #[serde(default, with = "since_v0_9", skip_serializing_if = "BTreeMap::is_empty")]
    pub values: BTreeMap<i32, KeyValue>,
    /// The new pools of keys in `put`.
    #[serde(default, with = "since_v0_9", skip_serializing_if = "BTreeMap::is_empty")]
    pub pools: BTreeMap<i32, PoolName>,
    /// The numbers of the keys that each member's target gains or loses, if no rebalance follows.
    #[serde(default, with = "since_v0_10", skip_serializing_if = "BTreeMap::is_empty")]
    pub placed: BTreeMap<MemberId, Vec<i32>>,
}
