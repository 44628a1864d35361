//! The names of granted keys. The state machine sees a key as a partition of `@keys`.

use crate::partition::Granted;
use baton_api_types::{HeartbeatResponse, KEYS_TOPIC};
use std::{collections::BTreeMap, sync::Arc};

/// What a grant says about its key.
#[derive(Clone, Debug)]
pub(crate) struct Key {
    pub name: Arc<str>,
    pub value: Option<Arc<str>>,
}

/// The names in an assignment, by number and token. A number alone can get another name.
#[derive(Default)]
pub(crate) struct KeyNames(BTreeMap<(i32, u64), Arc<str>>);

impl KeyNames {
    pub fn of(response: &HeartbeatResponse) -> KeyNames {
        let topics = response.assignment.iter().flatten();
        let named = topics
            .flat_map(|t| &t.partitions)
            .filter_map(|p| Some(((p.partition, p.token), p.key.as_deref()?.into())));
        KeyNames(named.collect())
    }
    /// The key of a grant, with this value. None for a partition of a topic.
    pub fn get(&self, (p, token): &Granted, value: Option<&str>) -> Option<Key> {
        let name = self.0.get(&(p.partition, *token)).filter(|_| p.topic == KEYS_TOPIC)?;
        Some(Key { name: name.clone(), value: value.map(Arc::from) })
    }
}
