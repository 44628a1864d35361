//! OffsetDelete.

use super::{
    describe::is_unknown,
    service::{Caller, NodeGroups, error_code},
};
use crate::{
    codec::messages::{
        OffsetDeleteRequest, OffsetDeleteRequestTopic, OffsetDeleteResponse,
        OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
    },
    error_codes::GROUP_SUBSCRIBED_TO_TOPIC,
};
use baton_coordinator::command::Command;

impl NodeGroups {
    /// Deletes offsets of topics that no member subscribes to, and that the client may read.
    pub(super) async fn offset_delete(
        &self,
        caller: &Caller,
        mut request: OffsetDeleteRequest,
    ) -> OffsetDeleteResponse {
        let refuse = |error_code| OffsetDeleteResponse { error_code, ..Default::default() };
        let is_in_use = GROUP_SUBSCRIBED_TO_TOPIC;
        if let Err(e) = caller.check(&request.group_id) {
            return refuse(e.code());
        }
        if let Err(e) = self.check_upstream_offsets(&request.group_id).await {
            return refuse(e.code());
        }
        let (mut allowed, mut denied) = (Vec::new(), Vec::new());
        for t in request.topics {
            match caller.topic_error(0, &t.name) {
                Some(code) => denied.push(failed(t, code)),
                None => allowed.push(t),
            }
        }
        request.topics = allowed;
        for t in &request.topics {
            let command = Command::DeleteOffsets { topic: t.name.as_str().into() };
            match self.request(&request.group_id, command).await {
                Err(e) if error_code(&e) == is_in_use => {
                    // No offset was deleted.
                    let topics = request.topics.into_iter().map(|t| failed(t, is_in_use));
                    let topics = topics.chain(denied).collect();
                    return OffsetDeleteResponse { topics, ..Default::default() };
                }
                Err(e) if !is_unknown(&e) => return refuse(error_code(&e)),
                Ok(_) | Err(_) => {}
            }
        }
        let deleted = self.lanes.delete_offsets(&request).await;
        let mut response = deleted.unwrap_or_else(|e| refuse(e.code()));
        response.topics.extend(denied);
        response
    }
}

fn failed(topic: OffsetDeleteRequestTopic, error_code: i16) -> OffsetDeleteResponseTopic {
    let partitions = topic
        .partitions
        .into_iter()
        .map(|p| OffsetDeleteResponsePartition { partition_index: p.partition_index, error_code });
    OffsetDeleteResponseTopic { name: topic.name, partitions: partitions.collect() }
}
