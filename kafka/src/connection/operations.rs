//! The operations that a client may perform on a group, in its description (KIP-430).

use super::{Requests, rights::Right};
use crate::{
    codec::{Message, RequestHeader, api, encode, messages::*},
    error_codes::NONE,
    frames::ConnectionError,
    versions::supports,
};
use tokio::io::AsyncRead;

/// The bits of Kafka's ACL operations for each right on a group, and for the group's settings,
/// which the right includes.
const OPERATIONS: [(Right, i32, i32); 3] = [
    (Right::Read, 1 << 3, 0),
    (Right::Delete, 1 << 6, 1 << 11),
    (Right::Describe, 1 << 8, 1 << 10),
];

impl<R: AsyncRead + Unpin> Requests<'_, R> {
    /// Adds the authorized operations to descriptions of groups, if the request asks for them.
    pub(super) async fn add_operations(
        &mut self,
        header: &RequestHeader,
        request: &[u8],
        response: Vec<u8>,
    ) -> Result<Vec<u8>, ConnectionError> {
        let version = header.version;
        macro_rules! add {
            ($request:ty, $response:ty) => {{
                if !<$request>::decode(request, version)?.include_authorized_operations {
                    return Ok(response);
                }
                let mut described = <$response>::decode(&response, version)?;
                let mut found: Vec<_> =
                    described.groups.iter_mut().filter(|g| g.error_code == NONE).collect();
                let names = found.iter().map(|g| g.group_id.clone()).collect();
                let operations = self.operations(names).await?;
                for (group, operations) in found.iter_mut().zip(operations) {
                    group.authorized_operations = operations;
                }
                Ok(encode(&described, version))
            }};
        }
        match header.key {
            api::DESCRIBE_GROUPS => add!(DescribeGroupsRequest, DescribeGroupsResponse),
            api::CONSUMER_GROUP_DESCRIBE => {
                add!(ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse)
            }
            api::SHARE_GROUP_DESCRIBE => {
                add!(ShareGroupDescribeRequest, ShareGroupDescribeResponse)
            }
            api::STREAMS_GROUP_DESCRIBE => {
                add!(StreamsGroupDescribeRequest, StreamsGroupDescribeResponse)
            }
            _ => Ok(response),
        }
    }

    async fn operations(&mut self, groups: Vec<String>) -> Result<Vec<i32>, ConnectionError> {
        let rights = |group: &String| OPERATIONS.map(|(right, ..)| (right, group.clone()));
        let needed = groups.iter().flat_map(rights).collect();
        let refused = self.refused(needed).await?;
        // Groups have settings since Kafka 4.0, which also introduced this version.
        let upstream = self.session.gateway.upstream();
        let has_settings = supports::<ConsumerGroupDescribeRequest>(upstream.versions(None), 1);
        let operations = |group: &String| {
            let allowed =
                OPERATIONS.iter().filter(|o| !refused.contains_key(&(o.0, group.clone())));
            allowed.map(|(_, own, settings)| own | if has_settings { *settings } else { 0 }).sum()
        };
        Ok(groups.iter().map(operations).collect())
    }
}
