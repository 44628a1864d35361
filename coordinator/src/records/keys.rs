//! The record that changes the keys of a group.

use crate::types::ids::KeyName;
use serde::{Deserialize, Serialize};

/// See [`Record::Keys`](super::Record::Keys).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct KeysChanged {
    /// Number, name and weight of the keys that are new, that return, or whose weight changes.
    pub put: Vec<(i32, KeyName, u32)>,
    pub removed: Vec<i32>,
    /// The group runs a singleton job from now on.
    pub is_singleton: bool,
}
