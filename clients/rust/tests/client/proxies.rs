//! What lies between a client and a node: proxies that fail, and addresses that lead elsewhere.

use crate::common::{Log, Request, http, serve_raw};
use baton_client::{
    Credentials, Error,
    http::{HttpClient, Method, Reply},
};
use baton_security::{NodeTls, test_ca::TestCa};
use baton_testkit::{eventually_async, reserve_address};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    net::{TcpListener, TcpStream},
    time::sleep,
};

const LIMIT: Duration = Duration::from_secs(5);
const TOPICS: &str = r#"{"items":[],"next":null}"#;

fn client(nodes: impl IntoIterator<Item = String>) -> HttpClient {
    let credentials = Credentials { ca: None, token: Some("secret".into()) };
    HttpClient::new(nodes.into_iter().collect(), &credentials).expect("valid addresses")
}
async fn get(http: &HttpClient) -> Result<Reply, Error> {
    http.call(Method::GET, "/v1/topics", None, LIMIT).await
}
fn problem(code: &str) -> String {
    let problem = baton_api_types::Problem::new(code, "from the test script");
    http(problem.status, "", &serde_json::to_string(&problem).expect("JSON"))
}

/// A node of a cluster that names `leader` in each response, and logs its requests.
async fn node(cluster: &'static str, leader: Option<String>, log: Log) -> String {
    let headers = leader.map_or(String::new(), |l| format!("x-baton-leader: {l}\r\n"));
    let headers = format!("x-baton-cluster: {}\r\n{headers}", cluster.repeat(32));
    serve_raw(move |r| {
        let has_token = r.headers.contains("authorization: bearer secret");
        log.lock().unwrap().push(format!("{} {has_token}", r.path));
        Some(match r.path.as_str() {
            "/healthz" => http(200, &headers, "ok\n"),
            "/v1/cluster" => http(200, &headers, &format!(r#"{{"cluster_id":"{cluster}"}}"#)),
            _ => http(200, &headers, TOPICS),
        })
    })
    .await
}
fn count(log: &Log, what: &str) -> usize {
    log.lock().unwrap().iter().filter(|l| l.starts_with(what)).count()
}

/// Sends requests until the log contains `what`. Every request must succeed.
async fn call_until(http: &HttpClient, log: &Log, what: &str) {
    eventually_async(what, async || {
        get(http).await.expect("the user's address works");
        (count(log, what) > 0).then_some(()).ok_or(log)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_responses_name_is_used_while_it_works() {
    let (follower, leader) = (Log::default(), Log::default());
    let fails = Arc::new(Mutex::new(false));
    let (l, f) = (leader.clone(), fails.clone());
    let leader_address = serve_raw(move |r| {
        l.lock().unwrap().push(r.path.clone());
        let body = if r.path == "/v1/cluster" { r#"{"cluster_id":"a"}"# } else { TOPICS };
        (!*f.lock().unwrap()).then(|| http(200, "", body))
    })
    .await;
    let http = client([node("a", Some(leader_address), follower.clone()).await]);
    call_until(&http, &leader, "/v1/topics").await;
    let before = count(&follower, "/v1/topics");
    for _ in 0..5 {
        get(&http).await.expect("the leader responds");
    }
    assert_eq!(count(&follower, "/v1/topics"), before);

    *fails.lock().unwrap() = true;
    for _ in 0..5 {
        get(&http).await.expect("the user's address responds");
    }
    assert!(count(&follower, "/v1/topics") >= before + 5, "it is used again");
    assert_eq!(count(&follower, "/healthz"), 0);
}

/// Regression test: behind a balancer half of all requests failed, because each response named a
/// node that could not be reached from the client.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_named_address_that_leads_elsewhere_gets_no_request() {
    let hint = Log::default();
    let noted = |response: Option<String>| {
        let log = hint.clone();
        serve_raw(move |r: &Request| {
            log.lock().unwrap().push(format!("{} {}", r.path, r.headers.contains("secret")));
            response.clone()
        })
    };
    let elsewhere = [
        reserve_address(),
        "not an address".into(),
        noted(None).await,
        noted(Some(http(400, "", "<html>The plain HTTP request was sent to HTTPS port"))).await,
        noted(Some("SSH-2.0-OpenSSH_9.9\r\n".into())).await,
        noted(Some(http(200, "content-type: text/html\r\n", "<html>Welcome to nginx!"))).await,
        node("b", None, hint.clone()).await,
    ];
    for address in elsewhere {
        hint.lock().unwrap().clear();
        let log = Log::default();
        let http = client([node("a", Some(address.clone()), log.clone()).await]);
        for _ in 0..20 {
            get(&http).await.expect("the user's address works");
            sleep(Duration::from_millis(2)).await;
        }
        assert_eq!(count(&log, "/v1/topics true"), 20, "{address}");
        assert_eq!(count(&hint, "/v1/topics"), 0, "{address}");
        assert!(count(&hint, "/healthz") <= 1, "{address} is not tried again soon");
        assert_eq!(count(&hint, "/healthz true"), 0, "{address} does not get the token");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_without_time_for_a_retry_still_waits_as_an_overloaded_node_has_asked() {
    let refusal = r#"{"type":"","title":"","status":503,"code":"UNAVAILABLE","detail":"",
        "action":"","retriable":true,"retry_after_ms":5000,"limit":"load"}"#;
    let overloaded = serve_raw(|r| {
        Some(if r.path == "/healthz" { http(200, "", "ok\n") } else { http(503, "", refusal) })
    })
    .await;
    let (http, began) = (client([overloaded]), std::time::Instant::now());
    let result = http.call(Method::GET, "/v1/topics", None, Duration::from_secs(2)).await;
    assert!(matches!(&result, Err(Error::Refused(p)) if p.is_overload()), "{result:?}");
    assert!(began.elapsed() >= Duration::from_millis(1_900), "{:?}", began.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_given_address_that_fails_is_not_followed_again_soon() {
    let (log, asked) = (Log::default(), Log::default());
    let a = asked.clone();
    let useless = serve_raw(move |r| {
        a.lock().unwrap().push(r.path.clone());
        Some(http(404, "", "no such host"))
    })
    .await;
    let http = client([node("a", Some(useless.clone()), log.clone()).await, useless]);
    for _ in 0..10 {
        get(&http).await.expect("the other address works");
    }
    assert_eq!(*asked.lock().unwrap(), ["/healthz", "/v1/topics"]);
}

/// Ends TLS in front of `node`.
async fn tls_balancer(ca: &TestCa, dir: &std::path::Path, node: String) -> String {
    let issued = ca.issue(&["127.0.0.1"]).expect("a certificate");
    let tls = Arc::new(NodeTls::open(ca.write(dir, &issued).expect("written")).expect("valid"));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (tls, node) = (tls.clone(), node.clone());
            tokio::spawn(async move {
                let (mut client, _) = tls.accept(stream).await?;
                let mut node = TcpStream::connect(node).await?;
                tokio::io::copy_bidirectional(&mut client, &mut node).await
            });
        }
    });
    format!("https://{address}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_balancer_can_end_tls() {
    let dir = std::env::temp_dir().join(format!("baton-balancer-{}", std::process::id()));
    std::fs::create_dir_all(&dir).expect("a directory");
    let (ca, log) = (TestCa::new().expect("a CA"), Log::default());
    let leader = node("a", None, log.clone()).await;
    let follower = node("a", Some(leader), log.clone()).await;
    let balancer = tls_balancer(&ca, &dir, follower).await;
    let credentials = Credentials { ca: Some(dir.join("ca.pem")), token: Some("secret".into()) };
    let http = HttpClient::new(vec![balancer.clone()], &credentials).expect("valid");
    for _ in 0..20 {
        get(&http).await.expect("it works through the balancer");
    }
    assert_eq!(count(&log, "/v1/topics"), 20);
    let other_ca = TestCa::new().expect("a CA");
    std::fs::write(dir.join("ca.pem"), other_ca.certificate()).expect("written");
    let http = HttpClient::new(vec![balancer], &credentials).expect("valid");
    let error = get(&http).await.expect_err("the certificate is not from this CA");
    assert!(error.to_string().contains("cannot trust"), "{error}");
    let _ = std::fs::remove_dir_all(dir);
}

/// A server that gives the responses in turn, and then `http(200, …)`. Returns the number of
/// requests too.
async fn in_turn(responses: Vec<String>) -> (String, Arc<Mutex<usize>>) {
    let asked = Arc::<Mutex<usize>>::default();
    let a = asked.clone();
    let address = serve_raw(move |request| {
        if request.path.ends_with("/tickets") {
            return Some(http(200, "", r#"{"ticket": "a"}"#));
        }
        let mut asked = a.lock().unwrap();
        *asked += 1;
        Some(responses.get(*asked - 1).cloned().unwrap_or_else(|| http(200, "", TOPICS)))
    });
    (address.await, asked)
}
const PAGE: &str = "<html>Bad Gateway</html>";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_survives_the_failures_of_a_proxy() {
    let mut failures: Vec<String> =
        [408, 429, 500, 502, 503, 504, 520].map(|status| http(status, "", PAGE)).into();
    failures.extend([
        http(502, "", ""),
        http(502, "connection: close\r\n", PAGE),
        // Responses that break off.
        "HTTP/1.1 200 X\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n9\r\n{\"ite"
            .into(),
        "HTTP/1.1 200 X\r\nconnection: close\r\ncontent-length: 99\r\n\r\n{\"ite".into(),
        "HTTP/1.1 200 X\r\nconnection: close\r\n\r\n{\"ite".into(),
        "HTTP/1.1 200 X\r\nconnection: close".into(),
    ]);
    for failure in failures {
        let (address, asked) = in_turn(vec![failure.clone()]).await;
        let reply = get(&client([address])).await;
        assert_eq!(reply.map(|r| r.body).ok().as_deref(), Some(TOPICS.as_bytes()), "{failure}");
        assert_eq!(*asked.lock().unwrap(), 2, "{failure}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_that_the_proxy_closes_are_opened_again() {
    let address = serve_raw(|request| {
        let body = if request.path.ends_with("/tickets") { r#"{"ticket": "a"}"# } else { TOPICS };
        Some(http(200, "connection: close\r\n", body))
    })
    .await;
    let http = client([address]);
    for method in [Method::GET, Method::POST, Method::GET, Method::DELETE] {
        http.call(method, "/v1/topics/t", None, LIMIT).await.expect("a new connection");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_that_a_balancer_keeps_at_a_useless_node_is_given_up() {
    let address = serve_raw(|r| {
        Some(if r.connection == 0 { problem("NOT_READY") } else { http(200, "", TOPICS) })
    });
    get(&client([address.await])).await.expect("a new connection reaches another node");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_would_do_harm_twice_is_not_repeated() {
    let requests = [
        (Method::POST, "/v1/groups/g/rebalance"),
        (Method::DELETE, "/v1/topics/t"),
        (Method::DELETE, "/v1/groups/g/members/m?force=true"),
    ];
    for (method, path) in requests {
        let call = async |failure: String| {
            let (address, asked) = in_turn(vec![failure]).await;
            let result = client([address]).call(method.clone(), path, None, LIMIT).await;
            let asked = *asked.lock().unwrap();
            (result.map(|r| r.status).map_err(|e| e.to_string()), asked)
        };
        for status in [502, 503, 504] {
            let (result, asked) = call(http(status, "", PAGE)).await;
            let error = result.expect_err("the outcome is unknown");
            assert!(error.contains("outcome is unknown"), "{error}");
            assert_eq!(asked, 1, "{path} after {status}");
        }
        // These say that no node has received the request.
        assert_eq!(call(http(429, "", PAGE)).await, (Ok(200), 2));
        assert_eq!(call(problem("NOT_READY")).await, (Ok(200), 2));
    }
    let (address, _) = in_turn(vec![problem("UNAVAILABLE"), problem("UNKNOWN_TOPIC")]).await;
    let deleted = client([address]).call(Method::DELETE, "/v1/topics/t", None, LIMIT).await;
    assert_eq!(deleted.expect("the first attempt has deleted it").status, 204);
    let (address, _) = in_turn(vec![problem("UNKNOWN_TOPIC")]).await;
    let error = client([address]).call(Method::DELETE, "/v1/topics/t", None, LIMIT).await;
    assert!(matches!(error, Err(Error::Refused(p)) if p.status == 404));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_can_ask_for_more_time_than_the_caller_has() {
    let (address, asked) = in_turn(vec![http(429, "retry-after: 30\r\n", PAGE)]).await;
    let error = get(&client([address])).await.expect_err("there is no time left").to_string();
    assert!(error.contains("429") && error.contains("wait 30s"), "{error}");
    assert_eq!(*asked.lock().unwrap(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_server_is_not_taken_for_a_node() {
    let html = "content-type: text/html\r\n";
    let wrong = [
        (http(301, "location: https://baton.example.com/\r\n", ""), "https://baton.example.com/"),
        (http(400, html, "<html>sent to HTTPS port"), "write https://"),
        (http(403, html, "<html>Forbidden"), "status 403"),
        (http(404, "", ""), "status 404"),
        (http(413, html, "<html>Too Large"), "limits the size"),
        (http(200, html, "<html>Log in"), "a web page"),
    ];
    for (response, expected) in wrong {
        let (address, asked) = in_turn(vec![response.clone(), response]).await;
        let error = get(&client([address.clone()])).await.expect_err("no node").to_string();
        assert!(error.contains(expected) && error.contains("Check the address"), "{error}");
        assert_eq!(*asked.lock().unwrap(), 1, "{expected}");
        let node = node("a", None, Log::default()).await;
        get(&client([address, node])).await.expect("the second address is a node");
    }
}

/// An address that leads to the cluster whose id consists of the digit in `cluster`. It logs the
/// requests that it executes. The digit 0 stands for a node that names no cluster.
async fn address_of(cluster: Arc<Mutex<char>>, log: Log) -> String {
    serve_raw(move |r| {
        let digit = *cluster.lock().unwrap();
        let header = format!("x-baton-cluster: {}", digit.to_string().repeat(32));
        if digit != '0' && r.headers.contains("x-baton-cluster") && !r.headers.contains(&header) {
            return Some(problem("WRONG_CLUSTER").replacen(
                "\r\n",
                &format!("\r\n{header}\r\n"),
                1,
            ));
        }
        log.lock().unwrap().push(format!("{} {digit}", r.path));
        Some(http(200, &if digit == '0' { String::new() } else { format!("{header}\r\n") }, TOPICS))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_ignores_a_stray_address_and_only_a_command_never_leaves_its_cluster() {
    let (log, clusters) = (Log::default(), [(); 3].map(|()| Arc::new(Mutex::new('0'))));
    let mut nodes = Vec::new();
    for cluster in &clusters {
        nodes.push(address_of(cluster.clone(), log.clone()).await);
    }
    let lead_to = |digits: &str| {
        clusters.iter().zip(digits.chars()).for_each(|(c, digit)| *c.lock().unwrap() = digit);
    };
    let served_by = async |http: &HttpClient| {
        get(http).await.expect("a cluster serves it");
        log.lock().unwrap().last().and_then(|line| line.chars().last())
    };
    lead_to("aaa");
    let (library, command) = (client(nodes.clone()), client(nodes.clone()).staying());
    let pinned = client(nodes.clone()).with_cluster(&"A".repeat(32)).unwrap();
    for digits in ["aaa", "baa"] {
        lead_to(digits);
        for http in [&library, &command, &pinned] {
            assert_eq!(served_by(http).await, Some('a'), "{digits}");
        }
    }
    lead_to("bbb");
    assert_eq!(get(&pinned).await.unwrap_err().code(), Some("WRONG_CLUSTER"));
    assert!(command.call(Method::GET, "/v1/topics", None, LIMIT / 10).await.is_err());
    assert_eq!(count(&log, "/v1/topics b"), 0);
    assert_eq!(served_by(&library).await, Some('b'));
}
