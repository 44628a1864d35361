//! The names of granted keys. The state machine sees a key as a partition of `@keys`.

use crate::partition::Granted;
use baton_api_types::{HeartbeatResponse, KEYS_TOPIC};
use std::{collections::BTreeMap, sync::Arc};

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
    pub fn get(&self, (p, token): &Granted) -> Option<Arc<str>> {
        self.0.get(&(p.partition, *token)).filter(|_| p.topic == KEYS_TOPIC).cloned()
    }
}
