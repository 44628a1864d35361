//! Reads committed offsets and end offsets in batches, to show the lag of groups.
//!
//! The committed offsets come from the upstream and not from the commits that pass through Baton:
//! only the upstream knows which transactions have been committed. No lock is needed, because no
//! member sees these values (`safety.md` 31).

mod committed;
mod ends;

use super::Connections;
use crate::{codec::Request, gateway::Gateway};
use baton_coordinator::types::ids::TopicName;
use baton_node::{OffsetSource, TopicOffsets, WantedOffsets};
use futures_util::future::BoxFuture;
use std::{collections::BTreeSet, ops::RangeInclusive, sync::Arc, time::Duration};
use tokio::time::timeout;

/// The upstream as a source of offsets.
pub struct UpstreamOffsets {
    gateway: Arc<Gateway>,
    /// Not those of the groups, so that no commit waits for these reads.
    connections: Connections,
}

impl UpstreamOffsets {
    pub fn new(gateway: Arc<Gateway>) -> Arc<Self> {
        let connections = Connections::new(gateway.config.upstream.clone());
        Arc::new(Self { gateway, connections })
    }
}

impl OffsetSource for UpstreamOffsets {
    fn read_groups(
        &self,
        groups: Vec<WantedOffsets>,
        limit: Duration,
    ) -> BoxFuture<'_, Vec<Result<Vec<TopicOffsets>, String>>> {
        Box::pin(async move {
            let brokers = Brokers { connections: &self.connections, limit };
            let names: Vec<&str> = groups.iter().map(|g| g.group.as_str()).collect();
            let mut committed = committed::read(brokers, &names).await;
            // After the commits, so that no committed offset is newer than its end offset.
            let mut topics = BTreeSet::new();
            for group in &groups {
                if let Some(Ok(commits)) = committed.get(group.group.as_str()) {
                    topics.extend(group.topics.iter().chain(commits.keys()).cloned());
                }
            }
            let ends = ends::read(brokers, &self.gateway.upstream(), topics).await;
            let join = |group: &WantedOffsets| {
                let commits = committed.remove(group.group.as_str());
                let commits = commits.ok_or("the upstream's response omits the group")??;
                let topics: BTreeSet<_> = group.topics.iter().chain(commits.keys()).collect();
                let mut topics: Vec<_> = topics.into_iter().map(|t| ends[t].clone()).collect();
                for topic in &mut topics {
                    let Some(commits) = commits.get(&topic.topic) else { continue };
                    for p in &mut topic.partitions {
                        p.committed = commits.get(&p.partition).copied();
                    }
                }
                Ok(topics)
            };
            groups.iter().map(join).collect()
        })
    }

    fn read_topic(&self, topic: TopicName, limit: Duration) -> BoxFuture<'_, TopicOffsets> {
        Box::pin(async move {
            let brokers = Brokers { connections: &self.connections, limit };
            let ends = ends::read(brokers, &self.gateway.upstream(), [topic.clone()].into()).await;
            ends[&topic].clone()
        })
    }
}

/// The brokers, with a time limit for each request. Errors are texts for users.
#[derive(Clone, Copy)]
struct Brokers<'a> {
    connections: &'a Connections,
    limit: Duration,
}

impl Brokers<'_> {
    /// The newest of these versions that the broker supports, or else the oldest.
    async fn version<R: Request>(
        self,
        address: &str,
        versions: RangeInclusive<i16>,
    ) -> Result<i16, String> {
        let oldest = *versions.start();
        let newest = self.connections.newest_version::<R>(address, versions);
        Ok(self.in_time(address, newest).await?.unwrap_or(oldest))
    }

    async fn ask<R: Request>(
        self,
        address: &str,
        request: &R,
        version: i16,
    ) -> Result<R::Response, String> {
        self.in_time(address, self.connections.request(address, request, version)).await
    }

    async fn in_time<T>(
        self,
        address: &str,
        answer: impl Future<Output = Result<T, super::RequestFailure>>,
    ) -> Result<T, String> {
        match timeout(self.limit, answer).await {
            Ok(answer) => answer.map_err(|e| format!("the upstream is unreachable ({e})")),
            Err(_) => Err(format!("the upstream is unreachable ({address} does not answer)")),
        }
    }
}
