//! Queries about groups, and their results.

use crate::{
    messages::{
        offsets::{GroupLag, GroupTotal},
        status::ClusterStatus,
    },
    replica::changes::Position,
};
use baton_coordinator::{
    command::{GroupState, HistoryRecord},
    routes::Selection,
    types::ids::{GroupId, KeyName, Millis, TopicName},
};
use serde::{Deserialize, Serialize};

/// One group in a list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupInfo {
    pub group: GroupId,
    /// The group uses the classic protocol.
    pub classic: bool,
    /// `streams` for the group of a Kafka Streams application, or what the members of a classic group
    /// say, for example `consumer` or `connect`.
    pub protocol_type: Option<String>,
    pub state: GroupState,
    pub members: usize,
    pub revision: u64,
    /// From 0.
    pub shard: u16,
    /// This node leads the shard and serves requests. Not part of an answer to another node.
    #[serde(skip)]
    pub led: bool,
    /// The group has members that use one of Kafka's protocols.
    pub has_kafka_members: bool,
    /// The group includes at least the log entries of its shard up to this index.
    pub as_of_index: u64,
    /// Partitions of the subscribed topics. None: the subscriptions have an unknown format.
    pub partitions: Option<u64>,
    /// How many of them no member has.
    pub unowned: Option<u64>,
    /// Why the group needs attention, and for how many ms, if that is known.
    pub problem: Option<(String, Option<Millis>)>,
    /// The problem is that the group's shard has no quorum.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_quorum: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_keys: bool,
    /// The group's part of the state budget.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_bytes: Option<u64>,
}

/// An event for operators.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Event {
    /// A group has a new history record.
    Recorded {
        group: GroupId,
        record: HistoryRecord,
    },
    /// A group changed, or needs attention now. Comes before the records of the same change.
    Group(Box<GroupInfo>),
    GroupDeleted(GroupId),
    #[serde(skip)]
    Cluster(Box<ClusterStatus>),
    /// The reader has missed changes. It continues with the next one.
    Reset,
    /// Nothing has happened for 15 s, or the group cannot be read yet.
    Idle,
}

/// A question about one shard.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ShardQuery {
    /// Asks for all groups, or for one.
    Groups {
        group: Option<GroupId>,
        only_problems: bool,
    },
    /// Asks for the events after a position, or only for the present position.
    Events {
        after: Option<Position>,
        group: Option<GroupId>,
    },
    Keys(KeySearch),
    Page(GroupPage),
    /// Asks for the estimated size of a read.
    Size(GroupId, GroupRead),
}

/// Asks for the first groups that match, in the order of their ids.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GroupPage {
    /// Only groups after this id.
    pub after: Option<GroupId>,
    /// Only groups with one of these prefixes.
    pub prefixes: Vec<String>,
    pub state: Option<GroupState>,
    pub classic: Option<bool>,
    pub limit: usize,
}

/// What a read returns of a group.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum GroupRead {
    /// Its members and partitions, or a view of them such as the routes.
    Partitions,
    Offsets,
    History,
}

/// Asks for the keys that contain a text, ignoring ASCII case.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeySearch {
    pub text: String,
    /// Only groups with one of these prefixes. Empty: all groups.
    pub group_prefixes: Vec<String>,
    pub limit: usize,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct FoundKeys {
    /// The shortest names first, and so exact matches before all others.
    pub keys: Vec<(KeyName, GroupId)>,
    /// The limit was exceeded, or a shard could not be read.
    pub has_more: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ShardAnswer {
    Groups(Vec<GroupInfo>),
    Events(ShardEvents),
    Keys(FoundKeys),
    Size(usize),
}

impl ShardAnswer {
    pub fn into_groups(self) -> Vec<GroupInfo> {
        match self {
            ShardAnswer::Groups(groups) => groups,
            ShardAnswer::Events(_) | ShardAnswer::Keys(_) | ShardAnswer::Size(_) => Vec::new(),
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ShardEvents {
    /// Each with the position of a reader that has received it.
    pub events: Vec<(Position, Event)>,
    /// Everything up to this position is reported.
    pub end: Position,
    pub has_more: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RoutesQuery {
    pub group: GroupId,
    pub selection: Selection,
    /// The revision that the caller has. If this node has not served it lately, it lists all routes.
    pub since: Option<u64>,
    /// How long to wait for a change after `since`.
    pub wait_ms: Millis,
    /// Routes that would count towards the read budget are not returned.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_if_small: bool,
}

/// A question to the leader of groups.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum LagQuery {
    Group(GroupId),
    /// All Kafka groups that the node leads. With a topic: the groups of any kind that use it, and
    /// their lag in this topic.
    Totals(Option<TopicName>),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum LagAnswer {
    /// None: Baton stores the group's offsets.
    Group(Option<GroupLag>),
    Totals(Vec<GroupTotal>),
}
