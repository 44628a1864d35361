//! Builds the server from the table of operations, and adds what all responses share.

use crate::{
    access::{self, group_in},
    admission::Turn,
    backend::Backend,
    error::ApiError,
    handlers::{dashboard, metrics, ops},
    identity::ClusterId,
    limits::HEADERS_MAX,
    openapi,
    operations::{HEARTBEAT, Operation, Shared},
    origin,
    readings::{ReadingMetrics, Readings, TakeReadings},
    requests::{HttpRequests, Labels},
    revocation, ticket_header,
};
use axum::{
    Router,
    extract::{Request, State},
    http::{HeaderValue, Method, StatusCode, Uri},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::get,
};
use baton_api_types::{LEADER_HEADER, Problem, code};
use baton_coordinator::types::ids::GroupId;
use baton_node::{Node, catch_panic};
use baton_security::Authenticator;
use std::{
    pin::pin,
    sync::{Arc, OnceLock},
};

/// Builds all routes over a node, without authentication.
pub fn router<B: Backend>(node: B) -> Router {
    authenticated_router(node, None)
}

/// Builds all routes over a node. Without an authenticator every client is an administrator.
pub fn authenticated_router<B: Backend>(
    node: B,
    authenticator: Option<Arc<Authenticator>>,
) -> Router {
    router_with(node, authenticator, Arc::new(Readings::default))
}

/// As [`authenticated_router`]. The metrics include the `readings`.
///
/// Not generic, so that it is compiled once.
pub fn node_router(
    node: Node,
    authenticator: Option<Arc<Authenticator>>,
    readings: TakeReadings,
) -> Router {
    router_with(node, authenticator, readings)
}

fn router_with<B: Backend>(
    node: B,
    authenticator: Option<Arc<Authenticator>>,
    readings: TakeReadings,
) -> Router {
    let requests = Arc::<HttpRequests>::default();
    let mut registry = metrics::registry(&node, requests.metric());
    registry.register_collector(Box::new(ReadingMetrics(readings)));
    let shared =
        Shared { registry: Arc::new(registry), document: ops::Document(openapi::document) };
    let state = (node.clone(), authenticator, requests, ClusterId::of(node.clone()));
    let around = middleware::from_fn_with_state(state, around_request::<B>);
    let routes = |of_heartbeats: bool| {
        Operation::<B>::all()
            .filter(|o| (o.path == HEARTBEAT.path) == of_heartbeats)
            .fold(Router::new(), |router, o| router.route(o.path, o.route(&shared)))
    };
    // No page sends heartbeats, so they skip the cost of CORS.
    let heartbeats = routes(true).method_not_allowed_fallback(no_such_method);
    routes(false)
        .merge(dashboard::routes())
        .fallback(no_such_path)
        .method_not_allowed_fallback(no_such_method)
        .layer(around.clone())
        .layer(dashboard::cross_origin(node.clone()))
        .merge(heartbeats.layer(around))
        .with_state(node)
}

/// Routes for a node that is still starting: it runs, but it is not ready. `obstacle` returns what
/// keeps it from starting, if that is known.
pub fn starting_router(obstacle: Arc<dyn Fn() -> Option<String> + Send + Sync>) -> Router {
    let not_ready = move || async move {
        let usual = || "it is waiting for its peers or replaying its log".into();
        let why = format!("the node is starting: {}", obstacle().unwrap_or_else(usual));
        ApiError::from(Problem::new(code::NOT_READY, why).after(1_000))
    };
    Router::new()
        .route("/healthz", get(ops::healthz))
        .merge(dashboard::starting_routes())
        .fallback(not_ready)
}

/// Routes for a port that serves only the two probes. `node` is set once the node has started.
pub fn probe_router(node: Arc<OnceLock<Node>>) -> Router {
    let readyz = move || async move {
        match node.get() {
            Some(node) => ops::readyz(State(node.clone())).await,
            None => Err(Problem::new(code::NOT_READY, "the node is starting").after(1_000).into()),
        }
    };
    Router::new()
        .route("/healthz", get(ops::healthz))
        .route("/readyz", get(readyz))
        .fallback(no_such_path)
}

async fn no_such_path(uri: Uri) -> ApiError {
    ApiError::new(code::NOT_FOUND, format!("{} does not exist", uri.path()))
}
async fn no_such_method(method: Method, uri: Uri) -> ApiError {
    ApiError::new(code::METHOD_NOT_ALLOWED, format!("{} does not support {method}", uri.path()))
}

type Around<B> = (B, Option<Arc<Authenticator>>, Arc<HttpRequests>, ClusterId<B>);

/// Rejects requests with too large headers or without authorization, adds the leader and the
/// cluster to responses, and counts them.
async fn around_request<B: Backend>(
    State((node, authenticator, requests, cluster)): State<Around<B>>,
    request: Request,
    next: Next,
) -> Response {
    let (group, labels) = (group_in(request.uri().path()), Labels::of(&request));
    let turn = Turn::of(&request);
    // The size on the wire, "name: value\r\n", and the path.
    let size: usize =
        request.headers().iter().map(|(k, v)| k.as_str().len() + v.len() + 4).sum::<usize>()
            + request.uri().path_and_query().map_or(0, |p| p.as_str().len());
    let mut response = if size > HEADERS_MAX {
        ApiError::new(
            code::HEADERS_TOO_LARGE,
            format!("the headers have {size} bytes; the limit is {HEADERS_MAX}"),
        )
        .into_response()
    } else if let Err(refused) = cluster.admit(&request) {
        refused.into_response()
    } else {
        respond(&node, authenticator, (&turn, group.as_ref()), request, next).await.into_response()
    };
    turn.slow_down_repetition(&node, response.status()).await;
    // An error response names the leader itself if it knows one. With status 503 the leader that
    // this node knows may be the one that did not respond.
    if response.status() != StatusCode::SERVICE_UNAVAILABLE
        && !response.headers().contains_key(LEADER_HEADER)
        && let Some(leader) =
            node.leader_http(group.as_ref()).and_then(|l| HeaderValue::try_from(l).ok())
    {
        response.headers_mut().insert(LEADER_HEADER, leader);
    }
    cluster.add_to(&mut response);
    requests.count(labels, response.status());
    response
}

/// Runs the handler of a request that is allowed, for as long as it is.
async fn respond<B: Backend>(
    node: &B,
    authenticator: Option<Arc<Authenticator>>,
    (turn, group): (&Turn, Option<&GroupId>),
    mut request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    origin::check(&request, authenticator.is_some(), || dashboard::node_addresses(node))?;
    let access::Allowed { audit, permit } = access::authorize(authenticator, &mut request)?;
    let handler = async {
        let _permit = match turn.admit(node, group).await {
            Ok(permit) => permit,
            Err(refusal) => return ApiError::from(refusal).into_response(),
        };
        let ticket = match ticket_header::ticket_of(&request) {
            Ok(ticket) => ticket,
            Err(refusal) => return refusal.into_response(),
        };
        ticket_header::scope(ticket, next.run(request)).await
    };
    let handler = async {
        catch_panic(pin!(handler)).await.unwrap_or_else(|_| {
            let detail = "the request caused a panic, and its outcome is unknown";
            ApiError::new(code::INTERNAL, detail).into_response()
        })
    };
    let response = match permit {
        Some(permit) => revocation::respond_until(handler, move || permit.clone().revoked()).await,
        None => handler.await,
    };
    if let Some(audit) = audit {
        audit.finish(response.status().as_str());
    }
    Ok(response)
}
