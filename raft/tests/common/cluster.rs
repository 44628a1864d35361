//! A cluster of three nodes in one process, connected over loopback, on simulated disks.

use std::collections::BTreeMap;

use baton_raft::{GroupHandle, RaftConfig, RaftNode};
use baton_storage::{SimDisk, SimKv};
use baton_testkit::{eventually_async, reserve_address};

use super::Machine;

/// Three nodes with the groups 0 and 1.
pub struct Cluster {
    pub addresses: BTreeMap<u64, String>,
    pub disks: BTreeMap<u64, (SimDisk, SimDisk, SimKv)>,
    pub nodes: BTreeMap<u64, (RaftNode, [Machine; 2])>,
}

impl Cluster {
    pub fn new() -> Cluster {
        let addresses = (1..=3).map(|id| (id, reserve_address())).collect();
        let disks =
            (1..=3).map(|id| (id, (SimDisk::new(), SimDisk::new(), SimKv::default()))).collect();
        Cluster { addresses, disks, nodes: BTreeMap::new() }
    }

    pub fn config(&self, id: u64) -> RaftConfig {
        // Longer timeouts than in production, because test machines may be overloaded.
        RaftConfig {
            node: id,
            listen: self.addresses[&id].clone(),
            secret: "test secret".into(),
            snapshot_every: 20,
            checkpoint_ms: 200,
            ..RaftConfig::default().with_timers_scaled(3)
        }
    }

    pub async fn start(&mut self, id: u64) {
        let machines = [Machine::default(), Machine::default()];
        let (wal, snapshots, state) = &self.disks[&id];
        let node = super::start(
            self.config(id),
            (wal.mount(), snapshots.mount(), state.mount()),
            &self.addresses,
            machines.clone(),
        )
        .await;
        self.nodes.insert(id, (node, machines));
    }

    pub async fn stop(&mut self, id: u64) {
        let (node, _) = self.nodes.remove(&id).unwrap();
        node.shutdown().await;
    }

    pub fn group(&self, id: u64, group: u16) -> GroupHandle {
        self.nodes[&id].0.group(group).unwrap()
    }

    /// Waits for a leader that a quorum confirms.
    pub async fn leader(&self, group: u16) -> u64 {
        eventually_async(&format!("group {group} has a leader"), async || {
            for id in self.nodes.keys() {
                if self.group(*id, group).status().is_leader
                    && self.group(*id, group).barrier().await.is_ok()
                {
                    return Some(*id);
                }
            }
            None
        })
        .await
    }

    /// Proposes `n` payloads and retries each until it is accepted.
    pub async fn write(&self, group: u16, from: u64, n: u64) {
        for i in from..from + n {
            let payload = format!("g{group} {i}").into_bytes();
            let (index, reply) = eventually_async("the entry is accepted", async || {
                self.group(self.leader(group).await, group).propose(payload.clone()).await
            })
            .await;
            assert!(index > 0);
            assert_eq!(reply, [b"did ", &payload[..]].concat());
        }
    }

    /// Waits until all running nodes have applied the same entries. Returns the distinct payloads
    /// in order.
    pub async fn agreed(&self, group: u16) -> Vec<Vec<u8>> {
        let states = eventually_async("the replicas converge", async || {
            let states: Vec<_> = self
                .nodes
                .values()
                .map(|(_, m)| m[group as usize].state.lock().unwrap().clone())
                .collect();
            let indexes: Vec<_> = states.iter().map(|s| s.index).collect();
            if indexes.iter().all(|i| *i == indexes[0] && *i > 0) {
                Ok(states)
            } else {
                Err(indexes)
            }
        })
        .await;
        assert!(
            states.iter().all(|s| s.chain == states[0].chain && s.payloads == states[0].payloads),
            "replicas differ"
        );
        let mut payloads = states[0].payloads.clone();
        payloads.dedup();
        payloads
    }
}

pub fn expected(group: u16, n: u64) -> Vec<Vec<u8>> {
    (0..n).map(|i| format!("g{group} {i}").into_bytes()).collect()
}
