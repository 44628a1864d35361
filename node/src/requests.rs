//! Takes a request to the leader of its shard, and executes it there.

pub mod aborted_polls;
pub mod admission;
pub mod forward;
pub mod gateway_calls;
pub mod leader;
mod meta_leader;
pub mod routing;
