//! The gateway between a client and a small upstream, in one process.

mod brokers;
mod budget;
mod closed;
mod configs;
mod lost_node;
mod names;
mod rights;
mod streams;
mod tokens;
mod unconfirmed;
mod upstream_security;
mod versions;

use crate::{
    Gateway, GatewayConfig,
    codec::{Message, Request, RequestHeader, api, messages::*},
    connection,
    entry::EntryConfig,
    frames::{ConnectionError, FRAME_MAX, FrameReader, with_length},
    groups::{GroupFuture, GroupRequest, GroupService, TopicsFuture},
    test_upstream::{FakeUpstream, PASSWORD, records},
    upstream::{Client, NodeAddress, UpstreamConfig, Watcher},
};
use baton_security::{Authenticator, Credentials, Mechanism, NodeTls};
use baton_testkit::{PATIENCE, Rng};
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    ops::RangeInclusive,
    sync::Arc,
};
use tokio::{
    io::{AsyncWriteExt, split},
    net::{TcpListener, TcpStream},
    sync::mpsc::{UnboundedReceiver, unbounded_channel},
    task::JoinHandle,
    time::timeout,
};

/// Answers heartbeats with the name of the principal and all topics, commits and deletions with what
/// is denied, and has offsets of two topics. Streams applications lack internal topics.
struct FakeGroups;
impl GroupService for FakeGroups {
    fn versions(&self) -> Vec<(i16, RangeInclusive<i16>)> {
        vec![
            (api::OFFSET_COMMIT, 2..=10),
            (api::HEARTBEAT, 0..=4),
            (api::DELETE_GROUPS, 0..=2),
            (api::CONSUMER_GROUP_HEARTBEAT, 0..=1),
            (api::OFFSET_FETCH, 1..=10),
            (api::STREAMS_GROUP_HEARTBEAT, 0..=1),
            (api::STREAMS_GROUP_DESCRIBE, 0..=0),
        ]
    }
    fn coordinator(&self, group: &str) -> Option<u64> {
        (group != "unknown").then_some(1)
    }
    fn respond(&self, request: GroupRequest) -> GroupFuture<'_> {
        Box::pin(async move {
            let version = request.header.version;
            let mut body = Vec::new();
            if request.header.key == api::OFFSET_COMMIT {
                let denied = request.denied.topics.iter().chain(&request.denied.names);
                let topics = denied.map(|(name, error_code)| OffsetCommitResponseTopic {
                    name: name.clone(),
                    partitions: vec![OffsetCommitResponsePartition {
                        error_code: *error_code,
                        ..Default::default()
                    }],
                    ..Default::default()
                });
                let response =
                    OffsetCommitResponse { topics: topics.collect(), ..Default::default() };
                response.encode(version, &mut body);
                return Ok(body);
            }
            if request.header.key == api::DELETE_GROUPS {
                let denied = request.denied.names.into_iter();
                let results =
                    denied.map(|(group_id, error_code)| DeleteGroupsResponseDeletableGroupResult {
                        group_id,
                        error_code,
                        ..Default::default()
                    });
                let response =
                    DeleteGroupsResponse { results: results.collect(), ..Default::default() };
                response.encode(version, &mut body);
                return Ok(body);
            }
            if request.header.key == api::OFFSET_FETCH {
                rights::offsets().encode(version, &mut body);
                return Ok(body);
            }
            if request.header.key >= api::STREAMS_GROUP_HEARTBEAT {
                return streams::respond(&request);
            }
            ConsumerGroupHeartbeatRequest::decode(&request.body, version)?;
            let mut denied = request.denied.names.values().chain(request.denied.topics.values());
            let response = ConsumerGroupHeartbeatResponse {
                member_id: request.principal,
                error_code: denied.next().copied().unwrap_or(0),
                assignment: Some(rights::assignment()),
                ..Default::default()
            };
            response.encode(version, &mut body);
            Ok(body)
        })
    }
    fn missing_topics(&self, group: String) -> TopicsFuture<'_> {
        Box::pin(std::future::ready(streams::missing_topics(group)))
    }
}

struct Setup {
    gateway: Arc<Gateway>,
    broker: Arc<FakeUpstream>,
    broker_task: JoinHandle<()>,
    /// The listener of the node.
    address: String,
    /// The listener of the broker.
    broker_address: String,
    watcher: Watcher,
    /// How each connection ended.
    ended: UnboundedReceiver<Result<(), ConnectionError>>,
}

async fn setup(credentials: Option<Credentials>) -> Setup {
    setup_with(UpstreamConfig { credentials, ..Default::default() }, None, None).await
}

/// A gateway whose node has the id 1 and listens on `address`. The broker has the certificate of
/// `tls`.
async fn setup_with(
    upstream: UpstreamConfig,
    tls: Option<NodeTls>,
    authenticator: Option<Arc<Authenticator>>,
) -> Setup {
    setup_for(Arc::new(FakeGroups), upstream, tls, authenticator).await
}

async fn setup_for(
    groups: Arc<dyn GroupService>,
    mut upstream: UpstreamConfig,
    tls: Option<NodeTls>,
    authenticator: Option<Arc<Authenticator>>,
) -> Setup {
    let (broker, broker_task) = FakeUpstream::start(tls).await;
    upstream.bootstrap = vec![format!("localhost:{}", broker.port)];
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let listen = listener.local_addr().expect("bound");
    let node = |id, host: &str| (id, NodeAddress { host: host.into(), port: 9000 });
    let nodes = BTreeMap::from([node(1, "baton"), node(2, "away")]);
    let config = GatewayConfig {
        connections_max: crate::CONNECTIONS_MAX,
        budget: Default::default(),
        admission: Default::default(),
        node: 1,
        listen,
        nodes,
        entry: EntryConfig::default(),
        upstream,
        brokers_file: None,
        tls: None,
        authenticator,
    };
    let gateway = Gateway::new(config, groups);
    gateway.set_live_nodes(&[node(1, "baton")].into());
    let mut watcher = Watcher::new(gateway.clone());
    assert!(watcher.ask().await.is_some());
    let (end, ended) = unbounded_channel();
    let of_broker = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let broker_address = of_broker.local_addr().expect("bound").to_string();
    for (listener, id) in [(listener, None), (of_broker, Some(1))] {
        let (served, end) = (gateway.clone(), end.clone());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (gateway, end) = (served.clone(), end.clone());
                tokio::spawn(async move {
                    let host = IpAddr::V4(Ipv4Addr::LOCALHOST);
                    end.send(connection::serve(&gateway, stream, host, id).await)
                });
            }
        });
    }
    let address = listen.to_string();
    Setup { gateway, broker, broker_task, address, broker_address, watcher, ended }
}

fn plain(user: &str, password: &str) -> Credentials {
    let (user, password) = (user.into(), password.into());
    Credentials { mechanism: Mechanism::Plain, user, password }
}

/// Connects a client to the gateway.
async fn connect(s: &Setup, credentials: Option<Credentials>) -> Result<Client, ConnectionError> {
    Client::connect(&s.address, &UpstreamConfig { credentials, ..Default::default() }).await
}

fn request_frame<R: Request>(request: &R, version: i16, correlation_id: i32) -> Vec<u8> {
    let header = RequestHeader { key: R::KEY, version, correlation_id, client_id: None };
    with_length(|out| {
        header.write(R::FIRST_FLEXIBLE, out);
        request.encode(version, out);
    })
}

fn produce(acks: i16, size: usize) -> ProduceRequest {
    ProduceRequest {
        acks,
        topic_data: vec![ProduceRequestTopicProduceData {
            name: "orders".into(),
            partition_data: vec![ProduceRequestPartitionProduceData {
                index: 0,
                records: Some(vec![1; size]),
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

#[tokio::test]
async fn requests_pass_unchanged_and_responses_keep_their_order() {
    let s = setup(None).await;
    let mut stream = TcpStream::connect(&s.address).await.expect("listening");
    let frames = [
        request_frame(&produce(1, 10), 9, 1),
        request_frame(&produce(0, 200_000), 9, 2),
        request_frame(&ApiVersionsRequest::default(), 3, 3),
        request_frame(&produce(1, 300_000), 11, 4),
        request_frame(&ConsumerGroupHeartbeatRequest::default(), 1, 5),
    ];
    stream.write_all(&frames.concat()).await.expect("connected");
    let mut reader = FrameReader::new(stream);
    for expected in [1, 3, 4, 5] {
        let frame = reader.frame(FRAME_MAX).await.expect("a response");
        assert_eq!(i32::from_be_bytes([frame[0], frame[1], frame[2], frame[3]]), expected);
    }
    let produced = s.broker.produced.lock().expect("no panic");
    let sent = [&frames[0], &frames[1], &frames[3]].map(|f| &f[4..]);
    assert!(produced.iter().eq(sent.iter()), "the upstream has received other bytes");
}

#[tokio::test]
async fn long_responses_arrive_unchanged() {
    let s = setup(None).await;
    let mut client = connect(&s, None).await.expect("listening");
    for max_bytes in [100, 70_000, 3_000_000, 70_000, 100] {
        let request = FetchRequest { max_bytes, ..Default::default() };
        let response = client.request(&request, 16).await.expect("answered");
        assert!(response == records(max_bytes), "other bytes for {max_bytes}");
    }
}

#[tokio::test]
async fn clients_learn_only_addresses_of_baton() {
    let s = setup(None).await;
    let mut client = connect(&s, None).await.expect("listening");
    let metadata = client.request(&MetadataRequest::default(), 12).await.expect("answered");
    let addresses: Vec<_> =
        metadata.brokers.iter().map(|b| (b.node_id, b.host.as_str(), b.port)).collect();
    assert_eq!(addresses, [(1, "baton", 9002), (1_000_001, "baton", 9000)]);
    assert_eq!(metadata.topics[0].topic_id, 7);

    let keys = ["known", "unknown"].map(String::from).into();
    let find = FindCoordinatorRequest { coordinator_keys: keys, ..Default::default() };
    let found = client.request(&find, 4).await.expect("answered").coordinators;
    let result = |i: usize| (found[i].node_id, found[i].port, found[i].error_code);
    assert_eq!((result(0), result(1)), ((1_000_001, 9000, 0), (-1, -1, 15)));
}

#[tokio::test]
async fn api_versions_joins_the_upstream_and_baton() {
    let s = setup(None).await;
    let mut client = connect(&s, None).await.expect("listening");
    let offered = client.request(&ApiVersionsRequest::default(), 3).await.expect("answered");
    let keys: Vec<_> =
        offered.api_keys.iter().map(|k| (k.api_key, k.min_version, k.max_version)).collect();
    assert_eq!(
        keys,
        [
            (0, 3, 11),
            (1, 4, 16),
            (3, 0, 12),
            (8, 2, 10),
            (9, 1, 10),
            (10, 0, 4),
            (11, 0, 9),
            (12, 0, 4),
            (18, 0, 5),
            (42, 0, 2),
            (68, 0, 1),
            (88, 0, 1),
            (89, 0, 0)
        ]
    );
    assert_eq!(offered.finalized_features[0].name, "group.version");

    let ask = |cluster: Option<&str>, node_id| ApiVersionsRequest {
        cluster_id: cluster.map(Into::into),
        node_id,
        ..Default::default()
    };
    for (request, error) in [
        (ask(Some("upstream"), 1_000_001), 0),
        (ask(Some("upstream"), 1), 129),
        (ask(Some("other"), 1_000_001), 129),
        (ask(None, 1_000_001), 42),
    ] {
        let answer = client.request(&request, 5).await.expect("answered");
        assert_eq!(answer.error_code, error, "{request:?}");
    }
    // An unknown version is answered in the form of version 0.
    let header = RequestHeader { key: 18, version: 99, correlation_id: 3, client_id: None };
    let stream = TcpStream::connect(&s.address).await.expect("listening");
    let (reader, mut writer) = split(stream);
    let frame = with_length(|out| header.write(i16::MAX, out));
    writer.write_all(&frame).await.expect("connected");
    let frame = FrameReader::new(reader).frame(FRAME_MAX).await.expect("answered");
    let answer = ApiVersionsResponse::decode(&frame[4..], 0).expect("version 0");
    assert_eq!((answer.error_code, answer.api_keys.len()), (35, 13));
}

#[tokio::test]
async fn group_requests_need_authentication_if_the_upstream_does() {
    let mut s = setup(Some(plain("baton", PASSWORD))).await;
    let heartbeat = ConsumerGroupHeartbeatRequest::default();
    let mut client = connect(&s, None).await.expect("listening");
    assert!(client.request(&heartbeat, 1).await.is_err());
    let end = s.ended.recv().await.expect("a connection has ended");
    assert!(matches!(&end, Err(ConnectionError::Refused(r)) if r.contains("68")), "{end:?}");

    let refused = connect(&s, Some(plain("ann", "wrong"))).await.err().expect("refused");
    assert!(refused.to_string().contains("refuses the user ann"), "{refused}");
    let mut client = connect(&s, Some(plain("ann", PASSWORD))).await.expect("accepted");
    let answer = client.request(&heartbeat, 1).await.expect("answered");
    assert_eq!((answer.member_id.as_deref(), answer.error_code), (Some("ann"), 0));
    let secret = ConsumerGroupHeartbeatRequest { group_id: "secret".into(), ..Default::default() };
    let answer = client.request(&secret, 1).await.expect("answered");
    assert_eq!(answer.error_code, 30, "the upstream knows the rights");
}

#[tokio::test]
async fn groups_and_metadata_are_served_while_the_upstream_is_away() {
    let mut s = setup(None).await;
    s.broker_task.abort();
    assert!((&mut s.broker_task).await.is_err());
    assert!(s.watcher.ask().await.is_none());
    assert!(!s.gateway.upstream().is_reachable());
    let mut client = connect(&s, None).await.expect("listening");
    let topic = |name: &str| MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
    let topics = Some(vec![topic("orders"), topic("other")]);
    let request = MetadataRequest { topics, ..Default::default() };
    let metadata = client.request(&request, 12).await.expect("answered");
    assert_eq!(metadata.brokers.len(), 2);
    assert_eq!(metadata.topics.iter().map(|t| t.error_code).collect::<Vec<_>>(), [0, 3]);
    client.request(&ConsumerGroupHeartbeatRequest::default(), 1).await.expect("answered");
}

#[tokio::test]
async fn clients_can_return_after_the_gateway_has_closed_their_connections() {
    let mut s = setup(None).await;
    let heartbeat = ConsumerGroupHeartbeatRequest::default();
    for _ in 0..2 {
        let mut client = connect(&s, None).await.expect("listening");
        client.request(&heartbeat, 1).await.expect("answered");
        s.gateway.close_connections.notify_waiters();
        assert!(matches!(timeout(PATIENCE, s.ended.recv()).await, Ok(Some(Ok(())))));
        assert!(client.request(&heartbeat, 1).await.is_err());
    }
}

/// A client with invalid requests harms no other client.
#[tokio::test]
async fn random_requests_end_only_their_own_connection() {
    let mut s = setup(None).await;
    let mut good = connect(&s, None).await.expect("listening");
    // Without a first request, the connection would time out on a busy machine.
    good.request(&MetadataRequest::default(), 12).await.expect("answered");
    let mut rng = Rng(1);
    for _ in 0..300 {
        let mut stream = TcpStream::connect(&s.address).await.expect("listening");
        let key = rng.below(80) as i16;
        let frame = with_length(|out| {
            out.extend(key.to_be_bytes());
            out.extend((rng.below(14) as i16).to_be_bytes());
            out.extend((0..rng.below(100)).map(|_| rng.below(6) as u8));
        });
        stream.write_all(&frame).await.expect("connected");
        stream.shutdown().await.expect("connected");
        let end = timeout(PATIENCE, s.ended.recv()).await;
        assert!(end.is_ok(), "a connection stays open after {frame:?}");
    }
    good.request(&MetadataRequest::default(), 12).await.expect("not affected");
}

#[tokio::test]
async fn malformed_requests_end_only_their_own_connection() {
    let mut s = setup(None).await;
    let mut good = connect(&s, None).await.expect("listening");
    let unknown_api = [0, 0, 0, 8, 0, 67, 0, 0, 0, 0, 0, 1];
    let unknown_version = [0, 0, 0, 10, 0, 68, 0, 9, 0, 0, 0, 1, 0xff, 0xff];
    let invalid_heartbeat = [0, 0, 0, 12, 0, 68, 0, 1, 0, 0, 0, 1, 0xff, 0xff, 0, 0x7f];
    for bytes in [
        &b"GET / HTTP/1.1\r\n\r\n"[..],
        &[0x7f, 0xff, 0xff, 0xff],
        &[0xff, 0xff, 0xff, 0xff],
        &[0, 0, 0, 2, 0, 0],
        &unknown_api,
        &unknown_version,
        &invalid_heartbeat,
    ] {
        let mut stream = TcpStream::connect(&s.address).await.expect("listening");
        stream.write_all(bytes).await.expect("connected");
        let end = s.ended.recv().await.expect("a connection has ended");
        assert!(matches!(end, Err(ConnectionError::Refused(_))), "{bytes:?}: {end:?}");
    }
    good.request(&MetadataRequest::default(), 12).await.expect("not affected");
}
