//! Recovery: replays the log and decides whether an unreadable part is a torn last write, which is
//! removed, or damage, which is refused.
//!
//! Only one frame is in flight at a time, so frame n + 1 on disk proves that frame n was durable.
//! An incomplete frame n was therefore never acknowledged if the rest of the log contains only zero
//! sectors and valid sectors of frame n. Anything else is damage.

use super::{OpenError, WalOptions, format::*, records::*};
use crate::{Disk, DiskFile};
use std::collections::{BTreeMap, BTreeSet};

/// The recovered state and the end of the log.
pub(super) struct Recovered {
    pub positions: BTreeMap<u16, GroupIndex>,
    pub bodies: BTreeMap<u16, BTreeMap<u64, Vec<u8>>>,
    pub segments: BTreeSet<u64>,
    /// The current segment, the offset of the next frame in it, and the number of that frame.
    pub current: u64,
    pub offset: usize,
    pub frame: u64,
    /// The length of the torn frame at `offset`.
    torn: usize,
    tail: Option<Tail>,
}

impl Recovered {
    /// Moves the entries out, into the log of each group.
    pub fn take_logs(&mut self) -> BTreeMap<u16, GroupLog> {
        let logs = self.positions.iter().map(|(g, p)| {
            let entries = self.bodies.remove(g).unwrap_or_default();
            (*g, GroupLog { purged: p.purged, last: p.last, entries, meta: p.meta.clone() })
        });
        logs.collect()
    }
}

/// The last complete frame: segment, offset, bytes.
type Tail = (u64, usize, Vec<u8>);

struct Reader {
    positions: BTreeMap<u16, GroupIndex>,
    bodies: BTreeMap<u16, BTreeMap<u64, Vec<u8>>>,
    next_frame: Option<u64>,
    tail: Option<Tail>,
}

fn corrupt<T>(what: impl std::fmt::Display) -> Result<T, OpenError> {
    Err(OpenError::Corrupt(format!(
        "{what}. The log is damaged and must not be truncated: remove this node from the cluster \
         and add it again under a new node id with an empty directory"
    )))
}

/// Reads the log and repairs its end. None: there is no log.
pub(super) fn recover<D: Disk>(disk: &D, o: &WalOptions) -> Result<Option<Recovered>, OpenError> {
    if disk.list()?.iter().any(|name| name == super::spare::NAME) {
        disk.remove(super::spare::NAME)?;
    }
    let Some(mut r) = scan(disk, o)? else { return Ok(None) };
    repair_tail(disk, o, r.current, r.offset, r.torn, r.tail.take())?;
    Ok(Some(r))
}

/// Reads the log without changing it.
pub(super) fn scan<D: Disk>(disk: &D, o: &WalOptions) -> Result<Option<Recovered>, OpenError> {
    let size = o.segment_bytes as usize;
    let segments = segments_of(disk)?;
    let (Some(&first), Some(&last)) = (segments.first(), segments.last()) else { return Ok(None) };
    if segments.len() as u64 != last - first + 1 {
        return corrupt(format!("a segment between {first} and {last} is missing"));
    }
    let mut r = Reader {
        positions: BTreeMap::new(),
        bodies: BTreeMap::new(),
        next_frame: None,
        tail: None,
    };
    let (mut end, mut unsealed) = (None, false);
    for &n in &segments {
        let bytes = read_segment(disk, n, size, o)?;
        let mut sectors: Vec<Sector> =
            bytes.chunks(SECTOR).enumerate().map(|(i, s)| classify(n, i as u64, s)).collect();
        let written_after = sectors[1..sectors.len() - 1].iter().any(|s| *s != Sector::Zero);
        match (sectors.pop().unwrap_or(Sector::Damaged), n == last) {
            (Sector::Frame(SEAL), false) | (Sector::Zero, true) => {}
            (Sector::Frame(SEAL), true) => {
                return corrupt(format!(
                    "segment {} is missing, but the seal of segment {n} proves that it existed",
                    n + 1
                ));
            }
            // A crash between the creation of the next segment and the seal. The next segment is
            // still empty then.
            (Sector::Zero, false) if n + 1 == last => unsealed = true,
            (s, _) => return corrupt(format!("segment {n} is not sealed ({s:?})")),
        }
        if unsealed && n == last && written_after {
            return corrupt(format!("segment {n} has data, but segment {} is not sealed", n - 1));
        }
        end = r.segment(n, &bytes, &sectors, n == last)?;
        // A frame that does not fit leaves the rest of a segment unused. A torn frame is possible
        // in the last segment only.
        if n != last && end.take().is_some_and(|(.., used)| used > 0) {
            return corrupt(format!(
                "segment {n} ends in a torn frame, but segment {} exists",
                n + 1
            ));
        }
    }
    for (g, p) in &r.positions {
        if r.bodies.get(g).map_or(0, BTreeMap::len) as u64 != p.last - p.purged
            || !p.incomplete.is_empty()
        {
            return corrupt(format!(
                "group {g}: entries {} to {} are incomplete",
                p.purged + 1,
                p.last
            ));
        }
    }
    let (current, offset, torn) = end.unwrap_or((last, size - SECTOR, 0));
    Ok(Some(Recovered {
        positions: r.positions,
        bodies: r.bodies,
        segments,
        current,
        offset,
        frame: r.next_frame.unwrap_or(1),
        torn,
        tail: r.tail,
    }))
}

fn segments_of<D: Disk>(disk: &D) -> Result<BTreeSet<u64>, OpenError> {
    let mut segments = BTreeSet::new();
    for name in disk.list()? {
        if let Some(n) = name.strip_suffix(".wal") {
            segments.insert(u64::from_str_radix(n, 16).map_err(|_| {
                OpenError::Corrupt(format!("{name} is not a segment name: move the file away"))
            })?);
        }
    }
    Ok(segments)
}

fn read_segment<D: Disk>(
    disk: &D,
    n: u64,
    size: usize,
    o: &WalOptions,
) -> Result<Vec<u8>, OpenError> {
    let f = disk.open(&segment_name(n))?;
    let length = f.len()?;
    if length != size as u64 {
        return corrupt(format!("segment {n} is {length} bytes long, not {size}"));
    }
    let mut bytes = vec![0; size];
    f.read_at(0, &mut bytes)?;
    if classify(n, 0, &bytes[..SECTOR]) != Sector::Frame(0) {
        return corrupt(format!("the header of segment {n} is damaged"));
    }
    let want = header(n, size as u64, &o.ident);
    let have = &bytes[..want.len()];
    if have[..want.len() - 24] != want[..want.len() - 24] {
        return corrupt(format!(
            "the header of segment {n} names another version, segment number or size"
        ));
    }
    if have != want {
        return Err(OpenError::WrongIdent);
    }
    Ok(bytes)
}

impl Reader {
    /// Reads the frames of one segment. If the log ends here, returns segment, offset and length of
    /// the torn frame.
    fn segment(
        &mut self,
        n: u64,
        bytes: &[u8],
        sectors: &[Sector],
        is_last: bool,
    ) -> Result<Option<(u64, usize, usize)>, OpenError> {
        let mut at = 1;
        while at < sectors.len() {
            let length = match sectors[at] {
                Sector::Frame(f) if self.next_frame.is_some_and(|want| want != f) => {
                    return corrupt(format!(
                        "segment {n}, sector {at}: frame {f} where frame {:?} is due",
                        self.next_frame
                    ));
                }
                Sector::Frame(_) => (u32::from_le_bytes([
                    bytes[at * SECTOR],
                    bytes[at * SECTOR + 1],
                    bytes[at * SECTOR + 2],
                    bytes[at * SECTOR + 3],
                ]) as usize
                    + 4)
                .div_ceil(PAYLOAD),
                Sector::Zero | Sector::Damaged => 1,
            };
            let whole = matches!(sectors[at], Sector::Frame(_))
                && at + length <= sectors.len()
                && sectors[at..at + length].iter().all(|s| *s == sectors[at]);
            if let (true, Sector::Frame(f)) = (whole, sectors[at]) {
                let raw = &bytes[at * SECTOR..(at + length) * SECTOR];
                self.frame(n, at, &decode_sectors(raw))?;
                self.tail = Some((n, at * SECTOR, raw.to_vec()));
                self.next_frame = Some(f + 1);
                at += length;
                continue;
            }
            for (i, s) in sectors[at..].iter().enumerate() {
                match s {
                    Sector::Damaged => {
                        return corrupt(format!("segment {n}, sector {}, is damaged", at + i));
                    }
                    Sector::Frame(f) if self.next_frame.is_some_and(|want| want != *f) => {
                        return corrupt(format!(
                            "segment {n}, sector {}: frame {f} follows the missing frame {:?}",
                            at + i,
                            self.next_frame
                        ));
                    }
                    _ => {}
                }
            }
            let used = sectors[at..].iter().rposition(|s| *s != Sector::Zero).map_or(0, |i| i + 1);
            return Ok(Some((n, at * SECTOR, used * SECTOR)));
        }
        Ok(is_last.then_some((n, sectors.len() * SECTOR, 0)))
    }
    fn frame(&mut self, n: u64, at: usize, body: &[u8]) -> Result<(), OpenError> {
        let length = u32::from_le_bytes([body[0], body[1], body[2], body[3]]) as usize;
        let mut rest = &body[4..4 + length];
        while !rest.is_empty() {
            let Some(record) = StoredRecord::decode(&mut rest) else {
                return corrupt(format!("segment {n}, sector {at}: invalid record"));
            };
            if let Err(why) = apply(&mut self.positions, n, record, Some(&mut self.bodies)) {
                return corrupt(format!("segment {n}, sector {at}: {why}"));
            }
        }
        Ok(())
    }
}

/// Makes the end of the log durable before it is used: the data may be in the page cache only, or
/// marked clean after a failed fsync. Rewrites the last complete frame and always clears the space
/// after it, because zeros may also come from an earlier repair that never reached the disk.
fn repair_tail<D: Disk>(
    disk: &D,
    o: &WalOptions,
    current: u64,
    offset: usize,
    used: usize,
    tail: Option<Tail>,
) -> Result<(), OpenError> {
    let size = o.segment_bytes as usize;
    let f = disk.open(&segment_name(current))?;
    let wipe = used.max((size - SECTOR - offset).min(FRAME_MAX));
    if wipe > 0 {
        f.write_at(offset as u64, &vec![0; wipe])?;
    }
    if let Some((n, at, bytes)) = tail {
        let tail_file = disk.open(&segment_name(n))?;
        tail_file.write_at(at as u64, &bytes)?;
        if n != current {
            tail_file.sync_data()?;
        }
    }
    f.sync_data()?;
    disk.sync_dir()?;
    Ok(())
}
