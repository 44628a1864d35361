//! What commands and cursors show is complete, and as short as the question allows.

use super::*;

struct Cluster {
    _node: Node,
    dir: Dir,
    http: String,
    client: Client,
}

impl Cluster {
    fn new(name: &str) -> Cluster {
        let dir = Dir::new(name);
        let (node, http) = Node::single(&dir);
        Cluster { _node: node, client: Client::plain(&http), dir, http }
    }

    #[track_caller]
    fn expect(&self, line: &str, succeeds: bool, text: &str) -> String {
        let words = Vec::from_iter(line.split(' '));
        let (done, printed) = self.dir.run(&words, &[("BATON_SERVERS", &self.http)]);
        assert!(done == succeeds && printed.contains(text), "{line}: {printed}");
        printed
    }

    fn get(&self, path: &str) -> Value {
        serde_json::from_str(&self.client.call(Method::GET, path).unwrap()).unwrap()
    }

    fn join(&self, member: &str, mut body: Value) {
        self.client.extend_sessions("g");
        body["incarnation"] = "1".repeat(32).into();
        body["member_epoch"] = 0.into();
        let path = format!("/v1/groups/g/members/{member}/heartbeat");
        self.client.send(Method::POST, &path, &body).unwrap();
    }
}

#[test]
fn a_dry_run_fails_as_the_real_run_does_and_markup_needs_a_format() {
    let cluster = Cluster::new("dry-run");
    let write = |text: &str| fs::write(cluster.dir.path("list"), text).unwrap();
    write("acme\nbolt\n#cato\n");
    cluster.expect("keys set g list", false, "line 3: \"#cato\" looks like a comment");
    cluster.expect("keys set g list --dry-run", false, "--format lines");
    cluster.expect("keys set g list --format lines", true, "added 3 keys");
    write("acme\nbolt\n#cato\n#dora\n");
    cluster.expect("keys set g list", true, "added 1 key");
    write("acme\nbolt\n#cato\n// dora\n");
    cluster.expect("keys set g list", false, "line 4");

    write("acme\n");
    cluster.expect("keys set g list --dry-run", false, "would remove 3 keys");
    cluster.expect("keys set g list --dry-run -o json", false, "TOO_MANY_KEYS_REMOVED");
    cluster.expect("keys set g list --dry-run --force", true, "would remove 3 keys");
    cluster.join("m", json!({"keys": true}));
    cluster.expect("keys add g acme --pool eu --dry-run", false, "needs --force");
    cluster.expect("keys add g acme --pool eu --dry-run --force", true, "would change the pool");
}

#[test]
fn a_question_about_one_key_omits_the_others() {
    let cluster = Cluster::new("one-key");
    cluster.expect("keys add g acme bolt cato", true, "");
    cluster.expect("keys suspend g cato", true, "");
    cluster.join("m", json!({"keys": true}));
    for (path, wanted) in
        [("?key=bolt", "bolt"), ("/assignment?key=bolt", "bolt"), ("/keys?suspended=true", "cato")]
    {
        let text = cluster.get(&format!("/v1/groups/g{path}")).to_string();
        assert!(text.contains(wanted) && !text.contains("acme"), "{path}: {text}");
    }
    assert_eq!(cluster.get("/v1/groups/g?key=bolt")["keys"], 3);
    cluster.expect("group why g --key bolt", true, "bolt is owned by m");
    cluster.expect("group why g --key dora", false, "has no dora");
    cluster.expect("keys describe g bolt", true, "working");
}

#[test]
fn a_filtered_cursor_returns_the_removal_of_an_earlier_owner() {
    let cluster = Cluster::new("cursor");
    cluster.expect("keys add g acme", true, "");
    cluster.join("m", json!({"keys": true}));
    let read = |since: &Value| cluster.get(&format!("/v1/groups/g/history?key=acme&since={since}"));
    let first = read(&json!(0));
    cluster.client.call(Method::DELETE, "/v1/groups/g/members/m?force=true").unwrap();
    let second = read(&first["next"]);
    assert_eq!(second["records"][0]["kind"], "removed", "{second}");
    assert_eq!(second.get("truncated"), None);
}

#[test]
fn deleting_a_topic_names_the_groups_that_use_it() {
    let cluster = Cluster::new("topic-users");
    cluster.expect("topic declare t --partitions 4", true, "");
    cluster.join("m", json!({"subscribed_topics": ["t"]}));
    cluster.expect("topic delete t --yes", true, "members of g use t");
}
