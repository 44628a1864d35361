//! A Kafka consumer of the consumer protocol (KIP-848) that commits its position all the time.
//!
//! Like real clients, it takes time to apply an assignment, reports the last one that it has finished,
//! and reconnects with a back-off after a timeout.

use super::{GROUP, KafkaCluster, TOPIC, TOPIC_ID, upstream::Owner};
use baton_kafka::{codec::messages::*, groups::Heartbeats};
use madsim::{
    rand::{Rng, thread_rng},
    time::{Instant, sleep, timeout},
};
use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

const COORDINATOR_ERRORS: [i16; 3] = [14, 15, 16];
const STALE_MEMBER_EPOCH: i16 = 113;
/// A client that has no response after this time goes on with its next request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// A held heartbeat ends after this time, as if the client sent a commit.
pub const HELD_MAX: Duration = Duration::from_millis(1_800);

pub struct Member {
    cluster: Arc<KafkaCluster>,
    id: String,
    epoch: i32,
    /// The next offset of each partition. `None`: not read yet.
    owned: BTreeMap<i32, Option<i64>>,
    /// The newest assignment, which waits until the previous one is reported.
    next: Option<Vec<i32>>,
    /// When the running assign callback ends.
    applying_until: Option<Instant>,
    finished: Vec<i32>,
    backoff: Duration,
    /// The client's name in ApiVersions.
    client: &'static str,
    /// The next heartbeat has a report.
    changed: bool,
    next_heartbeat: Instant,
    heartbeats: Arc<Heartbeats>,
}

impl Member {
    pub fn new(cluster: Arc<KafkaCluster>, number: usize) -> Self {
        let client = ["kgo", "librdkafka", ""][number % 3];
        Self {
            cluster,
            id: format!("member-{number}"),
            epoch: 0,
            owned: BTreeMap::new(),
            next: None,
            applying_until: None,
            finished: Vec::new(),
            backoff: Duration::ZERO,
            client,
            changed: true,
            next_heartbeat: Instant::now(),
            heartbeats: connect(client),
        }
    }

    pub async fn run(mut self) {
        while !self.cluster.has_ended() {
            self.apply_assignment();
            if Instant::now() >= self.next_heartbeat {
                self.heartbeat().await;
            }
            let unread = self.owned.iter().find(|(_, offset)| offset.is_none());
            match unread.map(|(partition, _)| *partition) {
                Some(partition) => self.fetch(partition).await,
                None => self.commit().await,
            }
            let is_paused = self.cluster.has_faults() && thread_rng().gen_bool(0.002);
            let pause = if is_paused { 60_000 } else { 200 };
            sleep(Duration::from_millis(thread_rng().gen_range(1..pause))).await;
        }
    }

    async fn heartbeat(&mut self) {
        let joins = self.epoch == 0;
        let owned = TopicPartitions { topic_id: TOPIC_ID, partitions: self.finished.clone() };
        let topic_partitions = if joins { Vec::new() } else { vec![owned] };
        let request = ConsumerGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: if joins { 10_000 } else { -1 },
            subscribed_topic_names: joins.then(|| vec![TOPIC.into()]),
            topic_partitions: (joins || self.changed).then_some(topic_partitions),
            ..Default::default()
        };
        self.changed = true;
        let Some(response) = self.call(1, request).await else {
            self.backoff = (2 * self.backoff).clamp(Duration::from_millis(100), BACKOFF_MAX);
            (self.heartbeats, self.next_heartbeat) =
                (connect(self.client), Instant::now() + self.backoff);
            return;
        };
        self.backoff = Duration::ZERO;
        match response.error_code {
            0 => {}
            code if COORDINATOR_ERRORS.contains(&code) => return,
            _ => {
                // Fenced or removed: all partitions are lost.
                (self.epoch, self.next, self.applying_until) = (0, None, None);
                self.finished.clear();
                self.owned.clear();
                return;
            }
        }
        (self.epoch, self.changed) = (response.member_epoch, false);
        let interval = Duration::from_millis(response.heartbeat_interval_ms.max(1) as u64);
        self.next_heartbeat = Instant::now() + interval;
        if let Some(assignment) = response.assignment {
            let assigned = assignment.topic_partitions.into_iter().flat_map(|t| t.partitions);
            self.next = Some(assigned.collect());
            self.apply_assignment();
        }
    }

    fn apply_assignment(&mut self) {
        let now = Instant::now();
        if self.applying_until.take_if(|until| now >= *until).is_some() {
            self.finished = self.owned.keys().copied().collect();
            (self.changed, self.next_heartbeat) = (true, now + self.backoff);
        }
        let is_idle = self.applying_until.is_none() && !self.changed;
        if let Some(next) = self.next.take_if(|_| is_idle).filter(|next| *next != self.finished) {
            self.owned =
                next.into_iter().map(|p| (p, self.owned.get(&p).copied().flatten())).collect();
            self.applying_until =
                Some(now + Duration::from_millis(thread_rng().gen_range(0..3_000)));
        }
    }

    /// Reads the committed offset of a new partition.
    async fn fetch(&mut self, partition: i32) {
        let topic = OffsetFetchRequestTopics {
            name: TOPIC.into(),
            partition_indexes: vec![partition],
            ..Default::default()
        };
        let group = OffsetFetchRequestGroup {
            group_id: GROUP.into(),
            member_id: Some(self.id.clone()),
            member_epoch: self.epoch,
            topics: Some(vec![topic]),
        };
        let request = OffsetFetchRequest { groups: vec![group], ..Default::default() };
        let Some(response) = self.call(9, request).await else { return };
        let Some(group) = response.groups.first() else { return };
        if group.error_code != 0 {
            if !COORDINATOR_ERRORS.contains(&group.error_code) {
                self.next_heartbeat = Instant::now();
            }
            return;
        }
        let mut partitions = group.topics.iter().flat_map(|t| &t.partitions);
        let found = partitions.find(|p| p.partition_index == partition);
        let offset = found.map_or(-1, |p| p.committed_offset);
        self.cluster.upstream.group().record_read(partition, offset, self.owner());
        self.owned.insert(partition, Some(offset.max(0)));
    }

    /// Commits the next position of all partitions.
    async fn commit(&mut self) {
        if self.owned.is_empty() {
            return;
        }
        let metadata = Some(self.owner().to_metadata());
        let partitions = self.owned.iter_mut().filter_map(|(partition_index, offset)| {
            let offset = offset.as_mut()?;
            *offset += 1;
            Some(OffsetCommitRequestPartition {
                partition_index: *partition_index,
                committed_offset: *offset,
                committed_metadata: metadata.clone(),
                ..Default::default()
            })
        });
        let topic = OffsetCommitRequestTopic {
            name: TOPIC.into(),
            partitions: partitions.collect(),
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: GROUP.into(),
            member_id: self.id.clone(),
            generation_id_or_member_epoch: self.epoch,
            topics: vec![topic],
            ..Default::default()
        };
        let Some(response) = self.call(9, request).await else { return };
        let codes = response.topics.iter().flat_map(|t| &t.partitions).map(|p| p.error_code);
        match codes.max() {
            Some(0) => {
                let mut upstream = self.cluster.upstream.group();
                for (partition, offset) in self.owned.iter().filter_map(|(p, o)| Some((*p, (*o)?)))
                {
                    upstream.record_acknowledgement(partition, offset, self.owner());
                }
                self.cluster.record_progress(self.owned.keys().copied());
            }
            Some(STALE_MEMBER_EPOCH) => self.next_heartbeat = Instant::now(),
            _ => {}
        }
    }

    fn owner(&self) -> Owner {
        Owner { epoch: self.epoch, member: self.id.clone() }
    }

    async fn call<R>(&self, version: i16, request: R) -> Option<R::Response>
    where
        R: baton_kafka::codec::Request + Send + Sync + 'static,
        R::Response: Send + 'static,
    {
        self.heartbeats.resume();
        let mut response = pin!(self.cluster.call(self.heartbeats.clone(), version, request));
        if let Ok(response) = timeout(HELD_MAX, &mut response).await {
            return response;
        }
        self.heartbeats.interrupt(false);
        timeout(REQUEST_TIMEOUT - HELD_MAX, response).await.ok().flatten()
    }
}

fn connect(client: &str) -> Arc<Heartbeats> {
    let heartbeats = Arc::new(Heartbeats::default());
    heartbeats.set_client(client, "");
    heartbeats
}

type TopicPartitions = ConsumerGroupHeartbeatRequestTopicPartitions;
