//! Puts messages together that arrive in parts (`parts`), and installs snapshots.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use baton_storage::DiskFile;
use openraft::AsyncRuntime;
use openraft::errors::Fatal;
use openraft::raft::{AppendEntriesRequest, AppendError, SnapshotResponse};
use tokio::time::Instant;

use super::parts::{Part, Received};
use super::replica::Replica;
use crate::runtime::{Rt, blocking};
use crate::snapshot::{Snapshot, SnapshotFile, StoredSnapshot};
use crate::state_machine::Raft;
use crate::types::{TypeConfig, Vote};

/// Limit for a message with log entries, as for whole messages.
const MAX_MESSAGE: u64 = 256 << 20;
/// A received file is synced at these intervals, so that the log of the node never waits for a long
/// sync.
const SYNC_BYTES: u64 = 16 << 20;
/// An incomplete snapshot is removed after this time without a new part.
const ABANDONED: Duration = Duration::from_secs(600);

/// A snapshot that arrives.
struct Arrival {
    transfer: u128,
    length: u64,
    until: u64,
    at: Instant,
    file: Arc<Mutex<dyn DiskFile>>,
}

#[derive(Default)]
struct Transfers {
    /// The message that arrives. A follower gets entries from one leader, one message at a time.
    message: Option<(u128, Vec<u8>)>,
    snapshot: Option<Arrival>,
    /// The snapshot that is installed, or was installed last.
    installed: Option<u128>,
    directory: Option<Arc<dyn SnapshotFile>>,
}

/// What a group receives in parts. Clones share it; openraft keeps one for each group.
#[derive(Clone, Default)]
pub struct Incoming {
    transfers: Arc<Mutex<Transfers>>,
    /// Held while a snapshot is installed, so that a repeated request is not confirmed too early.
    installing: Arc<tokio::sync::Mutex<()>>,
}

fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn invalid(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_string())
}

impl Incoming {
    /// Adds a part of a message with log entries.
    ///
    /// A new message displaces an unfinished one, whose sender gets an error. If it started over
    /// instead, a deposed leader and its successor would displace each other forever.
    pub fn add_to_message(&self, part: Part, bytes: &[u8]) -> io::Result<Received> {
        if part.length > MAX_MESSAGE {
            return Err(invalid("the message is too large"));
        }
        let mut transfers = lock(&self.transfers);
        let message = transfers.message.get_or_insert_default();
        if message.0 != part.transfer {
            if part.offset > 0 {
                return Err(invalid("the start of the message is missing"));
            }
            *message = (part.transfer, Vec::new());
        }
        if part.offset == message.1.len() as u64 {
            message.1.extend_from_slice(bytes);
        }
        Ok(Received { until: message.1.len() as u64, stored_us: 0 })
    }

    /// Takes a complete message.
    pub fn take_message(&self, transfer: u128) -> io::Result<Vec<u8>> {
        let message = lock(&self.transfers).message.take_if(|(of, _)| *of == transfer);
        message.map(|(_, bytes)| bytes).ok_or_else(|| invalid("the message has not arrived"))
    }

    async fn directory(&self, raft: &Raft) -> Result<Arc<dyn SnapshotFile>, Fatal<TypeConfig>> {
        if let Some(directory) = &lock(&self.transfers).directory {
            return Ok(directory.clone());
        }
        let read = raft.with_state_machine(|machine| {
            let file = machine.file();
            Box::pin(async move { file })
        });
        let directory = read.await?;
        lock(&self.transfers).directory = Some(directory.clone());
        Ok(directory)
    }

    /// Adds a part of a snapshot.
    pub async fn add_to_snapshot(
        &self,
        raft: &Raft,
        part: Part,
        bytes: Vec<u8>,
    ) -> io::Result<Received> {
        if lock(&self.transfers).installed == Some(part.transfer) {
            return Ok(Received { until: part.length, stored_us: 0 });
        }
        let directory = self.directory(raft).await.map_err(io::Error::other)?;
        let (incoming, began) = (self.clone(), Instant::now());
        let until = blocking(move || incoming.store(&*directory, part, &bytes)).await??;
        Ok(Received { until, stored_us: began.elapsed().as_micros() as u64 })
    }

    /// Writes a part of a snapshot to its file. Returns how much of the snapshot has arrived.
    fn store(&self, directory: &dyn SnapshotFile, part: Part, bytes: &[u8]) -> io::Result<u64> {
        let file = {
            let mut transfers = lock(&self.transfers);
            let arrival = transfers.snapshot.take_if(|a| a.transfer == part.transfer);
            let arrival = match arrival {
                Some(arrival) => arrival,
                None => {
                    self.watch_arrival();
                    Arrival {
                        transfer: part.transfer,
                        length: part.length,
                        until: 0,
                        at: Instant::now(),
                        file: directory.receive()?,
                    }
                }
            };
            let arrival = transfers.snapshot.insert(arrival);
            arrival.at = Instant::now();
            if bytes.is_empty() || part.offset != arrival.until {
                return Ok(arrival.until);
            }
            arrival.file.clone()
        };
        let until = part.offset + bytes.len() as u64;
        {
            let file = lock(&*file);
            file.write_at(part.offset, bytes)?;
            if until / SYNC_BYTES > part.offset / SYNC_BYTES {
                file.sync_data()?;
            }
        }
        if let Some(arrival) = &mut lock(&self.transfers).snapshot
            && arrival.transfer == part.transfer
        {
            arrival.until = arrival.until.max(until);
        }
        Ok(until)
    }

    /// Removes a snapshot of which no more parts arrive.
    fn watch_arrival(&self) {
        let transfers = Arc::downgrade(&self.transfers);
        tokio::spawn(async move {
            loop {
                Rt::sleep(ABANDONED).await;
                let Some(transfers) = transfers.upgrade() else { return };
                let mut transfers = lock(&transfers);
                match &transfers.snapshot {
                    Some(arrival) if arrival.at.elapsed() < ABANDONED => continue,
                    Some(_) => transfers.snapshot = None,
                    None => return,
                }
                if let Some(Err(e)) = transfers.directory.as_ref().map(|d| d.discard_received()) {
                    tracing::warn!(error = %e, "an incomplete snapshot cannot be removed");
                }
                return;
            }
        });
    }

    /// Installs a snapshot that has arrived completely.
    pub async fn install_received(
        &self,
        replica: &Replica,
        vote: Vote,
        transfer: u128,
    ) -> io::Result<SnapshotResponse<TypeConfig>> {
        let _installing = self.installing.lock().await;
        let arrival = {
            let mut transfers = lock(&self.transfers);
            if transfers.installed == Some(transfer) {
                None
            } else {
                let arrived = |a: &mut Arrival| a.transfer == transfer && a.until == a.length;
                let arrival = transfers.snapshot.take_if(arrived);
                Some(arrival.ok_or_else(|| invalid("the snapshot has not arrived"))?)
            }
        };
        let Some(arrival) = arrival else {
            // The reply was lost.
            return renew_promise(&replica.raft, vote).await;
        };
        let opened = blocking(move || {
            lock(&*arrival.file).sync_data()?;
            let (meta, stored) = StoredSnapshot::open(arrival.file)?;
            stored.verify()?;
            Ok::<_, io::Error>(Snapshot { meta, snapshot: stored })
        });
        let snapshot = opened.await??;
        lock(&self.transfers).installed = Some(transfer);
        let installed = replica.install(vote, snapshot).await.map_err(io::Error::other);
        if !matches!(&installed, Ok(response) if response.vote == vote) {
            // The next leader may send the same snapshot.
            lock(&self.transfers).installed = None;
        }
        let incoming = self.clone();
        blocking(move || incoming.remove_unused_file()).await??;
        installed
    }

    /// Removes the file of a snapshot that was not needed.
    fn remove_unused_file(&self) -> io::Result<()> {
        let transfers = lock(&self.transfers);
        match (&transfers.directory, &transfers.snapshot) {
            (Some(directory), None) => directory.discard_received(),
            // The next snapshot uses the file.
            _ => Ok(()),
        }
    }
}

/// Treats a snapshot that is already installed as a heartbeat, because the leader counts the reply
/// towards its lease (`safety.md` 20).
async fn renew_promise(raft: &Raft, vote: Vote) -> io::Result<SnapshotResponse<TypeConfig>> {
    let heartbeat =
        AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    match raft.append_entries(heartbeat).await.map_err(io::Error::other)? {
        Ok(_) => Ok(SnapshotResponse::new(vote)),
        Err(AppendError::HigherVote(higher)) => Ok(SnapshotResponse::new(higher)),
        Err(conflict) => Err(io::Error::other(conflict.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_displaced_message_cannot_displace_its_successor() {
        let incoming = Incoming::default();
        let add = |transfer, offset| {
            let part = Part { transfer, length: 4, offset };
            incoming.add_to_message(part, b"ab").ok().map(|received| received.until)
        };
        assert_eq!([add(1, 0), add(2, 0), add(1, 2), add(2, 2)], [Some(2), Some(2), None, Some(4)]);
        assert_eq!(incoming.take_message(2).unwrap(), b"abab");
    }
}
