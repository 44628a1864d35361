//! Every operation before the cluster exists, and with the id of another cluster.

use crate::fake::*;
use baton_api::{Backend, openapi_document};
use baton_api_types::{CLUSTER_HEADER, code, hex128};

/// The method and a path of each operation in the table.
fn operations() -> Vec<(String, String)> {
    let mut all = Vec::new();
    for (path, methods) in openapi_document()["paths"].as_object().unwrap() {
        let segments = path.split('/').map(|s| if s.starts_with('{') { "1" } else { s });
        let path = segments.collect::<Vec<_>>().join("/");
        all.extend(methods.as_object().unwrap().keys().map(|m| (m.to_uppercase(), path.clone())));
    }
    all
}

fn assert_untouched(fake: &Fake) {
    assert_eq!(fake.metadata().revision, 0);
    assert!(fake.0.lock().unwrap().requests.is_empty());
}

#[tokio::test]
async fn no_operation_writes_during_a_restore() {
    let fake = Fake::default();
    fake.0.lock().unwrap().is_forming = true;
    let at = start(&fake).await;
    let mut refused = operations();
    refused.retain(|(method, path)| method != "GET" || path == "/v1/backup");
    assert!(refused.len() > 20, "{refused:?}");
    for (method, path) in refused {
        let reply = call(at, &method, &path, r#"{"partitions":1}"#).await;
        assert!(reply.problem(code::NOT_READY).retriable, "{method} {path}");
        assert_eq!(reply.header(CLUSTER_HEADER), None);
    }
    assert_untouched(&fake);
    assert_eq!(call(at, "GET", "/v1/cluster", "").await.status, 200);
    let named = format!("{CLUSTER_HEADER}: {}\r\n", hex128(7));
    call_with(at, "GET", "/v1/topics", &named, "").await.problem(code::NOT_READY);
    fake.0.lock().unwrap().is_forming = false;
    assert_eq!(call(at, "PUT", "/v1/topics/1", r#"{"partitions":1}"#).await.status, 200);
}

#[tokio::test]
async fn every_operation_names_the_cluster_and_refuses_a_request_for_another() {
    let fake = Fake::default();
    let at = start(&fake).await;
    let header = |id| format!("{CLUSTER_HEADER}: {}\r\n", hex128(id).to_uppercase());
    for (method, path) in operations() {
        let reply = call_with(at, &method, &path, &header(7), r#"{"partitions":1}"#).await;
        reply.problem(code::WRONG_CLUSTER);
        assert_eq!(reply.header(CLUSTER_HEADER), Some(&*hex128(CLUSTER)), "{method} {path}");
    }
    assert_untouched(&fake);
    for headers in [String::new(), header(CLUSTER)] {
        let reply = call_with(at, "GET", "/healthz", &headers, "").await;
        assert_eq!((reply.status, reply.header(CLUSTER_HEADER)), (200, Some(&*hex128(CLUSTER))));
    }
}
