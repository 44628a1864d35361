//! A Kafka client: one connection, one request at a time, no lease.
//!
//! It uses its partitions until a response says otherwise. `consumer` implements the KIP-848
//! protocol, `classic` the older one with eager and cooperative rebalancing and static members
//! (KIP-345). Clients never read the state of the coordinator.
//!
//! The guarantee is weaker than for HTTP members: nobody else receives the partitions of a client
//! until the coordinator *removes* it. A removal after `attempt_started` ends the guarantee, even
//! if the client does not know of it yet.

mod application;
pub mod classic;
pub mod consumer;
pub mod streams;

use crate::plan::Ms;
use baton_coordinator::{command::*, types::ids::*};
use baton_testkit::Rng;
use std::collections::{BTreeMap, BTreeSet};

/// The protocol of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientProtocol {
    Consumer,
    /// Gives up all partitions before it joins.
    Eager,
    /// Keeps its partitions while it joins.
    Cooperative,
    /// Kafka Streams: the coordinator assigns tasks.
    Streams,
}

impl ClientProtocol {
    pub fn is_classic(self) -> bool {
        matches!(self, Self::Eager | Self::Cooperative)
    }
}

/// The phase of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientPhase {
    Join,
    /// Classic protocol: joined, and waiting for the assignment.
    Sync,
    Steady,
    Leaving,
    Gone,
}

/// One client process.
#[derive(Clone, Debug)]
pub struct KafkaClient {
    pub name: String,
    pub protocol: ClientProtocol,
    pub group: GroupId,
    pub id: MemberId,
    pub instance: Option<InstanceId>,
    pub phase: ClientPhase,
    /// Grows when the client rejoins without partitions. Responses to earlier attempts are ignored.
    pub attempt: u64,
    /// The start of the current attempt.
    pub attempt_started: Ms,
    /// The member epoch or generation, and the one of the last received assignment.
    pub epoch: Epoch,
    pub assigned_epoch: Epoch,
    pub owned: BTreeMap<Partition, u128>,
    pub target: BTreeMap<Partition, u128>,
    pub stop_at: Ms,
    /// The assignment has changed since `owned` was last equal to it.
    reconciling: bool,
    pub subscribed: BTreeSet<TopicName>,
    /// Classic protocol: the subscription of the last join.
    pub joined_topics: BTreeSet<TopicName>,
    pub regex: Option<String>,
    /// Consumer protocol: the next heartbeat contains all fields, because a response was lost or
    /// something changed.
    pub send_all_fields: bool,
    application: application::Application,
    /// Behaves as librdkafka instead of the Java client.
    pub is_librdkafka: bool,
    /// The last request has failed or timed out.
    pub is_after_loss: bool,
    /// It has closed its connection, and the gateway has not noticed yet.
    pub has_hung_up: bool,
    /// The time before it reconnects, which doubles with each timeout.
    pub backoff_ms: Ms,
    /// A static member that leaves temporarily.
    pub away: bool,
    /// A request to leave temporarily was sent. From then on another process may take over the
    /// instance id.
    pub away_sent: bool,
    pub session_ms: u64,
    pub rebalance_ms: u64,
    pub slow_pct: u64,
    pub slow_ms: u64,
    pub interval: Ms,
    /// How long the gateway may hold the responses to its heartbeats.
    pub wait_ms: u64,
    pub next_send: Ms,
    pub waiting: Option<(u64, Ms)>,
    pub committing: Option<(u64, Ms)>,
    pub requests_lost_until: Ms,
    pub responses_lost_until: Ms,
    pub paused: Ms,
    /// The client missed a generation and still uses partitions that this generation assigned to
    /// others.
    pub catching_up: bool,
    /// A static member whose join arrived after the generation in the response was created.
    pub joined_late: bool,
    /// The time at which the client leaves, or 0.
    pub leaves_at: Ms,
    /// Classic protocol: the time of the last response, and for the assigning member the list of
    /// members and the topics that it has assigned.
    pub last_response_at: Ms,
    pub members_to_assign: Vec<(MemberId, Option<InstanceId>, Vec<u8>)>,
    pub assigned_topics: Option<BTreeMap<TopicName, i32>>,
    /// The numbers of the last request sent and of the last one that arrived. An older request
    /// belongs to a closed connection.
    pub sent: u64,
    pub arrived: u64,
    pub streams: streams::StreamsClient,
}

/// The topics as clients see them: id and number of partitions.
pub type ClientTopics = BTreeMap<TopicName, (u128, i32)>;

impl KafkaClient {
    pub fn new(
        name: String,
        protocol: ClientProtocol,
        group: GroupId,
        id: MemberId,
        instance: Option<InstanceId>,
        subscribed: BTreeSet<TopicName>,
        now: Ms,
    ) -> KafkaClient {
        KafkaClient {
            name,
            protocol,
            group,
            id,
            instance,
            phase: ClientPhase::Join,
            attempt: 0,
            attempt_started: now,
            epoch: if protocol.is_classic() { -1 } else { 0 },
            assigned_epoch: -1,
            owned: BTreeMap::new(),
            target: BTreeMap::new(),
            stop_at: 0,
            reconciling: false,
            joined_topics: subscribed.clone(),
            subscribed,
            regex: None,
            send_all_fields: true,
            application: Default::default(),
            is_librdkafka: false,
            is_after_loss: false,
            has_hung_up: false,
            backoff_ms: 0,
            away: false,
            away_sent: false,
            session_ms: 6_000,
            rebalance_ms: 3_000,
            slow_pct: 0,
            slow_ms: 0,
            interval: 300,
            wait_ms: 0,
            next_send: now,
            waiting: None,
            committing: None,
            requests_lost_until: 0,
            responses_lost_until: 0,
            paused: 0,
            catching_up: false,
            joined_late: false,
            leaves_at: 0,
            last_response_at: now,
            members_to_assign: Vec::new(),
            assigned_topics: None,
            sent: 0,
            arrived: 0,
            streams: Default::default(),
        }
    }
    pub fn alive(&self) -> bool {
        self.phase != ClientPhase::Gone
    }
    pub fn classic(&self) -> bool {
        self.protocol.is_classic()
    }
    /// Gives up all partitions and starts a new attempt.
    pub fn start_over(&mut self, phase: ClientPhase, now: Ms) {
        self.owned.clear();
        self.target.clear();
        self.application = Default::default();
        self.members_to_assign.clear();
        self.assigned_topics = None;
        (self.epoch, self.assigned_epoch, self.waiting, self.send_all_fields) =
            (if self.classic() { -1 } else { 0 }, -1, None, true);
        (self.attempt, self.attempt_started, self.last_response_at) = (self.attempt + 1, now, now);
        self.phase = phase;
    }
    /// Gives up all partitions and leaves the group.
    pub fn leave(&mut self, away: bool, now: Ms) {
        self.owned.clear();
        self.target.clear();
        (self.phase, self.away, self.waiting, self.next_send) =
            (ClientPhase::Leaving, away, None, now);
    }
    /// Sets a new assignment. The client needs some time to stop partitions that are not in it, and
    /// takes new ones afterwards.
    fn set_assignment(&mut self, target: BTreeMap<Partition, u128>, now: Ms, r: &mut Rng) {
        (self.target, self.reconciling) = (target, true);
        self.stop_at = now;
        if !self.nothing_to_revoke() {
            self.stop_at += self.draw_delay(r);
        }
    }
    /// How long a callback or a look-up takes.
    fn draw_delay(&self, r: &mut Rng) -> Ms {
        if r.pct(self.slow_pct) { r.below(self.slow_ms) } else { 0 }
    }
    /// Closes the connection after a timeout, and backs off up to `reconnect.backoff.max.ms`.
    fn hang_up(&mut self, now: Ms) {
        let max_ms = if self.is_librdkafka { 10_000 } else { 1_000 };
        self.has_hung_up = self.backoff_ms == 0;
        self.backoff_ms = (2 * self.backoff_ms).clamp(100, max_ms);
        (self.next_send, self.is_after_loss) = (now + self.backoff_ms, true);
    }
    /// Whether the client still has to stop or start partitions. This is called on every tick, so
    /// it compares the maps only after a change.
    pub fn reconciling(&mut self) -> bool {
        self.reconciling = self.reconciling && self.owned != self.target;
        self.reconciling
    }
    fn nothing_to_revoke(&self) -> bool {
        self.owned.iter().all(|(p, id)| self.target.get(p) == Some(id))
    }
    /// The next request, if one is due.
    pub fn request(
        &mut self,
        now: Ms,
        r: &mut Rng,
        call: u64,
        topics: &ClientTopics,
    ) -> Option<Command> {
        if let Some((_, until)) = self.waiting {
            if now < until {
                return None;
            }
            (self.waiting, self.send_all_fields) = (None, true);
            if !self.classic() {
                self.hang_up(now);
                return None;
            }
            // After a sync without a response the client looks up its coordinator and joins again.
            if self.phase == ClientPhase::Sync {
                self.rejoin(now, r);
            }
        } else if now < self.next_send {
            return None;
        }
        let (command, timeout_ms) = match self.protocol {
            ClientProtocol::Consumer => (self.consumer_request(), 1_000),
            ClientProtocol::Streams => (self.streams_request(), 1_000),
            ClientProtocol::Eager | ClientProtocol::Cooperative => {
                self.classic_request(now, r, topics)?
            }
        };
        self.waiting = Some((call, now + timeout_ms + self.wait_ms));
        self.next_send = now + self.interval;
        if self.phase == ClientPhase::Leaving {
            // It does not wait for the response.
            self.phase = ClientPhase::Gone;
        }
        Some(command)
    }
    /// Handles the response to a request of `attempt`.
    pub fn handle_response(
        &mut self,
        now: Ms,
        r: &mut Rng,
        call: u64,
        attempt: u64,
        result: &Result<Response, GroupError>,
        topics: &ClientTopics,
    ) {
        if self.committing.is_some_and(|(c, _)| c == call) {
            self.committing = None;
            return;
        }
        let expected = self.waiting.is_some_and(|(w, _)| w == call);
        if attempt != self.attempt || !self.alive() || !expected {
            return; // It arrived on a closed connection.
        }
        (self.waiting, self.is_after_loss, self.backoff_ms) = (None, result.is_err(), 0);
        match (self.protocol, result) {
            (
                _,
                Err(
                    GroupError::Unavailable { .. }
                    | GroupError::Loading { .. }
                    | GroupError::Quarantined { .. },
                ),
            ) => (self.next_send, self.send_all_fields) = (now + 50 + r.below(100), true),
            (ClientProtocol::Consumer, _) => self.consumer_response(now, r, result, topics),
            (ClientProtocol::Streams, _) => self.streams_response(now, r, result),
            (ClientProtocol::Eager | ClientProtocol::Cooperative, _) => {
                self.classic_response(now, r, result, topics)
            }
        }
    }
    /// Runs everything that does not depend on a response. Returns true if a classic client's own
    /// session expired.
    pub fn tick(&mut self, now: Ms, r: &mut Rng) -> bool {
        if self.committing.is_some_and(|(_, until)| now >= until) {
            self.committing = None;
        }
        match self.protocol {
            ClientProtocol::Consumer | ClientProtocol::Streams => {
                if self.phase == ClientPhase::Steady {
                    self.apply_assignment(now, r);
                    self.follow_standbys(now);
                }
                false
            }
            ClientProtocol::Eager | ClientProtocol::Cooperative => self.classic_tick(now, r),
        }
    }
}
