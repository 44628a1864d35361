//! Decisions about nodes and Raft groups. Each is a pure function of a [`View`](crate::view::View).
//! `cluster/` carries them out, and `health/` reports them.

pub mod leadership;
mod membership;
pub mod placement;
pub mod readiness;
mod zones;
