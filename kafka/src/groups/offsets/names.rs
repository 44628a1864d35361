//! The names of topics in requests that have only ids.

use crate::{
    codec::messages::{MetadataRequest, MetadataRequestTopic, MetadataResponse},
    error_codes::NONE,
    groups::{service::NodeGroups, topic_names::TopicNames},
};
use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc, time::Duration};
use tokio::time::timeout;

/// The versions of Metadata that find topics by their ids.
const BY_ID: RangeInclusive<i16> = 12..=13;

/// A client sends its heartbeats on the same connection, so the upstream must not delay them.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The topics of one request.
pub struct Names {
    followed: Arc<TopicNames>,
    /// Topics that Baton does not follow, for example internal ones. Their groups use the classic
    /// protocol.
    others: BTreeMap<u128, String>,
}

impl Names {
    /// The name of a topic. Empty if the id is unknown.
    pub fn name(&self, id: u128) -> String {
        self.others.get(&id).cloned().unwrap_or_else(|| self.followed.name(id))
    }

    /// The id of a topic that Baton does not follow. 0 if the request does not have it.
    pub fn id(&self, name: &str) -> u128 {
        self.others.iter().find(|(_, n)| *n == name).map_or(0, |(id, _)| *id)
    }
}

impl NodeGroups {
    /// The names of the topics in a request. Asks the upstream for those that Baton does not follow.
    pub(super) async fn names_of(&self, ids: impl Iterator<Item = u128>) -> Names {
        let followed = self.topic_names();
        let unknown: Vec<u128> = ids.filter(|id| followed.name(*id).is_empty()).collect();
        let others = match unknown.is_empty() {
            true => BTreeMap::new(),
            false => {
                let asked = timeout(ANSWER_TIMEOUT, self.names_at_upstream(unknown)).await;
                asked.ok().flatten().unwrap_or_default()
            }
        };
        Names { followed, others }
    }

    /// `None`: the upstream does not answer, or cannot find topics by their ids.
    async fn names_at_upstream(&self, ids: Vec<u128>) -> Option<BTreeMap<u128, String>> {
        let connections = &self.lanes.0.upstream.connections;
        let address = connections.addresses().into_iter().next()?;
        let newest = connections.newest_version::<MetadataRequest>(&address, BY_ID).await;
        let topic = |topic_id| MetadataRequestTopic { topic_id, name: None };
        let find = MetadataRequest {
            topics: Some(ids.into_iter().map(topic).collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let found: MetadataResponse =
            connections.request(&address, &find, newest.ok()??).await.ok()?;
        let topics = found.topics.into_iter().filter(|t| t.error_code == NONE);
        Some(topics.filter_map(|t| Some((t.topic_id, t.name?))).collect())
    }
}
