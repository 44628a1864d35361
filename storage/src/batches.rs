//! Splits a large write into batches, because sled frees no memory until a batch ends.

use crate::{Kv, KvOp};
use std::io;

/// What a small operation counts as: sled copies a page for each.
const OPERATION_BYTES: usize = 1 << 10;

/// Writes operations in order, in batches of about [`Kv::batch_bytes`]. After a crash, a prefix of
/// the batches survives.
pub struct Batches<'a> {
    kv: &'a dyn Kv,
    ops: Vec<KvOp>,
    bytes: usize,
}

impl<'a> Batches<'a> {
    pub fn new(kv: &'a dyn Kv) -> Self {
        Self { kv, ops: Vec::new(), bytes: 0 }
    }

    pub fn put(&mut self, key: Vec<u8>, value: Vec<u8>) -> io::Result<()> {
        self.push(value.len(), KvOp::Put(key, value))
    }

    /// Deletes a value of `bytes`, which the store has to load for that.
    pub fn delete(&mut self, key: Vec<u8>, bytes: usize) -> io::Result<()> {
        self.push(bytes, KvOp::Delete(key))
    }

    fn push(&mut self, bytes: usize, op: KvOp) -> io::Result<()> {
        if self.bytes >= self.kv.batch_bytes() {
            self.bytes = 0;
            self.kv.write(std::mem::take(&mut self.ops))?;
        }
        self.bytes += bytes.max(OPERATION_BYTES);
        self.ops.push(op);
        Ok(())
    }

    /// Writes the last batch, which ends with all of `last`.
    pub fn finish(mut self, last: Vec<KvOp>) -> io::Result<()> {
        self.ops.extend(last);
        self.kv.write(self.ops)
    }
}
