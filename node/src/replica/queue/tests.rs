use super::*;
use baton_coordinator::command::{Command, Commit};

/// A request that the tests recognize by its time of arrival.
fn request(group: &str, arrived: Millis) -> (ShardRequest, oneshot::Receiver<DecidedOutcome>) {
    let command = Command::Commit(Commit { member: None, offsets: Vec::new() });
    let (reply, response) = oneshot::channel();
    let request = Box::new(Request::new(group.into(), command));
    (ShardRequest { request, arrived, wait_ms: 0, reply }, response)
}

fn received(driver: &mut mpsc::Receiver<ShardMessage>) -> Vec<String> {
    let describe = |message| match message {
        ShardMessage::Request(queued) => format!("{}{}", queued.request.group, queued.arrived),
        ShardMessage::Round(round) => format!("round {round}"),
        _ => "other".into(),
    };
    std::iter::from_fn(|| driver.try_recv().ok()).map(describe).collect()
}

fn is_refused(mut response: oneshot::Receiver<DecidedOutcome>) -> bool {
    matches!(response.try_recv().map(|decided| decided.outcome), Ok(Outcome::NotExecuted(_)))
}

#[test]
fn message_follows_the_held_commits_of_its_group_and_overtakes_others() {
    let queue = ShardQueue::default();
    let mut driver = queue.open();
    queue.hold(request("a", 1).0);
    queue.hold(request("a", 2).0);
    queue.send(ShardMessage::Request(request("b", 3).0));
    assert_eq!(queue.count_waiting(), 3);
    queue.send(ShardMessage::Request(request("a", 4).0));
    assert_eq!(received(&mut driver), ["b3", "a1", "a2", "a4"]);
    assert!(!queue.release(Some(1)), "the round has nothing to wait for");

    queue.hold(request("a", 5).0);
    assert!(queue.release(Some(2)));
    queue.hold(request("a", 6).0);
    queue.send(ShardMessage::ConnectionEnded {
        group: "a".into(),
        member: "m".into(),
        heard_at: 0,
    });
    assert_eq!(received(&mut driver), ["round 2", "a5", "a6", "other"]);
}

#[test]
fn held_commits_count_against_the_capacity() {
    let queue = ShardQueue::default();
    let _driver = queue.open();
    (0..QUEUE_CAPACITY).for_each(|_| queue.hold(request("a", 0).0));
    assert!(lock(&queue.0).held.len() < HELD_MAX);
    let (commit, response) = request("a", 0);
    queue.hold(commit);
    assert!(!queue.release(Some(1)));
    assert!(is_refused(response));
    assert_eq!(queue.count_waiting(), QUEUE_CAPACITY);
}

#[test]
fn queue_without_a_driver_holds_nothing() {
    let queue = ShardQueue::default();
    let _driver = queue.open();
    let [(before, first), (after, second)] = [request("a", 1), request("a", 2)];
    queue.hold(before);
    queue.close();
    queue.hold(after);
    assert!(is_refused(first) && is_refused(second));
}
