//! The budget of requests in progress.

use super::*;
use crate::frames::BUFFERED_FRAME_MAX;
use baton_node::ReadBudget;
use baton_security::RequestBudget;
use baton_testkit::eventually_async;
use std::time::Duration;
use tokio::io::{AsyncReadExt, DuplexStream, duplex};

/// Parks joins permanently, and answers commits with 20 KB.
struct ParkingGroups;
impl GroupService for ParkingGroups {
    fn versions(&self) -> Vec<(i16, RangeInclusive<i16>)> {
        vec![(api::JOIN_GROUP, 0..=9), (api::OFFSET_COMMIT, 2..=10)]
    }
    fn coordinator(&self, _: &str) -> Option<u64> {
        Some(1)
    }
    fn respond(&self, request: GroupRequest) -> GroupFuture<'_> {
        match request.header.key {
            api::JOIN_GROUP => Box::pin(std::future::pending()),
            _ => Box::pin(std::future::ready(Ok(vec![0; 20_000]))),
        }
    }
    fn missing_topics(&self, group: String) -> TopicsFuture<'_> {
        FakeGroups.missing_topics(group)
    }
}

/// A gateway that admits one request per class, and lets one more wait.
fn small_gateway(s: &Setup) -> Arc<Gateway> {
    let config = GatewayConfig { budget: RequestBudget::for_memory(0), ..s.gateway.config.clone() };
    let gateway = Gateway::new(config, Arc::new(ParkingGroups));
    gateway.change_upstream(|upstream| *upstream = (*s.gateway.upstream()).clone());
    gateway
}

/// Sends `bytes` on a new connection, which buffers 4 KiB in each direction.
async fn send(gateway: &Arc<Gateway>, bytes: &[u8]) -> DuplexStream {
    let ((mut client, served), gateway) = (duplex(4 << 10), gateway.clone());
    let host = Ipv4Addr::LOCALHOST.into();
    tokio::spawn(async move { connection::serve(&gateway, served, host, None).await });
    client.write_all(bytes).await.expect("the gateway reads the request");
    client
}

async fn is_answered(mut client: DuplexStream) -> bool {
    timeout(PATIENCE, client.read_i32()).await.expect("a response or the end").is_ok()
}

fn padded_frame(length: usize) -> Vec<u8> {
    let request = &request_frame(&ApiVersionsRequest::default(), 0, 1)[4..];
    [&(length as u32).to_be_bytes(), request, &vec![0; length - request.len()]].concat()
}

#[tokio::test]
async fn a_stalled_frame_makes_way_even_before_authentication() {
    for credentials in [None, Some(plain("baton", PASSWORD))] {
        let (gateway, frame) = (small_gateway(&setup(credentials).await), padded_frame(400_000));
        let stalled = send(&gateway, &frame[..300_000]).await;
        assert!(gateway.config.budget.is_overdrawn());
        assert!(is_answered(send(&gateway, &frame).await).await);
        assert!(!is_answered(stalled).await);
    }
}

#[tokio::test]
async fn a_full_class_delays_neither_other_sizes_nor_passed_frames() {
    let s = setup(None).await;
    let gateway = small_gateway(&s);
    let mut claim = gateway.config.budget.open_claim(1 << 20);
    claim.grow_to(1 << 20).await.expect("the class is empty");
    let passed = request_frame(&produce(1, 1 << 20), 9, 1);
    assert!(is_answered(send(&gateway, &passed).await).await);
    assert!(s.broker.produced.lock().expect("no panic")[0] == passed[4..]);
    for length in [100, 400_000, BUFFERED_FRAME_MAX] {
        assert!(is_answered(send(&gateway, &padded_frame(length)).await).await, "{length}");
    }
    assert!(!is_answered(send(&gateway, &padded_frame(1 << 20)[..6_000]).await).await);
}

#[tokio::test]
async fn a_parked_join_has_no_claim() {
    let s = setup(None).await;
    let gateway = small_gateway(&s);
    let join = JoinGroupRequest { reason: Some("x".repeat(30_000)), ..Default::default() };
    let mut client = send(&gateway, &request_frame(&join, 9, 1)).await;
    eventually_async("the claim is released", async || !gateway.config.budget.is_overdrawn()).await;
    client.write_all(&[0]).await.expect("the connection is open");
}

#[tokio::test]
async fn a_client_that_reads_no_responses_is_not_read_either() {
    let s = setup(None).await;
    let gateway = small_gateway(&s);
    for length in [2_000, 20_000] {
        let commit = OffsetCommitRequest { member_id: "x".repeat(length), ..Default::default() };
        let frame = request_frame(&commit, 8, 1);
        let (mut reader, mut writer) = split(send(&gateway, &frame).await);
        let size = 4 + reader.read_i32().await.expect("a response") as usize;
        let mut writing = tokio::spawn(async move { writer.write_all(&frame.repeat(20)).await });
        assert!(timeout(Duration::from_millis(200), &mut writing).await.is_err());
        assert!(!gateway.config.budget.is_overdrawn());
        reader.read_exact(&mut vec![0; 21 * size - 4]).await.expect("all responses");
    }
}

/// Answers ListGroups with 3 MiB, which use up its read budget.
struct LargeGroups(ReadBudget);
impl GroupService for LargeGroups {
    fn versions(&self) -> Vec<(i16, RangeInclusive<i16>)> {
        vec![(api::LIST_GROUPS, 0..=0)]
    }
    fn coordinator(&self, _: &str) -> Option<u64> {
        Some(1)
    }
    fn respond(&self, _: GroupRequest) -> GroupFuture<'_> {
        Box::pin(std::future::ready(Ok(vec![7; 3 << 20])))
    }
    fn read_budget(&self) -> Option<&ReadBudget> {
        Some(&self.0)
    }
    fn read_size<'a>(&'a self, _: &'a GroupRequest) -> crate::groups::SizeFuture<'a> {
        Box::pin(std::future::ready(Ok(3 << 20)))
    }
}

#[tokio::test]
async fn a_stalled_reader_makes_way_for_one_that_waits() {
    let s = setup(None).await;
    let groups = Arc::new(LargeGroups(ReadBudget::with_share(1)));
    let gateway = Gateway::new(s.gateway.config.clone(), groups);
    gateway.change_upstream(|upstream| *upstream = (*s.gateway.upstream()).clone());
    let frame = request_frame(&ListGroupsRequest::default(), 0, 1);
    let mut stalled = send(&gateway, &frame).await;
    stalled.read_i32().await.expect("the response has begun");
    let (mut waiting, length) = loop {
        let mut client = send(&gateway, &frame).await;
        if let Ok(length) = client.read_i32().await {
            break (client, length as usize);
        }
    };
    let mut response = vec![0; length];
    waiting.read_exact(&mut response).await.expect("the whole response");
    assert!(response[..4] == 1i32.to_be_bytes() && response[4..] == vec![7; 3 << 20]);
    let received = timeout(PATIENCE, stalled.read_to_end(&mut response)).await.expect("the end");
    assert!(received.expect("some bytes") < length);
}

#[tokio::test]
async fn a_search_for_many_coordinators_waits_for_the_read_budget() {
    let s = setup(None).await;
    let budget = ReadBudget::with_share(1);
    let gateway = Gateway::new(s.gateway.config.clone(), Arc::new(LargeGroups(budget.clone())));
    gateway.change_upstream(|upstream| *upstream = (*s.gateway.upstream()).clone());
    let find = |groups| {
        let coordinator_keys = vec!["group".to_string(); groups];
        request_frame(&FindCoordinatorRequest { coordinator_keys, ..Default::default() }, 4, 1)
    };
    let claim = budget.admit(1 << 20).await.expect("a free budget");
    let mut waiting = send(&gateway, &find(1_000)).await;
    assert!(is_answered(send(&gateway, &find(1)).await).await);
    assert!(timeout(Duration::from_millis(200), waiting.read_i32()).await.is_err());
    drop(claim);
    assert!(is_answered(waiting).await);
}
