//! The names of topics by their ids.

use baton_coordinator::types::{ids::TopicName, shared_map::SharedMap, topics::Metadata};
use std::sync::{Arc, Mutex, PoisonError};

#[derive(Clone, Default)]
pub struct TopicNames {
    metadata: Arc<Metadata>,
    /// The name is part of the key, because two topics can have the same id.
    names: SharedMap<(u128, TopicName), ()>,
}

impl TopicNames {
    /// The name of a topic. Empty if the id is unknown.
    pub fn name(&self, id: u128) -> String {
        self.names_of(id).last().map(ToString::to_string).unwrap_or_default()
    }

    /// Whether the topic exists only in Baton.
    pub fn is_own(&self, id: u128) -> bool {
        self.names_of(id).any(|name| !self.metadata.upstream_topics.contains(name))
    }

    fn names_of(&self, id: u128) -> impl Iterator<Item = &TopicName> {
        let from = self.names.iter_from(&(id, TopicName::from("")));
        from.map_while(move |((other, name), ())| (*other == id).then_some(name))
    }

    fn follow_metadata(&mut self, metadata: Arc<Metadata>) {
        let (old, new) = (&self.metadata.topics, &metadata.topics);
        for name in new.changed_keys(old) {
            if let Some(topic) = old.get(name) {
                self.names.remove(&(topic.id, name.clone()));
            }
            if let Some(topic) = new.get(name) {
                self.names.insert((topic.id, name.clone()), ());
            }
        }
        self.metadata = metadata;
    }
}

/// Keeps the names, and updates those that change.
#[derive(Default)]
pub struct CachedNames(Mutex<Arc<TopicNames>>);

impl CachedNames {
    pub fn get(&self, metadata: Arc<Metadata>) -> Arc<TopicNames> {
        let mut cached = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if cached.metadata.revision != metadata.revision {
            Arc::make_mut(&mut cached).follow_metadata(metadata);
        }
        cached.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use baton_coordinator::types::topics::MetaCommand;

    #[test]
    fn names_follow_created_deleted_and_recreated_topics() {
        let (cache, mut metadata) = (CachedNames::default(), Metadata::default());
        let mut apply = |commands: &[MetaCommand]| {
            commands.iter().for_each(|command| assert!(metadata.apply(command).is_ok()));
            let names = cache.get(Arc::new(metadata.clone()));
            [1, 2, 3].map(|id| (names.name(id), names.is_own(id)))
        };
        let declare = |name: &str, id_if_new| MetaCommand::DeclareTopic {
            name: name.into(),
            partitions: 1,
            id_if_new,
        };
        let follow = |name: &str, id| MetaCommand::FollowTopic {
            name: name.into(),
            partitions: 2,
            id,
            others: Vec::new(),
        };
        let delete = |name: &str| MetaCommand::DeleteTopic { name: name.into() };
        let own = |name: &str| (name.to_string(), true);
        let other = |name: &str| (name.to_string(), false);
        assert_eq!(apply(&[declare("a", 1), follow("b", 2)]), [own("a"), other("b"), other("")]);
        assert_eq!(apply(&[delete("b"), declare("b", 3)]), [own("a"), other(""), own("b")]);
        assert_eq!(apply(&[follow("a", 1), declare("c", 3)]), [other("a"), other(""), own("c")]);
        assert_eq!(apply(&[delete("c")]), [other("a"), other(""), own("b")]);
    }
}
