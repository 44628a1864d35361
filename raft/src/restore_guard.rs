//! Detects data directories that were restored from an old copy (`safety.md` 22).
//!
//! A restored directory has lost votes and entries, and its own node cannot notice it. Its peers
//! can: each node states the durable positions of its logs in every handshake and once a second,
//! and a peer that has seen more from the same directory refuses the connection. A term never
//! decreases, and a committed durable entry never disappears. Later entries prove nothing, because
//! a new leader may truncate them. Peers keep the positions in memory, so at least one of them must
//! have stayed up. After a refusal both sides keep it on disk.
//!
//! Statements may arrive out of order, over several connections. Only the statement of a handshake
//! is verified, and only if no later one of the same process is known. All others only raise the
//! known positions.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use openraft::AsyncRuntime;
use rand_core::Rng;
use serde::{Deserialize, Serialize};

use crate::checkpoint::Ident;
use crate::failure::NodeFailure;
use crate::ids::{GroupNo, NodeId};
use crate::log_slots::DurablePosition;
use crate::log_writer::LogWriter;
use crate::refusals::{ForgetRefusals, RefusalStore, RefusedPeer};
use crate::runtime::Rt;
use crate::types::{decode, encode};

/// Begins the reason with which every version refuses an old copy. A refusal carries only a text,
/// so this prefix serves as a code and must not change.
const OLD_COPY: &str = "the data directory was restored from an old copy";

#[derive(Serialize, Deserialize)]
pub(crate) struct Statement {
    directory: Ident,
    /// Random number of each process start.
    boot_id: u64,
    number: u64,
    positions: BTreeMap<GroupNo, DurablePosition>,
}

#[derive(Default)]
struct PeerDirectory {
    positions: BTreeMap<GroupNo, DurablePosition>,
    /// The number of the newest known statement, by `boot_id`. The handshake of a dead process can
    /// arrive after that of its successor, so both are kept until one of them shows progress.
    numbers: Vec<(u64, u64)>,
    /// The positions at the last refusal, which are on disk.
    refused_at: Option<BTreeMap<GroupNo, DurablePosition>>,
}

type Seen = BTreeMap<(NodeId, Ident), PeerDirectory>;

/// Makes the statements of this node and verifies those of peers. Clones share the known positions.
#[derive(Clone)]
pub struct RestoreGuard {
    directory: Ident,
    boot_id: u64,
    writer: LogWriter,
    seen: Arc<Mutex<Seen>>,
    store: Arc<dyn RefusalStore>,
    failure: Arc<NodeFailure>,
}

/// Verifies that a directory with the positions `old` can have the positions `new` later.
fn check_successor(
    old: &BTreeMap<GroupNo, DurablePosition>,
    new: &BTreeMap<GroupNo, DurablePosition>,
) -> Result<(), String> {
    for (group, old) in old {
        let new = new.get(group).copied().unwrap_or_default();
        if new.term < old.term {
            return Err(format!(
                "group {group} is at term {}, and was at {} before",
                new.term, old.term
            ));
        }
        if new.last < old.last_committed {
            return Err(format!(
                "the log of group {group} ends with entry {}, and entry {} was on that disk before",
                new.last, old.last_committed
            ));
        }
    }
    Ok(())
}

impl RestoreGuard {
    pub fn new(directory: Ident, writer: LogWriter, failure: Arc<NodeFailure>) -> RestoreGuard {
        RestoreGuard {
            directory,
            boot_id: Rt::thread_rng().next_u64(),
            writer,
            seen: Arc::default(),
            store: Arc::new(ForgetRefusals),
            failure,
        }
    }

    /// Keeps refusals in `store`, and continues with those that it has.
    pub fn with_store(self, store: Arc<dyn RefusalStore>) -> RestoreGuard {
        let peers = store.refused_peers().into_iter().map(|peer| {
            let RefusedPeer { node, directory, positions } = peer;
            let refused_at = Some(positions.clone());
            ((node, directory), PeerDirectory { positions, refused_at, ..PeerDirectory::default() })
        });
        RestoreGuard { seen: Arc::new(Mutex::new(peers.collect())), store, ..self }
    }

    /// Encodes the current durable positions of this node.
    pub async fn make_statement(&self) -> io::Result<Vec<u8>> {
        let (number, positions) = self.writer.durable_positions().await?;
        encode(&Statement { directory: self.directory, boot_id: self.boot_id, number, positions })
    }

    /// Verifies the statement of a peer in a handshake. The error is sent to the peer, which is
    /// refused.
    pub fn verify_statement(&self, from: NodeId, statement: &[u8]) -> Result<(), String> {
        let statement: Statement =
            decode(statement).map_err(|e| format!("the statement cannot be decoded: {e}"))?;
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let peer = seen.entry((from, statement.directory)).or_default();
        let Err(what) = peer.check_statement(statement) else { return Ok(()) };
        tracing::error!(
            node = from,
            what,
            "peer refused: its data directory was restored from an old copy"
        );
        if peer.refused_at.replace(peer.positions.clone()).as_ref() != Some(&peer.positions) {
            self.store_refused_peers(&seen);
        }
        Err(format!("{OLD_COPY}: {what}"))
    }

    /// Records a periodic statement of a peer.
    pub fn record_statement(&self, from: NodeId, statement: &[u8]) {
        // An invalid statement is of another version, which the handshake detects.
        if let Ok(statement) = decode::<Statement>(statement) {
            let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
            seen.entry((from, statement.directory)).or_default().raise_positions(statement);
        }
    }

    /// Reports that a peer refused this node. The node must stop.
    pub fn report_refusal(&self, by: NodeId, reason: &str) {
        if reason.starts_with(OLD_COPY) {
            self.mark_refused(by, reason);
        }
        self.failure.report_failure(format!(
            "node {by} refuses this node: {reason}. It must not vote again: replace it with \
             `baton node replace`, which starts a new node id on an empty directory"
        ));
    }

    /// Reports that the log lacks an entry that this node has acknowledged to `leader`.
    pub fn report_lost_entry(&self, leader: NodeId, group: GroupNo, entry: u64) {
        let reason = format!(
            "{OLD_COPY}, or its disk has lost synced writes: the log of group {group} lacks entry \
             {entry}, which this node has acknowledged"
        );
        self.report_refusal(leader, &reason);
    }

    /// Reports that the log of `leader` contradicts that of this node, which must stop.
    pub fn report_divergence(&self, leader: NodeId, reason: &str) {
        let reason = format!(
            "{reason}. Some node's disk was rewound. Keep this data directory, because it may hold \
             the only copy of acknowledged writes, and follow BatonReplicaDiverged in the runbook"
        );
        self.mark_refused(leader, &reason);
        self.failure.report_failure(format!("this node cannot follow node {leader}: {reason}"));
    }

    /// Keeps every later process from starting on the data directory of this node.
    pub fn mark_refused(&self, by: NodeId, reason: &str) {
        if let Err(error) = self.store.mark_refused(&format!("node {by}: {reason}")) {
            tracing::error!(%error, "cannot mark the data directory as refused: do not start it");
        }
    }

    fn store_refused_peers(&self, seen: &Seen) {
        let refused = seen.iter().filter_map(|(&(node, directory), peer)| {
            Some(RefusedPeer { node, directory, positions: peer.refused_at.clone()? })
        });
        if let Err(error) = self.store.store_refused_peers(&refused.collect::<Vec<_>>()) {
            tracing::error!(%error, "cannot store the refusal: a restart of this node forgets it");
        }
    }
}

impl PeerDirectory {
    fn check_statement(&mut self, s: Statement) -> Result<(), String> {
        // The same process has made a later statement that arrived earlier. This one proves
        // nothing.
        let known = self.numbers.iter().find(|(boot_id, _)| *boot_id == s.boot_id);
        if known.is_none_or(|(_, number)| s.number > *number) {
            check_successor(&self.positions, &s.positions)?;
            self.numbers.retain(|(boot_id, _)| *boot_id != s.boot_id);
            self.numbers.insert(0, (s.boot_id, s.number));
            self.numbers.truncate(2);
        }
        self.raise_positions(s);
        Ok(())
    }

    /// Raises the known positions. The order of statements does not matter.
    fn raise_positions(&mut self, s: Statement) {
        let mut shows_progress = false;
        for (group, new) in s.positions {
            let old = self.positions.entry(group).or_default();
            shows_progress |= new.term > old.term || new.last_committed > old.last_committed;
            *old = DurablePosition {
                term: old.term.max(new.term),
                last: old.last.max(new.last),
                last_committed: old.last_committed.max(new.last_committed),
            };
        }
        if let Some(known) = self.numbers.iter_mut().find(|(boot_id, _)| *boot_id == s.boot_id) {
            known.1 = known.1.max(s.number);
            if shows_progress {
                self.numbers.retain(|(boot_id, _)| *boot_id == s.boot_id);
            }
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    #[test]
    fn terms_and_committed_entries_never_decrease() {
        let mark = |term, last, kept| {
            BTreeMap::from([(1, DurablePosition { term, last, last_committed: kept })])
        };
        let old = mark(5, 100, 90);
        assert_eq!(check_successor(&old, &old), Ok(()));
        assert_eq!(
            check_successor(&old, &mark(6, 95, 90)),
            Ok(()),
            "a new leader truncated the log"
        );
        assert_eq!(
            check_successor(&old, &mark(5, 90, 0)),
            Ok(()),
            "the committed position is written later"
        );
        assert!(check_successor(&old, &mark(4, 200, 200)).unwrap_err().contains("term 4"));
        assert!(
            check_successor(&old, &mark(7, 89, 80)).unwrap_err().contains("ends with entry 89")
        );
        assert!(check_successor(&old, &BTreeMap::new()).is_err(), "an empty log");
        assert_eq!(check_successor(&BTreeMap::new(), &old), Ok(()));
    }

    #[test]
    fn refusal_of_an_old_copy_keeps_the_wording_that_every_version_sends() {
        assert_eq!(OLD_COPY, "the data directory was restored from an old copy");
    }

    #[derive(Debug, Default)]
    struct Stored {
        peers: Mutex<Vec<RefusedPeer>>,
        mark: Mutex<Option<String>>,
    }

    impl RefusalStore for Stored {
        fn refused_peers(&self) -> Vec<RefusedPeer> {
            self.peers.lock().unwrap().clone()
        }
        fn store_refused_peers(&self, peers: &[RefusedPeer]) -> io::Result<()> {
            *self.peers.lock().unwrap() = peers.to_vec();
            Ok(())
        }
        fn mark_refused(&self, reason: &str) -> io::Result<()> {
            *self.mark.lock().unwrap() = Some(reason.into());
            Ok(())
        }
    }

    #[tokio::test]
    async fn refusal_survives_a_restart_and_spares_the_original_directory() {
        use baton_storage::{SimDisk, wal::Wal, wal::WalOptions};
        let stored = Arc::<Stored>::default();
        let start = || {
            let (wal, _) = Wal::open(SimDisk::new(), WalOptions::new(64 << 10, [1; 24])).unwrap();
            let writer = LogWriter::start(wal, 4, Arc::default()).unwrap();
            RestoreGuard::new([1; 24], writer, Arc::default()).with_store(stored.clone())
        };
        let statement = |boot_id, last| {
            let position = DurablePosition { term: 2, last, last_committed: last };
            let positions = BTreeMap::from([(1, position)]);
            encode(&Statement { directory: [3; 24], boot_id, number: 1, positions }).unwrap()
        };
        let guard = start();
        guard.verify_statement(3, &statement(1, 9)).unwrap();
        let reason = guard.verify_statement(3, &statement(2, 5)).unwrap_err();
        let restarted = start();
        assert_eq!(restarted.verify_statement(3, &statement(3, 5)), Err(reason.clone()));
        assert_eq!(restarted.verify_statement(3, &statement(4, 9)), Ok(()));

        guard.report_refusal(2, &guard.verify_statement(3, b"").unwrap_err());
        assert_eq!(*stored.mark.lock().unwrap(), None, "another version is no old copy");
        guard.report_refusal(2, &reason);
        assert_eq!(*stored.mark.lock().unwrap(), Some(format!("node 2: {reason}")));
    }

    #[test]
    fn outdated_statement_is_not_verified() {
        let statement = |boot_id, number, term| Statement {
            directory: [0; 24],
            boot_id,
            number,
            positions: BTreeMap::from([(1, DurablePosition { term, last: 9, last_committed: 9 })]),
        };
        let mut directory = PeerDirectory::default();
        assert_eq!(directory.check_statement(statement(7, 2, 4)), Ok(()));
        assert_eq!(
            directory.check_statement(statement(7, 1, 3)),
            Ok(()),
            "an older statement of the same process"
        );
        directory.raise_positions(statement(7, 3, 5));
        assert!(directory.check_statement(statement(7, 4, 4)).is_err(), "the term decreased");
        assert!(
            directory.check_statement(statement(8, 1, 4)).is_err(),
            "the term decreased after a restart"
        );
        assert_eq!(directory.check_statement(statement(8, 2, 5)), Ok(()));
        assert_eq!(directory.check_statement(statement(7, 5, 5)), Ok(()), "a dead process is late");
        directory.raise_positions(statement(8, 4, 6));
        assert_eq!(directory.check_statement(statement(8, 3, 5)), Ok(()), "it was overtaken");
        assert!(
            directory.check_statement(statement(7, 5, 5)).is_err(),
            "a copy of the dead process"
        );
    }
}
