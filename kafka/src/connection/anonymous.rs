//! Clients that see only the brokers of the upstream, and no Baton nodes.
//!
//! Most clients accept only a listed broker as coordinator, so Metadata lists the nodes. That harms
//! some: kafkajs sends heartbeats for each broker without partitions, even while its handler hangs.
//! Such clients do not name themselves (KIP-511), and use versions from before Kafka 2.4. Baton
//! answers their heartbeats at once, so they lose nothing if a broker is their coordinator and its
//! listener forwards their requests.
//!
//! Each connection decides by itself, because nothing shows which ones belong to one client.

use super::{Requests, Session};
use crate::{
    codec::{Message, RequestHeader, api, encode, messages::*},
    error_codes::COORDINATOR_NOT_AVAILABLE,
    find_coordinator::coordinating_broker,
    frames::ConnectionError,
    upstream::Upstream,
};
use std::borrow::Cow;
use tokio::io::AsyncRead;

impl Session<'_> {
    /// Whether the response to this request is for a client that knows no nodes.
    pub(super) fn hides_nodes(&self, key: i16, version: i16) -> bool {
        matches!(key, api::METADATA | api::FIND_COORDINATOR | api::LIST_GROUPS)
            && version < first_flexible(key)
            && self.heartbeats.is_anonymous()
            && self.gateway.groups.forwards()
    }

    /// The brokers that the client may learn from the response to this request.
    pub(super) fn brokers<'a>(
        &self,
        key: i16,
        version: i16,
        upstream: &'a Upstream,
    ) -> Cow<'a, [MetadataResponseBroker]> {
        let key = if self.hides_nodes(key, version) { api::DESCRIBE_CLUSTER } else { key };
        let mut brokers = self.entry.brokers(key, upstream);
        if key == api::METADATA {
            for node in self.lingering_nodes(upstream) {
                brokers.to_mut().push(node);
            }
        }
        brokers
    }
}

impl<R: AsyncRead + Unpin> Requests<'_, R> {
    /// Reads the client id of the next request, which has `length` bytes. aiokafka is known by its
    /// client id, and sends no ApiVersions request on some connections.
    pub(super) async fn note_client_id(&mut self, length: usize) -> Result<(), ConnectionError> {
        let start = &self.client.peek(4 + length.min(1 << 10)).await?[4..];
        if let Ok((RequestHeader { client_id: Some(id), .. }, _)) =
            RequestHeader::read(start, i16::MAX)
        {
            self.session.heartbeats.set_client("", &id);
        }
        Ok(())
    }

    /// Moves Baton's groups from the lists of the nodes to those of the coordinating brokers.
    pub(super) async fn list_at_brokers(
        &mut self,
        header: &RequestHeader,
        response: Vec<u8>,
    ) -> Result<Vec<u8>, ConnectionError> {
        let (session, version) = (self.session, header.version);
        if header.key != api::LIST_GROUPS || !session.hides_nodes(header.key, version) {
            return Ok(response);
        }
        let Some(broker) = session.broker else {
            return Ok(encode(&ListGroupsResponse::default(), version));
        };
        let mut list = ListGroupsResponse::decode(&response, version)?;
        match session.gateway.groups.all_groups().await {
            Some(groups) => {
                let upstream = session.gateway.upstream();
                let brokers = session.brokers(header.key, version, &upstream);
                let ids = brokers.iter().map(|b| b.node_id).collect();
                let groups = groups.into_iter();
                list.groups.extend(
                    groups.filter(|g| coordinating_broker(&g.group_id, &ids) == Some(broker)),
                );
            }
            None => list.error_code = COORDINATOR_NOT_AVAILABLE,
        }
        Ok(encode(&list, version))
    }
}
