//! Builds the server from the table of operations, and adds what all responses share.

use crate::{
    access::{self, group_in},
    backend::Backend,
    certificates::{CertificateMetrics, Certificates},
    dashboard,
    error::ApiError,
    identity::ClusterId,
    limits::HEADERS_MAX,
    metrics, openapi,
    operations::{Operation, Shared},
    ops,
    requests::{HttpRequests, Labels},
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
use baton_node::Node;
use baton_security::Authenticator;
use std::sync::Arc;

/// Builds all routes over a node, without authentication.
pub fn router<B: Backend>(node: B) -> Router {
    authenticated_router(node, None)
}

/// Builds all routes over a node. Without an authenticator every client is an administrator.
pub fn authenticated_router<B: Backend>(
    node: B,
    authenticator: Option<Arc<Authenticator>>,
) -> Router {
    router_with(node, authenticator, Arc::new(Vec::new))
}

/// As [`authenticated_router`]. The metrics show when the `certificates` end.
///
/// Not generic, so that it is compiled once.
pub fn node_router(
    node: Node,
    authenticator: Option<Arc<Authenticator>>,
    certificates: Certificates,
) -> Router {
    router_with(node, authenticator, certificates)
}

fn router_with<B: Backend>(
    node: B,
    authenticator: Option<Arc<Authenticator>>,
    certificates: Certificates,
) -> Router {
    let requests = Arc::<HttpRequests>::default();
    let mut registry = metrics::registry(&node, requests.metric());
    registry.register_collector(Box::new(CertificateMetrics(certificates)));
    let shared =
        Shared { registry: Arc::new(registry), document: ops::Document(openapi::document) };
    let state = (node.clone(), authenticator, requests, ClusterId::of(node.clone()));
    Operation::<B>::all()
        .fold(Router::new(), |router, o| router.route(o.path, o.route(&shared)))
        .merge(dashboard::routes())
        .fallback(no_such_path)
        .method_not_allowed_fallback(no_such_method)
        .layer(middleware::from_fn_with_state(state, around_request::<B>))
        .layer(dashboard::cross_origin(node.clone()))
        .with_state(node)
}

/// Routes for a node that is still starting: it runs, but it is not ready.
pub fn starting_router() -> Router {
    let not_ready = || async {
        let why = "the node is starting: it waits for its peers, or it replays its log";
        ApiError::from(Problem::new(code::NOT_READY, why).after(1_000))
    };
    Router::new()
        .route("/healthz", get(ops::healthz))
        .merge(dashboard::starting_routes())
        .fallback(not_ready)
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
    mut request: Request,
    next: Next,
) -> Response {
    let (group, labels) = (group_in(request.uri().path()), Labels::of(&request));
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
        match access::authorize(authenticator.as_deref(), &mut request) {
            Ok(administration) => {
                let response = next.run(request).await;
                if let Some(administration) = administration {
                    administration.finished(response.status());
                }
                response
            }
            Err(refused) => refused.into_response(),
        }
    };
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
