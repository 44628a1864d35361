//! Connections that the upstream closes while no response is due.

use super::{connect, produce, request_frame, setup};
use crate::{
    codec::messages::{ConsumerGroupHeartbeatRequest, MetadataRequest},
    frames::ConnectionError,
    upstream::{Client, UpstreamConfig},
};
use baton_testkit::eventually_async;
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::sleep,
};

/// After a Produce request without a response, this is the only sign that records are lost.
#[tokio::test]
async fn the_connection_to_a_broker_ends_with_that_to_the_upstream() {
    let mut s = setup(None).await;
    for (n, address) in [&s.broker_address, &s.address].into_iter().enumerate() {
        let mut client = TcpStream::connect(address).await.expect("listening");
        let frame = request_frame(&produce(0, 10), 9, 1);
        client.write_all(&frame).await.expect("connected");
        let has_arrived = async || s.broker.produced.lock().expect("no panic").len() > n;
        eventually_async("the records arrive", has_arrived).await;
        s.broker.close_connections();
        assert_eq!(client.read(&mut [0; 1]).await.expect("closed"), 0);
        let end = s.ended.recv().await.expect("a connection has ended");
        assert!(matches!(end, Err(ConnectionError::Closed(_))), "{end:?}");
    }
}

/// Members use this connection.
#[tokio::test]
async fn the_connection_to_a_node_goes_on_without_the_upstream() {
    let s = setup(None).await;
    let mut client = connect(&s, None).await.expect("listening");
    for _ in 0..3 {
        client.request(&MetadataRequest::default(), 12).await.expect("passed");

        s.broker.close_connections();
        sleep(Duration::from_millis(20)).await;
        client.request(&ConsumerGroupHeartbeatRequest::default(), 1).await.expect("answered");
    }
}

#[tokio::test]
async fn baton_notices_that_its_own_connection_is_closed() {
    let s = setup(None).await;
    let address = format!("127.0.0.1:{}", s.broker.port);
    let mut client =
        Client::connect(&address, &UpstreamConfig::default()).await.expect("listening");
    client.request(&MetadataRequest::default(), 12).await.expect("answered");
    assert!(client.is_open());

    s.broker.close_connections();
    eventually_async("the connection is closed", async || !client.is_open()).await;
}
