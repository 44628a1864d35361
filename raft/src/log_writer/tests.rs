use super::*;
use baton_storage::{SimDisk, wal::WalOptions};
use baton_testkit::{PATIENCE, eventually_async};
use futures_util::FutureExt;
use tokio::time::timeout;

const SEGMENT: u64 = 64 << 10;

fn start(disk: &SimDisk, pin_segments: u64) -> (LogWriter, Arc<NodeFailure>) {
    start_with(disk, SEGMENT, pin_segments)
}
fn start_with(disk: &SimDisk, segment: u64, pin_segments: u64) -> (LogWriter, Arc<NodeFailure>) {
    let (wal, _) = Wal::open(disk.mount(), WalOptions::new(segment, [7; 24])).unwrap();
    let failure = Arc::<NodeFailure>::default();
    (LogWriter::start(wal, pin_segments, failure.clone()).unwrap(), failure)
}
fn entry(group: GroupNo, index: u64, bytes: usize) -> WalRecord {
    WalRecord::Entry { group, index, body: vec![7; bytes] }
}
fn vote(group: GroupNo) -> WalRecord {
    WalRecord::Meta { group, slot: 9, body: vec![1] }
}
fn submit(
    writer: &LogWriter,
    group: GroupNo,
    records: Vec<WalRecord>,
) -> oneshot::Receiver<io::Result<()>> {
    let (tx, rx) = oneshot::channel();
    writer.submit(group, records, WriteCallback::Reply(tx)).unwrap();
    rx
}
async fn write(writer: &LogWriter, group: GroupNo, records: Vec<WalRecord>) -> io::Result<()> {
    timeout(PATIENCE, submit(writer, group, records))
        .await
        .expect("the writer replies")
        .expect("the writer is running")
}
/// Whether a write is stalled. The time is shorter than the interval between two retries.
async fn is_stalled(reply: &mut oneshot::Receiver<io::Result<()>>) -> bool {
    timeout(Duration::from_millis(50), reply).await.is_err()
}

/// Fills the disk and the log. Groups 1 and 2 have at least ten entries each. Returns the index of
/// the first stalled entry of group 1.
async fn fill_disk(disk: &SimDisk) -> (LogWriter, Arc<NodeFailure>, u64) {
    let (writer, failure) = start(disk, 4);
    for i in 1..=10 {
        write(&writer, 1, vec![entry(1, i, 100)]).await.unwrap();
        write(&writer, 2, vec![entry(2, i, 100)]).await.unwrap();
    }
    disk.set_full(true);
    for last in 11..1_000 {
        let mut reply = submit(&writer, 1, vec![entry(1, last, 4_000)]);
        // The writer has tried the entry once it replies to later requests.
        write(&writer, 2, vec![]).await.unwrap();
        writer.durable_positions().await.unwrap();
        if reply.try_recv().is_err() {
            return (writer, failure, last);
        }
    }
    panic!("the full disk stalls no entry")
}

/// `safety.md` 48.
#[tokio::test]
async fn stalled_entry_holds_up_all_later_writes_of_its_group_only() {
    let disk = SimDisk::new();
    let (writer, _, last) = fill_disk(&disk).await;
    eventually_async("the full disk is reported", async || writer.health().has_full_disk()).await;
    timeout(PATIENCE, writer.health().changed.notified()).await.expect("log retention is notified");
    let mut later = [
        ("a vote", vec![vote(1)]),
        ("a purge of durable entries", vec![WalRecord::Purge { group: 1, upto: 5 }]),
        ("an entry", vec![entry(1, last + 1, 10)]),
        ("a barrier", vec![]),
        ("a truncation", vec![WalRecord::TruncateAfter { group: 1, after: last }]),
    ]
    .map(|(what, records)| (what, submit(&writer, 1, records)));
    for records in [
        vec![],
        vec![vote(2)],
        vec![WalRecord::TruncateAfter { group: 2, after: 9 }],
        vec![WalRecord::Purge { group: 2, upto: 5 }],
    ] {
        write(&writer, 2, records).await.expect("group 2 has no stalled writes");
    }
    let mut other = submit(&writer, 2, vec![entry(2, 10, 4_000)]);
    // The writer has tried all writes once it replies to a later request.
    writer.durable_positions().await.unwrap();
    assert!(other.try_recv().is_err(), "an entry that does not fit is stored");
    for (what, reply) in &mut later {
        assert!(reply.try_recv().is_err(), "{what} has overtaken an entry");
    }
    disk.set_full(false);
    for reply in later.into_iter().map(|(_, reply)| reply).chain([other]) {
        timeout(PATIENCE, reply).await.expect("space is free again").unwrap().unwrap();
    }
    eventually_async("free space is reported", async || !writer.health().has_full_disk()).await;
    writer.stop().await;
    let (wal, logs) = Wal::open(disk.mount(), WalOptions::new(SEGMENT, [7; 24])).unwrap();
    assert_eq!((wal.last(1), wal.last(2)), (last, 10), "the order of entries changed");
    assert_eq!(logs[&1].meta[&9], vec![1]);
}

/// Starts a writer on a full disk, and fills its log until it reports that. Returns the number of
/// entries of group 1.
async fn start_on_full_disk(disk: &SimDisk) -> (LogWriter, u64) {
    let (wal, _) = Wal::open(disk.mount(), WalOptions::new(SEGMENT, [7; 24])).unwrap();
    disk.set_full(true);
    let writer = LogWriter::start(wal, 4, Arc::default()).unwrap();
    let mut last = 0;
    while !writer.health().has_full_disk() {
        last += 1;
        write(&writer, 1, vec![entry(1, last, 1_000)]).await.unwrap();
        writer.durable_positions().await.unwrap();
    }
    (writer, last)
}

#[tokio::test]
async fn small_entry_of_another_group_passes_a_stalled_one() {
    let (writer, last) = start_on_full_disk(&SimDisk::new()).await;
    let mut large = submit(&writer, 1, vec![entry(1, last + 1, 40_000)]);
    write(&writer, 2, vec![entry(2, 1, 10)]).await.unwrap();
    assert!(large.try_recv().is_err());
    writer.stop().await;
}

#[tokio::test]
async fn full_disk_admits_only_entries_that_fit() {
    let (writer, mut last) = start_on_full_disk(&SimDisk::new()).await;
    let health = writer.health();
    assert!(health.admit(1, 10).is_none(), "a quorum of the others has space");
    health.accept_on_full_disk(true);
    assert!(health.admit(1, 40_000).is_none(), "a backlog does not fit");
    let first = health.admit(1, 20_000).expect("one fits");
    assert!(health.admit(1, 20_000).is_none(), "the space is given away twice");
    drop(first);
    let before = last;
    while let Some(_admission) = health.admit(1, 3_000) {
        last += 1;
        write(&writer, 1, vec![entry(1, last, 3_000)]).await.expect("an admitted entry is stored");
    }
    assert!(last > before + 5, "only {} entries were admitted", last - before);
    writer.stop().await;
}

#[tokio::test]
async fn stalled_writes_fail_when_the_writer_stops() {
    let disk = SimDisk::new();
    let (writer, _, last) = fill_disk(&disk).await;
    let mut waiting = submit(&writer, 1, vec![entry(1, last + 1, 10)]);
    assert!(is_stalled(&mut waiting).await);
    timeout(PATIENCE, writer.stop()).await.expect("the writer stops on a full disk");
    let e = waiting.await.unwrap().unwrap_err();
    assert_eq!(e.kind(), io::ErrorKind::StorageFull);
    assert!(e.to_string().contains("not in the log"), "{e}");
    eventually_async("the writer has stopped", async || {
        writer.submit(1, vec![], WriteCallback::Ignore).is_err()
    })
    .await;
    assert!(writer.durable_positions().await.is_err());
}

#[tokio::test]
async fn failed_sync_fails_all_later_writes() {
    let disk = SimDisk::new();
    let (writer, failure) = start(&disk, 4);
    write(&writer, 1, vec![entry(1, 1, 100)]).await.unwrap();
    let (number, positions) = writer.durable_positions().await.unwrap();
    assert_eq!((number, positions[&1].last), (1, 1));
    assert_eq!(writer.durable_positions().await.unwrap().0, 2, "requests are numbered");
    disk.fail_syncs(1);
    assert!(
        write(&writer, 1, vec![entry(1, 2, 100)])
            .await
            .unwrap_err()
            .to_string()
            .contains("write-ahead log")
    );
    assert!(
        write(&writer, 2, vec![vote(2)]).await.is_err(),
        "the disk works again, but the log must stay closed"
    );
    assert!(writer.durable_positions().await.is_err());
    let why = timeout(PATIENCE, failure.wait()).await.expect("a failure is reported");
    assert!(why.contains("restart the node"), "{why}");
    let before = disk.ops();
    assert!(write(&writer, 1, vec![entry(1, 2, 100)]).await.is_err());
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(disk.ops(), before, "the writer accessed the disk after a failure");
    writer.stop().await;
}

#[tokio::test]
async fn idle_writer_allocates_the_next_segment() {
    let disk = SimDisk::new();
    let began = std::time::Instant::now();
    let (writer, _) = start_with(&disk, 8 << 20, 4);
    write(&writer, 1, vec![entry(1, 1, 10)]).await.unwrap();
    let spare = || {
        disk.list()
            .unwrap()
            .iter()
            .any(|n| n == "spare.tmp")
            .then(|| baton_storage::DiskFile::len(&disk.open("spare.tmp").unwrap()).unwrap())
    };
    eventually_async("the next segment is allocated", async || spare() == Some(8 << 20)).await;
    assert!(began.elapsed() >= 6 * PREALLOCATE_INTERVAL, "allocated without pauses");
    let idle = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        writer.durable_positions().await.unwrap();
        let before = disk.ops();
        tokio::time::sleep(Duration::from_millis(300)).await;
        disk.ops() == before
    };
    assert!(idle.await, "an idle writer accesses the disk");
    writer.stop().await;
}

#[tokio::test]
async fn pinning_groups_are_reported_and_an_oversized_log_delays_writes() {
    let disk = SimDisk::new();
    let (writer, _) = start(&disk, 1);
    let health = writer.health().clone();
    write(&writer, 3, vec![entry(3, 1, 10)]).await.unwrap();
    let first = health.bytes();
    assert_eq!(first, SEGMENT);
    let mut notifications = 0;
    for i in 1..=40 {
        write(&writer, 1, vec![entry(1, i, 8_000)]).await.unwrap();
        write(&writer, 1, vec![WalRecord::Purge { group: 1, upto: i }]).await.unwrap();
        notifications +=
            u64::from(timeout(Duration::from_millis(1), health.changed.notified()).await.is_ok());
        // The writer has updated its state once it replies to the next request.
        writer.durable_positions().await.unwrap();
        let oversized = health.oversized.load(Ordering::Acquire);
        assert_eq!(oversized, health.bytes() >= 5 * SEGMENT, "{} bytes", health.bytes());
    }
    assert!(health.is_pinning(3) && !health.is_pinning(1));
    assert!(
        notifications >= 4,
        "{notifications} notifications: one for the pinning group, and one for each new segment"
    );
    let began = std::time::Instant::now();
    health.wait_for_log_space().await;
    assert!(began.elapsed() >= Duration::from_millis(SPACE_TIMEOUT_MS), "returned too early");
    // A snapshot allows group 3 to purge its entry.
    write(&writer, 3, vec![WalRecord::Purge { group: 3, upto: 1 }]).await.unwrap();
    for i in 41..=60 {
        write(&writer, 1, vec![entry(1, i, 8_000)]).await.unwrap();
        write(&writer, 1, vec![WalRecord::Purge { group: 1, upto: i }]).await.unwrap();
    }
    eventually_async("the log is small again", async || !health.oversized.load(Ordering::Acquire))
        .await;
    assert!(!health.is_pinning(3));
    assert!(health.bytes() < 5 * SEGMENT);
    assert!(health.wait_for_log_space().now_or_never().is_some(), "a small log delays writes");
    writer.stop().await;
}

#[tokio::test]
async fn writes_are_delayed_only_while_the_disk_has_room_for_a_snapshot() {
    for has_too_many_segments in [true, false] {
        let disk = SimDisk::new();
        let (writer, _) = start(&disk, 1);
        let health = writer.health();
        if has_too_many_segments {
            for i in 1..=40 {
                write(&writer, 1, vec![entry(1, i, 8_000)]).await.unwrap();
            }
        } else {
            health.cache_full.store(true, Ordering::Release);
        }
        let is_delayed = async || {
            // The writer measures the disk when it has a job.
            writer.durable_positions().await.unwrap();
            health.wait_for_log_space().now_or_never().is_none()
        };
        eventually_async("writes are delayed", async || is_delayed().await).await;
        disk.set_full(true);
        eventually_async("writes are on time", async || !is_delayed().await).await;
        disk.set_full(false);
        eventually_async("writes are delayed again", async || is_delayed().await).await;
        writer.stop().await;
    }
}

#[tokio::test]
async fn large_batches_are_split_and_keep_their_order() {
    let disk = SimDisk::new();
    let (writer, _) = start_with(&disk, 16 << 20, 4);
    let replies: Vec<_> =
        (1..=20).map(|i| submit(&writer, 1, vec![entry(1, i, 1 << 20)])).collect();
    for reply in replies {
        timeout(PATIENCE, reply).await.unwrap().unwrap().unwrap();
    }
    writer.stop().await;
    let (wal, logs) = Wal::open(disk.mount(), WalOptions::new(16 << 20, [7; 24])).unwrap();
    assert_eq!((wal.last(1), logs[&1].entries.len()), (20, 20));
}
