//! What a lock subscribes to, which decides whether the upstream keeps the group's offsets.
//!
//! While a group has members, Kafka expires the offsets of topics that no member subscribes to,
//! `offsets.retention.minutes` after their commit. So a lock subscribes to every topic with a stored
//! offset. It reads them before it joins, and again at each renewal. A topic's first offset is
//! uncovered until the next renewal, or else until the lock expires: 60 s at most, which is the
//! shortest retention that Kafka allows.
//!
//! If Kafka cannot parse a subscription, it expires nothing, but logs a stack trace. A lock falls
//! back to that whenever it cannot keep a complete list.

use super::{LockError, UpstreamGroup, check};
use crate::{
    codec::messages::{OffsetFetchRequest, OffsetFetchRequestTopic, OffsetFetchResponse},
    error_codes::{NONE, RETRIABLE, TOPIC_AUTHORIZATION_FAILED},
    groups::offsets::READ_VERSION,
};
use baton_coordinator::consumer_protocol::ConsumerProtocolSubscription;
use std::collections::BTreeSet;

/// No version of a subscription. Kafka ignores the version when it looks for the topics. It checks
/// the version before it lets the lock share a group with members of the consumer protocol, and so
/// refuses that.
const INVALID_VERSION: [u8; 2] = [0xff; 2];
/// The upstream stores the subscription in one record, by default of at most 1 MiB.
const BYTES_MAX: usize = 256 << 10;
/// A longer session, with its renewal interval, could outlast the shortest retention.
const SESSION_MAX_MS: i32 = 45_000;
/// Only an account with an ACL for all topics may ask for this topic, which need not exist.
const ANY_TOPIC: &str = "any-topic.baton";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subscription {
    Topics(BTreeSet<String>),
    /// Kafka cannot parse it, and keeps the offsets of all topics.
    Unreadable,
}

impl Subscription {
    /// The metadata of a lock with this session timeout.
    pub(super) fn encode(&self, session_ms: i32) -> Vec<u8> {
        let mut metadata = INVALID_VERSION.to_vec();
        if let Self::Topics(topics) = self
            && session_ms <= SESSION_MAX_MS
        {
            let topics = topics.iter().map(|name| name.as_str().into()).collect();
            let encoded = ConsumerProtocolSubscription { topics, ..Default::default() }.encode(0);
            if let Some(encoded) = encoded.ok().filter(|bytes| bytes.len() <= BYTES_MAX) {
                metadata.extend(&encoded[INVALID_VERSION.len()..]);
            }
        }
        metadata
    }
}

impl UpstreamGroup {
    /// The subscription for a new lock.
    pub async fn first_subscription(
        &self,
        coordinator: &str,
        group: &str,
    ) -> Result<Subscription, LockError> {
        // The upstream silently omits the offsets of topics that the account may not describe.
        let any = OffsetFetchRequestTopic { name: ANY_TOPIC.into(), partition_indexes: vec![0] };
        let probed = self.read_offsets(coordinator, group, Some(vec![any])).await?;
        let mut partitions = probed.topics.iter().flat_map(|t| &t.partitions);
        if partitions.any(|p| p.error_code == TOPIC_AUTHORIZATION_FAILED) {
            return Ok(Subscription::Unreadable);
        }
        self.extend(coordinator, group, &Subscription::Topics(BTreeSet::new())).await
    }

    /// Adds the topics that have offsets now.
    pub(super) async fn extend(
        &self,
        coordinator: &str,
        group: &str,
        subscription: &Subscription,
    ) -> Result<Subscription, LockError> {
        let Subscription::Topics(known) = subscription else { return Ok(Subscription::Unreadable) };
        let stored = self.read_offsets(coordinator, group, None).await?;
        if stored.error_code != NONE {
            return Ok(Subscription::Unreadable);
        }
        let stored = stored.topics.into_iter().filter(|t| !t.partitions.is_empty());
        Ok(Subscription::Topics(stored.map(|t| t.name).chain(known.iter().cloned()).collect()))
    }

    /// Reads the offsets of these topics, or of all. Fails if a retry may give a better answer.
    async fn read_offsets(
        &self,
        coordinator: &str,
        group: &str,
        topics: Option<Vec<OffsetFetchRequestTopic>>,
    ) -> Result<OffsetFetchResponse, LockError> {
        let read = OffsetFetchRequest { group_id: group.into(), topics, ..Default::default() };
        let response = self.connections.request(coordinator, &read, READ_VERSION).await?;
        if RETRIABLE.contains(&response.error_code) {
            check(response.error_code, group)?;
        }
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_metadata_is_a_subscription_of_version_0_under_an_invalid_version() {
        let orders = Subscription::Topics(["ab".into()].into());
        let expected = [0xff, 0xff, 0, 0, 0, 1, 0, 2, b'a', b'b', 0xff, 0xff, 0xff, 0xff];
        assert_eq!(orders.encode(45_000), expected);
    }

    #[test]
    fn a_long_session_and_a_long_list_make_it_unreadable() {
        let many = Subscription::Topics((0..2_000).map(|n| format!("{n:0249}")).collect());
        assert_eq!(many.encode(45_000), INVALID_VERSION);
        assert_eq!(Subscription::Topics(BTreeSet::new()).encode(60_000), INVALID_VERSION);
        assert_eq!(Subscription::Unreadable.encode(45_000), INVALID_VERSION);
    }
}
