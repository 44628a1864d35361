//! Checkpoint of one group: its replicated state in the key-value store, at one applied index.
//!
//! The header contains the index, the number of pairs and their checksum, so that lost or additional
//! pairs are detected at start. A large write takes several batches: the first marks the checkpoint
//! as unfinished, and the last replaces that mark by the new header. After a crash in between, the
//! group starts from its snapshot and its log.

mod checksum;
mod layout;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use baton_storage::{Batches, Kv, KvOp, Pair, Visitor};
use openraft::AsyncRuntime;
use serde::{Deserialize, Serialize};

use crate::ids::GroupNo;
use crate::runtime::Rt;
use crate::types::{LogId, StoredMembership, decode, encode};
use checksum::PairChecksum;

/// Each value is stored in one piece.
const WHOLE_VALUES: u16 = 1;
/// Each value is stored in parts, see [`layout`].
const VALUES_IN_PARTS: u16 = 2;

/// Minimum free space for writes to the checkpoint, in bytes. sled does not survive a full disk,
/// and the log needs the rest.
pub const MIN_FREE_BYTES: u64 = 64 << 20;
/// Interval between two checks for free space.
pub const FREE_SPACE_RETRY: Duration = Duration::from_secs(1);

/// Identifies the data directory and node that a store belongs to.
pub type Ident = [u8; 24];

/// Changed pairs of a state machine. `None` deletes the key.
pub type Changes = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// Reads the stored pairs of one group.
#[derive(Clone)]
pub struct CheckpointReader {
    kv: Arc<dyn Kv>,
    group: GroupNo,
    parts_allowed: Arc<AtomicBool>,
}

impl CheckpointReader {
    /// Lets the checkpoint store its values in parts, from the next write on. Versions that support
    /// only feature levels below 4 cannot read that.
    pub fn allow_parts(&self) {
        self.parts_allowed.store(true, Ordering::Release);
    }

    pub fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        // In this order a value is found also while it moves from one layout to the other.
        match self.kv.get(&layout::whole_key(self.group, key))? {
            None => layout::get_parts(&*self.kv, self.group, key),
            whole => Ok(whole),
        }
    }

    /// Calls `each` for the pairs whose key starts with `prefix` and is at least `from`, in key
    /// order. A pair that changes its layout in the meantime can be passed twice.
    pub fn visit(&self, prefix: &[u8], from: &[u8], each: Visitor) -> io::Result<()> {
        let whole_key = |key| layout::whole_key(self.group, key);
        self.kv.visit(&whole_key(prefix), &whole_key(from), &mut |k, v| each(&k[3..], v))?;
        layout::visit_parts(&*self.kv, self.group, (prefix, from), &mut |k, v| each(&k, &v))
    }
}

/// The log position of a checkpoint, with the membership at that position.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AppliedPosition {
    pub last: Option<LogId>,
    pub membership: StoredMembership,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Header {
    format: u16,
    ident: Ident,
    last: Option<LogId>,
    membership: StoredMembership,
    pairs: u64,
    sum: u64,
}

impl Header {
    fn add(&mut self, key: &[u8], value: &[u8]) {
        self.pairs += 1;
        self.sum = self.sum.wrapping_add(PairChecksum::of(key, value).term());
    }

    fn remove(&mut self, pair: PairChecksum) {
        self.pairs -= 1;
        self.sum = self.sum.wrapping_sub(pair.term());
    }
}

/// Writes the checkpoint of one group.
pub struct GroupCheckpoint {
    stored: CheckpointReader,
    header: Header,
    is_unfinished: bool,
    /// Shared by the groups of a store. One at a time encodes, writes or loads its state, because
    /// that takes memory. Never held while waiting for the log or for disk space.
    pub(crate) turn: Arc<tokio::sync::Mutex<()>>,
}

impl GroupCheckpoint {
    /// Opens and verifies the checkpoint of a group.
    ///
    /// # Errors
    ///
    /// The checkpoint is damaged or belongs to another node. The store must then be set aside.
    pub fn open(kv: Arc<dyn Kv>, group: GroupNo, ident: Ident) -> io::Result<GroupCheckpoint> {
        let bad = |what: String| {
            io::Error::new(io::ErrorKind::InvalidData, format!("group {group}: {what}"))
        };
        let stored = CheckpointReader { kv, group, parts_allowed: Arc::default() };
        let header = match stored.kv.get(&layout::header_key(group))? {
            None => Header { format: WHOLE_VALUES, ident, ..Header::default() },
            Some(bytes) => decode::<Header>(&bytes)
                .map_err(|e| bad(format!("the header cannot be decoded: {e}")))?,
        };
        match header.format {
            WHOLE_VALUES => {}
            VALUES_IN_PARTS => stored.allow_parts(),
            unknown => {
                return Err(bad(format!(
                    "format {unknown} is unknown, expected {WHOLE_VALUES} or {VALUES_IN_PARTS}"
                )));
            }
        }
        if header.ident != ident {
            return Err(bad("it belongs to another node or data directory".into()));
        }
        let is_unfinished = stored.kv.get(&layout::unfinished_key(group))?.is_some();
        if !is_unfinished {
            let mut found = Header { pairs: 0, sum: 0, ..header.clone() };
            stored.visit(&[], &[], &mut |k, v| {
                found.add(k, v);
                Ok(())
            })?;
            if found != header {
                return Err(bad(format!(
                    "the {} stored pairs do not match the header ({} pairs)",
                    found.pairs, header.pairs
                )));
            }
        }
        Ok(GroupCheckpoint { stored, header, is_unfinished, turn: Arc::default() })
    }

    /// Whether a crash has interrupted a write. The position is then the one before that write, and
    /// the pairs must be [replaced](Self::replace) before they are read.
    pub fn is_unfinished(&self) -> bool {
        self.is_unfinished
    }

    pub fn stored(&self) -> CheckpointReader {
        self.stored.clone()
    }

    pub fn applied_position(&self) -> AppliedPosition {
        AppliedPosition { last: self.header.last, membership: self.header.membership.clone() }
    }

    /// Advances the checkpoint. After an error the store must not be used any more.
    pub fn advance(&mut self, at: AppliedPosition, changes: Changes) -> io::Result<()> {
        if self.header.format != self.allowed_format() {
            self.change_layout()?;
        }
        self.write(at, |stored, header, batches| {
            for (key, new) in changes {
                new.iter().for_each(|new| header.add(&key, new));
                let former = if header.format == VALUES_IN_PARTS {
                    layout::replace_parts(&*stored.kv, stored.group, &key, new.as_deref(), batches)?
                } else {
                    layout::replace_whole(&*stored.kv, stored.group, &key, new, batches)?
                };
                if let Some(former) = former {
                    header.remove(former);
                }
            }
            Ok(())
        })
    }

    fn allowed_format(&self) -> u16 {
        if self.stored.parts_allowed.load(Ordering::Acquire) {
            VALUES_IN_PARTS
        } else {
            WHOLE_VALUES
        }
    }

    /// Stores all values in parts. The content stays the same.
    fn change_layout(&mut self) -> io::Result<()> {
        self.write(self.applied_position(), |stored, header, batches| {
            header.format = VALUES_IN_PARTS;
            let whole = layout::whole_key(stored.group, &[]);
            stored.kv.visit(&whole, &whole, &mut |k, v| {
                let key = &k[whole.len()..];
                layout::replace_parts(&*stored.kv, stored.group, key, Some(v), batches)?;
                batches.delete(k.to_vec(), v.len())
            })
        })
    }

    /// Replaces all pairs by those of a snapshot, which are in key order. Writes only what differs.
    pub fn replace(
        &mut self,
        at: AppliedPosition,
        mut pairs: impl Iterator<Item = io::Result<Pair>>,
    ) -> io::Result<()> {
        let format = self.allowed_format();
        self.write(at, |stored, header, batches| {
            (header.format, header.pairs, header.sum) = (format, 0, 0);
            let mut parts = Vec::new().into_iter();
            let mut read_next = || -> io::Result<Option<Pair>> {
                if let Some(part) = parts.next() {
                    return Ok(Some(part));
                }
                let Some((key, value)) = pairs.next().transpose()? else { return Ok(None) };
                header.add(&key, &value);
                if format == WHOLE_VALUES {
                    return Ok(Some((layout::whole_key(stored.group, &key), value)));
                }
                parts = layout::split(stored.group, &key, &value).into_iter();
                Ok(parts.next())
            };
            let mut next = read_next()?;
            layout::visit_stored(&*stored.kv, stored.group, &mut |old_key, old| {
                let mut stays = false;
                while let Some((key, value)) = next.take_if(|(key, _)| &key[..] <= old_key) {
                    stays |= key == old_key;
                    if key != old_key || value != old {
                        batches.put(key, value)?;
                    }
                    next = read_next()?;
                }
                if stays { Ok(()) } else { batches.delete(old_key.to_vec(), old.len()) }
            })?;
            while let Some((key, value)) = next {
                batches.put(key, value)?;
                next = read_next()?;
            }
            Ok(())
        })
    }

    /// Moves the checkpoint to `at`. `change` writes the pairs, and accounts for them in the header.
    fn write(
        &mut self,
        at: AppliedPosition,
        change: impl FnOnce(&CheckpointReader, &mut Header, &mut Batches) -> io::Result<()>,
    ) -> io::Result<()> {
        let group = self.stored.group;
        let mut header = Header { last: at.last, membership: at.membership, ..self.header.clone() };
        let mut batches = Batches::new(&*self.stored.kv);
        batches.put(layout::unfinished_key(group), Vec::new())?;
        change(&self.stored, &mut header, &mut batches)?;
        batches.finish(vec![
            KvOp::Put(layout::header_key(group), encode(&header)?),
            KvOp::Delete(layout::unfinished_key(group)),
        ])?;
        (self.header, self.is_unfinished) = (header, false);
        Ok(())
    }

    pub fn free_bytes(&self) -> io::Result<u64> {
        self.stored.kv.free_bytes()
    }

    /// Waits until no other group writes to the store, and then for space. In this order, because
    /// the disk can fill up during another group's slow write, and sled does not recover from that.
    pub(crate) async fn wait_for_turn(&self) -> io::Result<tokio::sync::OwnedMutexGuard<()>> {
        let turn = self.turn.clone().lock_owned().await;
        self.wait_for_space(MIN_FREE_BYTES).await?;
        Ok(turn)
    }

    /// Waits until `bytes` are free on the disk of the store.
    pub async fn wait_for_space(&self, bytes: u64) -> io::Result<()> {
        if self.free_bytes()? < bytes {
            tracing::warn!(
                group = self.stored.group,
                wanted_mib = bytes >> 20,
                "the disk is too full to write a checkpoint: free some space, and this node \
                 continues automatically"
            );
        }
        while self.free_bytes()? < bytes {
            Rt::sleep(FREE_SPACE_RETRY).await;
        }
        Ok(())
    }

    pub fn flush(&self) -> io::Result<()> {
        self.stored.kv.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use baton_storage::SimKv;

    /// The checksum is on disk. If it changed, an upgrade would set every store aside.
    #[test]
    fn checksum_matches_earlier_versions() {
        assert_eq!(
            [
                PairChecksum::of(b"", b"").term(),
                PairChecksum::of(b"key", b"value").term(),
                PairChecksum::of(&[1; 200], &[2; 70_000]).term()
            ],
            [0, 10_979_973_875_959_925_399, 8_592_305_164_762_768_677]
        );
    }

    #[cfg(not(madsim))]
    #[tokio::test]
    async fn a_write_waits_if_the_disk_fills_up_before_its_turn() {
        let kv = SimKv::default();
        let checkpoint = GroupCheckpoint::open(Arc::new(kv.clone()), 1, [1; 24]).unwrap();
        let other_write = checkpoint.wait_for_turn().await.unwrap();
        let mut turn = std::pin::pin!(checkpoint.wait_for_turn());
        let moment = Duration::from_millis(20);
        assert!(tokio::time::timeout(moment, &mut turn).await.is_err());
        kv.set_full(true);
        drop(other_write);
        assert!(tokio::time::timeout(moment, &mut turn).await.is_err(), "the disk is full");
        kv.set_full(false);
        drop(turn.await.unwrap());
    }

    #[test]
    fn interrupted_write_is_unfinished_until_it_is_replaced() {
        let pairs = |step: usize, byte: u8| {
            (0..12u8).step_by(step).map(move |k| Ok((vec![k], vec![byte; usize::from(k) * 900])))
        };
        let open = |kv: &SimKv| GroupCheckpoint::open(Arc::new(kv.mount()), 3, [7; 24]).unwrap();
        let replace = |kv: &SimKv, step, byte| {
            let mut checkpoint = open(kv);
            checkpoint.stored().allow_parts();
            checkpoint.replace(AppliedPosition::default(), pairs(step, byte)).unwrap();
        };
        let before = SimKv::default();
        replace(&before, 2, 1);
        let complete = before.copy();
        replace(&complete, 3, 2);
        let batches = complete.unsynced();
        assert!(batches > 3, "{batches}");
        for kept in 0..=batches {
            let kv = before.copy();
            replace(&kv, 3, 2);
            kv.crash(kept);
            assert_eq!(open(&kv).is_unfinished(), 0 < kept && kept < batches, "{kept} batches");
            replace(&kv, 2, 1);
            assert!(kv.mount().scan(&[]).unwrap() == before.scan(&[]).unwrap(), "{kept} batches");
        }
    }

    #[test]
    fn damaged_or_foreign_checkpoint_is_refused() {
        let kv = Arc::new(SimKv::default());
        let mut checkpoint = GroupCheckpoint::open(kv.clone(), 3, [7; 24]).unwrap();
        let put = |k: &[u8], v: &[u8]| (k.to_vec(), Some(v.to_vec()));
        checkpoint
            .advance(
                AppliedPosition::default(),
                vec![put(b"a", b"1"), put(b"b", b"2"), (b"never".to_vec(), None)],
            )
            .unwrap();
        checkpoint
            .advance(AppliedPosition::default(), vec![put(b"a", b"3"), (b"b".to_vec(), None)])
            .unwrap();
        assert_eq!(
            (checkpoint.stored().get(b"a").unwrap(), checkpoint.stored().get(b"b").unwrap()),
            (Some(b"3".to_vec()), None)
        );
        assert!(GroupCheckpoint::open(kv.clone(), 3, [7; 24]).is_ok(), "the checksum matches");
        assert!(GroupCheckpoint::open(kv.clone(), 3, [8; 24]).is_err(), "another node's");
        assert!(GroupCheckpoint::open(kv.clone(), 4, [8; 24]).is_ok(), "another group's is empty");
        // A changed value, and an additional pair.
        for (key, value) in [(&b"a"[..], &b"4"[..]), (b"c", b"")] {
            let stored = checkpoint.stored();
            let before = stored.get(key).unwrap();
            kv.write(vec![KvOp::Put(layout::whole_key(3, key), value.to_vec())]).unwrap();
            assert!(GroupCheckpoint::open(kv.clone(), 3, [7; 24]).is_err(), "{key:?} was changed");
            kv.write(vec![before.map_or_else(
                || KvOp::Delete(layout::whole_key(3, key)),
                |v| KvOp::Put(layout::whole_key(3, key), v),
            )])
            .unwrap();
            assert!(GroupCheckpoint::open(kv.clone(), 3, [7; 24]).is_ok());
        }
    }
}
