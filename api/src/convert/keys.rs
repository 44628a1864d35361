//! Looks up the names and values of keys.

use baton_coordinator::types::ids::{KeyName, KeyValue, Partition};
use std::collections::BTreeMap;

/// The names of keys by their numbers.
pub(super) type KeyNames = BTreeMap<i32, KeyName>;

pub(super) fn key_of(p: &Partition, keys: &KeyNames) -> Option<String> {
    keys.get(&p.partition).filter(|_| p.topic.is_keys()).map(KeyName::to_string)
}

/// The values of keys by their numbers.
pub(super) type KeyValues = BTreeMap<i32, KeyValue>;

pub(super) fn value_of(p: &Partition, values: &KeyValues) -> Option<String> {
    values.get(&p.partition).filter(|_| p.topic.is_keys()).map(KeyValue::to_string)
}
