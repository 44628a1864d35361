//! An operator's commands about nodes, on a cluster without other faults (`safety.md` 40).
//!
//! A command is refused exactly if it would leave no quorum or no leader. Otherwise it ends. In both
//! cases the cluster accepts changes afterwards.

use super::{
    harness::{Cluster, NODES, http},
    node_faults::transfer,
    plan::Plan,
    runner::{as_admin, pause},
};
use baton_client::{
    Credentials, Error,
    http::{HttpClient, Method},
};
use baton_raft::faults;
use baton_storage::Crash;
use serde_json::{Value, json};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// How often a request is repeated, every 250 ms.
const ATTEMPTS: usize = 240;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum NodeCommand {
    Add,
    /// Adds a node at an address where none runs, then removes it.
    AddAndCancel,
    Remove(u64),
    /// Removes a node that restarts and becomes a shard's leader halfway through. The node that is
    /// down returns only then.
    RemoveAndElect(u64),
    Replace(u64),
    /// Drains a node, then cancels the drain.
    DrainAndCancel(u64),
    /// Drains all nodes, one after the other.
    DrainAll,
}

/// A command on a cluster of the nodes 1 to `nodes`.
#[derive(Clone, Copy, Debug)]
pub struct NodeCase {
    pub nodes: u64,
    /// Killed directly before the command.
    pub down: Option<u64>,
    pub command: NodeCommand,
}

impl NodeCase {
    /// Every command, on each target, with no node down and with each one.
    pub fn all(nodes: u64) -> Vec<NodeCase> {
        use NodeCommand::*;
        let targeted = (1..=nodes).flat_map(|n| [Remove(n), Replace(n), DrainAndCancel(n)]);
        let commands = targeted.chain([Add, AddAndCancel, DrainAll]);
        let downs = || (1..=nodes).filter(|_| nodes > 1).map(Some).chain([None]);
        commands
            .flat_map(|command| downs().map(move |down| NodeCase { nodes, down, command }))
            .collect()
    }

    /// The error says what went wrong.
    pub fn run(self, seed: u64) -> Result<(), String> {
        let run = std::thread::spawn(move || {
            faults::reset();
            let runtime = madsim::runtime::Runtime::with_seed_and_config(seed, Default::default());
            runtime.block_on(async move {
                baton_client::clock::set_source(faults::now_ns);
                let mut plan = Plan {
                    shards: 3,
                    nodes_change: true,
                    has_zones: false,
                    ..Plan::draw_as(seed, false)
                };
                (plan.late_timers, plan.peer_copies) = Default::default();
                let cluster = Cluster::new(plan, Arc::default());
                let operator = Operator { cluster: cluster.clone(), nodes: NODES.collect() };
                as_admin(&cluster, operator.run(self)).await
            })
        });
        run.join().ok().flatten().unwrap_or(Err("a panic".into()))
    }
}

struct Operator {
    cluster: Arc<Cluster>,
    /// The nodes that the cluster must have.
    nodes: BTreeSet<u64>,
}

impl Operator {
    async fn run(mut self, case: NodeCase) -> Result<(), String> {
        self.check_cluster().await?;
        while self.nodes.len() as u64 > case.nodes {
            self.remove(self.nodes.len() as u64).await?;
        }
        while (self.nodes.len() as u64) < case.nodes {
            self.add(None).await?;
        }
        self.check_cluster().await?;
        case.down.inspect(|node| self.cluster.kill_as(*node, Crash::LoseUnsynced));
        self.command(case).await?;
        self.check_cluster().await?;
        let broken = self.cluster.observed().broken.take();
        broken.map_or(Ok(()), |(_, why)| Err(why.to_string()))
    }

    async fn command(&mut self, case: NodeCase) -> Result<(), String> {
        let expect = |must_be_refused: bool, is_done: bool| match must_be_refused == is_done {
            true => Err(format!("carried out: {is_done}")),
            false => Ok(()),
        };
        match case.command {
            NodeCommand::Add => expect(false, self.add(None).await?),
            NodeCommand::Replace(node) => expect(false, self.add(Some(node)).await?),
            NodeCommand::AddAndCancel => {
                let body = json!({"peer": "10.0.0.99:7700"});
                let has_begun = |answer: &Value| answer["detail"].to_string().contains("caught up");
                self.repeat(Method::PUT, "/v1/nodes/99", Some(body), has_begun).await?;
                expect(false, self.remove(99).await?)
            }
            NodeCommand::Remove(node) => {
                let loses_quorum = case.nodes == 3 && case.down.is_some_and(|down| down != node);
                expect(case.nodes == 1 || loses_quorum, self.remove(node).await?)
            }
            NodeCommand::RemoveAndElect(node) => {
                self.elect_during_removal(node).await?;
                case.down.inspect(|down| self.cluster.restart(*down));
                expect(false, self.remove(node).await?)
            }
            // The request cannot reach the node, and says so.
            NodeCommand::DrainAndCancel(node) if case.down == Some(node) => {
                let answer =
                    self.send(Method::POST, &format!("/v1/nodes/{node}/drain"), None).await;
                expect(true, answer.is_ok())
            }
            NodeCommand::DrainAndCancel(node) => {
                expect(case.nodes == 1, self.drain(Method::POST, node).await?)?;
                expect(false, self.drain(Method::DELETE, node).await?)?;
                self.until("the node is ready", || self.is_ready(node)).await
            }
            NodeCommand::DrainAll => {
                let mut all = true;
                for node in self.running() {
                    all &= self.drain(Method::POST, node).await?;
                }
                expect(true, all)
            }
        }
    }

    /// The cluster has its nodes, one of them is ready, and the metadata and every shard can change.
    async fn check_cluster(&self) -> Result<(), String> {
        self.until("a node is ready", || self.running().into_iter().any(|n| self.is_ready(n)))
            .await?;
        let topic = format!("t{}", self.cluster.now());
        let body = json!({"partitions": 1});
        self.repeat(Method::PUT, &format!("/v1/topics/{topic}"), Some(body), |_| true).await?;
        for group in 0..8 {
            let body = json!({"offsets": [{"topic": topic, "partition": 0, "offset": 1}]});
            let is_stored = |answer: &Value| answer["results"][0]["code"].is_null();
            self.repeat(
                Method::PUT,
                &format!("/v1/groups/g{group}/offsets"),
                Some(body),
                is_stored,
            )
            .await?;
        }
        let has_nodes = |view: &Value| {
            let nodes = view["nodes"].as_array().into_iter().flatten();
            nodes.filter_map(|n| n["node_id"].as_u64()).eq(self.nodes.iter().copied())
        };
        self.repeat(Method::GET, "/v1/cluster", None, has_nodes).await.map(drop)
    }

    async fn add(&mut self, replaces: Option<u64>) -> Result<bool, String> {
        let node = self.cluster.start_new_node();
        let body = json!({"peer": self.cluster.peer(node), "replaces": replaces});
        self.nodes.insert(node);
        let is_done = self.change(Method::PUT, node, Some(body)).await?;
        replaces.into_iter().for_each(|old| self.stop(old));
        Ok(is_done)
    }

    async fn remove(&mut self, node: u64) -> Result<bool, String> {
        let is_done = self.change(Method::DELETE, node, None).await?;
        if is_done && self.nodes.contains(&node) {
            self.stop(node);
        }
        Ok(is_done)
    }

    /// Lets a node lead a shard after it has left the meta group. The shard cannot move meanwhile,
    /// because its next voter is down.
    async fn elect_during_removal(&self, node: u64) -> Result<(), String> {
        let has_left = |answer: &Value| answer["detail"].to_string().contains("in place");
        self.repeat(Method::DELETE, &format!("/v1/nodes/{node}"), None, has_left).await?;
        // The restart ends the node's drain.
        self.cluster.kill_as(node, Crash::KillProcess);
        self.cluster.restart(node);
        for shard in (0..self.cluster.plan.shards).cycle().take(ATTEMPTS) {
            transfer(&self.cluster, shard, node).await;
            pause(100).await;
            if self.cluster.leader(shard) == Some(node) {
                return Ok(());
            }
        }
        Err(format!("node {node} does not become a leader"))
    }

    fn stop(&mut self, node: u64) {
        self.nodes.remove(&node);
        self.cluster.with_control(node, |c| c.out = true);
        self.cluster.kill_as(node, Crash::KillProcess);
    }

    async fn change(&self, method: Method, node: u64, body: Option<Value>) -> Result<bool, String> {
        self.repeat(method, &format!("/v1/nodes/{node}"), body, |answer| answer["done"] == true)
            .await
    }

    async fn drain(&self, method: Method, node: u64) -> Result<bool, String> {
        self.repeat(method, &format!("/v1/nodes/{node}/drain"), None, |_| true).await
    }

    /// Repeats a request until its answer is right. False: it is refused.
    async fn repeat(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
        is_right: impl Fn(&Value) -> bool,
    ) -> Result<bool, String> {
        let mut last = String::new();
        for _ in 0..ATTEMPTS {
            match self.send(method.clone(), path, body.clone()).await {
                Ok(answer) if is_right(&answer) => return Ok(true),
                Err(Error::Refused(problem)) if problem.status == 400 => return Ok(false),
                other => last = format!("{other:?}"),
            }
            pause(250).await;
        }
        Err(format!("{method} {path} does not end: {last}"))
    }

    /// Sends a request to the running nodes in turn.
    async fn send(&self, method: Method, path: &str, body: Option<Value>) -> Result<Value, Error> {
        let running = self.running();
        let node = running.get(self.cluster.now() as usize % running.len().max(1));
        let client = HttpClient::new(vec![http(*node.unwrap_or(&1))], &Credentials::default())?;
        let body = body.map(|body| body.to_string().into_bytes());
        let reply = client.call(method, path, body, Duration::from_secs(12)).await?;
        Ok(serde_json::from_slice(&reply.body).unwrap_or_default())
    }

    async fn until(&self, what: &str, holds: impl Fn() -> bool) -> Result<(), String> {
        for _ in 0..ATTEMPTS {
            if holds() {
                return Ok(());
            }
            pause(250).await;
        }
        Err(format!("not in time: {what}"))
    }

    fn running(&self) -> Vec<u64> {
        self.nodes.iter().copied().filter(|node| self.cluster.is_up(*node)).collect()
    }

    fn is_ready(&self, node: u64) -> bool {
        let node = self.cluster.observed().nodes.get(&node).cloned();
        node.is_some_and(|node| node.ready().is_ok())
    }
}
