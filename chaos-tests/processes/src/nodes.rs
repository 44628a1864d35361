//! Nodes that join and leave a running cluster, by the commands that operators use.

use crate::{
    GROUP, Host, ProcessCluster, SLOW,
    http::call,
    launcher::{Process, baton},
};
use baton_testkit::{PATIENCE, eventually, reserve_address};
use std::{
    fs,
    path::{Path, PathBuf},
};

impl ProcessCluster {
    /// Adds a node with `baton node add`, or replaces a node with `baton node replace`, and starts
    /// it with the command that this prints. Returns its id.
    pub fn add_node(&mut self, replaces: Option<usize>) -> usize {
        let id = self.nodes.len() + 1;
        self.hosts.push(Host::loopback());
        self.http.push(reserve_address());
        self.peers.push(reserve_address());
        self.nodes.push(None);
        let peer = self.peers[id - 1].clone();
        let mut command = match replaces {
            Some(old) => self.operate(&["node", "replace", &old.to_string(), &peer]),
            None => self.operate(&["node", "add", &peer]),
        };
        let printed = command.wait_for_line("baton serve ", PATIENCE);
        let arguments: Vec<String> = printed.split_whitespace().map(String::from).collect();
        assert_eq!(arguments[1], id.to_string(), "{arguments:?}");
        let mut node = baton(&["serve"]);
        node.args(arguments.iter().map(|a| match a.as_str() {
            "DIR" => self.dir.join(format!("node-{id}")).display().to_string(),
            "FILE" => self.dir.join("secret").display().to_string(),
            "127.0.0.1:7600" => self.http[id - 1].clone(),
            _ => a.clone(),
        }));
        node.args(["--wal-segment-mib", "1"]);
        self.nodes[id - 1] =
            Some(Process::start(&mut node, &self.dir.join(format!("node-{id}.log"))));
        command.wait_for_success();
        id
    }

    /// Removes a node with `baton node remove` and stops it.
    pub fn remove_node(&mut self, n: usize) {
        self.operate(&["node", "remove", &n.to_string()]).wait_for_success();
        self.kill_node(n);
    }

    /// Gives stopped nodes other addresses for peers. All nodes that start from now on have them in
    /// `--peers`.
    pub fn move_nodes(&mut self, nodes: &[usize]) {
        for n in nodes {
            self.peers[n - 1] = reserve_address();
        }
    }

    /// Waits until the nodes show the present addresses of all, and that another node can fail.
    pub fn wait_until_found(&self) {
        for http in &self.http {
            eventually(&format!("{http} stores {:?}", self.peers), || {
                let text = match call(http, "GET", "/v1/cluster", "", SLOW) {
                    Ok((.., body)) => body,
                    Err(error) => error.to_string(),
                };
                let cluster: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
                let nodes = cluster["nodes"].as_array().cloned().unwrap_or_default();
                let stored = nodes.iter().map(|node| node["peer"].as_str().unwrap_or_default());
                let is_found = stored.eq(self.peers.iter()) && cluster["spare_nodes"] == 1;
                is_found.then_some(()).ok_or(text)
            });
        }
    }

    /// Writes a backup with `baton backup`.
    pub fn backup(&self) -> PathBuf {
        let file = self.dir.join("backup.jsonl");
        self.operate(&["backup", &file.display().to_string()]).wait_for_success();
        file
    }

    /// Kills a node and deletes its data.
    pub fn lose_node(&mut self, n: usize) {
        self.kill_node(n);
        fs::remove_dir_all(self.dir.join(format!("node-{n}"))).expect("its data");
    }

    /// Puts a backup into the data directory of node 1, which has none.
    pub fn restore(&self, backup: &Path) {
        let output = self.dir.join("restore.out");
        let mut command = baton(&["restore"]);
        command.arg(backup).arg("--data").arg(self.dir.join("node-1"));
        Process::start(&mut command, &output).wait_for_success();
    }

    /// Waits until the votes of all shards are distributed evenly over these nodes, and another
    /// node can fail. Every node must say so, because a leader shows new voters before they commit.
    pub fn wait_for_votes(&self, nodes: &[usize]) {
        let check = |n: &usize| {
            let response = call(&self.http[n - 1], "GET", "/v1/cluster", "", SLOW);
            let text = response.map_err(|e| format!("node {n}: {e}"))?.2;
            let cluster: serde_json::Value = text.parse().unwrap_or_default();
            let shards = cluster["shards"].as_array().cloned().unwrap_or_default();
            let all = shards.iter().flat_map(|s| s["voters"].as_array().into_iter().flatten());
            let votes: Vec<usize> = all.filter_map(|v| Some(v.as_u64()? as usize)).collect();
            let count = |node: &usize| votes.iter().filter(|v| *v == node).count();
            let (most, least) = (nodes.iter().map(count).max(), nodes.iter().map(count).min());
            let only_these = votes.iter().all(|v| nodes.contains(v));
            let is_even = votes.len() == 3 * shards.len() && most <= least.map(|n| n + 1);
            let spare = cluster["spare_nodes"].as_u64();
            let state = format!("node {n}: votes {votes:?}, spare nodes {spare:?}");
            (only_these && is_even && spare > Some(0)).then_some(()).ok_or(state)
        };
        eventually(&format!("the votes are even on {nodes:?}"), || {
            nodes.iter().try_for_each(check)
        });
    }

    /// The fencing tokens of all partitions.
    pub fn tokens(&self) -> Vec<u64> {
        let v = self.ask("GET", &format!("/v1/groups/{GROUP}/assignment"), "");
        let all = v["partitions"].as_array().cloned().unwrap_or_default();
        all.iter().filter_map(|p| p["token"].as_u64()).collect()
    }

    /// Starts an operator command.
    fn operate(&self, args: &[&str]) -> Process {
        let output = self.dir.join(format!("{}.out", args.join("-").replace([':', '/'], "-")));
        Process::start(baton(args).args(["--servers", &self.http.join(",")]), &output)
    }
}
