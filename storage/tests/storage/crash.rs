//! Crashes at every disk operation of the log, and damage at every byte of it.

use baton_storage::{Crash, SimDisk, wal::*};
use baton_testkit::Rng;
use std::collections::BTreeMap;

const SEGMENT: u64 = 8192;
type Logs = BTreeMap<u16, GroupLog>;

fn options() -> WalOptions {
    WalOptions::new(SEGMENT, *b"test-cluster-and-node-01")
}

/// The expected logs, computed without the code under test.
fn apply_expected(logs: &mut Logs, r: &WalRecord) {
    match r {
        WalRecord::Entry { group, index, body } => {
            let g = logs.entry(*group).or_default();
            g.entries.insert(*index, body.clone());
            g.last = *index;
        }
        WalRecord::TruncateAfter { group, after } => {
            let g = logs.entry(*group).or_default();
            g.entries.retain(|i, _| i <= after);
            g.last = g.last.min(*after).max(g.purged);
        }
        WalRecord::Purge { group, upto } => {
            let g = logs.entry(*group).or_default();
            g.entries.retain(|i, _| i > upto);
            g.purged = g.purged.max(*upto);
            g.last = g.last.max(g.purged);
        }
        WalRecord::Meta { group, slot, body } => {
            drop(logs.entry(*group).or_default().meta.insert(*slot, body.clone()))
        }
    }
}
fn batch(logs: &Logs, r: &mut Rng, n: u64) -> Vec<WalRecord> {
    let mut logs = logs.clone();
    (0..1 + r.below(4))
        .map(|_| {
            let group = 1 + r.below(3) as u16;
            let g = logs.get(&group).cloned().unwrap_or_default();
            let (has, size) =
                (g.last > g.purged, r.below(if n.is_multiple_of(7) { 5000 } else { 150 }) as usize);
            let rec = match r.below(12) {
                0 if has => {
                    WalRecord::TruncateAfter { group, after: g.purged + r.below(g.last - g.purged) }
                }
                1 | 2 if has => {
                    WalRecord::Purge { group, upto: g.purged + 1 + r.below(g.last - g.purged) }
                }
                3 => WalRecord::Purge { group, upto: g.last + 5 },
                4 | 5 => WalRecord::Meta {
                    group,
                    slot: r.below(2) as u8,
                    body: n.to_le_bytes().to_vec(),
                },
                _ => {
                    WalRecord::Entry { group, index: g.last + 1, body: vec![(n % 251) as u8; size] }
                }
            };
            apply_expected(&mut logs, &rec);
            rec
        })
        .collect()
}

struct Run {
    acknowledged: Logs,
    /// The state if the commit in flight survives.
    in_flight: Logs,
    /// The intermediate states, if that commit took several frames.
    between: Vec<Logs>,
    wal: Option<Wal<SimDisk>>,
}
fn run_commits(
    disk: &SimDisk,
    seed: u64,
    commits: u64,
    start: Option<(Wal<SimDisk>, Logs)>,
) -> Run {
    let mut r = Rng(seed);
    let failed =
        |l: Logs| Run { acknowledged: l.clone(), in_flight: l, between: vec![], wal: None };
    let (mut wal, mut logs) = match start {
        Some(s) => s,
        None => match Wal::open(disk.mount(), options()) {
            Ok(s) => s,
            Err(_) => return failed(Logs::new()),
        },
    };
    for i in 0..commits {
        let records = batch(&logs, &mut r, i);
        let before = logs.clone();
        let mut between = vec![];
        for rec in &records {
            apply_expected(&mut logs, rec);
            between.push(logs.clone());
        }
        if r.below(3) == 0 && wal.prepare(1).is_err() {
            return Run {
                acknowledged: before.clone(),
                in_flight: before,
                between: vec![],
                wal: None,
            };
        }
        if wal.commit(&records).is_err() {
            assert!(wal.commit(&records).is_err(), "a poisoned log accepted a commit");
            return Run { acknowledged: before, in_flight: logs, between, wal: None };
        }
    }
    Run { acknowledged: logs.clone(), in_flight: logs, between: vec![], wal: Some(wal) }
}

/// Crashes at operation `at`, sometimes again during recovery, and verifies the recovered log.
fn crash_once(seed: u64, at: u64, kind: Crash) -> Result<(), String> {
    let disk = SimDisk::new();
    disk.crash_at(at);
    let run = run_commits(&disk, seed, 40, None);
    let mut r = Rng(seed * 1_000_003 + at * 31 + kind as u64);
    disk.crash(kind, &mut |n| r.below(n));
    if matches!(kind, Crash::KeepSome | Crash::KillProcess | Crash::CleanPages) {
        if r.below(3) == 0 {
            disk.fail_syncs(1)
        } else {
            disk.crash_at(1 + r.below(6))
        }
        let _ = Wal::open(disk.mount(), options());
        let second = [Crash::KeepSome, Crash::KillProcess, Crash::CleanPages][r.below(3) as usize];
        disk.crash(second, &mut |n| r.below(n));
    }
    let open = |what: &str| {
        Wal::open(disk.mount(), options()).map_err(|e| format!("{what}: open failed: {e}"))
    };
    let (wal, logs) = open("after the crash")?;
    // The first part of a large entry creates an empty log for its group, although the entry does
    // not count yet.
    let known = |l: &Logs| {
        l.iter()
            .filter(|(_, l)| **l != GroupLog::default())
            .map(|(g, l)| (*g, l.clone()))
            .collect::<Logs>()
    };
    let possible = [&run.acknowledged, &run.in_flight].into_iter().chain(&run.between);
    if !possible.into_iter().any(|p| known(p) == known(&logs)) {
        return Err("the recovered log differs from the acknowledged one".into());
    }
    drop(wal);
    disk.crash(Crash::LoseUnsynced, &mut |n| r.below(n));
    let (wal, again) = open("after a further power loss")?;
    if again != logs {
        return Err("the recovered log was not durable".into());
    }
    // Continues for a few or many commits, and crashes again.
    let commits = if r.below(2) == 0 { r.below(4) } else { 20 };
    let run = run_commits(&disk, at, commits, Some((wal, again)));
    if run.wal.is_none() {
        return Err("the log refuses commits after recovery".into());
    }
    disk.crash(if r.below(2) == 0 { Crash::LoseUnsynced } else { Crash::KeepSome }, &mut |n| {
        r.below(n)
    });
    let (_, last) = open("after a later run")?;
    if last == run.acknowledged { Ok(()) } else { Err("commits of a later run are lost".into()) }
}
fn crash_everywhere(seed: u64) -> Result<u64, String> {
    let disk = SimDisk::new();
    disk.crash_at(0);
    run_commits(&disk, seed, 40, None);
    let operations = disk.ops();
    let mut crashes = 0;
    for at in 1..=operations {
        for kind in Crash::ALL {
            crash_once(seed, at, kind)
                .map_err(|why| format!("seed {seed}, operation {at}, {kind:?}: {why}"))?;
            crashes += 1;
        }
    }
    Ok(crashes)
}

#[test]
fn acknowledged_records_survive_a_crash_at_every_disk_operation() {
    let mut crashes = 0;
    for seed in 1..=6 {
        crashes += crash_everywhere(seed).expect("no acknowledged record is lost");
    }
    println!("{crashes} crashes, each followed by recovery, power loss, a later run and a crash");
    assert!(crashes > 3_000);
}

/// Recovery clears a torn frame, but the fsync fails: the cache contains zeros, the disk still has
/// the frame. The next start must not rely on the cache.
fn crash_after_failed_repair(seed: u64, at: u64, kind: Crash) -> Result<(), String> {
    let disk = SimDisk::new();
    disk.crash_at(at);
    run_commits(&disk, seed, 40, None);
    let mut r = Rng(seed * 7919 + at);
    disk.crash(kind, &mut |n| r.below(n));
    disk.fail_syncs(1);
    let _ = Wal::open(disk.mount(), options());
    disk.crash(Crash::CleanPages, &mut |n| r.below(n));
    let (mut wal, mut logs) = Wal::open(disk.mount(), options())
        .map_err(|e| format!("after the failed repair: open failed: {e}"))?;
    let next = logs.get(&1).map_or(0, |g| g.last) + 1;
    let small = WalRecord::Entry { group: 1, index: next, body: vec![1] };
    wal.commit(std::slice::from_ref(&small)).map_err(|e| e.to_string())?;
    apply_expected(&mut logs, &small);
    disk.crash(Crash::LoseUnsynced, &mut |n| r.below(n));
    let (_, last) = Wal::open(disk.mount(), options())
        .map_err(|e| format!("after another commit: open failed: {e}"))?;
    if last == logs { Ok(()) } else { Err("the commit after the failed repair is lost".into()) }
}

#[test]
fn tail_repair_is_repeated_after_a_failed_sync() {
    for seed in 1..=3 {
        for at in 1..=200 {
            for kind in [Crash::KeepAll, Crash::KeepPrefix, Crash::KeepSuffix, Crash::KeepSome] {
                crash_after_failed_repair(seed, at, kind)
                    .unwrap_or_else(|why| panic!("seed {seed}, operation {at}, {kind:?}: {why}"));
            }
        }
    }
}

/// Writes a log of several segments. Returns the disk, the expected logs and the segment names.
fn full_log() -> (SimDisk, Logs, Vec<String>) {
    let disk = SimDisk::new();
    let run = run_commits(&disk, 77, 60, None);
    // Damage to the spare segment has no effect, because it is not part of the log yet.
    let names = baton_storage::Disk::list(&disk.mount())
        .expect("listed")
        .into_iter()
        .filter(|n| n.ends_with(".wal"))
        .collect();
    (disk, run.acknowledged, names)
}
enum Verdict {
    Refused,
    Complete,
    Lost,
}
fn verdict(disk: &SimDisk, logs: &Logs) -> Verdict {
    match Wal::open(disk.mount(), options()) {
        Err(OpenError::Corrupt(_) | OpenError::WrongIdent) => Verdict::Refused,
        Err(OpenError::Io(e)) => panic!("I/O error instead of detected damage: {e}"),
        Ok((_, l)) if l == *logs => Verdict::Complete,
        Ok(_) => Verdict::Lost,
    }
}

#[test]
fn a_flipped_bit_at_any_byte_is_detected() {
    let (disk, logs, names) = full_log();
    let mut refused = 0;
    for name in &names {
        for at in 0..SEGMENT as usize {
            let copy = disk.copy();
            copy.damage(name, |b| b[at] ^= 1 << (at % 8));
            match verdict(&copy, &logs) {
                Verdict::Refused => refused += 1,
                Verdict::Complete => {}
                Verdict::Lost => panic!("{name}, byte {at}: opened with loss"),
            }
        }
    }
    println!("{refused} of {} refused", names.len() * SEGMENT as usize);
    assert_eq!(refused, names.len() * SEGMENT as usize);
}

/// One case cannot be detected: a zeroed sector of the very last frame looks like a torn write.
#[test]
fn zeroed_sectors_truncated_and_missing_segments_are_detected() {
    let (disk, logs, names) = full_log();
    let mut lost = 0;
    for name in &names {
        for sector in 0..SEGMENT as usize / 512 {
            let copy = disk.copy();
            let mut was_zero = false;
            copy.damage(name, |b| {
                let s = &mut b[sector * 512..(sector + 1) * 512];
                was_zero = s.iter().all(|x| *x == 0);
                s.fill(0);
            });
            match verdict(&copy, &logs) {
                Verdict::Lost if name == names.last().expect("a segment") => lost += 1,
                Verdict::Lost => panic!("{name}, sector {sector}: opened with loss"),
                Verdict::Complete => assert!(was_zero, "{name}, sector {sector}"),
                Verdict::Refused => {}
            }
        }
        for length in [0, 512, 4000, SEGMENT as usize - 1] {
            let copy = disk.copy();
            copy.damage(name, |b| b.truncate(length));
            assert!(
                matches!(verdict(&copy, &logs), Verdict::Refused),
                "{name} truncated to {length}"
            );
        }
        let copy = disk.copy();
        baton_storage::Disk::remove(&copy.mount(), name).expect("removed");
        assert!(
            names.len() == 1 || matches!(verdict(&copy, &logs), Verdict::Refused),
            "{name} removed"
        );
    }
    assert!(lost <= 12, "{lost} sectors of the last frame");
}

#[test]
fn log_of_another_node_is_refused() {
    let (disk, ..) = full_log();
    let other = WalOptions::new(SEGMENT, *b"test-cluster-and-node-02");
    assert!(matches!(Wal::open(disk.mount(), other), Err(OpenError::WrongIdent)));
}
