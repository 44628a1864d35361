//! Measures the node's link to the brokers, so that the cluster can mask a node that reaches none.
//!
//! The watcher's quick answers usually show that the link works. Its failures come too late, because
//! it gives one broker after another several seconds. So probes take over when it is quiet.

use super::client::{Client, UpstreamConfig};
use crate::{codec::messages::ApiVersionsRequest, frames::ConnectionError};
use baton_node::{Node, QUICK_UPSTREAM_ANSWER};
use futures_util::{StreamExt, stream::FuturesUnordered};
use std::{io::ErrorKind, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

/// The watcher has an answer at least this often, unless it paces itself for a large cluster.
const QUIET: Duration = Duration::from_millis(2_500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Three failures break the link. They span more than [`QUIET`], so an outage of Kafka that breaks
/// one node's link is noticed by all nodes.
const RETRY_INTERVAL: Duration = Duration::from_millis(1_500);

#[derive(Debug, PartialEq)]
enum Outcome {
    /// A broker has answered a request in this time.
    Answered(Duration),
    /// None has answered, but one has accepted the connection and closed it.
    Closed,
    Silent,
}

/// Runs until the watcher ends. `answers` changes to the duration of each of its quick answers.
pub async fn report(config: UpstreamConfig, node: Node, mut answers: watch::Receiver<Duration>) {
    let mut has_answered = false;
    let mut is_failing = false;
    let mut pause = QUIET;
    loop {
        let mut outcome = match timeout(pause, answers.changed()).await {
            Ok(Ok(())) => Outcome::Answered(*answers.borrow_and_update()),
            Ok(Err(_)) => return,
            Err(_) if is_failing => Outcome::Silent,
            // This spares the other brokers a connection.
            Err(_) => probe(&config, 1, QUICK_UPSTREAM_ANSWER).await,
        };
        let began = Instant::now();
        if !matches!(outcome, Outcome::Answered(_)) {
            outcome = probe(&config, usize::MAX, PROBE_TIMEOUT).await;
        }
        match outcome {
            Outcome::Answered(took) => {
                has_answered = true;
                node.note_upstream_answer(took);
            }
            // The broker is at its connection limit, which says nothing about the link. If no broker
            // has ever answered, this node's settings are wrong.
            Outcome::Closed if has_answered => {}
            Outcome::Closed | Outcome::Silent => node.note_upstream_silence(began.elapsed()),
        }
        is_failing = !matches!(outcome, Outcome::Answered(_));
        pause = if is_failing { RETRY_INTERVAL.saturating_sub(began.elapsed()) } else { QUIET };
    }
}

/// Asks the `count` most promising brokers at once.
async fn probe(config: &UpstreamConfig, count: usize, limit: Duration) -> Outcome {
    let began = Instant::now();
    let addresses = config.addresses.in_order(&config.bootstrap);
    let mut attempts = FuturesUnordered::new();
    for address in addresses.iter().take(count) {
        attempts.push(ask(config, address));
    }
    let mut outcome = Outcome::Silent;
    while let Ok(Some(result)) =
        timeout(limit.saturating_sub(began.elapsed()), attempts.next()).await
    {
        match result {
            Ok(took) => return Outcome::Answered(took),
            Err(error) if is_closed_by_broker(&error) => outcome = Outcome::Closed,
            Err(_) => {}
        }
    }
    outcome
}

/// Returns the time for one request. The connection is new, as a client's would be. Otherwise a node
/// that has kept one would accuse the others whenever the brokers accept no more.
async fn ask(config: &UpstreamConfig, address: &str) -> Result<Duration, ConnectionError> {
    let mut client = Client::connect(address, config).await?;
    let began = Instant::now();
    client.request(&ApiVersionsRequest::default(), 0).await?;
    config.addresses.note(address, true);
    Ok(began.elapsed())
}

/// A socket that is closed with unread data resets its connection.
fn is_closed_by_broker(error: &ConnectionError) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(error, ConnectionError::Closed(e) if matches!(e.kind(), UnexpectedEof | ConnectionReset | BrokenPipe))
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use crate::test_upstream::FakeUpstream;
    use baton_testkit::{PATIENCE, reserve_address};
    use tokio::net::TcpListener;

    async fn probe_all(brokers: &[&String]) -> Outcome {
        let bootstrap = brokers.iter().copied().cloned().collect();
        probe(&UpstreamConfig { bootstrap, ..Default::default() }, usize::MAX, PATIENCE).await
    }

    #[tokio::test]
    async fn a_broker_at_its_connection_limit_is_not_silent() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let full = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move { while listener.accept().await.is_ok() {} });
        let (upstream, _task) = FakeUpstream::start(None).await;
        let working = format!("127.0.0.1:{}", upstream.port);
        let away = reserve_address();

        assert_eq!(probe_all(&[&away]).await, Outcome::Silent);
        assert_eq!(probe_all(&[&away, &full]).await, Outcome::Closed);
        assert!(matches!(probe_all(&[&away, &full, &working]).await, Outcome::Answered(_)));
    }
}
