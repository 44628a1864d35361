//! `baton dev --secure`: three nodes with TLS, and clients that are let in or refused.

use baton_client::{
    Credentials,
    http::{HttpClient, Method},
};
use baton_process_tests::launcher::{DevCluster, Process, TempDir, baton, output};
use baton_testkit::{PATIENCE, eventually_async, reserve_address};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

struct SecureCluster {
    dev: DevCluster,
    dir: TempDir,
    address: String,
}

impl SecureCluster {
    fn start() -> SecureCluster {
        let dir = TempDir::new("secure");
        let dev = DevCluster::start(&dir, &["--secure"]);
        SecureCluster { address: format!("https://{}", dev.http[0]), dev, dir }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.join("secure").join(name)
    }

    /// An operator command with the token in a file.
    fn command(&self, token_file: &Path, args: &[&str]) -> Command {
        let mut command = baton(args);
        command.args(["--servers", &self.address, "--ca"]).arg(self.file("ca.pem"));
        command.arg("--token-file").arg(token_file);
        command
    }

    /// Runs an operator command. Returns its exit code and output.
    fn baton(&self, token_file: &Path, args: &[&str]) -> (Option<i32>, String) {
        let output = output(&mut self.command(token_file, args));
        let text = [output.stdout, output.stderr].concat();
        (output.status.code(), String::from_utf8_lossy(&text).into_owned())
    }

    /// Runs `baton node add`, and the command that it prints with the files of this cluster.
    fn add_node(&self) {
        let mut add = self.command(&self.file("admin.token"), &["node", "add", &reserve_address()]);
        let mut add = Process::start(&mut add, &self.dir.join("add.log"));
        let printed = add.wait_for_line("baton serve ", PATIENCE);
        let mut node = baton(&["serve"]);
        let mut option = "";
        for word in printed.split_whitespace() {
            match option {
                "--http" => node.arg(reserve_address()),
                "--data" => node.arg(self.dir.join("added")),
                "--secret-file" => node.arg(self.dir.join("secret")),
                "--tls-cert" => node.arg(self.file("node.pem")),
                "--tls-key" => node.arg(self.file("node.key")),
                "--tls-ca" => node.arg(self.file("ca.pem")),
                "--principals" => node.arg(self.file("principals")),
                _ => node.arg(word),
            };
            option = word;
        }
        let _node = Process::start(&mut node, &self.dir.join("added.log"));
        add.wait_for_success();
    }

    /// Credentials of a new principal.
    fn new_worker(&self, name: &str) -> Credentials {
        let mut create =
            baton(&["token", "create", name, "--role", "member", "--groups", "billing-"]);
        let created = output(create.arg("--file").arg(self.file("principals")));
        let token = String::from_utf8(created.stdout).expect("a token");
        Credentials { ca: Some(self.file("ca.pem")), token: Some(token) }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_secure_cluster_lets_in_only_whom_it_should() {
    let cluster = SecureCluster::start();
    let log = fs::read_to_string(cluster.dir.join("node-1.log")).expect("a log");
    assert!(!log.contains("TLS failed"), "{log}");

    let (admin, reader) = (cluster.file("admin.token"), cluster.file("reader.token"));
    let declare = ["topic", "declare", "t", "--partitions", "4"];
    assert_eq!(cluster.baton(&admin, &declare).0, Some(0));
    let (code, text) = cluster.baton(&reader, &declare);
    assert!(code == Some(1) && text.contains("reader has the role read"), "{code:?} {text}");
    let (code, text) = cluster.baton(&cluster.file("ca.pem"), &["status"]);
    assert!(code == Some(1) && !text.contains("CERTIFICATE"), "{code:?} {text}");

    let (ann, ben) = (cluster.new_worker("ann"), cluster.new_worker("ben"));
    for address in &cluster.dev.http {
        let http = HttpClient::new(vec![format!("https://{address}")], &ben).expect("valid");
        let whoami = async || http.call(Method::GET, "/v1/whoami", None, PATIENCE).await;
        eventually_async("the node reloads the principals", whoami).await;
    }
    let heartbeat = async |credentials: &Credentials, group: &str, epoch: i32| {
        let http = HttpClient::new(vec![cluster.address.clone()], credentials).expect("valid");
        let body = serde_json::json!({
            "member_epoch": epoch,
            "incarnation": "00000000000000000000000000000007",
            "subscribed_topics": ["t"],
        });
        let path = format!("/v1/groups/{group}/members/m/heartbeat");
        let body = Some(body.to_string().into_bytes());
        let reply = http.call(Method::POST, &path, body, PATIENCE).await;
        reply.map(drop).map_err(|e| e.to_string())
    };
    heartbeat(&ann, "billing-1", 0).await.expect("ann joins");
    heartbeat(&ann, "billing-1", 1).await.expect("ann continues her member");

    assert_eq!(cluster.baton(&admin, &["group", "pause", "billing-1", "--for", "10m"]).0, Some(0));
    // A member that is silent for two seconds is a fault.
    eventually_async("a pause is no fault", async || {
        heartbeat(&ann, "billing-1", 1).await?;
        let (code, text) = cluster.baton(&reader, &["group", "why", "billing-1"]);
        if code == Some(0) && text.contains("paused for") { Ok(()) } else { Err(text) }
    })
    .await;
    let (_, text) = cluster.baton(&reader, &["group", "history", "billing-1"]);
    assert!(text.contains("administrator admin paused rebalancing"), "{text}");

    let error = heartbeat(&ben, "billing-1", 1).await.expect_err("ben is refused");
    assert!(error.contains("FENCED_INCARNATION"), "{error}");
    let error = heartbeat(&ann, "orders", 0).await.expect_err("a group of others");
    assert!(error.contains("FORBIDDEN"), "{error}");
    let without_token = Credentials { token: None, ..ann };
    let error = heartbeat(&without_token, "billing-1", 0).await.expect_err("no token");
    assert!(error.contains("UNAUTHENTICATED"), "{error}");
    cluster.add_node();
}
