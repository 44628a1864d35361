//! The ways in which a node can be sick for a long time. `scenarios::masking` checks that the other
//! nodes mask them.

use super::{
    harness::{Cluster, NODES},
    plan::Ms,
    runner::pause,
};
use baton_raft::faults::{
    self,
    links::{self, LinkFaults},
};
use madsim::rand::{Rng, thread_rng};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Sickness {
    /// The node's links to one or both of its `peers` are slow or thin, lose packets, or refuse new
    /// connections. In a larger cluster, that means half of them or all.
    BadLinks {
        faults: LinkFaults,
        peers: usize,
    },
    Cut(Cut),
    SlowDisk {
        sync_ms: Ms,
    },
    /// The node is out for `down`, then works for `up`, and so on.
    Recurring {
        outage: Outage,
        down: Ms,
        up: Ms,
    },
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Outage {
    Crash,
    Pause,
    Cut(Cut),
    /// One connection to a peer stalls for good, while the others work.
    StalledConnection,
}

/// Which directions are cut between the node and each of its two peers. Further peers take turns.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Cut {
    pub incoming: [bool; 2],
    pub outgoing: [bool; 2],
}

impl Cut {
    fn set(&self, cluster: &Cluster, node: u64, is_active: bool) {
        for (i, peer) in cluster.others(node).into_iter().enumerate() {
            cluster.set_one_way(peer, node, !(is_active && self.incoming[i % 2]));
            cluster.set_one_way(node, peer, !(is_active && self.outgoing[i % 2]));
        }
    }
}

impl Outage {
    pub fn set(&self, cluster: &Cluster, node: u64, is_active: bool) {
        match (self, is_active) {
            (Outage::Crash, true) => cluster.kill(node, false),
            (Outage::Crash, false) => cluster.restart(node),
            (Outage::Pause, true) => cluster.sim.pause(cluster.host(node)),
            (Outage::Pause, false) => cluster.sim.resume(cluster.host(node)),
            (Outage::Cut(cut), _) => cut.set(cluster, node, is_active),
            (Outage::StalledConnection, true) => {
                let peers = cluster.others(node);
                links::stall_connection(node, peers[thread_rng().gen_range(0..peers.len())]);
            }
            (Outage::StalledConnection, false) => {}
        }
    }
}

impl Sickness {
    /// Keeps a node sick until `end`.
    pub async fn afflict(self, cluster: &Cluster, node: u64, end: Ms) {
        let (down, up) = match self {
            Sickness::Recurring { down, up, .. } => (down, up),
            _ => (Ms::MAX, 0),
        };
        let remaining = || end.saturating_sub(cluster.now());
        while remaining() > 0 {
            self.set(cluster, node, true);
            pause(down.min(remaining())).await;
            self.set(cluster, node, false);
            pause(up.min(remaining())).await;
        }
    }

    fn set(&self, cluster: &Cluster, node: u64, is_active: bool) {
        match *self {
            Sickness::BadLinks { faults, peers } => {
                let faults = if is_active { faults } else { LinkFaults::default() };
                let others = cluster.others(node);
                for &peer in &others[..others.len() * peers / 2] {
                    links::set(node, peer, faults);
                }
            }
            Sickness::Cut(cut) => cut.set(cluster, node, is_active),
            Sickness::SlowDisk { sync_ms } => {
                set_sync_time(cluster, node, if is_active { sync_ms } else { 0 })
            }
            Sickness::Recurring { outage, .. } => outage.set(cluster, node, is_active),
        }
    }
}

pub fn set_sync_time(cluster: &Cluster, node: u64, ms: Ms) {
    faults::change(cluster.host(node), |host| host.slow_disk_ms = ms);
}

/// Sets the round trip between any two nodes.
pub fn set_distance(round_trip_ms: Ms) {
    for a in NODES {
        for b in NODES.filter(|b| *b > a) {
            links::set(a, b, LinkFaults { round_trip_ms, ..LinkFaults::default() });
        }
    }
}
