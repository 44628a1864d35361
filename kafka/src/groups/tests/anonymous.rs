//! Clients that know no nodes, at a node that does not lead their group.

use super::{classic_join, commit_request, start_nodes};
use crate::{
    Gateway, GatewayConfig,
    codec::{Message, RequestHeader, api, messages::*},
    connection,
    entry::EntryConfig,
    frames::{FrameReader, with_length},
    test_upstream::FakeUpstream,
    upstream::{Client, NodeAddress, UpstreamConfig, Watcher},
};
use baton_coordinator::types::{config::Setting, topics::MetaCommand};
use baton_node::Node;
use baton_testkit::eventually_async;
use std::sync::Arc;
use tokio::{
    io::{AsyncWriteExt, duplex},
    net::TcpListener,
};

struct Setup {
    gateway: Arc<Gateway>,
    leader: Node,
    upstream: Arc<FakeUpstream>,
    _leaders_groups: Arc<super::NodeGroups>,
}

pub async fn gateway(groups: Arc<super::NodeGroups>, upstream: &FakeUpstream) -> Arc<Gateway> {
    let address = |port| NodeAddress { host: "baton".into(), port };
    let bootstrap = vec![format!("127.0.0.1:{}", upstream.port)];
    let config = GatewayConfig {
        connections_max: crate::CONNECTIONS_MAX,
        budget: Default::default(),
        admission: Default::default(),
        node: 1,
        listen: "127.0.0.1:0".parse().expect("an address"),
        nodes: [(1, address(9000)), (2, address(9200))].into(),
        entry: EntryConfig::default(),
        upstream: UpstreamConfig { bootstrap, ..Default::default() },
        brokers_file: None,
        tls: None,
        authenticator: None,
    };
    let gateway = Gateway::new(config, groups);
    gateway.set_live_nodes(&gateway.config.nodes);
    assert!(Watcher::new(gateway.clone()).ask().await.is_some());
    gateway
}

impl Setup {
    async fn start() -> Self {
        let (all, upstream) = start_nodes(2, &[]).await;
        let mut all: Vec<_> = all.into_iter().map(Arc::new).collect();
        all.iter().for_each(|groups| groups.serve_other_nodes());
        all.sort_by_key(|groups| groups.node.is_led_elsewhere(&"g".into()));
        let gateway = gateway(all[1].clone(), &upstream).await;
        Self { gateway, leader: all[0].node.clone(), upstream, _leaders_groups: all[0].clone() }
    }

    /// Connects to the listener of a broker, or of the node.
    async fn connect(&self, broker: Option<i32>) -> Client {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let (address, gateway) = (listener.local_addr().expect("bound"), self.gateway.clone());
        tokio::spawn(async move {
            let (stream, peer) = listener.accept().await.expect("a client");
            connection::serve(&gateway, stream, peer.ip(), broker).await
        });
        Client::connect(&address.to_string(), &UpstreamConfig::default()).await.expect("connected")
    }
}

/// Joins the group as its only member. Returns the member id and the generation.
async fn join(client: &mut Client) -> (String, i32) {
    let (session_timeout_ms, rebalance_timeout_ms) = (600_000, 600_000);
    let join = JoinGroupRequest { session_timeout_ms, rebalance_timeout_ms, ..classic_join() };
    let joined = client.request(&join, 3).await.expect("answered");
    assert_eq!(joined.error_code, 0);
    let sync = SyncGroupRequest {
        group_id: "g".into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        ..Default::default()
    };
    assert_eq!(client.request(&sync, 3).await.expect("answered").error_code, 0);
    (joined.member_id, joined.generation_id)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_coordinates_and_lists_the_groups_of_anonymous_clients() {
    let s = Setup::start().await;
    let mut client = s.connect(Some(1)).await;
    let (member, generation) = join(&mut client).await;
    let committed = client.request(&commit_request(&member, generation, 5), 5).await;
    assert_eq!(committed.expect("answered").topics[0].partitions[0].error_code, 0);
    assert_eq!(s.upstream.group().offsets, [(0, 5)].into());
    let is_replicated = async || s.gateway.groups.all_groups().await.is_some_and(|g| !g.is_empty());
    eventually_async("the follower has the group", is_replicated).await;

    for (name, versions, expected) in [
        ("", [8, 2, 2], (1, false, 1)),
        ("", [9, 3, 3], (3, true, 0)),
        ("sarama", [8, 2, 2], (1, false, 1)),
        ("librdkafka", [8, 2, 2], (3, true, 0)),
    ] {
        let mut client = s.connect(Some(1)).await;
        let name = ApiVersionsRequest {
            client_software_name: name.into(),
            client_software_version: "1".into(),
            ..Default::default()
        };
        let version = if name.client_software_name.is_empty() { 2 } else { 3 };
        client.request(&name, version).await.expect("answered");
        let metadata = client.request(&MetadataRequest::default(), versions[0]).await;
        let find = FindCoordinatorRequest { key: "g".into(), ..Default::default() };
        let found = client.request(&find, versions[1]).await.expect("answered");
        let listed = client.request(&ListGroupsRequest::default(), versions[2]).await;
        let seen = (
            metadata.expect("answered").brokers.len(),
            found.node_id != 1,
            listed.expect("answered").groups.iter().filter(|g| g.group_id == "g").count(),
        );
        assert_eq!((found.error_code, seen), (0, expected), "{name:?} {versions:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn aiokafka_sees_the_nodes_without_an_api_versions_request() {
    let s = Setup::start().await;
    let (mut client, served) = duplex(1 << 16);
    let client_id = Some("aiokafka-0.12.0".into());
    let header = RequestHeader { key: api::METADATA, version: 1, correlation_id: 1, client_id };
    let request = with_length(|out| {
        header.write(i16::MAX, out);
        MetadataRequest::default().encode(1, out);
    });
    client.write_all(&request).await.expect("sent");
    let mut client = FrameReader::new(client);
    let response = tokio::select! { biased;
        end = connection::serve(&s.gateway, served, [127, 0, 0, 1].into(), None) => panic!("{end:?}"),
        response = client.frame(1 << 16) => response.expect("answered"),
    };
    assert_eq!(MetadataResponse::decode(&response[4..], 1).expect("valid").brokers.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_learns_that_a_member_has_closed_its_connection_to_another_node() {
    let s = Setup::start().await;
    let settings = [(Setting::DisconnectTimeout, Some(1_000))].into();
    let set = MetaCommand::SetGroupConfig { group: "g".into(), settings };
    s.leader.change_metadata(set).await.expect("set");
    join(&mut s.connect(Some(1)).await).await;
    let is_removed = async || !s.leader.has_kafka_members(&"g".into());
    eventually_async("the member is removed before its session expires", is_removed).await;
}
