//! One request and its response on one connection.

use super::{
    HttpClient, Method, Reply, Sender,
    connect::connect,
    failure::{ATTEMPT_TIMEOUT, Failure},
    nodes::Address,
};
use crate::error::Error;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    HeaderMap,
    body::Incoming,
    header::{AUTHORIZATION, CONTENT_TYPE, HOST},
    http::response::Parts,
};
use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

/// Maximum size of a response body.
const MAX_BODY: usize = 64 << 20;
/// Maximum number of idle connections per node. Further connections are closed after their request.
const IDLE_MAX: usize = 4;

/// A request to send.
#[derive(Clone)]
pub(crate) struct Outgoing {
    pub method: Method,
    pub path: String,
    pub body: Option<Bytes>,
    pub ticket: Option<String>,
    /// The time limit for opening a connection, including its TLS handshake.
    pub connect_timeout: Duration,
}

impl Outgoing {
    pub fn new(method: Method, path: &str, body: Option<Vec<u8>>) -> Outgoing {
        Outgoing {
            method,
            path: path.into(),
            body: body.map(Bytes::from),
            ticket: None,
            connect_timeout: ATTEMPT_TIMEOUT,
        }
    }

    /// Waits at least this long for a new connection.
    pub fn connecting_for(self, limit: Duration) -> Outgoing {
        Outgoing { connect_timeout: self.connect_timeout.max(limit), ..self }
    }
}

impl HttpClient {
    /// Sends a request once.
    pub(super) async fn send(
        &self,
        address: &Address,
        request: &Outgoing,
        timeout: Duration,
    ) -> Result<Reply, Failure> {
        #[cfg(madsim)]
        let record = {
            use super::sim_intercept::{self, Delivery, Sent};
            let (method, path) = (&request.method, &*request.path);
            let sent = Sent { addr: &address.host, method, path, body: request.body.as_deref() };
            let timed_out = || Err(timed_out(address, timeout, true));
            match sim_intercept::delivery_of(&sent) {
                Delivery::Carried => sim_intercept::record_request(&sent),
                Delivery::Late(by) => {
                    let record = sim_intercept::record_request(&sent);
                    let late = async {
                        let response = self.transmit(address, request, timeout).await;
                        tokio::time::sleep(by).await;
                        response
                    };
                    let response =
                        tokio::time::timeout(timeout, late).await.unwrap_or_else(|_| timed_out());
                    sim_intercept::record_response(record, &response);
                    return response;
                }
                lost => {
                    if lost == Delivery::ResponseLost {
                        tokio::spawn(sim_intercept::resend(address.host.clone(), request.clone()));
                    }
                    tokio::time::sleep(timeout).await;
                    return timed_out();
                }
            }
        };
        let response = self.transmit(address, request, timeout).await;
        #[cfg(madsim)]
        super::sim_intercept::record_response(record, &response);
        response
    }

    /// Sends a request over the network, without the hooks of the simulation.
    pub(crate) async fn transmit(
        &self,
        address: &Address,
        request: &Outgoing,
        timeout: Duration,
    ) -> Result<Reply, Failure> {
        Ok(self.exchange(address, request, timeout).await?.0)
    }

    /// Like [`transmit`](Self::transmit), but also returns the headers of the response.
    pub(super) async fn exchange(
        &self,
        address: &Address,
        request: &Outgoing,
        timeout: Duration,
    ) -> Result<(Reply, HeaderMap), Failure> {
        let is_sent = AtomicBool::new(false);
        let work = async {
            let (sender, head, body) = self.request(address, request, &is_sent).await?;
            let reply = read_reply(address, &request.path, &head, body).await?;
            self.clear_sightings();
            let mut idle = self.idle();
            let kept = idle.entry(address.clone()).or_default();
            if kept.len() < IDLE_MAX {
                kept.push(sender);
            }
            drop(idle);
            Ok((reply, head.headers))
        };
        tokio::time::timeout(timeout, work)
            .await
            .unwrap_or_else(|_| Err(timed_out(address, timeout, is_sent.load(Relaxed))))
    }

    /// Sends a request and waits for the head of the response. Sets `is_sent` when a node may have
    /// received the request.
    pub(super) async fn request(
        &self,
        address: &Address,
        request: &Outgoing,
        is_sent: &AtomicBool,
    ) -> Result<(Sender, Parts, Incoming), Failure> {
        let mut builder = hyper::Request::builder();
        if let Some(ticket) = &request.ticket {
            builder = builder.header(baton_api_types::TICKET_HEADER, ticket);
        }
        let mut message = builder
            .method(&request.method)
            .uri(format!("{}{}", address.prefix, request.path))
            .header(HOST, &address.host)
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(request.body.clone().unwrap_or_default()))
            .map_err(|e| Failure::lasting(Error::Invalid(e.to_string())))?;
        if let Some(authorization) = self.authorization() {
            message.headers_mut().insert(AUTHORIZATION, authorization);
        }
        if let Some(cluster) = self.cluster_header() {
            message.headers_mut().insert(baton_api_types::CLUSTER_HEADER, cluster);
        }
        // The connection is not in the idle list during the request. If the request is dropped,
        // the connection is closed and no later request reads its response.
        let mut idle = self.idle_connection(address, request).await;
        loop {
            let (mut sender, was_idle) = match idle.take() {
                Some(sender) => (sender, true),
                None => (connect(self, address, request.connect_timeout).await?, false),
            };
            is_sent.store(true, Relaxed);
            let mut error = match sender.try_send_request(message).await {
                Ok(response) => {
                    let (head, body) = response.into_parts();
                    self.check_cluster(address, &head)?;
                    return Ok((sender, head, body));
                }
                Err(error) => error,
            };
            match error.take_message() {
                // The other side has closed the idle connection, and nothing was sent.
                Some(unsent) if was_idle => message = unsent,
                Some(_) => return Err(Failure::not_sent(address, error.into_error())),
                None => return Err(Failure::lost(address, error.into_error())),
            }
            is_sent.store(false, Relaxed);
        }
    }

    /// An idle connection that still works. A proxy may close it in the same moment, and then the
    /// outcome is unknown, so a request that cannot be repeated gets a new connection.
    async fn idle_connection(&self, address: &Address, request: &Outgoing) -> Option<Sender> {
        if !super::failure::can_repeat(&request.method, &request.path) {
            return None;
        }
        loop {
            let mut sender = self.idle().get_mut(address).and_then(Vec::pop)?;
            if sender.ready().await.is_ok() {
                return Some(sender);
            }
        }
    }
}

/// Reads the rest of a response. Fails if it does not come from a node.
pub(super) async fn read_reply(
    address: &Address,
    path: &str,
    head: &Parts,
    body: Incoming,
) -> Result<Reply, Failure> {
    let body = Limited::new(body, MAX_BODY).collect().await;
    let body = body.map_err(|e| Failure::lost(address, e))?.to_bytes();
    if let Some(failure) = Failure::of_response(address, path, head, &body) {
        return Err(failure);
    }
    let leader = head
        .headers
        .get(baton_api_types::LEADER_HEADER)
        .and_then(|v| v.to_str().ok())
        .filter(|v| !v.is_empty())
        .map(String::from);
    Ok(Reply { status: head.status.as_u16(), leader, body })
}

pub(super) fn timed_out(address: &Address, timeout: Duration, is_sent: bool) -> Failure {
    let e = format!("no response in {} ms", timeout.as_millis());
    let failure = if is_sent { Failure::lost(address, e) } else { Failure::not_sent(address, e) };
    Failure { silent_host: Some(address.host.clone()), ..failure }
}
