//! Answers Metadata requests while the upstream is unreachable, so that members of groups keep their
//! coordinator.

use crate::{
    codec::messages::{MetadataRequest, MetadataResponse, MetadataResponseTopic},
    error_codes::{UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION},
    upstream::Upstream,
};
use baton_node::ITEM_BYTES;
use std::collections::BTreeSet;

/// The estimated size of the response, for the node's read budget.
pub fn estimate_size(request: &MetadataRequest, upstream: &Upstream) -> usize {
    let asked = request.topics.iter().flatten();
    let names: BTreeSet<_> = asked.clone().map(|topic| &topic.name).collect();
    let ids: BTreeSet<_> = asked.map(|topic| topic.topic_id).filter(|id| *id != 0).collect();
    let is_asked = |t: &&MetadataResponseTopic| {
        request.topics.is_none() || names.contains(&t.name) || ids.contains(&t.topic_id)
    };
    let known = upstream.metadata.topics.iter().filter(is_asked);
    (names.len() + ids.len() + known.map(|t| t.partitions.len()).sum::<usize>()) * ITEM_BYTES
}

/// The response from the last answer of the upstream. `None` if there is no answer, or if the client
/// asks for all topics and may not see all of them.
pub fn respond(
    request: &MetadataRequest,
    upstream: &Upstream,
    may_list_all: bool,
) -> Option<MetadataResponse> {
    let known = &upstream.metadata;
    if known.brokers.is_empty() {
        return None;
    }
    // After a restart the brokers may be known, but not the topics.
    if known.topics.is_empty() && request.topics.as_ref().is_none_or(|asked| !asked.is_empty()) {
        return None;
    }
    let mut seen = BTreeSet::new();
    let topics = match &request.topics {
        None if may_list_all => known.topics.clone(),
        None => return None,
        Some(topics) => topics
            .iter()
            .filter(|asked| seen.insert((asked.topic_id, asked.name.clone())))
            .map(|asked| {
                let by_id = asked.topic_id != 0;
                let is_asked = |t: &&MetadataResponseTopic| match by_id {
                    true => t.topic_id == asked.topic_id,
                    false => t.name == asked.name,
                };
                known.topics.iter().find(is_asked).cloned().unwrap_or_else(|| {
                    MetadataResponseTopic {
                        error_code: if by_id {
                            UNKNOWN_TOPIC_ID
                        } else {
                            UNKNOWN_TOPIC_OR_PARTITION
                        },
                        name: asked.name.clone(),
                        topic_id: asked.topic_id,
                        ..Default::default()
                    }
                })
            })
            .collect(),
    };
    Some(MetadataResponse {
        brokers: upstream.advertised.clone(),
        cluster_id: known.cluster_id.clone(),
        controller_id: known.controller_id,
        topics,
        ..Default::default()
    })
}
