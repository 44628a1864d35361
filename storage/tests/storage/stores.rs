//! Files and key-value stores on a real file system, and the crash behavior of the simulated disk,
//! on which all simulations rely.

use baton_storage::{
    Crash, Disk, DiskFile, Kv, KvLocation, KvOp, RealDisk, SimDisk, SimKv, SledKv, SledLocation,
    wal::*,
};
use std::{
    io::ErrorKind::StorageFull,
    path::{Path, PathBuf},
};

fn temp_dir(name: &str) -> PathBuf {
    std::env::temp_dir().join(format!("baton-{name}-{}", std::process::id()))
}
fn put(k: &str) -> Vec<KvOp> {
    vec![KvOp::Put(k.into(), b"v".to_vec())]
}

#[test]
fn real_disk_creates_renames_lists_and_removes_files() {
    let dir = temp_dir("files");
    let disk = RealDisk::open(&dir).expect("opens");
    assert_eq!(disk.list().expect("listed"), Vec::<String>::new());
    let file = disk.create("a").expect("made");
    assert!(file.is_empty().expect("known"));
    file.write_at(600, b"xyz").expect("written");
    assert!(file.len().expect("known") == 603 && !file.is_empty().expect("known"));
    std::fs::create_dir(dir.join("subdirectory")).expect("made");
    disk.create("b")
        .and_then(|_| disk.rename("a", "c"))
        .and_then(|()| disk.sync_dir())
        .expect("renamed");
    let mut names = disk.list().expect("listed");
    names.sort();
    assert_eq!(names, ["b", "c"]);
    let mut bytes = [9; 4];
    disk.open("c").expect("opens").read_at(599, &mut bytes).expect("read");
    assert_eq!(&bytes, b"\0xyz");
    assert!(file.read_at(601, &mut bytes).is_err(), "a partial read must fail");
    disk.remove("c").expect("removed");
    assert_eq!((disk.list().expect("listed"), disk.open("c").is_err()), (vec!["b".into()], true));
    let _ = std::fs::remove_dir_all(&dir);
}

#[test]
fn log_on_a_real_disk_is_recovered() {
    let dir = temp_dir("log");
    let options = || WalOptions::new(8192, *b"test-cluster-and-node-01");
    let (mut wal, _) = Wal::open(RealDisk::open(&dir).expect("opens"), options()).expect("opens");
    (1..=60).for_each(|index| {
        wal.commit(&[WalRecord::Entry { group: 1, index, body: vec![index as u8; 400] }])
            .expect("committed")
    });
    wal.commit(&[WalRecord::Purge { group: 1, upto: 50 }]).expect("committed");
    drop(wal);
    let (_, logs) =
        Wal::open(RealDisk::open(&dir).expect("opens"), options()).expect("opens again");
    assert!(
        logs[&1].purged == 50 && logs[&1].entries.len() == 10 && logs[&1].entries[&60] == [60; 400]
    );
    let _ = std::fs::remove_dir_all(&dir);
}

/// The node refuses work when little space is free, so the unit matters. Test machines have more
/// than 16 MiB free, but fewer than 16 Mi blocks.
#[test]
fn free_space_is_reported_in_bytes() {
    let dir = temp_dir("free");
    assert!(SledKv::open(&dir).expect("opens").free_bytes().expect("known") > 16 << 20);
    let _ = std::fs::remove_dir_all(&dir);
}

#[test]
fn damaged_store_is_set_aside_under_a_new_name() {
    let dir = temp_dir("aside");
    let home = SledLocation(dir.join("state"));
    for n in 1..=2 {
        let kv = home.open().expect("opens");
        assert_eq!(kv.scan(b"").expect("read"), vec![], "an empty one");
        kv.write(put(&format!("store {n}"))).and_then(|()| kv.flush()).expect("written");
        drop(kv);
        let name = home.set_aside().expect("set aside");
        assert_eq!(name, dir.join(format!("state.damaged-{n}")).display().to_string());
        let kept = SledKv::open(&PathBuf::from(&name)).expect("it opens").scan(b"").expect("read");
        assert_eq!(kept[0].0, format!("store {n}").into_bytes());
    }
    assert!(home.set_aside().is_err(), "there is no store");
    let _ = std::fs::remove_dir_all(&dir);
}

/// Size of the files below a directory.
fn size(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).expect("listed").map(|e| e.expect("an entry"));
    entries
        .map(|e| match e.metadata().expect("known") {
            m if m.is_dir() => size(&e.path()),
            m => m.len(),
        })
        .sum()
}

/// sled never deletes the files of large values that were overwritten before a restart.
#[test]
fn files_of_overwritten_values_are_gone_after_a_restart() {
    let dir = temp_dir("oversized");
    let home = SledLocation(dir.join("state"));
    let kv = SledKv::open(&home.0).expect("opens");
    for round in 0..100 {
        let large = (0..4).map(|k| KvOp::Put(vec![k], vec![round; 150_000 + usize::from(k)]));
        kv.write(large.chain(put("small")).collect()).and_then(|()| kv.flush()).expect("written");
    }
    let before = kv.scan(b"").expect("read");
    drop(kv);
    let grown = size(&home.0);
    assert!(grown > 40 << 20, "{grown} bytes are too few to test the restart");
    let [copy, old] = ["state.copy.tmp", "state.old.tmp"].map(|name| dir.join(name));
    // The states that crashes leave: an unfinished copy, a complete one that has no name yet, and
    // the old database after its copy has got the name.
    for crash in 0..3 {
        std::fs::create_dir_all(copy.join("blobs")).expect("made");
        match crash {
            1 => std::fs::rename(&home.0, &old).expect("renamed"),
            2 => std::fs::create_dir_all(&old).expect("made"),
            _ => {}
        }
        let kv = home.open().expect("opens");
        assert!(kv.scan(b"").expect("read") == before, "crash {crash}");
        kv.write(put("small")).and_then(|()| kv.flush()).expect("written");
        let left = size(&dir);
        assert!(left < 8 * 600_000 + (16 << 20), "crash {crash}: {left} bytes");
        assert!(!copy.exists() && !old.exists());
    }
    let _ = std::fs::remove_dir_all(&dir);
}

#[test]
fn simulated_store_can_be_full_damaged_and_set_aside() {
    let kv = SimKv::default();
    kv.write(put("a")).and_then(|()| kv.write(put("b"))).expect("written");
    assert_eq!(kv.unsynced(), 2);
    kv.flush().expect("flushed");
    assert_eq!(kv.unsynced(), 2, "as with sled, a power loss can undo a flush");
    kv.write_back();
    assert_eq!(kv.unsynced(), 0);
    kv.set_full(true);
    assert_eq!(
        (kv.write(put("c")).expect_err("full").kind(), kv.free_bytes().expect("known")),
        (StorageFull, 0)
    );
    assert_eq!(kv.get(b"c").expect("read"), None);
    kv.set_full(false);
    assert_eq!((kv.write(put("c")).is_ok(), kv.free_bytes().expect("known")), (true, u64::MAX));
    kv.set_damaged();
    assert!(kv.open().is_err() && kv.set_aside_count() == 0);
    kv.set_aside().expect("set aside");
    assert_eq!(kv.open().expect("opens").scan(b"").expect("read"), vec![]);
    assert_eq!(
        (kv.set_aside().expect("set aside again"), kv.set_aside_count()),
        ("the simulated store 2".into(), 2)
    );
}

/// Overwrites three durable sectors of value 1 with six unsynced sectors of value 2 and crashes.
/// Returns the first byte of each remaining sector.
fn sectors_after_crash(kind: Crash, random: fn(u64) -> u64) -> Vec<u8> {
    let disk = SimDisk::new();
    let file = disk.create("f").expect("made");
    file.write_at(0, &[1; 3 * 512])
        .and_then(|()| file.sync_data())
        .and_then(|()| disk.sync_dir())
        .expect("durable");
    file.write_at(0, &[2; 6 * 512]).expect("written");
    disk.crash(kind, &mut { random });
    let file = disk.mount().open("f").expect("its name is durable");
    let mut bytes = vec![0; file.len().expect("known") as usize];
    file.read_at(0, &mut bytes).expect("read");
    bytes.chunks(512).map(|s| s[0]).collect()
}
#[test]
fn simulated_crash_keeps_the_specified_sectors() {
    assert_eq!(sectors_after_crash(Crash::LoseUnsynced, |n| n - 1), [1, 1, 1]);
    assert_eq!(sectors_after_crash(Crash::KeepAll, |_| 0), [2, 2, 2, 2, 2, 2]);
    assert_eq!(sectors_after_crash(Crash::KeepPrefix, |n| 2.min(n - 1)), [2, 2, 1]);
    assert_eq!(sectors_after_crash(Crash::KeepSuffix, |n| 2.min(n - 1)), [1, 1, 2]);
    // The whole growth of 1,536 bytes survives.
    assert_eq!(
        sectors_after_crash(Crash::KeepSuffix, |n| if n == 1537 { 1536 } else { 4 }),
        [1, 1, 1, 0, 2, 2]
    );
    assert_eq!(sectors_after_crash(Crash::KillProcess, |_| 0), [2, 2, 2, 2, 2, 2]);
}

/// As on Linux: a failed sync marks the pages clean, so the next sync does not write them.
#[test]
fn pages_of_a_failed_sync_are_not_written_by_the_next_sync() {
    let disk = SimDisk::new();
    let file = disk.create("f").expect("made");
    file.write_at(0, &[1; 1024])
        .and_then(|()| file.sync_data())
        .and_then(|()| disk.sync_dir())
        .expect("durable");
    disk.fail_syncs(1);
    file.write_at(0, &[2; 512]).expect("written");
    assert!(file.sync_data().is_err());
    file.write_at(512, &[3; 512]).and_then(|()| file.sync_data()).expect("synced");
    disk.crash(Crash::LoseUnsynced, &mut |_| 0);
    let mut bytes = [0; 1024];
    disk.mount().open("f").expect("opens").read_at(0, &mut bytes).expect("read");
    assert_eq!((bytes[0], bytes[512]), (1, 3));
}

fn kv_conforms<K: Kv>(kv: K) {
    let put = |k: &str, v: &str| KvOp::Put(k.into(), v.into());
    kv.write(vec![put("a1", "x"), put("a2", "y"), put("b1", "z")]).expect("written");
    assert_eq!(kv.get(b"a1").expect("read"), Some(b"x".to_vec()));
    kv.write(vec![KvOp::Delete(b"a1".to_vec()), put("a3", "w")]).expect("written");
    kv.flush().expect("flushed");
    assert_eq!(
        kv.scan(b"a").expect("read"),
        vec![(b"a2".to_vec(), b"y".to_vec()), (b"a3".to_vec(), b"w".to_vec())]
    );
    assert_eq!(kv.get(b"none").expect("read"), None);
    let mut seen = vec![];
    kv.visit(b"a", b"a3", &mut |k, _| {
        seen.push(k.to_vec());
        Ok(())
    })
    .expect("visited");
    assert_eq!(seen, [b"a3".to_vec()]);
    assert!(kv.visit(b"", b"", &mut |_, _| Err(std::io::Error::other("enough"))).is_err());
}
#[test]
fn key_value_stores_conform() {
    kv_conforms(SimKv::default());
    let dir = std::env::temp_dir().join(format!("baton-kv-{}", std::process::id()));
    kv_conforms(SledKv::open(&dir).expect("opens"));
    let _ = std::fs::remove_dir_all(&dir);
    let sim = SimKv::default();
    sim.write(vec![KvOp::Put(b"k".to_vec(), b"1".to_vec())]).expect("written");
    sim.crash(0);
    assert!(sim.get(b"k").is_err(), "a stale handle works");
    let sim = sim.mount();
    assert_eq!(sim.get(b"k").expect("read"), None, "an unsynced write survived");
}

/// The file's size in MiB after each round. A round overwrites 400 KB, and leaves a small change in
/// each of 60 pages that then stay idle. With `flushes`, each round is a checkpoint of its own.
fn sizes_with_idle_pages(rounds: usize, flushes: bool) -> Vec<u64> {
    let name = format!("baton-idle-pages-{flushes}-{}", std::process::id());
    let dir = std::env::temp_dir().join(name);
    let kv = SledKv::open(&dir).unwrap();
    let put = |kind: &str, n: usize, value| KvOp::Put(format!("{kind}{n:06}").into(), value);
    for round in 0..rounds {
        kv.write((0..600).map(|n| put("idle", 600 * round + n, vec![])).collect()).unwrap();
        kv.flush().unwrap();
    }
    let mut sizes = Vec::new();
    for round in 0..rounds {
        let idle = (0..60).map(|n| put("idle", 600 * round + 10 * n, vec![1]));
        let busy = (0..100).map(|n| put("busy", n, vec![round as u8; 4_000]));
        kv.write(idle.chain(busy).collect()).unwrap();
        if flushes {
            kv.flush().unwrap();
        }
        sizes.push(std::fs::metadata(dir.join("db")).unwrap().len() >> 20);
    }
    let _ = std::fs::remove_dir_all(&dir);
    sizes
}

#[test]
fn idle_pages_do_not_pin_the_space_around_them() {
    let sizes = sizes_with_idle_pages(80, true);
    assert!(sizes[79] < sizes[50] + 10, "{sizes:?} MiB");
}

#[test]
fn idle_pages_move_between_the_batches_of_a_large_checkpoint() {
    let sizes = sizes_with_idle_pages(60, false);
    assert!(sizes[59] < sizes[20] + 20, "{sizes:?} MiB");
}
