//! Share groups (KIP-932), which the upstream coordinates.
//!
//! For clients, a node of Baton is the coordinator of every group. So it sends their requests on,
//! after the listener has checked the rights of the client. Records and acknowledgements pass
//! through the listeners of the brokers.

use super::{
    batches::concurrently,
    lane::LaneError,
    read_sizes::distinct,
    service::{Caller, NodeGroups},
};
use crate::codec::{Request, messages::*};
use futures_util::StreamExt;

impl NodeGroups {
    async fn ask_share_coordinator<R: Request>(
        &self,
        caller: &Caller,
        group: &str,
        request: &R,
    ) -> Result<R::Response, LaneError> {
        caller.check(group)?;
        self.lanes.pass_to_upstream(group, request, caller.version, &caller.client_id).await
    }

    pub(super) async fn share_group_heartbeat(
        &self,
        caller: &Caller,
        heartbeat: ShareGroupHeartbeatRequest,
    ) -> ShareGroupHeartbeatResponse {
        let refuse = |error_code, message: String| ShareGroupHeartbeatResponse {
            error_code,
            error_message: Some(message),
            ..Default::default()
        };
        if let Some(code) = caller.denied.topics.values().next() {
            return refuse(*code, "the client may not describe a subscribed topic".into());
        }
        let response = self.ask_share_coordinator(caller, &heartbeat.group_id, &heartbeat).await;
        response.unwrap_or_else(|e| refuse(e.code(), e.to_string()))
    }

    pub(super) async fn share_group_describe(
        &self,
        caller: &Caller,
        request: ShareGroupDescribeRequest,
    ) -> ShareGroupDescribeResponse {
        let describe = |group_id: String| async move {
            let describe = ShareGroupDescribeRequest {
                group_ids: vec![group_id.clone()],
                ..Default::default()
            };
            match self.ask_share_coordinator(caller, &group_id, &describe).await {
                Ok(described) => described.groups,
                Err(e) => vec![ShareGroupDescribeResponseDescribedGroup {
                    group_id,
                    error_code: e.code(),
                    error_message: Some(e.to_string()),
                    ..Default::default()
                }],
            }
        };
        let groups = concurrently(distinct(request.group_ids), describe).concat().await;
        ShareGroupDescribeResponse { groups, ..Default::default() }
    }

    pub(super) async fn describe_share_group_offsets(
        &self,
        caller: &Caller,
        request: DescribeShareGroupOffsetsRequest,
    ) -> DescribeShareGroupOffsetsResponse {
        let describe = |group: DescribeShareGroupOffsetsRequestGroup| async move {
            let group_id = group.group_id.clone();
            let describe = DescribeShareGroupOffsetsRequest { groups: vec![group] };
            match self.ask_share_coordinator(caller, &group_id, &describe).await {
                Ok(described) => described.groups,
                Err(e) => vec![DescribeShareGroupOffsetsResponseGroup {
                    group_id,
                    error_code: e.code(),
                    error_message: Some(e.to_string()),
                    ..Default::default()
                }],
            }
        };
        let groups = concurrently(request.groups, describe).concat().await;
        DescribeShareGroupOffsetsResponse { groups, ..Default::default() }
    }

    pub(super) async fn alter_share_group_offsets(
        &self,
        caller: &Caller,
        mut request: AlterShareGroupOffsetsRequest,
    ) -> AlterShareGroupOffsetsResponse {
        let mut denied = Vec::new();
        request.topics.retain(|t| {
            let Some(error_code) = caller.topic_error(0, &t.topic_name) else { return true };
            let partitions = t.partitions.iter().map(|p| AlterShareGroupOffsetsResponsePartition {
                partition_index: p.partition_index,
                error_code,
                ..Default::default()
            });
            denied.push(AlterShareGroupOffsetsResponseTopic {
                topic_name: t.topic_name.clone(),
                partitions: partitions.collect(),
                ..Default::default()
            });
            false
        });
        let result = self.ask_share_coordinator(caller, &request.group_id, &request).await;
        let mut response = result.unwrap_or_else(|e| AlterShareGroupOffsetsResponse {
            error_code: e.code(),
            error_message: Some(e.to_string()),
            ..Default::default()
        });
        response.responses.extend(denied);
        response
    }

    pub(super) async fn delete_share_group_offsets(
        &self,
        caller: &Caller,
        mut request: DeleteShareGroupOffsetsRequest,
    ) -> DeleteShareGroupOffsetsResponse {
        let mut denied = Vec::new();
        request.topics.retain(|t| {
            let Some(error_code) = caller.topic_error(0, &t.topic_name) else { return true };
            denied.push(DeleteShareGroupOffsetsResponseTopic {
                topic_name: t.topic_name.clone(),
                error_code,
                ..Default::default()
            });
            false
        });
        let result = self.ask_share_coordinator(caller, &request.group_id, &request).await;
        let mut response = result.unwrap_or_else(|e| DeleteShareGroupOffsetsResponse {
            error_code: e.code(),
            error_message: Some(e.to_string()),
            ..Default::default()
        });
        response.responses.extend(denied);
        response
    }
}
