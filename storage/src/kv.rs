//! Ordered key-value store for checkpoints of the replicated state. It is not the source of truth:
//! if it is lost, the state is restored from snapshots and the log.

use crate::{disk::free_bytes, replace};
use std::{
    collections::BTreeMap,
    fs::DirBuilder,
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

/// One operation of an atomic batch.
#[derive(Clone, Debug, PartialEq)]
pub enum KvOp {
    Put(Vec<u8>, Vec<u8>),
    Delete(Vec<u8>),
}
/// A key and its value.
pub type Pair = (Vec<u8>, Vec<u8>);

/// Called for each pair. An error ends the iteration.
pub type Visitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> io::Result<()>;

/// An ordered key-value store with atomic batches.
pub trait Kv: Send + Sync + 'static {
    /// Applies all operations or none. They are visible immediately. After a crash a prefix of the
    /// batches survives.
    fn write(&self, ops: Vec<KvOp>) -> io::Result<()>;
    /// The size at which [`Batches`](crate::Batches) starts another batch.
    fn batch_bytes(&self) -> usize;
    /// Hands earlier writes to the operating system. A power loss may still undo them: on Linux,
    /// sled calls only `sync_file_range`, which syncs neither file sizes nor the disk's cache.
    fn flush(&self) -> io::Result<()>;
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>>;
    /// Free bytes on the file system of the store.
    fn free_bytes(&self) -> io::Result<u64>;
    /// Calls `each` for the pairs whose key starts with `prefix` and is at least `from`, in key
    /// order.
    fn visit(&self, prefix: &[u8], from: &[u8], each: Visitor) -> io::Result<()>;
    /// Returns all pairs whose key starts with `prefix`, in key order.
    fn scan(&self, prefix: &[u8]) -> io::Result<Vec<Pair>> {
        let mut all = Vec::new();
        self.visit(prefix, prefix, &mut |k, v| {
            all.push((k.to_vec(), v.to_vec()));
            Ok(())
        })?;
        Ok(all)
    }
}

/// Location of a node's store. A damaged store can be set aside and replaced by an empty one.
pub trait KvLocation: Send + Sync + 'static {
    fn open(&self) -> io::Result<Arc<dyn Kv>>;
    /// Renames the store, so that the next `open` creates an empty one. Returns the new name.
    /// Nothing is deleted.
    fn set_aside(&self) -> io::Result<String>;
}

/// Directory of a sled database.
#[derive(Clone, Debug)]
pub struct SledLocation(pub PathBuf);
impl KvLocation for SledLocation {
    fn open(&self) -> io::Result<Arc<dyn Kv>> {
        Ok(Arc::new(replace::open(&self.0)?))
    }
    fn set_aside(&self) -> io::Result<String> {
        for n in 1.. {
            let to = replace::sibling(&self.0, &format!("damaged-{n}"));
            if !to.exists() {
                replace::rename(&self.0, &to)?;
                return Ok(to.display().to_string());
            }
        }
        unreachable!("every number is taken")
    }
}

/// Frees replaced pages and write buffers. sled does that a few at a time, during later operations:
/// too slowly for a large write, and never on an idle node.
fn reclaim_memory() {
    // Each round frees up to 512 objects.
    (0..64).for_each(|_| sled::pin().flush());
}

/// sled consolidates a page after this many changes.
const CHANGES_PER_CONSOLIDATION: u8 = 10;
/// Limits the cleanup between two flushes. Larger writes are sequential, and touch few pages per
/// operation.
const CLEANED_PAGES_MAX: usize = 10_000;

/// [`Kv`] on sled.
#[derive(Clone, Debug)]
pub struct SledKv {
    db: sled::Db,
    path: PathBuf,
    /// The number of operations since the last flush.
    unflushed: Arc<AtomicUsize>,
}
impl SledKv {
    /// Opens the store, and creates it if it is missing, private to its owner. It writes to disk
    /// only on [`Kv::flush`].
    ///
    /// # Errors
    ///
    /// `ResourceBusy` if another process has the store open.
    pub fn open(path: &Path) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        let config = sled::Config::new().path(path).flush_every_ms(None).cache_capacity(32 << 20);
        for _ in 0..30 {
            match config.open() {
                // If a node in this process has just stopped, its store closes when the last task
                // ends.
                Err(sled::Error::Io(e)) if e.to_string().contains("acquire lock") => {
                    std::thread::sleep(std::time::Duration::from_millis(100))
                }
                other => {
                    return Ok(Self {
                        db: other?,
                        path: path.to_path_buf(),
                        unflushed: Arc::default(),
                    });
                }
            }
        }
        Err(io::Error::new(
            io::ErrorKind::ResourceBusy,
            format!("{} is open in another process: stop it", path.display()),
        ))
    }

    /// Moves up to `pages` live pages out of mostly unused segments, so that sled can reuse these.
    ///
    /// sled has no call for this. It moves one page whenever it consolidates another, which is too
    /// seldom: the pages of idle groups would pin ever more segments. Changes to a tiny page in a
    /// tree of its own cause cheap consolidations.
    ///
    /// This must follow each batch. After a restart, sled frees only a few segments at a time, and
    /// then keeps rewriting the same pages until a write has used those segments.
    fn clean_segments(&self, pages: usize) -> io::Result<()> {
        let tree = self.db.open_tree("cleaner")?;
        for page in 1..=pages {
            for change in 0..CHANGES_PER_CONSOLIDATION {
                tree.insert([], &[change])?;
            }
            if page.is_multiple_of(100) {
                reclaim_memory();
            }
        }
        Ok(())
    }
}
impl Kv for SledKv {
    fn write(&self, ops: Vec<KvOp>) -> io::Result<()> {
        let earlier = self.unflushed.fetch_add(ops.len(), Relaxed);
        // Each operation may leave one page in a segment.
        let pages = ops.len().min(CLEANED_PAGES_MAX.saturating_sub(earlier));
        let mut batch = sled::Batch::default();
        for op in ops {
            match op {
                KvOp::Put(k, v) => batch.insert(k, v),
                KvOp::Delete(k) => batch.remove(k),
            }
        }
        self.db.apply_batch(batch)?;
        reclaim_memory();
        self.clean_segments(pages)
    }
    fn batch_bytes(&self) -> usize {
        1 << 20
    }
    fn flush(&self) -> io::Result<()> {
        self.unflushed.store(0, Relaxed);
        self.db.flush()?;
        reclaim_memory();
        Ok(())
    }
    fn free_bytes(&self) -> io::Result<u64> {
        free_bytes(&self.path)
    }
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(self.db.get(key)?.map(|v| v.to_vec()))
    }
    fn visit(&self, prefix: &[u8], from: &[u8], each: Visitor) -> io::Result<()> {
        for pair in self.db.range(from.max(prefix)..) {
            let (k, v) = pair?;
            if !k.starts_with(prefix) {
                break;
            }
            // Each of the 256 queues of sled's cache evicts pages only after 64 accesses, and a scan
            // accesses a page once. It would keep 16,000 pages in memory, whatever their size.
            self.db.contains_key(&k)?;
            each(&k, &v)?;
        }
        Ok(())
    }
}

/// How many flushed batches a simulated power loss can undo.
const REVERSIBLE_BATCHES: usize = 64;

/// Simulated store in memory. A crash reverts it to a prefix of its writes, which may end before
/// the last flush. Clones share the store; `mount` returns the handle of a new process.
#[derive(Clone, Default, Debug)]
pub struct SimKv {
    state: Arc<Mutex<SimState>>,
    epoch: u64,
}
#[derive(Default, Debug)]
struct SimState {
    durable: BTreeMap<Vec<u8>, Vec<u8>>,
    live: BTreeMap<Vec<u8>, Vec<u8>>,
    unsynced: Vec<Vec<KvOp>>,
    /// Writes and flushes so far.
    ops: u64,
    /// The operation at which the process dies, before its effect. 0: never.
    crash_at: u64,
    dead: bool,
    epoch: u64,
    /// Opening the store fails.
    damaged: bool,
    full: bool,
    aside: u64,
}
fn apply(map: &mut BTreeMap<Vec<u8>, Vec<u8>>, ops: &[KvOp]) {
    for op in ops {
        match op {
            KvOp::Put(k, v) => drop(map.insert(k.clone(), v.clone())),
            KvOp::Delete(k) => drop(map.remove(k)),
        }
    }
}
impl SimState {
    /// Makes all writes durable, except the last `reversible` ones.
    fn write_back(&mut self, reversible: usize) {
        let count = self.unsynced.len().saturating_sub(reversible);
        self.unsynced.drain(..count).for_each(|ops| apply(&mut self.durable, &ops));
    }
}
impl SimKv {
    /// Returns the store as a newly started process sees it.
    pub fn mount(&self) -> SimKv {
        let epoch = self.state().epoch;
        SimKv { state: self.state.clone(), epoch }
    }
    /// Simulates a power loss. The first `keep` unsynced writes survive. Older handles fail from
    /// now on.
    pub fn crash(&self, keep: usize) {
        let mut s = self.state();
        let survivors: Vec<_> = std::mem::take(&mut s.unsynced).into_iter().take(keep).collect();
        for ops in survivors {
            apply(&mut s.durable, &ops);
        }
        s.live = s.durable.clone();
        (s.dead, s.crash_at, s.ops) = (false, 0, 0);
        s.epoch += 1;
    }
    /// Makes all writes durable, as the operating system does after a while.
    pub fn write_back(&self) {
        self.state().write_back(0);
    }
    /// Number of writes that a crash may revert.
    pub fn unsynced(&self) -> usize {
        self.state().unsynced.len()
    }
    /// Kills the process at the `op`-th write or flush from now on, before its effect. 0: never.
    pub fn crash_at(&self, op: u64) {
        let mut s = self.state();
        (s.ops, s.crash_at) = (0, op);
    }
    /// Number of writes and flushes since the last `crash_at` or crash.
    pub fn ops(&self) -> u64 {
        self.state().ops
    }
    /// Makes `open` fail until the store is set aside.
    pub fn set_damaged(&self) {
        self.state().damaged = true;
    }
    /// Makes writes fail with `StorageFull`.
    pub fn set_full(&self, full: bool) {
        self.state().full = full;
    }
    /// Changes the stored pairs directly, to simulate damage.
    pub fn damage(&self, change: impl FnOnce(&mut BTreeMap<Vec<u8>, Vec<u8>>)) {
        let mut s = self.state();
        change(&mut s.live);
        s.durable = s.live.clone();
        s.unsynced.clear();
    }
    /// Returns an independent copy in which everything is durable.
    pub fn copy(&self) -> SimKv {
        let s = self.state();
        let state =
            SimState { durable: s.live.clone(), live: s.live.clone(), ..SimState::default() };
        SimKv { state: Arc::new(Mutex::new(state)), epoch: 0 }
    }
    /// Number of times the store was set aside.
    pub fn set_aside_count(&self) -> u64 {
        self.state().aside
    }
    fn state(&self) -> MutexGuard<'_, SimState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
    fn alive(&self) -> io::Result<MutexGuard<'_, SimState>> {
        let s = self.state();
        if s.dead || s.epoch != self.epoch {
            Err(io::Error::other("stale handle: the process that opened this store is dead"))
        } else {
            Ok(s)
        }
    }
    fn change(&self) -> io::Result<MutexGuard<'_, SimState>> {
        let mut s = self.alive()?;
        s.ops += 1;
        s.dead = s.ops == s.crash_at;
        if s.dead { Err(io::Error::other("simulated crash")) } else { Ok(s) }
    }
}
impl Kv for SimKv {
    fn write(&self, ops: Vec<KvOp>) -> io::Result<()> {
        let mut s = self.change()?;
        if s.full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        apply(&mut s.live, &ops);
        s.unsynced.push(ops);
        Ok(())
    }
    /// Small, so that simulated crashes fall between the batches of a write.
    fn batch_bytes(&self) -> usize {
        6 << 10
    }
    fn flush(&self) -> io::Result<()> {
        self.change()?.write_back(REVERSIBLE_BATCHES);
        Ok(())
    }
    fn free_bytes(&self) -> io::Result<u64> {
        Ok(if self.alive()?.full { 0 } else { u64::MAX })
    }
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(self.alive()?.live.get(key).cloned())
    }
    fn visit(&self, prefix: &[u8], from: &[u8], each: Visitor) -> io::Result<()> {
        // Copies the pairs, so that `each` may use the store.
        let pairs: Vec<Pair> = self
            .alive()?
            .live
            .range(from.max(prefix).to_vec()..)
            .take_while(|(k, _)| k.starts_with(prefix))
            .map(|(k, v)| (k.clone(), v.clone()))
            .collect();
        pairs.iter().try_for_each(|(k, v)| each(k, v))
    }
}
impl KvLocation for SimKv {
    fn open(&self) -> io::Result<Arc<dyn Kv>> {
        if self.alive()?.damaged {
            Err(io::Error::new(io::ErrorKind::InvalidData, "simulated damage"))
        } else {
            Ok(Arc::new(self.clone()))
        }
    }
    fn set_aside(&self) -> io::Result<String> {
        let mut s = self.alive()?;
        (s.live, s.durable, s.unsynced, s.damaged) =
            (BTreeMap::new(), BTreeMap::new(), Vec::new(), false);
        s.aside += 1;
        Ok(format!("the simulated store {}", s.aside))
    }
}
