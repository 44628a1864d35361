//! What the tasks of a node share, and what the node knows without asking another.

pub mod freshness;
pub mod hosts;
pub mod inner;
pub mod lag_cache;
pub mod outages;
pub mod pauses;
pub mod peers;
pub mod served_routes;
pub mod stuck_copies;
pub mod upstream_history;
pub mod work;
