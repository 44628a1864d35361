mod abandoned;
mod rotation;

use super::frames::{HEADER, MAX_FRAME};
use super::handshake::connect_handshake;
use super::*;
use crate::identity::{IdentityClaim, IdentityVerifier};
use crate::log_writer::LogWriter;
use crate::restore_guard::RestoreGuard;
use crate::{config::RaftConfig, failure::NodeFailure};
use baton_security::{NodeTls, test_ca::TestCa};
use baton_storage::SimDisk;
use baton_storage::wal::{Wal, WalOptions, WalRecord};
use baton_testkit::{PATIENCE, eventually_async, reserve_address};
use tokio::io::AsyncWriteExt;
use tokio::io::duplex;

/// Refuses directory 13 and records all events.
#[derive(Debug, Default)]
struct TestVerifier {
    directory: u128,
    events: Mutex<Vec<String>>,
    reason: String,
}
impl IdentityVerifier for TestVerifier {
    fn claim(&self) -> IdentityClaim {
        IdentityClaim { cluster: 5, directory: self.directory }
    }
    fn verify_claim(&self, _: NodeId, claim: &IdentityClaim) -> Result<(), String> {
        if claim.cluster == 5 && claim.directory == 13 { Err(self.reason.clone()) } else { Ok(()) }
    }
    fn claim_refused(&self, by: NodeId, _: &IdentityClaim, reason: &str) {
        self.events.lock().unwrap().push(format!("{by} refused: {reason}"));
    }
    fn claim_accepted(&self, peer: NodeId) {
        self.events.lock().unwrap().push(format!("accepted {peer}"));
    }
}

struct TestNode {
    own: LocalIdentity,
    verifier: Arc<TestVerifier>,
    writer: LogWriter,
    failure: Arc<NodeFailure>,
}
fn test_node(node: NodeId, secret: &str, directory: u128) -> TestNode {
    let (wal, _) = Wal::open(SimDisk::new(), WalOptions::new(64 << 10, [7; 24])).unwrap();
    let failure = Arc::<NodeFailure>::default();
    let writer = LogWriter::start(wal, 4, failure.clone()).unwrap();
    let mut ident = [0; 24];
    ident[8..].copy_from_slice(&directory.to_be_bytes());
    let verifier = Arc::new(TestVerifier {
        directory,
        reason: "directory 13 is gone".into(),
        ..TestVerifier::default()
    });
    let config = RaftConfig {
        node,
        secret: secret.into(),
        identity: verifier.clone(),
        ..RaftConfig::default()
    };
    TestNode {
        own: LocalIdentity::of(&config, RestoreGuard::new(ident, writer.clone(), failure.clone())),
        verifier,
        writer,
        failure,
    }
}
/// Runs a handshake. `a` connects and addresses node `to`. Returns the result of each side.
async fn handshake(
    a: &TestNode,
    b: &TestNode,
    to: NodeId,
) -> (Result<(), String>, Result<NodeId, String>) {
    let (mut x, mut y) = duplex(4096);
    let connecting = async {
        let r = connect_handshake(&mut x, &a.own, to, &a.own.secret.all()[0]).await;
        drop(x);
        r
    };
    let accepting = async {
        let r = accept_handshake(&mut y, &b.own).await.map(|(peer, _)| peer);
        drop(y);
        r
    };
    let (connected, accepted) = tokio::join!(connecting, accepting);
    (connected.map_err(|e| e.to_string()), accepted.map_err(|e| e.to_string()))
}

#[tokio::test]
async fn nodes_of_one_cluster_accept_each_other() {
    let (a, b) = (
        test_node(0x0102_0304_0506_0708, "secret", 1),
        test_node(0xf0f1_0000_0000_0300, "secret", 2),
    );
    assert_eq!(handshake(&a, &b, 0xf0f1_0000_0000_0300).await, (Ok(()), Ok(0x0102_0304_0506_0708)));
    assert_eq!(handshake(&b, &a, 0x0102_0304_0506_0708).await, (Ok(()), Ok(0xf0f1_0000_0000_0300)));
    assert_eq!(
        *a.verifier.events.lock().unwrap(),
        [format!("accepted {}", 0xf0f1_0000_0000_0300u64)]
    );
}

#[tokio::test]
async fn foreign_nodes_are_refused_with_a_reason() {
    let (a, b) = (test_node(1, "secret", 1), test_node(2, "secret", 2));
    let (connected, accepted) = handshake(&test_node(1, "other", 1), &b, 2).await;
    assert!(
        connected.unwrap_err().contains("the peer refused")
            && accepted.unwrap_err().contains("wrong cluster secret")
    );
    let (connected, accepted) = handshake(&a, &b, 3).await;
    assert!(connected.is_err() && accepted.unwrap_err().contains("addressed another node"));

    // The accepting side refuses a directory, and then the connecting side does.
    let old = test_node(1, "secret", 13);
    let (connected, accepted) = handshake(&old, &b, 2).await;
    assert_eq!(
        (connected, accepted),
        (
            Err("node 2 refused: directory 13 is gone".into()),
            Err("node 1: directory 13 is gone".into())
        )
    );
    assert_eq!(*old.verifier.events.lock().unwrap(), ["2 refused: directory 13 is gone"]);
    let (connected, accepted) = handshake(&a, &test_node(2, "secret", 13), 2).await;
    assert_eq!((connected, accepted), (Err("directory 13 is gone".into()), Ok(1)));
    assert!(a.verifier.events.lock().unwrap().is_empty(), "node 2 was not accepted");

    // A long reason is truncated.
    let mut long = test_node(2, "secret", 2);
    long.verifier =
        Arc::new(TestVerifier { directory: 2, reason: "x".repeat(300), ..TestVerifier::default() });
    let config = RaftConfig {
        node: 2,
        secret: "secret".into(),
        identity: long.verifier.clone(),
        ..RaftConfig::default()
    };
    long.own = LocalIdentity::of(&config, long.own.restore_guard.clone());
    assert_eq!(
        handshake(&old, &long, 2).await.0,
        Err(format!("node 2 refused: {}", "x".repeat(255)))
    );
}

#[tokio::test]
async fn wrong_proof_and_other_protocol_version_are_refused() {
    let a = test_node(1, "secret", 1);
    for (version, why) in [
        (&b"BATPEER2"[..], "another protocol version"),
        (b"BATPEER3", "does not know the cluster secret"),
    ] {
        let (mut x, mut y) = duplex(4096);
        let impostor = async {
            y.write_all(version).await.unwrap();
            y.write_all(&[9; 16]).await.unwrap();
            let mut request = vec![0; 8 + 8 + 8 + 16 + 32 + 32];
            if y.read_exact(&mut request).await.is_ok() {
                // Accepts the claim with an invalid proof.
                y.write_all(&[0; 32 + 2 + 32]).await.unwrap();
            }
        };
        let connecting = async {
            let r = connect_handshake(&mut x, &a.own, 2, b"secret").await;
            drop(x);
            r
        };
        let (connected, ()) = tokio::join!(connecting, impostor);
        let e = connected.unwrap_err().to_string();
        assert!(e.contains(why), "{e}");
    }
    let (mut x, mut y) = duplex(4096);
    x.write_all(b"BATPEER2").await.unwrap();
    x.write_all(&[1; 8 + 8 + 16 + 32 + 32]).await.unwrap();
    assert!(
        accept_handshake(&mut y, &a.own)
            .await
            .unwrap_err()
            .to_string()
            .contains("different protocol version")
    );
}

#[tokio::test]
async fn repeated_refusal_is_logged_every_ten_seconds() {
    let own = test_node(1, "secret", 1).own;
    assert!(
        own.should_log_refusal("one")
            && !own.should_log_refusal("one")
            && own.should_log_refusal("two")
            && !own.should_log_refusal("one")
    );
    own.age_refusals(Duration::from_millis(9_900));
    assert!(!own.should_log_refusal("one"));
    own.age_refusals(Duration::from_millis(200));
    assert!(own.should_log_refusal("one") && !own.should_log_refusal("one"));
}

/// Exchanges the durable positions of two nodes.
async fn exchange_positions(
    a: &TestNode,
    b: &TestNode,
) -> (Result<(), String>, Result<(), String>) {
    let (mut x, mut y) = duplex(4096);
    let both = tokio::join!(
        exchange_statements(&mut x, &a.own.restore_guard, b.own.node),
        exchange_statements(&mut y, &b.own.restore_guard, a.own.node)
    );
    (both.0.map_err(|e| e.to_string()), both.1.map_err(|e| e.to_string()))
}

#[tokio::test]
async fn restored_directory_is_refused_by_its_peers() {
    let (a, b) = (test_node(1, "secret", 1), test_node(2, "secret", 2));
    let (tx, rx) = oneshot::channel();
    let body = crate::types::encode(&crate::types::Vote::new(7, 1)).unwrap();
    a.writer
        .submit(
            1,
            vec![WalRecord::Meta { group: 1, slot: 1, body }],
            crate::log_writer::WriteCallback::Reply(tx),
        )
        .unwrap();
    rx.await.unwrap().unwrap();
    assert_eq!(exchange_positions(&a, &b).await, (Ok(()), Ok(())));
    let restored = test_node(1, "secret", 1);
    let (mine, theirs) = exchange_positions(&restored, &b).await;
    assert_eq!(mine, Err("the peer refuses this node's data directory".into()));
    assert_eq!(theirs, Err("the peer's data directory was restored from an old copy".into()));
    let why = timeout(PATIENCE, restored.failure.wait()).await.expect("the failure is reported");
    assert!(why.contains("node 2 refuses") && why.contains("was at 7 before"), "{why}");

    // An excessive length is refused.
    let (mut x, mut y) = duplex(64);
    x.write_all(&u32::MAX.to_be_bytes()).await.unwrap();
    let (read, _) = tokio::join!(exchange_statements(&mut y, &b.own.restore_guard, 9), async {
        tokio::time::sleep(Duration::from_millis(20)).await;
        drop(x)
    });
    assert!(read.is_err());
}

// ---- frames and connections

#[test]
fn frames_round_trip_and_invalid_lengths_are_refused() {
    let mut bytes = BytesMut::new();
    put_frame(&mut bytes, 0x0102_0304_0506_0708, 300, 6, b"body");
    put_frame(&mut bytes, 2, 1, PING, b"");
    let whole = bytes.clone();
    for length in 0..4 + HEADER + 4 {
        assert!(
            take_frame(&mut BytesMut::from(&whole[..length])).unwrap().is_none(),
            "{length} bytes are no complete frame"
        );
    }
    let first = take_frame(&mut bytes).unwrap().unwrap();
    assert_eq!(
        (first.id, first.group, first.kind, &first.body[..]),
        (0x0102_0304_0506_0708, 300, 6, &b"body"[..])
    );
    let second = take_frame(&mut bytes).unwrap().unwrap();
    assert_eq!((second.id, second.group, second.kind, second.body.len()), (2, 1, PING, 0));
    assert!(take_frame(&mut bytes).unwrap().is_none() && bytes.is_empty());
    for length in [0, HEADER as u32 - 1, MAX_FRAME as u32 + 1, u32::MAX] {
        assert!(take_frame(&mut BytesMut::from(&length.to_be_bytes()[..])).is_err(), "{length}");
    }
    for length in [HEADER as u32, MAX_FRAME as u32] {
        assert!(
            take_frame(&mut BytesMut::from(&length.to_be_bytes()[..])).unwrap().is_none(),
            "{length}: an incomplete frame"
        );
    }
}

/// Accepts one connection of node 1 up to its first request.
async fn accept_peer(stream: &mut TcpStream, own: &LocalIdentity) {
    accept_handshake(stream, own).await.unwrap();
    exchange_statements(stream, &own.restore_guard, 1).await.unwrap();
    let (mut input, mut out) = (BytesMut::new(), BytesMut::new());
    let first = loop {
        stream.read_buf(&mut input).await.unwrap();
        if let Some(frame) = take_frame(&mut input).unwrap() {
            break frame;
        }
    };
    assert_eq!(first.kind, ANNOUNCE);
    put_frame(&mut out, first.id, 0, 0, &own.addresses.receive(1, &first.body).unwrap().1);
    write_out(stream, &mut out).await.unwrap();
}

/// Accepts peers and replies to their requests: "slow" after 200 ms, "never" not at all.
async fn serve_peer(
    test_node: &TestNode,
    closing: &Arc<AtomicBool>,
) -> (String, tokio::task::JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let node = test_node.own.node;
    let handler: Handler = Arc::new(move |from, group, kind, body| {
        Box::pin(async move {
            match &body[..] {
                b"never" => std::future::pending().await,
                b"slow" => tokio::time::sleep(Duration::from_millis(200)).await,
                _ => {}
            }
            [
                format!("{node} has from {from} in {group} of kind {kind}: ").as_bytes(),
                &body[..body.len().min(20)],
            ]
            .concat()
        })
    });
    (address, tokio::spawn(serve(listener, test_node.own.clone(), handler, closing.clone())))
}
async fn call(peers: &Peers, body: &[u8], timeout_ms: u64) -> Result<String, PeerError> {
    peers
        .call(2, 7, 5, body.to_vec(), Delivery::Normal, Duration::from_millis(timeout_ms))
        .await
        .map(|b| String::from_utf8(b).unwrap())
}

/// Gives a node a certificate.
fn with_tls(node: &mut TestNode, ca: &TestCa) {
    let dir = std::env::temp_dir().join(format!("baton-peer-{}", std::process::id()));
    std::fs::create_dir_all(&dir).unwrap();
    let files = ca.write(&dir, &ca.issue(&["127.0.0.1"]).unwrap()).unwrap();
    node.own.tls = Some(Arc::new(NodeTls::open(files).unwrap()));
    std::fs::remove_dir_all(dir).unwrap();
}

#[tokio::test]
async fn with_tls_a_peer_needs_a_certificate_besides_the_secret() {
    let (ca, closing) = (TestCa::new().unwrap(), Arc::default());
    let (mut a, mut b) = (test_node(1, "secret", 1), test_node(2, "secret", 2));
    with_tls(&mut b, &ca);
    let (address, task) = serve_peer(&b, &closing).await;
    let addresses = BTreeMap::from([(2, address)]);
    let plain = Peers::new(a.own.clone(), addresses.clone(), Executor::current());
    assert!(matches!(call(&plain, b"x", 10_000).await, Err(PeerError::NotSent(_))));
    with_tls(&mut a, &TestCa::new().unwrap());
    let foreign = Peers::new(a.own.clone(), addresses.clone(), Executor::current());
    match call(&foreign, b"x", 10_000).await {
        Err(PeerError::NotSent(why)) => assert!(why.contains("TLS failed"), "{why}"),
        other => panic!("{other:?}"),
    }
    with_tls(&mut a, &ca);
    let peers = Peers::new(a.own.clone(), addresses, Executor::current());
    assert_eq!(call(&peers, b"x", 10_000).await.unwrap(), "2 has from 1 in 7 of kind 5: x");
    task.abort();
}

#[tokio::test]
async fn replies_match_their_requests() {
    let (a, b, closing) = (test_node(1, "secret", 1), test_node(2, "secret", 2), Arc::default());
    let (address, task) = serve_peer(&b, &closing).await;
    let peers = Peers::new(
        a.own.clone(),
        BTreeMap::from([(1, reserve_address()), (2, address), (3, reserve_address())]),
        Executor::current(),
    );
    assert_eq!(peers.known(), [2, 3], "all other nodes");
    let (slow, quick) = tokio::join!(call(&peers, b"slow", 5_000), call(&peers, b"quick", 5_000));
    assert_eq!(
        (slow.unwrap(), quick.unwrap()),
        ("2 has from 1 in 7 of kind 5: slow".into(), "2 has from 1 in 7 of kind 5: quick".into())
    );
    assert_eq!(
        call(&peers, &[b'x'; 24 << 20], 20_000).await.unwrap(),
        format!("2 has from 1 in 7 of kind 5: {}", "x".repeat(20))
    );
    match call(&peers, &vec![0; MAX_FRAME - HEADER + 1], 5_000).await {
        Err(PeerError::NotSent(why)) => assert!(why.contains("too large"), "{why}"),
        other => panic!("{other:?}"),
    }
    assert!(matches!(
        call(&peers, b"never", 100).await,
        Err(PeerError::OutcomeUnknown(why)) if why.contains("timed out")
    ));
    assert!(matches!(
        peers.call(9, 0, 5, vec![], Delivery::Normal, Duration::from_secs(1)).await,
        Err(PeerError::NotSent(why)) if why.contains("address of node 9")
    ));
    assert!(
        matches!(
            peers.call(3, 0, 5, vec![], Delivery::Normal, PATIENCE).await,
            Err(PeerError::NotSent(_))
        ),
        "the call fails with its connection, not at its timeout"
    );
    // The peer moves to another address. New requests must go there.
    let (elsewhere, second) = serve_peer(&test_node(2, "secret", 3), &closing).await;
    task.abort();
    peers.addresses().store(2, &elsewhere);
    assert!(call(&peers, b"quick", 5_000).await.is_ok());
    peers.close();
    assert!(call(&peers, b"quick", 5_000).await.is_ok(), "a new connection");
    second.abort();
}

#[tokio::test]
async fn slow_peer_keeps_its_connection_and_silent_peer_loses_it() {
    let (a, b, closing) = (test_node(1, "secret", 1), test_node(2, "secret", 2), Arc::default());
    let (address, task) = serve_peer(&b, &closing).await;
    let peers = Peers::new(a.own.clone(), BTreeMap::from([(2, address)]), Executor::current());
    let began = Instant::now();
    assert!(
        matches!(
            call(&peers, b"never", 1_600).await,
            Err(PeerError::OutcomeUnknown(why)) if why.contains("timed out")
        ),
        "pings keep the connection open"
    );
    assert!(began.elapsed() >= Duration::from_millis(1_600));
    task.abort();

    // This peer completes the handshake but never replies.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    peers.addresses().store(2, &listener.local_addr().unwrap().to_string());
    let mute = async {
        let mut stream = listener.accept().await.unwrap().0;
        accept_peer(&mut stream, &b.own).await;
        let mut input = BytesMut::new();
        let mut kinds = Vec::new();
        while stream.read_buf(&mut input).await.is_ok_and(|n| n > 0) {
            while let Some(f) = take_frame(&mut input).unwrap() {
                kinds.push((f.kind, f.id));
            }
        }
        kinds
    };
    let began = Instant::now();
    let (answer, events) = tokio::join!(call(&peers, b"hello", 10_000), mute);
    let silent = began.elapsed();
    assert!(matches!(answer, Err(PeerError::OutcomeUnknown(why)) if why.contains("broke")));
    assert_eq!(events, [(5, 1), (PING, 0)], "the request and one ping");
    assert!(silent >= STALL, "{silent:?}");
}

#[tokio::test]
async fn stopping_node_does_not_reply() {
    let (a, b, closing) =
        (test_node(1, "secret", 1), test_node(2, "secret", 2), Arc::new(AtomicBool::new(false)));
    let (address, task) = serve_peer(&b, &closing).await;
    let peers = Peers::new(a.own.clone(), BTreeMap::from([(2, address)]), Executor::current());
    assert!(call(&peers, b"quick", 5_000).await.is_ok());
    closing.store(true, Ordering::SeqCst);
    assert!(matches!(
        call(&peers, b"quick", 5_000).await,
        Err(PeerError::OutcomeUnknown(why)) if why.contains("broke")
    ));
    task.abort();
}
