//! Kafka's consumer protocol (KIP-848). One request joins, renews and leaves.
//!
//! `kafka_member` identifies the sender, as it does for Streams members, and `reconcile/consumer.rs`
//! moves it towards its target.

mod heartbeat;

pub use heartbeat::heartbeat;
