use baton_storage::{Crash, SimDisk};

use super::*;

/// Receives a complete snapshot, and opens it for its installation.
fn receive(directory: &SnapshotDir<SimDisk>, dump: &[u8]) -> (SnapshotMeta, StoredSnapshot) {
    let leader = SnapshotDir::new(SimDisk::new(), 1);
    leader.save(&SnapshotMeta::default(), dump).unwrap();
    let (_, sent) = leader.open().unwrap().unwrap();
    let file = directory.receive().unwrap();
    file.lock().unwrap().write_at(0, &sent.read(0, usize::MAX).unwrap()).unwrap();
    file.lock().unwrap().sync_data().unwrap();
    StoredSnapshot::open(file).unwrap()
}

fn assert_survives_power_loss(disk: &SimDisk, expected: &StoredSnapshot) {
    disk.crash(Crash::LoseUnsynced, &mut |_| 0);
    let (_, found) = SnapshotDir::new(disk.mount(), 1).open().unwrap().unwrap();
    found.verify().unwrap();
    assert_eq!(found.id(), expected.id());
}

#[test]
fn next_transfer_does_not_replace_the_snapshot_being_installed() {
    let disk = SimDisk::new();
    let directory = SnapshotDir::new(disk.mount(), 1);
    let (meta, snapshot) = receive(&directory, b"first");
    let _incomplete = directory.receive().unwrap();
    directory.adopt(&meta, &snapshot).unwrap();
    assert_survives_power_loss(&disk, &snapshot);
}

#[test]
fn latest_transfer_is_installed_without_a_copy() {
    let disk = SimDisk::new();
    let directory = SnapshotDir::new(disk.mount(), 1);
    let (first_meta, first) = receive(&directory, b"first");
    let (second_meta, second) = receive(&directory, b"second");
    directory.adopt(&first_meta, &first).unwrap();
    disk.set_full(true);
    directory.adopt(&second_meta, &second).unwrap();
    assert_survives_power_loss(&disk, &second);
}
