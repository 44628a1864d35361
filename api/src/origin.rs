//! Refuses changes that a foreign web page asks a browser to send.
//!
//! A browser sends such a request with its client certificate, and from a machine that a node
//! without tokens trusts. It adds `Origin` to every request that is not a GET, and for HTTPS and
//! localhost also `Sec-Fetch-Site`. A page can forge neither, and other programs send neither.

use crate::{caller::Connection, error::ApiError};
use axum::{extract::Request, http::Method};
use baton_api_types::code;
use std::net::IpAddr;

/// `nodes` returns the HTTP addresses of all nodes, whose dashboards may use each other's API.
pub(crate) fn check(
    request: &Request,
    has_tokens: bool,
    nodes: impl FnOnce() -> Vec<String>,
) -> Result<(), ApiError> {
    if matches!(*request.method(), Method::GET | Method::HEAD) {
        return Ok(());
    }
    let (origin, site) = (value(request, "origin"), value(request, "sec-fetch-site"));
    if origin.is_none() && site.is_none() {
        return Ok(());
    }
    let (origin, nodes) = (origin.unwrap_or("null"), nodes());
    let is_own = is_of_node(origin, &nodes)
        || (has_tokens || !is_rebound(request, &nodes))
            && match site {
                Some(site) => matches!(site, "same-origin" | "none"),
                None => is_same_origin(request, origin),
            };
    if is_own {
        return Ok(());
    }
    let detail =
        format!("the request came from a page at {origin}, which is not Baton's dashboard");
    Err(ApiError::new(code::FOREIGN_ORIGIN, detail))
}

/// Whether a node has served the page. All names of the loopback interface are the same.
pub(crate) fn is_of_node(origin: &str, nodes: &[String]) -> bool {
    let Some((_, origin)) = origin.split_once("://") else { return false };
    let is_loopback = |host| matches!(host, "localhost" | "127.0.0.1" | "[::1]");
    let (host, port) = split(origin);
    nodes.iter().map(|node| split(node)).any(|(node_host, node_port)| {
        port == node_port && (host == node_host || is_loopback(host) && is_loopback(node_host))
    })
}

/// DNS rebinding: the page's own domain resolves to loopback, so the browser takes the node for the
/// page's server. A proxy on this machine has another port than the node.
fn is_rebound(request: &Request, nodes: &[String]) -> bool {
    let client = request.extensions().get::<Connection>().and_then(|c| c.address);
    let (host, port) = split(value(request, "host").unwrap_or_default());
    let is_domain =
        host.contains('.') && !host.ends_with(".localhost") && host.parse::<IpAddr>().is_err();
    client.is_some_and(|client| client.ip().to_canonical().is_loopback())
        && is_domain
        && nodes.iter().any(|node| split(node).1 == port)
}

/// Whether the browser has sent the request to the page's own server. A proxy may replace `Host`,
/// so the dashboard adds a header. Another origin would need a CORS preflight for it, which fails.
fn is_same_origin(request: &Request, origin: &str) -> bool {
    let (page, host) = (origin.split_once("://").map(|(_, page)| page), value(request, "host"));
    page.is_some() && page == host || value(request, "x-requested-with") == Some("baton-dashboard")
}

/// A header that is not ASCII counts as empty, not as absent.
fn value<'a>(request: &'a Request, name: &str) -> Option<&'a str> {
    request.headers().get(name).map(|value| value.to_str().unwrap_or_default())
}

/// The host and the port of `host`, `host:port` or `[host]:port`.
fn split(address: &str) -> (&str, Option<&str>) {
    match address.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')) {
        Some((host, port)) => (host, Some(port)),
        None => (address, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;

    /// A POST from this machine to a cluster on ports 7600 and 7601.
    fn is_allowed(headers: &str, has_tokens: bool) -> bool {
        let address = Some(([127, 0, 0, 1], 50_000).into());
        let mut request =
            Request::post("/").extension(Connection { address, ..Default::default() });
        for (name, value) in headers.split(" | ").filter_map(|header| header.split_once(": ")) {
            request = request.header(name, value);
        }
        let nodes = || vec!["127.0.0.1:7600".into(), "127.0.0.1:7601".into()];
        check(&request.body(Body::empty()).expect("valid"), has_tokens, nodes).is_ok()
    }

    #[test]
    fn programs_and_the_dashboard_are_allowed() {
        for headers in [
            "host: host.docker.internal:7600",
            "host: localhost:7600 | origin: http://localhost:7601 | sec-fetch-site: same-site",
            "host: [::1]:8000 | origin: http://[::1]:8000",
            "host: 10.0.0.1:7600 | origin: http://10.0.0.1:7600",
            "host: laptop:7600 | origin: http://laptop:7600",
            "host: 127.0.0.1:7600 | origin: https://b.example | sec-fetch-site: same-origin",
            "host: 127.0.0.1:7600 | origin: http://b.example | x-requested-with: baton-dashboard",
        ] {
            assert!(is_allowed(headers, false), "{headers}");
        }
    }

    #[test]
    fn foreign_pages_are_refused() {
        for headers in [
            "host: 127.0.0.1:7600 | origin: http://127.0.0.1:3000",
            "host: 127.0.0.1:7600 | origin: null",
            "host: 127.0.0.1:7600 | sec-fetch-site: cross-site",
            "host: b.example | origin: http://b.example | sec-fetch-site: cross-site",
            "host: b.example | origin: https://wiki.example | sec-fetch-site: same-site",
            "host: up | origin: http://a.example | content-type: application/json",
            "host: b.example | origin: http://b.example:8080",
        ] {
            assert!(!is_allowed(headers, false) && !is_allowed(headers, true), "{headers}");
        }
        let rebound = "host: a.example:7600 | origin: http://a.example:7600 | \
                       x-requested-with: baton-dashboard";
        assert!(!is_allowed(rebound, false) && is_allowed(rebound, true));
    }
}
