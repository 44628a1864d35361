//! Limits of the write-ahead log: large entries, a full or failing disk, and damage that resembles
//! a torn write.

use baton_storage::{Crash, SimDisk, wal::*};
use std::io::ErrorKind::StorageFull;

const SEGMENT: u64 = 8192;
const SECTOR: usize = 512;

fn options(segment: u64) -> WalOptions {
    WalOptions::new(segment, *b"test-cluster-and-node-01")
}
fn open_log(disk: &SimDisk, segment: u64) -> Wal<SimDisk> {
    Wal::open(disk.mount(), options(segment)).expect("opens").0
}
fn entry(index: u64, length: usize) -> WalRecord {
    WalRecord::Entry { group: 1, index, body: (0..length).map(|i| (i % 251) as u8).collect() }
}
fn name(segment: u64) -> String {
    format!("{segment:016x}.wal")
}
fn damage_error(disk: &SimDisk) -> String {
    match Wal::open(disk.mount(), options(SEGMENT)) {
        Err(OpenError::Corrupt(why)) => why,
        other => panic!("damage was not detected: {:?}", other.map(|(_, logs)| logs)),
    }
}

/// Uses the smallest segment, and half of it holds the state of the group. Every part must fit
/// after that state.
#[test]
fn entry_larger_than_a_segment_round_trips() {
    let disk = SimDisk::new();
    let mut wal = open_log(&disk, 4096);
    wal.commit(&[WalRecord::Meta { group: 1, slot: 0, body: vec![3; 1400] }]).expect("committed");
    wal.commit(&[entry(1, 20_000), entry(2, 10)]).expect("committed");
    disk.crash(Crash::LoseUnsynced, &mut |_| 0);
    let (_, logs) = Wal::open(disk.mount(), options(4096)).expect("opens");
    let WalRecord::Entry { body, .. } = entry(1, 20_000) else { unreachable!("an entry") };
    assert!(logs[&1].last == 2 && logs[&1].entries[&1] == body && logs[&1].meta[&0] == [3; 1400]);
}

/// Parts are as large as a frame allows: an entry of two full frames fills one segment to the last
/// sector.
#[test]
fn entry_of_two_full_frames_fits_into_one_segment() {
    let disk = SimDisk::new();
    let mut wal = open_log(&disk, 65_536);
    // Each frame has 63 sectors of 500 bytes, minus its length (4), the record header (15) and the
    // part header (5).
    wal.commit(&[entry(1, 2 * (63 * 500 - 4 - 15 - 5))]).expect("committed");
    assert_eq!((wal.segments(), wal.bytes()), (1, 65_536));
    wal.commit(&[entry(2, 1)]).expect("committed");
    assert_eq!((wal.segments(), wal.bytes()), (2, 2 * 65_536));
}

/// The full disk must be detected before the first part is written.
#[test]
fn full_disk_refuses_a_large_entry_before_writing_any_part() {
    let disk = SimDisk::new();
    let mut wal = open_log(&disk, SEGMENT);
    disk.set_full(true);
    assert_eq!(wal.commit(&[entry(1, 9000)]).expect_err("full").kind(), StorageFull);
    wal.commit(&[WalRecord::Meta { group: 1, slot: 0, body: b"vote".to_vec() }])
        .expect("the log is not poisoned");
    disk.set_full(false);
    wal.commit(&[entry(1, 9000)]).expect("space is free again");
    assert_eq!(wal.last(1), 1);
}

#[test]
fn full_disk_refuses_a_commit_that_outgrows_the_prepared_segment() {
    let disk = SimDisk::new();
    let mut wal = open_log(&disk, SEGMENT);
    assert!(wal.prepare(usize::MAX).expect("there is space"));
    disk.set_full(true);
    let large = [entry(1, 3 * SEGMENT as usize)];
    assert_eq!(wal.commit(&large).expect_err("full").kind(), StorageFull);
    disk.set_full(false);
    wal.commit(&large).expect("the log is not poisoned");
}

#[test]
fn log_is_not_full_while_its_segment_has_space() {
    let disk = SimDisk::new();
    let mut wal = open_log(&disk, SEGMENT);
    disk.set_full(true);
    assert!(!wal.is_full());
    (1..=9).for_each(|i| wal.commit(&[entry(i, 400)]).expect("the segment has space"));
    assert!(wal.is_full());
}

/// A pinning group is asked for a snapshot. The limit itself is still allowed.
#[test]
fn group_pins_the_log_only_beyond_the_segment_limit() {
    let disk = SimDisk::new();
    let mut wal = open_log(&disk, SEGMENT);
    (1..=40).for_each(|i| wal.commit(&[entry(i, 400)]).expect("committed"));
    let older = wal.segments() as u64 - 1;
    assert!(older >= 2);
    assert_eq!((wal.pinning_groups(older - 1), wal.pinning_groups(older)), (vec![1], vec![]));
}

/// Only a full disk is tolerated. A failed sync of the next segment, or a failed removal of an
/// incomplete one, poisons the log.
#[test]
fn failed_allocation_of_the_next_segment_poisons_the_log() {
    let disk = SimDisk::new();
    let mut wal = open_log(&disk, SEGMENT);
    disk.fail_syncs(1);
    let e = wal.prepare(usize::MAX).expect_err("its sync failed");
    assert!(e.to_string().contains("fsync"), "{e}");
    assert!(
        wal.commit(&[entry(1, 1)]).expect_err("poisoned").to_string().contains("restart the node")
    );
    disk.crash(Crash::LoseUnsynced, &mut |_| 0);

    let mut wal = open_log(&disk, SEGMENT);
    disk.set_full(true);
    assert!(!wal.prepare(1).expect("a full disk is not an error here"));
    // Creating the file fails with `StorageFull`, and then removing it fails.
    disk.crash_at(2);
    assert_ne!(wal.prepare(1).expect_err("the removal failed").kind(), StorageFull);
    assert!(wal.commit(&[entry(1, 1)]).is_err());
}

/// Syncing a whole segment at once would delay a concurrent commit.
#[test]
fn next_segment_is_synced_in_pieces_of_one_megabyte() {
    let disk = SimDisk::new();
    let mut wal = open_log(&disk, 3 << 20);
    disk.crash_at(0);
    assert!(wal.prepare(usize::MAX).expect("made"));
    // One creation, three times 64 writes and a sync, and the header before the last sync.
    assert_eq!(disk.ops(), 1 + 3 * (64 + 1) + 1);
}

/// The first part is in a removed segment.
#[test]
fn entry_without_its_first_part_is_detected() {
    let disk = SimDisk::new();
    let mut wal = open_log(&disk, SEGMENT);
    wal.commit(&[entry(1, 20_000)]).expect("committed");
    assert!(wal.segments() > 2);
    drop(wal);
    baton_storage::Disk::remove(&disk.mount(), &name(1)).expect("removed");
    assert!(damage_error(&disk).contains("group 1: entries 1 to 1 are incomplete"));
}

/// A readable frame proves that the previous one was durable, so a gap before it is damage.
#[test]
fn missing_frame_in_the_last_segment_is_detected() {
    let disk = SimDisk::new();
    let mut wal = open_log(&disk, SEGMENT);
    (1..=3).for_each(|i| wal.commit(&[entry(i, 100)]).expect("committed"));
    drop(wal);
    disk.damage(&name(1), |b| b[2 * SECTOR..3 * SECTOR].fill(0));
    let why = damage_error(&disk);
    assert!(
        why.contains("segment 1, sector 3: frame 3 follows the missing frame Some(2)")
            && why.contains("new node id"),
        "{why}"
    );
}

/// Only the segment before an empty last segment may lack its seal.
#[test]
fn missing_seal_of_an_older_segment_is_detected() {
    let disk = SimDisk::new();
    let mut wal = open_log(&disk, SEGMENT);
    let last = (1..)
        .find(|i| {
            wal.commit(&[entry(*i, 400)]).expect("committed");
            wal.segments() == 3
        })
        .expect("three segments");
    drop(wal);
    disk.damage(&name(3), |b| b[SECTOR..].fill(0));
    disk.damage(&name(2), |b| b[SEGMENT as usize - SECTOR..].fill(0));
    let excused = disk.copy();
    assert_eq!(
        Wal::open(excused.mount(), options(SEGMENT))
            .expect("same state as after a crash during rotation")
            .1[&1]
            .last,
        last - 1
    );
    disk.damage(&name(1), |b| b[SEGMENT as usize - SECTOR..].fill(0));
    assert!(damage_error(&disk).contains("segment 1 is not sealed"));
}

#[test]
fn durable_positions_follow_commits_truncations_and_purges() {
    let disk = SimDisk::new();
    let mut wal = open_log(&disk, SEGMENT);
    assert_eq!((wal.last(1), wal.last(2), wal.durable_positions().count()), (0, 0, 0));
    wal.commit(&[
        entry(1, 10),
        entry(2, 10),
        WalRecord::Meta { group: 2, slot: 3, body: b"vote".to_vec() },
    ])
    .expect("committed");
    assert_eq!((wal.last(1), wal.last(2), wal.last(3)), (2, 0, 0));
    let positions: Vec<_> = wal
        .durable_positions()
        .map(|(group, last, meta)| (group, last, meta.get(&3).cloned()))
        .collect();
    assert_eq!(positions, [(1, 2, None), (2, 0, Some(b"vote".to_vec()))]);
    wal.commit(&[WalRecord::TruncateAfter { group: 1, after: 1 }]).expect("committed");
    assert_eq!(wal.last(1), 1);
    wal.commit(&[WalRecord::Purge { group: 1, upto: 7 }]).expect("committed");
    assert_eq!(wal.last(1), 7, "the log continues after a snapshot");
    let again = open_log(&disk, SEGMENT);
    assert_eq!((again.last(1), again.last(2), again.segments()), (7, 0, 1));
}

#[test]
fn invalid_segment_sizes_are_refused() {
    for size in [0, 512, 3_584, 4_095, 4_097, 8_191] {
        match Wal::open(SimDisk::new(), options(size)) {
            Err(OpenError::Io(e)) => {
                assert!(e.to_string().contains("multiple of 512, at least 4096"), "{e}")
            }
            other => panic!("{size} bytes: {:?}", other.map(|(w, _)| w.bytes())),
        }
    }
    for size in [4_096, 4_608] {
        assert_eq!(open_log(&SimDisk::new(), size).bytes(), size);
    }
}

#[test]
fn entries_around_the_frame_capacity_round_trip() {
    // The capacity of a frame: half a segment of 8,192 bytes without header and seal has 7 sectors
    // of 500 bytes, minus the length of the frame.
    let capacity = 7 * 500 - 4;
    for length in (capacity - 40..capacity + 5).chain(2 * capacity - 45..2 * capacity - 35) {
        let disk = SimDisk::new();
        let mut wal = open_log(&disk, SEGMENT);
        wal.commit(&[entry(1, 100), entry(2, length), entry(3, 100)]).expect("committed");
        let (_, logs) = Wal::open(disk.mount(), options(SEGMENT)).expect("opens");
        for (i, n) in [(1, 100), (2, length), (3, 100)] {
            let WalRecord::Entry { body, .. } = entry(i, n) else { unreachable!("an entry") };
            assert_eq!(logs[&1].entries[&i], body, "{length} bytes, entry {i}");
        }
    }
}

#[test]
fn split_entries_are_truncated_and_purged_completely() {
    for purge in [false, true] {
        let disk = SimDisk::new();
        let mut wal = open_log(&disk, SEGMENT);
        wal.commit(&[entry(1, 10), entry(2, 9_000), entry(3, 10)]).expect("committed");
        let before = wal.segments();
        wal.commit(&[if purge {
            WalRecord::Purge { group: 1, upto: 3 }
        } else {
            WalRecord::TruncateAfter { group: 1, after: 1 }
        }])
        .expect("committed");
        if purge {
            assert!(wal.segments() < before, "the purged parts still occupy segments");
        } else {
            wal.commit(&[entry(2, 20), entry(3, 9_000)]).expect("committed");
        }
        let (wal, logs) = Wal::open(disk.mount(), options(SEGMENT)).expect("opens");
        let lengths: Vec<_> = logs[&1].entries.iter().map(|(i, b)| (*i, b.len())).collect();
        if purge {
            assert_eq!((logs[&1].purged, lengths, wal.last(1)), (3, vec![], 3));
        } else {
            assert_eq!(
                (logs[&1].purged, lengths, wal.last(1)),
                (0, vec![(1, 10), (2, 20), (3, 9_000)], 3)
            );
        }
    }
}

/// Later versions must read these bytes. A change needs a new format version.
#[test]
fn segment_has_its_pinned_bytes() {
    let disk = SimDisk::new();
    let mut wal = open_log(&disk, 4096);
    wal.commit(&[
        entry(1, 3),
        WalRecord::Meta { group: 1, slot: 2, body: vec![9] },
        WalRecord::Purge { group: 1, upto: 1 },
        WalRecord::TruncateAfter { group: 1, after: 1 },
    ])
    .expect("committed");
    let mut bytes = Vec::new();
    disk.damage(&name(1), |b| bytes = b.clone());
    assert_eq!(
        baton_pinned_formats::hex(&bytes),
        concat!(
            "6261746f6e6c6f67010001000000000000000010000000000000746573742d636c75737465722d616e642d6e6f64652d3031..955fca7f40000000010100010000000000000003000000000102",
            "0401000200000000000000010000000903010001000000000000000000000002010001..01000000000000005b4dd09c.."
        )
    );
}

#[test]
fn purged_log_stays_small_over_many_commits() {
    let disk = SimDisk::new();
    let (mut wal, _) = Wal::open(disk.mount(), options(SEGMENT)).expect("opens");
    for i in 1..=20_000u64 {
        let mut records = vec![WalRecord::Entry { group: 1, index: i, body: vec![7; 40] }];
        if i % 20 == 0 {
            records.push(WalRecord::Purge { group: 1, upto: i - 10 });
        }
        wal.commit(&records).expect("committed");
        assert!(wal.segments() <= 4, "{} segments at entry {i}", wal.segments());
    }
}

/// Recovery would refuse the log if such an entry became durable.
#[test]
fn entry_out_of_order_is_refused_before_the_write() {
    let disk = SimDisk::new();
    let (mut wal, _) = Wal::open(disk.mount(), options(SEGMENT)).expect("opens");
    let entry = |index| WalRecord::Entry { group: 1, index, body: vec![1] };
    wal.commit(&[entry(1), entry(2)]).expect("committed");
    let e = wal.commit(&[entry(3), entry(5)]).expect_err("a gap");
    assert!(
        e.kind() == std::io::ErrorKind::InvalidInput && e.to_string().contains("entry 5"),
        "{e}"
    );
    wal.commit(&[entry(3), WalRecord::TruncateAfter { group: 1, after: 1 }, entry(2)])
        .expect("the log still accepts commits");
    drop(wal);
    let (_, logs) = Wal::open(disk.mount(), options(SEGMENT)).expect("opens again");
    assert_eq!(logs[&1].last, 2);
}

#[test]
fn full_disk_refuses_entries_until_space_is_free() {
    let disk = SimDisk::new();
    let (mut wal, _) = Wal::open(disk.mount(), options(SEGMENT)).expect("opens");
    let entry = |index| WalRecord::Entry { group: 1, index, body: vec![1; 400] };
    let full = |r: std::io::Result<()>| {
        r.expect_err("the disk is full").kind() == std::io::ErrorKind::StorageFull
    };
    wal.commit(&[WalRecord::Entry { group: 2, index: 1, body: vec![9] }]).expect("committed");
    disk.set_full(true);
    // Fills the segment up to the reserve.
    let refused =
        (1..1000).find(|i| wal.commit(&[entry(*i)]).is_err()).expect("the segment fills up");
    assert!(full(wal.commit(&[entry(refused)])) && wal.is_full());
    wal.commit(&[WalRecord::Meta { group: 1, slot: 1, body: b"vote".to_vec() }])
        .expect("votes are accepted");
    wal.commit(&[WalRecord::TruncateAfter { group: 1, after: refused - 2 }])
        .expect("truncations are accepted");
    wal.commit(&[WalRecord::Purge { group: 1, upto: 2 }]).expect("purges are accepted");
    assert!(full(wal.commit(&[entry(refused - 1)])), "the purge removed no segment");
    disk.set_full(false);
    assert!(!wal.is_full());
    for i in refused - 1..refused + 40 {
        wal.commit(&[entry(i)]).expect("entries are accepted without a restart");
    }
    drop(wal);
    disk.crash(Crash::LoseUnsynced, &mut |_| 0);
    let (_, logs) = Wal::open(disk.mount(), options(SEGMENT)).expect("opens");
    assert_eq!(
        (logs[&1].purged, logs[&1].last, logs[&1].meta[&1].as_slice()),
        (2, refused + 39, &b"vote"[..])
    );
    assert_eq!(logs[&2].last, 1);
}

/// On a full disk this is what allows the log to continue.
#[test]
fn purge_removes_segments_on_a_full_disk() {
    let disk = SimDisk::new();
    let (mut wal, _) = Wal::open(disk.mount(), options(SEGMENT)).expect("opens");
    let entry = |index| WalRecord::Entry { group: 1, index, body: vec![1; 400] };
    (1..=40).for_each(|i| wal.commit(&[entry(i)]).expect("committed"));
    let before = wal.segments();
    assert!(before >= 3 && wal.pinning_groups(1) == [1]);
    disk.set_full(true);
    let refused =
        (41..1000).find(|i| wal.commit(&[entry(*i)]).is_err()).expect("the segment fills up");
    wal.commit(&[WalRecord::Purge { group: 1, upto: refused - 1 }]).expect("purges are accepted");
    assert_eq!((wal.segments(), wal.pinning_groups(0)), (1, vec![]));
    // The purge has freed disk space.
    disk.set_full(false);
    wal.commit(&[entry(refused)]).expect("entries are accepted again");
    drop(wal);
    let (_, logs) = Wal::open(disk.mount(), options(SEGMENT)).expect("opens");
    assert_eq!((logs[&1].purged, logs[&1].entries.len()), (refused - 1, 1));
}

#[test]
fn next_segment_is_allocated_in_advance() {
    let disk = SimDisk::new();
    let (mut wal, _) = Wal::open(disk.mount(), options(SEGMENT)).expect("opens");
    assert!(wal.prepare(1).expect("made"));
    disk.set_full(true);
    let body = vec![1; 400];
    let refused = (1..1000)
        .find(|i| {
            wal.commit(&[WalRecord::Entry { group: 1, index: *i, body: body.clone() }]).is_err()
        })
        .expect("both segments fill up");
    assert!(wal.segments() == 2 && refused > 20, "{} segments, {refused} entries", wal.segments());
}
