//! Accepts connections and serves HTTP/1.1 on them.
//!
//! axum's own server does not run on the simulated network, so this module has its own accept loop.
//! No connection waits for another one.

mod heads;
mod opening;
#[cfg(not(madsim))]
mod reserved;

use crate::{caller::Connection, stopping::Stopping};
use axum::{
    Router,
    http::{HeaderValue, StatusCode, header},
};
use baton_api_types::{PROBLEM_JSON, Problem, code};
use baton_node::{Admission, ClientSocket, Pool, Slot};
use baton_security::{NodeTls, RequestBudget, Stream};
use heads::{HEAD_BUFFER, HeadSize, MeteredStream};
use http_body_util::BodyExt;
use hyper::service::{Service, service_fn};
use hyper_util::{rt::TokioIo, service::TowerToHyperService};
use opening::{Opener, accept_tls, admit_plain};
use std::{
    future::Future,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpStream},
    sync::Semaphore,
};

/// The default maximum of open connections. Above it, a node still answers health checks.
pub const CONNECTIONS_MAX: usize = 20_000;
/// A connection that was used more recently is not closed for another client. A member sends its next
/// long poll at once.
const EVICT_AFTER: Duration = Duration::from_secs(1);
/// Time limit for open requests when the server stops.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Limits for slow and idle connections. The simulation does not use them.
#[derive(Clone, Copy)]
#[cfg_attr(madsim, expect(dead_code))]
struct IdleLimits {
    /// Time limit for the headers of the first request, and for the client to accept data. See
    /// [`KeepAlive`] for the idle time between two requests.
    timeout: Duration,
    /// Time between two checks of the timeout.
    check_interval: Duration,
}
/// The timeout is longer than the longest heartbeat interval, so that members keep their
/// connection.
const IDLE_LIMITS: IdleLimits =
    IdleLimits { timeout: Duration::from_secs(75), check_interval: Duration::from_secs(15) };
/// How long a connection stays open between two requests. A load balancer that reuses a connection
/// while the node closes it answers its client with 502, so the node must wait longer. Those of
/// Google Cloud keep connections for 600 s, nginx and those of AWS for 60 s.
const KEEP_ALIVE: Duration = Duration::from_secs(620);
/// Time between two probes of an idle connection. They keep it known to firewalls, which forget an
/// idle connection after some minutes, and notice that the client has vanished.
#[cfg(all(target_os = "linux", not(madsim)))]
const PROBE_INTERVAL: Duration = Duration::from_secs(60);
/// The kernel would otherwise buffer megabytes for each slow client. They count towards a
/// container's memory limit, and hide the client's progress from the read budget.
#[cfg(all(target_os = "linux", not(madsim)))]
const UNSENT_MAX: u32 = 128 << 10;

/// Serves until `shutdown` resolves. Then it completes open requests, for at most 5 s, and closes
/// all connections.
pub async fn serve(listener: TcpListener, router: Router, shutdown: impl Future<Output = ()>) {
    serve_limited(listener, router, shutdown, CONNECTIONS_MAX, None).await
}

/// As `serve`, with another maximum number of connections, and with TLS if it is configured.
pub async fn serve_limited(
    listener: TcpListener,
    router: Router,
    shutdown: impl Future<Output = ()>,
    connections_max: usize,
    tls: Option<Arc<NodeTls>>,
) {
    let (leaving, limits) = (std::future::pending(), SharedLimits::default());
    serve_until(listener, router, leaving, shutdown, connections_max, limits, tls).await
}

/// The limits that the HTTP port shares with the rest of its node.
#[derive(Clone, Default)]
pub struct SharedLimits {
    pub budget: RequestBudget,
    pub admission: Admission,
}

/// As `serve_limited`, for a server that shares its limits and announces its end.
///
/// From the time that `leaving` resolves, the server closes each connection with its next response,
/// and still accepts new ones. So no client loses a request when it stops, if the node says that it
/// is not ready and load balancers have the time to notice that.
pub async fn serve_until(
    listener: TcpListener,
    router: Router,
    leaving: impl Future<Output = ()>,
    shutdown: impl Future<Output = ()>,
    connections_max: usize,
    SharedLimits { budget, admission }: SharedLimits,
    tls: Option<Arc<NodeTls>>,
) {
    let opener = Opener { tls, admission };
    let pool = Pool::new(connections_max, EVICT_AFTER);
    let slots = &pool.free;
    let stop = Stop::new();
    let mut leaving = pin!(leaving);
    #[cfg(not(madsim))]
    let mut reserved =
        reserved::ReservedConnections::new(router.clone(), opener.clone(), pool.clone());
    let mut shutdown = pin!(shutdown);
    loop {
        let accepted = tokio::select! { biased;
            () = &mut shutdown => break,
            () = &mut leaving, if !stop.is_leaving() => {
                stop.leaving.close();
                continue;
            }
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, client)) => match pool.take(Some(client.ip()), 0).await {
                Some(slot) => spawn_client(stream, &opener, &router, &stop, slot, budget.clone()),
                #[cfg(not(madsim))]
                None => reserved.accept(stream, stop.clone()),
                #[cfg(madsim)]
                None => {
                    tokio::spawn(reject_connection(stream, connections_max));
                }
            },
            // The process has no free file descriptor, or the peer has closed the connection. The
            // pause avoids a busy loop in the first case.
            Err(e) => {
                tracing::warn!(error = %e, "cannot accept a connection, retrying");
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    }
    drop(listener);
    stop.graceful.close();
    let all = u32::try_from(connections_max).unwrap_or(u32::MAX);
    if tokio::time::timeout(SHUTDOWN_TIMEOUT, slots.acquire_many(all)).await.is_err() {
        stop.immediate.close();
        let _ = tokio::time::timeout(Duration::from_secs(1), slots.acquire_many(all)).await;
    }
}

/// Serves a connection on a task of its own. Not part of the caller, which is compiled again in each
/// crate that calls it.
fn spawn_client(
    stream: TcpStream,
    opener: &Opener,
    router: &Router,
    stop: &Stop,
    slot: Arc<Slot>,
    budget: RequestBudget,
) {
    let (router, opener, stop) = (router.clone(), opener.clone(), stop.clone());
    tokio::spawn(async move {
        let keep_alive = KeepAlive::new(KEEP_ALIVE, slot.pool.free.clone(), slot.pool.max);
        let admitted = Some((&slot, budget));
        let socket = ClientSocket::of(&stream);
        let served =
            pin!(serve_client(stream, opener, router, stop, IDLE_LIMITS, keep_alive, admitted));
        tokio::select! { biased;
            // A panic, for example in the body of a response, closes only this connection.
            _ = socket.scope(baton_node::catch_panic(served)) => {}
            () = slot.evicted() => {}
        }
    });
}

/// Three stop signals. Closing a semaphore without permits sends the signal, and a later `acquire`
/// sees it too.
#[derive(Clone)]
struct Stop {
    /// Close after the next response.
    leaving: Arc<Semaphore>,
    /// Complete the open request, then close.
    graceful: Arc<Semaphore>,
    /// Close immediately.
    immediate: Arc<Semaphore>,
}
impl Stop {
    fn new() -> Stop {
        let signal = || Arc::new(Semaphore::new(0));
        Stop { leaving: signal(), graceful: signal(), immediate: signal() }
    }
    fn is_leaving(&self) -> bool {
        self.leaving.is_closed()
    }
}

/// Decides how long a connection may stay idle after its first request: longer than the usual limit
/// while at least half of the connections are free.
#[cfg_attr(madsim, expect(dead_code))]
struct KeepAlive {
    longest: Duration,
    free: Arc<Semaphore>,
    connections_max: usize,
    has_served: AtomicBool,
}
impl KeepAlive {
    fn new(longest: Duration, free: Arc<Semaphore>, connections_max: usize) -> Arc<KeepAlive> {
        Arc::new(KeepAlive { longest, free, connections_max, has_served: AtomicBool::new(false) })
    }

    #[cfg(not(madsim))]
    fn limit(&self, usual: Duration) -> Duration {
        let is_long = self.has_served.load(Ordering::Relaxed)
            && self.free.available_permits() >= self.connections_max / 2;
        if is_long { self.longest.max(usual) } else { usual }
    }
}

/// Serves a connection that never stays idle for longer than the usual limit.
#[cfg(not(madsim))]
async fn connection(
    stream: TcpStream,
    opener: Opener,
    router: Router,
    stop: Stop,
    limits: IdleLimits,
) {
    let keep_alive = KeepAlive::new(limits.timeout, Arc::new(Semaphore::new(0)), 0);
    serve_client(stream, opener, router, stop, limits, keep_alive, None).await
}

async fn serve_client(
    mut stream: TcpStream,
    opener: Opener,
    router: Router,
    stop: Stop,
    limits: IdleLimits,
    keep_alive: Arc<KeepAlive>,
    admitted: Option<(&Arc<Slot>, RequestBudget)>,
) {
    let (slot, budget) = admitted.unzip();
    let _ = stream.set_nodelay(true);
    // A client that reads nothing would otherwise keep its connection, and its stream of events.
    #[cfg(all(target_os = "linux", not(madsim)))]
    {
        let socket = socket2::SockRef::from(&stream);
        let _ = socket.set_tcp_user_timeout(Some(limits.timeout));
        let _ = socket.set_tcp_notsent_lowat(UNSENT_MAX);
        let probes = socket2::TcpKeepalive::new().with_time(PROBE_INTERVAL);
        let _ = socket.set_tcp_keepalive(&probes.with_interval(PROBE_INTERVAL));
    }
    let (address, pool) = (stream.peer_addr().ok(), slot.map(|slot| slot.pool.clone()));
    let admission = Some(opener.admission.clone());
    let mut client = Connection { address, pool, budget, admission, ..Connection::default() };
    let Some(tls) = opener.tls else {
        // Boxed to keep the task of an open connection small.
        let is_admitted = tokio::select! { biased;
            is = Box::pin(admit_plain(&opener.admission, &mut stream, limits.timeout)) => is,
            _ = stop.graceful.acquire() => false,
        };
        if !is_admitted {
            return;
        }
        #[cfg(madsim)]
        let stream = crate::flush_on_write::FlushOnWrite::new(stream);
        return serve_http(stream, client, router, stop, limits, keep_alive, slot).await;
    };
    // Boxed, because the task of every connection would have room for the state of TLS.
    let accepted = tokio::select! { biased;
        _ = stop.graceful.acquire() => return,
        accepted = Box::pin(accept_tls(&tls, &opener.admission, stream)) => accepted,
    };
    if let Some((stream, names)) = accepted {
        client.certificate_names = names.into();
        Box::pin(serve_http(stream, client, router, stop, limits, keep_alive, slot)).await;
    }
}

async fn serve_http(
    stream: impl Stream,
    client: Connection,
    router: Router,
    stop: Stop,
    limits: IdleLimits,
    keep_alive: Arc<KeepAlive>,
    slot: Option<&Arc<Slot>>,
) {
    let mut http = hyper::server::conn::http1::Builder::new();
    http.max_buf_size(HEAD_BUFFER);
    #[cfg(not(madsim))]
    {
        let usual = limits.timeout;
        http.timer(timer::Coarse { usual, keep_alive: keep_alive.clone() })
            .header_read_timeout(usual);
    }
    let router = TowerToHyperService::new(router);
    let head = &HeadSize::default();
    let service = service_fn(|mut request: hyper::Request<hyper::body::Incoming>| {
        head.stop_counting();
        request.extensions_mut().insert(client.clone());
        request.extensions_mut().insert(Stopping(stop.graceful.clone()));
        keep_alive.has_served.store(true, Ordering::Relaxed);
        let (busy, response, stop) = (slot.map(Slot::busy), router.call(request), &stop);
        let on_abort = &client.on_abort;
        async move {
            let mut response = response.await;
            on_abort.take();
            head.start_counting();
            // hyper never shrinks the buffer that oversized headers have filled.
            if let Ok(response) = &mut response
                && (stop.is_leaving()
                    || response.status() == StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE)
            {
                let close = HeaderValue::from_static("close");
                response.headers_mut().insert(header::CONNECTION, close);
            }
            // The connection is busy until its body is sent, which a stream of events never is.
            let with_body = move |error| {
                let _until_dropped = &busy;
                error
            };
            response.map(|response| response.map(|body| body.map_err(with_body)))
        }
    });
    let mut conn =
        pin!(http.serve_connection(TokioIo::new(MeteredStream { stream, head }), service));
    let mut head_refused = pin!(head.charge_until_refused(client.budget.as_ref()));
    let mut graceful = pin!(stop.graceful.acquire());
    let mut disconnect = pin!(client.disconnect.notified());
    let mut idle_check = pin!(next_idle_check(limits));
    loop {
        tokio::select! { biased;
            _ = graceful.as_mut() => break,
            // An error means that the peer has disconnected or did not send HTTP.
            _ = conn.as_mut() => return client.on_abort.take().map_or((), |report| report()),
            () = head_refused.as_mut() => return,
            () = disconnect.as_mut() => return,
            // Each pass through the loop polls `conn`, which then checks its deadlines (see
            // `timer`).
            () = idle_check.as_mut() => idle_check.set(next_idle_check(limits)),
        }
    }
    conn.as_mut().graceful_shutdown();
    tokio::select! { biased;
        _ = stop.immediate.acquire() => {}
        _ = conn.as_mut() => {}
    }
}

/// The error for a client above the limit. `number` differs between clients and spreads their
/// retries over some seconds, so that they do not return together.
fn too_many_connections(connections_max: usize, number: u64) -> Problem {
    Problem::new(
        code::TOO_MANY_CONNECTIONS,
        format!(
            "the node has reached its limit of {connections_max} open connections: raise \
             --http-max-connections and the open file limit"
        ),
    )
    .at_limit("connections")
    .after(1_000 + number * 37 % 4_000)
}

/// Sends a problem document before it closes the connection, so that the client learns the reason.
async fn reject_connection(stream: TcpStream, connections_max: usize) {
    let port = stream.peer_addr().map_or(0, |address| address.port());
    send_problem(stream, &too_many_connections(connections_max, port.into())).await
}

async fn send_problem(mut stream: TcpStream, problem: &Problem) {
    let body = serde_json::to_string(problem).unwrap_or_default();
    let retry = problem.retry_after_ms.map(|ms| format!("retry-after: {}\r\n", ms.div_ceil(1_000)));
    let head = format!(
        "HTTP/1.1 {} {}\r\ncontent-type: {PROBLEM_JSON}\r\ncontent-length: {}\r\n{}\
         connection: close\r\n\r\n",
        problem.status,
        problem.title,
        body.len(),
        retry.unwrap_or_default()
    );
    let write = async {
        stream.write_all(format!("{head}{body}").as_bytes()).await?;
        stream.flush().await?;
        stream.shutdown().await
    };
    let _ = tokio::time::timeout(Duration::from_secs(1), write).await;
}

#[cfg(not(madsim))]
async fn next_idle_check(limits: IdleLimits) {
    tokio::time::sleep(limits.check_interval).await
}
#[cfg(madsim)]
async fn next_idle_check(_: IdleLimits) {
    std::future::pending().await
}

/// A coarse timer for hyper.
///
/// hyper creates a timer for every request and almost always drops it early. A timer of the runtime
/// costs more than this one, which only compares the clock when it is polled. `next_idle_check`
/// makes sure that it is polled.
#[cfg(not(madsim))]
mod timer {
    use super::KeepAlive;
    use hyper::rt::Sleep;
    use std::{
        future::Future,
        pin::Pin,
        sync::Arc,
        task::{Context, Poll},
        time::{Duration, Instant},
    };

    /// hyper sets every deadline `usual` from now. `keep_alive` may extend it at any time.
    #[derive(Clone)]
    pub struct Coarse {
        pub usual: Duration,
        pub keep_alive: Arc<KeepAlive>,
    }
    struct Wait {
        deadline: Instant,
        timer: Coarse,
    }
    impl Future for Wait {
        type Output = ();
        fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
            let now = Instant::now();
            let Coarse { usual, keep_alive } = &self.timer;
            let is_over =
                now >= self.deadline && now + *usual >= self.deadline + keep_alive.limit(*usual);
            if is_over { Poll::Ready(()) } else { Poll::Pending }
        }
    }
    impl Sleep for Wait {}
    impl hyper::rt::Timer for Coarse {
        fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
            self.sleep_until(Instant::now() + duration)
        }
        fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
            Box::pin(Wait { deadline, timer: self.clone() })
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests;
