//! Requests of members of streams groups (KIP-1071), and their responses.

use crate::types::{ids::*, state::ClientInfo, streams::*};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The field of the error for a topology that can never work. Kafka has a code of its own for it.
pub const INVALID_TOPOLOGY: &str = "topology";

/// Kafka's StreamsGroupHeartbeat. Absent fields are unchanged.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamsHeartbeat {
    pub version: i16,
    pub member: MemberId,
    /// 0 joins, -1 leaves, -2 leaves temporarily. Above 0: the member epoch.
    pub epoch: Epoch,
    pub instance_id: Option<InstanceId>,
    pub rack: Option<String>,
    /// -1 if unchanged.
    pub rebalance_timeout_ms: i32,
    pub client: ClientInfo,
    /// Only in a join.
    pub topology: Option<Topology>,
    /// The tasks that the member runs now. A request has all three lists or none.
    pub active: Option<BTreeSet<Partition>>,
    pub standby: Option<BTreeSet<Partition>>,
    pub warmup: Option<BTreeSet<Partition>>,
    pub process: Option<String>,
    pub endpoint: Option<Endpoint>,
    pub tags: Option<BTreeMap<String, String>>,
    pub offsets: Option<Vec<(Partition, i64)>>,
    pub end_offsets: Option<Vec<(Partition, i64)>>,
    /// The last `endpoint_epoch` that the member has received. -1: none.
    pub endpoint_epoch: i32,
    /// The whole application must stop.
    pub shutdown: bool,
}

/// The part of a response that only Streams members get.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct StreamsView {
    /// All tasks of the member. None if unchanged.
    pub tasks: Option<Tasks>,
    pub statuses: Vec<StreamsStatus>,
    /// Internal topics that have to be created, with their numbers of partitions.
    pub missing: BTreeMap<TopicName, InternalTopic>,
    pub offset_interval_ms: u64,
    pub recovery_lag: u64,
    pub endpoint_epoch: i32,
    /// None if unchanged.
    pub endpoints: Option<Vec<EndpointView>>,
    /// Set only while a [`StreamsGroupView`] travels between nodes, see `wire`.
    #[doc(hidden)]
    pub description: Option<Box<StreamsDescription>>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct Tasks {
    pub active: BTreeSet<Partition>,
    pub standby: BTreeSet<Partition>,
}

/// Something that an accepted heartbeat did not achieve, with Kafka's code.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct StreamsStatus {
    pub code: i8,
    pub detail: String,
    /// The topics that `detail` is about.
    pub topics: BTreeSet<TopicName>,
}

impl StreamsStatus {
    pub const STALE_TOPOLOGY: i8 = 0;
    pub const MISSING_SOURCE_TOPICS: i8 = 1;
    pub const INCORRECTLY_PARTITIONED_TOPICS: i8 = 2;
    pub const MISSING_INTERNAL_TOPICS: i8 = 3;
    pub const SHUTDOWN_APPLICATION: i8 = 4;
    pub const ASSIGNMENT_DELAYED: i8 = 5;
}

/// The partitions whose state can be queried at an endpoint.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct EndpointView {
    pub endpoint: Endpoint,
    pub active: BTreeMap<TopicName, BTreeSet<i32>>,
    pub standby: BTreeMap<TopicName, BTreeSet<i32>>,
}

/// The response to [`Command::DescribeStreams`](super::Command::DescribeStreams).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamsGroupView {
    pub description: StreamsDescription,
    /// What keeps the application from running.
    pub statuses: Vec<StreamsStatus>,
    /// Internal topics that have to be created, with their numbers of partitions.
    pub missing: BTreeMap<TopicName, InternalTopic>,
}

/// A streams group as Kafka's tools show it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct StreamsDescription {
    /// Kafka's name of the state.
    pub state: String,
    pub epoch: Epoch,
    pub target_epoch: Epoch,
    /// The numbers of partitions of internal topics are those that the topology needs now, or 0 if
    /// they are not known.
    pub topology: Topology,
    pub members: Vec<StreamsMemberView>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct StreamsMemberView {
    pub member: MemberId,
    pub epoch: Epoch,
    pub instance_id: Option<InstanceId>,
    pub rack: Option<String>,
    pub client: ClientInfo,
    pub metadata: StreamsMetadata,
    pub offsets: TaskOffsets,
    pub tasks: Tasks,
    pub target: Tasks,
}

impl StreamsHeartbeat {
    /// The same heartbeat without its report and its metadata.
    pub fn without_changes(&self) -> Self {
        Self {
            version: self.version,
            member: self.member.clone(),
            epoch: self.epoch,
            instance_id: self.instance_id.clone(),
            rebalance_timeout_ms: -1,
            client: self.client.clone(),
            endpoint_epoch: self.endpoint_epoch,
            ..Self::default()
        }
    }
}
