//! How the pairs of a checkpoint are stored.
//!
//! sled keeps up to 20 pairs in a page, and writes a page of more than 128 KiB to a file of its own.
//! It deletes such a file long after its content has changed, or never if the node restarts in the
//! meantime. A value is therefore stored in parts that are so small that no page reaches this size.
//! A change writes only the parts that differ.
//!
//! Every part is [`PART`] bytes long, except the last one, which is shorter and may be empty.

use std::io;

use baton_storage::{Batches, Kv, Pair, Visitor};

use super::checksum::PairChecksum;
use crate::ids::GroupNo;

/// Size of a part in bytes.
const PART: usize = 4096;
/// Key layout: group number, then one of these. The first and the last have no further bytes.
const HEADER: u8 = 0;
const WHOLE: u8 = 1;
const PARTS: u8 = 2;
const UNFINISHED: u8 = 3;
/// Ends the key in the key of a part; the number of the part follows. A zero byte of the key itself
/// is followed by 255, so that the parts are in the order of their keys.
const END: [u8; 2] = [0, 0];

/// A pair with a value that is put together.
type Each<'a> = &'a mut dyn FnMut(Vec<u8>, Vec<u8>) -> io::Result<()>;

pub(super) fn header_key(group: GroupNo) -> Vec<u8> {
    [&group.to_be_bytes()[..], &[HEADER]].concat()
}

/// Exists while a write has stored only some of its batches.
pub(super) fn unfinished_key(group: GroupNo) -> Vec<u8> {
    [&group.to_be_bytes()[..], &[UNFINISHED]].concat()
}

/// The stored key of a value in one piece, the layout up to feature level 3.
pub(super) fn whole_key(group: GroupNo, key: &[u8]) -> Vec<u8> {
    [&group.to_be_bytes()[..], &[WHOLE], key].concat()
}

/// The start of the stored keys of all parts whose keys start with `prefix`.
fn parts_prefix(group: GroupNo, prefix: &[u8]) -> Vec<u8> {
    let mut out = [&group.to_be_bytes()[..], &[PARTS]].concat();
    for byte in prefix {
        out.push(*byte);
        if *byte == 0 {
            out.push(255);
        }
    }
    out
}

/// Reads the key from the stored key of a part, which is without its number here.
fn key_of_part(stored: &[u8]) -> io::Result<Vec<u8>> {
    let escaped = stored.get(3..).and_then(|key| key.strip_suffix(&END));
    let mut escaped = escaped.ok_or(io::ErrorKind::InvalidData)?.iter();
    let mut key = Vec::with_capacity(escaped.len());
    while let Some(byte) = escaped.next() {
        key.push(*byte);
        if *byte == 0 {
            escaped.next();
        }
    }
    Ok(key)
}

fn parts(value: Option<&[u8]>) -> impl Iterator<Item = &[u8]> {
    value
        .into_iter()
        .flat_map(|v| (0..=v.len() / PART).map(move |n| &v[n * PART..v.len().min((n + 1) * PART)]))
}

fn part_key(group: GroupNo, key: &[u8], number: u32) -> Vec<u8> {
    [&parts_prefix(group, key)[..], &END, &number.to_be_bytes()].concat()
}

/// The stored pairs of a value in parts.
pub(super) fn split(group: GroupNo, key: &[u8], value: &[u8]) -> Vec<Pair> {
    (0..)
        .zip(parts(Some(value)))
        .map(|(n, part)| (part_key(group, key, n), part.to_vec()))
        .collect()
}

/// Replaces a value that is stored in one piece. Returns the checksum of the former pair.
pub(super) fn replace_whole(
    kv: &dyn Kv,
    group: GroupNo,
    key: &[u8],
    new: Option<Vec<u8>>,
    batches: &mut Batches,
) -> io::Result<Option<PairChecksum>> {
    let stored_key = whole_key(group, key);
    let old = kv.get(&stored_key)?;
    match (&old, new) {
        (_, Some(new)) => batches.put(stored_key, new)?,
        (Some(old), None) => batches.delete(stored_key, old.len())?,
        (None, None) => {}
    }
    Ok(old.map(|old| PairChecksum::of(key, &old)))
}

/// Replaces the stored parts of a key by those of `new`. Returns the checksum of the former pair.
/// Reads one part at a time, because a value can be as large as the whole state.
pub(super) fn replace_parts(
    kv: &dyn Kv,
    group: GroupNo,
    key: &[u8],
    new: Option<&[u8]>,
    batches: &mut Batches,
) -> io::Result<Option<PairChecksum>> {
    let mut new = parts(new);
    let mut former = None;
    let mut has_old_parts = true;
    for number in 0.. {
        let stored_key = part_key(group, key, number);
        let old = if has_old_parts { kv.get(&stored_key)? } else { None };
        has_old_parts = old.as_ref().is_some_and(|old| old.len() == PART);
        if let Some(old) = &old {
            former.get_or_insert_with(|| PairChecksum::of(key, &[])).append(old);
        }
        match (old.as_deref(), new.next()) {
            (None, None) => break,
            (Some(old), None) => batches.delete(stored_key, old.len())?,
            (old, Some(new)) if old != Some(new) => batches.put(stored_key, new.to_vec())?,
            _ => {}
        }
    }
    Ok(former)
}

/// Calls `each` for the stored pairs in parts whose key starts with `prefix` and is at least `from`,
/// in key order. Leaves out a value that is deleted in the meantime.
pub(super) fn visit_parts(
    kv: &dyn Kv,
    group: GroupNo,
    (prefix, from): (&[u8], &[u8]),
    each: Each,
) -> io::Result<()> {
    visit_stored_parts(kv, (&parts_prefix(group, prefix), &parts_prefix(group, from)), each)
}

/// Calls `each` for all pairs as they are stored, in both layouts, in key order.
pub(super) fn visit_stored(kv: &dyn Kv, group: GroupNo, each: Visitor) -> io::Result<()> {
    let prefixes = [whole_key(group, &[]), parts_prefix(group, &[])];
    prefixes.iter().try_for_each(|prefix| kv.visit(prefix, prefix, each))
}

/// Returns the value of a key that is stored in parts.
pub(super) fn get_parts(kv: &dyn Kv, group: GroupNo, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
    let prefix = [&parts_prefix(group, key)[..], &END].concat();
    let mut value = None;
    visit_stored_parts(kv, (&prefix, &prefix), &mut |_, found| {
        value = Some(found);
        Ok(())
    })?;
    Ok(value)
}

fn visit_stored_parts(kv: &dyn Kv, (prefix, from): (&[u8], &[u8]), each: Each) -> io::Result<()> {
    // The value that is being put together: its stored key, its bytes so far, and its next part.
    let (mut current, mut value, mut next) = (Vec::new(), Vec::new(), 0);
    kv.visit(prefix, from, &mut |stored, part| {
        let (stored, number) = stored.split_last_chunk::<4>().ok_or(io::ErrorKind::InvalidData)?;
        let number = u32::from_be_bytes(*number);
        if number == 0 {
            (current, value) = (stored.to_vec(), Vec::new());
        } else if number != next || stored != current {
            // The parts before this one were deleted in the meantime.
            return Ok(());
        }
        value.extend_from_slice(part);
        if part.len() == PART {
            next = number + 1;
            return Ok(());
        }
        next = 0;
        each(key_of_part(&current)?, std::mem::take(&mut value))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint::{AppliedPosition, Changes, GroupCheckpoint};
    use baton_storage::{KvOp, SimKv};
    use std::collections::BTreeMap;
    use std::sync::{Arc, Mutex};

    /// The pairs of a checkpoint whose key starts with `prefix` and is at least `from`.
    fn pairs(checkpoint: &GroupCheckpoint, prefix: &[u8], from: &[u8]) -> Vec<Pair> {
        let mut pairs = Vec::new();
        let mut add = |k: &[u8], v: &[u8]| {
            pairs.push((k.to_vec(), v.to_vec()));
            Ok(())
        };
        checkpoint.stored().visit(prefix, from, &mut add).unwrap();
        pairs
    }

    /// Keys with zero bytes, and keys that start with another key.
    const KEYS: [&[u8]; 9] =
        [b"", b"\0", b"\0\0", b"\0\x01", b"\0\xff", b"a", b"a\0", b"a\0\0\0\0\0\0", b"a\x01"];

    /// Random changes, the first of them with whole values, give the same content as a map.
    #[test]
    fn both_layouts_store_what_was_written() {
        let kv = Arc::new(SimKv::default());
        let mut checkpoint = GroupCheckpoint::open(kv.clone(), 1, [7; 24]).unwrap();
        let mut neighbor = GroupCheckpoint::open(kv.clone(), 2, [7; 24]).unwrap();
        neighbor.advance(AppliedPosition::default(), vec![(vec![], Some(vec![1]))]).unwrap();
        let (mut model, mut random) = (BTreeMap::new(), 1u64);
        let mut below = |n: usize| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (random >> 33) as usize % n
        };
        for round in 0..300 {
            if round == 100 {
                checkpoint.stored().allow_parts();
            }
            let mut changes = BTreeMap::new();
            for _ in 0..below(4) {
                let length = [0, 1, PART - 1, PART, PART + 1, 2 * PART, 3 * PART + 9][below(7)];
                let value = (below(4) > 0).then(|| vec![below(3) as u8; length]);
                changes.insert(KEYS[below(KEYS.len())].to_vec(), value);
            }
            for (key, value) in &changes {
                model.remove(key);
                model.extend(value.clone().map(|value| (key.clone(), value)));
            }
            if below(20) == 0 {
                let all = model.clone().into_iter().map(Ok);
                checkpoint.replace(AppliedPosition::default(), all).unwrap();
            } else {
                let changes: Changes = changes.into_iter().collect();
                checkpoint.advance(AppliedPosition::default(), changes).unwrap();
            }
            let expected = |prefix: &[u8], from: &[u8]| -> Vec<Pair> {
                let found = model.iter().filter(|(k, _)| k.starts_with(prefix) && &k[..] >= from);
                found.map(|(k, v)| (k.clone(), v.clone())).collect()
            };
            assert_eq!(pairs(&checkpoint, b"", b""), expected(b"", b""), "round {round}");
            for key in KEYS {
                assert_eq!(checkpoint.stored().get(key).unwrap().as_ref(), model.get(key));
                assert_eq!(pairs(&checkpoint, key, key), expected(key, key));
                assert_eq!(pairs(&checkpoint, b"", key), expected(b"", key));
            }
            checkpoint = GroupCheckpoint::open(kv.clone(), 1, [7; 24]).unwrap();
            if (50..100).contains(&round) {
                assert!(kv.scan(&parts_prefix(1, b"")).unwrap().is_empty(), "too early");
            } else if round > 100 {
                assert!(kv.scan(&whole_key(1, b"")).unwrap().is_empty());
            }
        }
        assert_eq!(pairs(&neighbor, b"", b""), [(vec![], vec![1])]);
    }

    /// Notes the last bytes of the keys that are written, and refuses to read a range.
    #[derive(Default)]
    struct SinglePartsKv {
        kv: SimKv,
        written: Mutex<Vec<u8>>,
    }

    impl Kv for SinglePartsKv {
        fn write(&self, ops: Vec<KvOp>) -> io::Result<()> {
            for KvOp::Put(key, _) | KvOp::Delete(key) in &ops {
                self.written.lock().unwrap().extend(key.last());
            }
            self.kv.write(ops)
        }
        fn batch_bytes(&self) -> usize {
            self.kv.batch_bytes()
        }
        fn flush(&self) -> io::Result<()> {
            self.kv.flush()
        }
        fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
            self.kv.get(key)
        }
        fn free_bytes(&self) -> io::Result<u64> {
            self.kv.free_bytes()
        }
        fn visit(&self, _: &[u8], _: &[u8], _: Visitor) -> io::Result<()> {
            Err(io::Error::other("the whole value is read"))
        }
    }

    #[test]
    fn change_reads_single_parts_and_writes_only_those_that_differ() {
        let old = vec![1; 10 * PART];
        let mut new = old.clone();
        new[3 * PART] = 2;
        new.truncate(8 * PART + 5);
        let store = SinglePartsKv::default();
        let puts = split(1, b"k", &old).into_iter().map(|(key, part)| KvOp::Put(key, part));
        store.kv.write(puts.collect()).unwrap();
        let mut batches = Batches::new(&store);
        let former = replace_parts(&store, 1, b"k", Some(&new), &mut batches).unwrap();
        batches.finish(Vec::new()).unwrap();
        assert_eq!(former, Some(PairChecksum::of(b"k", &old)));
        assert_eq!(*store.written.lock().unwrap(), [3, 8, 9, 10]);
        assert!(store.kv.scan(&[]).unwrap() == split(1, b"k", &new));
    }

    /// A value whose parts are being deleted, or are damaged, is left out.
    #[test]
    fn value_without_one_of_its_parts_is_no_value() {
        for lost in 0..4u8 {
            let kv = Arc::new(SimKv::default());
            let mut checkpoint = GroupCheckpoint::open(kv.clone(), 1, [7; 24]).unwrap();
            checkpoint.stored().allow_parts();
            let put = |key: &[u8]| (key.to_vec(), Some(vec![1; 3 * PART]));
            let changes = vec![put(b"a"), put(b"b"), put(b"c")];
            checkpoint.advance(AppliedPosition::default(), changes).unwrap();
            kv.write(vec![KvOp::Delete(vec![0, 1, PARTS, b'b', 0, 0, 0, 0, 0, lost])]).unwrap();
            let left: Vec<_> = pairs(&checkpoint, b"", b"").into_iter().map(|(k, _)| k).collect();
            assert_eq!(left, [b"a", b"c"], "without part {lost}");
            assert!(GroupCheckpoint::open(kv, 1, [7; 24]).is_err(), "the damage is detected");
        }
    }
}
