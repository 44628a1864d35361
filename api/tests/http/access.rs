//! Authentication and roles.

use crate::{
    events::{open, read_until},
    fake::*,
};
use baton_api::*;
use baton_api_types::{code, hex128};
use baton_coordinator::{command::*, types::ids::*};
use baton_security::{
    Authenticator, NodeTls, Principal, Role, new_token, principal_line,
    test_ca::{CertifiedKey, TestCa},
};
use serde_json::json;
use std::{net::SocketAddr, path::PathBuf, sync::Arc};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

/// Headers with a new token for each principal.
struct Tokens {
    reader: String,
    ann: String,
    ben: String,
    admin: String,
}

async fn start_with_tokens(fake: &Fake) -> (SocketAddr, Tokens) {
    let mut file = String::new();
    let mut header = |name: &str, role, groups: &str| {
        let principal = Principal::new(name, role, groups.parse().unwrap()).unwrap();
        let token = new_token().unwrap();
        file += &principal_line(&principal, &token);
        format!("authorization: Bearer {token}\r\n")
    };
    let tokens = Tokens {
        reader: header("reader", Role::Read, "*"),
        ann: header("ann", Role::Member, "g"),
        ben: header("ben", Role::Member, "g"),
        admin: header("admin", Role::Admin, "*"),
    };
    (start_router(authenticated_router(fake.clone(), Some(authenticator(&file)))).await, tokens)
}

pub fn authenticator(principals: &str) -> Arc<Authenticator> {
    let path = temporary_path();
    std::fs::write(&path, principals).unwrap();
    let authenticator = Authenticator::open(path.clone()).unwrap();
    std::fs::remove_file(path).unwrap();
    Arc::new(authenticator)
}

fn temporary_path() -> PathBuf {
    std::env::temp_dir().join(&new_token().unwrap()[..30])
}

pub fn tls(ca: &TestCa, issued: &CertifiedKey) -> Arc<NodeTls> {
    let dir = temporary_path();
    std::fs::create_dir(&dir).unwrap();
    let tls = NodeTls::open(ca.write(&dir, issued).unwrap()).unwrap();
    std::fs::remove_dir_all(dir).unwrap();
    Arc::new(tls)
}

/// Asks who the owner of a certificate is.
async fn whoami(at: SocketAddr, client: &NodeTls) -> std::io::Result<String> {
    let stream = TcpStream::connect(at).await?;
    let mut stream = client.connect_peer(stream, "127.0.0.1:1").await?;
    let request = b"GET /v1/whoami HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    stream.write_all(request).await?;
    stream.flush().await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}

#[tokio::test]
async fn a_client_certificate_identifies_a_principal() {
    let ca = TestCa::new().unwrap();
    let router =
        authenticated_router(Fake::default(), Some(authenticator("exporter read * certificate")));
    let server = tls(&ca, &ca.issue(&["127.0.0.1"]).unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(serve_limited(listener, router, std::future::pending(), 9, Some(server)));

    let known = whoami(at, &tls(&ca, &ca.issue(&["exporter"]).unwrap())).await.unwrap();
    assert!(known.trim_end().ends_with(r#"{"principal":"exporter","role":"read"}"#), "{known}");
    let unknown = whoami(at, &tls(&ca, &ca.issue(&["other"]).unwrap())).await.unwrap();
    assert!(unknown.contains(code::UNAUTHENTICATED), "{unknown}");
    let foreign = TestCa::new().unwrap().issue(&["exporter"]).unwrap();
    for refused in [ca.issue_expired(&["exporter"]).unwrap(), foreign] {
        whoami(at, &tls(&ca, &refused)).await.expect_err("no connection");
    }
    let plain = call(at, "GET", "/healthz", "").await;
    assert!(plain.status == 400 && plain.body.contains("https://"), "{}", plain.body);
}

#[tokio::test]
async fn requests_without_a_valid_token_are_refused() {
    let (at, tokens) = start_with_tokens(&Fake::default()).await;
    for path in ["/healthz", "/readyz"] {
        assert_eq!(call(at, "GET", path, "").await.status, 200, "{path}");
    }
    for path in ["/metrics", "/v1/cluster", "/v1/whoami", "/openapi.json", "/v1/unknown"] {
        let refused = call(at, "GET", path, "").await;
        refused.problem(code::UNAUTHENTICATED);
        assert_eq!(refused.header("www-authenticate"), Some("Bearer"));
    }
    for wrong in ["Bearer baton_1", "Basic YTpi", "Bearer", ""] {
        let header = format!("authorization: {wrong}\r\n");
        let refused = call_with(at, "GET", "/v1/cluster", &header, "").await;
        refused.problem(code::UNAUTHENTICATED);
    }
    let who = call_with(at, "GET", "/v1/whoami", &tokens.reader, "").await.json();
    assert_eq!(who, json!({"principal": "reader", "role": "read"}));
}

#[tokio::test]
async fn a_role_that_is_too_small_is_refused() {
    let fake = Fake::default();
    let (at, tokens) = start_with_tokens(&fake).await;
    let join = heartbeat().to_string();
    let commit = json!({"offsets": []}).to_string();
    let other_group = HEARTBEAT.replace("/g/", "/other/");
    for (token, method, path, body) in [
        (&tokens.reader, "POST", HEARTBEAT, &join),
        (&tokens.ann, "POST", &other_group, &join),
        (&tokens.ann, "DELETE", "/v1/groups/g", &join),
        (&tokens.ann, "PUT", "/v1/topics/t", &join),
        // These routes are for members too, but not these requests.
        (&tokens.ann, "DELETE", "/v1/groups/g/members/m?force=true", &join),
        (
            &tokens.ann,
            "DELETE",
            &format!("/v1/groups/g/members/m?dead=true&incarnation={:032}", 7),
            &join,
        ),
        (&tokens.ann, "PUT", "/v1/groups/g/offsets", &commit),
    ] {
        let refused = call_with(at, method, path, token, body).await;
        refused.problem(code::FORBIDDEN);
    }
    assert!(fake.0.lock().unwrap().requests.is_empty(), "no request reaches the node");
    let topic = r#"{"partitions":1}"#;
    assert_eq!(call_with(at, "PUT", "/v1/topics/t", &tokens.admin, topic).await.status, 200);
}

#[tokio::test]
async fn a_stream_ends_when_the_groups_of_its_principal_change() {
    let ann = Principal::new("ann", Role::Read, "g,h".parse().unwrap()).unwrap();
    let (path, line) = (temporary_path(), principal_line(&ann, "t"));
    std::fs::write(&path, &line).unwrap();
    let authenticator = Arc::new(Authenticator::open(path.clone()).unwrap());
    let at = start_router(authenticated_router(Fake::default(), Some(authenticator.clone()))).await;
    let mut events = open(at, "/v1/events?group=g", "authorization: Bearer t\r\n").await;
    read_until(&mut events, "keep-alive").await;
    std::fs::write(&path, line.replace("g,h", "h")).unwrap();
    authenticator.reload();
    let ended =
        tokio::time::timeout(baton_testkit::PATIENCE, events.read_to_end(&mut Vec::new())).await;
    assert!(ended.is_ok());
    std::fs::remove_file(path).unwrap();
}

#[tokio::test]
async fn a_principal_that_leaks_streams_leaves_room_for_another_at_the_same_address() {
    allow_many_connections();
    let (at, tokens) = start_with_tokens(&Fake::default()).await;
    let mut leaked = Vec::new();
    for token in std::iter::repeat_n(&tokens.reader, 256).chain([&tokens.admin]) {
        let mut events = open(at, "/v1/events?group=g", token).await;
        read_until(&mut events, "keep-alive").await;
        leaked.push(events);
    }
    call_with(at, "GET", "/v1/events", &tokens.reader, "")
        .await
        .problem(code::TOO_MANY_CONNECTIONS);
}

#[tokio::test]
async fn another_principal_has_another_incarnation() {
    let fake = Fake::default();
    let (at, tokens) = start_with_tokens(&fake).await;
    let incarnation = || match fake.last_request().0.command {
        Command::Heartbeat(h) => h.incarnation,
        Command::Leave(l) => l.incarnation,
        Command::Commit(c) => c.member.unwrap().incarnation,
        other => panic!("{other:?}"),
    };
    let (join, id) = (heartbeat().to_string(), hex128(7));
    let leave = format!("/v1/groups/g/members/m?incarnation={id}&assignment_revision=1");
    let commit =
        json!({"member_id": "m", "incarnation": id, "commit_seq": 1, "offsets": []}).to_string();
    let mut seen = Vec::new();
    for token in [&tokens.ann, &tokens.ben] {
        call_with(at, "POST", HEARTBEAT, token, &join).await;
        let joined = incarnation();
        call_with(at, "DELETE", &leave, token, "").await;
        assert_eq!(incarnation(), joined);
        call_with(at, "PUT", "/v1/groups/g/offsets", token, &commit).await;
        assert_eq!(incarnation(), joined);
        seen.push(joined);
    }
    assert!(seen[0] != seen[1] && !seen.contains(&Incarnation(7)));
}

#[tokio::test]
async fn what_stays_open_ends_when_its_principal_loses_the_right() {
    let (path, token) = (temporary_path(), new_token().unwrap());
    let line = |role, groups: &str| {
        let ann = Principal::new("ann", role, groups.parse().unwrap()).unwrap();
        principal_line(&ann.allow_all_reads().unwrap(), &token)
    };
    std::fs::write(&path, line(Role::Admin, "*")).unwrap();
    let authenticator = Arc::new(Authenticator::open(path.clone()).unwrap());
    let change = |text: &str| {
        std::fs::write(&path, text).unwrap();
        assert!(authenticator.reload().is_empty());
    };
    let fake = Fake::default();
    fake.0.lock().unwrap().delay = Some(std::time::Duration::from_secs(3_600));
    let at = start_router(authenticated_router(fake, Some(authenticator.clone()))).await;
    let header = format!("authorization: Bearer {token}\r\n");
    let mut events = open(at, "/v1/events?group=g", &header).await;
    read_until(&mut events, "keep-alive").await;

    // The server asks for the body only after it has allowed the request.
    let (mut poll, body) = (TcpStream::connect(at).await.unwrap(), heartbeat().to_string());
    let head = format!("host: x\r\nexpect: 100-continue\r\ncontent-length: {}", body.len());
    let request = format!("POST {HEARTBEAT} HTTP/1.1\r\n{header}{head}\r\n\r\n");
    poll.write_all(request.as_bytes()).await.unwrap();
    read_until(&mut poll, "100 Continue").await;
    poll.write_all(body.as_bytes()).await.unwrap();
    change(&line(Role::Member, "other"));
    read_until(&mut poll, code::FORBIDDEN).await;

    // A member may still read.
    let mut rest = Vec::new();
    let quiet = std::time::Duration::from_millis(50);
    assert!(tokio::time::timeout(quiet, events.read_to_end(&mut rest)).await.is_err());
    change("bob admin * certificate");
    let _ = tokio::time::timeout(quiet * 1_000, events.read_to_end(&mut rest)).await.unwrap();
    assert!(!rest.ends_with(b"0\r\n\r\n"), "the response breaks off");
    std::fs::remove_file(path).unwrap();
}

#[tokio::test]
async fn no_operation_that_changes_something_serves_a_foreign_page() {
    let fake = Fake::default();
    let at = start(&fake).await;
    let document = openapi_document();
    for (path, methods) in document["paths"].as_object().unwrap() {
        let path = path.replace(['{', '}'], "");
        let methods = methods.as_object().unwrap().keys().map(|method| method.to_uppercase());
        for method in methods.filter(|m| m != "GET" && m != "PARAMETERS") {
            let refused = call_with(at, &method, &path, "origin: http://a.example\r\n", "{}").await;
            refused.problem(code::FOREIGN_ORIGIN);
        }
    }
    assert!(fake.0.lock().unwrap().requests.is_empty());
    let own = call_with(at, "POST", "/v1/nodes/1/drain", "origin: http://x\r\n", "").await;
    assert!(own.status < 300, "{}", own.body);
}

#[tokio::test]
async fn a_foreign_name_reads_nothing_but_its_workers_keep_their_leases() {
    let fake = Fake::default().respond(Ok(Response::Heartbeat(heartbeat_view())));
    let at = start(&fake).await;
    let send = async |method: &str, path: &str, body: &str| {
        let head =
            format!("host: a.example:1\r\nconnection: close\r\ncontent-length: {}", body.len());
        raw(at, format!("{method} {path} HTTP/1.1\r\n{head}\r\n\r\n{body}").as_bytes()).await
    };
    for (path, methods) in openapi_document()["paths"].as_object().unwrap() {
        if ["/healthz", "/readyz"].contains(&path.as_str()) {
            assert_eq!(send("GET", path, "").await.status, 200);
        } else if methods["get"].is_object() {
            let refused = send("GET", &path.replace(['{', '}'], ""), "").await;
            assert!(refused.problem(code::FOREIGN_ORIGIN).detail.contains("--advertise"));
        }
    }
    assert_eq!(send("POST", HEARTBEAT, &heartbeat().to_string()).await.status, 200);
}
