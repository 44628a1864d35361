//! HTTP/1.1 client for several nodes. It reuses idle connections, follows the leader that responses
//! name and limits the time of each request.
//!
//! `try_once` sends a request once, `try_hedged` once to each node, `call` retries.

mod connect;
mod download;
mod exchange;
mod failure;
mod identity;
mod nodes;
mod read;
mod replacement;
mod retry_after;
#[cfg(madsim)]
pub mod sim_intercept;
mod survey;
mod tickets;
mod token;

pub use download::Download;
pub(crate) use exchange::Outgoing;
pub(crate) use failure::Failure;
pub use hyper::Method;
pub use read::Freshness;
pub(crate) use replacement::Replacement;
pub use survey::Survey;

use crate::{credentials::Credentials, error::Error};
use baton_security::{ClientTls, ClientTlsFiles};
use bytes::Bytes;
use failure::{ATTEMPT_TIMEOUT, Attempts};
use futures_util::{StreamExt, stream::FuturesUnordered};
use http_body_util::Full;
use hyper::{client::conn::http1::SendRequest, header::HeaderValue};
use identity::Identity;
use nodes::{AbandonedRequest, Address, NodeSelector};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tickets::Tickets;
use token::Token;
use tokio::select;

type Sender = SendRequest<Full<Bytes>>;

/// A response with any status.
#[derive(Clone, Debug)]
pub struct Reply {
    pub status: u16,
    /// Address of the leader, if the response names it.
    pub leader: Option<String>,
    pub body: Bytes,
}

impl Reply {
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }
    /// Whether an overloaded node has refused the request.
    pub(crate) fn is_overload(&self) -> bool {
        self.status == 503 && self.problem().is_overload()
    }
    /// The problem document of an error response. An error without one comes from a proxy and
    /// counts as retriable.
    pub fn problem(&self) -> baton_api_types::Problem {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| {
            baton_api_types::Problem::new(
                baton_api_types::code::UNAVAILABLE,
                format!("status {} without a problem document", self.status),
            )
        })
    }
}

/// The nodes and their idle connections. Clones share them. Concurrent requests use separate
/// connections.
#[derive(Clone)]
pub struct HttpClient {
    tls: Option<Arc<ClientTls>>,
    token: Option<Arc<Token>>,
    idle: Arc<Mutex<BTreeMap<Address, Vec<Sender>>>>,
    selector: Arc<Mutex<NodeSelector>>,
    identity: Arc<Mutex<Identity>>,
    resolver: baton_security::Resolver,
    waits_for_room: bool,
}
/// How to treat a request that is dropped before its response.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum RequestKind {
    /// The node did not respond in time. The next request goes to another node.
    Immediate,
    /// A later request replaces a long poll. This says nothing about the node.
    LongPoll,
}
impl HttpClient {
    /// `nodes` are addresses of the form `host:port` or `https://host:port`, of nodes or of a proxy
    /// in front of them. `https://host` means port 443. A path after the port is put before the
    /// path of each request.
    pub fn new(nodes: Vec<String>, credentials: &Credentials) -> Result<HttpClient, Error> {
        let has_tls =
            credentials.ca.is_some() || nodes.iter().any(|n| n.trim().starts_with("https://"));
        if has_tls && nodes.iter().any(|n| n.trim().starts_with("http://")) {
            return Err(Error::Invalid("use https:// for all nodes, or for none".into()));
        }
        if nodes.is_empty() {
            return Err(Error::Invalid("expected at least one node of the form host:port".into()));
        }
        let nodes = nodes.iter().map(|n| Address::parse(n, has_tls));
        let nodes = nodes.collect::<Result<Vec<_>, _>>()?;
        let tls = has_tls
            .then(|| {
                let ca = credentials.ca.clone();
                ClientTls::open(ClientTlsFiles { ca, identity: None })
            })
            .transpose()
            .map_err(|e| Error::Invalid(e.to_string()))?;
        let token = credentials.token.as_deref().map(Token::fixed).transpose()?;
        Ok(HttpClient {
            tls: tls.map(Arc::new),
            token: token.map(Arc::new),
            idle: Arc::default(),
            resolver: baton_security::Resolver::default(),
            waits_for_room: true,
            identity: Arc::new(Mutex::new(Identity::new(&nodes))),
            selector: Arc::new(Mutex::new(NodeSelector::new(nodes))),
        })
    }
    /// Returns STATE_BUDGET_EXCEEDED at once, instead of retrying until the cluster has room.
    pub fn reporting_full_budget(self) -> HttpClient {
        HttpClient { waits_for_room: false, ..self }
    }
    /// Takes the token from this file for each request.
    pub(crate) fn with_token_file(self, path: std::path::PathBuf) -> Result<HttpClient, Error> {
        Ok(HttpClient { token: Some(Arc::new(Token::file(path)?)), ..self })
    }
    /// A clone for another runtime. A connection works only while the runtime that opened it runs.
    pub(crate) fn with_own_connections(&self) -> HttpClient {
        HttpClient { idle: Arc::default(), ..self.clone() }
    }
    pub(crate) fn authorization(&self) -> Option<HeaderValue> {
        self.token.as_ref().map(|token| token.header())
    }
    /// Why the token file has no usable token now.
    pub(crate) fn token_problem(&self) -> Option<Error> {
        self.token.as_ref()?.problem()
    }
    fn selector(&self) -> MutexGuard<'_, NodeSelector> {
        self.selector.lock().unwrap_or_else(PoisonError::into_inner)
    }
    fn idle(&self) -> MutexGuard<'_, BTreeMap<Address, Vec<Sender>>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
    fn tls_of(&self, address: &Address) -> Option<&ClientTls> {
        self.tls.as_deref().filter(|_| address.tls)
    }

    /// Sends a request to one node, once.
    pub(crate) async fn try_once(
        &self,
        request: &Outgoing,
        limit: Duration,
        kind: RequestKind,
    ) -> Result<Reply, Failure> {
        let address = self.poll_target();
        let is_immediate = kind == RequestKind::Immediate;
        let mut abandoned = AbandonedRequest(is_immediate.then(|| (self, address.clone())));
        let result = self.send(&address, request, limit).await;
        abandoned.0 = None;
        self.record_poll(&address, &result);
        result
    }
    /// Sends a request to one node after another without waiting for slow ones, and returns the
    /// first response whose status is neither 503 nor 401, or that reports an overload.
    ///
    /// The next node gets the request after a quarter of `limit`, or immediately after an error or
    /// a 503. A leader that a response names comes first. Only for requests that may arrive more
    /// than once.
    pub(crate) async fn try_hedged(
        &self,
        request: &Outgoing,
        limit: Duration,
    ) -> Result<Reply, Failure> {
        let end = crate::clock::now().saturating_add(limit.as_nanos() as u64);
        let first = self.poll_target();
        let mut left = self.selector().in_turn();
        left.reverse();
        let (mut responses, mut tried) = (FuturesUnordered::new(), BTreeSet::new());
        let (mut alive, mut last) = (None, Err(Failure::not_sent(&first, "no request was sent")));
        let mut next = Some(first);
        loop {
            if let Some(address) = next.take().filter(|a| !tried.contains(a)).or_else(|| left.pop())
            {
                left.retain(|n| *n != address);
                tried.insert(address.clone());
                let rest = Duration::from_nanos(end.saturating_sub(crate::clock::now()));
                responses.push(async move {
                    let result = self.send(&address, request, rest).await;
                    (address, result)
                });
            }
            let result = select! { biased;
                response = responses.next() => response,
                _ = tokio::time::sleep(limit / 4), if !left.is_empty() => continue,
            };
            // No node could process the request. Start the next attempt with one that responded.
            let Some((address, result)) = result else {
                self.selector().prefer(alive);
                return last;
            };
            self.record_poll(&address, &result);
            match &result {
                Ok(r) if r.status == 401 => {}
                Ok(r) if r.status != 503 || r.is_overload() => return result,
                Ok(r) => {
                    next = self.selector().named_leader(&address, r);
                    alive = Some(address);
                }
                Err(_) => {}
            }
            last = result;
        }
    }
    /// Retries until a node responds with a status other than 503, or `limit` has passed.
    ///
    /// A failure of a proxy or of the network leaves it open whether the request was carried out.
    /// It is repeated only if that does no harm; for others the error says that the outcome is
    /// unknown. Each attempt of an administrative change carries a ticket, so none is accepted
    /// after the call has returned.
    pub async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<Vec<u8>>,
        limit: Duration,
    ) -> Result<Reply, Error> {
        self.call_with_tickets(Outgoing::new(method, path, body), ATTEMPT_TIMEOUT, limit).await
    }
    /// As [`call`](Self::call), for a member's commit. Its number orders it, so it needs no ticket.
    /// `request` gets the time limit of the attempt.
    pub(crate) async fn call_as_member(
        &self,
        request: impl Fn(Duration) -> Result<Outgoing, Error>,
        limit: Duration,
    ) -> Result<Reply, Error> {
        self.retry(request, None, ATTEMPT_TIMEOUT, limit).await
    }
    /// As [`call`](Self::call), for a change of many keys. The first attempt has 10 s, and 2 s
    /// more for each MiB of the body. The call has three times as long.
    pub async fn call_slowly(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> Result<Reply, Error> {
        let attempt = Duration::from_secs(10 + 2 * (body.len() as u64 >> 20));
        self.call_with_tickets(Outgoing::new(method, path, Some(body)), attempt, 3 * attempt).await
    }
    async fn call_with_tickets(
        &self,
        request: Outgoing,
        attempt_timeout: Duration,
        limit: Duration,
    ) -> Result<Reply, Error> {
        let mut tickets = Tickets::of(&request);
        let request = |_| Ok(request.clone());
        let result = self.retry(request, tickets.as_mut(), attempt_timeout, limit).await;
        if let Some(tickets) = tickets {
            Box::pin(tickets.settle(self)).await;
        }
        result
    }
    async fn retry(
        &self,
        request_for: impl Fn(Duration) -> Result<Outgoing, Error>,
        mut tickets: Option<&mut Tickets>,
        attempt_timeout: Duration,
        limit: Duration,
    ) -> Result<Reply, Error> {
        let limit = self.wait_for_cluster(limit).await?;
        let mut request = request_for(limit.min(attempt_timeout))?;
        let mut attempts = Attempts::new(self.selector().in_turn(), &request, limit);
        attempts.attempt_timeout = attempt_timeout;
        if self.selector().is_rejected {
            attempts.token_retries = 0;
        }
        loop {
            let address = self.target();
            let fetched = match &mut tickets {
                Some(tickets) => {
                    let timeout = attempts.time_left().min(attempts.attempt_timeout);
                    // Boxed, or the nested futures exceed the compiler's recursion limit.
                    Box::pin(tickets.replace(self, &address, attempts.time_limit(), timeout)).await
                }
                None => Ok(()),
            };
            let is_sent = fetched.is_ok();
            let result = match fetched {
                Ok(()) => {
                    request.ticket = tickets.as_ref().and_then(|tickets| tickets.current());
                    let result = self.send(&address, &request, attempts.time_limit()).await;
                    self.record_result(&address, &result);
                    if let Some(tickets) = &mut tickets {
                        tickets.note_attempt(&result);
                    }
                    result
                }
                Err(without_ticket) => without_ticket,
            };
            if attempts.token_retries == 0 && result.as_ref().is_ok_and(|r| r.status == 401) {
                self.selector().is_rejected = true;
            }
            if let Some(reply) =
                result.as_ref().ok().filter(|r| r.status == 429 && !self.waits_for_room)
                && reply.problem().code == baton_api_types::code::STATE_BUDGET_EXCEEDED
            {
                return Err(Error::Refused(Box::new(reply.problem())));
            }
            if let Some(reply) = attempts.next(&address, result, is_sent).await? {
                return Ok(reply);
            }
            request = request_for(attempts.time_limit())?;
        }
    }
}

/// Percent-encodes a name for use as a path segment or query value.
pub fn escape(name: &str) -> String {
    const RESERVED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(name, RESERVED).to_string()
}
