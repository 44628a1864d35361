//! The removed keys of a group. No change of them scans the others.

use super::{
    ids::KeyName,
    keys::{RemovalTime, RemovedKey},
    shared::Shared,
    shared_map::SharedMap,
    sizes::{of_offset, of_text},
};
use serde::{Deserialize, Serialize};
use std::{ops::Deref, sync::Arc};

type ByName = SharedMap<KeyName, Shared<RemovedKey>>;

/// Only the map by name is stored, and can be read directly.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "ByName", into = "ByName")]
pub struct RemovedKeys(Arc<Indexed>);

#[derive(Clone, Debug, Default, PartialEq)]
struct Indexed {
    by_name: ByName,
    /// By the shard's time of the removal.
    by_age: SharedMap<(u64, KeyName), ()>,
    total: Amount,
}

/// What some removed keys take.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Amount {
    pub keys: usize,
    pub value_bytes: usize,
    /// Their estimated size in memory.
    pub bytes: u64,
}

impl Amount {
    fn of(name: &KeyName, key: &RemovedKey) -> Amount {
        let bytes = of_text(name.as_str())
            + of_offset(key.offset.as_ref().map_or("", |o| o.metadata.as_str()))
            + key.suspension.as_ref().map_or(0, |s| of_text(&s.reason))
            + key.value.as_ref().map_or(0, |value| of_text(value.as_str()))
            + key.pool.as_ref().map_or(0, |pool| of_text(pool.as_str()));
        let value_bytes = key.value.as_ref().map_or(0, |value| value.as_str().len());
        Amount { keys: 1, value_bytes, bytes }
    }

    fn add(&mut self, other: Amount) {
        self.keys += other.keys;
        self.value_bytes += other.value_bytes;
        self.bytes += other.bytes;
    }

    pub fn subtract(&mut self, other: Amount) {
        self.keys -= other.keys;
        self.value_bytes -= other.value_bytes;
        self.bytes -= other.bytes;
    }
}

impl RemovedKeys {
    pub fn is_empty(&self) -> bool {
        self.0.by_name.is_empty()
    }

    pub fn total(&self) -> Amount {
        self.0.total
    }

    /// When each key was removed, and what it takes.
    pub fn oldest_first(&self) -> impl Iterator<Item = (RemovalTime, Amount)> {
        self.0.by_age.keys().map(|(_, name)| {
            let key = &self.0.by_name[name];
            (key.at, Amount::of(name, key))
        })
    }

    pub fn insert(&mut self, name: KeyName, key: Shared<RemovedKey>) {
        self.remove(&name);
        let all = Arc::make_mut(&mut self.0);
        all.total.add(Amount::of(&name, &key));
        all.by_age.insert((key.at.time_ms, name.clone()), ());
        all.by_name.insert(name, key);
    }

    pub fn remove(&mut self, name: &KeyName) -> Option<Shared<RemovedKey>> {
        self.0.by_name.get(name)?;
        let all = Arc::make_mut(&mut self.0);
        let key = all.by_name.remove(name)?;
        all.by_age.remove(&(key.at.time_ms, name.clone()));
        all.total.subtract(Amount::of(name, &key));
        Some(key)
    }

    /// Forgets the keys that were removed at or before this time of the shard.
    pub fn expire(&mut self, time_ms: u64) {
        let expired = self.0.by_age.keys().take_while(|(at, _)| *at <= time_ms);
        for name in Vec::from_iter(expired.map(|(_, name)| name.clone())) {
            self.remove(&name);
        }
    }
}

impl Deref for RemovedKeys {
    type Target = ByName;

    fn deref(&self) -> &ByName {
        &self.0.by_name
    }
}

impl From<ByName> for RemovedKeys {
    fn from(by_name: ByName) -> RemovedKeys {
        let mut total = Amount::default();
        by_name.iter().for_each(|(name, key)| total.add(Amount::of(name, key)));
        let by_age =
            by_name.iter().map(|(name, key)| ((key.at.time_ms, name.clone()), ())).collect();
        RemovedKeys(Arc::new(Indexed { by_name, by_age, total }))
    }
}

impl From<RemovedKeys> for ByName {
    fn from(keys: RemovedKeys) -> ByName {
        keys.0.by_name.clone()
    }
}
