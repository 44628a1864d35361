//! Long polls: how long the response to a heartbeat may wait for news.
//!
//! Kafka's protocols have no long polls, but every client waits for the response to its heartbeat.
//! The coordinator delays it until there is news, so that a member learns of a change at once and
//! not with its next heartbeat. No client may give up while it waits, and none of its calls may be
//! delayed: [`Heartbeats`] knows what the client of a connection does, and what it was told.

mod classic;
mod impatient;
mod librdkafka;
mod pipelining;
mod sending;

pub use impatient::ImpatientMembers;

use pipelining::Pipelining;

use baton_coordinator::types::ids::{GroupId, MemberId, Millis};
use baton_node::LongPoll;
use std::{
    collections::BTreeMap,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::sync::watch;

/// A delay that does not matter to a client.
const SOON_MS: Millis = 100;
/// The interval of a client that counts it from the response.
const AT_ONCE_MS: Millis = 20;
/// A Java member that commits twice within this time rarely has a long poll. It learns of a change
/// with its next heartbeat, so this is its interval.
const BUSY_INTERVAL_MS: Millis = 250;
/// It keeps that interval for a while, because Java's client logs each change.
const BUSY_FOR: Duration = Duration::from_secs(10);
/// How often commits renew a session in place of the heartbeats that wait behind them.
pub(super) const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

/// What a client does while the response to its heartbeat is late.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Habit {
    /// Nobody has tested it, or it does nothing else meanwhile: Sarama commits no offsets and
    /// kafkajs processes no records. It gets its response at once.
    #[default]
    Stops,
    /// Its interval begins with the request. A member of the consumer protocol gives up when the
    /// interval has passed.
    GivesUp,
    /// Its interval begins with the request. A member of the consumer protocol uses a whole core
    /// while a response is later than that. It starts a changed interval again at the response, so
    /// a longer one would delay news for that time.
    Waits,
    /// Its interval begins with the response.
    Pauses,
}

impl Habit {
    /// `name` is that of the client in ApiVersions. Some send none, but a client id of their own.
    fn of(name: &str, client_id: &str) -> Self {
        let is = |prefix: &str| name.starts_with(prefix);
        if is("confluent-kafka") || name.contains("rdkafka") {
            Self::GivesUp // libraries on top of librdkafka have names of their own
        } else if is("apache-kafka-java")
            || is("kafka-python")
            || name.is_empty() && client_id.starts_with("aiokafka-")
        {
            Self::Waits
        } else if is("kgo") {
            Self::Pauses
        } else {
            Self::Stops
        }
    }
}

/// The heartbeats of one connection.
#[derive(Debug, Default)]
pub struct Heartbeats {
    habit: Mutex<Habit>,
    has_name: AtomicBool,
    is_sarama: AtomicBool,
    /// Another request has arrived, or the connection has ended: long polls end at once.
    interrupted: watch::Sender<bool>,
    has_ended: AtomicBool,
    opened: Mutex<Opened>,
    has_succeeded: AtomicBool,
    was_held: AtomicBool,
    was_probed: AtomicBool,
    /// The next heartbeat may come early without a reason.
    is_hurried: AtomicBool,
    /// A long poll that continues with the next heartbeat.
    paused: Mutex<Option<librdkafka::Wait>>,
    /// The next heartbeat may have waited behind a slow request already.
    is_behind: AtomicBool,
    /// The connection commits in transactions. franz-go then sends a heartbeat before it ends each
    /// transaction, and waits for the response.
    has_transactions: AtomicBool,
    /// Other requests wait behind the current one.
    has_backlog: AtomicBool,
    pipelining: Mutex<Pipelining>,
    last: Mutex<Option<Last>>,
    commits: Mutex<Commits>,
    /// When the members were heard last on this connection. A process has one in each group.
    members: Mutex<BTreeMap<(GroupId, MemberId), Instant>>,
}

/// The last heartbeat of a member of the consumer protocol.
#[derive(Clone, Copy, Debug)]
struct Last {
    arrived: Instant,
    /// The interval in its response.
    told_ms: Millis,
}

/// The commits on a connection.
#[derive(Debug, Default)]
struct Commits {
    last: Option<Instant>,
    /// When one came soon after another.
    last_busy: Option<Instant>,
    /// When one has renewed its member's session.
    last_renewal: Option<Instant>,
}

/// When a connection was opened.
#[derive(Debug)]
struct Opened(Instant);

impl Default for Opened {
    fn default() -> Self {
        Self(Instant::now())
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Heartbeats {
    /// The client has named itself.
    pub fn set_client(&self, name: &str, client_id: &str) {
        *locked(&self.habit) = Habit::of(name, client_id);
        // Older versions of Sarama send the name after other requests, or never. All connections of
        // a client must count the same.
        self.has_name.store(!matches!(name, "" | "sarama"), Relaxed);
        self.is_sarama.fetch_or(name == "sarama", Relaxed);
    }
    pub fn note_backlog(&self, has_backlog: bool) {
        self.has_backlog.store(has_backlog, Relaxed);
    }
    /// Whether nothing tells which client this is. Its heartbeats are never long polls.
    pub fn is_anonymous(&self) -> bool {
        !self.has_name.load(Relaxed) && self.habit() == Habit::Stops
    }
    /// Whether the client may use the interval as its request timeout. librdkafka does, and
    /// applications can give it any name.
    pub fn may_time_out(&self) -> bool {
        matches!(self.habit(), Habit::GivesUp | Habit::Stops) && !self.is_anonymous()
    }
    /// Whether this is Sarama, or a client whose heartbeats Baton can hold.
    pub fn is_recognized(&self) -> bool {
        self.is_sarama.load(Relaxed) || self.habit() != Habit::Stops
    }
    /// Whether a rebalance may cost the client its last commit. If librdkafka is closed while one
    /// waits for `poll`, it leaves first and commits afterwards. Consumers often stop together, so
    /// the first one to leave must not tell all others at once.
    pub fn may_lose_last_commit(&self) -> bool {
        self.habit() == Habit::GivesUp
    }
    pub fn is_franz_go(&self) -> bool {
        self.habit() == Habit::Pauses
    }
    fn habit(&self) -> Habit {
        *locked(&self.habit)
    }

    /// Another request has arrived, or the client has closed the connection (`has_ended`), while it
    /// waits for the response to a heartbeat.
    pub fn interrupt(&self, has_ended: bool) {
        self.has_ended.store(has_ended, Relaxed);
        if !has_ended {
            self.note_overlap();
        }
        self.interrupted.send_replace(true);
    }
    /// Returns when the client has closed the connection, or wants to leave instead of joining.
    pub async fn abandoned(&self) {
        // The sender lives as long as `self`.
        let _ =
            self.interrupted.subscribe().wait_for(|is| *is && self.has_ended.load(Relaxed)).await;
    }
    /// The response is sent.
    pub fn resume(&self) {
        self.interrupted.send_replace(false);
    }
    /// Whether the client may have missed a response: this is its first heartbeat on the connection,
    /// or the last one has failed.
    ///
    /// When librdkafka gives up waiting for a heartbeat, it closes the connection and sends the
    /// same request again. That does not ask for the assignment, so the response has to repeat it.
    pub fn is_after_loss(&self) -> bool {
        !self.has_succeeded.load(Relaxed)
    }
    pub fn note_outcome(&self, has_succeeded: bool) {
        self.has_succeeded.store(has_succeeded, Relaxed);
    }
    /// Whether the last heartbeat was a long poll.
    pub fn was_held(&self) -> bool {
        self.was_held.load(Relaxed)
    }
    /// No heartbeat that is yet to be answered on this connection was sent before this time.
    pub fn opened(&self) -> Instant {
        locked(&self.opened).0
    }
    /// The current heartbeat is refused, so the next one is as new as on a new connection.
    pub fn reopen(&self) {
        *locked(&self.opened) = Opened::default();
    }

    /// The member has had a response. None: it has left.
    pub fn note(&self, group: &str, member: &MemberId, heard: Option<Instant>) {
        let (mut members, key) = (locked(&self.members), (group.into(), member.clone()));
        match heard {
            Some(at) => members.insert(key, at),
            None => members.remove(&key),
        };
    }
    /// The members that used the connection, with the time since they were heard.
    pub fn members(&self) -> Vec<(GroupId, MemberId, Duration)> {
        let members = locked(&self.members);
        members.iter().map(|((g, m), at)| (g.clone(), m.clone(), at.elapsed())).collect()
    }

    /// Whether the client is known to send requests while others are unanswered.
    pub fn is_pipelining(&self) -> bool {
        locked(&self.pipelining).is_proven()
    }
    /// Whether it is worth a short delay to find that out. True at most once.
    pub fn take_probe(&self) -> bool {
        self.habit() == Habit::GivesUp && !self.was_probed.swap(true, Relaxed)
    }
    /// A request has arrived before the previous one was answered.
    pub fn note_overlap(&self) {
        locked(&self.pipelining).note_overlap();
    }
    /// A request other than a heartbeat has arrived.
    pub fn note_request(&self, now: Instant) {
        locked(&self.pipelining).note_request(now);
    }
    pub fn note_transaction(&self) {
        self.has_transactions.store(true, Relaxed);
    }
    pub fn note_commit(&self, now: Instant) {
        let mut commits = locked(&self.commits);
        let before = commits.last.replace(now);
        if before.is_some_and(|at| now - at < Duration::from_millis(BUSY_INTERVAL_MS)) {
            commits.last_busy = Some(now);
        }
    }
    /// Whether the current commit has to renew its member's session.
    pub fn is_renewal_due(&self) -> bool {
        let last = locked(&self.commits).last_renewal;
        self.has_backlog.load(Relaxed) && last.is_none_or(|at| at.elapsed() >= RENEWAL_INTERVAL)
    }
    /// A commit has renewed the session of this member.
    pub fn note_renewal(&self, group: &str, member: &MemberId) {
        let now = Instant::now();
        locked(&self.commits).last_renewal = Some(now);
        locked(&self.members).entry((group.into(), member.clone())).and_modify(|at| *at = now);
    }
    /// Another request than a heartbeat is answered.
    pub fn note_response(&self, took: Duration) {
        if took > Duration::from_millis(SOON_MS) {
            self.is_behind.store(true, Relaxed);
        }
    }
    fn is_busy(&self) -> bool {
        locked(&self.commits).last_busy.is_some_and(|at| at.elapsed() < BUSY_FOR)
    }

    fn long_poll(&self, for_ms: Millis, now: Instant) -> Option<LongPoll> {
        let (habit, is_over) = (self.habit(), self.interrupted.subscribe());
        let harmless_ms = locked(&self.pipelining).longest_wait_ms(habit == Habit::GivesUp, now);
        let for_ms = for_ms.min(harmless_ms);
        let would_wait = habit == Habit::Stops || self.has_transactions.load(Relaxed);
        let is_possible = for_ms > 0 && !would_wait && !*is_over.borrow();
        is_possible.then_some(LongPoll { for_ms, is_over })
    }

    /// The long poll for the heartbeat of a member of the consumer protocol. A heartbeat that comes
    /// early has a reason, and is answered at once unless it `reports` the member's partitions.
    pub fn consumer_long_poll(
        &self,
        reports: bool,
        longest_ms: Millis,
        now: Instant,
    ) -> Option<LongPoll> {
        let is_behind = self.is_behind.swap(false, Relaxed);
        let last = (*locked(&self.last))?;
        let since_ms = (now - last.arrived).as_millis() as Millis;
        let is_hurried = self.is_hurried.swap(false, Relaxed);
        if !reports && !is_hurried && since_ms < last.told_ms * 4 / 5 {
            return None;
        }
        let for_ms = match self.habit() {
            Habit::GivesUp | Habit::Waits if is_behind => 0,
            Habit::GivesUp => shortened(last.told_ms),
            Habit::Waits => last.told_ms.saturating_sub(SOON_MS),
            Habit::Pauses | Habit::Stops => longest_ms,
        };
        self.long_poll(for_ms, now)
    }

    /// The interval for the response to a heartbeat that has arrived at `arrived` and could wait
    /// for `wait_ms`. `named_ms` is the interval that the coordinator names.
    pub fn next_interval(
        &self,
        wait_ms: Option<Millis>,
        has_news: bool,
        named_ms: Millis,
        longest_ms: Millis,
        arrived: Instant,
    ) -> Millis {
        let is_early = has_news || *self.interrupted.borrow();
        // If it ended early without a reason, the leader could not delay it.
        let was_long_poll = wait_ms.is_some() && is_early || has_waited(wait_ms, arrived);
        let next_ms = match (wait_ms, self.habit()) {
            // A client that is timing out would never hear of a longer interval.
            _ if self.may_time_out() => longest_ms.max(named_ms),
            // In proportion to an interval that was set for a slow network.
            (_, Habit::Waits) if self.is_busy() => named_ms.min(BUSY_INTERVAL_MS.max(named_ms / 4)),
            (None, Habit::Pauses) if self.is_busy() => named_ms.min(SOON_MS),
            (_, Habit::Pauses) if was_long_poll => AT_ONCE_MS,
            _ => named_ms,
        };
        *locked(&self.last) = Some(Last { arrived, told_ms: next_ms });
        next_ms
    }
}

/// The length of a long poll, so that its response arrives within the interval. 0 if the interval
/// is short.
fn shortened(interval_ms: Millis) -> Millis {
    interval_ms.saturating_sub((interval_ms / 10).clamp(200, 500))
}

/// Whether a long poll lasted for nearly its whole time.
fn has_waited(wait_ms: Option<Millis>, arrived: Instant) -> bool {
    wait_ms.is_some_and(|ms| arrived.elapsed() >= Duration::from_millis(ms * 4 / 5))
}

#[cfg(test)]
mod tests;
