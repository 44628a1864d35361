use super::*;
use std::{
    future::pending,
    pin::Pin,
    task::{Context, Poll, Waker},
};

const MIB: usize = 1 << 20;

fn poll<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
    pin!(tokio::task::unconstrained(future)).poll(&mut Context::from_waker(Waker::noop()))
}

async fn receive(budget: &RequestBudget, length: usize) -> Result<Claim, BudgetError> {
    let mut claim = budget.open_claim(length);
    claim.grow_to(length).await.map(|()| claim)
}

fn receive_now(budget: &RequestBudget, length: usize) -> Option<Claim> {
    let Poll::Ready(claim) = poll(pin!(receive(budget, length))) else { return None };
    claim.ok()
}

fn fill_class(budget: &RequestBudget, length: usize) -> Vec<Claim> {
    std::iter::from_fn(|| receive_now(budget, length)).take(1_000).collect()
}

#[tokio::test]
async fn each_class_admits_its_share_and_one_more_request() {
    let budget = RequestBudget::default();
    let _announced: Vec<_> = (0..100).map(|_| budget.open_claim(MIB)).collect();
    let lengths = [100 * MIB, MIB, MEDIUM_MAX, SMALL_MAX, UNCOUNTED_MAX];
    for _ in 0..2 {
        let claims = lengths.map(|length| fill_class(&budget, length));
        assert_eq!(claims.map(|claims| claims.len()), [1, 9, 17, 129, 1_000]);
    }
}

#[tokio::test]
async fn the_queue_is_limited_in_length_and_time() {
    let budget = RequestBudget::default();
    let mut held = fill_class(&budget, MIB);
    let mut queue: Vec<_> = (0..256).map(|_| Box::pin(receive(&budget, MIB))).collect();
    assert!(queue.iter_mut().all(|waiter| poll(waiter.as_mut()).is_pending()));
    assert!(matches!(poll(pin!(receive(&budget, MIB))), Poll::Ready(Err(BudgetError::Full))));
    held.remove(0);
    let _first = queue.remove(0).await.expect("the first waiter gets the free bytes");
    assert_eq!(queue.remove(0).await.err(), Some(BudgetError::Full));
}

#[tokio::test]
async fn partly_received_requests_do_not_deadlock() {
    let (budget, mut requests) = (RequestBudget::default(), tokio::task::JoinSet::new());
    for _ in 0..8 {
        let mut claim = budget.open_claim(64 * MIB);
        claim.grow_to(MIB).await.unwrap();
        requests.spawn(async move { claim.grow_to(64 * MIB).await });
    }
    assert_eq!(requests.join_all().await, [Ok(()); 8]);
}

#[tokio::test]
async fn a_slow_client_loses_its_claim_only_to_a_waiting_request() {
    let budget = RequestBudget::default();
    let mut slow = budget.open_claim(64 * MIB);
    slow.grow_to(63 * MIB).await.unwrap();
    assert_eq!(slow.read_from_client(sleep(2 * LAG_MAX)).await, Ok(()));
    let mut waiter = pin!(receive(&budget, 64 * MIB));
    assert!(poll(waiter.as_mut()).is_pending());
    slow.grow_to(63 * MIB + 1).await.unwrap();
    assert_eq!(slow.read_from_client(pending::<()>()).await, Err(BudgetError::Slow));
    drop(slow);
    assert!(waiter.await.is_ok());
}
