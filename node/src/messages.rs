//! What nodes send to each other outside Raft.

pub mod offsets;
pub mod peer;
pub mod queries;
pub mod response;
pub mod status;
#[cfg(all(test, not(madsim)))]
mod stored_formats;
