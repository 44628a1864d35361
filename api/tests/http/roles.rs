//! Every route, with every role and kind of credential, inside and outside its prefixes.

use crate::{
    access::{authenticator, tls},
    fake::*,
};
use baton_api::*;
use baton_api_types::code;
use baton_security::{
    NodeTls, Principal,
    Role::{self, Admin, Member, Read},
    principal_line,
    test_ca::TestCa,
};
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
};
use tokio::net::{TcpListener, TcpStream};

/// What prefixes mean for a route.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Scope {
    /// It needs no credential.
    Public,
    /// It concerns the group in its path or query.
    Group,
    /// Its response leaves out other groups.
    Filtered,
    /// It concerns no group.
    Shared,
    /// It concerns all groups, so a limited credential is refused.
    Cluster,
}
use Scope::*;

/// Each route with the role that it needs. A body can follow the path.
const ROUTES: &[(&str, Role, Scope)] = &[
    ("GET /", Read, Public),
    ("GET /assets/{name}", Read, Public),
    ("GET /healthz", Read, Public),
    ("GET /readyz", Read, Public),
    ("GET /openapi.json", Read, Shared),
    ("GET /v1/whoami", Read, Shared),
    ("GET /v1/topics", Read, Shared),
    ("GET /v1/topics/{topic}", Read, Shared),
    ("GET /v1/topics/{topic}/layout", Read, Shared),
    ("POST /v1/tickets", Admin, Shared),
    ("GET /v1/topics/{topic}/status", Read, Filtered),
    ("GET /v1/cluster", Read, Filtered),
    ("GET /v1/events", Read, Filtered),
    ("GET /v1/groups", Read, Filtered),
    ("GET /v1/keys", Read, Filtered),
    ("GET /v1/lag", Read, Filtered),
    ("GET /metrics", Read, Cluster),
    ("GET /v1/backup", Admin, Cluster),
    ("PUT /v1/topics/{topic}", Admin, Cluster),
    ("DELETE /v1/topics/{topic}", Admin, Cluster),
    ("PUT /v1/topics/{topic}/layout", Admin, Cluster),
    ("PUT /v1/nodes/{id}", Admin, Cluster),
    ("DELETE /v1/nodes/{id}", Admin, Cluster),
    ("POST /v1/nodes/{id}/drain", Admin, Cluster),
    ("DELETE /v1/nodes/{id}/drain", Admin, Cluster),
    ("POST /v1/upgrade/finish", Admin, Cluster),
    ("GET /v1/groups/{group}", Read, Group),
    ("GET /v1/groups/{group}/assignment", Read, Group),
    ("GET /v1/groups/{group}/config", Read, Group),
    ("GET /v1/groups/{group}/history", Read, Group),
    ("GET /v1/groups/{group}/keys", Read, Group),
    ("GET /v1/groups/{group}/keys/{key}", Read, Group),
    ("GET /v1/groups/{group}/lag", Read, Group),
    ("GET /v1/groups/{group}/load", Read, Group),
    ("GET /v1/groups/{group}/offsets", Read, Group),
    ("GET /v1/groups/{group}/removed-keys", Read, Group),
    ("GET /v1/groups/{group}/routes", Read, Group),
    ("GET /v1/groups/{group}/settings", Read, Group),
    ("POST /v1/groups/{group}/plan", Read, Group),
    ("POST /v1/groups/{group}/members/{member}/heartbeat", Member, Group),
    ("DELETE /v1/groups/{group}/members/{member}", Member, Group),
    ("PUT /v1/groups/{group}/offsets", Member, Group),
    ("PATCH /v1/groups/{group}/keys", Member, Group),
    ("PUT /v1/groups/{group}/keys", Member, Group),
    ("POST /v1/groups/{group}/tickets", Member, Group),
    ("DELETE /v1/groups/{group}", Admin, Group),
    ("PATCH /v1/groups/{group}/config", Admin, Group),
    ("POST /v1/groups/{group}/drain", Admin, Group),
    ("POST /v1/groups/{group}/members/{member}/drain", Admin, Group),
    ("DELETE /v1/groups/{group}/members/{member}/drain", Admin, Group),
    ("DELETE /v1/groups/{group}/offsets", Admin, Group),
    ("POST /v1/groups/{group}/pause", Admin, Group),
    ("POST /v1/groups/{group}/rebalance", Admin, Group),
    ("POST /v1/groups/{group}/repair", Admin, Group),
    ("POST /v1/groups/{group}/resume", Admin, Group),
    // The handlers check the role for these requests.
    ("DELETE /v1/groups/{group}/members/{member}?force=true", Admin, Group),
    ("DELETE /v1/groups/{group}/members/{member}?dead=true&incarnation={hex}", Admin, Group),
    (r#"PUT /v1/groups/{group}/offsets {"offsets":[]}"#, Admin, Group),
];

const PREFIXES: &str = "cart,shop-";
const OWN: &str = "shop%2D1";
const OTHERS: [&str; 5] = ["payroll", "shop", "Shop-1", "x%2Fshop-1", "shop-%FF"];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    /// As `baton token create` writes it.
    NewToken,
    /// A token on a line without `only:`.
    PlainToken,
    Certificate,
}

/// A server with one principal, and that principal's client.
struct Caller {
    at: SocketAddr,
    /// None: the client has a token.
    certificate: Option<Arc<NodeTls>>,
}

impl Caller {
    async fn start(fake: &Fake, kind: Kind, role: Role, groups: &str) -> Caller {
        let token_line = |groups: &str| {
            principal_line(&Principal::new("ann", role, groups.parse().unwrap()).unwrap(), "t")
        };
        let line = match kind {
            Kind::NewToken => token_line(groups),
            Kind::PlainToken => token_line("*").replace('*', groups),
            Kind::Certificate => format!("ann {role} {groups} certificate"),
        };
        let router = authenticated_router(fake.clone(), Some(authenticator(&line)));
        if kind != Kind::Certificate {
            return Caller { at: start_router(router).await, certificate: None };
        }
        let ca = TestCa::new().unwrap();
        let server = tls(&ca, &ca.issue(&["127.0.0.1"]).unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        tokio::spawn(serve_limited(listener, router, std::future::pending(), 100, Some(server)));
        Caller { at, certificate: Some(tls(&ca, &ca.issue(&["ann"]).unwrap())) }
    }

    async fn send(&self, route: &str, group: &str) -> Reply {
        let (method, path, body) = fill(route, group);
        let Some(certificate) = &self.certificate else {
            return call_with(self.at, method, &path, "authorization: Bearer t\r\n", body).await;
        };
        let stream = TcpStream::connect(self.at).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let stream = certificate.connect_peer(stream, "127.0.0.1:1").await.unwrap();
        call_over(stream, method, &path, "", body).await
    }
}

/// The method, path and body of a request to a route.
fn fill<'a>(route: &'a str, group: &str) -> (&'a str, String, &'a str) {
    let mut parts = route.split(' ');
    let method = parts.next().unwrap();
    let path = parts.next().unwrap().replace("{group}", group);
    let path = ["{topic}", "{member}", "{key}", "{id}", "{name}"]
        .iter()
        .fold(path.replace("{hex}", &"7".repeat(32)), |path, name| path.replace(name, "1"));
    (method, path, parts.next().unwrap_or_default())
}

#[test]
fn the_table_lists_every_route() {
    let listed: BTreeSet<&str> = ROUTES.iter().map(|(route, ..)| *route).collect();
    for (path, methods) in openapi_document()["paths"].as_object().unwrap() {
        for method in methods.as_object().unwrap().keys().filter(|m| *m != "parameters") {
            let route = format!("{} {path}", method.to_uppercase());
            assert!(listed.contains(&*route), "add {route} to ROUTES");
        }
    }
}

#[tokio::test]
async fn only_public_routes_need_no_credential() {
    let caller = Caller::start(&Fake::default(), Kind::NewToken, Admin, "*").await;
    for (route, _, scope) in ROUTES {
        let (method, path, body) = fill(route, OWN);
        let status = call(caller.at, method, &path, body).await.status;
        assert_eq!(status == 401, *scope != Public, "{route}");
    }
}

/// The same node without authentication.
struct Open {
    fake: Fake,
    at: SocketAddr,
    replies: BTreeMap<(&'static str, &'static str), Reply>,
}

impl Open {
    /// Undoes what earlier requests have changed.
    async fn reset(&self) {
        if self.fake.metadata().topics.is_empty() {
            call(self.at, "PUT", "/v1/topics/1", r#"{"partitions":1}"#).await;
        }
        self.fake.0.lock().unwrap().requests.clear();
    }

    async fn reply(&mut self, route: &'static str, group: &'static str) -> &Reply {
        if !self.replies.contains_key(&(route, group)) {
            self.reset().await;
            let (method, path, body) = fill(route, group);
            self.replies.insert((route, group), call(self.at, method, &path, body).await);
        }
        &self.replies[&(route, group)]
    }
}

/// Sends every route as one principal. An allowed request ends as it does without authentication.
async fn check_routes(open: &mut Open, kind: Kind, role: Role, groups: &str) {
    let fake = open.fake.clone();
    let caller = Caller::start(&fake, kind, role, groups).await;
    let reads_all = groups == "*" || role == Member && kind != Kind::NewToken;
    for &(route, needed, scope) in ROUTES {
        let is_limited = if needed == Read { !reads_all } else { groups != "*" };
        let others = match scope {
            Group if groups == "*" => &OTHERS[..1],
            Group => &OTHERS[..],
            _ => &[],
        };
        for &group in [OWN].iter().chain(others) {
            let what = format!("{kind:?} {role} {groups}: {route} {group}");
            open.reset().await;
            let reply = caller.send(route, group).await;
            if role < needed || is_limited && (scope == Cluster || group != OWN) {
                assert_eq!(reply.status, 403, "{what}");
                let has_reason = reply.body.contains(PREFIXES) || reply.body.contains("the role");
                assert!(has_reason && fake.0.lock().unwrap().requests.is_empty(), "{what}");
                continue;
            }
            let full = open.reply(route, group).await;
            assert_eq!(reply.status, full.status, "{what}");
            if scope == Filtered {
                let count = |reply: &Reply, group| reply.body.matches(group).count();
                assert_eq!(count(&reply, "shop-1"), count(full, "shop-1"), "{what}");
                assert_eq!(reply.body.contains("payroll"), reads_all, "{what}");
            } else if group == OWN && is_limited {
                assert!(!reply.body.contains("payroll"), "{what}");
            }
        }
    }
    let whoami = caller.send("GET /v1/whoami", "").await.json();
    assert_eq!(whoami["groups"], if reads_all { json!(null) } else { json!(["cart", "shop-"]) });
    if !reads_all {
        caller.send("GET /v1/events?group={group}", "payroll").await.problem(code::FORBIDDEN);
    }
}

#[tokio::test]
async fn every_credential_has_the_rights_of_its_role_within_its_prefixes() {
    let fake = Fake::default();
    fake.0.lock().unwrap().shown = &["shop-1", "payroll"];
    let mut open = Open { at: start(&fake).await, fake, replies: BTreeMap::new() };
    for kind in [Kind::NewToken, Kind::PlainToken, Kind::Certificate] {
        for role in Role::ALL {
            check_routes(&mut open, kind, role, "*").await;
            check_routes(&mut open, kind, role, PREFIXES).await;
        }
    }
}
