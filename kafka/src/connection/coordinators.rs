//! How clients find their coordinators, also after a node is lost.

use super::{Pending, Requests, Session};
use crate::{
    codec::{
        Message, RequestHeader, api, encode,
        messages::{FindCoordinatorRequest, FindCoordinatorResponse, MetadataResponseBroker},
    },
    coordinator_resets::{Asker, LIBRDKAFKA_VERSION, build_reset},
    find_coordinator::{self, GROUP},
    frames::{BUFFERED_FRAME_MAX, ConnectionError},
    groups::RESPONSE_FACTOR,
    upstream::Upstream,
};
use std::{
    io,
    time::{Duration, Instant},
};
use tokio::{io::AsyncRead, time::timeout};

/// librdkafka repeats a lookup only if its request has waited for a second.
const STUCK_AFTER: Duration = Duration::from_secs(2);
/// How long librdkafka caches a group's coordinator by default.
const CACHED_FOR: Duration = Duration::from_secs(900);
/// Two heartbeat intervals, and about as long as Kafka lists a broker that has crashed.
const LISTED_FOR: Duration = Duration::from_secs(10);

impl<R: AsyncRead + Unpin> Requests<'_, R> {
    /// Closes the connection if librdkafka falls silent after AddOffsetsToTxn, and a node was lost.
    ///
    /// The producer sends its offsets to the group's cached coordinator next. If that node has left
    /// Metadata, the producer looks for another only when one of its connections changes state. A
    /// producer that is merely slow reconnects, and its transaction continues.
    pub(super) async fn wake_stuck_producer(
        &mut self,
        key: i16,
        version: i16,
    ) -> Result<(), ConnectionError> {
        match key {
            api::ADD_OFFSETS_TO_TXN => {
                self.is_sending_offsets = self.session.may_be_librdkafka(version);
            }
            api::END_TXN => self.is_sending_offsets = false,
            // It adds partitions in the background, even while it is stuck.
            _ => {}
        }
        if !self.is_sending_offsets {
            return Ok(());
        }
        self.flush_responses().await?;
        while timeout(STUCK_AFTER, self.client.peek(4)).await.is_err() {
            if self.session.gateway.upstream().nodes_lost_within(CACHED_FOR).next().is_some() {
                return Err(io::Error::other("the producer may be waiting for a lost node").into());
            }
        }
        Ok(())
    }

    /// Groups are coordinated by Baton, transactions by the upstream.
    pub(super) async fn find_coordinator(&mut self) -> Result<(), ConnectionError> {
        let frame = self.read_frame(BUFFERED_FRAME_MAX).await?;
        let (header, body) = RequestHeader::read(&frame, FindCoordinatorRequest::FIRST_FLEXIBLE)?;
        let claim = self.admit_read(RESPONSE_FACTOR * body.len()).await?;
        let request = FindCoordinatorRequest::decode(body, header.version)?;
        let gateway = self.session.gateway;
        if request.key_type != GROUP || !gateway.coordinates_groups() {
            drop(claim);
            return match self.session.take_reset(&request, header.version) {
                Some(reset) => self.answer(&header, &reset).await,
                None => {
                    self.pass_buffered(&frame, Pending::Passed(header.key, header.version)).await
                }
            };
        }
        let denied = self.denied_coordinators(&request, header.version, body).await?;
        let upstream = gateway.upstream();
        let brokers = self.session.brokers(header.key, header.version, &upstream);
        let hides_nodes = self.session.hides_nodes(header.key, header.version);
        let ids = brokers.iter().map(|b| b.node_id).collect();
        let id_of = |group: &str| match gateway.groups.coordinator(group)? {
            _ if hides_nodes => find_coordinator::coordinating_broker(group, &ids),
            node => Some(upstream.id_of_node(node)),
        };
        let response =
            find_coordinator::respond(&request, header.version, id_of, &brokers, &denied);
        let body = encode(&response, header.version);
        self.answer_read(&header, FindCoordinatorRequest::FIRST_FLEXIBLE, body, claim).await
    }
}

impl Session<'_> {
    /// The nodes that have just gone away, but that stay in this client's Metadata.
    ///
    /// @platformatic/kafka looks for another coordinator only after a request to its coordinator has
    /// failed. If that node leaves Metadata first, the client sends no request and waits forever.
    pub(super) fn lingering_nodes(&self, upstream: &Upstream) -> Vec<MetadataResponseBroker> {
        // That client does not send its name on every connection. Sarama does the opposite: it keeps
        // dialing its coordinator until the node leaves Metadata.
        if self.heartbeats.is_recognized() {
            return Vec::new();
        }
        upstream
            .nodes_lost_within(LISTED_FOR)
            .filter(|(node, _)| !upstream.nodes().contains_key(node))
            .map(|(node, address)| self.entry.node_as_broker(upstream, node, address))
            .collect()
    }

    /// Applications can give librdkafka any name, so the request's version counts too.
    fn may_be_librdkafka(&self, version: i16) -> bool {
        version <= LIBRDKAFKA_VERSION && self.heartbeats.may_time_out()
    }

    /// Whether the client may be dialing a node that is away.
    pub(super) fn may_miss_move(&self, version: i16) -> bool {
        self.entry.learns_ports()
            && (self.may_be_librdkafka(version) || self.heartbeats.is_franz_go())
            && self.gateway.upstream().nodes().len() < self.gateway.config.nodes.len()
    }

    /// The [reset](crate::coordinator_resets) that replaces the upstream's response, if one is due.
    fn take_reset(
        &self,
        request: &FindCoordinatorRequest,
        version: i16,
    ) -> Option<FindCoordinatorResponse> {
        // Only admin clients ask for several keys, and a reset would grow with their number.
        if !self.may_miss_move(version) || request.coordinator_keys.len() > 1 {
            return None;
        }
        let upstream = self.gateway.upstream();
        let live_node = upstream.nodes().values().next()?;
        let key = request.coordinator_keys.first().unwrap_or(&request.key);
        let asker = match request.key_type {
            _ if self.heartbeats.is_franz_go() => Asker::FranzGo(self.client_host, key),
            GROUP => Asker::Connection(self.opened),
            _ => Asker::Producer(key),
        };
        let is_due = self.gateway.coordinator_resets.take_due(&asker, Instant::now());
        is_due.then(|| build_reset(&asker, request, version, live_node))
    }
}
