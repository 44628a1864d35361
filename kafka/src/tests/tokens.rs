//! A Kafka user has no way around its prefixes, not even with an API token of the same name.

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
    check_all_requests(&principal_line(&shop.expect("valid"), PASSWORD)).await;
    check_all_requests("shop admin shop- kafka\n").await;
    check_all_requests("* read shop- kafka\n").await;
}

/// `line` limits the user `shop`.
async fn check_all_requests(line: &str) {
    let roles = rights::authenticator(&format!("{line}root admin * kafka"));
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

#[tokio::test]
async fn a_limited_client_uses_no_group_that_the_upstream_coordinates() {
    let roles = rights::authenticator("shop admin shop- kafka\nann member shop- kafka");
    let upstream = with!(UpstreamConfig, credentials: plain("baton", PASSWORD));
    let mut setup =
        setup_for(Arc::new(crate::groups::UpstreamGroups), upstream, None, Some(roles)).await;
    let find = with!(FindCoordinatorRequest, coordinator_keys: ["shop-1".into()]);
    let mut ann = rights::login(&setup, "ann").await;
    assert_eq!(ann.request(&find, 4).await.expect("passed").coordinators[0].error_code, 0);
    ann.request(&with!(ListGroupsRequest), 4).await.expect("passed");

    let mut shop = rights::login(&setup, "shop").await;
    let refused = shop.request(&find, 4).await.expect("answered").coordinators.remove(0);
    assert_eq!(refused.error_code, 30);
    assert!(refused.error_message.is_some_and(|text| text.contains("--upstream-groups")));
    shop.request(&with!(MetadataRequest), 12).await.expect("topics are left to Kafka");
    let transaction = FindCoordinatorRequest { key_type: 1, ..find };
    assert_eq!(shop.request(&transaction, 4).await.expect("passed").coordinators[0].error_code, 0);

    assert!(shop.request(&with!(ListGroupsRequest), 4).await.is_err());
    let resource = with!(DescribeConfigsRequestDescribeConfigsResource, resource_type: GROUP);
    let describe = with!(DescribeConfigsRequest, resources: [resource, Default::default()]);
    assert!(rights::login(&setup, "shop").await.request(&describe, 4).await.is_err());
    for _ in 0..2 {
        let end = setup.ended.recv().await.expect("a connection has ended");
        assert!(matches!(&end, Err(ConnectionError::Refused(r)) if r.contains("shop-")), "{end:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limited_client_changes_no_group_setting_at_the_upstream() {
    let roles = rights::authenticator("shop admin shop- kafka");
    let (groups, _upstream) = crate::groups::tests::start().await;
    let upstream = with!(UpstreamConfig, credentials: plain("baton", PASSWORD));
    let mut setup = setup_for(Arc::new(groups), upstream, None, Some(roles)).await;
    let config = with!(AlterConfigsRequestAlterableConfig, name: "share.isolation.level");
    let resource = with!(AlterConfigsRequestAlterConfigsResource,
        resource_type: GROUP, resource_name: "payroll", configs: [config]);
    let alter = with!(AlterConfigsRequest, resources: [resource]);
    assert!(rights::login(&setup, "shop").await.request(&alter, 2).await.is_err());
    let end = setup.ended.recv().await.expect("a connection has ended");
    assert!(matches!(&end, Err(ConnectionError::Refused(r)) if r.contains("shop-")), "{end:?}");
}
