//! Copies the state of a group to another node.

use std::io;
use std::time::Duration;

use openraft::AsyncRuntime;
use openraft::errors::{StreamingError, Unreachable};
use openraft::raft::SnapshotResponse;
use tokio::time::Instant;

use super::parts::{Content, Part};
use super::{Failure, PeerClient};
use crate::ids::{GroupNo, NodeId};
use crate::message_kinds::{SNAPSHOT_END, SNAPSHOT_PART};
use crate::runtime::Rt;
use crate::snapshot::{Snapshot, StoredSnapshot};
use crate::types::{TypeConfig, Vote, encode};

/// Time without progress after which a copy ends.
const PATIENCE: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_millis(500);
const LOG_INTERVAL: Duration = Duration::from_secs(30);
/// Limit for the installation, which has no progress to observe. A lost connection ends it earlier.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(600);

/// Reports how a copy advances.
struct Progress {
    group: GroupNo,
    to: NodeId,
    length: u64,
    /// Bytes that the other node has, and when it received them.
    copied: u64,
    advanced: Instant,
    logged: Instant,
}

fn mib(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 20)
}

impl Progress {
    fn start(group: GroupNo, to: NodeId, length: u64) -> Progress {
        let now = Instant::now();
        tracing::info!(group, node = to, mib = mib(length), "copying a group's state to a node");
        Progress { group, to, length, copied: 0, advanced: now, logged: now }
    }

    fn touch(&mut self, stored: &StoredSnapshot) {
        self.advanced = Instant::now();
        stored.copy.iter().for_each(|copy| copy.advance(self.advanced));
    }

    fn advance(&mut self, copied: u64, stored: &StoredSnapshot) {
        if copied != self.copied {
            self.copied = copied;
            self.touch(stored);
        }
        if self.logged.elapsed() >= LOG_INTERVAL {
            self.logged = Instant::now();
            let (group, node) = (self.group, self.to);
            let (mib, of) = (mib(copied), mib(self.length));
            tracing::info!(group, node, mib, of, "copying a group's state");
        }
    }
}

fn unreachable(e: impl std::error::Error + 'static) -> StreamingError<TypeConfig> {
    StreamingError::Unreachable(Unreachable::new(&e))
}

impl PeerClient {
    /// Copies a snapshot to the peer and waits until it is installed. After an error openraft starts
    /// again, perhaps with a newer snapshot.
    pub(super) async fn copy_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let stored = snapshot.snapshot;
        // Finds out whether the peer is there, before anything is read from the disk.
        let question = Part { transfer: stored.id(), length: stored.length(), offset: 0 };
        if let Err(failure) = self.send_part(SNAPSHOT_PART, question, &[]).await {
            return Err(self.interrupted(&failure, 0));
        }
        let mut progress = Progress::start(self.group, self.to, stored.length());
        progress.touch(&stored);
        self.verify(&stored).await?;
        let began = Instant::now();
        loop {
            match self.try_copy(vote, &stored, &mut progress).await {
                Ok(response) => {
                    let (group, node, seconds) = (self.group, self.to, began.elapsed().as_secs());
                    tracing::info!(group, node, seconds, "finished copying a group's state");
                    if let Some((copy, last)) = stored.copy.zip(snapshot.meta.last_log_id) {
                        self.leader_contact.copies.insert(node, copy);
                        self.leader_contact.copies.advance(node, last.index, Instant::now());
                    }
                    return Ok(response);
                }
                Err(failure) => {
                    let error = self.interrupted(&failure, progress.copied);
                    if progress.advanced.elapsed() >= PATIENCE {
                        return Err(error);
                    }
                }
            }
            Rt::sleep(RETRY).await;
        }
    }

    /// Logs why a copy does not advance, and the same reason again only after some time.
    fn interrupted(&mut self, failure: &Failure, copied: u64) -> StreamingError<TypeConfig> {
        let reason = failure.to_string();
        // `peer` logs that a node cannot be reached.
        let known = matches!(failure, Failure::Lost(_)) && copied == 0
            || self
                .reported
                .as_ref()
                .is_some_and(|(last, at)| *last == reason && at.elapsed() < LOG_INTERVAL);
        if !known {
            let (group, node, mib) = (self.group, self.to, mib(copied));
            tracing::warn!(group, node, mib, reason, "a group cannot be copied now, retrying");
            self.reported = Some((reason.clone(), Instant::now()));
        }
        unreachable(io::Error::other(reason))
    }

    async fn verify(&self, stored: &StoredSnapshot) -> Result<(), StreamingError<TypeConfig>> {
        let file = stored.clone();
        let verified = Rt::spawn_blocking(move || file.verify());
        let verified = while_busy(verified, || self.note_advance()).await.flatten();
        if let Err(e) = &verified {
            tracing::error!(
                group = self.group,
                reason = %e,
                "this node's snapshot file is damaged and cannot be copied; the next snapshot \
                 replaces it. Check the disk"
            );
            Rt::sleep(LOG_INTERVAL).await;
        }
        verified.map_err(unreachable)
    }

    async fn try_copy(
        &mut self,
        vote: Vote,
        stored: &StoredSnapshot,
        progress: &mut Progress,
    ) -> Result<SnapshotResponse<TypeConfig>, Failure> {
        let on_part = |copied, _| {
            if copied > progress.copied {
                self.note_advance();
            }
            progress.advance(copied, stored);
        };
        self.send_parts(SNAPSHOT_PART, stored.id(), Content::Snapshot(stored), on_part).await?;
        let end = encode(&(vote, stored.id())).map_err(Failure::local)?;
        // As long as the peer installs the snapshot, it needs the log after it.
        progress.touch(stored);
        let on_wait = || {
            progress.touch(stored);
            self.note_advance();
        };
        while_busy(self.call(SNAPSHOT_END, end, true, INSTALL_TIMEOUT), on_wait).await
    }
}

/// Waits for work that has no progress to observe, and calls `on_wait` regularly meanwhile.
async fn while_busy<T>(work: impl Future<Output = T>, mut on_wait: impl FnMut()) -> T {
    tokio::pin!(work);
    loop {
        tokio::select! { biased;
            done = &mut work => return done,
            () = Rt::sleep(RETRY) => on_wait(),
        }
    }
}
