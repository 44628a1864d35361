//! Disks that go back in time without any peer knowing in advance (`safety.md` 26).
//!
//! Acknowledged writes can be lost, so the usual checkers do not apply. Instead, a replica that
//! differs must exit or be outvoted, and the other two must continue.

use super::{
    disks::{Disks, disks, set_disks},
    harness::{Cluster, NODES},
    plan::Plan,
    runner::{as_admin, pause},
    workload::admin,
};
use baton_node::Node;
use baton_raft::faults;
use madsim::rand::{Rng, seq::SliceRandom, thread_rng};
use serde_json::json;
use std::sync::Arc;

/// Time to notice a rewind, after the last node has started.
const NOTICE_MS: u64 = 5_000;
/// In some runs, the shard moves to this node before the witness returns.
const SPARE: u64 = 4;
const MOVE_MS: u64 = 15_000;

/// How the cluster has dealt with a rewind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RewindOutcome {
    /// A new leader has sent the lost entries again.
    CaughtUp,
    RefusedInHandshake,
    LostEntries,
    LogsContradict,
    Outvoted,
}

/// Runs a seed with a seeded bug (0 for none). The error says what went wrong.
pub fn run_rewind(seed: u64, bug: u8) -> Result<RewindOutcome, String> {
    let run = std::thread::spawn(move || {
        baton_seeded_bugs::set(bug);
        faults::reset();
        let runtime = madsim::runtime::Runtime::with_seed_and_config(seed, Default::default());
        runtime.block_on(async move {
            baton_client::clock::set_source(faults::now_ns);
            // A snapshot would overwrite the difference, as the manual admits.
            let plan = Plan {
                nodes_change: seed % 6 == 5,
                shards: 1,
                snapshot_every: 10_000,
                has_zones: false,
                ..Plan::draw_as(seed, false)
            };
            let cluster = Cluster::new(plan, Arc::default());
            let result = as_admin(&cluster, Rewind(cluster.clone()).run(seed)).await?;
            Some(result.map_err(|why| format!("{why}\n{}", cluster.observed().log.join("\n"))))
        })
    });
    run.join().ok().flatten().unwrap_or(Err("a panic".into()))
}

struct Rewind(Arc<Cluster>);

impl Rewind {
    async fn run(self, seed: u64) -> Result<RewindOutcome, String> {
        let mut nodes = [1, 2, 3];
        nodes.shuffle(&mut thread_rng());
        NODES.for_each(|node| self.0.with_control(node, |c| c.may_end = true));
        self.put("/v1/topics/t", json!({"partitions": 1})).await?;
        // Until the cluster has raised its feature level.
        pause(thread_rng().gen_range(3_000..4_000)).await;
        let has_spare = self.0.plan.nodes_change;
        if has_spare {
            let body = json!({"peer": self.0.peer(self.0.start_new_node())});
            self.put(&format!("/v1/nodes/{SPARE}"), body).await?;
        }
        let in_metadata = !has_spare && thread_rng().gen_bool(0.3);
        self.write(1, in_metadata).await?;
        let is_fork = !seed.is_multiple_of(3);
        if is_fork {
            self.fork(nodes, in_metadata).await?;
        } else {
            let copy = disks(&self.0, nodes[0]).copy();
            self.write(random(1..4), in_metadata).await?;
            self.rewind(nodes[0], copy);
            self.start(&nodes[..1]);
        }
        pause(NOTICE_MS).await;
        let outcome = self.check(nodes).await?;
        if is_fork && outcome == RewindOutcome::CaughtUp {
            return Err("acknowledged writes were lost, and no node has noticed".into());
        }
        self.write(1, in_metadata).await.map(|()| outcome)
    }

    /// Two nodes form a quorum without the writes that the witness has. It starts last.
    async fn fork(
        &self,
        [witness, rewound, lagging]: [u64; 3],
        in_metadata: bool,
    ) -> Result<(), String> {
        let copy = disks(&self.0, rewound).copy();
        self.0.kill(lagging, true);
        // Either side may have the higher term, or both may reuse the same log ids.
        for _ in 0..[0, 1, 1, 2][random(0..4)] {
            self.restart(&[witness, rewound], in_metadata).await?;
        }
        self.write(random(3..8), in_metadata).await?;
        self.0.kill(witness, true);
        self.rewind(rewound, copy);
        if self.0.plan.nodes_change {
            self.0.kill(SPARE, true);
            self.start(&[SPARE]);
        }
        self.start(&[rewound, lagging]);
        self.write(random(1..16), in_metadata).await?;
        for _ in 0..random(0..2) {
            self.restart(&[rewound, lagging], in_metadata).await?;
        }
        if self.0.plan.nodes_change {
            pause(MOVE_MS).await;
        }
        self.start(&[witness]);
        Ok(())
    }

    /// Two nodes agree. The suspect agrees too, has exited, or is outvoted.
    async fn check(&self, [suspect, second, third]: [u64; 3]) -> Result<RewindOutcome, String> {
        let state = |id| {
            let node = self.node(id)?;
            Ok::<_, String>((node.inspect(0, |shard| shard.digest()), node.metadata()))
        };
        if state(second)? != state(third)? {
            return Err(format!("nodes {second} and {third} differ"));
        }
        let view = self.on(second, |node| async move { node.cluster() }).await?;
        let named =
            Vec::from_iter(view.nodes.iter().filter_map(|n| n.divergence.as_ref().and(Some(n.id))));
        let outcome = match self.0.ended(suspect) {
            Some(why) if why.contains("have diverged") => RewindOutcome::LogsContradict,
            Some(why) if why.contains("lost synced writes") => RewindOutcome::LostEntries,
            Some(why) if why.contains("old copy") => RewindOutcome::RefusedInHandshake,
            Some(why) => return Err(why),
            None if named == [suspect] => RewindOutcome::Outvoted,
            None if named.is_empty() && state(suspect)? == state(second)? => {
                RewindOutcome::CaughtUp
            }
            None => return Err(format!("node {suspect} differs, but the alarm names {named:?}")),
        };
        // After a move, the shard has three sound replicas, and the suspect votes only on metadata.
        let is_unneeded = self.0.is_up(suspect) && !view.shards[0].voters.contains(&suspect);
        if view.spare_nodes != Some(u64::from(outcome == RewindOutcome::CaughtUp || is_unneeded)) {
            return Err(format!("{outcome:?}, and {:?} nodes are spare", view.spare_nodes));
        }
        if outcome == RewindOutcome::Outvoted {
            self.check_never_leads(suspect).await?;
        }
        Ok(outcome)
    }

    /// Neither a transfer nor the leader's failure gives the node a lease.
    async fn check_never_leads(&self, outvoted: u64) -> Result<(), String> {
        let leader = self.0.leader(0).filter(|leader| *leader != outvoted);
        let leader = leader.ok_or("no other node leads")?;
        if self
            .on(leader, move |node| async move { node.transfer(0, outvoted).await.is_ok() })
            .await?
        {
            return Err("a transfer to the outvoted node was accepted".into());
        }
        self.0.kill(leader, true);
        for _ in 0..200 {
            pause(25).await;
            if self.on(outvoted, |node| async move { node.lease(0).await }).await?.is_some() {
                return Err("the outvoted node has a lease".into());
            }
        }
        // An outvoted replica stores no entries, so the next write needs both other nodes.
        self.start(&[leader]);
        Ok(())
    }

    fn node(&self, id: u64) -> Result<Node, String> {
        self.0.observed().nodes.get(&id).cloned().ok_or(format!("node {id} has exited"))
    }

    /// Asks a node on its own host, because the clocks of the hosts differ.
    async fn on<F: Future<Output: Send + 'static> + Send + 'static>(
        &self,
        id: u64,
        ask: impl FnOnce(Node) -> F,
    ) -> Result<F::Output, String> {
        let host = self.0.sim.get_node(self.0.host(id)).ok_or("no such host")?;
        host.spawn(ask(self.node(id)?)).await.map_err(|e| e.to_string())
    }

    fn rewind(&self, node: u64, copy: Disks) {
        self.0.kill(node, true);
        set_disks(&self.0, node, copy);
        self.0.event(format!("node {node} is rewound"));
    }

    fn start(&self, nodes: &[u64]) {
        for node in nodes {
            self.0.with_control(*node, |c| c.may_end = true);
            self.0.restart(*node);
        }
    }

    async fn restart(&self, nodes: &[u64], in_metadata: bool) -> Result<(), String> {
        nodes.iter().for_each(|node| self.0.kill(*node, true));
        self.start(nodes);
        self.write(1, in_metadata).await
    }

    /// Each write has a value of its own.
    async fn write(&self, count: usize, in_metadata: bool) -> Result<(), String> {
        for _ in 0..count {
            let now = self.0.now();
            if in_metadata {
                self.put(&format!("/v1/topics/t{now}"), json!({"partitions": 1})).await?;
            } else {
                let body = json!({"offsets": [{"topic": "t", "partition": 0, "offset": now}]});
                self.put("/v1/groups/g/offsets", body).await?;
            }
        }
        Ok(())
    }

    async fn put(&self, path: &str, body: serde_json::Value) -> Result<(), String> {
        for _ in 0..20 {
            if admin(&self.0)
                .put(path, &body)
                .await
                .is_ok_and(|(status, r)| status < 300 && r["done"] != false)
            {
                return Ok(());
            }
            pause(250).await;
        }
        Err(format!("PUT {path} keeps failing"))
    }
}

fn random(range: std::ops::Range<usize>) -> usize {
    thread_rng().gen_range(range)
}
