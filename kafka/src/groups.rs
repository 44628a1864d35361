//! The interface between the listeners and the code that answers group requests.
//!
//! A listener reads a request, and calls [`GroupService::respond`] if its API is one of
//! [`GroupService::versions`]. As in Kafka, the requests of a connection are handled one after the
//! other: the next one is read when the future has returned the response. Only consecutive commits
//! are handled together. A future is dropped when its connection is closed. The response to a
//! heartbeat can be a long poll until the next request arrives, see [`Heartbeats`].

mod admin;
mod batches;
mod classic;
mod configs;
mod consumer;
mod describe;
mod forwarded;
mod http_workers;
mod lane;
mod lanes;
mod lock;
mod long_polls;
mod member_ids;
mod member_requests;
mod migration;
mod offset_delete;
mod offsets;
mod read_sizes;
mod report_order;
mod service;
mod share;
mod streams;
#[cfg(all(test, not(madsim)))]
pub(crate) mod tests;
mod topic_names;
mod unused;

pub use long_polls::Heartbeats;
pub(crate) use offsets::{failed_fetch, failed_group};
pub use read_sizes::{RESPONSE_FACTOR, is_read};
pub use service::NodeGroups;
pub(crate) use streams::topology_topics;

use crate::codec::{
    DecodeError, RequestHeader,
    messages::{
        CreateTopicsRequestCreatableTopic as CreatableTopic,
        ListGroupsResponseListedGroup as ListedGroup,
    },
};
use baton_node::ReadBudget;
use futures_util::{StreamExt, TryStreamExt, future::BoxFuture, stream};
use std::{
    collections::BTreeMap, future::Future, net::IpAddr, ops::RangeInclusive, pin::Pin, sync::Arc,
};

/// Answers the requests to groups. Implemented for a node of Baton, and by fakes in tests.
pub trait GroupService: Send + Sync + 'static {
    /// The APIs that [`respond`](Self::respond) answers, with their versions. Requests of other
    /// APIs and versions do not reach it. ApiVersions and FindCoordinator are answered by the
    /// listener.
    ///
    /// DescribeConfigs, AlterConfigs, IncrementalAlterConfigs and ListConfigResources are passed to
    /// `respond` only if all their resources are groups. If the list is empty, the upstream
    /// coordinates all groups.
    fn versions(&self) -> Vec<(i16, RangeInclusive<i16>)>;

    /// The id of the Baton node that coordinates the group. `None` if it is not known now: clients
    /// are told COORDINATOR_NOT_AVAILABLE and ask again.
    fn coordinator(&self, group: &str) -> Option<u64>;

    /// Returns the body of the response, without its header. An error closes the connection.
    fn respond(&self, request: GroupRequest) -> GroupFuture<'_>;

    /// Answers consecutive OffsetCommit requests at a node's listener, as if one after the other.
    fn respond_to_commits(&self, requests: Vec<GroupRequest>) -> CommitsFuture<'_> {
        Box::pin(stream::iter(requests).then(|request| self.respond(request)).try_collect())
    }

    /// The budget for the responses to reads. `None`: they are not limited.
    fn read_budget(&self) -> Option<&ReadBudget> {
        None
    }

    /// The estimated size of the response in bytes. 0 unless the request is a read.
    fn read_size<'a>(&'a self, _request: &'a GroupRequest) -> SizeFuture<'a> {
        Box::pin(std::future::ready(Ok(0)))
    }

    /// The client has closed the connection on which it has sent these heartbeats. `_broker` is
    /// as in [`GroupRequest`].
    fn connection_ended(&self, _heartbeats: &Heartbeats, _broker: Option<i32>) {}

    /// Whether the listener of a broker answers for groups that other nodes coordinate.
    fn forwards(&self) -> bool {
        false
    }

    /// The groups of all nodes. `None`: they cannot be listed now.
    fn all_groups(&self) -> ListFuture<'_> {
        Box::pin(std::future::ready(None))
    }

    /// The topics that a Kafka Streams application still needs.
    fn missing_topics(&self, _group: String) -> TopicsFuture<'_> {
        Box::pin(std::future::ready(MissingTopics::default()))
    }
}

/// The future of [`GroupService::respond`].
pub type GroupFuture<'a> = Pin<Box<dyn Future<Output = Result<Vec<u8>, DecodeError>> + Send + 'a>>;

/// The future of [`GroupService::respond_to_commits`].
pub type CommitsFuture<'a> = BoxFuture<'a, Result<Vec<Vec<u8>>, DecodeError>>;

/// The future of [`GroupService::read_size`].
pub type SizeFuture<'a> = Pin<Box<dyn Future<Output = Result<usize, DecodeError>> + Send + 'a>>;

/// The future of [`GroupService::all_groups`].
pub type ListFuture<'a> = Pin<Box<dyn Future<Output = Option<Vec<ListedGroup>>> + Send + 'a>>;

/// The future of [`GroupService::missing_topics`].
pub type TopicsFuture<'a> = Pin<Box<dyn Future<Output = MissingTopics> + Send + 'a>>;

/// Topics that a Kafka Streams application needs, and that Baton does not know.
#[derive(Default)]
pub struct MissingTopics {
    pub sources: Vec<String>,
    /// The listener creates them with the rights of the client.
    pub internal: Vec<CreatableTopic>,
}

/// A request to a group, as it arrived.
#[derive(Clone, Debug)]
pub struct GroupRequest {
    pub header: RequestHeader,
    /// The body. Read it with [`Message::decode`](crate::codec::Message::decode) and
    /// `header.version`.
    pub body: Vec<u8>,
    pub client_host: IpAddr,
    /// The name with which the client authenticated at the upstream, if it did.
    pub principal: Option<String>,
    /// The upstream broker whose listener received the request. `None`: the listener of the Baton
    /// node itself.
    pub broker: Option<i32>,
    /// For ListGroups at the listener of an upstream broker: the groups that it coordinates.
    pub upstream_groups: Vec<ListedGroup>,
    pub denied: Denied,
    /// The heartbeats of the connection.
    pub heartbeats: Arc<Heartbeats>,
}

/// Groups, transactional ids and topics that the client may not use, with Kafka's error codes.
#[derive(Clone, Debug, Default)]
pub struct Denied {
    /// Groups and transactional ids.
    pub names: BTreeMap<String, i16>,
    /// Topics by [`topic_key`].
    pub topics: BTreeMap<String, i16>,
}

/// The id of a topic if the request has ids, otherwise its name. No name contains a slash.
pub fn topic_key(id: u128, name: &str) -> String {
    if id == 0 { name.into() } else { format!("/{id:032x}") }
}

/// Leaves all groups to the upstream.
pub struct UpstreamGroups;

impl GroupService for UpstreamGroups {
    fn versions(&self) -> Vec<(i16, RangeInclusive<i16>)> {
        Vec::new()
    }
    fn coordinator(&self, _: &str) -> Option<u64> {
        None
    }
    fn respond(&self, _: GroupRequest) -> GroupFuture<'_> {
        unreachable!("it answers no API")
    }
}
