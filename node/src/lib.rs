//! One node of a Baton cluster. It runs the shards, and it decides nothing about groups: that is
//! the task of `baton-coordinator`. The HTTP server uses it through [`Node`].
//!
//! # The path of a request
//!
//! 1. `api/src/node.rs`: the HTTP server calls [`Node::request`] in `node.rs`.
//! 2. `leader_requests.rs`: `Inner::try_fast_path` decides a heartbeat that changes nothing. It
//!    continues with step 9.
//! 3. `routing.rs`: `Inner::route_to_leader` finds the leader of the shard. If that is another
//!    node, `forward::call` sends the request there, and `forward::handle_peer_request` on that
//!    node continues with step 2. Both are in `forward.rs`.
//! 4. `leader_requests.rs`: `Inner::enqueue_and_wait` puts the request into the queue of the shard.
//! 5. `driver.rs`: `ShardDriver::handle_request` passes it to `Shard::handle` in the coordinator,
//!    which queues the command.
//! 6. `driver/actions.rs`: `ShardDriver::run_actions` polls the shard, which decides the command.
//!    `ShardDriver::propose` passes the log entry to Raft (`GroupHandle::propose`).
//! 7. `state_machine.rs`: once the entry is committed, `ShardStateMachine::apply` replays it on
//!    every node and wakes the driver.
//! 8. `driver/actions.rs`: on the leader, `ShardDriver::run_actions` receives the response from the
//!    shard. In `driver/lease_check.rs`, `ShardDriver::finish_lease_check` releases it.
//! 9. `leader_requests.rs`: `Inner::respond_under_lease` returns the response while its lease check
//!    is valid.
//!
//! # Other tasks
//!
//! `start.rs` starts a node, `bootstrap.rs` forms a new cluster, `membership.rs` adds and removes
//! nodes and distributes the shards over them, `balance.rs` distributes the leaderships, both as
//! `placement.rs` decides. `addresses.rs` stores the addresses of nodes that have moved,
//! `replicas.rs` removes the data of shards that have moved to other nodes,
//! and `shard_reads.rs` reads the shards that other nodes host. `quorum.rs` notices the loss of a
//! quorum, `client_load.rs` limits the clients that wait for a shard, and `upgrade.rs` raises the
//! feature level of the cluster. `drain.rs` starts and cancels drains, `stall.rs` notices that this
//! node cannot work, `budget.rs` accounts for its memory, and `wall_clock.rs` compares its clock with
//! those of its peers. `stopped.rs` reads the storage of stopped nodes, and `lag.rs` the offsets of
//! Kafka groups.

mod aborted_polls;
mod addresses;
mod balance;
mod bootstrap;
mod budget;
mod changes;
mod client_load;
mod clock;
mod config;
mod drain;
mod driver;
mod errors;
mod events;
mod forward;
mod gateway_calls;
mod history;
mod identity;
mod inner;
mod lag;
mod latency;
mod leader_requests;
mod membership;
mod metrics;
mod node;
mod outages;
mod panics;
mod pauses;
mod placement;
mod pool;
mod profile;
mod quorum;
mod replicas;
mod routes;
mod routing;
mod shard_reads;
mod stall;
mod start;
mod state_machine;
mod status;
mod step_time;
mod stopped;
#[cfg(all(test, not(madsim)))]
mod stored_formats;
mod upgrade;
mod wall_clock;

pub use aborted_polls::OnAbort;
pub use baton_raft::PeerError;
pub use budget::state_budget;
pub use clock::Clock;
pub use config::NodeConfig;
pub use errors::{MetaRequestError, RequestError, StartError};
pub use events::{Event, EventReader};
pub use lag::{
    GroupLag, GroupTotal, GroupTotals, LagTotal, OffsetSource, PartitionLag, PartitionOffsets,
    TopicOffsets, UnknownOffset, WantedOffsets,
};
pub use leader_requests::LongPoll;
pub use membership::{NodeChange, NodeChangeStatus};
pub use node::Node;
pub use outages::Outage;
pub use panics::catch_panic;
pub use pool::{Busy, Pool, Slot};
pub use profile::{NodeProfile, Usage};
pub use routes::RoutesQuery;
pub use status::{ClusterNode, ClusterProblem, ClusterStatus, GroupInfo, ShardStatus};
pub use stopped::StoppedNodes;
pub use upgrade::version;
