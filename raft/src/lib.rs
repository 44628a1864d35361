//! Raft groups on openraft: replication, storage, elections, leader leases and peer connections.
//!
//! A process runs many Raft groups over one write-ahead log and one connection for each peer. Group
//! 0 is the meta group, the others are shards. The node crate gives each group a [`StateMachine`]
//! and proposes opaque payloads. No openraft type leaves this crate, so that an upgrade of openraft
//! only affects this crate. `cargo xtask layers` checks which modules import which.
//!
//! | module | content |
//! |---|---|
//! | `node`, `group` | [`RaftNode`] runs all groups of a process, [`GroupHandle`] is one of them |
//! | `log_store`, `log_writer` | `RaftLogStorage` of openraft; the writer of the shared log |
//! | `log_slots` | what the log keeps for a group besides its entries |
//! | `state_machine` | `RaftStateMachine` of openraft: applies entries, installs snapshots |
//! | `checkpoint`, `checkpoint_store` | the stored state of one group; the store of all groups |
//! | `snapshot` | the snapshot file of a group |
//! | `stored_group` | reads a group from the files of a stopped node |
//! | `log_retention`, `voter_disks` | requests snapshots, purges the log, reacts to a full disk |
//! | `network`, `peer` | `RaftNetworkV2` of openraft; addresses, connections, frames, handshake |
//! | `election`, `lease` | the order in which followers start elections; the leader lease |
//! | `restore_guard`, `identity` | refuse peers with a restored or foreign data directory |
//! | `refusals`, `refused_connections` | keep refusals across restarts; explain failed handshakes |
//! | `runtime` | `AsyncRuntime` of openraft: tokio, or the simulator; the Raft thread |
//! | `histogram` | durations, for metrics |
//! | `failpoint`, `faults` | fault injection for simulations |

mod api;
mod checkpoint;
mod checkpoint_store;
mod config;
mod deliveries;
mod election;
mod failpoint;
mod failure;
#[cfg(madsim)]
pub mod faults;
mod group;
mod histogram;
mod identity;
mod ids;
mod lease;
mod log_retention;
mod log_slots;
mod log_store;
mod log_writer;
mod message_kinds;
mod network;
#[cfg(all(test, not(madsim)))]
mod network_tests;
mod node;
mod peer;
mod quorum;
mod refusals;
mod refused_connections;
mod restore_guard;
mod runtime;
mod snapshot;
mod state_machine;
#[cfg(all(test, not(madsim)))]
mod stored_formats;
mod stored_group;
pub mod tick;
mod timings;
mod types;
mod voter_disks;

pub use api::{
    ForwardHandler, FrozenChanges, GroupStatus, NoLease, PeerError, ProposeError, RaftStartError,
    StateMachine,
};
pub use checkpoint::{Changes, CheckpointReader};
pub use checkpoint_store::CheckpointStore;
pub use config::RaftConfig;
pub use group::GroupHandle;
pub use histogram::{Histogram, Observations};
pub use identity::{AcceptAnyPeer, IdentityClaim, IdentityVerifier};
pub use ids::{GroupNo, NodeId};
pub use node::RaftNode;
pub use peer::Delivery;
pub use refusals::{RefusalStore, RefusedPeer};
pub use refused_connections::Refusals;
pub use runtime::{BoxFuture, blocking};
pub use stored_group::StoredGroup;
pub use timings::{Condition, Timings};
pub use types::CommitNotice;

/// Internals for tests. Not part of the interface.
#[doc(hidden)]
pub mod internal {
    pub use crate::checkpoint::GroupCheckpoint;
    pub use crate::failure::NodeFailure;
    pub use crate::log_slots::Removal;
    pub use crate::log_store::GroupLogStore;
    pub use crate::log_writer::LogWriter;
    pub use crate::snapshot::SnapshotDir;
    pub use crate::state_machine::StateMachineAdapter;
    pub use crate::types::TypeConfig;

    /// Wraps the payload of a log entry.
    pub fn payload(bytes: Vec<u8>) -> crate::types::Payload {
        crate::types::Payload::new(bytes.into())
    }
    /// Takes the checkpoint of a group out of the store.
    pub fn group_checkpoint(
        checkpoints: &crate::CheckpointStore,
        group: u16,
    ) -> std::io::Result<GroupCheckpoint> {
        checkpoints.group(group)
    }
}
