//! Fair scheduling of connections, so that a busy group does not delay the others.
//!
//! tokio runs tasks in the order in which they are woken. When thousands of members act at once,
//! every other task would wait behind theirs. So a woken connection queues in the lane of its group,
//! and each lane passes only a few at a time to tokio, those with the earliest deadline first.

use std::{
    collections::BTreeMap,
    future::{Future, poll_fn},
    hash::{DefaultHasher, Hash, Hasher},
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Wake, Waker},
    time::Duration,
};
use tokio::time::Instant;

/// Groups share lanes by their hash. Lane 0 is for new connections and requests without a group.
const LANES: usize = 1_024;
/// The connections of one lane that can be in tokio's queue.
const SCHEDULED_MAX: usize = 32;

/// A lane is behind if this many connections wait and the first is [`BEHIND_AFTER`] overdue.
const BEHIND_FROM: usize = 200;
const BEHIND_AFTER: Duration = Duration::from_millis(100);
/// Retries of refused joins are spaced this far apart.
const JOIN_INTERVAL: Duration = Duration::from_micros(500);
const RETRY_AFTER_MIN: Duration = Duration::from_millis(300);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(crate) struct Lanes(Arc<[Mutex<Lane>]>);

#[derive(Default)]
struct Lane {
    scheduled: usize,
    /// By deadline, then in the order of their arrival. Empty unless `scheduled` is at its maximum.
    waiting: BTreeMap<(Instant, u64), Arc<Seat>>,
    arrivals: u64,
    /// When the last refused join will be retried.
    last_return: Option<Instant>,
}

impl Lane {
    fn is_behind(&self, now: Instant) -> bool {
        self.waiting.len() >= BEHIND_FROM
            && self.waiting.keys().next().is_some_and(|(due, _)| *due + BEHIND_AFTER <= now)
    }
}

/// The scheduling state of one connection.
pub(crate) struct Seat {
    lanes: Lanes,
    state: Mutex<State>,
}

struct State {
    lane: usize,
    /// When the client expects the response to its open request.
    deadline: Option<Instant>,
    turn: Turn,
    /// None until the connection runs, and after it has ended.
    task: Option<Waker>,
}

#[derive(Clone, Copy, PartialEq)]
enum Turn {
    Idle,
    Waiting,
    /// Counts in this lane until the task is polled.
    Scheduled(usize),
}

// No statement can leave the data inconsistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Lanes {
    pub fn new() -> Lanes {
        Lanes((0..LANES).map(|_| Mutex::default()).collect())
    }

    pub fn seat(&self) -> Arc<Seat> {
        let state = State { lane: 0, deadline: None, turn: Turn::Idle, task: None };
        Arc::new(Seat { lanes: self.clone(), state: Mutex::new(state) })
    }

    /// Passes a turn that has ended to the next connection of the lane.
    fn pass_turn(&self, number: usize) {
        loop {
            let mut lane = lock(&self.0[number]);
            let Some((_, next)) = lane.waiting.pop_first() else { return lane.scheduled -= 1 };
            drop(lane);
            let mut state = lock(&next.state);
            if let Some(task) = state.task.clone() {
                state.turn = Turn::Scheduled(number);
                drop(state);
                return task.wake();
            }
        }
    }
}

impl Seat {
    /// Polls the connection whenever it has its turn.
    pub async fn run<F: Future>(self: &Arc<Self>, mut connection: Pin<&mut F>) -> F::Output {
        let (waker, _leave) = (Waker::from(self.clone()), Leave(self));
        poll_fn(|cx| {
            self.end_turn(Some(cx.waker().clone()));
            connection.as_mut().poll(&mut Context::from_waker(&waker))
        })
        .await
    }

    /// The connection stays in the lane of `group` until its next request.
    pub fn begin_request(&self, group: Option<&str>) {
        let lane = group.map_or(0, |group| {
            let mut hasher = DefaultHasher::new();
            group.hash(&mut hasher);
            1 + hasher.finish() as usize % (LANES - 1)
        });
        let mut state = lock(&self.state);
        (state.lane, state.deadline) = (lane, Some(Instant::now()));
    }

    /// The open request is a long poll, so others may overtake its response for this time.
    pub fn extend_deadline(&self, wait: Duration) {
        lock(&self.state).deadline.iter_mut().for_each(|deadline| *deadline += wait);
    }

    /// Refuses a join while the members of its group or new connections wait too long. Returns when
    /// the client may retry. Clients that time out instead would reconnect and add to the load.
    pub fn refuse_join(&self) -> Option<Duration> {
        let (now, number) = (Instant::now(), lock(&self.state).lane);
        let many_connect = lock(&self.lanes.0[0]).is_behind(now);
        let mut lane = lock(&self.lanes.0[number]);
        if !many_connect && !lane.is_behind(now) {
            return None;
        }
        let next = lane.last_return.map_or(now, |last| last + JOIN_INTERVAL);
        let next = next.clamp(now + RETRY_AFTER_MIN, now + RETRY_AFTER_MAX);
        lane.last_return = Some(next);
        Some(next - now)
    }

    pub fn end_request(&self) {
        lock(&self.state).deadline = None;
    }

    fn end_turn(&self, task: Option<Waker>) {
        let mut state = lock(&self.state);
        state.task = task;
        if let Turn::Scheduled(lane) = state.turn {
            state.turn = Turn::Idle;
            drop(state);
            self.lanes.pass_turn(lane);
        }
    }
}

impl Wake for Seat {
    fn wake(self: Arc<Self>) {
        let mut state = lock(&self.state);
        let Some(task) = state.task.clone().filter(|_| state.turn == Turn::Idle) else { return };
        let mut lane = lock(&self.lanes.0[state.lane]);
        if lane.scheduled < SCHEDULED_MAX {
            lane.scheduled += 1;
            state.turn = Turn::Scheduled(state.lane);
            drop((lane, state));
            task.wake();
        } else {
            lane.arrivals += 1;
            let place = (state.deadline.unwrap_or_else(Instant::now), lane.arrivals);
            lane.waiting.insert(place, self.clone());
            state.turn = Turn::Waiting;
        }
    }
}

/// Gives up the turn of a connection that ends or is dropped.
struct Leave<'a>(&'a Seat);

impl Drop for Leave<'_> {
    fn drop(&mut self) {
        self.0.end_turn(None);
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use std::pin::pin;
    use tokio::{sync::oneshot, task::JoinHandle};

    /// Connections that wait for one event, and note their names when they run.
    struct Connections {
        lanes: Lanes,
        events: Vec<oneshot::Sender<()>>,
        tasks: Vec<JoinHandle<()>>,
        order: Arc<Mutex<Vec<&'static str>>>,
    }

    impl Connections {
        fn new() -> Self {
            let (events, tasks, order) = Default::default();
            Connections { lanes: Lanes::new(), events, tasks, order }
        }

        fn seat(&self, group: Option<&str>) -> Arc<Seat> {
            let seat = self.lanes.seat();
            seat.begin_request(group);
            seat
        }

        async fn add(&mut self, count: usize, group: Option<&str>, name: &'static str, wait: u64) {
            for _ in 0..count {
                let (seat, order) = (self.seat(group), self.order.clone());
                seat.extend_deadline(Duration::from_secs(wait));
                let ((event, happened), (start, started)) =
                    (oneshot::channel(), oneshot::channel());
                self.events.push(event);
                self.tasks.push(tokio::spawn(async move {
                    start.send(()).unwrap();
                    seat.run(pin!(happened)).await.unwrap();
                    lock(&order).push(name);
                }));
                started.await.unwrap();
            }
        }

        fn wake_all(&mut self) {
            self.events.drain(..).for_each(|event| event.send(()).unwrap());
        }

        async fn finish(&mut self) -> Vec<&'static str> {
            for task in self.tasks.drain(..) {
                let _ = tokio::time::timeout(Duration::from_secs(60), task).await.expect("a turn");
            }
            assert!(self.lanes.0.iter().all(|lane| lock(lane).scheduled == 0));
            lock(&self.order).clone()
        }
    }

    #[tokio::test]
    async fn a_quiet_group_overtakes_a_busy_one() {
        let mut c = Connections::new();
        c.add(1_000, Some("busy"), "busy", 0).await;
        c.add(1, Some("quiet"), "quiet", 0).await;
        c.wake_all();
        let order = c.finish().await;
        assert_eq!((order.len(), order[SCHEDULED_MAX]), (1_001, "quiet"));
    }

    #[tokio::test]
    async fn heartbeats_overtake_long_polls_that_have_time() {
        let mut c = Connections::new();
        c.add(1_000, Some("g"), "long poll", 600).await;
        c.add(1, Some("g"), "heartbeat", 0).await;
        c.wake_all();
        assert_eq!(c.finish().await[SCHEDULED_MAX], "heartbeat");
    }

    #[tokio::test]
    async fn dropped_connections_pass_their_turns_on() {
        let mut c = Connections::new();
        c.add(4 * SCHEDULED_MAX, Some("g"), "dropped", 0).await;
        c.add(5, Some("g"), "kept", 0).await;
        c.wake_all();
        c.tasks[..4 * SCHEDULED_MAX].iter().for_each(JoinHandle::abort);
        assert_eq!(c.finish().await, ["kept"; 5]);
    }

    #[tokio::test]
    async fn joins_are_refused_only_behind_a_long_and_slow_queue() {
        let long = SCHEDULED_MAX + BEHIND_FROM;
        for (count, queued_in, is_refused) in [
            (long, Some("g"), true),
            (long, None, true),
            (long, Some("other"), false),
            (long - 1, Some("g"), false),
        ] {
            let mut c = Connections::new();
            c.add(count, queued_in, "waiting", 0).await;
            c.wake_all();
            std::thread::sleep(BEHIND_AFTER);
            let seat = c.seat(Some("g"));
            assert_eq!(seat.refuse_join(), is_refused.then_some(RETRY_AFTER_MIN), "{queued_in:?}");
            let longest = (0..1_000_000).map_while(|_| seat.refuse_join()).find(|after| {
                assert!(*after <= RETRY_AFTER_MAX);
                *after == RETRY_AFTER_MAX
            });
            assert_eq!(longest.is_some(), is_refused, "later joins return later");
            c.finish().await;
            assert_eq!(seat.refuse_join(), None);
        }
    }
}
