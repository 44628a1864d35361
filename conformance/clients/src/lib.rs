//! Runs unmodified Kafka clients.

mod admin;
mod baton;
pub mod clients;
pub mod disconnects;
pub mod held;
pub mod kafka;
mod languages;
mod member;
mod one_port;
mod proxy;
pub mod rebalances;
mod scenarios;
mod secured;
mod steady;
pub mod streams;
mod together;
mod tools;
mod versions;
