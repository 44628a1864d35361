//! A state machine that records all payloads, and a function that starts a node on simulated disks.

#![allow(dead_code)]

#[cfg(not(madsim))]
pub mod cluster;
#[cfg(not(madsim))]
pub mod link;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use baton_raft::{
    CheckpointReader, CheckpointStore, FrozenChanges, RaftConfig, RaftNode, StateMachine,
};
use baton_storage::wal::{GroupLog, Wal, WalOptions};
use baton_storage::{SimDisk, SimKv};

/// State of one group on one node. The test shares it.
#[derive(Clone, Debug, Default)]
pub struct State {
    pub index: u64,
    pub chain: u64,
    pub payloads: Vec<Vec<u8>>,
    /// Number of payloads that are in a checkpoint.
    pub frozen: usize,
    pub restored: u64,
}

type Hook = Arc<dyn Fn(u64, u64) + Send + Sync>;

#[derive(Clone, Default)]
pub struct Machine {
    pub state: Arc<Mutex<State>>,
    /// Called with index and chain hash after each entry.
    pub hook: Option<Hook>,
}

fn mix(h: u64, bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(h ^ 0xcbf2_9ce4_8422_2325, |h, b| (h ^ u64::from(*b)).wrapping_mul(0x0100_0000_01b3))
}

impl StateMachine for Machine {
    fn apply(&mut self, index: u64, term: u64, payload: &[u8]) -> Vec<u8> {
        let mut s = self.state.lock().unwrap();
        assert!(index > s.index, "entry {index} applied after {}", s.index);
        s.chain = mix(mix(s.chain, &term.to_be_bytes()), payload);
        s.payloads.push(payload.to_vec());
        let mut reply = b"did ".to_vec();
        reply.extend_from_slice(payload);
        reply
    }

    /// Stores one pair for each payload, so that checkpoints are incremental.
    fn freeze(&mut self) -> FrozenChanges {
        let mut s = self.state.lock().unwrap();
        let from = s.frozen;
        s.frozen = s.payloads.len();
        let (new, head) =
            (s.payloads[from..].to_vec(), bincode::serialize(&(s.index, s.chain)).unwrap());
        Box::new(move || {
            let pairs = new
                .into_iter()
                .enumerate()
                .map(|(i, p)| ([b"p", &(from + i).to_be_bytes()[..]].concat(), Some(p)));
            pairs.chain([(b"head".to_vec(), Some(head))]).collect()
        })
    }

    fn load(&mut self, stored: &CheckpointReader) -> Result<(), String> {
        let head = stored.get(b"head").map_err(|e| e.to_string())?.ok_or("no head")?;
        let (index, chain) = bincode::deserialize(&head).map_err(|e| e.to_string())?;
        let mut payloads = Vec::new();
        stored
            .visit(b"p", b"p", &mut |_, p| {
                payloads.push(p.to_vec());
                Ok(())
            })
            .map_err(|e| e.to_string())?;
        let frozen = payloads.len();
        let mut s = self.state.lock().unwrap();
        *s = State { index, chain, payloads, frozen, restored: s.restored + 1 };
        Ok(())
    }

    fn on_applied(&mut self, index: u64, _term: u64) {
        let mut s = self.state.lock().unwrap();
        s.index = index;
        if let Some(hook) = &self.hook {
            hook(index, s.chain);
        }
    }
}

pub fn open(disk: SimDisk) -> (Wal<SimDisk>, BTreeMap<u16, GroupLog>) {
    open_with(disk, 1 << 16)
}
fn open_with(disk: SimDisk, segment_bytes: u64) -> (Wal<SimDisk>, BTreeMap<u16, GroupLog>) {
    Wal::open(disk, WalOptions::new(segment_bytes, [7; 24])).unwrap()
}

/// Starts a node with groups 0 and 1.
pub async fn start(
    config: RaftConfig,
    disks: (SimDisk, SimDisk, SimKv),
    peers: &BTreeMap<u64, String>,
    machines: [Machine; 2],
) -> RaftNode {
    start_with_segments(1 << 16, config, disks, peers, machines).await
}

/// Like [`start`], with another size of log segments.
pub async fn start_with_segments(
    segment_bytes: u64,
    config: RaftConfig,
    (wal, snapshots, state): (SimDisk, SimDisk, SimKv),
    peers: &BTreeMap<u64, String>,
    machines: [Machine; 2],
) -> RaftNode {
    start_with_log(config, open_with(wal, segment_bytes), (snapshots, state), peers, machines).await
}

/// Like [`start`], with a log that is already open.
pub async fn start_with_log(
    config: RaftConfig,
    log: (Wal<SimDisk>, BTreeMap<u16, GroupLog>),
    (snapshots, state): (SimDisk, SimKv),
    peers: &BTreeMap<u64, String>,
    machines: [Machine; 2],
) -> RaftNode {
    let machines = machines
        .into_iter()
        .enumerate()
        .map(|(group, m)| (group as u16, Box::new(m) as Box<dyn StateMachine>))
        .collect();
    let node = config.node;
    let forward: baton_raft::ForwardHandler = Arc::new(move |from, body| {
        Box::pin(async move {
            let mut reply = format!("{from} to {node}: ").into_bytes();
            reply.extend_from_slice(&body);
            reply
        })
    });
    let checkpoints = CheckpointStore::open(&state, [7; 24], 0..2).unwrap();
    RaftNode::start(config, log, snapshots, checkpoints, machines, peers.clone(), forward)
        .await
        .unwrap()
}

/// Simulates a power loss with a random kind of data loss.
#[cfg(madsim)]
pub fn crash(disk: &SimDisk) {
    use baton_storage::Crash;
    use madsim::rand::{Rng, thread_rng};
    let kinds = [
        Crash::LoseUnsynced,
        Crash::KeepAll,
        Crash::KeepPrefix,
        Crash::KeepSuffix,
        Crash::KeepSome,
        Crash::KillProcess,
    ];
    let kind = kinds[thread_rng().gen_range(0..kinds.len())];
    disk.crash(kind, &mut |n| thread_rng().gen_range(0..n));
}
