//! Requests whose callers have given up.

use super::*;

/// The caller gives up before the connection is open.
#[tokio::test]
async fn abandoned_requests_are_not_sent() {
    let (a, b) = (test_node(1, "secret", 1), test_node(2, "secret", 2));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let peers = Peers::new(
        a.own.clone(),
        BTreeMap::from([(2, listener.local_addr().unwrap().to_string())]),
        Executor::current(),
    );
    // The handshake gets no reply, so both calls time out.
    let (first, second) = tokio::join!(call(&peers, b"first", 100), call(&peers, b"second", 200));
    assert!(matches!(
        (first, second),
        (Err(PeerError::OutcomeUnknown(_)), Err(PeerError::OutcomeUnknown(_)))
    ));
    let mut silent = listener.accept().await.unwrap().0;
    let closed = timeout(PATIENCE, silent.read_to_end(&mut Vec::new())).await;
    let error = closed.expect("the handshake times out").unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
    let again = eventually_async("a new connection", async || call(&peers, b"third", 5_000).await);
    let serve_peer = async {
        let mut stream = listener.accept().await.unwrap().0;
        accept_peer(&mut stream, &b.own).await;
        let mut input = BytesMut::new();
        let frame = loop {
            stream.read_buf(&mut input).await.unwrap();
            if let Some(f) = take_frame(&mut input).unwrap() {
                break f;
            }
        };
        assert_eq!(&frame.body[..], b"third");
        let mut out = BytesMut::new();
        put_frame(&mut out, frame.id, 0, 0, b"done");
        write_out(&mut stream, &mut out).await.unwrap();
        assert!(out.is_empty());
    };
    let (answer, ()) = tokio::join!(again, serve_peer);
    assert_eq!(answer, "done");
}

#[tokio::test]
async fn abandoned_change_is_dropped_and_a_silent_connection_is_reset() {
    let sender = test_node(1, "secret", 1);
    let receiver = test_node(2, "secret", 2);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addresses = BTreeMap::from([(2, listener.local_addr().unwrap().to_string())]);
    let peers = Peers::new(sender.own.clone(), addresses, Executor::current());
    let send = |kind, delivery| peers.call(2, 7, kind, Vec::new(), delivery, PATIENCE);
    let calls = async { tokio::join!(send(5, Delivery::WhileAwaited), send(6, Delivery::Normal)) };
    // Both callers give up during the handshake.
    let mut stream = tokio::select! { biased;
        results = calls => panic!("{results:?}"),
        accepted = listener.accept() => accepted.unwrap().0,
    };
    accept_peer(&mut stream, &receiver.own).await;
    let mut received = Vec::new();
    let end = timeout(PATIENCE, stream.read_to_end(&mut received)).await.expect("it is closed");
    assert_eq!(end.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    let mut input = BytesMut::from(&received[..]);
    let frames = std::iter::from_fn(|| take_frame(&mut input).unwrap());
    assert_eq!(frames.map(|frame| frame.kind).collect::<Vec<_>>(), [6, PING]);
}
