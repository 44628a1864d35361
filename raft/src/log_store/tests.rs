use super::*;
use crate::{failure::NodeFailure, log_slots::durable_position, types::Payload};
use baton_storage::{
    SimDisk,
    wal::{Wal, WalOptions},
};
use openraft::{EntryPayload, impls::leader_id_std::LeaderId, vote::RaftLeaderId};

fn id(term: u64, index: u64) -> LogId {
    LogId::new(LeaderId::new(term, 1).to_committed(), index)
}
fn entry(index: u64) -> Entry {
    Entry {
        log_id: id(2, index),
        payload: EntryPayload::Normal(Payload::new(vec![index as u8].into())),
    }
}
fn slot(which: u8, at: LogId) -> (u8, Vec<u8>) {
    (which, encode(&at).unwrap())
}
fn open(stored: &GroupLog) -> io::Result<GroupLogStore> {
    let (wal, _) = Wal::open(SimDisk::new(), WalOptions::new(64 << 10, [7; 24])).unwrap();
    GroupLogStore::open(3, stored, LogWriter::start(wal, 4, Arc::<NodeFailure>::default()).unwrap())
}
/// A stored log with the entries from `from` to 9, all of term 2, and metadata values.
fn stored(from: u64, slots: &[(u8, Vec<u8>)]) -> GroupLog {
    GroupLog {
        purged: from,
        last: 10,
        entries: (from..10).map(|i| (i + 1, encode(&entry(i)).unwrap())).collect(),
        meta: slots.iter().cloned().collect(),
    }
}

#[tokio::test]
async fn entry_ranges_respect_their_bounds() {
    let mut log = open(&stored(0, &[])).unwrap();
    use Bound::{Excluded, Included, Unbounded};
    for (range, expected) in [
        ((Unbounded, Unbounded), (0..10).collect::<Vec<u64>>()),
        ((Included(3), Excluded(5)), vec![3, 4]),
        ((Excluded(3), Included(5)), vec![4, 5]),
        ((Unbounded, Excluded(2)), vec![0, 1]),
        ((Included(8), Unbounded), vec![8, 9]),
        ((Included(5), Excluded(5)), vec![]),
        ((Included(6), Included(4)), vec![]),
        ((Included(9), Included(u64::MAX)), vec![9]),
    ] {
        let found = log.try_get_log_entries(range).await.unwrap();
        assert_eq!(found.iter().map(|e| e.log_id.index).collect::<Vec<_>>(), expected, "{range:?}");
    }
}

/// Which states on disk fit to this log (`safety.md` 28).
#[tokio::test]
async fn state_that_does_not_fit_to_the_log_is_refused() {
    let error = |log: &GroupLogStore, at: Option<LogId>| {
        log.verify_state(at).expect_err("refused").to_string()
    };
    let whole = open(&stored(0, &[])).unwrap();
    for at in [None, Some(id(2, 0)), Some(id(2, 9))] {
        assert!(whole.verify_state(at).is_ok(), "{at:?}");
    }
    assert!(error(&whole, Some(id(2, 10))).contains("the log ends with entry 10"));
    assert!(error(&whole, Some(id(1, 4))).contains("of term 1, but the log has that of term 2"));
    // Only the announced snapshot of a leader may be beyond the end of the log.
    let announced = open(&stored(0, &[slot(SLOT_INSTALL, id(3, 20))])).unwrap();
    assert!(announced.verify_state(Some(id(3, 20))).is_ok());
    assert!(error(&announced, Some(id(3, 19))).contains("the state on disk is at entry 20"));
    // The state must contain all purged entries.
    let purged = open(&stored(5, &[slot(SLOT_PURGED, id(2, 4))])).unwrap();
    assert!(
        purged.verify_state(Some(id(2, 4))).is_ok() && purged.verify_state(Some(id(2, 7))).is_ok()
    );
    for at in [None, Some(id(2, 3))] {
        assert!(error(&purged, at).contains("the log begins after entry 5"), "{at:?}");
    }
}

#[tokio::test]
async fn log_is_used_after_a_vote_an_entry_or_a_purge() {
    let with =
        |slot: u8, body: Vec<u8>| GroupLog { meta: [(slot, body)].into(), ..GroupLog::default() };
    let vote = Vote::new(4, 2);
    let voted = with(SLOT_VOTE, encode(&vote).unwrap());
    let used = |stored: &GroupLog| open(stored).unwrap().is_used();
    assert_eq!(
        [
            used(&GroupLog::default()),
            used(&voted),
            used(&with(SLOT_PURGED, encode(&id(1, 4)).unwrap())),
            used(&stored(9, &[]))
        ],
        [false, true, true, true]
    );
    assert!(has_vote(&voted) && !has_vote(&GroupLog::default()));
    assert_eq!(open(&voted).unwrap().read_vote().await.unwrap(), Some(vote));
    assert!(open(&with(SLOT_VOTE, vec![1])).is_err(), "an invalid vote");
    let misplaced = GroupLog {
        last: 1,
        entries: [(1, encode(&entry(1)).unwrap())].into(),
        ..GroupLog::default()
    };
    assert!(
        open(&misplaced).map(drop).is_err_and(|e| e.to_string().contains("entry 1 at position 1"))
    );
}

#[tokio::test]
async fn appended_bytes_include_recovered_entries() {
    let found = stored(4, &[slot(SLOT_PURGED, id(2, 3))]);
    let size =
        |of: std::ops::Range<u64>| of.map(|i| encode(&entry(i)).unwrap().len() as u64).sum::<u64>();
    let mut log = open(&found).unwrap();
    assert_eq!(log.appended(), size(4..10));
    log.append([entry(10), entry(11)], IOFlushed::noop()).await.unwrap();
    assert_eq!(log.appended(), size(4..12), "found and appended entries");
    assert_eq!(log.written(), size(10..12), "only appended entries");
    let state = log.get_log_state().await.unwrap();
    assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(id(2, 3)), Some(id(2, 11))));
    log.truncate_after(Some(id(2, 10))).await.unwrap();
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, Some(id(2, 10)));
    log.purge(id(2, 10)).await.unwrap();
    let state = log.get_log_state().await.unwrap();
    assert_eq!(
        (state.last_purged_log_id, state.last_log_id, log.appended()),
        (Some(id(2, 10)), Some(id(2, 10)), size(4..12))
    );
}

#[test]
fn durable_committed_position_is_limited_by_the_log() {
    let vote = (SLOT_VOTE, encode(&Vote::new_committed(7, 2)).unwrap());
    let of = |last, committed: Option<u64>| {
        let m = durable_position(
            last,
            &committed
                .map(|i| slot(SLOT_COMMITTED, id(5, i)))
                .into_iter()
                .chain([vote.clone()])
                .collect(),
        )
        .unwrap();
        (m.term, m.last, m.last_committed)
    };
    assert_eq!([of(9, Some(3)), of(9, Some(30)), of(9, None)], [(7, 9, 4), (7, 9, 9), (7, 9, 0)]);
    assert_eq!(durable_position(0, &BTreeMap::new()).unwrap().term, 0);
}

/// The indexes of the write-ahead log continue after a removal, also if a crash interrupts it.
#[tokio::test]
async fn log_continues_after_a_removal() {
    let vote = Vote::new(4, 2);
    let before = stored(0, &[(SLOT_VOTE, encode(&vote).unwrap()), slot(SLOT_COMMITTED, id(2, 9))]);
    let disk = SimDisk::new();
    let mount = || {
        let (wal, logs) = Wal::open(disk.mount(), WalOptions::new(64 << 10, [7; 24])).unwrap();
        let writer = LogWriter::start(wal, 4, Arc::<NodeFailure>::default()).unwrap();
        (logs.get(&3).cloned().unwrap_or_default(), writer)
    };
    let (_, writer) = mount();
    let mut log = GroupLogStore::open(3, &GroupLog::default(), writer.clone()).unwrap();
    log.save_vote(&vote).await.unwrap();
    log.append((0..10).map(entry), IOFlushed::noop()).await.unwrap();
    assert!(log.has_entries() && !log.lacks_removed_entries());
    let announced = log.announce_removal().await.unwrap();
    writer.stop().await;

    // The announcement is on disk, so a restart continues the removal.
    let (found, writer) = mount();
    assert_eq!(found.entries, before.entries);
    for stored in [&found, &announced] {
        assert!(Removal::pending(stored).unwrap().is_some());
    }
    let removal = Removal::pending(&found).unwrap().unwrap();
    let left = removal.finish(3, found.meta.get(&SLOT_VOTE).cloned(), &writer).await.unwrap();
    assert_eq!(Removal::pending(&left).unwrap(), None);
    let mut log = GroupLogStore::open(3, &left, writer.clone()).unwrap();
    assert_eq!(log.read_vote().await.unwrap(), Some(vote));
    assert!(!log.has_entries() && log.lacks_removed_entries());
    log.append((0..9).map(entry), IOFlushed::noop()).await.unwrap();
    assert!(log.lacks_removed_entries(), "one entry is missing");
    log.append([entry(9), entry(10)], IOFlushed::noop()).await.unwrap();
    log.truncate_after(Some(id(2, 9))).await.unwrap();
    log.purge(id(2, 4)).await.unwrap();
    log.save_committed(Some(id(2, 9))).await.unwrap();
    log.save_vote(&vote).await.unwrap();
    assert!(!log.lacks_removed_entries());
    writer.stop().await;

    let (found, writer) = mount();
    let position = durable_position(found.last, &found.meta).unwrap();
    assert_eq!((position.term, position.last, position.last_committed), (4, 20, 20));
    let mut log = GroupLogStore::open(3, &found, writer).unwrap();
    let entries = log.try_get_log_entries(..).await.unwrap();
    assert_eq!(entries, (5..10).map(entry).collect::<Vec<_>>());
}

/// `safety.md` 26. The log has entries 4 to 9 of term 2, and 7 is committed.
#[tokio::test]
async fn only_ids_that_exclude_a_committed_entry_contradict_the_log() {
    let log = open(&stored(4, &[slot(SLOT_PURGED, id(2, 3)), slot(SLOT_COMMITTED, id(2, 7))]));
    let log = log.unwrap();
    assert_eq!(log.first_contradiction([id(1, 1), id(2, 1), id(2, 7), id(3, 8), id(2, 99)]), None);
    for other in [id(3, 1), id(1, 3), id(1, 5), id(3, 7), id(1, 8)] {
        assert_eq!(log.first_contradiction([other]), Some(other));
    }
    log.verify_state(Some(id(2, 8))).unwrap();
    assert!(log.first_contradiction([id(3, 8)]).is_some(), "the checkpoint contains entry 8");

    let installing = open(&stored(0, &[slot(SLOT_COMMITTED, id(4, 20))])).unwrap();
    assert_eq!(installing.first_contradiction([id(3, 9)]), None, "entry 9 was never committed");
}

#[tokio::test]
async fn entry_is_not_lost_if_a_later_leader_or_a_removal_may_have_deleted_it() {
    let mut log = open(&GroupLog::default()).unwrap();
    let leader = Vote::new_committed(2, 1);
    log.append([entry(0)], IOFlushed::noop()).await.unwrap();
    assert!(log.has_lost(id(2, 1), leader) && !log.has_lost(id(2, 0), leader));
    let removed = open(&log.announce_removal().await.unwrap()).unwrap();
    assert!(removed.has_lost(id(2, 1), leader) && !removed.has_lost(id(2, 0), leader));
    log.save_vote(&Vote::new_committed(3, 2)).await.unwrap();
    assert!(!log.has_lost(id(2, 1), leader));
}

#[tokio::test]
async fn sample_reveals_other_payloads_and_a_leader_that_repeats_its_term() {
    let mut log = open(&stored(0, &[slot(SLOT_COMMITTED, id(2, 8))])).unwrap();
    let mut sample = log.sample();
    assert_eq!((sample.len(), log.first_excluded(1, sample.clone())), (8, None));
    sample[3].1 = Some(7);
    assert_eq!(log.first_excluded(1, sample), Some(id(2, 5)));
    log.save_vote(&Vote::new_committed(2, 1)).await.unwrap();
    let ahead = |node| log.first_excluded(node, vec![(id(2, 10), None)]);
    assert_eq!([ahead(1), ahead(2)], [Some(id(2, 10)), None], "a follower may lag");
}

/// Opens the log of group 3 on a disk, after appending `records`, and repairs it.
async fn repaired(disk: &SimDisk, records: &[WalRecord], state: Option<LogId>) -> GroupLogStore {
    let mount = || Wal::open(disk.mount(), WalOptions::new(64 << 10, [7; 24])).unwrap();
    mount().0.commit(records).unwrap();
    let (wal, logs) = mount();
    let writer = LogWriter::start(wal, 4, Arc::default()).unwrap();
    let log = GroupLogStore::open(3, &logs[&3], writer).unwrap();
    log.repair(7, state).await.unwrap();
    log
}
/// The records of entries 0 to 9, followed by metadata values.
fn records(slots: &[(u8, Vec<u8>)]) -> Vec<WalRecord> {
    let GroupLog { entries, meta, .. } = stored(0, slots);
    let entries =
        entries.into_iter().map(|(index, body)| WalRecord::Entry { group: 3, index, body });
    let meta = meta.into_iter().map(|(slot, body)| WalRecord::Meta { group: 3, slot, body });
    entries.chain(meta).collect()
}

/// `safety.md` 48. The committed entry is beyond the end of the log, or has replaced one of it.
#[tokio::test]
async fn log_without_its_committed_entry_does_not_vote_until_it_has_caught_up() {
    let vote = (SLOT_VOTE, encode(&Vote::new_committed(4, 2)).unwrap());
    for committed in [id(2, 11), id(3, 8)] {
        let disk = SimDisk::new();
        let left = records(&[vote.clone(), slot(SLOT_COMMITTED, committed)]);
        repaired(&disk, &left, Some(id(2, 3))).await.writer.stop().await;
        let mut log = repaired(&disk, &[], Some(id(2, 3))).await;
        assert_eq!(log.read_committed().await.unwrap(), None);
        assert_eq!(log.read_vote().await.unwrap(), Some(Vote::new(5, 7)));
        for (term, index) in [(3, 10), (3, 11), (3, 12), (4, 13)] {
            assert!(log.lacks_removed_entries(), "entry {index} may have been acknowledged");
            let entry = Entry { log_id: id(term, index), ..entry(index) };
            log.append([entry], IOFlushed::noop()).await.unwrap();
        }
        assert!(!log.lacks_removed_entries());
    }
    for (committed, state) in [(id(2, 9), None), (id(3, 20), Some(id(3, 20)))] {
        let intact = records(&[vote.clone(), slot(SLOT_COMMITTED, committed)]);
        let mut log = repaired(&SimDisk::new(), &intact, state).await;
        assert_eq!(log.read_committed().await.unwrap(), Some(committed));
        assert!(!log.lacks_removed_entries());
    }
}

#[tokio::test]
async fn interrupted_purge_is_completed() {
    let snapshot = Some(id(3, 20));
    let half = records(&[slot(SLOT_PURGED, id(3, 20))]);
    let mut log = repaired(&SimDisk::new(), &half, snapshot).await;
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, snapshot);
    log.append([Entry { log_id: id(3, 21), ..entry(21) }], IOFlushed::noop()).await.unwrap();
    log.barrier().await.expect("the write-ahead log continues after the snapshot");
}
