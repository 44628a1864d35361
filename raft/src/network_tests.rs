//! Sends Raft messages to a running node, as its leader would.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use baton_storage::wal::{Wal, WalOptions};
use baton_storage::{Disk, DiskFile, SimDisk, SimFile, SimKv};
use baton_testkit::{PATIENCE, eventually_async};
use openraft::impls::leader_id_std::LeaderId;
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{RPCOption, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, TransferLeaderRequest, TransferLeaderResponse, VoteResponse,
};
use openraft::vote::RaftLeaderId;
use openraft::{BasicNode, EntryPayload};
use tokio::net::TcpListener;
use tokio::time::{Instant, timeout};

use crate::api::{FrozenChanges, StateMachine};
use crate::checkpoint::CheckpointReader;
use crate::checkpoint_store::CheckpointStore;
use crate::config::RaftConfig;
use crate::election::LeaderContact;
use crate::ids::{GroupNo, NodeId};
use crate::log_writer::{LogHealth, LogWriter};
use crate::message_kinds::*;
use crate::network::wire::{self, AppendResponse};
use crate::network::{NetworkFactory, PeerClient, handle, parts};
use crate::node::RaftNode;
use crate::peer::{self, Handler, LocalIdentity, Peers};
use crate::restore_guard::RestoreGuard;
use crate::runtime::Executor;
use crate::snapshot::{Snapshot, SnapshotDir, SnapshotFile};
use crate::types::{Entry, LogId, Payload, SnapshotMeta, TypeConfig, Vote, decode, encode};

mod leases;

const GROUP: GroupNo = 1;
/// The node that leads the group in these tests. Only its messages exist.
const LEADER: NodeId = 2;

/// Stops a thread until the gate is open.
#[derive(Default)]
struct Gate(Mutex<bool>, Condvar);

impl Gate {
    fn set_closed(&self, closed: bool) {
        *self.0.lock().unwrap() = closed;
        self.1.notify_all();
    }
    fn pass(&self) {
        drop(self.1.wait_while(self.0.lock().unwrap(), |closed| *closed).unwrap());
    }
}

/// A disk that syncs only while its gate is open.
#[derive(Clone)]
struct GatedDisk(SimDisk, Arc<Gate>);
struct GatedFile(SimFile, Arc<Gate>);

impl Disk for GatedDisk {
    type File = GatedFile;
    fn create(&self, name: &str) -> io::Result<GatedFile> {
        Ok(GatedFile(self.0.create(name)?, self.1.clone()))
    }
    fn open(&self, name: &str) -> io::Result<GatedFile> {
        Ok(GatedFile(self.0.open(name)?, self.1.clone()))
    }
    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)
    }
    fn sync_dir(&self) -> io::Result<()> {
        self.0.sync_dir()
    }
}
impl DiskFile for GatedFile {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.0.read_at(offset, buffer)
    }
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_at(offset, bytes)
    }
    fn sync_data(&self) -> io::Result<()> {
        self.1.pass();
        self.0.sync_data()
    }
}

/// Records the length of the value that it loads, and loads only while its gate is open.
#[derive(Clone, Default)]
struct GatedMachine {
    gate: Arc<Gate>,
    loaded: Arc<Mutex<Option<usize>>>,
}

impl StateMachine for GatedMachine {
    fn apply(&mut self, _: u64, _: u64, _: &[u8]) -> Vec<u8> {
        Vec::new()
    }
    fn freeze(&mut self) -> FrozenChanges {
        Box::new(Vec::new)
    }
    fn load(&mut self, stored: &CheckpointReader) -> Result<(), String> {
        self.gate.pass();
        let value = stored.get(b"key").map_err(|e| e.to_string())?;
        *self.loaded.lock().unwrap() = value.map(|value| value.len());
        Ok(())
    }
}

struct Follower {
    node: RaftNode,
    machine: GatedMachine,
    disk: Arc<Gate>,
}

impl Follower {
    async fn start() -> Follower {
        Follower::start_with(RaftConfig::default()).await
    }

    async fn start_with(config: RaftConfig) -> Follower {
        let (machine, disk) = (GatedMachine::default(), Arc::<Gate>::default());
        let wal = GatedDisk(SimDisk::new(), disk.clone());
        let config = RaftConfig {
            node: 1,
            listen: "127.0.0.1:0".into(),
            guard_ms: 0,
            checkpoint_ms: 60_000,
            ..config
        };
        let node = RaftNode::start(
            config,
            Wal::open(wal, WalOptions::new(1 << 20, [7; 24])).unwrap(),
            GatedDisk(SimDisk::new(), Arc::default()),
            CheckpointStore::open(&SimKv::default(), [7; 24], 0..2).unwrap(),
            BTreeMap::from([(GROUP, Box::new(machine.clone()) as Box<dyn StateMachine>)]),
            BTreeMap::new(),
            Arc::new(|_, body| Box::pin(async { body })),
        );
        Follower { node: node.await.unwrap(), machine, disk }
    }

    /// Handles a message as if it had arrived from a peer.
    fn handle(&self, kind: u8, body: Vec<u8>) -> impl Future<Output = Vec<u8>> + Send + 'static {
        let replica = self.node.replica(GROUP).unwrap();
        async move { handle(&replica, kind, &body, &LogHealth::default()).await }
    }

    /// Handles a message on a task of its own.
    fn send<R: serde::de::DeserializeOwned + Send + 'static>(
        &self,
        kind: u8,
        message: &impl serde::Serialize,
    ) -> tokio::task::JoinHandle<Result<R, String>> {
        let reply = self.handle(kind, encode(message).unwrap());
        tokio::spawn(async { decode(&reply.await).unwrap() })
    }

    fn append(&self, entries: std::ops::Range<u64>, committed: Option<u64>) -> Appended {
        self.append_as(vote(), entries, committed)
    }

    fn append_as(
        &self,
        vote: Vote,
        entries: std::ops::Range<u64>,
        committed: Option<u64>,
    ) -> Appended {
        self.send(
            APPEND,
            &AppendEntriesRequest::<TypeConfig> {
                vote,
                prev_log_id: entries.start.checked_sub(1).map(id),
                entries: entries
                    .map(|i| Entry {
                        log_id: id(i),
                        payload: EntryPayload::Normal(Payload::new([7].into())),
                    })
                    .collect(),
                leader_commit: committed.map(id),
            },
        )
    }
}

impl Follower {
    /// Sends a small snapshot, and starts its installation. Returns the vote of the reply.
    async fn install(
        &self,
        vote: Vote,
        last: u64,
    ) -> tokio::task::JoinHandle<Result<Vote, String>> {
        type Response = openraft::raft::SnapshotResponse<TypeConfig>;
        let file = SentFile::new(self, last, 0);
        file.part(0, &file.bytes).await;
        let reply = self.send::<Response>(SNAPSHOT_END, &(vote, file.transfer));
        tokio::spawn(async { reply.await.unwrap().map(|response| response.vote) })
    }
}

type Appended = tokio::task::JoinHandle<Result<AppendResponse, String>>;

fn vote() -> Vote {
    Vote::new_committed(1, LEADER)
}
fn id(index: u64) -> LogId {
    LogId::new(LeaderId::new(1, LEADER).to_committed(), index)
}
fn meta(index: u64) -> SnapshotMeta {
    SnapshotMeta { last_log_id: Some(id(index)), ..SnapshotMeta::default() }
}
/// A snapshot file with one pair.
fn snapshot(index: u64, size: usize) -> Snapshot {
    let file = SnapshotDir::new(SimDisk::new(), GROUP);
    file.write(&meta(index), &|each| each(b"key", &vec![7; size])).unwrap();
    let (meta, stored) = file.open().unwrap().unwrap();
    Snapshot { meta, snapshot: stored }
}

async fn within<T>(what: &str, result: impl Future<Output = T>) -> T {
    timeout(PATIENCE, result).await.unwrap_or_else(|_| panic!("nothing after {PATIENCE:?}: {what}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_do_not_wait_for_the_disk() {
    let follower = Follower::start().await;
    let success = |reply| assert_eq!(reply, Ok(AppendResponse::Success));
    success(within("the first entries", follower.append(0..3, None)).await.unwrap());
    follower.disk.set_closed(true);
    let entries = follower.append(3..6, None);
    success(within("a heartbeat on a slow disk", follower.append(3..3, None)).await.unwrap());
    // These answers would claim that the new entries are durable.
    let mut claims = follower.append(6..6, None);
    while let Ok(reply) = timeout(Duration::from_millis(300), &mut claims).await {
        assert_eq!(reply.unwrap(), Ok(AppendResponse::Conflict), "it overtook the entries");
        claims = follower.append(6..6, None);
    }
    assert!(!entries.is_finished());
    let conflict = within("a conflict", follower.append(9..9, None)).await.unwrap();
    assert_eq!(conflict, Ok(AppendResponse::Conflict));
    follower.disk.set_closed(false);
    success(within("the entries", entries).await.unwrap());
    success(within("the last heartbeat", claims).await.unwrap());
    follower.node.shutdown().await;
}

/// openraft must not apply entries that it has purged for the second snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn second_snapshot_waits_for_the_first() {
    let follower = Follower::start().await;
    let group = follower.node.group(GROUP).unwrap();
    // All messages have to be in the queue of openraft before the first snapshot is installed.
    let handled = async || {
        tokio::time::sleep(Duration::from_millis(100)).await;
        group.raft().with_raft_state(|state| state.snapshot_meta.last_log_id).await.unwrap()
    };
    follower.machine.gate.set_closed(true);
    let first = follower.install(vote(), 25).await;
    eventually_async("the first snapshot is taken", async || handled().await == Some(id(25))).await;
    let next = Vote::new_committed(2, 3);
    let mut replies = vec![follower.append(26..41, None)];
    handled().await;
    for previous in [31, 41] {
        replies.push(follower.append_as(next, previous..previous, None));
        handled().await;
    }
    let second = within("the second file", follower.install(next, 50)).await;
    handled().await;
    follower.machine.gate.set_closed(false);
    // The first leader learns of the second one.
    assert_eq!(within("the first snapshot", first).await.unwrap(), Ok(vote()));
    assert_eq!(within("the second snapshot", second).await.unwrap(), Ok(next));
    for reply in replies {
        within("entries", reply).await.unwrap().unwrap();
    }
    let last = follower.append_as(next, 51..52, Some(51));
    assert_eq!(within("the last entry", last).await.unwrap(), Ok(AppendResponse::Success));
    assert_eq!(group.status().failed, None);
    follower.node.shutdown().await;
}

/// The progress of the log must not go back to the end of the snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_of_known_entries_keeps_the_later_ones() {
    let follower = Follower::start().await;
    within("entries", follower.append(0..20, None)).await.unwrap().unwrap();
    assert_eq!(within("a snapshot", follower.install(vote(), 5).await).await.unwrap(), Ok(vote()));
    let group = follower.node.group(GROUP).unwrap();
    eventually_async("the entries are applied", async || group.status().last_applied >= 6).await;
    let reply = within("a heartbeat", follower.append(20..20, Some(19))).await.unwrap();
    assert_eq!(reply, Ok(AppendResponse::Success));
    eventually_async("the rest is applied", async || group.status().last_applied == 20).await;
    assert_eq!((group.status().last_log, group.status().failed), (20, None));
    follower.node.shutdown().await;
}

/// A snapshot file that a follower gets in parts.
struct SentFile<'a> {
    follower: &'a Follower,
    transfer: u128,
    bytes: Vec<u8>,
}

impl SentFile<'_> {
    fn new(follower: &Follower, last: u64, size: usize) -> SentFile<'_> {
        let stored = snapshot(last, size).snapshot;
        let bytes = stored.read(0, usize::MAX).unwrap();
        SentFile { follower, transfer: stored.id(), bytes }
    }

    fn length(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// Sends a part. Returns how much the follower has.
    async fn part(&self, offset: u64, bytes: &[u8]) -> u64 {
        let part = parts::Part { transfer: self.transfer, length: self.length(), offset };
        let mut body = encode(&part).unwrap();
        body.extend_from_slice(bytes);
        let reply = self.follower.handle(SNAPSHOT_PART, body).await;
        decode::<Result<parts::Received, String>>(&reply).unwrap().unwrap().until
    }

    /// Returns the vote of the reply.
    async fn install(&self, vote: Vote) -> Result<Vote, String> {
        type Response = openraft::raft::SnapshotResponse<TypeConfig>;
        let reply = self.follower.send::<Response>(SNAPSHOT_END, &(vote, self.transfer));
        reply.await.unwrap().map(|response| response.vote)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_snapshot_is_refused_and_sent_again() {
    let follower = Follower::start().await;
    let file = SentFile::new(&follower, 5, 1_000);
    assert_eq!(file.part(0, &[]).await, 0);
    assert!(file.install(vote()).await.unwrap_err().contains("has not arrived"));
    let mut damaged = file.bytes.clone();
    *damaged.last_mut().unwrap() ^= 1;
    assert_eq!(file.part(0, &damaged).await, file.length());
    assert!(file.install(vote()).await.unwrap_err().contains("checksum"));
    assert_eq!(file.part(0, &file.bytes[..700]).await, 700);
    assert_eq!(file.part(900, &file.bytes[900..]).await, 700, "a gap");
    assert_eq!(file.part(700, &file.bytes[700..]).await, file.length());
    assert_eq!(file.install(vote()).await, Ok(vote()));
    assert_eq!(*follower.machine.loaded.lock().unwrap(), Some(1_000));
    // The reply was lost, and the leader asks again.
    assert_eq!((file.part(0, &[]).await, file.install(vote()).await), (file.length(), Ok(vote())));
    follower.node.shutdown().await;
}

/// Otherwise the next leader counts entries that this node does not have.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_of_a_former_leader_does_not_count_as_installed() {
    let follower = Follower::start().await;
    let file = SentFile::new(&follower, 5, 1_000);
    let next = Vote::new_committed(2, 3);
    within("a heartbeat", follower.append_as(next, 0..0, None)).await.unwrap().unwrap();
    assert_eq!(file.part(0, &file.bytes).await, file.length());
    assert_eq!(file.install(vote()).await, Ok(next), "the former leader learns of the next one");
    assert_eq!(*follower.machine.loaded.lock().unwrap(), None);
    assert_eq!(file.part(0, &[]).await, 0, "the next leader sends the same snapshot");
    assert_eq!(file.part(0, &file.bytes).await, file.length());
    assert_eq!(file.install(next).await, Ok(next));
    assert_eq!(*follower.machine.loaded.lock().unwrap(), Some(1_000));
    follower.node.shutdown().await;
}

/// A client of the leader, and the kinds of message that the follower gets.
async fn connect(follower: &Arc<Follower>) -> (PeerClient, Arc<Mutex<Vec<u8>>>) {
    let own = |node| {
        let (wal, _) = Wal::open(SimDisk::new(), WalOptions::new(64 << 10, [7; 24])).unwrap();
        let writer = LogWriter::start(wal, 4, Arc::default()).unwrap();
        let guard = RestoreGuard::new([node as u8; 24], writer, Arc::default());
        LocalIdentity::of(&RaftConfig { node, ..RaftConfig::default() }, guard)
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let kinds = Arc::<Mutex<Vec<u8>>>::default();
    let (seen, to) = (kinds.clone(), follower.clone());
    let handler: Handler = Arc::new(move |_, _, kind, body| {
        seen.lock().unwrap().push(kind);
        Box::pin(to.handle(kind, body))
    });
    tokio::spawn(peer::serve(listener, own(1), handler, Arc::default()));
    let peers = Peers::new(own(LEADER), BTreeMap::new(), Executor::current());
    let mut factory =
        NetworkFactory { peers, group: GROUP, leader_contact: Arc::<LeaderContact>::default() };
    (factory.new_client(1, &BasicNode::new(address)).await, kinds)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_and_large_entries_travel_in_parts() {
    let follower = Arc::new(Follower::start().await);
    let (mut client, kinds) = connect(&follower).await;
    let option = RPCOption::new(PATIENCE);
    let copied =
        client.full_snapshot(vote(), snapshot(5, 3 << 20), std::future::pending(), option.clone());
    assert_eq!(within("a snapshot", copied).await.unwrap().vote, vote());
    assert_eq!(*follower.machine.loaded.lock().unwrap(), Some(3 << 20));
    let took = |kinds: &Mutex<Vec<u8>>| {
        let mut kinds = std::mem::take(&mut *kinds.lock().unwrap());
        kinds.dedup();
        kinds
    };
    assert_eq!(took(&kinds), [SNAPSHOT_PART, SNAPSHOT_END]);
    let entries = AppendEntriesRequest::<TypeConfig> {
        vote: vote(),
        prev_log_id: Some(id(5)),
        entries: vec![Entry {
            log_id: id(6),
            payload: EntryPayload::Normal(Payload::new(vec![7; 2 << 20].into())),
        }],
        leader_commit: None,
    };
    let appended = within("entries", client.append_entries(entries, option)).await;
    assert_eq!(appended.unwrap(), Ok(Some(id(6))));
    assert_eq!(took(&kinds), [MESSAGE_PART, MESSAGE_END]);
    follower.node.shutdown().await;
}

#[test]
fn append_response_refers_to_its_request() {
    let request = |prev_log_id, entries: std::ops::Range<u64>| AppendEntriesRequest {
        vote: vote(),
        prev_log_id,
        entries: entries.map(|i| Entry { log_id: id(i), payload: EntryPayload::Blank }).collect(),
        leader_commit: None,
    };
    let conflict = openraft::raft::AppendError::Conflict { log_id: id(2), hint: None };
    for (response, previous, entries, expected) in [
        (AppendResponse::Success, Some(2), 3..5, Some(Ok(Some(id(4))))),
        (AppendResponse::Success, Some(2), 3..3, Some(Ok(Some(id(2))))),
        (AppendResponse::PartialSuccess(Some(id(3))), Some(2), 3..5, Some(Ok(Some(id(3))))),
        (AppendResponse::PartialSuccess(Some(id(5))), Some(2), 3..5, None),
        (AppendResponse::Conflict, Some(2), 3..5, Some(Err(conflict))),
        (AppendResponse::Conflict, None, 0..2, None),
    ] {
        assert_eq!(response.into_openraft(&request(previous.map(id), entries)).ok(), expected);
    }
}
