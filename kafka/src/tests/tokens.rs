//! An API token gives a Kafka user of the same name no way around its limit.

use super::*;
use crate::test_upstream::TOPIC;
use baton_security::{Principal, Role, principal_line};
use std::{collections::BTreeSet, fmt::Debug};

/// The resource type of a group.
const GROUP: i8 = 32;

/// A message with these fields, and the defaults for the others.
macro_rules! with {
    ($message:ident $(, $field:ident: $value:expr)*) => {{
        #[allow(clippy::needless_update)]
        let message = $message { $($field: $value.into(),)* ..Default::default() };
        message
    }};
}

struct Sweep {
    client: Client,
    /// The group requests that have not been sent yet.
    left: BTreeSet<i16>,
}

impl Sweep {
    async fn send<R: Request<Response: Debug>>(&mut self, request: R) -> String {
        self.left.remove(&R::KEY);
        // The newest commits need topic ids, which differ between this node and its upstream.
        let is_commit = matches!(R::KEY, api::OFFSET_COMMIT | api::TXN_OFFSET_COMMIT);
        let version = R::VERSIONS.end() - i16::from(is_commit);
        format!("{:?}", self.client.request(&request, version).await.expect("answered"))
    }

    async fn expect_refusal<R: Request<Response: Debug>>(&mut self, request: R) {
        let response = self.send(request).await;
        assert!(response.contains("error_code: 30"), "{response}");
    }

    async fn find_in_lists(&mut self, group: &str) -> [bool; 2] {
        let configs = with!(ListConfigResourcesRequest, resource_types: [GROUP]);
        [self.send(with!(ListGroupsRequest)).await, self.send(configs).await]
            .map(|list| list.contains(group))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_group_request_shows_or_changes_another_group() {
    let shop = Principal::new("shop", Role::Member, "shop-".parse().expect("a prefix"));
    let shop = shop.expect("valid").limit_reads().expect("it has a prefix");
    let roles = rights::authenticator(&(principal_line(&shop, PASSWORD) + "root admin * kafka"));
    let (groups, _upstream) = crate::groups::tests::start().await;
    let all: BTreeSet<i16> = groups.versions().into_iter().map(|(key, _)| key).collect();
    let upstream = with!(UpstreamConfig, credentials: plain("baton", PASSWORD));
    let setup = setup_for(Arc::new(groups), upstream, None, Some(roles)).await;
    let login = async |user| Sweep { client: rights::login(&setup, user).await, left: all.clone() };
    let (mut root, mut s, g) = (login("root").await, login("shop").await, "payroll");

    let (name, value) = ("consumer.session.timeout.ms", "55000".to_owned());
    let config = with!(AlterConfigsRequestAlterableConfig, name: name, value: value);
    let resource = with!(AlterConfigsRequestAlterConfigsResource,
        resource_type: GROUP, resource_name: g, configs: [config]);
    let alter = with!(AlterConfigsRequest, resources: [resource]);
    let join =
        ConsumerGroupHeartbeatRequest { group_id: g.into(), ..crate::groups::tests::heartbeat(0) };
    let responses = [root.send(alter.clone()).await, root.send(join.clone()).await];
    assert_eq!(root.find_in_lists(g).await, [true; 2], "{responses:?}");
    assert_eq!(s.find_in_lists(g).await, [false; 2]);

    s.expect_refusal(alter).await;
    s.expect_refusal(join).await;
    s.expect_refusal(with!(JoinGroupRequest, group_id: g)).await;
    s.expect_refusal(with!(SyncGroupRequest, group_id: g)).await;
    s.expect_refusal(with!(HeartbeatRequest, group_id: g)).await;
    s.expect_refusal(with!(LeaveGroupRequest, group_id: g)).await;
    s.expect_refusal(with!(OffsetDeleteRequest, group_id: g)).await;
    s.expect_refusal(with!(ShareGroupHeartbeatRequest, group_id: g)).await;
    s.expect_refusal(with!(StreamsGroupHeartbeatRequest, group_id: g)).await;
    s.expect_refusal(with!(AlterShareGroupOffsetsRequest, group_id: g)).await;
    s.expect_refusal(with!(DeleteShareGroupOffsetsRequest, group_id: g)).await;
    s.expect_refusal(with!(DescribeGroupsRequest, groups: [g.into()])).await;
    s.expect_refusal(with!(DeleteGroupsRequest, groups_names: [g.into()])).await;
    s.expect_refusal(with!(ConsumerGroupDescribeRequest, group_ids: [g.into()])).await;
    s.expect_refusal(with!(ShareGroupDescribeRequest, group_ids: [g.into()])).await;
    s.expect_refusal(with!(StreamsGroupDescribeRequest, group_ids: [g.into()])).await;
    let group = with!(OffsetFetchRequestGroup, group_id: g);
    s.expect_refusal(with!(OffsetFetchRequest, groups: [group])).await;
    let group = with!(DescribeShareGroupOffsetsRequestGroup, group_id: g);
    s.expect_refusal(with!(DescribeShareGroupOffsetsRequest, groups: [group])).await;
    let topic = with!(OffsetCommitRequestTopic, name: TOPIC, partitions: [Default::default()]);
    s.expect_refusal(with!(OffsetCommitRequest, group_id: g, topics: [topic])).await;
    let topic = with!(TxnOffsetCommitRequestTopic, name: TOPIC, partitions: [Default::default()]);
    s.expect_refusal(with!(TxnOffsetCommitRequest, group_id: g, topics: [topic])).await;
    let resource = with!(DescribeConfigsRequestDescribeConfigsResource,
        resource_type: GROUP, resource_name: g);
    s.expect_refusal(with!(DescribeConfigsRequest, resources: [resource])).await;
    let resource = with!(IncrementalAlterConfigsRequestAlterConfigsResource,
        resource_type: GROUP, resource_name: g);
    s.expect_refusal(with!(IncrementalAlterConfigsRequest, resources: [resource])).await;
    assert_eq!(s.left, BTreeSet::new(), "add these to the test");
}
