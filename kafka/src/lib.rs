//! The Kafka gateway: Kafka clients connect to Baton, which coordinates their groups and passes
//! everything else to an existing cluster, the *upstream*.
//!
//! Each Baton node listens on one port for itself and on one for every broker of the upstream.
//! Clients learn only these addresses ([`upstream::brokers`](upstream)). With TLS, host names can
//! take the place of the ports (`entry.rs`).
//!
//! # The path of a request
//!
//! 1. `gateway.rs` accepts the connection; `connection.rs` reads the request.
//! 2. Requests to groups go to the [`GroupService`](groups::GroupService), all others to the broker
//!    of the port, byte for byte.
//! 3. `connection.rs` sends the responses in the order of the requests. `rewrite.rs` replaces the
//!    addresses in those that contain any. `splice.rs` copies long ones in the kernel.
//!
//! `upstream/watch.rs` follows the brokers and topics of the upstream.

pub mod codec;
mod connection;
mod coordinator_resets;
mod entry;
pub mod error_codes;
mod find_coordinator;
pub mod frames;
mod gateway;
pub mod groups;
mod metadata;
#[cfg_attr(madsim, allow(dead_code))]
mod relay;
#[doc(hidden)] // for the fuzz targets
pub mod rewrite;
mod sasl;
mod splice;
#[cfg(test)]
mod test_upstream;
#[cfg(test)]
mod tests;
pub mod upstream;
mod versions;

pub use entry::{Accounts, Domain, EntryConfig};
pub use gateway::{CONNECTIONS_MAX, Gateway, GatewayConfig};
