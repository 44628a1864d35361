//! Requests about many groups, which must not cost a round trip for each of them.

use super::{
    lane::LaneError,
    lanes::{Lanes, UPSTREAM_TIMEOUT},
    lock::LockError,
};
use crate::{
    codec::{Request, messages::FindCoordinatorRequest},
    error_codes::NONE,
    upstream::first_success,
};
use futures_util::{Stream, StreamExt, stream};
use std::{collections::BTreeMap, ops::RangeInclusive};
use tokio::time::timeout;

/// How many groups of a request are handled at the same time. That leaves half of the connections
/// to a broker for commits.
const AT_ONCE: usize = 32;
/// The most groups in one request to the upstream.
const BATCH: usize = 250;
/// The first version of FindCoordinator with a list of groups, from Kafka 3.0.
const FIND_MANY: i16 = 4;

/// The results of `handle` for all items, in their order.
pub(super) fn concurrently<T, F: Future>(
    items: Vec<T>,
    handle: impl FnMut(T) -> F,
) -> impl Stream<Item = F::Output> {
    stream::iter(items).map(handle).buffered(AT_ONCE)
}

/// Some groups with the same coordinator, and its response. `None`: it does not support the request.
pub(super) type Batch<R> = (Vec<String>, Result<Option<R>, LaneError>);

impl Lanes {
    /// Asks each of the upstream's coordinators about its groups, with the newest version of
    /// `versions` that it supports.
    pub(super) async fn ask_coordinators<R: Request>(
        &self,
        groups: &[String],
        versions: RangeInclusive<i16>,
        build: fn(Vec<String>) -> R,
    ) -> Vec<Batch<R::Response>> {
        let chunks = |groups: &[String]| Vec::from_iter(groups.chunks(BATCH).map(<[_]>::to_vec));
        let found = concurrently(chunks(groups), |chunk| self.find_coordinators(chunk));
        let mut by_coordinator = BTreeMap::<Option<String>, Vec<String>>::new();
        for (group, coordinator) in found.concat().await {
            by_coordinator.entry(coordinator).or_default().push(group);
        }
        let mut batches = Vec::new();
        for (coordinator, groups) in by_coordinator {
            batches.extend(chunks(&groups).into_iter().map(|chunk| (coordinator.clone(), chunk)));
        }
        let ask = |(coordinator, groups): (Option<String>, Vec<String>)| {
            let (request, versions) = (build(groups.clone()), versions.clone());
            async move {
                let reason = "the upstream has not named the group's coordinator";
                let coordinator = coordinator.ok_or_else(|| LockError::Unavailable(reason.into()));
                (groups, self.ask_coordinator(async { coordinator }, &request, versions).await)
            }
        };
        concurrently(batches, ask).collect().await
    }

    /// The address of each group's coordinator, if the upstream names one in time.
    async fn find_coordinators(&self, groups: Vec<String>) -> Vec<(String, Option<String>)> {
        let found = timeout(UPSTREAM_TIMEOUT, self.find_all(&groups));
        let mut found = found.await.unwrap_or_default();
        groups.into_iter().map(|group| (group.clone(), found.remove(&group))).collect()
    }

    async fn find_all(&self, groups: &[String]) -> BTreeMap<String, String> {
        let upstream = &self.0.upstream;
        let find =
            &FindCoordinatorRequest { coordinator_keys: groups.into(), ..Default::default() };
        let ask = |address: String| async move {
            let connections = &upstream.connections;
            let versions = FIND_MANY..=FIND_MANY;
            match connections.newest_version::<FindCoordinatorRequest>(&address, versions).await? {
                Some(version) => connections.request(&address, find, version).await.map(Some),
                None => Ok(None),
            }
        };
        // The search for a single group also reports a missing right.
        if groups.len() > 1 {
            let Some(Ok(response)) = first_success(upstream.connections.addresses(), ask).await
            else {
                return BTreeMap::new();
            };
            if let Some(response) = response {
                let named = response.coordinators.into_iter().filter(|c| c.error_code == NONE);
                return named.map(|c| (c.key, format!("{}:{}", c.host, c.port))).collect();
            }
        }
        let find_one = |group: String| async move {
            let address = upstream.coordinator(&group).await.ok()?;
            Some((group, address))
        };
        let found: Vec<_> = concurrently(groups.to_vec(), find_one).collect().await;
        found.into_iter().flatten().collect()
    }
}
