//! Pure decisions about nodes and Raft groups.

pub mod leadership;
pub mod placement;
