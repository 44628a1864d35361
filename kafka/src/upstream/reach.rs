//! Tells the node whether it reaches any broker, so that the cluster can mask a node that does not.
//!
//! The watcher's answers usually show it. Its failures come too late, because it gives one broker
//! after another several seconds.

use super::{client::UpstreamConfig, connections::Connections};
use crate::codec::messages::ApiVersionsRequest;
use baton_node::Node;
use futures_util::{StreamExt, stream::FuturesUnordered};
use std::time::{Duration, Instant};
use tokio::{sync::watch, time::timeout};

/// The watcher has an answer at least this often, unless it paces itself for a large cluster.
const QUIET: Duration = Duration::from_millis(2_500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the watcher ends. `answers` changes with each of its answers.
pub async fn report<T>(config: UpstreamConfig, node: Node, mut answers: watch::Receiver<T>) {
    let connections = Connections::new(config);
    let mut is_reached = true;
    loop {
        let pause = if is_reached { QUIET } else { RETRY_INTERVAL };
        let mut began = Instant::now();
        is_reached = match timeout(pause, answers.changed()).await {
            Ok(Ok(())) => true,
            Ok(Err(_)) => return,
            Err(_) if is_reached && probe(&connections, 1).await => true,
            Err(_) => {
                began = Instant::now();
                probe(&connections, usize::MAX).await
            }
        };
        match is_reached {
            true => node.note_upstream_answer(),
            false => node.note_upstream_silence(began.elapsed()),
        }
    }
}

/// Whether any of the `count` most promising brokers answers.
async fn probe(connections: &Connections, count: usize) -> bool {
    let (addresses, request) = (connections.addresses(), ApiVersionsRequest::default());
    let mut attempts = FuturesUnordered::new();
    for address in addresses.iter().take(count) {
        attempts.push(connections.request(address, &request, 0));
    }
    let any_answers = async {
        while let Some(result) = attempts.next().await {
            if result.is_ok() {
                return true;
            }
        }
        false
    };
    timeout(PROBE_TIMEOUT, any_answers).await.unwrap_or(false)
}
