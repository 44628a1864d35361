//! What Kafka's tools see of HTTP workers.
//!
//! Tools ask Kafka about every topic in a description, and fail if Kafka does not have it. So they
//! are shown only Kafka's topics. A group of HTTP workers without any such topic is *hidden*: lists,
//! descriptions and deletions treat it as if Baton did not have it.

use super::{lane::LaneError, service::NodeGroups};
use crate::error_codes::INVALID_GROUP_ID;
use baton_coordinator::{
    command::GroupView,
    types::{state::Group, topics::Metadata},
};
use baton_node::GroupInfo;

impl NodeGroups {
    /// False if this node has no replica of the group.
    pub(super) fn is_hidden(&self, group: &str) -> bool {
        let metadata = self.node.metadata();
        let is_hidden = |g: &Group| belongs_to_workers(g) && !uses_upstream(g, &metadata);
        self.node.read_group(&group.into(), is_hidden).unwrap_or(false)
    }

    pub(super) fn without_hidden(&self, mut groups: Vec<GroupInfo>) -> Vec<GroupInfo> {
        groups.retain(|g| g.has_kafka_members || !self.is_hidden(g.group.as_str()));
        groups
    }

    /// Fails unless this node leads the group. Other nodes may not know who uses it.
    pub(super) async fn check_leader(&self, group: &str) -> Result<(), LaneError> {
        self.node.leading_term(&group.into()).await.map(drop).ok_or(LaneError::NotLeader)
    }

    /// Fails if Baton stores the group's offsets, so that Kafka's tools cannot see them.
    pub(super) async fn check_upstream_offsets(&self, group: &str) -> Result<(), LaneError> {
        self.check_leader(group).await?;
        if self.node.read_group(&group.into(), belongs_to_workers) == Some(true) {
            let message = "the group's offsets are in Baton: use the baton command".into();
            return Err(LaneError::Rejected { code: INVALID_GROUP_ID, message });
        }
        Ok(())
    }
}

fn belongs_to_workers(g: &Group) -> bool {
    !g.has_kafka_members() && (g.has_http_members() || g.keys.is_some() || !g.offsets.is_empty())
}

fn uses_upstream(g: &Group, metadata: &Metadata) -> bool {
    // The shard is locked meanwhile, so this must not read every offset.
    let committed = g.committed_topics();
    g.topics.keys().chain(committed).any(|topic| metadata.upstream_topics.contains(topic))
}

/// Removes keys and Baton's own topics from the members' descriptions.
pub(super) fn keep_upstream_topics(mut view: GroupView, metadata: &Metadata) -> GroupView {
    let upstream = &metadata.upstream_topics;
    for member in &mut view.members {
        member.assigned.retain(|p| upstream.contains(&p.topic));
        member.target.retain(|p| upstream.contains(&p.topic));
        // Kafka shows what its clients subscribe to, even if the topic does not exist.
        if member.details.http {
            member.subscribed.retain(|topic| upstream.contains(topic));
        }
    }
    view
}
