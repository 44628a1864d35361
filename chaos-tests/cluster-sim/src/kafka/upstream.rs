//! A small upstream cluster: one group, its lock and its offsets. It may carry out a commit long
//! after its connection is gone.

use super::consumers::Consumers;
use baton_kafka::{
    codec::{Message, RequestHeader, api, messages::*, write_response_header},
    error_codes::*,
    frames::{ConnectionError, FRAME_MAX, FrameReader, with_length},
};
use madsim::{
    rand::{Rng, thread_rng},
    time::{Instant, sleep},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncWriteExt, split},
    net::{TcpListener, TcpStream},
};

pub const ADDRESS: (&str, u16) = ("10.0.3.1", 9092);
/// How long the upstream keeps a member without a heartbeat.
const SESSION: Duration = Duration::from_secs(45);

/// A stored offset and the member that has committed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    pub offset: i64,
    pub writer: Owner,
}

/// A member of Baton in one epoch. A later owner of a partition has a higher epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Owner {
    pub epoch: i32,
    pub member: String,
}
impl Owner {
    /// The form in the metadata of a commit.
    pub fn to_metadata(&self) -> String {
        format!("{}:{}", self.epoch, self.member)
    }
    fn from_metadata(text: &str) -> Self {
        let (epoch, member) = text.split_once(':').unwrap_or_default();
        Self { epoch: epoch.parse().unwrap_or_default(), member: member.into() }
    }
    fn is_followed_by(&self, other: &Owner) -> bool {
        self.member != other.member && self.epoch < other.epoch
    }
}

#[derive(Default)]
pub struct UpstreamGroup {
    pub consumers: Consumers,
    lock: Option<(String, Instant)>,
    joins: u32,
    pub offsets: BTreeMap<i32, Stored>,
    /// The last member that has received the offset of a partition.
    readers: BTreeMap<i32, Owner>,
    /// The first broken rule.
    pub violation: Option<String>,
    pub commits: u64,
    /// Commits of earlier locks.
    pub refused: u64,
    /// Requests with the commits of several members.
    pub merged: u64,
    /// Each partition, offset and metadata that was ever stored.
    history: BTreeSet<(i32, i64, String)>,
}

impl UpstreamGroup {
    /// Takes the lock. With a member id, the lock only changes its subscription.
    fn join(&mut self, member_id: String) -> JoinGroupResponse {
        if !member_id.is_empty() {
            let (error_code, leader) = (self.check(&member_id, 1), member_id.clone());
            let joined = JoinGroupResponse { generation_id: 1, ..Default::default() };
            return JoinGroupResponse { error_code, leader, member_id, ..joined };
        }
        if self.consumers.has_members() {
            let error_code = INCONSISTENT_GROUP_PROTOCOL;
            return JoinGroupResponse { error_code, ..Default::default() };
        }
        self.joins += 1;
        let member_id = format!("lock-{}", self.joins);
        self.lock = Some((member_id.clone(), Instant::now()));
        JoinGroupResponse {
            generation_id: 1,
            leader: member_id.clone(),
            member_id,
            ..Default::default()
        }
    }

    /// Kafka's error code for a request in the name of this member.
    fn check(&mut self, member: &str, generation: i32) -> i16 {
        self.expire();
        let has_consumers = self.consumers.has_members();
        match &mut self.lock {
            None if self.consumers.has(member) => 0,
            None if member.is_empty() && !has_consumers => 0,
            None => UNKNOWN_MEMBER_ID,
            Some((lock, renewed)) if lock == member => {
                *renewed = Instant::now();
                if generation == 1 { 0 } else { ILLEGAL_GENERATION }
            }
            Some(_) if member.is_empty() => UNKNOWN_MEMBER_ID,
            Some(_) => FENCED_INSTANCE_ID,
        }
    }

    fn expire(&mut self) {
        self.lock.take_if(|(_, renewed)| renewed.elapsed() > SESSION);
    }

    /// Whether Baton has taken the group over.
    pub fn is_locked(&mut self) -> bool {
        self.expire();
        self.lock.is_some() && !self.consumers.has_members()
    }

    fn commit(&mut self, request: &OffsetCommitRequest) -> OffsetCommitResponse {
        let error_code = self.check(&request.member_id, request.generation_id_or_member_epoch);
        let partitions = request.topics.iter().flat_map(|t| &t.partitions);
        let writers: BTreeSet<_> = partitions.map(|p| &p.committed_metadata).collect();
        self.merged += u64::from(error_code == 0 && writers.len() > 1);
        let mut response = OffsetCommitResponse::default();
        for t in &request.topics {
            let mut partitions = Vec::new();
            for p in &t.partitions {
                let partition_index = p.partition_index;
                partitions.push(OffsetCommitResponsePartition { partition_index, error_code });
                let writer =
                    Owner::from_metadata(p.committed_metadata.as_deref().unwrap_or_default());
                match error_code {
                    0 => self.store(partition_index, p.committed_offset, writer),
                    _ => self.refused += 1,
                }
            }
            let name = t.name.clone();
            response.topics.push(OffsetCommitResponseTopic {
                name,
                partitions,
                ..Default::default()
            });
        }
        response
    }

    fn store(&mut self, partition: i32, offset: i64, writer: Owner) {
        self.commits += 1;
        if let Some(reader) = self.readers.get(&partition)
            && writer.is_followed_by(reader)
        {
            self.violation.get_or_insert(format!(
                "a commit of {writer:?} to partition {partition} takes effect after {reader:?} has \
                 read the offset"
            ));
        }
        self.history.insert((partition, offset, writer.to_metadata()));
        self.offsets.insert(partition, Stored { offset, writer });
    }

    /// A member was told that its commit has succeeded.
    pub fn record_acknowledgement(&mut self, partition: i32, offset: i64, writer: Owner) {
        if !self.history.contains(&(partition, offset, writer.to_metadata())) {
            self.violation.get_or_insert(format!(
                "offset {offset} of partition {partition} is acknowledged to {writer:?}, but not \
                 stored"
            ));
        }
    }

    /// A member has received the offset of a partition that it owns, -1 for none.
    pub fn record_read(&mut self, partition: i32, offset: i64, reader: Owner) {
        if let Some(stored) = self.offsets.get(&partition)
            && stored.writer.is_followed_by(&reader)
            && stored.offset != offset
        {
            self.violation.get_or_insert(format!(
                "{reader:?} has read offset {offset} of partition {partition}, then {stored:?} took \
                 effect"
            ));
        }
        self.readers.insert(partition, reader);
    }

    fn fetch(&self) -> OffsetFetchResponse {
        let partition = |(partition_index, stored): (&i32, &Stored)| OffsetFetchResponsePartition {
            partition_index: *partition_index,
            committed_offset: stored.offset,
            ..Default::default()
        };
        let partitions = self.offsets.iter().map(partition).collect();
        let topic = OffsetFetchResponseTopic { name: super::TOPIC.into(), partitions };
        OffsetFetchResponse { topics: vec![topic], ..Default::default() }
    }

    fn describe(&self, instance: Option<String>) -> DescribeGroupsResponse {
        let members =
            self.lock.iter().map(|(member_id, _)| DescribeGroupsResponseDescribedGroupMember {
                member_id: member_id.clone(),
                group_instance_id: instance.clone(),
                ..Default::default()
            });
        let members: Vec<_> = members.collect();
        let group = DescribeGroupsResponseDescribedGroup {
            group_state: if members.is_empty() { "Dead" } else { "Stable" }.into(),
            members,
            ..Default::default()
        };
        DescribeGroupsResponse { groups: vec![group], ..Default::default() }
    }
}

#[derive(Clone, Default)]
pub struct Upstream {
    group: Arc<Mutex<UpstreamGroup>>,
    /// The instance id of the lock.
    instance: Arc<Mutex<Option<String>>>,
    /// Responses are no longer lost or late.
    pub is_healthy: Arc<AtomicBool>,
}

impl Upstream {
    pub fn group(&self) -> MutexGuard<'_, UpstreamGroup> {
        self.group.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub async fn run(self) {
        let Ok(listener) = TcpListener::bind(ADDRESS).await else { return };
        while let Ok((stream, _)) = listener.accept().await {
            let upstream = self.clone();
            tokio::spawn(async move { drop(upstream.serve(stream).await) });
        }
    }

    async fn serve(&self, stream: TcpStream) -> Result<(), ConnectionError> {
        let (reader, mut writer) = split(stream);
        let mut reader = FrameReader::new(reader);
        loop {
            let frame = reader.frame(FRAME_MAX).await?;
            let key = i16::from_be_bytes([frame[0], frame[1]]);
            let (header, body) = RequestHeader::read(&frame, first_flexible(key))?;
            let (upstream, version, body) = (self.clone(), header.version, body.to_vec());
            // A task, because the upstream finishes what it has received.
            let response = tokio::spawn(async move {
                sleep(upstream.delay(key)).await;
                upstream.respond(key, version, &body)
            });
            let Ok(response) = response.await else { return Ok(()) };
            if !self.is_healthy.load(Relaxed) && thread_rng().gen_bool(0.02) {
                return Ok(()); // the response is lost
            }
            let response = response?;
            let frame = with_length(|out| {
                let (version, id) = (header.version, header.correlation_id);
                write_response_header(key, version, first_flexible(key), id, out);
                out.extend(response);
            });
            writer.write_all(&frame).await?;
            writer.flush().await?;
        }
    }

    /// Most requests are quick; some commits take longer than a rebalance.
    fn delay(&self, key: i16) -> Duration {
        let mut rng = thread_rng();
        let is_late = key == api::OFFSET_COMMIT && rng.gen_bool(0.05);
        let most = if is_late && !self.is_healthy.load(Relaxed) { 15_000 } else { 20 };
        Duration::from_millis(rng.gen_range(1..most))
    }

    fn respond(&self, key: i16, version: i16, body: &[u8]) -> Result<Vec<u8>, ConnectionError> {
        let (mut group, mut out) = (self.group(), Vec::new());
        let mut instance = self.instance.lock().unwrap_or_else(PoisonError::into_inner);
        match key {
            api::FIND_COORDINATOR => {
                let (host, port) = (ADDRESS.0.into(), ADDRESS.1.into());
                FindCoordinatorResponse { node_id: 1, host, port, ..Default::default() }
                    .encode(version, &mut out)
            }
            api::JOIN_GROUP => {
                let r = JoinGroupRequest::decode(body, version)?;
                *instance = r.group_instance_id;
                group.join(r.member_id).encode(version, &mut out)
            }
            api::SYNC_GROUP => {
                let r = SyncGroupRequest::decode(body, version)?;
                let error_code = group.check(&r.member_id, r.generation_id);
                SyncGroupResponse { error_code, ..Default::default() }.encode(version, &mut out)
            }
            api::HEARTBEAT => {
                let r = HeartbeatRequest::decode(body, version)?;
                let error_code = group.check(&r.member_id, r.generation_id);
                HeartbeatResponse { error_code, ..Default::default() }.encode(version, &mut out)
            }
            api::LEAVE_GROUP => {
                let r = LeaveGroupRequest::decode(body, version)?;
                if r.members.iter().any(|m| group.check(&m.member_id, 1) == 0) {
                    group.lock = None;
                }
                LeaveGroupResponse::default().encode(version, &mut out)
            }
            api::DESCRIBE_GROUPS => group.describe(instance.clone()).encode(version, &mut out),
            api::OFFSET_COMMIT => {
                let request = OffsetCommitRequest::decode(body, version)?;
                group.commit(&request).encode(version, &mut out)
            }
            api::API_VERSIONS => {
                let api_keys = vec![ApiVersionsResponseApiVersion {
                    api_key: api::CONSUMER_GROUP_DESCRIBE,
                    min_version: 0,
                    max_version: 1,
                }];
                ApiVersionsResponse { api_keys, ..Default::default() }.encode(version, &mut out)
            }
            api::CONSUMER_GROUP_HEARTBEAT => {
                let request = Message::decode(body, version)?;
                group.expire();
                let is_locked = group.lock.is_some();
                group.consumers.respond(&request, is_locked).encode(version, &mut out)
            }
            api::CONSUMER_GROUP_DESCRIBE => group.consumers.describe().encode(version, &mut out),
            api::OFFSET_FETCH => group.fetch().encode(version, &mut out),
            _ => return Err(ConnectionError::Refused(format!("unexpected request {key}"))),
        }
        Ok(out)
    }
}
