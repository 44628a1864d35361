//! The names of topics by their ids.

use baton_coordinator::types::{ids::TopicName, topics::Metadata};
use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex, PoisonError},
};

#[derive(Default)]
pub struct TopicNames {
    /// The revision of the metadata.
    revision: u64,
    names: HashMap<u128, TopicName>,
    own: HashSet<u128>,
}

impl TopicNames {
    /// The name of a topic. Empty if the id is unknown.
    pub fn name(&self, id: u128) -> String {
        self.names.get(&id).map(ToString::to_string).unwrap_or_default()
    }

    /// Whether the topic exists only in Baton.
    pub fn is_own(&self, id: u128) -> bool {
        self.own.contains(&id)
    }
}

/// Keeps the names until the metadata changes.
#[derive(Default)]
pub struct CachedNames(Mutex<Arc<TopicNames>>);

impl CachedNames {
    pub fn get(&self, metadata: &Metadata) -> Arc<TopicNames> {
        let mut cached = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if cached.revision != metadata.revision {
            let topics = metadata.topics.iter();
            let own = topics.clone().filter(|(name, _)| !metadata.upstream_topics.contains(*name));
            let own = own.map(|(_, topic)| topic.id).collect();
            let names = topics.map(|(name, topic)| (topic.id, name.clone())).collect();
            *cached = Arc::new(TopicNames { revision: metadata.revision, names, own });
        }
        cached.clone()
    }
}
