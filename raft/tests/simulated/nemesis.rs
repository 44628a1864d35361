//! Crashes, lost connections and membership changes.

use crate::{SimulatedCluster, common, random, run_node};
use madsim::{net::NetSim, rand::Rng, runtime::Handle, task::NodeId, time::sleep};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

fn random_member(of: &BTreeSet<u64>) -> u64 {
    *of.iter().nth(madsim::rand::thread_rng().gen_range(0..of.len())).unwrap()
}
fn without(of: &BTreeSet<u64>, one: u64) -> BTreeSet<u64> {
    of.iter().copied().filter(|id| *id != one).collect()
}
/// The nodes of `all` that are no voters, and all voters except a random one.
fn replace_random(all: &BTreeSet<u64>, voters: &BTreeSet<u64>) -> BTreeSet<u64> {
    all.difference(voters).copied().chain(without(voters, random_member(voters))).collect()
}

/// Injects the faults of a plan.
pub struct Nemesis {
    cluster: Arc<SimulatedCluster>,
    sim: Handle,
    hosts: BTreeMap<u64, NodeId>,
}

impl Nemesis {
    pub fn start(cluster: Arc<SimulatedCluster>) -> Nemesis {
        let sim = Handle::current();
        let hosts = (1..=cluster.plan.nodes())
            .map(|id| {
                let cluster = cluster.clone();
                let host = sim
                    .create_node()
                    .name(format!("n{id}"))
                    .ip(format!("10.0.0.{id}").parse().unwrap())
                    .init(move || run_node(id, cluster.clone()))
                    .build();
                (id, host.id())
            })
            .collect();
        Nemesis { cluster, sim, hosts }
    }

    fn kill(&self, id: u64) {
        self.sim.kill(self.hosts[&id]);
        let (wal, snapshots, state) = &self.cluster.disks[&id];
        common::crash(wal);
        common::crash(snapshots);
        state.crash(madsim::rand::thread_rng().gen_range(0..=state.unsynced()));
        self.cluster.observed().machines.remove(&id);
        self.cluster.observed().groups.remove(&id);
        self.cluster.observed().crashes += 1;
        self.cluster.event("killed", &[id]);
    }

    fn restart(&self, id: u64) {
        self.sim.restart(self.hosts[&id]);
    }

    fn set_link(&self, a: u64, b: u64, up: bool) {
        let (net, a, b) = (NetSim::current(), self.hosts[&a], self.hosts[&b]);
        for (x, y) in [(a, b), (b, a)] {
            if up { net.unclog_link(x, y) } else { net.clog_link(x, y) }
        }
    }

    /// Disconnects a node from all others for a random time in ms.
    async fn isolate(&self, id: u64, from: u64, to: u64) {
        let others = || self.hosts.keys().copied().filter(|other| *other != id);
        others().for_each(|other| self.set_link(id, other, false));
        sleep(Duration::from_millis(random(from, to))).await;
        others().for_each(|other| self.set_link(id, other, true));
    }

    pub async fn crash_nodes(&self, round: u64, leader: u64) {
        let victims = match round % 4 {
            0 => vec![leader],
            1 => vec![leader % 3 + 1],
            2 => vec![1, 2, 3],
            _ => vec![random(1, 4)],
        };
        // In half of the rounds the disk fails first, during a write.
        if random(0, 2) == 0 {
            for id in &victims {
                self.cluster.disks[id].0.crash_at(random(1, 8));
                self.cluster.disks[id].1.crash_at(random(1, 8));
            }
            sleep(Duration::from_millis(random(20, 1000))).await;
        }
        victims.iter().for_each(|id| self.kill(*id));
        sleep(Duration::from_millis(random(5, 2500))).await;
        victims.iter().for_each(|id| self.restart(*id));
    }

    pub async fn restart_voter(&self, leader: u64) {
        self.restart_last_follower(leader, leader % 3 + 1, (leader + 1) % 3 + 1).await;
    }

    /// Restarts `second` when the lease rests on its promise alone.
    async fn restart_last_follower(&self, leader: u64, first: u64, second: u64) {
        self.set_link(leader, first, false);
        sleep(Duration::from_millis(random(600, 1500))).await;
        self.set_link(leader, second, false);
        self.kill(second);
        self.restart(second);
        sleep(Duration::from_millis(random(800, 3000))).await;
        self.set_link(leader, first, true);
        self.set_link(leader, second, true);
    }

    pub async fn change_members(&self, round: u64) {
        let cluster = &self.cluster;
        let all: BTreeSet<u64> = self.hosts.keys().copied().collect();
        match round % 4 {
            0 => cluster.set_voters("added", |_| all.clone(), async |_| {}).await,
            // May remove the leader.
            1 => {
                let change = |now: &BTreeSet<u64>| {
                    if now.len() > 3 { without(now, random_member(now)) } else { now.clone() }
                };
                cluster.set_voters("removed", change, async |_| {}).await
            }
            2 => self.replace_by_lagging_node(&all).await,
            _ => self.kill_leader_during_replacement(all).await,
        }
    }

    /// The new voter misses entries after it has caught up, and crashes once it has a vote. Then
    /// the leader is disconnected. Finally, one of the new voters restarts during a lease.
    async fn replace_by_lagging_node(&self, all: &BTreeSet<u64>) {
        let cluster = &self.cluster;
        let replace = |now: &BTreeSet<u64>| replace_random(all, now);
        let lag = async |new| self.isolate(new, 300, 2000).await;
        cluster.set_voters("replaced by a lagging node", replace, lag).await;
        let new = cluster.leader().and_then(|g| g.status().voters.last().copied()).unwrap_or(4);
        self.kill(new);
        self.restart(new);
        let leader = cluster.observed().last_leader();
        self.isolate(leader, 800, 3000).await;
        sleep(Duration::from_secs(1)).await;
        let leader = cluster.observed().last_leader();
        let voters = cluster.leader().map(|g| g.voters()).unwrap_or_default();
        if let [first, second] = Vec::from_iter(without(&voters, leader))[..] {
            self.restart_last_follower(leader, first, second).await;
        }
    }

    /// The next leader may know the old voters, the new ones, or both.
    async fn kill_leader_during_replacement(&self, all: BTreeSet<u64>) {
        let cluster = self.cluster.clone();
        let change = madsim::task::spawn(async move {
            let replace =
                |now: &BTreeSet<u64>| replace_random(&all, now).into_iter().take(3).collect();
            cluster.set_voters("replaced while the leader fails", replace, async |_| {}).await;
        });
        sleep(Duration::from_millis(random(0, 600))).await;
        let leader = self.cluster.observed().last_leader();
        self.kill(leader);
        sleep(Duration::from_millis(random(5, 2500))).await;
        self.restart(leader);
        change.await.unwrap();
    }
}
