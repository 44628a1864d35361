//! Nodes that have missed changes.

use super::{TIMEOUT, cut, heal, in_parallel, operations, send, start};
use baton_process_tests::launcher::{baton, output};
use baton_testkit::eventually;
use std::{
    io::{BufRead, BufReader, Write},
    net::TcpStream,
    process::Output,
};

const MARK: &str = "x-baton-outdated: true";
/// These describe the node itself, or what it sees.
const ABOUT_THE_NODE: [&str; 5] =
    ["/healthz", "/metrics", "/openapi.json", "/v1/cluster", "/v1/whoami"];

/// The status line and the headers. The body may be an endless stream.
fn read_head(server: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(server).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nhost: {server}\r\n\r\n").unwrap();
    let lines = BufReader::new(stream).lines().map(Result::unwrap);
    lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n")
}

fn run(line: &str, servers: &str) -> Output {
    output(baton(&line.split(' ').collect::<Vec<_>>()).env("BATON_SERVERS", servers))
}

#[test]
fn every_read_without_a_quorum_fails_or_is_marked() {
    let Some((network, cluster)) = start("mark") else { return };
    let isolated = &cluster.http[0];
    let mut paths = Vec::new();
    for operation in operations(&cluster) {
        match operation.strip_prefix("GET ").filter(|path| !ABOUT_THE_NODE.contains(path)) {
            Some("/v1/keys") => paths.push("/v1/keys?search=key".into()),
            path => paths.extend(path.map(|path| path.replace(['{', '}'], ""))),
        }
    }
    cut(&network, 1, 2);
    cut(&network, 1, 3);
    eventually("node 1 has no quorum", || {
        !cluster.ask("GET", "/v1/cluster", "").to_string().contains(r#""quorum":true"#)
    });
    in_parallel(&paths, |path| {
        let head = read_head(isolated, path);
        assert!(head.starts_with("HTTP/1.1 503") || head.contains(MARK), "{path}: {head}");
    });

    for (change, list) in
        [("topic declare fresh --partitions 1", "topic list"), ("keys add fresh a", "group list")]
    {
        eventually(change, || run(change, &cluster.http[1]).status.success());
        eventually("the command finds a current list", || {
            let Output { stdout, stderr, .. } = run(list, &cluster.http.join(","));
            String::from_utf8_lossy(&stdout).contains("fresh") && stderr.is_empty()
        });
        let old = run(list, isolated);
        let warns = String::from_utf8_lossy(&old.stderr).contains("may be outdated");
        assert!(old.status.success() && warns, "{old:?}");
    }
    heal(&network, 1, 2);
    heal(&network, 1, 3);
    for path in &paths {
        eventually("the mark disappears", || !read_head(isolated, path).contains(MARK));
    }
    cluster.delete_files();
}

#[test]
fn offset_of_a_recreated_topic_is_kept_or_refused() {
    let Some((network, cluster)) = start("reset") else { return };
    let mut names = (0..).map(|number| format!("g{number}"));
    let (group, leader, meta_leader) =
        eventually("a group has another leader than the topics", || {
            let group = names.next()?;
            let leader = cluster.leader_of(&group);
            let meta_leader =
                cluster.ask("GET", "/v1/cluster", "")["meta"]["leader"].as_u64()? as usize;
            (leader != meta_leader).then_some((group, leader, meta_leader))
        });
    let wait_for_topics = || {
        eventually("the group's leader has all topics", || {
            send(&cluster.http[leader - 1], "GET /v1/topics/work", TIMEOUT).0 == 200
        })
    };
    wait_for_topics();
    cut(&network, leader, meta_leader);
    let third = &cluster.http[5 - leader - meta_leader];
    eventually("it is deleted", || send(third, "DELETE /v1/topics/work", TIMEOUT).0 == 404);
    eventually("it is declared", || {
        run("topic declare work --partitions 1", third).status.success()
    });
    // Unlike the command, this request names no revision.
    let offsets = r#"{"offsets": [{"topic": "work", "partition": 0, "offset": 7}]}"#;
    let request = format!("PUT /v1/groups/{group}/offsets {offsets}");
    let reset = || {
        let (status, response) = send(third, &request, TIMEOUT);
        status == 200 && response["results"][0]["code"].is_null()
    };
    let was_accepted = reset();
    heal(&network, leader, meta_leader);
    wait_for_topics();
    eventually("the offset is accepted", || was_accepted || reset());
    // An offset of the deleted topic would be dropped by now.
    std::thread::sleep(std::time::Duration::from_secs(1));
    let found = cluster.ask("GET", &format!("/v1/groups/{group}/offsets"), "");
    assert_eq!(found["offsets"][0]["offset"], 7, "{found}");
    cluster.delete_files();
}
