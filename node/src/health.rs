//! What a node reports: its status, readiness, clock and feature level.

pub mod clocks;
mod cluster_status;
mod divergence;
mod gather;
pub mod hosting;
mod principals;
pub mod quorum;
pub mod status;
pub mod upgrade;
pub mod vitals;
