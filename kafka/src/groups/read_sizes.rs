//! Estimates the sizes of responses, for the node's read budget.

use super::{GroupRequest, batches::concurrently, service::NodeGroups};
use crate::codec::{DecodeError, Message, api, messages::*};
use baton_node::{GroupRead, ITEM_BYTES, MEDIUM_READ_MAX, SMALL_READ_MAX};
use futures_util::StreamExt;
use std::{collections::BTreeSet, pin::pin};

/// How many times longer than its request a response can be, if it has an entry for each partition
/// or resource in the request.
pub const RESPONSE_FACTOR: usize = 16;
/// For a group that only the upstream knows. Its read is counted, but as little as possible.
const UNKNOWN_SIZE: usize = SMALL_READ_MAX + 1;

/// Whether the requests of an API only read.
pub fn is_read(key: i16) -> bool {
    matches!(
        key,
        api::DESCRIBE_GROUPS
            | api::CONSUMER_GROUP_DESCRIBE
            | api::STREAMS_GROUP_DESCRIBE
            | api::SHARE_GROUP_DESCRIBE
            | api::DESCRIBE_SHARE_GROUP_OFFSETS
            | api::OFFSET_FETCH
            | api::LIST_GROUPS
            | api::DESCRIBE_CONFIGS
            | api::LIST_CONFIG_RESOURCES
    )
}

/// Drops the groups that a request names again, which could multiply its response without a limit.
pub(super) fn distinct(mut groups: Vec<String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    groups.retain(|group| seen.insert(group.clone()));
    groups
}

impl NodeGroups {
    pub(super) async fn estimate_read(&self, request: &GroupRequest) -> Result<usize, DecodeError> {
        let (body, version) = (&request.body, request.header.version);
        let mut size = RESPONSE_FACTOR * body.len();
        let mut whole_groups = Vec::new();
        match request.header.key {
            // Decoding a long request would tell no more.
            _ if size > MEDIUM_READ_MAX => {}
            api::DESCRIBE_GROUPS => {
                whole_groups = DescribeGroupsRequest::decode(body, version)?.groups
            }
            api::CONSUMER_GROUP_DESCRIBE => {
                whole_groups = ConsumerGroupDescribeRequest::decode(body, version)?.group_ids
            }
            api::STREAMS_GROUP_DESCRIBE => {
                whole_groups = StreamsGroupDescribeRequest::decode(body, version)?.group_ids
            }
            api::OFFSET_FETCH => {
                whole_groups = fetched_whole(Message::decode(body, version)?, version)
            }
            api::SHARE_GROUP_DESCRIBE | api::DESCRIBE_SHARE_GROUP_OFFSETS => size += UNKNOWN_SIZE,
            api::LIST_GROUPS => {
                size += (self.node.estimated_groups() + request.upstream_groups.len()) * ITEM_BYTES
            }
            api::LIST_CONFIG_RESOURCES => {
                size += self.node.metadata().group_configs.len() * ITEM_BYTES
            }
            _ => {}
        }
        let size_of = |group: String| self.node.read_size(group.into(), GroupRead::Partitions);
        let mut sizes = pin!(concurrently(whole_groups, size_of));
        while size <= MEDIUM_READ_MAX
            && let Some(known) = sizes.next().await
        {
            size += if known == 0 { UNKNOWN_SIZE } else { known };
        }
        Ok(size)
    }
}

/// The groups of which a request asks for all offsets.
fn fetched_whole(request: OffsetFetchRequest, version: i16) -> Vec<String> {
    if version < 8 {
        return Vec::from_iter(request.topics.is_none().then_some(request.group_id));
    }
    request.groups.into_iter().filter(|g| g.topics.is_none()).map(|g| g.group_id).collect()
}
