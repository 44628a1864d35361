//! Runs unmodified Kafka clients.

mod admin;
mod baton;
pub mod churn;
pub mod clients;
pub mod comparisons;
pub mod disconnects;
pub mod held;
pub mod kafka;
pub mod lag;
pub mod languages;
pub mod locks;
pub mod lost_node;
mod member;
mod one_port;
pub mod procedures;
mod proxy;
pub mod rebalances;
mod scenarios;
mod secured;
mod steady;
pub mod streams;
pub mod suites;
pub mod timing;
mod together;
mod tools;
pub mod upstream_cuts;
pub mod versions;
