//! Every offered version of every passed request does what it does at the upstream.

use super::{Setup, connect, plain, produce, setup, setup_with};
use crate::{
    codec::{Message, RequestHeader, api, encode, messages::*, write_response_header},
    frames::{FRAME_MAX, FrameReader, with_length},
    test_upstream::PASSWORD,
    upstream::{UpstreamConfig, Watcher},
};
use tokio::{io::AsyncWriteExt, net::TcpStream};

/// What Kafka 3.6 offers to clients: key, first and last version.
#[rustfmt::skip]
const KAFKA_3_6: [(i16, i16, i16); 45] = [
    (0, 0, 9), (1, 0, 15), (2, 0, 8), (3, 0, 12), (8, 0, 8), (9, 0, 8), (10, 0, 4), (11, 0, 9),
    (12, 0, 4), (13, 0, 5), (14, 0, 5), (15, 0, 5), (16, 0, 4), (17, 0, 1), (18, 0, 3), (19, 0, 7),
    (20, 0, 6), (21, 0, 2), (22, 0, 4), (23, 0, 4), (24, 0, 4), (25, 0, 3), (26, 0, 3), (28, 0, 3),
    (29, 0, 3), (30, 0, 3), (31, 0, 3), (32, 0, 4), (33, 0, 2), (34, 0, 2), (35, 0, 4), (36, 0, 2),
    (37, 0, 3), (42, 0, 2), (43, 0, 2), (44, 0, 1), (45, 0, 0), (46, 0, 0), (47, 0, 0), (48, 0, 1),
    (49, 0, 1), (55, 0, 1), (60, 0, 0), (65, 0, 0), (66, 0, 0),
];

/// Sends requests on a new connection and returns the first response.
async fn call(address: &str, frames: &[Vec<u8>]) -> Vec<u8> {
    let mut stream = TcpStream::connect(address).await.expect("listening");
    stream.write_all(&frames.concat()).await.expect("connected");
    FrameReader::new(stream).frame(FRAME_MAX).await.expect("a response")
}

fn frame(key: i16, version: i16, body: &[u8]) -> Vec<u8> {
    let client_id = Some("old".into());
    with_length(|out| {
        RequestHeader { key, version, correlation_id: 5, client_id }
            .write(first_flexible(key), out);
        out.extend_from_slice(body);
    })
}

/// Produce as its first versions have it: without a transactional id.
fn produce_body(version: i16, acks: i16, timeout_ms: i32) -> Vec<u8> {
    if version >= 3 {
        return encode(&ProduceRequest { timeout_ms, ..produce(acks, 10) }, version);
    }
    [&acks.to_be_bytes()[..], &timeout_ms.to_be_bytes(), &1_i32.to_be_bytes(), b"\0\x06orders"]
        .concat()
}

fn body(key: i16, version: i16) -> Vec<u8> {
    match key {
        api::FETCH if version >= 4 => {
            encode(&FetchRequest { max_bytes: 50, ..Default::default() }, version)
        }
        api::METADATA => encode(&MetadataRequest::default(), version),
        api::DESCRIBE_CLUSTER => encode(&DescribeClusterRequest::default(), version),
        // Baton does not read others. The first byte stands for the tagged fields of the header.
        _ => vec![0, key as u8, version as u8, 1, 2, 3],
    }
}

/// The response without the brokers, whose addresses differ.
fn without_brokers(key: i16, version: i16, response: Vec<u8>) -> Vec<u8> {
    let mut out = Vec::new();
    write_response_header(key, version, first_flexible(key), 5, &mut out);
    let body = &response[out.len()..];
    match key {
        api::METADATA => {
            let mut r = MetadataResponse::decode(body, version).expect("valid");
            assert_eq!(r.brokers[0].node_id, 1);
            r.brokers.clear();
            r.encode(version, &mut out);
        }
        api::DESCRIBE_CLUSTER => {
            let mut r = DescribeClusterResponse::decode(body, version).expect("valid");
            r.brokers.clear();
            r.encode(version, &mut out);
        }
        _ => return response,
    }
    out
}

async fn old_setup() -> Setup {
    let mut s = setup(None).await;
    *s.broker.offered.lock().expect("no panic") = KAFKA_3_6.into();
    s.watcher = Watcher::new(s.gateway.clone());
    assert!(s.watcher.ask().await.is_some());
    s
}

#[tokio::test]
async fn each_version_has_the_answer_of_the_upstream() {
    let s = old_setup().await;
    let upstream = format!("127.0.0.1:{}", s.broker.port);
    let mut client = connect(&s, None).await.expect("listening");
    let offered = client.request(&ApiVersionsRequest::default(), 3).await.expect("answered");
    let versions = |key| KAFKA_3_6.iter().find(|k| k.0 == key).map(|k| k.1..=k.2);
    let mut compared = 0;
    for k in &offered.api_keys {
        // A real node answers all requests to groups.
        if (api::OFFSET_COMMIT..=api::LIST_GROUPS).contains(&k.api_key)
            || k.api_key == api::OFFSET_DELETE
        {
            continue;
        }
        let own =
            [api::API_VERSIONS, api::FIND_COORDINATOR, api::SASL_HANDSHAKE, api::SASL_AUTHENTICATE];
        if own.contains(&k.api_key) || s.gateway.answered(k.api_key).is_some() {
            continue;
        }
        assert_eq!(Some(k.min_version..=k.max_version), versions(k.api_key), "API {}", k.api_key);
        for version in k.min_version..=k.max_version {
            let request = match k.api_key {
                api::PRODUCE => frame(api::PRODUCE, version, &produce_body(version, 1, 100)),
                key => frame(key, version, &body(key, version)),
            };
            let direct = call(&upstream, std::slice::from_ref(&request)).await;
            let direct = without_brokers(k.api_key, version, direct);
            for address in [&s.broker_address, &s.address] {
                let passed = call(address, std::slice::from_ref(&request)).await;
                let own = matches!(k.api_key, api::DESCRIBE_LOG_DIRS | api::LIST_TRANSACTIONS);
                if !own || *address == s.broker_address {
                    let passed = without_brokers(k.api_key, version, passed);
                    assert_eq!(passed, direct, "API {} version {version}", k.api_key);
                }
                compared += 1;
            }
        }
    }
    assert!(compared > 150, "only {compared} requests were compared");
}

#[tokio::test]
async fn share_groups_are_offered_if_the_upstream_has_them() {
    let mut s = setup(None).await;
    let share = [(76, 1, 1), (78, 0, 2), (79, 1, 9), (84, 0, 0), (90, 0, 1)];
    s.broker.offered.lock().expect("no panic").extend([(3, 0, 12)].iter().chain(&share));
    s.watcher = Watcher::new(s.gateway.clone());
    assert!(s.watcher.ask().await.is_some());
    let mut client = connect(&s, None).await.expect("listening");
    let offered = client.request(&ApiVersionsRequest::default(), 3).await.expect("answered");
    let keys = offered.api_keys.iter().filter(|k| (76..88).contains(&k.api_key) || k.api_key > 89);
    let keys: Vec<_> = keys.map(|k| (k.api_key, k.min_version, k.max_version)).collect();
    assert_eq!(keys, [(76, 1, 1), (78, 1, 2), (79, 1, 2), (90, 0, 1)]);
}

/// Without a response, the next one belongs to the next request.
#[tokio::test]
async fn produce_has_a_response_unless_acks_is_0() {
    let s = old_setup().await;
    for version in 0..=9 {
        for (acks, timeout_ms) in [(1, 100), (-1, 100), (-1, 30_000), (1, 0), (0, 0), (0, 30_000)] {
            let mut first = frame(api::PRODUCE, version, &produce_body(version, acks, timeout_ms));
            first[8..12].copy_from_slice(&7_i32.to_be_bytes());
            let next = frame(api::METADATA, 1, &body(api::METADATA, 1));
            let response = call(&s.broker_address, &[first, next]).await;
            let expected: i32 = if acks == 0 { 5 } else { 7 };
            assert_eq!(response[..4], expected.to_be_bytes(), "{version} {acks} {timeout_ms}");
        }
    }
}

/// The messages after SaslHandshake 0 have no headers.
#[tokio::test]
async fn old_clients_can_authenticate() {
    let account =
        UpstreamConfig { credentials: Some(plain("baton", PASSWORD)), ..Default::default() };
    let s = setup_with(account, None, None).await;
    for (password, is_accepted) in [(PASSWORD, true), ("wrong", false)] {
        let mut stream = TcpStream::connect(&s.address).await.expect("listening");
        let mut mechanism = Vec::new();
        SaslHandshakeRequest { mechanism: "PLAIN".into() }.encode(0, &mut mechanism);
        let handshake = frame(api::SASL_HANDSHAKE, 0, &mechanism);
        stream.write_all(&handshake).await.expect("connected");
        let (reader, mut writer) = tokio::io::split(stream);
        let mut reader = FrameReader::new(reader);
        let answer = reader.frame(FRAME_MAX).await.expect("an answer");
        assert_eq!(answer[4..6], [0, 0]);
        let token = with_length(|out| out.extend(format!("\0ann\0{password}").bytes()));
        writer.write_all(&token).await.expect("connected");
        let answer = reader.frame(FRAME_MAX).await;
        assert_eq!(answer.is_ok(), is_accepted);
        if is_accepted {
            let heartbeat = encode(&ConsumerGroupHeartbeatRequest::default(), 1);
            let request = frame(api::CONSUMER_GROUP_HEARTBEAT, 1, &heartbeat);
            writer.write_all(&request).await.expect("connected");
            let answer = reader.frame(FRAME_MAX).await.expect("an answer");
            let answer = ConsumerGroupHeartbeatResponse::decode(&answer[5..], 1).expect("valid");
            assert_eq!(answer.member_id.as_deref(), Some("ann"));
        }
    }
}
