//! Reads that prefer a node with a quorum, and tell how current their result is.

use super::{
    HttpClient, Method, Outgoing, Reply,
    failure::{ATTEMPT_TIMEOUT, Attempts},
    nodes::Address,
};
use crate::error::Error;
use baton_api_types::{META_REVISION_HEADER, OUTDATED_HEADER};
use futures_util::{StreamExt, stream::FuturesUnordered};
use hyper::HeaderMap;
use std::time::Duration;

/// How current the result of a read is.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Freshness {
    /// The node had no quorum, so it may have missed changes.
    pub is_outdated: bool,
    /// The revision of topics and settings that the node has read.
    pub meta_revision: Option<u64>,
}

impl Freshness {
    fn of(headers: &HeaderMap) -> Freshness {
        let revision = headers.get(META_REVISION_HEADER).and_then(|value| value.to_str().ok());
        Freshness {
            is_outdated: headers.contains_key(OUTDATED_HEADER),
            meta_revision: revision.and_then(|text| text.parse().ok()),
        }
    }
}

impl HttpClient {
    /// Sends a GET request, with the retries of [`call`](Self::call). If the response is outdated,
    /// asks the other addresses for a better one. An error can be outdated too: the node may not
    /// know that something exists.
    pub async fn read(&self, path: &str, limit: Duration) -> (Result<Reply, Error>, Freshness) {
        let limit = match self.wait_for_cluster(limit).await {
            Ok(left) => left,
            Err(error) => return (Err(error), Freshness::default()),
        };
        let request = Outgoing::new(Method::GET, path, None);
        let mut attempts = Attempts::new(self.selector().in_turn(), &request, limit);
        loop {
            let mut address = self.target();
            let response = self.exchange(&address, &request, attempts.time_limit()).await;
            let (mut result, mut freshness) = match response {
                Ok((reply, headers)) => (Ok(reply), Freshness::of(&headers)),
                Err(failure) => (Err(failure), Freshness::default()),
            };
            if freshness.is_outdated
                && let Some((other, reply, current)) = self.read_elsewhere(&address, &request).await
            {
                address = other;
                result = Ok(reply);
                freshness = current;
            }
            self.record_result(&address, &result);
            if let Some(result) = attempts.next(&address, result, true).await.transpose() {
                return (result, freshness);
            }
        }
    }

    /// Asks all other addresses at once, and returns the first result that is not outdated.
    async fn read_elsewhere(
        &self,
        outdated: &Address,
        request: &Outgoing,
    ) -> Option<(Address, Reply, Freshness)> {
        let others = self.selector().in_turn().into_iter().filter(|address| address != outdated);
        let ask = |address: Address| async move {
            let (reply, headers) = self.exchange(&address, request, ATTEMPT_TIMEOUT).await.ok()?;
            let freshness = Freshness::of(&headers);
            let is_better = !freshness.is_outdated && (reply.is_success() || reply.status == 404);
            is_better.then_some((address, reply, freshness))
        };
        let mut responses: FuturesUnordered<_> = others.map(ask).collect();
        loop {
            if let Some(better) = responses.next().await? {
                return Some(better);
            }
        }
    }
}
