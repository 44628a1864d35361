//! FindCoordinator while node 2 is away.

use super::{Setup, connect, setup, setup_for};
use crate::{
    codec::messages::{ApiVersionsRequest, FindCoordinatorRequest},
    error_codes::{COORDINATOR_NOT_AVAILABLE, NONE},
    find_coordinator::GROUP,
    groups::UpstreamGroups,
    upstream::{Client, UpstreamConfig},
};
use baton_testkit::eventually_async;
use std::sync::Arc;

const TRANSACTION: i8 = 1;
const BROKER: (i16, i32) = (NONE, 1);

async fn connect_as(s: &Setup, name: &str) -> Client {
    let mut client = connect(s, None).await.expect("connected");
    let versions = ApiVersionsRequest { client_software_name: name.into(), ..Default::default() };
    client.request(&versions, 3).await.expect("a response");
    client
}

/// Returns the error code and the coordinator's id.
async fn find(client: &mut Client, key_type: i8, version: i16) -> (i16, i32) {
    let request = FindCoordinatorRequest { key: "k".into(), key_type, ..Default::default() };
    let found = client.request(&request, version).await.expect("a response");
    (found.error_code, found.node_id)
}

#[tokio::test]
async fn only_librdkafka_has_to_forget_its_transaction_coordinator() {
    let s = setup(None).await;
    for (name, version) in [("", 2), ("sarama", 2), ("kafka-python", 2), ("kgo", 2), ("other", 3)] {
        let mut client = connect_as(&s, name).await;
        assert_eq!(find(&mut client, TRANSACTION, version).await, BROKER, "{name}");
    }
    let survivors = s.gateway.upstream().nodes().clone();
    for name in ["librdkafka", "renamed"] {
        let mut client = connect_as(&s, name).await;
        s.gateway.set_live_nodes(&s.gateway.config.nodes);
        assert_eq!(find(&mut client, TRANSACTION, 2).await, BROKER);
        s.gateway.set_live_nodes(&survivors);
        assert_eq!(find(&mut client, GROUP, 2).await, (NONE, 1_000_001));
        assert_eq!(find(&mut client, TRANSACTION, 2).await, (NONE, i32::MAX));
        eventually_async("a retry on any connection finds the broker", async || {
            find(&mut connect_as(&s, name).await, TRANSACTION, 2).await == BROKER
        })
        .await;
    }
}

#[tokio::test]
async fn each_member_has_to_forget_a_group_coordinator_that_is_a_broker() {
    let s = setup_for(Arc::new(UpstreamGroups), UpstreamConfig::default(), None, None).await;
    for _ in 0..2 {
        let mut member = connect_as(&s, "librdkafka").await;
        assert_eq!(find(&mut member, GROUP, 2).await, (COORDINATOR_NOT_AVAILABLE, -1));
        eventually_async("a retry finds the broker", async || {
            find(&mut member, GROUP, 2).await == BROKER
        })
        .await;
    }
}
