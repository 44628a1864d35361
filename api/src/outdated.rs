//! Marks reads that a node serves from its own replicas while it has no quorum.
//!
//! They are not refused, because monitors rely on the lists during an outage.

use crate::backend::Backend;
use baton_api_types::OUTDATED_HEADER;
use baton_node::Replicas;

/// The header of a response that may be outdated.
pub(crate) type OutdatedMark = Option<[(&'static str, &'static str); 1]>;

/// Call this before the read: a quorum that returns afterwards does not make the result current.
pub(crate) fn mark_if_outdated(node: &impl Backend, replicas: Replicas) -> OutdatedMark {
    node.lacks_quorum(&replicas).then_some([(OUTDATED_HEADER, "true")])
}
