//! FindCoordinator for groups: the Baton node that leads the group's shard, or a broker for
//! clients that know no nodes.

use crate::{
    codec::messages::{
        FindCoordinatorRequest, FindCoordinatorResponse,
        FindCoordinatorResponseCoordinator as Coordinator, MetadataResponseBroker,
    },
    error_codes::COORDINATOR_NOT_AVAILABLE,
    groups::Denied,
};
use baton_coordinator::shard::shard_of;
use std::collections::BTreeSet;

/// The key type of groups.
pub const GROUP: i8 = 0;

/// The broker that coordinates a group for clients that know no nodes. All nodes name the same one.
pub fn coordinating_broker(group: &str, brokers: &BTreeSet<i32>) -> Option<i32> {
    let count = u16::try_from(brokers.len()).unwrap_or(u16::MAX);
    brokers.iter().nth(shard_of(&group.into(), count).into()).copied()
}

/// The response to a request for groups. `brokers` are the addresses that the client may learn,
/// and `denied` has groups that it may not describe. `id_of` finds a coordinator.
pub fn respond(
    request: &FindCoordinatorRequest,
    version: i16,
    id_of: impl Fn(&str) -> Option<i32>,
    brokers: &[MetadataResponseBroker],
    denied: &Denied,
) -> FindCoordinatorResponse {
    let unavailable = |group: &String, error_code, message: &str| Coordinator {
        key: group.clone(),
        node_id: -1,
        port: -1,
        error_code,
        error_message: Some(message.into()),
        ..Default::default()
    };
    let coordinator = |group: &String| {
        if let Some(code) = denied.names.get(group) {
            return unavailable(group, *code, "the client may not describe this group");
        }
        let broker = id_of(group).and_then(|id| brokers.iter().find(|b| b.node_id == id));
        match broker {
            Some(broker) => Coordinator {
                key: group.clone(),
                node_id: broker.node_id,
                host: broker.host.clone(),
                port: broker.port,
                ..Default::default()
            },
            None => {
                let message = "the group's shard has no leader at the moment: retry";
                unavailable(group, COORDINATOR_NOT_AVAILABLE, message)
            }
        }
    };
    if version >= 4 {
        let coordinators = request.coordinator_keys.iter().map(coordinator).collect();
        return FindCoordinatorResponse { coordinators, ..Default::default() };
    }
    let c = coordinator(&request.key);
    FindCoordinatorResponse {
        error_code: c.error_code,
        error_message: c.error_message,
        node_id: c.node_id,
        host: c.host,
        port: c.port,
        ..Default::default()
    }
}
