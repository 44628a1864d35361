//! The names and values of keys. A response omits the values that the member already has
//! (`safety.md` 51).

use super::assignment::withdrawn;
use crate::partition::{Granted, Partition};
use baton_api_types::HeartbeatResponse;
use std::{collections::BTreeMap, sync::Arc};

/// What the coordinator has said about one grant.
pub(super) struct Described {
    token: u64,
    pub name: Option<Arc<str>>,
    pub value: Option<Arc<str>>,
}

#[derive(Default)]
pub(super) struct Keys {
    /// The keys of the newest assignment.
    granted: BTreeMap<Partition, Described>,
    /// The values of the keys to prepare, by partition and preparation id.
    upcoming: BTreeMap<(Partition, u64), String>,
}

impl Keys {
    /// Fills in the values that a newer response omits, and forgets the keys that have gone.
    pub fn complete(&mut self, response: &mut HeartbeatResponse) {
        // A difference has the values of all its grants.
        let mut known = BTreeMap::new();
        match response.assignment {
            Some(_) => std::mem::swap(&mut known, &mut self.granted),
            None => withdrawn(response).for_each(|p| drop(self.granted.remove(&p))),
        }
        let topics = response.assignment.as_mut().or(response.granted.as_mut());
        for topic in topics.into_iter().flatten() {
            for x in &mut topic.partitions {
                let partition = Partition::new(topic.topic.clone(), x.partition);
                let old = known.remove(&partition).filter(|old| old.token == x.token);
                let value = x.value.as_deref().map(Arc::from).or(old.and_then(|old| old.value));
                x.value = value.as_deref().map(String::from);
                let name = x.key.as_deref().map(Arc::from);
                if name.is_some() || value.is_some() {
                    self.granted.insert(partition, Described { token: x.token, name, value });
                }
            }
        }
        let mut known = std::mem::take(&mut self.upcoming);
        for topic in &mut response.upcoming {
            for x in &mut topic.partitions {
                let id = (Partition::new(topic.topic.clone(), x.partition), x.id);
                x.value = x.value.take().or_else(|| known.remove(&id));
                self.upcoming.extend(x.value.clone().map(|value| (id, value)));
            }
        }
    }

    pub fn get(&self, (partition, token): &Granted) -> Option<&Described> {
        self.granted.get(partition).filter(|key| key.token == *token)
    }
}
