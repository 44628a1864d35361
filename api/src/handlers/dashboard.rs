//! The dashboard: the files of `dashboard/dist/`, which are part of the binary.

use crate::{backend::Backend, error::ApiError, origin::is_of_node};
use axum::{
    Router,
    extract::{Path, State},
    http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
    routing::get,
};
use baton_api_types::{TICKET_HEADER, code};
use include_dir::{Dir, include_dir};
use tower_http::cors::{AllowOrigin, CorsLayer};

static FILES: Dir = include_dir!("$CARGO_MANIFEST_DIR/../dashboard/dist");

/// The names of these files contain a hash of their content.
const FOREVER: &str = "public, max-age=31536000, immutable";

/// The routes of the dashboard. They need no authentication: the data comes from the API.
pub fn routes<B: Backend>() -> Router<B> {
    let index = async |State(node): State<B>| page(&node_addresses(&node).join(" "));
    Router::new().route("/", get(index)).route("/assets/{name}", get(asset))
}

/// The same for a node that is still starting and knows no other node.
pub fn starting_routes() -> Router {
    Router::new().route("/", get(async || page(""))).route("/assets/{name}", get(asset))
}

/// Lets a page that another node of the cluster has served read from this one, so that the page
/// works when its own node has stopped. Other origins get no access.
pub fn cross_origin<B: Backend>(node: B) -> CorsLayer {
    let is_node = move |origin: &HeaderValue, _: &Parts| {
        origin.to_str().is_ok_and(|origin| is_of_node(origin, &node_addresses(&node)))
    };
    CorsLayer::new()
        .allow_origin(AllowOrigin::predicate(is_node))
        .allow_methods([Method::GET, Method::POST, Method::PUT, Method::PATCH, Method::DELETE])
        .allow_headers([
            header::AUTHORIZATION,
            header::CONTENT_TYPE,
            HeaderName::from_static(TICKET_HEADER),
        ])
        .expose_headers([header::DATE])
}

pub fn node_addresses<B: Backend>(node: &B) -> Vec<String> {
    node.cluster().nodes.into_iter().filter_map(|n| n.http).collect()
}

/// The page loads nothing from elsewhere and runs only its own script. It may read from `nodes`.
fn page(nodes: &str) -> Response {
    let policy = format!(
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self' {nodes}; \
         img-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    );
    let mut response = file("index.html", "no-cache");
    if let Ok(policy) = HeaderValue::try_from(policy) {
        response.headers_mut().insert(header::CONTENT_SECURITY_POLICY, policy);
    }
    response
}

async fn asset(Path(name): Path<String>) -> Response {
    file(&format!("assets/{name}"), FOREVER)
}

fn file(path: &str, cache: &'static str) -> Response {
    let Some(file) = FILES.get_file(path) else {
        let detail = format!("/{path} does not exist; reload the page after an upgrade");
        return ApiError::new(code::NOT_FOUND, detail).into_response();
    };
    let content_type = match path.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "application/octet-stream",
    };
    let headers: [(HeaderName, &'static str); 5] = [
        (header::CONTENT_TYPE, content_type),
        (header::CACHE_CONTROL, cache),
        (header::CONTENT_SECURITY_POLICY, "default-src 'none'"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    let headers: HeaderMap =
        headers.into_iter().map(|(name, value)| (name, HeaderValue::from_static(value))).collect();
    (StatusCode::OK, headers, file.contents()).into_response()
}
