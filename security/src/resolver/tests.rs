use super::*;
use std::{
    future::pending,
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
};
use tokio::net::{TcpListener, TcpSocket};

const DELAY: Duration = Duration::from_millis(20);
const BRIEF: Patience = Patience { lookup: DELAY, address: DELAY };
const SILENT: Lookup = |_| Box::pin(pending());
const FAILING: Lookup = |_| Box::pin(async { Err(io::Error::other("SERVFAIL")) });
const SLOWLY_UNKNOWN: Lookup = |_| {
    Box::pin(async {
        sleep(DELAY * 5).await;
        Err(io::Error::other(NO_SUCH_NAME[0]))
    })
};
const SLOW: Lookup = |_| {
    Box::pin(async {
        sleep(DELAY * 5).await;
        Ok(vec![loopback(1, 0)])
    })
};

fn loopback(host: u8, port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, host], port))
}

fn resolver(lookup: Lookup) -> Resolver {
    Resolver { lookup, ..Resolver::default() }
}

/// Sets the result of an earlier lookup by this process.
fn remember(resolver: &Resolver, host: &str, address: SocketAddr) {
    resolver.with(host, |name| name.addresses = vec![address]);
}

async fn server() -> (TcpListener, u16) {
    let listener = TcpListener::bind(loopback(1, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

#[tokio::test]
async fn last_result_outlives_an_outage_and_a_restart() {
    let (_listener, port) = server().await;
    let address = format!("node:{port}");
    for outage in [SILENT, FAILING] {
        let before = resolver(SLOW);
        before.connect(&address, BRIEF).await.unwrap();
        let during = Resolver { lookup: outage, ..before };
        for _ in 0..2 {
            during.connect(&address, BRIEF).await.unwrap();
        }
        let restarted = resolver(outage);
        during.results().into_iter().for_each(|(host, found)| restarted.restore(&host, found));
        restarted.connect(&address, BRIEF).await.unwrap();
    }
}

#[tokio::test]
async fn restored_address_is_not_used_if_the_name_does_not_exist() {
    let (_original, port) = server().await;
    let address = format!("node:{port}");
    let copy = resolver(SLOWLY_UNKNOWN);
    copy.restore("node", vec![loopback(1, 0)]);
    copy.look_up("node");
    assert_eq!(copy.addresses("node", port), [], "DNS may still answer");
    copy.with("node", |name| name.error.subscribe()).changed().await.unwrap();
    copy.connect(&address, BRIEF).await.unwrap_err();
    assert_eq!(copy.results(), [].into(), "the next process does not get it either");
    let outage = Resolver { lookup: FAILING, ..copy };
    outage.connect(&address, BRIEF).await.unwrap_err();
}

#[tokio::test]
async fn own_result_is_kept_if_the_name_disappears() {
    let (_listener, port) = server().await;
    let running = resolver(SLOWLY_UNKNOWN);
    remember(&running, "node", loopback(1, 0));
    let patient = Patience { lookup: Duration::from_secs(600), ..BRIEF };
    running.connect(&format!("node:{port}"), patient).await.unwrap();
}

#[tokio::test]
async fn this_system_reports_an_unknown_name_in_known_words() {
    // No query can contain an empty label, so none is sent.
    let error = (Resolver::default().lookup)("a..invalid".into()).await.unwrap_err();
    assert!(is_no_such_name(&error), "{error}");
    assert!(!is_no_such_name(&io::Error::other("Temporary failure in name resolution")));
}

#[tokio::test]
async fn lookup_continues_after_its_caller_has_timed_out() {
    let slow = resolver(SLOW);
    assert!(futures_util::FutureExt::now_or_never(slow.connect("node:1", BRIEF)).is_none());
    slow.with("node", |name| name.error.subscribe()).changed().await.unwrap();
    assert_eq!(slow.addresses("node", 1), [loopback(1, 1)]);
}

#[tokio::test]
async fn new_address_is_found_whether_the_old_one_answers_or_drops_packets() {
    let (_listener, port) = server().await;
    let old = TcpSocket::new_v4().unwrap();
    old.bind(loopback(2, port)).unwrap();
    let _old = old.listen(0).unwrap();
    let reached = async |patience| {
        let moved = resolver(SLOW);
        remember(&moved, "node", loopback(2, 0));
        moved.connect(&format!("node:{port}"), patience).await.unwrap().peer_addr().unwrap()
    };
    let patient = Patience { lookup: Duration::from_secs(600), ..BRIEF };
    assert_eq!(reached(patient).await, loopback(1, port));
    // Linux drops packets for new connections while the queue of a listener is full.
    let _fills_the_queue = TcpStream::connect(loopback(2, port)).await.unwrap();
    assert_eq!(reached(BRIEF).await, loopback(1, port));
}

#[tokio::test]
async fn retries_share_their_lookups_and_errors_name_dns() {
    static STARTED: AtomicUsize = AtomicUsize::new(0);
    let silent = resolver(|host| {
        STARTED.fetch_add(1, SeqCst);
        SILENT(host)
    });
    let end = Instant::now() + LOOKUP_RETRY * 5 / 2;
    while Instant::now() < end || STARTED.load(SeqCst) < LOOKUPS_MAX {
        timeout(DELAY, silent.connect("node:1", BRIEF)).await.unwrap_err();
    }
    assert_eq!(STARTED.load(SeqCst), LOOKUPS_MAX);
    assert_eq!(silent.problem("node:1").unwrap(), "the DNS lookup of node has no answer yet");
    let error = resolver(FAILING).connect("node:1", BRIEF).await.unwrap_err().to_string();
    assert_eq!(error, "no address is known, and the DNS lookup of node failed: SERVFAIL");
}

#[tokio::test]
async fn name_in_use_survives_a_flood_of_others() {
    let names = resolver(SILENT);
    remember(&names, "node", loopback(1, 0));
    names.look_up("node");
    (0..2 * NAMES_MAX).for_each(|n| names.restore(&n.to_string(), vec![loopback(2, 0)]));
    assert_eq!(names.results().len(), NAMES_MAX);
    assert_eq!(names.addresses("node", 1), [loopback(1, 1)]);
}

/// Port 1 drops packets, port 2 refuses connections, and port 3 accepts them slowly.
async fn opened(ports: &[u16]) -> io::Result<u16> {
    let open = |address: SocketAddr| async move {
        match address.port() {
            1 => pending().await,
            2 => return Err(io::ErrorKind::ConnectionRefused.into()),
            3 => sleep(DELAY * 2).await,
            _ => {}
        }
        Ok(address.port())
    };
    open_any(ports.iter().map(|port| loopback(1, *port)).collect(), DELAY, open).await
}

#[tokio::test]
async fn host_is_reached_at_any_of_its_addresses() {
    for ports in [&[4][..], &[4, 5], &[1, 4], &[2, 4], &[1, 2, 1, 4]] {
        assert_eq!(opened(ports).await.unwrap(), 4, "{ports:?}");
    }
    for ports in [&[3, 1][..], &[3, 2], &[1, 3, 2]] {
        assert_eq!(opened(ports).await.unwrap(), 3, "{ports:?}");
    }
    assert_eq!(opened(&[2, 2]).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
    assert_eq!(opened(&[]).await.unwrap_err().kind(), io::ErrorKind::NotFound);
}

#[test]
fn kinds_of_addresses_take_turns() {
    let parse = |a: &str| a.parse::<SocketAddr>().expect("an address");
    let found = ["[::1]:1", "[::2]:1", "[::3]:1", "127.0.0.1:1"].map(parse);
    let expected = ["[::1]:1", "127.0.0.1:1", "[::2]:1", "[::3]:1"].map(parse);
    assert_eq!(alternate(found.to_vec()), expected);
}
