//! Makes librdkafka and franz-go follow a coordinator whose address has moved to another node.
//!
//! With one port per broker, a broker keeps its id but gets a new address when its node is lost.
//! librdkafka has a separate connection to each coordinator, and updates that connection's address
//! only when the id changes. It keeps asking for the coordinator, and keeps dialing the lost node.
//!
//! So while a node is away, Baton first answers with a *reset*, which makes the client forget its
//! coordinator. The client asks again after 0.5 s, and that request reaches the upstream. Baton
//! cannot tell which address a client has, so clients that were not affected get a reset too.
//!
//! One reset may not suffice: the next answer can come from a node that has not noticed the loss
//! yet. Resets therefore recur, at doubling intervals so that a slow client gets through as well.
//!
//! franz-go needs a reset too. It takes a coordinator's address from its Metadata, which it does not
//! refresh when it cannot reach the coordinator.

use crate::{
    codec::messages::{FindCoordinatorRequest, FindCoordinatorResponse, MetadataResponseBroker},
    error_codes::COORDINATOR_NOT_AVAILABLE,
    find_coordinator,
    groups::Denied,
    upstream::NodeAddress,
};
use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    net::IpAddr,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// librdkafka sends no newer version of FindCoordinator or AddOffsetsToTxn.
pub const LIBRDKAFKA_VERSION: i16 = 2;
/// Long enough for librdkafka to ask the other nodes and return to this one.
const LIBRDKAFKA_INTERVAL: Duration = Duration::from_secs(2);
/// The same for franz-go, which backs off for up to 5 s.
const FRANZ_GO_INTERVAL: Duration = Duration::from_secs(20);
/// Forgetting a client costs it only one more reset.
const CLIENTS_MAX: usize = 100_000;
const UNKNOWN_BROKER: i32 = i32::MAX;

/// What identifies the client that asks for a coordinator.
#[derive(Hash)]
pub enum Asker<'a> {
    /// A librdkafka producer's transactional id. It asks on any of its connections.
    Producer(&'a str),
    /// When a librdkafka consumer's connection was opened. A group id does not tell members apart.
    Connection(Instant),
    /// franz-go's host, and its transactional id or group id. It asks on any of its connections.
    FranzGo(IpAddr, &'a str),
}

/// The time of each client's last reset, and the interval until its next one.
#[derive(Default)]
pub struct CoordinatorResets(Mutex<BTreeMap<u64, (Instant, Duration)>>);

impl CoordinatorResets {
    /// Makes a reset due for every client.
    pub fn clear(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    /// Returns whether a reset is due, and if so counts it as sent.
    pub fn take_due(&self, asker: &Asker<'_>, now: Instant) -> bool {
        let mut hasher = DefaultHasher::new();
        asker.hash(&mut hasher);
        let client = hasher.finish();
        let mut clients = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let interval = match clients.get(&client) {
            Some((last, interval)) if now < *last + *interval => return false,
            Some((_, interval)) => 2 * *interval,
            None if matches!(asker, Asker::FranzGo(..)) => FRANZ_GO_INTERVAL,
            None => LIBRDKAFKA_INTERVAL,
        };
        if clients.len() >= CLIENTS_MAX {
            clients.clear();
        }
        clients.insert(client, (now, interval));
        true
    }
}

/// The response that makes a client forget its coordinator's address.
///
/// A librdkafka consumer takes the address from the next response, so a retriable error is enough.
/// The others take it from their Metadata, which they refresh if the response names an unknown
/// broker. A client that only resembles librdkafka reaches a broker through `live_node`, and asks
/// again if that is the wrong one.
pub fn build_reset(
    asker: &Asker<'_>,
    request: &FindCoordinatorRequest,
    version: i16,
    live_node: &NodeAddress,
) -> FindCoordinatorResponse {
    if let Asker::Connection(_) = asker {
        return FindCoordinatorResponse {
            error_code: COORDINATOR_NOT_AVAILABLE,
            error_message: Some("the coordinator may have a new address: retry".into()),
            node_id: -1,
            port: -1,
            ..Default::default()
        };
    }
    let unknown = MetadataResponseBroker {
        node_id: UNKNOWN_BROKER,
        host: live_node.host.clone(),
        port: live_node.port.into(),
        rack: None,
    };
    let id_of = |_: &str| Some(UNKNOWN_BROKER);
    find_coordinator::respond(request, version, id_of, &[unknown], &Denied::default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resets_recur_at_doubling_intervals_until_the_nodes_change() {
        let resets = CoordinatorResets::default();
        let start = Instant::now();
        let is_due =
            |id, second| resets.take_due(&Asker::Producer(id), start + Duration::from_secs(second));
        let seconds: Vec<u64> = (0..20).filter(|second| is_due("a", *second)).collect();
        assert_eq!(seconds, [0, 2, 6, 14]);
        assert!(is_due("b", 20));
        resets.clear();
        assert!(is_due("a", 20));
    }
}
