//! Storage of one node: the write-ahead log for Raft ([`wal`]) over a [`Disk`], and a key-value
//! store ([`Kv`]) for checkpoints. Each has a simulated implementation for tests.
//!
//! This crate handles bytes and log indexes. It knows nothing about consumer groups.

mod batches;
mod disk;
mod kv;
mod read_only;
mod replace;
mod sim;
pub mod wal;

pub use batches::Batches;
pub use disk::{Disk, DiskFile, RealDisk, RealFile};
pub use kv::{Kv, KvLocation, KvOp, Pair, SimKv, SledKv, SledLocation, Visitor};
pub use read_only::{ReadOnlyDisk, ReadOnlyFile};
pub use sim::{Crash, SimDisk, SimFile};
