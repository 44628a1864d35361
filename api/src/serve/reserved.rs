//! Connections above the limit of a node. They serve only health checks, metrics and the status of
//! the cluster. So a node whose connections are all in use is not taken for a dead one.

use super::{IdleLimits, Opener, Stop, connection, reject_connection, too_many_connections};
use crate::{caller::Connection, error::ApiError};
use axum::{
    Router,
    extract::{Request, State},
    http::{HeaderValue, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
};
use baton_node::Pool;
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::{net::TcpStream, sync::oneshot};

const PATHS: [&str; 4] = ["/healthz", "/readyz", "/metrics", "/v1/cluster"];
/// Their number is a quarter of the limit, because they need open files too, and within this range.
const RESERVED: (usize, usize) = (16, 256);
/// Time limit for the first byte of a request.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(1);
const LIMITS: IdleLimits =
    IdleLimits { timeout: Duration::from_secs(2), check_interval: Duration::from_millis(500) };

pub struct ReservedConnections {
    router: Router,
    opener: Opener,
    connections_max: usize,
    /// Open connections, oldest first. Dropping a sender closes its connection.
    open: VecDeque<oneshot::Sender<()>>,
}

impl ReservedConnections {
    pub fn new(router: Router, opener: Opener, pool: Arc<Pool>) -> Self {
        let connections_max = pool.max;
        let router = router.layer(middleware::from_fn_with_state(pool, serve_one));
        Self { router, opener, connections_max, open: VecDeque::new() }
    }

    /// Serves one request of a new connection. If there are too many, the oldest connection is
    /// closed: a health check sends its request at once, an idle client does not.
    pub fn accept(&mut self, stream: TcpStream, stop: Stop) {
        self.open.retain(|connection| !connection.is_closed());
        if self.open.len() >= (self.connections_max / 4).clamp(RESERVED.0, RESERVED.1) {
            self.open.pop_front();
        }
        let (open, mut closed) = oneshot::channel();
        self.open.push_back(open);
        let (router, opener) = (self.router.clone(), self.opener.clone());
        let connections_max = self.connections_max;
        tokio::spawn(async move {
            let mut byte = [0];
            let has_request = tokio::select! { biased;
                _ = &mut closed => false,
                first = tokio::time::timeout(FIRST_BYTE_TIMEOUT, stream.peek(&mut byte)) => {
                    first.is_ok()
                }
            };
            // With TLS the client could not read the problem.
            if !has_request && opener.tls.is_some() {
                return;
            }
            if !has_request {
                return reject_connection(stream, connections_max).await;
            }
            tokio::select! { biased;
                _ = closed => {}
                () = connection(stream, opener, router, stop, LIMITS) => {}
            }
        });
    }
}

/// Serves a health check and refuses any other request. The state is the other connections.
async fn serve_one(State(pool): State<Arc<Pool>>, mut request: Request, next: Next) -> Response {
    let mut response = if PATHS.contains(&request.uri().path()) {
        // For the metrics.
        request.extensions_mut().get_or_insert_default::<Connection>().pool = Some(pool);
        next.run(request).await
    } else {
        ApiError::from(too_many_connections(pool.max, pool.refuse())).into_response()
    };
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}
