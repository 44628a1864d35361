//! Connections for the requests of Baton itself, shared by all groups.
//!
//! Kafka executes the requests of a connection one after another. So each request has a connection
//! to itself, and the next request, also of another group, uses it again.

use super::{
    client::{CLIENT_ID, Client, UpstreamConfig},
    locked,
};
use crate::{
    codec::{
        Request,
        messages::{ApiVersionsRequest, ApiVersionsResponse},
    },
    versions::supports,
};
use std::{
    collections::BTreeMap,
    iter,
    ops::RangeInclusive,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use thiserror::Error;
use tokio::{sync::Semaphore, time::timeout};

/// Requests to one broker at the same time.
const REQUESTS_MAX: usize = 64;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Connections that are idle for longer are closed.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// After this time a broker is asked again what it supports: it may have been upgraded.
const VERSIONS_KNOWN: Duration = Duration::from_secs(60);

/// Why a request has no response.
#[derive(Clone, Debug, Error)]
pub enum RequestFailure {
    #[error("{0}")]
    NotSent(String),
    /// The upstream may still execute the request.
    #[error("{0}")]
    Unanswered(String),
}

/// The connections to all brokers.
pub struct Connections {
    config: UpstreamConfig,
    brokers: Mutex<BTreeMap<String, Arc<Broker>>>,
}

struct Broker {
    address: String,
    /// The versions that it supports, and since when they are known.
    versions: Mutex<Option<(Instant, Arc<ApiVersionsResponse>)>>,
    requests: Semaphore,
    /// Since when a connection is idle. The last one was used last.
    idle: Mutex<Vec<(Instant, Client)>>,
}

impl Connections {
    pub fn new(config: UpstreamConfig) -> Self {
        Self { config, brokers: Mutex::default() }
    }

    /// The addresses of all brokers. One that will probably answer is the first.
    pub fn addresses(&self) -> Vec<String> {
        self.config.addresses.in_order(&self.config.bootstrap)
    }

    fn broker(&self, address: &str) -> Arc<Broker> {
        let mut brokers = locked(&self.brokers);
        let new = || {
            let requests = Semaphore::new(REQUESTS_MAX);
            let (versions, idle) = (Mutex::default(), Mutex::default());
            Arc::new(Broker { address: address.into(), versions, requests, idle })
        };
        brokers.entry(address.into()).or_insert_with(new).clone()
    }

    /// The newest version of `range` that a broker supports. `None`: it supports none of them.
    pub async fn newest_version<R: Request>(
        &self,
        address: &str,
        range: RangeInclusive<i16>,
    ) -> Result<Option<i16>, RequestFailure> {
        let broker = self.broker(address);
        let known = locked(&broker.versions).clone();
        let versions = match known.filter(|(since, _)| since.elapsed() < VERSIONS_KNOWN) {
            Some((_, versions)) => versions,
            None => {
                let asked = self.request(address, &ApiVersionsRequest::default(), 0).await?;
                let versions = Arc::new(asked);
                *locked(&broker.versions) = Some((Instant::now(), versions.clone()));
                versions
            }
        };
        Ok(range.rev().find(|version| supports::<R>(&versions, *version)))
    }

    /// Sends a request that the broker executes at once. Waits while it has too many of them.
    pub async fn request<R: Request>(
        &self,
        address: &str,
        request: &R,
        version: i16,
    ) -> Result<R::Response, RequestFailure> {
        self.request_if(address, request, version, || true).await
    }

    /// Like [`request`](Self::request), if the request still `is_wanted` when a connection is ready.
    pub async fn request_if<R: Request>(
        &self,
        address: &str,
        request: &R,
        version: i16,
        is_wanted: impl Fn() -> bool,
    ) -> Result<R::Response, RequestFailure> {
        let broker = self.broker(address);
        let Ok(Ok(_permit)) = timeout(REQUEST_TIMEOUT, broker.requests.acquire()).await else {
            return Err(RequestFailure::NotSent(format!("{address} answers too slowly")));
        };
        let client = self.connect(&broker).await?;
        if !is_wanted() {
            broker.keep(client);
            return Err(RequestFailure::NotSent(format!("{address} was not ready in time")));
        }
        self.send(&broker, client, REQUEST_TIMEOUT, CLIENT_ID, request, version).await
    }

    /// Sends a request that the broker may answer after `limit` only. It keeps no other request
    /// waiting.
    pub async fn long_request<R: Request>(
        &self,
        address: &str,
        limit: Duration,
        request: &R,
        version: i16,
    ) -> Result<R::Response, RequestFailure> {
        self.pass(address, limit, CLIENT_ID, request, version).await
    }

    /// Like [`long_request`](Self::long_request), with the client id of a client.
    pub async fn pass<R: Request>(
        &self,
        address: &str,
        limit: Duration,
        client_id: &str,
        request: &R,
        version: i16,
    ) -> Result<R::Response, RequestFailure> {
        let broker = self.broker(address);
        let client = self.connect(&broker).await?;
        self.send(&broker, client, limit, client_id, request, version).await
    }

    async fn connect(&self, broker: &Broker) -> Result<Client, RequestFailure> {
        if let Some(client) = broker.take_idle() {
            return Ok(client);
        }
        let connected = Client::connect(&broker.address, &self.config).await;
        connected.map_err(|e| RequestFailure::NotSent(e.to_string()))
    }

    async fn send<R: Request>(
        &self,
        broker: &Broker,
        mut client: Client,
        limit: Duration,
        client_id: &str,
        request: &R,
        version: i16,
    ) -> Result<R::Response, RequestFailure> {
        let reason = match timeout(limit, client.request_as(client_id, request, version)).await {
            Ok(Ok(response)) => {
                self.config.addresses.note(&broker.address, true);
                broker.keep(client);
                return Ok(response);
            }
            Ok(Err(e)) => e.to_string(),
            Err(_) => format!("no response within {} s", limit.as_secs()),
        };
        self.config.addresses.note(&broker.address, false);
        // The other connections have probably ended too.
        locked(&broker.idle).clear();
        Err(RequestFailure::Unanswered(format!("{}: {reason}", broker.address)))
    }
}

impl Broker {
    fn take_idle(&self) -> Option<Client> {
        let mut idle = locked(&self.idle);
        idle.retain(|(since, _)| since.elapsed() < IDLE_MAX);
        // Brokers close connections that are idle for longer than `connections.max.idle.ms`.
        iter::from_fn(|| idle.pop())
            .map(|(_, client)| client)
            .find_map(|mut client| client.is_open().then_some(client))
    }

    fn keep(&self, client: Client) {
        let mut idle = locked(&self.idle);
        if idle.len() < REQUESTS_MAX {
            idle.push((Instant::now(), client));
        }
    }
}
