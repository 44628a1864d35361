//! The write-ahead log and the stores, on simulated and real disks.

mod crash;
mod stores;
mod wal;
