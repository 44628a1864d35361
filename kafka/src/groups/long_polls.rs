//! Long polls: how long the response to a heartbeat may wait for news.
//!
//! Kafka's protocols have no long polls, but every client waits for the response to its heartbeat.
//! The coordinator delays it until there is news, so that a member learns of a change at once and
//! not with its next heartbeat. No client may give up while it waits, and none of its calls may be
//! delayed: [`Heartbeats`] knows what the client of a connection does, and what it was told.

mod classic;
mod departures;
mod impatient;
mod pipelining;

pub use departures::Departures;
pub use impatient::ImpatientMembers;

use pipelining::Pipelining;

use super::{
    lane::LaneError,
    service::{Caller, NodeGroups, REQUEST_TIMEOUT, request},
};
use baton_coordinator::{
    command::classic::{ClassicCommand, ClassicHeartbeat},
    command::{Command, Response, StreamsStatus},
    types::{
        ids::{GroupId, MemberId, Millis},
        setting::Setting,
        topics::Metadata,
    },
};
use baton_node::{LongPoll, RequestError};
use std::{
    collections::BTreeMap,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::sync::watch;

/// The longest interval between the heartbeats of a member with long polls, as Kafka's default.
const LONGEST_INTERVAL_MS: Millis = 5_000;
/// The interval of librdkafka grows by this much with each heartbeat. No long poll covers the
/// time that is added, so news can wait that much longer.
const GROWTH_MS: Millis = 250;
/// It grows only after this time without news and commits, because one change often follows another.
const CALM_AFTER: Duration = Duration::from_secs(30);
/// A delay that does not matter to a client.
const SOON_MS: Millis = 100;
/// The interval of a client that counts it from the response.
const AT_ONCE_MS: Millis = 20;
/// The interval of a Streams member with long polls. After a commit, news waits this long at most.
const STREAMS_INTERVAL_MS: Millis = 1_000;
/// A member that commits twice within this time hardly ever has a long poll. It learns of a change
/// with its next heartbeat, so this is its interval.
const BUSY_INTERVAL_MS: Millis = 250;
/// It keeps that interval for a while, because Java's client logs each change.
const BUSY_FOR: Duration = Duration::from_secs(10);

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
    /// Another request has arrived, or the connection has ended: long polls end at once.
    interrupted: watch::Sender<bool>,
    has_ended: AtomicBool,
    /// The next heartbeat may have waited behind a slow request already.
    is_behind: AtomicBool,
    /// The connection commits in transactions. franz-go then sends a heartbeat before it ends each
    /// transaction, and waits for the response.
    has_transactions: AtomicBool,
    /// The last assignment sent on this connection was not empty.
    has_partitions: AtomicBool,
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
    /// When the last one arrived whose long poll did not run to its end.
    calm_since: Instant,
}

/// The commits on a connection.
#[derive(Debug, Default)]
struct Commits {
    last: Option<Instant>,
    /// When one came soon after another.
    last_busy: Option<Instant>,
}

/// The longest interval between the heartbeats of a member with long polls. An interval that is set
/// for the group counts.
fn longest_interval_ms(group: &GroupId, is_streams: bool, metadata: &Metadata) -> Millis {
    let config = metadata.config_of(group);
    match is_streams {
        true if metadata.sets(group, Setting::StreamsHeartbeatInterval) => {
            config.streams.heartbeat_interval_ms
        }
        true => STREAMS_INTERVAL_MS,
        false if metadata.sets(group, Setting::HeartbeatInterval) => config.heartbeat_interval_ms,
        false => LONGEST_INTERVAL_MS.min(config.session_timeout_ms / 3),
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
    }
    /// Whether nothing tells which client this is. Its heartbeats are never long polls.
    pub fn is_anonymous(&self) -> bool {
        !self.has_name.load(Relaxed) && self.habit() == Habit::Stops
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
    /// The response is sent.
    pub fn resume(&self) {
        self.interrupted.send_replace(false);
    }
    /// Whether a member of the consumer protocol has had a response on this connection.
    ///
    /// When librdkafka gives up waiting for a heartbeat, it closes the connection and sends the
    /// same request again. That does not ask for the assignment, and the coordinator repeats none
    /// that has not changed. So the first response on a connection has it.
    pub fn have_begun(&self) -> bool {
        locked(&self.last).is_some()
    }
    pub fn note_assignment(&self, has_partitions: bool) {
        self.has_partitions.store(has_partitions, Relaxed);
    }
    /// Whether the client may be about to consume partitions although it reports none.
    ///
    /// librdkafka reports no partitions while it looks up the topics of its first assignment, and
    /// applies that assignment afterwards. Its empty report only counts after an empty assignment.
    pub fn may_start_partitions(&self) -> bool {
        self.habit() == Habit::GivesUp && self.has_partitions.load(Relaxed)
    }
    /// Whether the client has closed the connection.
    pub fn have_ended(&self) -> bool {
        self.has_ended.load(Relaxed)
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
        if !reports && since_ms < last.told_ms * 4 / 5 {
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
        let mut last = locked(&self.last);
        let told_ms = last.map_or(named_ms, |last| last.told_ms);
        // If it ended early without a reason, the leader could not delay it.
        let was_long_poll = wait_ms.is_some() && is_early || has_waited(wait_ms, arrived);
        let calm_since =
            last.filter(|_| was_long_poll && !is_early).map_or(arrived, |l| l.calm_since);
        let next_ms = match (wait_ms, self.habit()) {
            // In proportion to an interval that was set for a slow network.
            (_, Habit::GivesUp | Habit::Waits) if self.is_busy() => {
                named_ms.min(BUSY_INTERVAL_MS.max(named_ms / 4))
            }
            (None, Habit::Pauses) if self.is_busy() => named_ms.min(SOON_MS),
            (_, Habit::Pauses) if was_long_poll => AT_ONCE_MS,
            (_, Habit::GivesUp) if arrived - calm_since >= CALM_AFTER && self.is_pipelining() => {
                (told_ms + GROWTH_MS).min(longest_ms)
            }
            // Not less after an early response: the next one may wait a second behind a commit.
            _ => named_ms,
        };
        *last = Some(Last { arrived, told_ms: next_ms, calm_since });
        next_ms
    }
}

/// The length of a long poll, so that its response arrives within the interval. 0 if the interval
/// is short: a member that waits for partitions asks often.
fn shortened(interval_ms: Millis) -> Millis {
    interval_ms.saturating_sub((interval_ms / 10).clamp(200, 500))
}

/// Whether a long poll lasted for nearly its whole time.
fn has_waited(wait_ms: Option<Millis>, arrived: Instant) -> bool {
    wait_ms.is_some_and(|ms| arrived.elapsed() >= Duration::from_millis(ms * 4 / 5))
}

impl NodeGroups {
    /// Sends the heartbeat of a member of the consumer protocol or of a streams group, as a long
    /// poll if that is possible.
    pub(super) async fn consumer_heartbeat(
        &self,
        caller: &Caller,
        group: &str,
        command: Command,
    ) -> Result<Result<Response, RequestError>, LaneError> {
        let (epoch, is_streams, reports) = match &command {
            Command::ConsumerGroupHeartbeat(h) => (h.epoch, false, h.owned.is_some()),
            Command::StreamsHeartbeat(h) => (h.epoch, true, h.active.is_some()),
            _ => return Ok(self.request(group, command).await),
        };
        let arrived = Instant::now();
        let (id, metadata) = (GroupId::from(group), self.node.metadata());
        let longest_ms = longest_interval_ms(&id, is_streams, &metadata);
        let may_long_poll = metadata.config_of(&id).heartbeat_hold.is_on();
        let long_poll = match epoch > 0 && may_long_poll {
            true => caller.heartbeats.consumer_long_poll(reports, longest_ms, arrived),
            false => None,
        };
        let wait_ms = long_poll.as_ref().map(|long_poll| long_poll.for_ms);
        let mut result = match epoch {
            0 => self.lanes.join(group, command).await?,
            1.. if self.node.is_led_elsewhere(&id) => return Err(LaneError::NotLeader),
            _ => self.send_heartbeat(caller, group, command, long_poll).await,
        };
        let heard = (epoch >= 0).then(Instant::now);
        if let Ok(Response::ConsumerGroupHeartbeat(view)) = &mut result {
            caller.heartbeats.note(group, &view.member, heard);
        }
        if let Ok(Response::ConsumerGroupHeartbeat(view)) = &mut result
            && epoch >= 0
        {
            // In a large group most members get only a new epoch, when their wait ends.
            let known_epoch = if has_waited(wait_ms, arrived) { view.epoch } else { epoch };
            let (has_news, mut named_ms) = (view.has_news(known_epoch), view.heartbeat_interval_ms);
            // A client that lacks a source topic ends after two intervals, so it keeps the long one.
            if let Some(streams) = &view.streams
                && caller.heartbeats.habit() == Habit::Waits
            {
                named_ms = match &streams.statuses[..] {
                    [] => named_ms.min(longest_ms),
                    // The client logs this status with each response, and long-polls meanwhile.
                    [only] if only.code == StreamsStatus::ASSIGNMENT_DELAYED && may_long_poll => {
                        STREAMS_INTERVAL_MS.min(longest_ms)
                    }
                    _ => named_ms,
                };
            }
            // librdkafka gives up on a heartbeat after one interval. The next one may wait for
            // longer behind the first commit of the group.
            if caller.heartbeats.habit() == Habit::GivesUp
                && caller.heartbeats.is_pipelining()
                && self.lanes.find(group).is_some_and(|lane| lane.awaits_first_lock())
            {
                named_ms = named_ms.max(longest_ms);
            }
            view.heartbeat_interval_ms =
                caller.heartbeats.next_interval(wait_ms, has_news, named_ms, longest_ms, arrived);
        }
        Ok(result)
    }

    /// Sends the heartbeat of a classic member, as a long poll if that is possible.
    pub(super) async fn classic_heartbeat(
        &self,
        caller: &Caller,
        group: &str,
        h: ClassicHeartbeat,
    ) -> Result<Response, RequestError> {
        let member = (GroupId::from(group), h.member.clone());
        let is_on = self.node.metadata().config_of(&member.0).heartbeat_hold.is_on();
        let session_ms =
            self.node.read_group(&member.0, |g| classic::session_if_it_leaves(g, &h.member));
        let session_ms = session_ms.flatten().filter(|_| is_on);
        let long_poll = session_ms
            .and_then(|ms| caller.heartbeats.classic_long_poll(&member, ms, Instant::now()));
        let command = Command::Classic(ClassicCommand::Heartbeat(h));
        let result = self.send_heartbeat(caller, group, command, long_poll).await;
        caller.heartbeats.note(group, &member.1, Some(Instant::now()));
        result
    }

    /// Sends any heartbeat, as a long poll if the client waits for the response.
    async fn send_heartbeat(
        &self,
        caller: &Caller,
        group: &str,
        command: Command,
        long_poll: Option<LongPoll>,
    ) -> Result<Response, RequestError> {
        let member = command.heartbeat_member().cloned().unwrap_or_default();
        let may_wait = |_: &LongPoll| !self.impatient_members.contains(&member, Instant::now());
        let Some(long_poll) = long_poll.filter(may_wait) else {
            return self.request(group, command).await;
        };
        let (arrived, wait_ms) = (Instant::now(), Some(long_poll.for_ms));
        let request = request(group.into(), command);
        let response =
            self.node.request_long_poll(request, REQUEST_TIMEOUT, long_poll.clone()).await;
        if matches!(response, Err(RequestError::Unavailable { .. })) {
            self.departures.wait_for_turn(group, arrived, long_poll).await;
        }
        if caller.heartbeats.have_ended() {
            self.impatient_members.add(&member, Instant::now());
        } else if has_waited(wait_ms, arrived) {
            self.impatient_members.remove(&member);
            // A client answers an assignment or an error at once in any case.
            let has_news = match &response {
                Ok(Response::ConsumerGroupHeartbeat(view)) => view.has_news(view.epoch),
                other => other.is_err(),
            };
            if !has_news {
                locked(&caller.heartbeats.pipelining).note_full_wait(Instant::now());
            }
        }
        response
    }
}

#[cfg(test)]
mod tests;
