//! An operator suspends a failing key, rewinds it, restores a backup and resumes the key.

use super::*;

#[test]
fn a_suspended_key_is_rewound_in_a_running_group_and_survives_a_restore() {
    let (old, new) = (Dir::new("suspend"), Dir::new("suspend-restored"));
    let (node, http) = Node::single(&old);
    let baton = |http: &str, line: &str| {
        old.run(&Vec::from_iter(line.split(' ')), &[("BATON_SERVERS", http)])
    };
    let run = |http: &str, line: &str| {
        let (done, printed) = baton(http, line);
        assert!(done, "{line}: {printed}");
        printed
    };
    run(&http, "keys add g acme bolt");
    let client = Client::plain(&http);
    client.extend_sessions("g");
    let (path, incarnation) = ("/v1/groups/g/members/m/heartbeat", "1".repeat(32));
    let mut last = json!({"member_epoch": 0, "assignment_revision": 0});
    let mut heartbeat = |mut body: Value| {
        body["incarnation"] = json!(incarnation);
        for field in ["member_epoch", "assignment_revision"] {
            body[field] = last[field].take();
        }
        last = serde_json::from_str(&client.send(Method::POST, path, &body).unwrap()).unwrap();
    };
    heartbeat(json!({"keys": true}));
    eventually("the error", || {
        heartbeat(json!({"stalled": [{"topic": "@keys", "partitions": [0], "error": "oops"}]}));
        run(&http, "keys list g").contains(": oops")
    });
    let described = run(&http, "keys describe g acme");
    for part in ["failing for", "oops", "127.0.0.1", "from nobody to m", "keys suspend g acme"] {
        assert!(described.contains(part), "{part}: {described}");
    }
    let has_metric = |line| client.call(Method::GET, "/metrics").unwrap().contains(line);
    assert!(has_metric(r#"baton_group_failing_partitions{group="g"} 1"#));
    assert!(has_metric(r#"baton_group_keys{group="g"} 2"#));

    let reset = "offsets reset g --key acme --to 4712 --yes";
    run(&http, "keys suspend g acme --reason broken");
    let (done, printed) = baton(&http, reset);
    assert!(!done && printed.contains("keys suspend --wait g acme"), "still owned: {printed}");
    eventually("the release", || {
        heartbeat(json!({"owned": [{"topic": "@keys", "partitions": [1]}]}));
        baton(&http, reset).0
    });
    assert!(has_metric(r#"baton_group_suspended_keys{group="g",cause="manual"} 1"#));
    assert!(has_metric("baton_unowned_partitions 0"));
    let suspended = run(&http, "keys list g --suspended -o json");
    assert!(suspended.contains("4712") && !suspended.contains("bolt"), "{suspended}");
    let key: Value = serde_json::from_str(&run(&http, "keys describe g acme -o json")).unwrap();
    assert_eq!((&key["offset"], &key["suspended"]["reason"]), (&json!(4712), &json!("broken")));
    assert!(!baton(&http, "keys describe g acm").0, "a prefix is not a key");

    // The restored cluster waits for the longest session in the backup.
    let revision = &last["assignment_revision"];
    let query = format!("incarnation={incarnation}&assignment_revision={revision}");
    client.call(Method::DELETE, &format!("/v1/groups/g/members/m?{query}")).unwrap();
    run(&http, "group config g --unset consumer.session.timeout.ms");
    eventually("a backup with the default session", || {
        let _ = fs::remove_file(old.path("saved"));
        run(&http, "backup saved");
        !fs::read_to_string(old.path("saved")).unwrap().contains(":600000")
    });
    drop(node);
    assert!(new.run(&["restore", &old.path("saved"), "--data", "d1"], &[]).0);
    let (_node, http) = Node::single(&new);
    assert_eq!(run(&http, "keys list g --suspended -o json"), suspended);
    assert_eq!(run(&http, "keys resume g acme"), "resumed 1 key: acme\n");
    assert_eq!(run(&http, "keys list g --suspended"), "g has no suspended keys\n");
}

#[test]
fn a_quoted_name_replaces_a_key_only_with_format_lines() {
    let dir = Dir::new("key-list");
    let (_node, http) = Node::single(&dir);
    let baton = |line: &str| dir.run(&Vec::from_iter(line.split(' ')), &[("BATON_SERVERS", &http)]);
    assert!(baton("keys add g acme bolt").0);
    fs::write(dir.path("export"), "\"acme\"\r\nbolt\r\n").unwrap();
    for (option, succeeds, text) in [
        ("--force", false, "--format csv"),
        ("--format csv", true, "no change"),
        ("--format lines", true, "removed 1 key: acme"),
    ] {
        let (done, printed) = baton(&format!("keys set g export {option}"));
        assert!(done == succeeds && printed.contains(text), "{option}: {printed}");
    }
}
