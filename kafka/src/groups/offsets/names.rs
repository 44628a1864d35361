//! The names of topics in requests that have only ids, and their ids for the responses.

use crate::{
    codec::messages::{MetadataRequest, MetadataRequestTopic, MetadataResponseTopic},
    error_codes::*,
    groups::service::NodeGroups,
    upstream::{RequestFailure, first_success},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    time::Duration,
};
use tokio::time::timeout;

/// The versions of Metadata in which topics have ids.
const WITH_IDS: RangeInclusive<i16> = 10..=13;
/// The first version of Metadata that finds topics by their ids.
const BY_ID: i16 = 12;

/// A client sends its heartbeats on the same connection, so the upstream must not delay them.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The topics of one request.
#[derive(Default)]
pub struct Names {
    names: BTreeMap<u128, String>,
    /// A recreated topic has two ids until Baton follows the new one.
    ids: BTreeMap<String, Vec<u128>>,
    /// The upstream has not said whether the missing topics exist.
    is_incomplete: bool,
}

impl Names {
    /// The name of a topic. Empty if the id is unknown.
    pub fn name(&self, id: u128) -> String {
        self.names.get(&id).cloned().unwrap_or_default()
    }

    /// The ids of a topic. Empty if the name is unknown.
    pub fn ids(&self, name: &str) -> &[u128] {
        self.ids.get(name).map_or(&[], Vec::as_slice)
    }

    /// Fails with a temporary error if a missing topic may exist. After UNKNOWN_TOPIC_ID, clients
    /// soon stop asking for its offsets.
    pub fn complete(self) -> Result<Self, i16> {
        if self.is_incomplete { Err(COORDINATOR_LOAD_IN_PROGRESS) } else { Ok(self) }
    }

    fn add(&mut self, id: u128, name: String) {
        if self.names.insert(id, name.clone()).is_none() {
            self.ids.entry(name).or_default().push(id);
        }
    }
}

impl NodeGroups {
    /// Finds topics by their ids. Asks the upstream for those that Baton does not follow, such as
    /// new or internal topics.
    pub(super) async fn names_of(&self, ids: impl Iterator<Item = u128>) -> Names {
        let followed = self.topic_names();
        let mut names = Names::default();
        let mut missing = BTreeSet::new();
        // No topic has the id 0, and the upstream refuses a request with it.
        for id in ids.filter(|id| *id != 0) {
            let name = followed.name(id);
            if name.is_empty() {
                missing.insert(id);
            } else {
                names.add(id, name);
            }
        }
        let topic = |id: &u128| MetadataRequestTopic { topic_id: *id, name: None };
        let asked = missing.iter().map(topic).collect();
        self.add_from_upstream(names, asked, |t| missing.contains(&t.topic_id)).await
    }

    /// Finds topics by their names, in the same way.
    pub(super) async fn ids_of(&self, topics: impl Iterator<Item = &str>) -> Names {
        let metadata = self.node.metadata();
        let mut names = Names::default();
        let mut missing = Vec::new();
        for name in topics {
            match metadata.topics.get(&name.into()) {
                Some(topic) => names.add(topic.id, name.into()),
                None => missing.push(MetadataRequestTopic { topic_id: 0, name: Some(name.into()) }),
            }
        }
        self.add_from_upstream(names, missing, |_| true).await
    }

    async fn add_from_upstream(
        &self,
        mut names: Names,
        asked: Vec<MetadataRequestTopic>,
        is_asked: impl Fn(&MetadataResponseTopic) -> bool,
    ) -> Names {
        if asked.is_empty() {
            return names;
        }
        let addresses = self.lanes.0.upstream.connections.addresses();
        let search = first_success(addresses, |address| self.find_topics(address, &asked));
        let Ok(Some(Ok(topics))) = timeout(ANSWER_TIMEOUT, search).await else {
            return Names { is_incomplete: true, ..names };
        };
        for topic in topics.into_iter().filter(is_asked) {
            match (topic.error_code, topic.name) {
                (NONE, Some(name)) if topic.topic_id != 0 => names.add(topic.topic_id, name),
                (NONE | UNKNOWN_TOPIC_ID | UNKNOWN_TOPIC_OR_PARTITION, _) => {}
                _ => names.is_incomplete = true,
            }
        }
        names
    }

    /// A broker that cannot find topics by their ids returns all of them. A broker without topic
    /// ids returns none.
    async fn find_topics(
        &self,
        address: String,
        asked: &[MetadataRequestTopic],
    ) -> Result<Vec<MetadataResponseTopic>, RequestFailure> {
        let connections = &self.lanes.0.upstream.connections;
        let newest = connections.newest_version::<MetadataRequest>(&address, WITH_IDS).await?;
        let Some(version) = newest else { return Ok(Vec::new()) };
        let can_find = version >= BY_ID || asked.iter().all(|t| t.name.is_some());
        let find = MetadataRequest {
            topics: can_find.then(|| asked.to_vec()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        Ok(connections.request(&address, &find, version).await?.topics)
    }
}
