//! Refuses requests that a foreign web page asks a browser to send.
//!
//! A browser sends such a request with its client certificate, and from a machine that a node
//! without tokens trusts. It adds `Origin` to every request that is not a GET, and for HTTPS and
//! localhost also `Sec-Fetch-Site`. A page can forge neither, and other programs send neither.
//!
//! The browser hides the response to a GET from another origin. With DNS rebinding, the page's own
//! domain resolves to loopback, so the browser takes the node for the page's server. Only `Host`
//! shows that. A node with tokens needs no such check, because the page has no token.

use crate::{caller::Connection, error::ApiError};
use axum::{extract::Request, http::Method};
use baton_api_types::code;
use std::net::IpAddr;

/// `nodes` returns the HTTP addresses of all nodes, whose dashboards may use each other's API.
pub(crate) fn check(
    request: &Request,
    has_tokens: bool,
    nodes: impl Fn() -> Vec<String>,
) -> Result<(), ApiError> {
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    let (origin, site) = (value(request, "origin"), value(request, "sec-fetch-site"));
    // No browser has sent this request. Heartbeats thus pass under any name.
    if !is_read && origin.is_none() && site.is_none() {
        return Ok(());
    }
    if !has_tokens {
        check_host(request, &nodes)?;
    }
    if is_read {
        return Ok(());
    }
    let origin = origin.unwrap_or("null");
    let is_own = is_of_node(origin, &nodes())
        || match site {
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

/// Refuses a client on this machine that uses a name which a stranger could own. The port does not
/// matter, because a tunnel changes it.
fn check_host(request: &Request, nodes: impl Fn() -> Vec<String>) -> Result<(), ApiError> {
    let client = request.extensions().get::<Connection>().and_then(|c| c.address);
    let host = split(value(request, "host").unwrap_or_default()).0.to_ascii_lowercase();
    let is_allowed = !client.is_some_and(|client| client.ip().to_canonical().is_loopback())
        || matches!(request.uri().path(), "/healthz" | "/readyz")
        || !is_public_name(&host)
        || nodes().iter().any(|node| split(node).0.eq_ignore_ascii_case(&host));
    if is_allowed {
        return Ok(());
    }
    let detail = format!(
        "a node without API tokens does not answer to the name {host} on loopback, because a web \
         page could use it. To allow the name, put it in --advertise or set --principals. \
         Otherwise use localhost or an IP address, also in a proxy's Host header"
    );
    Err(ApiError::new(code::FOREIGN_ORIGIN, detail))
}

/// Whether public DNS can resolve the name.
fn is_public_name(host: &str) -> bool {
    host.contains('.')
        && !host.ends_with(".localhost")
        && !host.ends_with(".internal")
        && host.trim_matches(['[', ']']).parse::<IpAddr>().is_err()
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

    /// A POST from this machine to a cluster of three nodes.
    fn is_allowed(headers: &str, has_tokens: bool) -> bool {
        passes("POST /", "127.0.0.1", headers, has_tokens)
    }

    fn passes(line: &str, client: &str, headers: &str, has_tokens: bool) -> bool {
        let (method, path) = line.split_once(' ').expect("two words");
        let address = Some((client.parse::<IpAddr>().expect("an address"), 50_000).into());
        let request = Request::builder().method(method).uri(path);
        let mut request = request.extension(Connection { address, ..Default::default() });
        for (name, value) in headers.split(" | ").filter_map(|header| header.split_once(": ")) {
            request = request.header(name, value);
        }
        let nodes =
            || ["127.0.0.1:7600", "127.0.0.1:7601", "N3.example:7600"].map(String::from).into();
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

    #[test]
    fn a_rebound_name_is_refused_on_any_port() {
        for host in ["a.example", "a.example:7600", "a.example:8000", "a.internal.example", "a."] {
            let (plain, page) =
                (format!("host: {host}"), format!("host: {host} | origin: http://{host}"));
            for (line, headers) in [("GET /", &plain), ("HEAD /metrics", &plain), ("PUT /", &page)]
            {
                for client in ["127.0.0.1", "::1", "::ffff:127.0.0.1"] {
                    assert!(!passes(line, client, headers, false), "{line} {headers}");
                    assert!(passes(line, client, headers, true), "{line} {headers}");
                }
                assert!(passes(line, "10.0.0.9", headers, false), "{line} {headers}");
            }
            for line in ["GET /healthz", "GET /readyz", "POST /", "PUT /", "DELETE /"] {
                assert!(passes(line, "127.0.0.1", &plain, false), "{line} {host}");
            }
        }
    }

    #[test]
    fn names_that_no_stranger_can_own_are_allowed() {
        let names = "localhost a.localhost laptop 10.0.0.1 [::1] [::ffff:127.0.0.1] \
                     host.docker.INTERNAL n3.example";
        for host in names.split(' ').flat_map(|name| [name.into(), format!("{name}:8000")]) {
            assert!(passes("GET /", "127.0.0.1", &format!("host: {host}"), false), "{host}");
        }
    }
}
