//! How clients find their coordinators while node 2 is away.

use super::{Setup, connect, request_frame, setup, setup_for};
use crate::{
    codec::{
        RequestHeader, api,
        messages::{ApiVersionsRequest, FindCoordinatorRequest, MetadataRequest},
    },
    error_codes::{COORDINATOR_NOT_AVAILABLE, NONE},
    find_coordinator::GROUP,
    frames::{FRAME_MAX, FrameReader, with_length},
    groups::UpstreamGroups,
    upstream::{Client, UpstreamConfig},
};
use baton_testkit::eventually_async;
use std::{sync::Arc, time::Duration};
use tokio::{io::AsyncWriteExt, net::TcpStream};

const TRANSACTION: i8 = 1;
const BROKER: (i16, i32) = (NONE, 1);

async fn connect_as(s: &Setup, name: &str) -> Client {
    let mut client = connect(s, None).await.expect("connected");
    let versions = ApiVersionsRequest { client_software_name: name.into(), ..Default::default() };
    client.request(&versions, 3).await.expect("a response");
    client
}

/// Connects and sends requests without bodies, which the gateway passes on unread.
async fn send_empty_requests(s: &Setup, name: &str, keys: &[i16]) -> Client {
    // Makes the upstream echo the requests that it does not know.
    *s.broker.offered.lock().expect("no panic") = vec![(api::PRODUCE, 0, 9)];
    let mut stream = TcpStream::connect(&s.address).await.expect("listening");
    let versions = ApiVersionsRequest { client_software_name: name.into(), ..Default::default() };
    let mut frames = vec![request_frame(&versions, 3, 0)];
    for &key in keys {
        let header = RequestHeader { key, version: 0, correlation_id: 0, client_id: None };
        frames.push(with_length(|out| header.write(i16::MAX, out)));
    }
    for frame in frames {
        stream.write_all(&frame).await.expect("connected");
        FrameReader::new(&mut stream).frame(FRAME_MAX).await.expect("a response");
    }
    Client::over(Box::new(stream))
}

/// Returns the error code and the coordinator's id.
async fn find(client: &mut Client, key_type: i8, version: i16) -> (i16, i32) {
    let request =
        FindCoordinatorRequest { key: "k".into(), key_type, coordinator_keys: vec!["k".into()] };
    let found = client.request(&request, version).await.expect("a response");
    match found.coordinators.first() {
        Some(coordinator) => (coordinator.error_code, coordinator.node_id),
        None => (found.error_code, found.node_id),
    }
}

#[tokio::test]
async fn librdkafka_has_to_forget_its_transaction_coordinator() {
    let s = setup(None).await;
    for (name, version) in [("", 2), ("sarama", 2), ("kafka-python", 2), ("other", 3)] {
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
async fn franz_go_gets_one_reset_while_a_node_is_away() {
    for (key_type, version) in [(GROUP, 3), (GROUP, 6), (TRANSACTION, 3), (TRANSACTION, 6)] {
        let s = setup_for(Arc::new(UpstreamGroups), UpstreamConfig::default(), None, None).await;
        let ask = async |version| find(&mut connect_as(&s, "kgo").await, key_type, version).await;
        let survivors = s.gateway.upstream().nodes().clone();
        s.gateway.set_live_nodes(&s.gateway.config.nodes);
        assert_eq!(ask(3).await, BROKER);
        s.gateway.set_live_nodes(&survivors);
        assert_eq!([ask(version).await, ask(3).await], [(NONE, i32::MAX), BROKER]);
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

#[tokio::test]
async fn only_a_silent_librdkafka_producer_is_disconnected_and_only_after_a_loss() {
    let s = setup(None).await;
    let transaction = [api::ADD_OFFSETS_TO_TXN, api::ADD_PARTITIONS_TO_TXN, api::END_TXN];
    let mut other = send_empty_requests(&s, "sarama", &transaction[..2]).await;
    let mut active = send_empty_requests(&s, "librdkafka", &transaction).await;
    let mut silent = send_empty_requests(&s, "librdkafka", &transaction[..2]).await;
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    assert!(silent.is_open());

    let survivors = s.gateway.upstream().nodes().clone();
    s.gateway.set_live_nodes(&s.gateway.config.nodes);
    s.gateway.set_live_nodes(&survivors);
    eventually_async("the silent producer is disconnected", async || !silent.is_open()).await;
    assert!(other.is_open() && active.is_open());
}

#[tokio::test]
async fn a_lost_node_lingers_in_the_metadata_of_unrecognized_clients() {
    let s = setup(None).await;
    let listed = async |name| {
        let mut client = connect_as(&s, name).await;
        let metadata = client.request(&MetadataRequest::default(), 12).await.expect("a response");
        Vec::from_iter(metadata.brokers.iter().map(|b| format!("{}={}", b.node_id, b.host)))
    };
    let survivors = s.gateway.upstream().nodes().clone();
    for name in ["", "platformatic-kafka"] {
        s.gateway.set_live_nodes(&s.gateway.config.nodes);
        assert_eq!(listed(name).await, ["1=away", "1000001=baton", "1000002=away"]);
        s.gateway.set_live_nodes(&survivors);
        assert_eq!(listed(name).await, ["1=baton", "1000001=baton", "1000002=away"]);
    }
    for name in ["librdkafka", "sarama"] {
        assert_eq!(listed(name).await, ["1=baton", "1000001=baton"]);
    }
    eventually_async("the node is left out", async || listed("").await.len() == 2).await;
}
