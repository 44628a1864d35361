//! One port with TLS: host names select the broker, and certificates the account at the upstream.

use super::{
    FakeGroups, Setup, plain, setup_with,
    upstream_security::{Dir, broker, trusting},
};
use crate::{
    Accounts, Domain, EntryConfig, Gateway, GatewayConfig,
    codec::messages::*,
    test_upstream::{PASSWORD, SECRET_GROUP, records},
    upstream::{Client, UpstreamConfig},
};
use baton_security::{ClientTls, ClientTlsFiles, Credentials, NodeTls, test_ca::TestCa};
use futures_util::future::BoxFuture;
use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Notify,
    time::sleep,
};

/// Every certificate belongs to this account, until the test notifies of its revocation.
#[derive(Debug)]
struct OneAccount(Credentials, Notify);

impl Accounts for OneAccount {
    fn find(&self, certificate: Option<&[u8]>) -> Result<Option<Credentials>, String> {
        Ok(certificate.map(|_| self.0.clone()))
    }
    fn reload(&self) -> Vec<PathBuf> {
        Vec::new()
    }
    fn revocation<'a>(&'a self, _: Option<&[u8]>, user: Option<&'a str>) -> BoxFuture<'a, String> {
        Box::pin(async move {
            self.1.notified().await;
            user.expect("a bug for clients without an account").into()
        })
    }
}

/// A gateway with one port, in front of an upstream with TLS.
struct OnePort {
    upstream: Setup,
    port: u16,
    dir: Dir,
    config: GatewayConfig,
    accounts: Arc<OneAccount>,
}

/// Starts another gateway for the same upstream. Returns its port.
async fn serve(config: GatewayConfig, upstream: &Setup) -> (Arc<Gateway>, u16) {
    let gateway = Gateway::new(config, Arc::new(FakeGroups));
    gateway.change_upstream(|u| *u = (*upstream.gateway.upstream()).clone());
    gateway.set_live_nodes(&gateway.config.addresses_of([1, 2].into_iter()));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("bound").port();
    tokio::spawn(gateway.clone().accept(listener, None));
    (gateway, port)
}

impl OnePort {
    async fn start(credentials: Option<Credentials>) -> Self {
        let (ca, dir) = (TestCa::new().expect("a CA"), Dir::new());
        let names = ["localhost", "127.0.0.1", "kafka.test", "*.kafka.test"];
        let issued = ca.issue(&names).expect("a certificate");
        let files = ca.write(&dir.0, &issued).expect("written");
        let config = UpstreamConfig { credentials, ..trusting(&dir.0) };
        let upstream = setup_with(config, Some(broker(&ca, &issued)), None).await;
        let accounts = Arc::new(OneAccount(plain("shop", PASSWORD), Notify::new()));
        let config = GatewayConfig {
            nodes: BTreeMap::new(),
            entry: EntryConfig {
                domains: vec![Domain::new("kafka.test", 9092)],
                accounts: Some(accounts.clone()),
            },
            tls: Some(Arc::new(NodeTls::open(files).expect("valid files"))),
            ..upstream.gateway.config.clone()
        };
        let (_, port) = serve(config.clone(), &upstream).await;
        Self { upstream, port, dir, config, accounts }
    }

    /// Connects a client that asks for this host name.
    async fn connect(&self, host: &str, has_certificate: bool) -> Client {
        let path = |name: &str| self.dir.0.join(name);
        let identity = has_certificate.then(|| (path("cert.pem"), path("key.pem")));
        let files = ClientTlsFiles { ca: Some(path("ca.pem")), identity };
        let tls = ClientTls::open(files).expect("valid files");
        let stream = TcpStream::connect(("127.0.0.1", self.port)).await.expect("listening");
        let stream = tls.connect(stream, &format!("{host}:{}", self.port)).await;
        Client::over(Box::new(stream.expect("a valid certificate")))
    }
}

#[tokio::test]
async fn clients_reach_every_broker_through_one_port() {
    let s = OnePort::start(None).await;
    let mut client = s.connect("kafka.test", false).await;
    let metadata = client.request(&MetadataRequest::default(), 12).await.expect("answered");
    let brokers = metadata.brokers.iter().map(|b| (b.node_id, &*b.host, b.port));
    let nodes = [(1_000_001, "n1.kafka.test", 9092), (1_000_002, "n2.kafka.test", 9092)];
    assert_eq!(brokers.collect::<Vec<_>>(), [&[(1, "b1.kafka.test", 9092)], &nodes[..]].concat());
    let find =
        FindCoordinatorRequest { coordinator_keys: vec!["group".into()], ..Default::default() };
    let found = client.request(&find, 4).await.expect("answered").coordinators;
    assert_eq!((found[0].node_id, &*found[0].host, found[0].port), nodes[0]);
    let cluster = client.request(&DescribeClusterRequest::default(), 0).await.expect("answered");
    assert_eq!(cluster.brokers.len(), 1, "{cluster:?}");

    for (host, id) in [("b1.kafka.test", 1), ("n2.kafka.test", 1_000_002)] {
        let mut client = s.connect(host, false).await;
        let cluster_id = Some("upstream".into());
        let expected = ApiVersionsRequest { cluster_id, node_id: id, ..Default::default() };
        assert_eq!(client.request(&expected, 5).await.expect("answered").error_code, 0, "{host}");
        let fetch = FetchRequest { max_bytes: 100_000, ..Default::default() };
        assert!(client.request(&fetch, 16).await.expect("passed") == records(100_000));
    }
    let mut unknown = s.connect("b9.kafka.test", false).await;
    assert!(unknown.request(&ApiVersionsRequest::default(), 3).await.is_err());
}

#[tokio::test]
async fn the_upstream_decides_what_the_account_of_a_certificate_may_do() {
    let s = OnePort::start(Some(plain("baton", PASSWORD))).await;
    let heartbeat = |group: &str| ConsumerGroupHeartbeatRequest {
        group_id: group.into(),
        ..Default::default()
    };
    let mut client = s.connect("n1.kafka.test", true).await;
    let answer = client.request(&heartbeat("orders"), 1).await.expect("answered");
    assert_eq!((answer.member_id.as_deref(), answer.error_code), (Some("shop"), 0));
    let answer = client.request(&heartbeat(SECRET_GROUP), 1).await.expect("answered");
    assert_eq!(answer.error_code, 30);
    // When the upstream ends the session, Baton logs in again.
    s.upstream.broker.close_connections();
    sleep(Duration::from_millis(100)).await;
    client.request(&MetadataRequest::default(), 12).await.expect("passed");

    let config =
        |user| UpstreamConfig { credentials: Some(plain(user, PASSWORD)), ..Default::default() };
    for has_certificate in [true, false] {
        let mut client = s.connect("n1.kafka.test", has_certificate).await;
        client.log_in("", &config("ann")).await.expect("accepted");
        let answer = client.request(&heartbeat("orders"), 1).await.expect("answered");
        assert_eq!(answer.member_id.as_deref(), Some("ann"), "{has_certificate}");
    }
    let mut without = s.connect("n1.kafka.test", false).await;
    assert!(without.request(&heartbeat("orders"), 1).await.is_err());

    *s.upstream.broker.refused_user.lock().expect("no panic") = Some("shop".into());
    let mut refused = s.connect("b1.kafka.test", true).await;
    assert!(refused.request(&MetadataRequest::default(), 12).await.is_err());
}

/// Only the first node has accounts for certificates, so the answer shows who has served the client.
#[tokio::test]
async fn a_client_reaches_the_node_that_it_has_asked_for() {
    let mut s = OnePort::start(Some(plain("baton", PASSWORD))).await;
    let entry = EntryConfig { accounts: None, ..s.config.entry.clone() };
    let config = GatewayConfig { node: 2, entry, ..s.config.clone() };
    let (other, port) = serve(config, &s.upstream).await;
    let first = std::mem::replace(&mut s.port, port);
    let heartbeat = ConsumerGroupHeartbeatRequest::default();

    let mut client = s.connect("n1.kafka.test", true).await;
    assert!(client.request(&heartbeat, 1).await.is_err(), "the address is not known yet");
    other.relay.set(1, format!("127.0.0.1:{first}"));
    let mut client = s.connect("n1.kafka.test", true).await;
    let answer = client.request(&heartbeat, 1).await.expect("answered");
    assert_eq!(answer.member_id.as_deref(), Some("shop"));
    let mut client = s.connect("n2.kafka.test", true).await;
    assert!(client.request(&heartbeat, 1).await.is_err(), "the second node has no accounts");
}

/// Two nodes on one host have different ports, so the address of the other one is a node's own.
#[tokio::test]
async fn a_node_does_not_relay_to_itself_in_a_loop() {
    let mut s = OnePort::start(Some(plain("baton", PASSWORD))).await;
    let (gateway, port) = serve(s.config.clone(), &s.upstream).await;
    s.port = port;
    gateway.relay.set(2, format!("127.0.0.1:{port}"));
    let mut client = s.connect("n2.kafka.test", true).await;
    assert!(client.request(&ConsumerGroupHeartbeatRequest::default(), 1).await.is_ok());
    assert_eq!(gateway.relay.connections(), 1);
}

#[tokio::test]
async fn a_revoked_account_and_a_panic_close_only_their_connections() {
    thread_local!(static WAS_CAUGHT: std::cell::Cell<bool> = const { std::cell::Cell::new(false) });
    let default = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        WAS_CAUGHT.set(baton_coordinator::panics::is_caught());
        default(panic);
    }));
    let (s, versions) = (OnePort::start(None).await, ApiVersionsRequest::default());
    for has_account in [true, false, true] {
        let mut client = s.connect("n1.kafka.test", has_account).await;
        client.request(&versions, 3).await.expect("answered");
        s.accounts.1.notify_waiters();
        assert!(client.request(&versions, 3).await.is_err());
        assert_eq!(WAS_CAUGHT.take(), !has_account);
    }
}
