use super::*;
use baton_testkit::PATIENCE;
use tokio::{io::AsyncWriteExt, net::TcpListener};

const COMMIT: Deferrable = Deferrable::Commit { offsets: 1 };
const CONNECTION: Deferrable = Deferrable::Connection { has_tls: true };
const MOMENT: Duration = Duration::from_millis(10);

/// Ends a period `delay_ms` after its planned time. Returns what the next one admits.
fn next_period(allowance: &mut Allowance, delay_ms: u64, now: &mut Instant) -> usize {
    let took = allowance.period() + Duration::from_millis(delay_ms);
    *now += took;
    allowance.end_period(took, *now);
    let mut admitted = 0;
    while allowance.has_room() {
        allowance.spend(1);
        admitted += 1;
    }
    admitted
}

#[test]
fn the_allowance_doubles_until_a_period_is_late_then_rests_and_grows_slowly() {
    let (mut allowance, mut now) = (Allowance::default(), Instant::now());
    let mut admitted = |delays_ms: &[u64]| -> Vec<_> {
        delays_ms.iter().map(|ms| next_period(&mut allowance, *ms, &mut now)).collect()
    };
    assert_eq!(admitted(&[0, 0, 50, 0]), [64, 128, 256, 512]);
    let [rests, first, second] = admitted(&[100, 0, 0])[..] else { unreachable!() };
    // About 1,000 were admitted in 200 ms, and a delay of twice the limit halves that pace.
    assert!(rests == 0 && (200..300).contains(&first), "{first}");
    assert_eq!(second, first + 1 + first / 16);
    let recovered = admitted(&[0; 22]);
    assert_eq!(recovered[21], 2 * recovered[20], "{recovered:?}");
    assert_eq!(allowance.period(), MOMENT);
}

#[test]
fn a_little_work_continues_although_every_period_is_late() {
    let (mut allowance, mut now) = (Allowance::default(), Instant::now());
    let admitted = [400; 6].map(|ms| next_period(&mut allowance, ms, &mut now));
    assert_eq!(admitted, [0, 0, 4, 0, 0, 4]);
}

#[test]
fn the_rest_after_a_single_pause_is_shorter_than_a_request_waits() {
    let (mut allowance, mut now) = (Allowance::default(), Instant::now());
    next_period(&mut allowance, 10_000, &mut now);
    let resumed = now;
    while next_period(&mut allowance, 0, &mut now) == 0 {}
    assert!(now - resumed < TURN_WAIT);
}

/// A model of a node with 3 % of a core. Heartbeats and refusals take four fifths of that, and a
/// commit takes 15 ms of its time. The flood begins with a backlog.
#[test]
fn a_flood_lets_a_small_node_work_off_its_backlog() {
    let (mut allowance, mut now) = (Allowance::default(), Instant::now());
    let (mut backlog_ms, mut commits) = (600_u64, 0);
    let end = now + Duration::from_secs(30);
    while now < end {
        let began = now;
        let admitted = next_period(&mut allowance, backlog_ms, &mut now) as u64;
        let spare_ms = (now - began).as_millis() as u64 / 5;
        backlog_ms = backlog_ms.saturating_sub(spare_ms) + 15 * admitted;
        commits += admitted;
        assert!(backlog_ms <= 600, "the backlog has grown to {backlog_ms} ms");
    }
    assert!(backlog_ms < 200 && commits > 200, "{backlog_ms} ms behind after {commits} commits");
}

#[test]
fn an_unused_allowance_decays_until_the_periods_can_pause() {
    let (mut allowance, mut now) = (Allowance::default(), Instant::now());
    for _ in 0..8 {
        next_period(&mut allowance, 0, &mut now);
    }
    assert!((0..100).any(|_| !allowance.end_period(allowance.period(), now)));
    assert_eq!(next_period(&mut allowance, 0, &mut now), 64);
}

#[test]
fn refused_clients_return_the_later_the_more_of_them_there_are() {
    let mut state = State::default();
    state.allowance.spend(64);
    state.allowance.end_period(4 * MOMENT, Instant::now());
    let pauses: Vec<_> = (0..10_000).map(|_| state.book_retry(COMMIT)).collect();
    assert!(pauses[0] < 400, "{}", pauses[0]);
    assert!((1_000..=4_500).contains(&pauses[9_999]), "{}", pauses[9_999]);
}

/// The labels of the waiting work, in the order in which it is admitted.
fn order_of(waiting: &[(Deferrable, &str, &'static str)]) -> Vec<&'static str> {
    let mut queues = Queues::default();
    let push = |&(work, group, label): &(_, &str, _)| (label, queues.push(work, &group.into()));
    let mut turns: Vec<_> = waiting.iter().map(push).collect();
    turns.retain(|(label, _)| *label != "gone");
    let mut order = Vec::new();
    while queues.admit_next(false).is_some() {
        let admitted = turns.extract_if(.., |(_, turn)| turn.try_recv().is_ok());
        order.extend(admitted.map(|(label, _)| label));
    }
    assert_eq!(queues.kept(), 0);
    order
}

#[test]
fn groups_take_turns_and_a_client_that_has_gone_takes_none() {
    let flood = [(COMMIT, "a", "a1"), (COMMIT, "a", "a2"), (COMMIT, "a", "a3")];
    let quiet = [(COMMIT, "b", "gone"), (COMMIT, "b", "b1")];
    assert_eq!(order_of(&[&flood[..], &quiet].concat()), ["a1", "b1", "a2", "a3"]);
}

#[test]
fn kinds_take_turns_and_the_newest_connection_goes_first() {
    let waiting = [
        (CONNECTION, "", "old"),
        (CONNECTION, "", "new"),
        (COMMIT, "a", "first"),
        (COMMIT, "a", "second"),
        (Deferrable::Join, "a", "join"),
        (Deferrable::Read, "a", "read"),
    ];
    assert_eq!(order_of(&waiting), ["join", "first", "read", "new", "second", "old"]);
}

#[test]
fn connections_that_never_get_a_turn_do_not_pile_up() {
    let mut queues = Queues::default();
    for _ in 0..1_000 {
        drop(queues.push(CONNECTION, &"".into()));
    }
    assert_eq!(queues.kept(), 1);
}

/// The state after a very late period and the rest that follows it.
fn starved(is_shedding: bool, now: Instant) -> State {
    let mut state = State::default();
    state.allowance.end_period(Duration::from_millis(500), now);
    state.allowance.end_period(state.allowance.period(), now + Duration::from_millis(200));
    state.shed_at = is_shedding.then_some(now);
    state
}

#[test]
fn a_starved_node_admits_joins_together_before_the_first_one_gives_up() {
    let (now, group) = (Instant::now(), "g".into());
    let mut state = starved(true, now);
    let patience = |n| Duration::from_millis(if n == 50 { 400 } else { 1_000 });
    let join = |n| state.enqueue(Deferrable::Join, &group, patience(n), now);
    let mut joins: Vec<_> = (0..100).filter_map(join).collect();
    assert!(state.enqueue(COMMIT, &group, TURN_WAIT, now).is_none(), "other work continues");
    let mut admitted_at = |ms| {
        state.admit_waiting(now + Duration::from_millis(ms));
        joins.extract_if(.., |turn| turn.try_recv().is_ok()).count()
    };
    assert_eq!([admitted_at(299), admitted_at(300), admitted_at(301)], [0, 63, 0]);
    assert!(!state.allowance.has_room(), "later periods pay for the batch");
}

#[test]
fn a_late_period_alone_delays_no_join() {
    let now = Instant::now();
    assert!(starved(false, now).enqueue(Deferrable::Join, &"g".into(), JOIN_WAIT, now).is_none());
}

/// A pacer whose current period is used up and never ends.
fn exhausted() -> Pacer {
    let pacer = Pacer::default();
    let mut state = lock(&pacer.0);
    state.has_periods = true;
    state.allowance.spend(1_000);
    drop(state);
    pacer
}

#[tokio::test]
async fn a_burst_is_admitted_in_periods_that_end_with_it() {
    let (pacer, mut commits) = (Pacer::default(), tokio::task::JoinSet::new());
    for _ in 0..500 {
        let pacer = pacer.clone();
        commits.spawn(async move { pacer.admit(COMMIT, &"g".into(), PATIENCE).await });
    }
    assert!(commits.join_all().await.iter().all(Result::is_ok));
    assert!(!pacer.is_shedding());
    let began = Instant::now();
    while lock(&pacer.0).has_periods {
        assert!(began.elapsed() < PATIENCE, "an idle node keeps running periods");
        tokio::time::sleep(MOMENT).await;
    }
}

#[tokio::test]
async fn work_without_a_turn_is_refused_and_counted() {
    let pacer = exhausted();
    let refusal = pacer.admit(COMMIT, &"g".into(), MOMENT).await.unwrap_err();
    assert!((100..400).contains(&refusal.retry_after_ms));
    assert!(pacer.is_shedding());
    let shed: Vec<_> = pacer.shed().collect();
    assert_eq!(shed, [("connection", 0), ("join", 0), ("commit", 1), ("read", 0), ("status", 0)]);
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_connection_stops_waiting_only_when_its_client_has_gone() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    client.write_all(b"hello").await.unwrap();
    let (mut stream, _) = listener.accept().await.unwrap();
    stream.readable().await.unwrap();
    assert!(Pacer::default().admit_connection(&mut stream, true).await);
    let (pacer, began) = (exhausted(), Instant::now());
    let mut turn = std::pin::pin!(pacer.admit_connection(&mut stream, true));
    assert!(tokio::time::timeout(MOMENT, &mut turn).await.is_err(), "unread data is not the end");
    drop(client);
    assert!(!turn.await);
    assert!(began.elapsed() < CONNECTION_WAIT, "it has waited until its limit");
}
