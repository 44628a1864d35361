//! Two teams share a node, and one of them undoes a mistake with its own token.

use super::*;

/// Each command of the team, and a part of its output. The audit log gets the third text.
const STEPS: &[(&str, &str, &str)] = &[
    (
        "offsets reset shop-1 --key acme --to 4711 --metadata page-7 --yes",
        "4711",
        "set offsets of group shop-1",
    ),
    ("keys remove shop-1 acme", "keys add shop-1 acme", "shop-1: removed acme"),
    ("keys list shop-1 --removed", "4711", ""),
    ("keys set shop-1 both --dry-run --restore=false", "would discard the state of 1 key", ""),
    ("keys set shop-1 both --dry-run", "would restore 1 key: acme (offset 4711, weight 3)", ""),
    ("keys set shop-1 both", "restored 1 key: acme", "restored acme"),
    ("keys describe shop-1 acme", "Offset         4711\nMetadata       page-7", ""),
    ("offsets list shop-1", "page-7", ""),
    ("offsets reset shop-1 --key acme --to 4711 --yes", "DISCARDED-METADATA", ""),
    ("group config shop-1 --set offsets.retention.minutes=60", "60", "PATCH /v1/groups/shop-1"),
    ("keys suspend shop-1 acme", "suspended 1 key", "suspended acme"),
    ("keys set shop-1 none --force", "removed 2 keys", "removed Acme-2"),
    (
        "keys add shop-1 acme --restore=false",
        "4711, weight 3, suspended",
        "added without restoring acme",
    ),
    ("keys add shop-1 Acme-2 --restore", "(no offset, weight 3)", "restored Acme-2"),
    ("keys list shop-1 --removed", "no removed keys", ""),
    ("offsets delete shop-1 --key acme --yes", "", "DELETE /v1/groups/shop-1/offsets?key=acme"),
    ("group list", "shop-1", ""),
    ("health", "healthy", ""),
    ("group delete shop-1 --keys --yes", "deleted", "DELETE /v1/groups/shop-1?keys=true"),
];

#[test]
fn a_team_administers_only_its_own_groups_and_every_deletion_is_audited() {
    let (dir, [http, peer]) = (Dir::new("teams"), addresses());
    let [root, ann] = [("root", "*"), ("ann", "shop-")].map(|(name, groups)| {
        let args =
            ["token", "create", name, "--role=admin", "--file=principals", "--groups", groups];
        String::from_utf8(output(&mut dir.baton(&args, &[])).stdout).unwrap().trim().to_string()
    });
    let options =
        format!("--node-id 1 --data d --http {http} --peers 1={peer} --principals principals");
    let _node = Node::with_options(&dir, &options);
    let run = |token: &str, line: &str| {
        dir.run(
            &Vec::from_iter(line.split(' ')),
            &[("BATON_SERVERS", &http), ("BATON_TOKEN", token)],
        )
    };
    eventually("readiness", || run(&root, "keys add payroll acme").0);
    assert!(run(&ann, "keys add shop-1 acme Acme-2 --weight 3").0);
    let search = |token: &str, query: &str| -> Value {
        let credentials = Credentials { ca: None, token: Some(token.into()) };
        let http = HttpClient::new(vec![http.clone()], &credentials).unwrap();
        let client = Client(tokio::runtime::Runtime::new().unwrap(), http);
        let found = client.call(Method::GET, &format!("/v1/keys?limit=2&search={query}"));
        serde_json::from_str(&found.unwrap()).unwrap()
    };
    let [other, exact, longer] = [("payroll", "acme"), ("shop-1", "acme"), ("shop-1", "Acme-2")]
        .map(|(group, key)| json!({"group": group, "key": key}));
    assert_eq!(search(&root, "ACME"), json!({"items": [other, exact], "more": true}));
    assert_eq!(search(&ann, "ACME"), json!({"items": [exact, longer], "more": false}));
    assert_eq!(search(&ann, "e-"), json!({"items": [longer], "more": false}));

    // The team's settings need tickets from the meta group.
    let credentials = Credentials { ca: None, token: Some(ann.clone()) };
    let team = HttpClient::new(vec![http.clone()], &credentials).unwrap();
    let order = br#"{"valid_for_ms": 1}"#.to_vec();
    let fetch = team.call(Method::POST, "/v1/tickets", Some(order), PATIENCE);
    tokio::runtime::Runtime::new().unwrap().block_on(fetch).unwrap();

    fs::write(dir.path("both"), "acme\nAcme-2\n").unwrap();
    fs::write(dir.path("none"), "").unwrap();
    for (line, expected, audited) in STEPS {
        let (done, printed) = run(&ann, line);
        assert!(
            done && printed.contains(expected) && !printed.contains("payroll"),
            "{line}: {printed}"
        );
        let is_audit =
            |line: &str| ["audit", "ann", audited].iter().all(|part| line.contains(part));
        eventually(audited, || dir.log().lines().any(is_audit));
        if line.contains("shop-1") {
            let (done, printed) = run(&ann, &line.replace("shop-1", "payroll"));
            assert!(!done && printed.contains("limited to groups"), "{line}: {printed}");
        }
    }
}

#[test]
fn a_worker_reads_what_token_create_says() {
    let (dir, [http, peer]) = (Dir::new("reads"), addresses());
    let [payroll, shop] = [
        ("pay --groups=payroll --limit-reads=false", "can read all groups"),
        ("shop --groups=shop-", "can read only these groups"),
    ]
    .map(|(options, note)| {
        let line = format!("token create --role=member --file=principals {options}");
        let output = output(&mut dir.baton(&Vec::from_iter(line.split(' ')), &[]));
        assert!(String::from_utf8_lossy(&output.stderr).contains(note), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    });
    let options =
        format!("--node-id 1 --data d --http {http} --peers 1={peer} --principals principals");
    let _node = Node::with_options(&dir, &options);
    let run = |token: &str, line: &str| {
        dir.run(
            &Vec::from_iter(line.split(' ')),
            &[("BATON_SERVERS", &http), ("BATON_TOKEN", token)],
        )
    };
    eventually("readiness", || run(&payroll, "keys add payroll acme").0);
    assert!(run(&shop, "run --singleton shop-1 -- true").0);
    assert!(run(&shop, "keys list shop-1").0 && run(&payroll, "keys list shop-1").0);
    assert!(run(&shop, "keys list payroll").1.contains("limited to groups"));
}

#[test]
fn only_a_caller_who_may_join_sees_the_credentials_in_values() {
    let (dir, [http, peer]) = (Dir::new("masks"), addresses());
    let callers = [
        ("root --role=admin", true),
        ("worker --role=member --groups=cameras", true),
        ("router --role=member --groups=edge- --limit-reads=false", false),
        ("scraper --role=read", false),
    ]
    .map(|(options, may_join)| {
        let line = format!("token create --file=principals {options}");
        let output = output(&mut dir.baton(&Vec::from_iter(line.split(' ')), &[]));
        (String::from_utf8(output.stdout).unwrap(), may_join)
    });
    let options =
        format!("--node-id 1 --data d --http {http} --peers 1={peer} --principals principals");
    let _node = Node::with_options(&dir, &options);
    let run = |token: &str, line: &str| {
        let env = [("BATON_SERVERS", &*http), ("BATON_TOKEN", token)];
        dir.run(&Vec::from_iter(line.split(' ')), &env)
    };
    let (root, masked) = (&callers[0].0, "rtsp://ann:***@door");
    eventually("readiness", || {
        run(root, "keys add cameras door old --value rtsp://ann:s3cret@door").0
    });
    assert!(run(root, "keys remove cameras old").0);
    assert!(run(root, &format!("keys add cameras door --value {masked}")).1.contains("no change"));
    let (is_done, printed) = run(root, &format!("keys add cameras yard --value {masked}"));
    assert!(!is_done && printed.contains("only asterisks"), "{printed}");

    // Every read of the API that the callers may send, with and without a key.
    for (token, may_join) in &callers {
        let credentials = Credentials { ca: None, token: Some(token.clone()) };
        let http = HttpClient::new(vec![http.clone()], &credentials).unwrap();
        let client = Client(tokio::runtime::Runtime::new().unwrap(), http);
        let document = client.call(Method::GET, "/openapi.json").unwrap();
        let document: Value = serde_json::from_str(&document).unwrap();
        let mut with_value = 0;
        for path in document["paths"].as_object().unwrap().keys().filter(|p| !p.ends_with("events"))
        {
            let path = path.replace("{group}", "cameras").replace("{key}", "door");
            for query in ["", "?key=door"].into_iter().filter(|_| !path.contains('{')) {
                let body = client.call(Method::GET, &format!("{path}{query}")).unwrap_or_default();
                assert!(*may_join || !body.contains("s3cret"), "{path}: {body}");
                if body.contains("rtsp://ann:") {
                    assert_eq!(body.contains(r#""value_masked":true"#), !may_join, "{body}");
                    with_value += 1;
                }
            }
        }
        assert!(with_value >= 3, "the list, the key and the removed keys");
        let shown = if *may_join { "s3cret".into() } else { format!("{masked} (masked)") };
        for line in
            ["keys list cameras", "keys list cameras --removed", "keys describe cameras door"]
        {
            assert!(run(token, line).1.contains(&shown), "{line}");
        }
    }
}
