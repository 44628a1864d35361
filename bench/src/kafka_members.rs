//! Members that use Kafka's consumer protocol (KIP-848) as its clients do: each has its own
//! connection, confirms a changed assignment at once, and otherwise sends a heartbeat at the interval
//! that the coordinator names.

use anyhow::{Context, Result, bail};
use baton_kafka::{
    codec::messages::{
        ApiVersionsRequest, ConsumerGroupHeartbeatRequest,
        ConsumerGroupHeartbeatRequestTopicPartitions as Partitions, ConsumerGroupHeartbeatResponse,
        DescribeGroupsRequest, FindCoordinatorRequest, FindCoordinatorResponse,
    },
    upstream::{Client, UpstreamConfig},
};
use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::{sync::watch, task::JoinSet, time::sleep};

/// The defaults of `retry.backoff.ms` and `retry.backoff.max.ms`.
const BACKOFF: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// The default of `max.poll.interval.ms`.
const REBALANCE_TIMEOUT_MS: i32 = 300_000;
const BALANCE_TIMEOUT: Duration = Duration::from_secs(60);

const UNKNOWN_MEMBER_ID: i16 = 25;
const FENCED_MEMBER_EPOCH: i16 = 110;

/// The members of a group that subscribes to one topic. They end when this is dropped.
pub struct KafkaMembers {
    group: Arc<Group>,
    tasks: JoinSet<()>,
}

/// How members send their heartbeats.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Pace {
    /// With the name of librdkafka, whose interval grows at rest.
    Held,
    /// With a name that Baton does not know.
    NotHeld,
}

struct Group {
    pace: Pace,
    bootstrap: Vec<String>,
    name: String,
    topic: String,
    accepted: AtomicU64,
    /// Members then send a heartbeat as soon as the last one is answered.
    saturated: watch::Sender<bool>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    members: Vec<Progress>,
    /// When the coordinator accepted the last join.
    last_join: Option<Instant>,
    killed_at: Option<Instant>,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    partitions: usize,
    last_accepted: Option<Instant>,
    recovery: Option<Recovery>,
}

/// The time until all members have their share of the partitions.
#[derive(Clone, Copy)]
pub struct Settled {
    /// Since the new members started.
    pub since_start: Duration,
    /// Since the coordinator accepted the last join.
    pub since_last_join: Duration,
}

/// The first heartbeat of a member that the next coordinator has accepted.
#[derive(Clone, Copy)]
pub struct Recovery {
    pub since_kill: Duration,
    /// Since the accepted heartbeat before.
    pub pause: Duration,
}

impl KafkaMembers {
    pub fn new(bootstrap: &[String], name: &str, topic: &str, pace: Pace) -> Self {
        let group = Group {
            pace,
            bootstrap: bootstrap.to_vec(),
            name: name.into(),
            topic: topic.into(),
            accepted: AtomicU64::new(0),
            saturated: watch::Sender::new(false),
            state: Mutex::default(),
        };
        Self { group: Arc::new(group), tasks: JoinSet::new() }
    }

    /// Adds members, and waits until all members have their share of the `partitions` of the topic.
    pub async fn join(&mut self, members: usize, partitions: usize) -> Result<Settled> {
        let began = Instant::now();
        for _ in 0..members {
            let mut state = self.group.state();
            let member = Member::new(self.group.clone(), state.members.len());
            state.members.push(Progress::default());
            self.tasks.spawn(member.run());
        }
        while !self.group.is_balanced(partitions) {
            if began.elapsed() > BALANCE_TIMEOUT {
                bail!("{} is not balanced after {BALANCE_TIMEOUT:?}", self.group.name);
            }
            sleep(Duration::from_millis(5)).await;
        }
        let last_join = self.group.state().last_join.unwrap_or(began);
        Ok(Settled { since_start: began.elapsed(), since_last_join: last_join.elapsed() })
    }

    /// All members send heartbeats as fast as they are answered. Returns how many were accepted
    /// within `time`.
    pub async fn saturate(&self, time: Duration) -> u64 {
        self.group.saturated.send_replace(true);
        let before = self.group.accepted.load(Relaxed);
        sleep(time).await;
        let accepted = self.group.accepted.load(Relaxed) - before;
        self.group.saturated.send_replace(false);
        accepted
    }

    /// Kafka's id of the broker that coordinates the group.
    pub async fn coordinator(&self) -> Result<i32> {
        Ok(self.group.find_coordinator().await?.node_id)
    }

    /// Kills the coordinator with `kill`, and waits until all members have recovered.
    pub async fn recover(&self, kill: impl FnOnce()) -> Result<Vec<Recovery>> {
        let killed_at = Instant::now();
        self.group.state().killed_at = Some(killed_at);
        kill();
        while killed_at.elapsed() < BALANCE_TIMEOUT {
            sleep(Duration::from_millis(50)).await;
            let state = self.group.state();
            if let Some(all) = state.members.iter().map(|m| m.recovery).collect() {
                return Ok(all);
            }
        }
        bail!("some members have no coordinator after {BALANCE_TIMEOUT:?}")
    }
}

impl Group {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether all have joined, all partitions are assigned, and no member has two more than another.
    fn is_balanced(&self, partitions: usize) -> bool {
        let state = self.state();
        let counts = || state.members.iter().map(|m| m.partitions);
        let (least, most) = (counts().min().unwrap_or(0), counts().max().unwrap_or(0));
        counts().sum::<usize>() == partitions
            && most <= least + 1
            && state.members.iter().all(|m| m.last_accepted.is_some())
    }

    async fn find_coordinator(&self) -> Result<FindCoordinatorResponse> {
        for address in &self.bootstrap {
            let Ok(mut client) = Client::connect(address, &UpstreamConfig::default()).await else {
                continue;
            };
            let find = FindCoordinatorRequest { key: self.name.clone(), ..Default::default() };
            let Ok(found) = client.request(&find, 3).await else { continue };
            if found.error_code != 0 {
                bail!("{address} names no coordinator: code {}", found.error_code);
            }
            return Ok(found);
        }
        bail!("no broker can be reached")
    }
}

struct Member {
    group: Arc<Group>,
    n: usize,
    /// The connection to the coordinator.
    client: Option<Client>,
    connected: Instant,
    has_pipelined: bool,
    epoch: i32,
    owned: Vec<Partitions>,
    /// The coordinator has not confirmed `owned` yet.
    is_changed: bool,
    /// The next heartbeat has all fields: it is a join, or the last response was lost.
    sends_all: bool,
}

impl Member {
    fn new(group: Arc<Group>, n: usize) -> Self {
        let owned = Vec::new();
        Self {
            group,
            n,
            client: None,
            connected: Instant::now(),
            has_pipelined: false,
            epoch: 0,
            owned,
            is_changed: true,
            sends_all: true,
        }
    }

    async fn run(mut self) {
        let mut saturated = self.group.saturated.subscribe();
        let mut backoff = BACKOFF;
        loop {
            match self.heartbeat().await {
                Ok(_) if self.is_changed => {}
                Ok(interval) => {
                    backoff = BACKOFF;
                    if !*saturated.borrow_and_update() {
                        tokio::select! { _ = sleep(interval) => {}, _ = saturated.changed() => {} }
                    }
                }
                Err(_) => {
                    (self.client, self.sends_all) = (None, true);
                    sleep(backoff).await;
                    backoff = (2 * backoff).min(BACKOFF_MAX);
                }
            }
        }
    }

    /// Sends a heartbeat. Returns the time until the next one.
    async fn heartbeat(&mut self) -> Result<Duration> {
        if self.client.is_none() {
            let found = self.group.find_coordinator().await?;
            let address = format!("{}:{}", found.host, found.port);
            let mut client = Client::connect(&address, &UpstreamConfig::default()).await?;
            let name = if self.group.pace == Pace::Held { "librdkafka" } else { "bench" };
            let name = ApiVersionsRequest {
                client_software_name: name.into(),
                client_software_version: "1".into(),
                ..Default::default()
            };
            client.request(&name, 3).await?;
            (self.client, self.connected) = (Some(client), Instant::now());
            self.has_pipelined = false;
        }
        let (request, sent) = (self.request(), Instant::now());
        let client = self.client.as_mut().context("the member is connected")?;
        // librdkafka shows that it allows two requests in flight when it reads its offsets.
        if !self.has_pipelined && self.owned.iter().any(|t| !t.partitions.is_empty()) {
            let nothing = DescribeGroupsRequest::default();
            client.pipeline(&[nothing.clone(), nothing], 5).await?;
            self.has_pipelined = true;
        }
        let response = client.request(&request, 1).await?;
        match response.error_code {
            0 => {}
            UNKNOWN_MEMBER_ID | FENCED_MEMBER_EPOCH => {
                self.epoch = 0;
                self.owned.clear();
                bail!("the member has to join again");
            }
            code => bail!("the coordinator answers with code {code}"),
        }
        let interval = Duration::from_millis(response.heartbeat_interval_ms as u64);
        let joined = self.epoch == 0;
        self.apply(response);
        self.report(joined);
        Ok(interval.saturating_sub(sent.elapsed()))
    }

    fn request(&self) -> ConsumerGroupHeartbeatRequest {
        let all = self.sends_all;
        ConsumerGroupHeartbeatRequest {
            group_id: self.group.name.clone(),
            member_id: format!("{}-{}", self.group.name, self.n),
            member_epoch: self.epoch,
            rebalance_timeout_ms: if all { REBALANCE_TIMEOUT_MS } else { -1 },
            subscribed_topic_names: all.then(|| vec![self.group.topic.clone()]),
            topic_partitions: (all || self.is_changed).then(|| self.owned.clone()),
            ..Default::default()
        }
    }

    fn apply(&mut self, response: ConsumerGroupHeartbeatResponse) {
        self.epoch = response.member_epoch;
        (self.is_changed, self.sends_all) = (false, false);
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter();
            let owned: Vec<_> = topics
                .map(|t| Partitions { topic_id: t.topic_id, partitions: t.partitions })
                .collect();
            self.is_changed = owned != self.owned;
            self.owned = owned;
        }
    }

    fn report(&self, joined: bool) {
        let now = Instant::now();
        self.group.accepted.fetch_add(1, Relaxed);
        let mut state = self.group.state();
        if joined {
            state.last_join = Some(now);
        }
        let killed_at = state.killed_at.filter(|at| *at < self.connected);
        let progress = &mut state.members[self.n];
        progress.partitions = self.owned.iter().map(|t| t.partitions.len()).sum();
        if let (Some(killed_at), None) = (killed_at, progress.recovery) {
            let pause = now - progress.last_accepted.unwrap_or(now);
            progress.recovery = Some(Recovery { since_kill: now - killed_at, pause });
        }
        progress.last_accepted = Some(now);
    }
}
