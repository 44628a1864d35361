//! What a node keeps available when it is short of something.

use super::*;
use std::time::Duration;

#[test]
fn the_port_for_probes_serves_nothing_else_and_needs_no_tls() {
    let (dir, [http, peer], probes) = (Dir::new("probes"), addresses(), reserve_address());
    for args in [&["certificate", "ca"][..], &["certificate", "node", "127.0.0.1"]] {
        assert!(dir.run(args, &[]).0);
    }
    let tls = "--tls-cert 127.0.0.1.pem --tls-key 127.0.0.1.key";
    let options = format!("--node-id 1 --data data --http {http} --peers 1={peer} {tls}");
    let _node = Node::with_options(&dir, &format!("{options} --probes {probes}"));
    let client = Client::plain(&probes);
    assert_eq!(client.call(Method::GET, "/readyz").unwrap(), "ready\n");
    assert_eq!(client.call(Method::GET, "/healthz").unwrap(), "ok\n");
    for path in ["/", "/metrics", "/v1/cluster", "/v1/groups"] {
        assert!(client.call(Method::GET, path).unwrap_err().contains("does not exist"), "{path}");
    }
}

#[test]
fn the_oldest_removed_keys_give_way_only_to_a_request_that_then_fits() {
    let (dir, [http, peer]) = (Dir::new("removed"), addresses());
    // The state budget is 32 MiB.
    let options =
        format!("--node-id 1 --data data --http {http} --peers 1={peer} --memory-mib 256");
    let operator = Operator { node: Node::with_options(&dir, &options), http, dir };
    let client = Client::plain(&operator.http);
    let write_list = |count: usize| {
        let keys = (0..count).map(|n| json!({"key": format!("k{n}"), "value": "v".repeat(900)}));
        std::fs::write(operator.dir.path("keys.json"), Value::from_iter(keys).to_string()).unwrap();
    };
    let has_removed = |group: &str| {
        let path = format!("/v1/groups/{group}/removed-keys?limit=1");
        client.call(Method::GET, &path).unwrap().contains("k0")
    };
    write_list(9_200);
    for group in ["old", "new"] {
        operator.expect(&format!("keys set {group} keys.json"), true, "");
        let path = format!("/v1/groups/{group}/keys?force=true");
        client.send(Method::PUT, &path, &json!({"keys": ["live"]})).unwrap();
    }
    operator.expect("keys set first keys.json", true, "");

    write_list(16_400);
    let began = std::time::Instant::now();
    operator.expect("keys set large keys.json", false, "state budget");
    assert!(began.elapsed() < Duration::from_secs(30), "the command has retried");
    write_list(9_200);
    operator.expect("keys set second keys.json --dry-run", true, "");
    // Nothing announces that the node has checked, which it does every second.
    std::thread::sleep(Duration::from_millis(2_500));
    assert!(has_removed("old") && has_removed("new"));

    operator.expect("keys set second keys.json", true, "");
    eventually("the older removal is forgotten", || !has_removed("old"));
    operator.expect("group history old", true, "the state budget needs the room of removed keys");
    assert!(has_removed("new"));

    write_list(8_200);
    operator.expect("keys set third keys.json", true, "");
    operator.expect("health", true, "The state budget of");
}
