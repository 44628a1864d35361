//! One node of a Baton cluster. It runs the shards, and it decides nothing about groups: that is
//! the task of `baton-coordinator`. The HTTP server uses it through [`Node`].
//!
//! A module imports only from rows above its own (`cargo xtask layers`). "Life of a heartbeat" in
//! `docs/internals/architecture.md` follows a request through them.
//!
//! | module | contains |
//! |---|---|
//! | `config`, `clock`, `errors`, `voters` and other files | settings and pure helpers |
//! | `replica/` | the state machine and the driver of each shard |
//! | `messages/` | what nodes send to each other |
//! | `view` | what this node knows about all nodes and Raft groups |
//! | `policy/` | pure decisions from that view: leaders, replicas, readiness, refusals, zones |
//! | `state/` | what the tasks of a node share |
//! | `requests/` | the path of a request to its shard's leader |
//! | `health/` | status, readiness and the feature level |
//! | `cluster/`, `reads/` | changes of nodes and leaderships; lists, events, routes and lag |
//! | `metrics`, `peer_requests` | the collector; the handler for other nodes' requests |
//! | `node`, `start` | the public interface |

mod admission;
mod client_socket;
mod clock;
mod cluster;
mod config;
mod errors;
mod health;
mod locks;
mod messages;
mod metrics;
mod node;
mod panics;
mod peer_requests;
mod policy;
#[cfg(all(test, not(madsim)))]
mod policy_tests;
mod pool;
mod raft_group;
mod random;
mod read_budget;
mod reads;
mod replica;
mod requests;
mod start;
mod state;
mod view;
mod voters;
mod wall_clock;

pub use admission::{Admission, Line, Overloaded, Permit, Work};
pub use baton_raft::PeerError;
pub use client_socket::ClientSocket;
pub use clock::Clock;
pub use config::{NodeConfig, history_budget, read_budget, state_budget, storage_ident};
pub use errors::{MetaRequestError, RequestError, StartError};
pub use health::{quorum::Replicas, upgrade::version};
pub use messages::{
    offsets::{
        GroupLag, GroupTotal, LagTotal, OffsetSource, PartitionLag, PartitionOffsets, TopicOffsets,
        UnknownOffset, WantedOffsets,
    },
    peer::{NodeChange, NodeChangeStatus},
    queries::{Event, FoundKeys, GroupInfo, GroupPage, GroupRead, KeySearch, RoutesQuery},
    status::{
        ClusterNode, ClusterProblem, ClusterStatus, NodeProfile, PrincipalsInUse, ProblemSource,
        ShardStatus, Sickness, Usage, ZoneTolerance,
    },
};
pub use panics::catch_panic;
pub use pool::{Busy, Pool, Slot};
pub use read_budget::{
    MEDIUM_READ_MAX, ReadBudget, ReadClaim, ReadPurpose, SMALL_READ_MAX, TooManyReads,
    is_in_large_read,
};
pub use reads::{
    events::EventReader,
    lag::GroupTotals,
    sizes::{ITEM_BYTES, KEY_ITEM_BYTES},
    stopped::StoppedNodes,
};
pub use requests::{aborted_polls::OnAbort, leader::LongPoll};
pub use state::{inner::Node, outages::Outage, upstream_history::QUICK_UPSTREAM_ANSWER};
