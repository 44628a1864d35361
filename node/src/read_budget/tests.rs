use super::*;
use baton_testkit::PATIENCE;
use std::{
    pin::Pin,
    task::{Context, Waker},
};

const SHARE: usize = 8 << 20;
const LARGE: usize = MEDIUM_READ_MAX + 1;

type Waiting<'a> = Pin<Box<dyn Future<Output = Result<ReadClaim, TooManyReads>> + 'a>>;

fn poll(reader: &mut Waiting) -> Option<ReadClaim> {
    match reader.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(claim) => Some(claim.unwrap()),
        Poll::Pending => None,
    }
}

fn admit_now(budget: &ReadBudget, size: usize) -> Option<ReadClaim> {
    poll(&mut (Box::pin(budget.admit(size)) as Waiting))
}

fn start_waiting(budget: &ReadBudget) -> Waiting<'_> {
    let mut reader: Waiting = Box::pin(budget.admit(LARGE));
    assert!(poll(&mut reader).is_none());
    reader
}

#[tokio::test]
async fn a_response_of_any_size_is_admitted_and_delays_only_its_class() {
    let budget = ReadBudget::with_share(SHARE);
    let mut first = admit_now(&budget, LARGE).unwrap();
    assert!(admit_now(&budget, LARGE).is_none(), "large reads are built one at a time");
    first.start_sending(SHARE - 1, Arc::default());
    let mut huge = admit_now(&budget, 100 * SHARE).unwrap();
    huge.start_sending(100 * SHARE, Arc::default());
    drop(first);
    assert!(admit_now(&budget, LARGE).is_none());
    let medium = admit_now(&budget, MEDIUM_READ_MAX).unwrap();
    assert!(admit_now(&budget, SMALL_READ_MAX + 1).is_none());
    assert!(admit_now(&budget, SMALL_READ_MAX).is_some());
    drop((huge, medium));
    assert_eq!([&budget.medium, &budget.large].map(|class| lock(&class.state).used), [0, 0]);
}

#[tokio::test]
async fn the_oldest_and_the_newest_reader_take_turns_and_those_that_left_are_skipped() {
    let budget = ReadBudget::with_share(SHARE);
    let mut claim = admit_now(&budget, LARGE);
    let mut readers: BTreeMap<_, _> = (0..7).map(|n| (n, start_waiting(&budget))).collect();
    readers.retain(|n, _| ![0, 6].contains(n));
    let mut served = Vec::new();
    while claim.take().is_some() {
        readers.retain(|n, reader| match poll(reader) {
            Some(next) => {
                assert!(claim.replace(next).is_none(), "one at a time");
                served.push(*n);
                false
            }
            None => true,
        });
    }
    assert_eq!(served, [5, 1, 4, 2, 3]);
}

#[tokio::test]
async fn only_a_stalled_client_is_disconnected_and_only_while_others_wait() {
    let budget = ReadBudget::with_share(SHARE);
    let [(stalled, its_signal), (active, _)] = [SHARE - 1, 1].map(|bytes| {
        let (mut claim, signal) = (admit_now(&budget, LARGE).unwrap(), Arc::new(Notify::new()));
        claim.start_sending(bytes, signal.clone());
        (claim, signal)
    });
    let long_ago = Instant::now() - STALL_TIME;
    lock(&budget.large.state).receivers.values_mut().for_each(|r| r.counted_from = long_ago);
    stalled.note_sent(PROGRESS_MIN - 1);
    assert!(timeout(2 * CHECK_INTERVAL, its_signal.notified()).await.is_err(), "nobody waits");
    active.note_sent(PROGRESS_MIN);
    for receiver in lock(&budget.large.state).receivers.values_mut().skip(1) {
        assert!(receiver.counted_from > long_ago);
        // A busy machine must not make the active client look stalled.
        receiver.counted_from += PATIENCE;
    }
    let disconnect = async {
        its_signal.notified().await;
        drop(stalled);
    };
    let (admitted, ()) = tokio::join!(budget.admit(LARGE), disconnect);
    assert!(admitted.is_ok() && lock(&budget.large.state).disconnections == 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_build_blocks_no_other_task_and_keeps_its_claim_when_the_reader_leaves() {
    let budget = ReadBudget::with_share(SHARE);
    let (started, has_started) = oneshot::channel();
    let (finish, finished) = std::sync::mpsc::channel();
    let reader = tokio::spawn(admit_now(&budget, LARGE).unwrap().build(async move {
        tokio::task::yield_now().await;
        started.send(is_in_large_read()).unwrap();
        finished.recv().unwrap()
    }));
    assert!(has_started.await.unwrap() && !is_in_large_read());
    reader.abort();
    assert!(timeout(PATIENCE, reader).await.expect("the only worker thread is free").is_err());
    assert!(admit_now(&budget, LARGE).is_none());
    finish.send(()).unwrap();
    budget.admit(LARGE).await.unwrap();
}

#[tokio::test]
async fn a_stalled_client_stays_connected_until_its_memory_is_needed() {
    let budget = ReadBudget::with_share(SHARE);
    let _stalled = [2, 3].map(|stalls| {
        let mut claim = admit_now(&budget, LARGE).unwrap();
        claim.start_sending(SHARE / 4, Arc::default());
        let mut state = lock(&budget.large.state);
        state.receivers.values_mut().next_back().unwrap().counted_from -= stalls * STALL_TIME;
        claim
    });
    let connected_after_check = || {
        lock(&budget.large.state).checked_at = None;
        budget.large.disconnect_stalled();
        Vec::from_iter(lock(&budget.large.state).receivers.keys().copied())
    };
    let mut building = admit_now(&budget, LARGE).unwrap();
    let _waiting = start_waiting(&budget);
    assert_eq!(connected_after_check(), [1, 2], "the reader waits only for a build");
    building.start_sending(SHARE / 2, Arc::default());
    assert_eq!(connected_after_check(), [1, 3], "the longest stall makes enough room");
}

#[tokio::test]
async fn every_class_is_bounded_and_independent_of_the_others() {
    use ReadPurpose::{Backup, Other, Routes};
    let budget = ReadBudget::with_share(SHARE);
    let medium = MEDIUM_READ_MAX;
    let mut claims = Vec::new();
    for (purpose, size) in
        [(Other, LARGE), (Other, medium), (Routes, LARGE), (Routes, medium), (Backup, LARGE)]
    {
        let admit = || poll(&mut (Box::pin(budget.admit_for(purpose, size)) as Waiting));
        claims.push(admit().expect("the class has room"));
        assert!(admit().is_none(), "{purpose:?} of {size} bytes");
    }
}

#[tokio::test]
async fn the_next_part_of_a_read_does_not_wait_behind_readers_that_began_later() {
    let (budget, began) = (ReadBudget::with_share(SHARE), Instant::now() - STALL_TIME);
    let claim = admit_now(&budget, LARGE);
    let mut others: Vec<_> = (0..4).map(|_| start_waiting(&budget)).collect();
    let mut part: Waiting = Box::pin(budget.admit_part(ReadPurpose::Other, LARGE, began));
    assert!(poll(&mut part).is_none());
    others.push(start_waiting(&budget));
    drop(claim);
    drop(poll(&mut others[4]).expect("it is the newest reader's turn"));
    assert!(poll(&mut part).is_some());
}
